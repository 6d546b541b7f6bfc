#include "cmd/mds_program.h"

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <string>
#include <utility>
#include <vector>

#include "cmd/shutdown_signals.h"
#include "common/base/daemon.h"
#include "common/base/disk.h"
#include "common/base/log.h"
#include "common/base/private_path.h"
#include "common/config/command_line.h"
#include "common/config/config.h"
#include "common/config/exit_code.h"
#include "common/config/log.h"
#include "common/config/server_commands.h"
#include "common/config/values.h"
#include "common/net/hello.h"
#include "server/mds/process/server.h"

namespace curvefs::cmd {
namespace {

Result<std::vector<std::string>> ParseEndpoints(const std::string& text) {
  std::vector<std::string> endpoints;
  for (const std::string& item : config::SplitList(text)) {
    ASSIGN_OR_RETURN(const net::Address address, net::ParseAddress(item));
    endpoints.push_back(address.ToString());
  }
  if (endpoints.empty())
    return Fail(Code::kInvalid,
                "--etcd is required; give the addresses of the etcd members as HOST:PORT,...");
  return endpoints;
}

Result<mds::MasterKey> ReadMasterKey(const std::string& path) {
  constexpr size_t kMaxKeyFileBytes = 4096;
  const auto text = Disk::Posix().ReadWholeFile(path, kMaxKeyFileBytes);
  auto key = text ? mds::MasterKey::From(*text) : Fail(text.error());
  if (!key) return Fail(Code::kInvalid, "--master-key-file: " + key.error().message());
  return key;
}

Result<mds::MdsServerOptions> ToMdsServerOptions(const config::MdsConfig& config) {
  mds::MdsServerOptions options;
  ASSIGN_OR_RETURN(options.etcd.endpoints, ParseEndpoints(config.etcd));
  options.etcd.tls = {config.etcd_ca, config.etcd_cert, config.etcd_key};
  options.tls = {.ca = config.tls_ca, .cert = config.tls_cert, .key = config.tls_key};
  ASSIGN_OR_RETURN(const net::Address listen, net::ParseAddress(config.listen));
  RETURN_IF_ERROR(config::CheckListenerIsSecure("--listen", listen.host, options.tls, config.insecure));
  options.listen = listen.ToString();
  if (!config.advertise.empty()) {
    ASSIGN_OR_RETURN(const net::Address advertise, net::ParseAddress(config.advertise));
    options.advertise = advertise.ToString();
  }
  if (config.metrics != "off") {
    net::Address metrics = listen;
    if (!config.metrics.empty()) {
      ASSIGN_OR_RETURN(metrics, net::ParseAddress(config.metrics));
    } else if (metrics.port != 0) {
      ++metrics.port;
    }
    options.metrics_host = metrics.host;
    options.metrics_port = metrics.port;
    ASSIGN_OR_RETURN(options.metrics_tls, config::MetricsTls(config.metrics_scheme, options.tls));
  }
  if (config.cluster.empty()) return Fail(Code::kInvalid, "--cluster must not be empty");
  options.mds.prefix = config.cluster + "/";
  options.mds.session_time = std::max<Duration>(3 * config.unstable_after, std::chrono::seconds(10));
  if (!config.master_key_file.empty()) {
    ASSIGN_OR_RETURN(options.mds.master_key, ReadMasterKey(config.master_key_file));
  }
  auto& heartbeat = options.mds.heartbeat;
  heartbeat.interval = config.heartbeat_interval;
  heartbeat.unstable_after = config.unstable_after;
  heartbeat.offline_after = config.offline_after;
  heartbeat.copyset_records = config.copyset_records;
  options.mds.share_copysets_after = config.share_copysets_after;
  options.mds.require_tokens = config.require_tokens;
  heartbeat.stable_after = 3 * config.unstable_after;
  if (heartbeat.interval >= heartbeat.unstable_after)
    return Fail(Code::kInvalid, "heartbeats are too rare to tell a running metaserver from a silent one");
  if (heartbeat.offline_after <= heartbeat.unstable_after)
    return Fail(Code::kInvalid,
                "--offline-after must be more than " + FormatDuration(heartbeat.unstable_after));
  options.mds.election.election_timeout = config.election_timeout;
  options.mds.election.lease_time = config.lease_time;
  options.mds.election.periodic_get_time = config.periodic_get_time;
  options.mds.election.get_timeout = config.get_timeout;
  options.settings = {{"version", CURVEFS_VERSION},
                      {"--cluster", config.cluster},
                      {"--offline-after", FormatDuration(config.offline_after)},
                      {"--require-tokens", config.require_tokens ? "true" : "false"},
                      {"--master-key-file",
                       options.mds.master_key ? "key " + options.mds.master_key->Fingerprint() : "none"}};
  return options;
}

// etcd holds the tokens, so access to it bypasses TLS and tokens. The MDS cannot see etcd's configuration;
// its own options reveal the two common mistakes.
void WarnIfEtcdIsExposed(const config::MdsConfig& config) {
  if (config.tls_ca.empty()) return;
  if (config.etcd_cert.empty()) {
    return LogWarning(
        "etcd is used without a client certificate, so any host that can reach it controls the cluster; "
        "set --etcd-ca, --etcd-cert and --etcd-key");
  }
  const auto cluster_ca = Disk::Posix().ReadWholeFile(config.tls_ca);
  const auto etcd_ca = Disk::Posix().ReadWholeFile(config.etcd_ca);
  if (cluster_ca && etcd_ca && etcd_ca->contains(*cluster_ca)) {
    LogWarning(
        "etcd uses the cluster's CA, so a mount's certificate may control the cluster; give etcd its own CA",
        {{"etcd_ca", config.etcd_ca}});
  }
}

Result<std::unique_ptr<mds::MdsServer>> StartMds(const config::MdsConfig& config) {
  ASSIGN_OR_RETURN(auto options, ToMdsServerOptions(config));
  WarnIfEtcdIsExposed(config);
  return mds::MdsServer::Start(std::move(options));
}

Result<int> ServeMds(const config::OptionValues& flags) {
  auto config = config::MakeMdsConfig([](const char* name) { return std::getenv(name); }, flags);
  if (!config) return config::ReportError("mds", config.error(), config::kExitUsage);
  if (Status s = config::StartLog(config->log_file, config->log_level); !s.ok())
    return config::ReportError("mds", s, config::kExitFailed);
  InstallShutdownHandlers();

  ASSIGN_OR_RETURN(auto server, StartMds(*config));
  LogInfo("MDS started", {{"address", server->address()}});
  std::printf("mds listens on %s", server->address().c_str());
  if (server->metrics_port() > 0) std::printf(", metrics on port %d", server->metrics_port());
  std::printf("\n");
  std::fflush(stdout);

  AwaitShutdownSignal();
  LogInfo("MDS is shutting down");
  server->Shutdown();
  server.reset();
  config::StopLog();
  return config::kExitOk;
}

}  // namespace

int MdsMain(int argc, char** argv) {
  ReserveStandardDescriptors();
  UsePrivateUmask();
  AllowManyOpenFiles();
  config::OptionValues flags;
  config::Command command("mds", config::kMdsSummary);
  config::DeclareMdsCommand(command, &flags);
  command.SetVersion(CURVEFS_VERSION);
  command.SetActionWithExitCode([&] { return ServeMds(flags); });
  return config::RunCommandLine(command, argc, argv);
}

}  // namespace curvefs::cmd
