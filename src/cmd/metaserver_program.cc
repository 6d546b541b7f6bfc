#include "cmd/metaserver_program.h"

#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "cmd/helper_process.h"
#include "cmd/recover.h"
#include "cmd/shutdown_signals.h"
#include "cmd/state_dump.h"
#include "common/base/daemon.h"
#include "common/base/log.h"
#include "common/base/private_path.h"
#include "common/config/command_line.h"
#include "common/config/config.h"
#include "common/config/exit_code.h"
#include "common/config/log.h"
#include "common/config/server_commands.h"
#include "common/config/values.h"
#include "common/net/http/http_service.h"
#include "server/metaserver/process/grpc_service.h"
#include "server/metaserver/process/heartbeats.h"
#include "server/metaserver/process/mds_witness.h"
#include "server/metaserver/process/server.h"

namespace curvefs::cmd {
namespace {

using metaserver::MetaServer;

// Returns the address of an auxiliary service: `text`, or by default the port `step` above `listen`. Returns
// nullopt if `text` is "off".
Result<std::optional<net::Address>> ServiceAddress(const std::string& text, const net::Address& listen,
                                                   uint16_t step) {
  if (text == "off") return std::nullopt;
  if (!text.empty()) return net::ParseAddress(text);
  net::Address address = listen;
  if (address.port != 0) address.port = static_cast<uint16_t>(address.port + step);
  return address;
}

net::TlsFiles TlsOf(const config::MetaserverConfig& config) {
  return {.ca = config.tls_ca, .cert = config.tls_cert, .key = config.tls_key};
}

// The HTTP port is exempt, because it serves only metrics and health.
Status CheckListenersAreSecure(const config::MetaserverConfig& config, const net::Address& listen) {
  RETURN_IF_ERROR(config::CheckListenerIsSecure("--listen", listen.host, TlsOf(config), config.insecure));
  ASSIGN_OR_RETURN(const auto grpc, ServiceAddress(config.grpc_listen, listen, 1));
  if (!grpc) return {};
  return config::CheckListenerIsSecure("--grpc-listen", grpc->host, TlsOf(config), config.insecure);
}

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
  report.set_certificate_expires_s(net::CertificateExpiry(TlsOf(config)));
  auto& settings = *report.mutable_settings();
  settings["version"] = CURVEFS_VERSION;
  settings["--meta-engine"] = config.meta_engine;
  settings["--heartbeat"] = FormatDuration(config.heartbeat);
  settings["--session-timeout"] = FormatDuration(config.session_timeout);
  settings["--read-lease"] = config.read_lease ? "true" : "false";
  return report;
}

Result<metaserver::ServerOptions> ToServerOptions(const config::MetaserverConfig& config,
                                                  const EngineParts& engine) {
  metaserver::ServerOptions options;
  if (config.dir.empty())
    return Fail(Code::kInvalid, "--dir is required; give the data directory of this metaserver");
  options.dir = config.dir;
  options.id = config.id;
  ASSIGN_OR_RETURN(options.listen, net::ParseAddress(config.listen));
  RETURN_IF_ERROR(CheckListenersAreSecure(config, options.listen));
  ASSIGN_OR_RETURN(options.advertise, AdvertisedAddress(config, options.listen));
  options.report = MakeServerReport(config);
  options.copyset.scrub_interval = config.scrub_interval;
  options.cluster = config.cluster;
  options.has_mds = !config.mds.empty();
  ASSIGN_OR_RETURN(options.tls, net::LoadTls(TlsOf(config)));
  options.loops = config.loops;
  options.tick = config.heartbeat;
  options.copyset.session_timeout = config.session_timeout;
  ASSIGN_OR_RETURN(options.copyset.engine, metaserver::ParseEngine(config.meta_engine));
  if (config.given.contains("metadata-cache-size") &&
      !config.from_environment.contains("metadata-cache-size") &&
      options.copyset.engine != metaserver::MetaEngine::kRocksdb)
    return Fail(Code::kInvalid, "--metadata-cache-size applies only to --meta-engine rocksdb");
  options.meta_memory = config.metadata_cache_size;
  if (!config.read_lease) options.lease_drift.reset();
  options.group.checkpoint_entries = config.checkpoint_entries;
  options.checkpoint_bytes_per_second = config.checkpoint_rate;
  // 64 MiB by default. Frequent checkpoints can free the log only if its files are small.
  options.log.journal.segment_bytes = std::clamp<uint64_t>(config.checkpoint_entries / 1'500, 1, 64) << 20;
  options.client_rate = config.client_rate;
  options.make_engine = engine.make_engine;
  options.start_thread = engine.start_thread;
  return options;
}

// Without --mds, the result has no addresses.
Result<metaserver::MdsOptions> MakeMdsOptions(const config::MetaserverConfig& config) {
  metaserver::MdsOptions options;
  if (config.mds.empty()) return options;
  for (const std::string& item : config::SplitList(config.mds)) {
    auto address = net::ParseAddress(item);
    if (!address) return Fail(Code::kInvalid, "--mds: " + address.error().message());
    options.mds.push_back(address->ToString());
  }
  if (config.grpc_listen == "off") {
    return Fail(
        Code::kInvalid,
        "--grpc-listen cannot be off with --mds, because the MDS reaches the metaserver through gRPC");
  }
  options.dir = config.dir;
  options.tls = TlsOf(config);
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
  std::unique_ptr<metaserver::GrpcService> grpc;
  std::unique_ptr<net::HttpService> http;
  std::unique_ptr<metaserver::Heartbeats> heartbeats;
};

Result<Services> StartAll(const config::MetaserverConfig& config, const EngineParts& engine) {
  Services s;
  ASSIGN_OR_RETURN(auto options, ToServerOptions(config, engine));
  ASSIGN_OR_RETURN(auto mds, MakeMdsOptions(config));
  if (!mds.mds.empty()) {
    ASSIGN_OR_RETURN(options.id, metaserver::Heartbeats::Identify(mds));
    ASSIGN_OR_RETURN(options.rollback.mds, metaserver::MakeMdsWitness(mds));
  }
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
    ASSIGN_OR_RETURN(s.grpc, metaserver::GrpcService::Start(*s.server, grpc->ToString(), TlsOf(config)));
    addresses += "grpc " + net::Address{grpc->host, static_cast<uint16_t>(s.grpc->port())}.ToString() + "\n";
  }
  ASSIGN_OR_RETURN(auto http, ServiceAddress(config.metrics, base, 2));
  if (http) {
    const auto metrics = [server = s.server.get(), helper = s.maintenance.get()] {
      return server->MetricsText() + (helper != nullptr ? helper->metrics() : std::string());
    };
    ASSIGN_OR_RETURN(const net::TlsFiles tls, config::MetricsTls(config.metrics_scheme, TlsOf(config)));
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

Result<int> ServeMetaserver(const config::OptionValues& flags, const EngineParts& engine) {
  auto config = config::MakeMetaserverConfig([](const char* name) { return std::getenv(name); }, flags);
  if (!config) return config::ReportError("metaserver", config.error(), config::kExitUsage);
  if (Status s = config::StartLog(config->log_file, config->log_level); !s.ok())
    return config::ReportError("metaserver", s, config::kExitFailed);
  InstallShutdownHandlers();

  ASSIGN_OR_RETURN(Services s, StartAll(*config, engine));
  const std::string address = s.server->address().ToString();
  LogInfo("metaserver started",
          {{"metaserver", s.server->id()}, {"path", s.server->dir()}, {"address", address}});
  std::puts(fmt::format("metaserver {} listens on {}", s.server->id(), address).c_str());
  std::fflush(stdout);

  AwaitShutdownSignal();
  LogInfo("metaserver is shutting down", {{"metaserver", s.server->id()}});
  if (s.maintenance) s.maintenance->Stop();
  s.heartbeats.reset();
  if (s.grpc) s.grpc->SetServing(false);
  s.server->HandOver();
  s.grpc.reset();
  s.http.reset();
  s.server->Shutdown();
  s.server.reset();
  config::StopLog();
  return config::kExitOk;
}

Result<int> RunMetaserver(const config::MetaserverArguments& args, const EngineParts& engine) {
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
  return ServeMetaserver(args.flags, engine);
}

}  // namespace

int MetaserverMain(int argc, char** argv, const EngineParts& engine) {
  ReserveStandardDescriptors();
  UsePrivateUmask();
  AllowManyOpenFiles();
  config::MetaserverArguments args;
  config::Command command("metaserver", config::kMetaserverSummary);
  config::DeclareMetaserverCommand(command, &args);
  command.SetVersion(CURVEFS_VERSION);
  command.SetActionWithExitCode([&] { return RunMetaserver(args, engine); });
  return config::RunCommandLine(command, argc, argv);
}

}  // namespace curvefs::cmd
