#include "server/metaserver/process/peer_routes.h"

#include <algorithm>
#include <utility>

#include "common/base/log.h"
#include "meta/proto/meta_wire.h"
#include "server/metaserver/process/admin_calls.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kMinRouteUpdateInterval = std::chrono::milliseconds(300);

template <typename Response>
Status ParsePeerReply(const Result<std::string>& reply, Response* response) {
  if (!reply) return reply.error();
  return response->ParseFromString(*reply) ? StatusOf(response->header())
                                           : Status(Code::kIo, "the reply is malformed");
}

}  // namespace

PeerRoutes::PeerRoutes(Disk& disk, const std::string& dir, std::function<void()> request_update)
    : disk_(disk), path_(dir + "/routes"), request_update_(std::move(request_update)) {
  proto::CopysetRoutes routes;
  if (auto stored = disk.ReadWholeFile(path_); stored && routes.ParseFromString(*stored))
    Install(routes, *std::move(stored));
}

void PeerRoutes::Install(const proto::CopysetRoutes& routes, std::string encoded) {
  std::map<std::string, FileSystem> by_uuid;
  for (const auto& copyset : routes.copyset()) {
    FileSystem& fs = by_uuid[copyset.fs_uuid()];
    for (const uint32_t partition : copyset.partition_id())
      fs.copyset_of[PartitionId(partition)] = copyset.copyset_id();
    fs.addresses[copyset.copyset_id()].assign(copyset.address().begin(), copyset.address().end());
  }
  const MutexLock lock(mu_);
  encoded_ = std::move(encoded);
  file_systems_.clear();
  for (auto& [uuid, fs] : by_uuid) file_systems_[uuid] = std::make_shared<const FileSystem>(std::move(fs));
}

void PeerRoutes::Update(const proto::CopysetRoutes& routes) {
  const std::string encoded = routes.SerializeAsString();
  {
    const MutexLock lock(mu_);
    if (encoded == encoded_) return;
  }
  Install(routes, encoded);
  if (const Status s = disk_.WriteFileAtomically(path_, encoded); !s.ok())
    LogWarning("failed to persist the routes to other copysets", {{"path", path_}, {"error", s}});
}

std::shared_ptr<const PeerRoutes::FileSystem> PeerRoutes::Find(const std::string& fs_uuid) const {
  static const auto none = std::make_shared<const FileSystem>();
  const MutexLock lock(mu_);
  const auto found = file_systems_.find(fs_uuid);
  return found != file_systems_.end() ? found->second : none;
}

void PeerRoutes::RequestUpdate() {
  {
    const MutexLock lock(mu_);
    const SteadyTime now = Clock::System().Steady();
    if (now - requested_at_ < kMinRouteUpdateInterval) return;
    requested_at_ = now;
  }
  request_update_();
}

class PeerConnections::Peers final : public PeerCopysets {
 public:
  Peers(PeerConnections& connections, uint64_t self, std::function<std::string(FsId)> uuid_of)
      : connections_(connections), self_(self), uuid_of_(std::move(uuid_of)) {}

  uint64_t CopysetOf(FsId id, PartitionId partition) override {
    const auto fs = connections_.routes_.Find(uuid_of_(id));
    if (const auto found = fs->copyset_of.find(partition); found != fs->copyset_of.end())
      return found->second != self_ ? found->second : 0;
    connections_.routes_.RequestUpdate();
    return 0;
  }

  std::vector<uint64_t> Others(FsId id) override {
    const auto fs = connections_.routes_.Find(uuid_of_(id));
    std::vector<uint64_t> others;
    for (const auto& [copyset, addresses] : fs->addresses) {
      if (copyset != self_) others.push_back(copyset);
    }
    return others;
  }

  void Sync(uint64_t copyset, proto::SyncUsageRequest request, SyncDone done) override {
    request.mutable_header()->set_copyset_id(copyset);
    request.mutable_header()->set_fs_id(request.fs_id());
    request.mutable_header()->set_fs_uuid(uuid_of_(FsId(request.fs_id())));
    connections_.Call({request.header().fs_uuid(), copyset, kSyncUsageMethod, request.SerializeAsString()},
                      [done = std::move(done)](const Result<std::string>& reply) {
                        proto::SyncUsageResponse response;
                        const Status s = ParsePeerReply(reply, &response);
                        s.ok() ? done(std::move(response)) : done(Fail(s));
                      });
  }

 private:
  PeerConnections& connections_;
  const uint64_t self_;
  const std::function<std::string(FsId)> uuid_of_;
};

std::shared_ptr<PeerCopysets> PeerConnections::PeersOf(uint64_t copyset,
                                                       std::function<std::string(FsId)> uuid_of) {
  return std::make_shared<Peers>(*this, copyset, std::move(uuid_of));
}

void PeerConnections::Call(Request request, net::Client::Done done) {
  const uint64_t copyset = request.copyset;
  --request.attempts;
  const auto fs = routes_.Find(request.fs_uuid);
  const auto known = fs->addresses.find(copyset);
  const std::vector<std::string> replicas =
      known != fs->addresses.end() ? known->second : std::vector<std::string>();
  std::string& leader = leaders_[copyset];
  if (leader.empty() && !replicas.empty()) leader = replicas.front();
  const auto address = net::ParseAddress(leader);
  if (!address) {
    leader.clear();
    routes_.RequestUpdate();
    return loop_.Post(
        [done = std::move(done)] { done(Fail(Code::kUnavailable, "the copyset has no known address")); });
  }
  std::unique_ptr<net::Client>& client = clients_[leader];
  if (client == nullptr) {
    net::ClientOptions options{.dialer = dialer_};
    options.dialer.address = *address;
    client = std::make_unique<net::Client>(loop_, std::move(options));
  }
  client->Call(request.method, request.bytes, request.timeout,
               [=, this, tried = leader, alive = std::weak_ptr(alive_)](const Result<std::string>& reply) {
                 if (alive.expired()) return;
                 proto::CloseSessionResponse response;  // Every response starts with the header.
                 const Status s = ParsePeerReply(reply, &response);
                 const bool moved = s.code() == Code::kNotFound && request.method == kSyncUsageMethod;
                 if (reply && s.code() != Code::kNotLeader && !moved) return done(reply);
                 std::string next = response.header().leader().address();
                 if ((next.empty() || next == tried) && !replicas.empty()) {
                   const auto at = std::ranges::find(replicas, tried);
                   next = at == replicas.end() || at + 1 == replicas.end() ? replicas.front() : *(at + 1);
                 }
                 leaders_[copyset] = next;
                 // A request that has timed out may have been executed.
                 if (request.attempts == 0 || s.code() == Code::kTimedOut) return done(Fail(s));
                 Call(request, done);
               });
}

}  // namespace curvefs::metaserver
