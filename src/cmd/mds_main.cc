// The program curvefs-mds, which `curvefs mds` runs.
#include <algorithm>
#include <cstdlib>
#include <string>
#include <utility>
#include <vector>

#include "cmd/server_program.h"
#include "common/base/disk.h"
#include "common/base/log.h"
#include "common/config/server_commands.h"
#include "common/config/values.h"
#include "common/net/hello.h"
#include "server/mds/process/server.h"

namespace curvefs::cmd {
namespace {

Result<mds::MasterKey> ReadMasterKey(const std::string& path) {
  constexpr size_t kMaxKeyFileBytes = 4096;
  const auto text = Disk::Posix().ReadWholeFile(path, kMaxKeyFileBytes);
  auto key = text ? mds::MasterKey::From(*text) : Fail(text.error());
  if (!key) return Fail(Code::kInvalid, "--master-key-file: " + key.error().message());
  return key;
}

Result<mds::MdsServerOptions> ToMdsServerOptions(const config::MdsConfig& config) {
  mds::MdsServerOptions options;
  ASSIGN_OR_RETURN(options.etcd.endpoints, ParseAddressList("--etcd", config.etcd));
  if (options.etcd.endpoints.empty())
    return Fail(Code::kInvalid,
                "--etcd is required; give the addresses of the etcd members as HOST:PORT,...");
  options.etcd.tls = {config.etcd_ca, config.etcd_cert, config.etcd_key};
  options.tls = config.tls();
  options.invitations = config.invitations;
  ASSIGN_OR_RETURN(const net::Address listen, net::ParseAddress(config.listen));
  RETURN_IF_ERROR(CheckListenerIsSecure(config, "--listen", listen.host));
  options.listen = listen.ToString();
  if (!config.advertise.empty()) {
    ASSIGN_OR_RETURN(const net::Address advertise, net::ParseAddress(config.advertise));
    options.advertise = advertise.ToString();
  }
  ASSIGN_OR_RETURN(const auto metrics, ServiceAddress(config.metrics, listen, 1));
  if (metrics) {
    options.metrics_host = metrics->host;
    options.metrics_port = metrics->port;
    ASSIGN_OR_RETURN(options.metrics_tls, MetricsTls(config));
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
                      {"--offline-after", config::FormatExactDuration(config.offline_after)},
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

Status ServeMds(const config::MdsConfig& config) {
  ASSIGN_OR_RETURN(auto options, ToMdsServerOptions(config));
  WarnIfEtcdIsExposed(config);
  LogInfo("waiting for the election in etcd", {{"etcd", config.etcd}});
  ASSIGN_OR_RETURN(const auto server, mds::MdsServer::Start(std::move(options)));
  LogInfo("MDS started", {{"address", server->address()}});
  std::string ready = "mds listens on " + server->address();
  if (server->metrics_port() > 0) ready += ", metrics on port " + std::to_string(server->metrics_port());
  AwaitShutdownSignal(ready);
  LogInfo("MDS is shutting down");
  server->Shutdown();
  return {};
}

}  // namespace
}  // namespace curvefs::cmd

int main(int argc, char** argv) {
  using namespace curvefs;
  config::OptionValues flags;
  config::Command command("mds", config::kMdsSummary);
  config::DeclareMdsCommand(command, &flags);
  command.SetAction([&]() -> Status {
    ASSIGN_OR_RETURN(const auto options, config::MakeMdsConfig(::getenv, flags));
    return cmd::RunServer(options, [&] { return cmd::ServeMds(options); });
  });
  return cmd::ServerMain(command, argc, argv);
}
