// The options of a metaserver and an MDS, and their configuration files.
#include <sstream>

#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/base/toml.h"
#include "common/base/wording.h"
#include "common/config/config.h"
#include "common/config/option_table.h"

namespace curvefs::config {
namespace {

Option Insecure() {
  return row::Switch(
      "insecure", &ServerConfig::insecure,
      "Allow listening without TLS on an address other than loopback. Every host that can reach "
      "the server can then administer the cluster, and read, change or delete all metadata.");
}

Option MetricsScheme() {
  return row::Choice(
      "metrics-scheme", &ServerConfig::metrics_scheme, "http|https",
      "With https, /metrics and /health are served with --tls-cert, and clients must present a "
      "certificate issued by --tls-ca.");
}

row::Group ServerLogging() {
  return {"Logging",
          {row::Text("log-file", &Config::log_file, "FILE",
                     "Log destination: a file, 'syslog', or '-' for standard error."),
           row::Choice("log-level", &Config::log_level, "debug|info|warn|error",
                       "Lowest severity that is logged.")}};
}

std::vector<row::Group> MetaserverGroups() {
  using namespace row;
  using C = MetaserverConfig;
  return {
      {"General",
       {
           Text("dir", &C::dir, "DIR",
                "Data directory, which holds the Raft log and the replicas. Required. A missing or empty "
                "directory is initialized. Only one process at a time can use it."),
           Text("listen", &C::listen, "HOST:PORT",
                "Address for clients, other metaservers and 'curvefs copyset'. Port 0 picks a free port."),
           Text("advertise", &C::advertise, "HOST[:PORT]",
                "Address under which the MDS, other metaservers and clients reach --listen. Required with "
                "--mds if --listen is 0.0.0.0 or [::]. A different port shifts the advertised gRPC port by "
                "the same amount."),
           Text("grpc-listen", &C::grpc_listen, "HOST:PORT",
                "Address of the gRPC service, through which the MDS manages this metaserver, or 'off'. "
                "Defaults to the --listen port plus 1."),
           Text("metrics", &C::metrics, "HOST:PORT",
                "Address for /metrics and /health, or 'off'. Defaults to the --listen port plus 2."),
           Text("cluster", &C::cluster, "NAME",
                "Cluster name. Connections from metaservers and clients that give a different name are "
                "refused."),
       }},
      {"Registration with the MDS",
       {
           Text("mds", &C::mds, "HOST:PORT,...",
                "Addresses of the MDS servers. The metaserver registers with them and receives its ID and "
                "its replicas from them."),
           Text("pool", &C::pool, "NAME",
                "Pool to register in. The pool, the zone and the server are created if they do not exist."),
           Text("zone", &C::zone, "NAME",
                "Failure domain to register in, such as a rack. The three replicas of a copyset are placed "
                "in three different zones."),
           Text("host-name", &C::host_name, "NAME",
                "Name under which this machine is registered. A machine belongs to one zone. Defaults to "
                "the system's host name."),
       }},
      {"TLS",
       {
           Text("tls-ca", &C::tls_ca, "FILE",
                "CA certificate (PEM) of the cluster. Enables mutual TLS on --listen and --grpc-listen, and "
                "on connections to other metaservers and the MDS. Requires --tls-cert and --tls-key."),
           Text("tls-cert", &C::tls_cert, "FILE", "Certificate (PEM) of this metaserver."),
           Text("tls-key", &C::tls_key, "FILE", "Private key (PEM) for --tls-cert."),
           Insecure(),
           MetricsScheme(),
       }},
      {"Resources",
       {
           Count("loops", &C::loops, 1, 64,
                 "Number of event loop threads. Each copyset runs on one of them. It can be changed between "
                 "restarts."),
           Choice("meta-engine", &C::meta_engine, "memory|rocksdb",
                  "Metadata engine: memory holds all metadata in RAM; rocksdb needs a bounded amount of "
                  "memory and starts faster. Fixed when the data directory is created. All replicas of a "
                  "copyset must use the same engine."),
           Size("metadata-cache-size", &C::metadata_cache_size, 8 * kMiB, kTiB,
                "Memory for the block cache and write buffers of the rocksdb engine, shared by all copysets. "
                "Not allowed with the memory engine."),
       }},
      {"Maintenance",
       {
           Switch("maintenance", &C::maintenance,
                  "With --mds, run 'curvefs maintain' as a helper process. It compacts files, deletes freed "
                  "objects and expires the trash, for file systems whose data store this machine can reach."),
           Size(
               "maintenance-rate", &C::maintenance_rate, 0, kTiB,
               "Bytes per second that the helper may rewrite. Deleting an object counts as 16KiB. 0 means no "
               "limit."),
       }},
      {"Raft and sessions",
       {
           Time("heartbeat", &C::heartbeat, 5, 10'000,
                "Raft heartbeat interval. Followers start an election after 10 to 20 intervals without a "
                "heartbeat. Must be the same on all metaservers."),
           Time("session-timeout", &C::session_timeout, 1'000, 600'000,
                "A client that is silent for this long is fenced: its session ends and its open files are "
                "closed. A new leader also waits this long before it purges deleted files, so that clients "
                "can report which files they have open. Must be the same on all metaservers."),
           Switch("read-lease", &C::read_lease,
                  "Let a leader serve reads locally for about eight heartbeats after a majority has "
                  "confirmed its leadership. If false, every batch of reads needs a round trip to a "
                  "majority. Disable it where clocks can stop or jump, as in virtual machines that are "
                  "paused or live-migrated. Must be the same on all metaservers."),
           Size("checkpoint-rate", &C::checkpoint_rate, 0, kTiB,
                "Total bandwidth at which this metaserver sends checkpoints to replicas that are behind, in "
                "bytes per second. All "
                "peers share it. 0 means no limit."),
       }},
      ServerLogging(),
      {kTestSettings,
       {
           Count("id", &C::id, 0, UINT32_MAX, "ID of a new metaserver that runs without --mds."),
           Time("scrub-interval", &C::scrub_interval, 1'000, 2'592'000'000,
                "Time between scrubs, which verify that the replicas of a copyset have the same state."),
           Count("client-rate", &C::client_rate, 0, 1'000'000'000,
                 "Maximum requests per second from one mount to this metaserver; 0 means no limit. Further "
                 "requests are delayed, not rejected, so that one mount cannot starve the others. A mount "
                 "never has more than 1,024 requests in flight."),
           Count("checkpoint-entries", &C::checkpoint_entries, 100, uint64_t{1} << 40,
                 "Write a checkpoint of a copyset when its log has grown by this many entries. The size of a "
                 "log file is proportional to it."),
       }},
  };
}

std::vector<row::Group> MdsGroups() {
  using namespace row;
  using C = MdsConfig;
  return {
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
           Insecure(),
           MetricsScheme(),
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
      ServerLogging(),
      {kTestSettings,
       {
           Switch("invitations", &C::invitations, "Accept invitations. Only 'curvefs server' sets this."),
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
  };
}

Status ApplyConfigFile(Config* config, std::span<const Option> table, const std::string& path) {
  constexpr size_t kMaxBytes = 1 << 20;
  const auto file = Disk::Posix().ReadWholeFile(path, kMaxBytes);
  if (!file)
    return {Code::kInvalid, fmt::format("cannot read the --config file: {}", ErrorText(file.error()))};
  ASSIGN_OR_RETURN(const OptionValues values, ParseConfigFile(*file, path));
  for (const auto& [name, text] : values) {
    const Option* option = FindOption(table, name);
    if (option == nullptr) {
      const std::string suggestion = SuggestOption(table, name);
      return {Code::kInvalid, fmt::format("{}: unknown option '{}'{}", path, name,
                                          suggestion.empty() ? "; see --help" : suggestion)};
    }
    if (const Status s = SetOption(config, *option, text); !s.ok())
      return {s.code(), fmt::format("{}: {}", path, s.message())};
  }
  return {};
}

template <typename T>
Result<T> LoadServerConfig(std::span<const Option> table, const GetEnv& getenv, OptionValues flags) {
  T config;
  for (const auto& [name, path] : flags) {
    if (name == "config") RETURN_IF_ERROR(ApplyConfigFile(&config, table, path));
  }
  std::erase_if(flags, [](const auto& flag) { return flag.first == "config"; });
  RETURN_IF_ERROR(ApplyEnvironment(&config, table, getenv));
  RETURN_IF_ERROR(ApplyFlags(&config, table, flags));
  return config;
}

}  // namespace

Result<OptionValues> ParseConfigFile(std::string_view text, const std::string& path) {
  const toml::parse_result parsed = toml::parse(text);
  if (!parsed) {
    return Fail(Code::kInvalid, fmt::format("{}, line {}: {}", path, parsed.error().source().begin.line,
                                            parsed.error().description()));
  }
  OptionValues values;
  for (const auto& [key, node] : parsed.table()) {
    const std::string name(key.str());
    if (const auto* s = node.as_string()) {
      values.emplace_back(name, s->get());
    } else if (node.is_integer() || node.is_boolean() || node.is_floating_point()) {
      std::ostringstream out;
      node.visit([&out](const auto& n) { out << n; });
      values.emplace_back(name, out.str());
    } else {
      return Fail(Code::kInvalid,
                  fmt::format("{}, line {}: '{}' must be a string, a number or a boolean; write each option "
                              "as NAME = VALUE, without tables or arrays",
                              path, node.source().begin.line, name));
    }
  }
  return values;
}

std::span<const Option> MetaserverOptionTable() {
  static const std::vector<Option> table = row::Table(MetaserverConfig(), MetaserverGroups());
  return table;
}

Result<MetaserverConfig> MakeMetaserverConfig(const GetEnv& getenv, const OptionValues& flags) {
  return LoadServerConfig<MetaserverConfig>(MetaserverOptionTable(), getenv, flags);
}

std::span<const Option> MdsOptionTable() {
  static const std::vector<Option> table = row::Table(MdsConfig(), MdsGroups());
  return table;
}

Result<MdsConfig> MakeMdsConfig(const GetEnv& getenv, const OptionValues& flags) {
  return LoadServerConfig<MdsConfig>(MdsOptionTable(), getenv, flags);
}

}  // namespace curvefs::config
