#include "common/config/config.h"
#include "common/config/option_table.h"

namespace curvefs::config {
namespace {

std::vector<Option> MakeMdsTable() {
  using namespace row;
  using C = MdsConfig;
  return Table({
      {"General",
       {
           Text("etcd", &C::etcd, "HOST:PORT,...", "Client addresses of the etcd members. Required."),
           Text("listen", &C::listen, "HOST:PORT",
                "Address of the gRPC service for clients, metaservers and other MDS servers. Port 0 picks a "
                "free port."),
           Text(
               "advertise", &C::advertise, "HOST:PORT",
               "Address to which clients are redirected while this MDS is the leader. Defaults to --listen."),
           Text("metrics", &C::metrics, "HOST:PORT",
                "Address for /metrics and /health, or 'off'. Defaults to the --listen port plus 1."),
           Text("cluster", &C::cluster, "NAME",
                "Cluster name, used as the prefix of all keys in etcd. Must be the same on all MDS servers."),
       }},
      {"Security",
       {
           Text("tls-ca", &C::tls_ca, "FILE",
                "CA certificate (PEM) of the cluster. Enables mutual TLS on --listen and on connections to "
                "metaservers. Requires --tls-cert and --tls-key."),
           Text("tls-cert", &C::tls_cert, "FILE", "Certificate (PEM) of this MDS."),
           Text("tls-key", &C::tls_key, "FILE", "Private key (PEM) for --tls-cert."),
           Insecure(&C::insecure),
           Choice("metrics-scheme", &C::metrics_scheme, "http|https",
                  "With https, /metrics and /health are served with --tls-cert, and clients must present a "
                  "certificate issued by --tls-ca."),
           Text("etcd-ca", &C::etcd_ca, "FILE",
                "CA certificate (PEM) with which to verify etcd. Enables TLS on connections to etcd."),
           Text("etcd-cert", &C::etcd_cert, "FILE",
                "Client certificate (PEM) to present to etcd. Requires --etcd-ca and --etcd-key."),
           Text("etcd-key", &C::etcd_key, "FILE", "Private key (PEM) for --etcd-cert."),
           Switch("require-tokens", &C::require_tokens,
                  "Create every file system as if 'curvefs fs create' had --require-token. Existing file "
                  "systems do not change. Must be the same on all MDS servers."),
           Text("master-key-file", &C::master_key_file, "FILE",
                "File with at least 32 random bytes, which encrypt the S3 credentials that 'curvefs fs keys' "
                "stores in etcd. That command fails without it. Must be the same on all MDS servers."),
       }},
      {"Leader election",
       {
           Time("election-timeout", &C::election_timeout, 100, 50'000,
                "The --election-timeout that etcd runs with."),
           Time("lease-time", &C::lease_time, 1'000, 600'000,
                "Lifetime of the leader's etcd lease. Another MDS takes over if the leader does not renew "
                "the lease for this long. Must be at least 1.5 times --election-timeout, and the same on all "
                "MDS servers."),
           Time("periodic-get-time", &C::periodic_get_time, 50, 600'000,
                "How often the leader checks in etcd that it is still the leader."),
           Time("get-timeout", &C::get_timeout, 100, 600'000,
                "How long the leader waits for the result of that check before it steps down."),
       }},
      {"Failure detection",
       {
           Time("offline-after", &C::offline_after, 200, 604'800'000,
                "If a metaserver sends no heartbeat for this long, its replicas are rebuilt on other "
                "metaservers. Must be more than 20s, the time after which it receives no new replicas."),
       }},
      {"Logging",
       {
           Text("log-file", &C::log_file, "FILE",
                "Log destination: a file, 'syslog', or '-' for standard error."),
           Choice("log-level", &C::log_level, "debug|info|warn|error", "Lowest severity that is logged."),
       }},
      {kTestSettings,
       {
           Time("heartbeat-interval", &C::heartbeat_interval, 50, 600'000,
                "How often metaservers report their replicas, and how often the schedulers run."),
           Time("unstable-after", &C::unstable_after, 100, 3'600'000,
                "A metaserver that sends no heartbeat for this long receives no new replicas. Must be "
                "greater than --heartbeat-interval. The record of a silent mount lasts three times as long."),
           Count("copyset-records", &C::copyset_records, 100, uint64_t{1} << 40,
                 "A copyset is full at this many records; a small file needs three. The MDS then creates "
                 "another copyset for new directories. A file system starts to spread at an eighth of this "
                 "size."),
           Count("share-copysets-after", &C::share_copysets_after, 0, uint64_t{1} << 20,
                 "Once the cluster has this many copysets per metaserver, new file systems share copysets "
                 "until they grow. Before that, each gets its own."),
       }},
  });
}

}  // namespace

std::span<const Option> MdsOptionTable() {
  static const std::vector<Option> table = MakeMdsTable();
  return table;
}

Result<MdsConfig> MakeMdsConfig(const GetEnv& getenv, const OptionValues& flags) {
  return LoadServerConfig<MdsConfig>(MdsOptionTable(), getenv, flags);
}

}  // namespace curvefs::config
