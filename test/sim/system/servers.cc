#include "test/sim/system/servers.h"

#include "common/base/format.h"
#include "server/mds/process/server.h"
#include "server/metaserver/process/grpc_service.h"
#include "server/metaserver/process/heartbeats.h"
#include "server/metaserver/process/server.h"
#include "server/raft/etcd/etcd_engine.h"

namespace curvefs::sim {
namespace {

class MdsHost final : public Host {
 public:
  using Host::Host;

 private:
  Status Main() override {
    mds::MdsServerOptions options{.listen = fmt::format("{}:{}", machine.address, kMdsPort)};
    options.etcd.endpoints = {"etcd:2379"};
    if (scenario().Enables("quick_repairs", 2))
      options.mds.heartbeat = {
          .interval = 1s, .unstable_after = 5s, .offline_after = 15s, .stable_after = 10s};
    options.mds.heartbeat.copyset_records =
        scenario().Choose("copyset_records", {400, 1 << 24, 1 << 24, 1 << 24});
    ASSIGN_OR_RETURN(const auto server, mds::MdsServer::Start(options));
    AwaitStopRequest();
    server->Shutdown();
    return {};
  }
};

// Follows the steps of cmd/metaserver_main.cc.
class MetaserverHost final : public Host {
 public:
  MetaserverHost(int number, const std::vector<std::string>& mds)
      : Host(fmt::format("metaserver{}", number)),
        mds_{.mds = mds,
             .dir = "/metaserver",
             .pool = "pool",
             .zone = fmt::format("zone{}", number % 3),
             .host_name = machine.name,
             .version = CURVEFS_VERSION} {}

 private:
  metaserver::ServerOptions ChooseOptions() const {
    metaserver::ServerOptions options{.dir = mds_.dir, .listen = {machine.address, 8400}, .has_mds = true};
    options.loops = scenario().Choose("loops", {1, 1, 1, 2});
    if (scenario().Enables("no_read_lease", 5)) options.lease_drift.reset();
    options.group.checkpoint_entries = scenario().Choose("checkpoint_entries", {100, 500, 100'000});
    options.group.keep_entries = scenario().Choose("keep_entries", {10, 1'000});
    options.log.journal.segment_bytes = 1 << 20;
    options.log.cache_bytes = scenario().Choose("log_cache_bytes", {16 << 10, 4 << 20});
    options.make_engine = raft::MakeEtcdEngine;
    options.start_thread = [](std::function<void()> body) { os::CurrentProcess().Spawn(std::move(body)); };
    return options;
  }

  Status Main() override {
    metaserver::ServerOptions options = ChooseOptions();
    ASSIGN_OR_RETURN(options.id, metaserver::Heartbeats::Identify(mds_));
    ASSIGN_OR_RETURN(options.rollback.mds, metaserver::MakeMdsWitness(mds_));
    ASSIGN_OR_RETURN(const auto server, metaserver::MetaServer::Start(std::move(options)));
    const std::string grpc_address = machine.address + ":8401";
    ASSIGN_OR_RETURN(auto grpc, metaserver::ServeGrpc(*server, grpc_address));
    ASSIGN_OR_RETURN(auto heartbeats, metaserver::Heartbeats::Start(mds_, *server, grpc_address));
    AwaitStopRequest([&] { server->MetricsText(); });
    heartbeats.reset();
    server->HandOver();
    grpc.reset();
    server->Shutdown();
    return {};
  }

  const metaserver::MdsOptions mds_;
};

}  // namespace

void SeedRaftEngines(uint64_t seed) {
  raft::SeedEtcdEngines(static_cast<int64_t>(seed));
}

Host* StartMds(int number) {
  Host* host = new MdsHost(fmt::format("mds{}", number));
  host->Start();
  return host;
}

Host* StartMetaserver(int number, const std::vector<std::string>& mds_addresses, Duration delay) {
  Host* host = new MetaserverHost(number, mds_addresses);
  if (delay > Duration()) host->before_start = [delay] { os::Sleep(delay); };
  host->Start();
  return host;
}

}  // namespace curvefs::sim
