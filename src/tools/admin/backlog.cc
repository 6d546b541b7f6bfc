#include "tools/admin/backlog.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "meta/proto/shared_numbers.h"

namespace curvefs::admin {

Result<proto::GetBacklogResponse> BacklogReader::Ask(const std::string& server,
                                                     const proto::GetBacklogRequest& request) {
  constexpr Duration kDeadline = std::chrono::seconds(1);
  if (!clients_.contains(server)) {
    ASSIGN_OR_RETURN(client::AdminClient connected, cluster_.ConnectMetaserver(server, kDeadline));
    clients_.emplace(server, std::move(connected));
  }
  return clients_.at(server).Call<proto::GetBacklogResponse>(client::AdminCall::kGetBacklog, request);
}

Result<Backlog> BacklogReader::Read(uint32_t fs_id, const client::Routes& routes) {
  Backlog sum;
  for (const auto& [copyset, addresses] : routes.copysets) {
    std::vector<std::string> servers;
    for (const net::Address& address : addresses) servers.push_back(address.ToString());
    std::ranges::partition(servers, [&](const std::string& server) { return server == leaders_[copyset]; });
    proto::GetBacklogRequest request;
    request.mutable_header()->set_copyset_id(copyset);
    request.set_fs_id(fs_id);
    Result<proto::GetBacklogResponse> best = Fail(Code::kUnavailable, "the copyset has no replicas");
    for (const std::string& server : servers) {
      auto reply = Ask(server, request);
      if (reply || !best) best = std::move(reply);
      if (!best || !best->leads()) continue;
      leaders_[copyset] = server;
      break;
    }
    if (!best) return Fail(best.error());
    sum.freed_objects += best->freed_objects();
    sum.truncated |= best->freed_objects() >= proto::kMaxCountedFreedObjects;
    sum.unclaimed_accounts += best->unclaimed_accounts();
    sum.fingerprint ^= best->fingerprint();
    sum.saved_versions += best->saved_versions();
  }
  return sum;
}

Result<Backlog> BacklogReader::Read(uint32_t fs_id) {
  ASSIGN_OR_RETURN(const client::Routes routes, client::FindRoutes(cluster_.mds(), fs_id));
  return Read(fs_id, routes);
}

}  // namespace curvefs::admin
