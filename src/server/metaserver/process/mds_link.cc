#include "server/metaserver/process/mds_link.h"

#include <algorithm>
#include <utility>

#include "common/base/format.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kAttemptTimeout = std::chrono::seconds(3);
constexpr Duration kRoundDelay = std::chrono::milliseconds(100);  // After every address has been tried.
constexpr size_t kMaxHints = 16;                                  // Addresses learned from leader hints.

Status CallMds(net::UnaryClient& client, const std::string& address, const std::string& method,
               const google::protobuf::Message& request, google::protobuf::Message* response,
               Duration limit) {
  const auto server = net::ParseAddress(address);
  const Result<std::string> reply =
      server ? client.Call(*server, method, request.SerializeAsString(), limit) : Fail(server.error());
  if (reply && response->ParseFromString(*reply)) return {};
  if (!reply && reply.error().code() == Code::kInterrupted) return reply.error();
  return {Code::kUnavailable,
          "MDS " + address + ": " + (reply ? "malformed reply" : reply.error().message())};
}

}  // namespace

Result<std::unique_ptr<MdsLink>> MdsLink::Create(std::vector<std::string> addresses,
                                                 const net::TlsFiles& tls) {
  ASSIGN_OR_RETURN(auto context, net::LoadTls(tls));
  return std::unique_ptr<MdsLink>(new MdsLink(std::move(addresses), std::move(context), tls));
}

template <typename Response>
Status MdsLink::CallLeader(const std::string& method, const google::protobuf::Message& request,
                           Response* response, Duration limit) {
  const SteadyTime end = Clock::System().Steady() + limit;
  Status last(Code::kUnavailable, "no MDS replied");
  for (size_t attempts = 0;; ++attempts) {
    const Duration left = end - Clock::System().Steady();
    if (left <= Duration(0)) return {Code::kUnavailable, fmt::format("no MDS leader is reachable: {}", last)};
    const std::string address = addresses_[at_ % addresses_.size()];
    response->Clear();
    last = CallMds(client_, address, method, request, response, std::min(left, kAttemptTimeout));
    if (last.ok()) last = StatusOf(response->header());
    if (last.code() == Code::kInterrupted) return last;
    const bool not_leader = last.code() == Code::kNotLeader;
    if (!not_leader && last.code() != Code::kUnavailable && last.code() != Code::kTimedOut) return last;
    const std::string hint = not_leader ? response->header().leader().address() : "";
    if (!hint.empty() && hint != address && attempts % (2 * addresses_.size()) < addresses_.size()) {
      Follow(hint);
      continue;
    }
    if (auto known = net::ReadKnownServers(tls_files_).current; !known.empty()) {
      addresses_ = std::move(known);
      configured_ = addresses_.size();
    }
    ++at_;
    if (attempts % addresses_.size() == addresses_.size() - 1) SleepFor(std::min(kRoundDelay, left));
  }
}

void MdsLink::Follow(const std::string& hint) {
  auto found = std::ranges::find(addresses_, hint);
  if (found == addresses_.end()) {
    // Drop the learned addresses, but never the configured ones.
    if (addresses_.size() >= configured_ + kMaxHints) addresses_.resize(configured_);
    addresses_.push_back(hint);
    found = addresses_.end() - 1;
  }
  at_ = static_cast<size_t>(found - addresses_.begin());
}

Status MdsLink::Register(const proto::RegisterMetaserverRequest& request,
                         proto::RegisterMetaserverResponse* response, Duration limit) {
  return CallLeader("/curvefs.proto.TopologyService/RegisterMetaserver", request, response, limit);
}

Status MdsLink::Heartbeat(const proto::HeartbeatRequest& request, proto::HeartbeatResponse* response,
                          Duration limit) {
  return CallLeader("/curvefs.proto.HeartbeatService/Heartbeat", request, response, limit);
}

Status MdsLink::ReportLogPosition(const proto::ReportLogPositionRequest& request,
                                  proto::ReportLogPositionResponse* response, Duration limit) {
  return CallLeader("/curvefs.proto.HeartbeatService/ReportLogPosition", request, response, limit);
}

}  // namespace curvefs::metaserver
