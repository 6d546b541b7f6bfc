#include "client/assembly/cluster_generation.h"

#include <algorithm>
#include <utility>

#include "client/meta/mds/mds_routes.h"
#include "client/meta/net/admin_client.h"
#include "common/base/clock.h"
#include "common/base/wording.h"
#include "meta/proto/meta_methods.h"

namespace curvefs::fs {
namespace {

constexpr Duration kAttemptTimeout = std::chrono::seconds(2);
constexpr Duration kElectionTimeout = std::chrono::seconds(20);
constexpr Duration kRetryPause = std::chrono::milliseconds(100);
constexpr Duration kStragglerWait = std::chrono::milliseconds(200);  // after a majority has replied

SteadyTime SteadyNow() {
  return Clock::System().Steady();
}

template <typename Response>
Result<Response> Decode(const Result<std::string>& bytes) {
  if (!bytes) return Fail(bytes.error());
  Response response;
  if (!response.ParseFromString(*bytes)) return Fail(Code::kIo, "a metaserver sent a malformed response");
  RETURN_IF_ERROR(StatusOf(response.header()));
  return response;
}

// Connections to the replicas of a copyset, and the status of those that replied.
class ReplicaPoll {
 public:
  struct Replica {
    net::Address address;
    net::BlockingClient* client;
    proto::GetCopysetStatusResponse reply;
  };

  // Queries all servers in parallel.
  ReplicaPoll(const std::vector<net::Address>& servers, net::ClientOptions options, uint64_t copyset,
              FsId fs) {
    proto::GetCopysetStatusRequest request;
    request.mutable_header()->set_copyset_id(copyset);
    request.mutable_header()->set_fs_id(fs.value);
    const auto loop = net::NewClientLoop();
    for (const net::Address& address : servers) {
      options.dialer.address = address;
      auto* client =
          clients_.emplace_back(std::make_unique<net::BlockingClient>(options, net::Client::Events(), loop))
              .get();
      client->Start(static_cast<net::FrameType>(client::AdminCall::kStatus), request.SerializeAsString(),
                    kAttemptTimeout, [this, address, client](Result<std::string> bytes) {
                      Record(address, client, Decode<proto::GetCopysetStatusResponse>(bytes));
                    });
    }
  }

  // Returns the replicas that replied, the leader first. Fails if there are none.
  Result<std::vector<Replica>> Await() {
    const MutexLock lock(mu_);
    SteadyTime deadline = SteadyNow() + 2 * kAttemptTimeout;
    while (finished_ < clients_.size()) {
      if (2 * replicas_.size() > clients_.size()) deadline = std::min(deadline, SteadyNow() + kStragglerWait);
      if (!changed_.WaitUntil(mu_, deadline)) break;
    }
    if (replicas_.empty()) return Fail(error_);
    return replicas_;
  }

 private:
  void Record(const net::Address& address, net::BlockingClient* client,
              const Result<proto::GetCopysetStatusResponse>& reply) {
    const MutexLock lock(mu_);
    ++finished_;
    changed_.NotifyAll();
    if (!reply) {
      error_ = {Code::kUnavailable, address.ToString() + ": " + ErrorText(reply.error())};
      return;
    }
    // A metaserver may be listed under two addresses.
    const auto id = [](const Replica& replica) { return replica.reply.status().replica_id(); };
    if (std::ranges::find(replicas_, reply->status().replica_id(), id) != replicas_.end()) return;
    replicas_.insert(reply->status().leads() ? replicas_.begin() : replicas_.end(),
                     {address, client, *reply});
  }

  Mutex mu_;  // A leaf lock.
  CondVar changed_;
  size_t finished_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::vector<Replica> replicas_ CURVEFS_GUARDED_BY(mu_);
  Status error_ CURVEFS_GUARDED_BY(mu_){Code::kUnavailable, "no metaserver replied"};
  std::vector<std::unique_ptr<net::BlockingClient>> clients_;  // Last: their callbacks use the fields above.
};

using Replicas = std::vector<ReplicaPoll::Replica>;

class ClusterGeneration final : public MetadataGeneration {
 public:
  ClusterGeneration(ClusterGenerationOptions options, net::ClientOptions connection)
      : options_(std::move(options)), connection_(std::move(connection)) {}

  Result<State> Advance(uint64_t store_generation, uint32_t step, bool wait) override {
    return CallLeader(wait, [&](const Replicas& replicas) -> Result<uint64_t> {
      // The generation never decreases, so any replica can prove that it is high enough.
      uint64_t applied = 0;
      for (const ReplicaPoll::Replica& replica : replicas) {
        if (replica.reply.status().fs_id() == options_.fs.value)
          applied = std::max(applied, replica.reply.store_generation());
      }
      if (step == 0 && applied >= store_generation) return applied;
      const ReplicaPoll::Replica& replica = replicas.front();
      proto::AdvanceStoreGenerationRequest request;
      request.mutable_header()->set_copyset_id(replica.reply.status().copyset_id());
      request.mutable_header()->set_fs_id(options_.fs.value);
      request.mutable_header()->set_token(options_.token);
      request.set_store_generation(store_generation);
      request.set_step(step);
      const auto type = static_cast<net::FrameType>(proto::MetaCall::kAdvanceStoreGeneration);
      const auto bytes = replica.client->Call(type, request.SerializeAsString(), kAttemptTimeout);
      const auto response = Decode<proto::AdvanceStoreGenerationResponse>(bytes);
      if (response) return response->generation();
      // An administrator has no token, and relies on what the leader has applied.
      if (step != 0 || response.error().code() != Code::kNotPermitted) return Fail(response.error());
      if (!replica.reply.status().leads()) return Fail(Code::kNotLeader);
      return applied;
    });
  }

  Result<State> TakeOver(uint64_t store_generation) override {
    return CallLeader(/*wait=*/true, [&](const Replicas& replicas) -> Result<uint64_t> {
      const ReplicaPoll::Replica& replica = replicas.front();
      proto::TakeOverStoreRequest request;
      request.mutable_header()->set_copyset_id(replica.reply.status().copyset_id());
      request.mutable_header()->set_copyset_uuid(replica.reply.status().copyset_uuid());
      request.mutable_header()->set_fs_uuid(replica.reply.status().fs_uuid());
      request.mutable_header()->set_fs_id(options_.fs.value);
      request.set_fs_id(options_.fs.value);
      request.set_store_generation(store_generation);
      const auto type = static_cast<net::FrameType>(client::AdminCall::kTakeOverStore);
      const auto bytes = replica.client->Call(type, request.SerializeAsString(), kAttemptTimeout);
      ASSIGN_OR_RETURN(const auto response, Decode<proto::TakeOverStoreResponse>(bytes));
      return response.generation();
    });
  }

  std::string name() const override { return options_.name; }

 private:
  using Call = std::function<Result<uint64_t>(const Replicas&)>;

  Result<State> CallLeader(bool wait, const Call& call) {
    const SteadyTime deadline = SteadyNow() + (wait ? kElectionTimeout : Duration());
    // The first attempt may use an outdated route.
    for (bool locate = false;; locate = true) {
      auto state = Attempt(locate, call);
      if (state || (state.error() != Code::kNotLeader && !IsNoReply(state.error().code()))) return state;
      if (locate && SteadyNow() >= deadline) {
        return Fail(Code::kUnavailable, "failed to verify that " + options_.name +
                                            " owns its data store: the metaservers are unavailable (" +
                                            ErrorText(state.error()) + "); see 'curvefs status'");
      }
      SleepFor(kRetryPause);
    }
  }

  // If the MDS is unavailable, the known route is still worth trying.
  Result<client::CopysetRoute> Route(bool locate) {
    client::CopysetRoute known;
    {
      const MutexLock lock(mu_);
      known = route_;
    }
    const bool have_route = !known.servers.empty();
    if (have_route && !locate) return known;
    ASSIGN_OR_RETURN(const auto mds, client::MdsClient::Create({.servers = options_.mds,
                                                                .tls = options_.tls,
                                                                .timeout = kAttemptTimeout,
                                                                .silence = kAttemptTimeout}));
    auto found = client::FindRoot(*mds, options_.fs.value);
    if (!found && have_route) return known;
    return found;
  }

  // Remembers the replicas that replied and the other members that they report.
  void UpdateRoute(uint64_t copyset, const Replicas& replicas) {
    client::CopysetRoute route{.copyset = copyset};
    std::vector<uint64_t> ids;
    for (const ReplicaPoll::Replica& replica : replicas) {
      route.servers.push_back(replica.address);
      ids.push_back(replica.reply.status().replica_id());
    }
    for (const proto::CopysetPeer& peer : replicas.front().reply.status().peer()) {
      const auto address = net::ParseAddress(peer.address());
      if (address && std::ranges::find(ids, peer.replica_id()) == ids.end())
        route.servers.push_back(*address);
    }
    const MutexLock lock(mu_);
    route_ = std::move(route);
  }

  Result<State> Attempt(bool locate, const Call& call) {
    ASSIGN_OR_RETURN(const client::CopysetRoute route, Route(locate));
    ReplicaPoll poll(route.servers, connection_, route.copyset, options_.fs);
    ASSIGN_OR_RETURN(const auto replicas, poll.Await());
    UpdateRoute(route.copyset, replicas);
    // A leader has a majority, so fewer replies would be an unrepresentative sample of the directories.
    const auto& members = replicas.front().reply.status().peer();
    const auto voters = std::ranges::count(members, false, &proto::CopysetPeer::learner);
    if (std::cmp_less_equal(2 * replicas.size(), voters))
      return Fail(Code::kUnavailable, "only a minority of the replicas replied");
    ASSIGN_OR_RETURN(const uint64_t generation, call(replicas));
    State state{.generation = generation, .directories = replicas.size()};
    for (const ReplicaPoll::Replica& replica : replicas) {
      const std::string& id = replica.reply.copied_directory_id();
      if (!id.empty()) state.copies.push_back(id);
    }
    return state;
  }

  const ClusterGenerationOptions options_;
  const net::ClientOptions connection_;
  Mutex mu_;  // A leaf lock.
  client::CopysetRoute route_ CURVEFS_GUARDED_BY(mu_);
};

class FinalGeneration final : public MetadataGeneration {
 public:
  FinalGeneration(std::string name, uint64_t generation) : name_(std::move(name)), generation_(generation) {}

  Result<State> Advance(uint64_t, uint32_t, bool) override { return State{.generation = generation_}; }
  Result<State> TakeOver(uint64_t) override { return Fail(Code::kNotFound, name_ + " has no metadata"); }
  std::string name() const override { return name_; }

 private:
  const std::string name_;
  const uint64_t generation_;
};

}  // namespace

Result<std::shared_ptr<MetadataGeneration>> MakeClusterGeneration(ClusterGenerationOptions options) {
  net::ClientOptions connection{.dialer = {.hello = {.cluster = options.cluster}}};
  ASSIGN_OR_RETURN(connection.dialer.connection.tls, net::LoadTls(options.tls));
  return std::make_shared<ClusterGeneration>(std::move(options), std::move(connection));
}

std::shared_ptr<MetadataGeneration> MakeFinalGeneration(std::string name, uint64_t generation) {
  return std::make_shared<FinalGeneration>(std::move(name), generation);
}

}  // namespace curvefs::fs
