// The program curvefs-metaserver, which `curvefs metaserver` runs. It is the only one that contains the Go
// runtime, which must not fork. See docs/design/metadata.md.
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "cmd/helper_process.h"
#include "cmd/offline.h"
#include "cmd/server_program.h"
#include "common/base/log.h"
#include "common/base/timer_slack.h"
#include "common/config/exit_code.h"
#include "common/config/server_commands.h"
#include "common/config/values.h"
#include "common/net/http/http_service.h"
#include "server/metaserver/process/grpc_service.h"
#include "server/metaserver/process/heartbeats.h"
#include "server/metaserver/process/server.h"
#include "server/raft/etcd/etcd_engine.h"

namespace curvefs::cmd {
namespace {

using metaserver::MetaServer;

Result<net::Address> AdvertisedAddress(const config::MetaserverConfig& config, const net::Address& listen) {
  net::Address address;
  if (!config.advertise.empty()) {
    auto parsed = net::ParseAddress(config.advertise);
    if (!parsed) parsed = net::ParseAddress(config.advertise + ":0");
    if (!parsed)
      return Fail(Code::kInvalid,
                  fmt::format("--advertise: '{}' is not HOST or HOST:PORT", config.advertise));
    address = *parsed;
  }
  const std::string& host = config.advertise.empty() ? listen.host : address.host;
  if (config.mds.empty() || !net::IsWildcardHost(host)) return address;
  return Fail(
      Code::kInvalid,
      fmt::format("other machines cannot reach this metaserver at {}; give its real address with --advertise",
                  host));
}

proto::ServerReport MakeServerReport(const config::MetaserverConfig& config) {
  proto::ServerReport report;
  auto& settings = *report.mutable_settings();
  settings["version"] = CURVEFS_VERSION;
  settings["--meta-engine"] = config.meta_engine;
  settings["--heartbeat"] = config::FormatExactDuration(config.heartbeat);
  settings["--session-timeout"] = config::FormatExactDuration(config.session_timeout);
  settings["--read-lease"] = config.read_lease ? "true" : "false";
  return report;
}

Result<metaserver::ServerOptions> ToServerOptions(const config::MetaserverConfig& config) {
  metaserver::ServerOptions options;
  if (config.dir.empty())
    return Fail(Code::kInvalid, "--dir is required; give the data directory of this metaserver");
  options.dir = config.dir;
  options.id = config.id;
  ASSIGN_OR_RETURN(options.listen, net::ParseAddress(config.listen));
  // The HTTP port is exempt, because it serves only metrics and health.
  RETURN_IF_ERROR(CheckListenerIsSecure(config, "--listen", options.listen.host));
  ASSIGN_OR_RETURN(const auto grpc, ServiceAddress(config.grpc_listen, options.listen, 1));
  if (grpc) RETURN_IF_ERROR(CheckListenerIsSecure(config, "--grpc-listen", grpc->host));
  ASSIGN_OR_RETURN(options.advertise, AdvertisedAddress(config, options.listen));
  options.report = MakeServerReport(config);
  options.tls_files = config.tls();
  options.copyset.scrub_interval = config.scrub_interval;
  options.cluster = config.cluster;
  options.has_mds = !config.mds.empty();
  ASSIGN_OR_RETURN(options.tls, net::LoadTls(config.tls()));
  options.loops = config.loops;
  options.tick = config.heartbeat;
  options.copyset.session_timeout = config.session_timeout;
  ASSIGN_OR_RETURN(options.copyset.engine, metaserver::ParseEngine(config.meta_engine));
  if (config.is_explicit("metadata-cache-size") && options.copyset.engine != metaserver::MetaEngine::kRocksdb)
    return Fail(Code::kInvalid, "--metadata-cache-size applies only to --meta-engine rocksdb");
  options.meta_memory = config.metadata_cache_size;
  if (!config.read_lease) options.lease_drift.reset();
  options.group.checkpoint_entries = config.checkpoint_entries;
  options.checkpoint_bytes_per_second = config.checkpoint_rate;
  // 64 MiB by default. Frequent checkpoints can free the log only if its files are small.
  options.log.journal.segment_bytes = std::clamp<uint64_t>(config.checkpoint_entries / 1'500, 1, 64) << 20;
  options.client_rate = config.client_rate;
  options.make_engine = raft::MakeEtcdEngine;
  options.start_thread = raft::StartEngineThread;
  return options;
}

// Without --mds, the result has no addresses.
Result<metaserver::MdsOptions> MakeMdsOptions(const config::MetaserverConfig& config) {
  metaserver::MdsOptions options;
  if (config.mds.empty()) return options;
  ASSIGN_OR_RETURN(options.mds, ParseAddressList("--mds", config.mds));
  if (config.grpc_listen == "off") {
    return Fail(
        Code::kInvalid,
        "--grpc-listen cannot be off with --mds, because the MDS reaches the metaserver through gRPC");
  }
  options.dir = config.dir;
  options.tls = config.tls();
  options.pool = config.pool;
  options.zone = config.zone;
  options.host_name = config.host_name;
  options.version = CURVEFS_VERSION;
  if (options.host_name.empty()) {
    char name[256] = {};
    if (::gethostname(name, sizeof name - 1) != 0 || name[0] == '\0')
      return Fail(Code::kInvalid, "cannot determine the host name; set it with --host-name");
    options.host_name = name;
  }
  return options;
}

// Returns the arguments of the curvefs program that runs the maintenance service.
std::vector<std::string> MaintenanceArguments(const config::MetaserverConfig& config,
                                              const std::string& name) {
  std::vector<std::string> args = {"maintain", "--supervised"};
  const std::pair<const char*, std::string> options[] = {{"--mds", config.mds},
                                                         {"--cluster", config.cluster},
                                                         {"--name", name},
                                                         {"--rate", std::to_string(config.maintenance_rate)},
                                                         {"--tls-ca", config.tls_ca},
                                                         {"--tls-cert", config.tls_cert},
                                                         {"--tls-key", config.tls_key}};
  for (const auto& [option, value] : options) {
    if (!value.empty()) args.insert(args.end(), {option, value});
  }
  return args;
}

struct Services {
  std::unique_ptr<HelperProcess> maintenance;  // Null if it is disabled.
  std::unique_ptr<MetaServer> server;
  std::unique_ptr<net::GrpcPort> grpc;
  std::unique_ptr<net::HttpService> http;
  std::unique_ptr<metaserver::Heartbeats> heartbeats;
};

Result<Services> StartAll(const config::MetaserverConfig& config) {
  Services s;
  ASSIGN_OR_RETURN(auto options, ToServerOptions(config));
  ASSIGN_OR_RETURN(auto mds, MakeMdsOptions(config));
  if (!mds.mds.empty()) {
    ASSIGN_OR_RETURN(options.id, metaserver::Heartbeats::Identify(mds));
    ASSIGN_OR_RETURN(options.rollback.mds, metaserver::MakeMdsWitness(mds));
  }
  LogInfo("loading the replicas", {{"path", options.dir}});
  ASSIGN_OR_RETURN(s.server, MetaServer::Start(std::move(options)));
  if (!mds.mds.empty() && config.maintenance) {
    const std::string name = fmt::format("metaserver {} on {}", s.server->id(), mds.host_name);
    s.maintenance = std::make_unique<HelperProcess>("curvefs", MaintenanceArguments(config, name));
  }
  const net::Address& listen = s.server->address();
  std::string addresses = "listen " + listen.ToString() + "\n";
  // If the kernel has picked the port, the next two may be in use, so it must pick those as well.
  ASSIGN_OR_RETURN(const net::Address configured, net::ParseAddress(config.listen));
  const net::Address base{listen.host, configured.port};
  ASSIGN_OR_RETURN(auto grpc, ServiceAddress(config.grpc_listen, base, 1));
  if (grpc) {
    ASSIGN_OR_RETURN(s.grpc, metaserver::ServeGrpc(*s.server, grpc->ToString(), config.tls()));
    addresses += "grpc " + net::Address{grpc->host, static_cast<uint16_t>(s.grpc->port())}.ToString() + "\n";
  }
  ASSIGN_OR_RETURN(auto http, ServiceAddress(config.metrics, base, 2));
  if (http) {
    const auto metrics = [server = s.server.get(), helper = s.maintenance.get()] {
      return server->MetricsText() + (helper != nullptr ? helper->metrics() : std::string());
    };
    ASSIGN_OR_RETURN(const net::TlsFiles tls, MetricsTls(config));
    ASSIGN_OR_RETURN(s.http, net::HttpService::StartMetrics({*http, tls}, metrics));
    addresses += "http " + net::Address{http->host, static_cast<uint16_t>(s.http->port())}.ToString() + "\n";
  }
  RETURN_IF_ERROR(s.server->WriteLockInfo(addresses));
  if (!mds.mds.empty()) {
    const net::Address& advertised = s.server->advertised_address();
    const bool same_host = grpc->host == listen.host || net::IsWildcardHost(grpc->host);
    const std::string grpc_address =
        net::Address{same_host ? advertised.host : grpc->host,
                     static_cast<uint16_t>(s.grpc->port() + (same_host ? advertised.port - listen.port : 0))}
            .ToString();
    ASSIGN_OR_RETURN(s.heartbeats, metaserver::Heartbeats::Start(std::move(mds), *s.server, grpc_address));
  }
  return s;
}

Status ServeMetaserver(const config::MetaserverConfig& config) {
  ASSIGN_OR_RETURN(Services s, StartAll(config));
  const std::string address = s.server->address().ToString();
  LogInfo("metaserver started",
          {{"metaserver", s.server->id()}, {"path", s.server->dir()}, {"address", address}});
  AwaitShutdownSignal(fmt::format("metaserver {} listens on {}", s.server->id(), address));
  LogInfo("metaserver is shutting down", {{"metaserver", s.server->id()}});
  if (s.maintenance) s.maintenance->Stop();
  s.heartbeats.reset();
  if (s.grpc) s.grpc->SetServing(false);
  s.server->HandOver();
  s.grpc.reset();
  s.http.reset();
  s.server->Shutdown();
  return {};
}

Result<int> RunMetaserver(const config::MetaserverArguments& args) {
  if (!args.dump.empty()) {
    const Status s = DumpState(args.dump[0], args.dump[1]);
    return s.ok() ? int{config::kExitOk} : config::ReportError("metaserver", s, config::kExitFailed);
  }
  if (!args.restore.empty()) {
    const std::string uuid = args.restore.size() > 2 ? args.restore[2] : "";
    return config::ReportStatus("copyset restore", Restore(args.restore[0], args.restore[1], uuid));
  }
  if (!args.recover.empty()) {
    return config::ReportStatus("copyset recover", Recover(args.recover[0], args.recover[1], args.recover[2],
                                                           args.accept_data_loss, args.json));
  }
  ASSIGN_OR_RETURN(const auto options, config::MakeMetaserverConfig(::getenv, args.flags));
  return config::ReportStatus("metaserver", RunServer(options, [&] { return ServeMetaserver(options); }));
}

// After each call into Go, the runtime's monitor thread wakes every 20 microseconds, which caused half of a
// metaserver's context switches. It has little to do here, so it inherits a large timer slack from this
// function, which runs before the runtime starts. main() and the event loops restore the default.
[[gnu::constructor(101)]] void RelaxTimersOfGoRuntime() {
  SetTimerSlack(std::chrono::milliseconds(4));
}

}  // namespace
}  // namespace curvefs::cmd

int main(int argc, char** argv) {
  using namespace curvefs;
  SetTimerSlack(kDefaultTimerSlack);
  config::MetaserverArguments args;
  config::Command command("metaserver", config::kMetaserverSummary);
  config::DeclareMetaserverCommand(command, &args);
  command.SetActionWithExitCode([&] { return cmd::RunMetaserver(args); });
  return cmd::ServerMain(command, argc, argv);
}
