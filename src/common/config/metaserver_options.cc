#include "common/config/config.h"
#include "common/config/option_table.h"

namespace curvefs::config {
namespace {

std::vector<Option> MakeMetaserverTable() {
  using namespace row;
  using C = MetaserverConfig;
  return Table({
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
           Insecure(&C::insecure),
           Choice("metrics-scheme", &C::metrics_scheme, "http|https",
                  "With https, /metrics and /health are served with --tls-cert, and clients must present a "
                  "certificate issued by --tls-ca."),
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
      {"Logging",
       {
           Text("log-file", &C::log_file, "FILE",
                "Log destination: a file, 'syslog', or '-' for standard error."),
           Choice("log-level", &C::log_level, "debug|info|warn|error", "Lowest severity that is logged."),
       }},
      {kTestSettings,
       {
           Count("id", &C::id, 0, UINT32_MAX, "ID of a new metaserver that runs without --mds."),
           Time("scrub-interval", &C::scrub_interval, 1'000, 2'592'000'000,
                "Time between scrubs, which verify that the replicas of a copyset have the same state."),
           Count("client-rate", &C::client_rate, 0, 1'000'000'000,
                 "Maximum requests per second from one mount to each event loop; 0 means no limit. Further "
                 "requests are delayed, not rejected, so that one mount cannot starve the others. A mount "
                 "never has more than 1,024 requests in flight."),
           Count("checkpoint-entries", &C::checkpoint_entries, 100, uint64_t{1} << 40,
                 "Write a checkpoint of a copyset when its log has grown by this many entries. The size of a "
                 "log file is proportional to it."),
       }},
  });
}

}  // namespace

std::span<const Option> MetaserverOptionTable() {
  static const std::vector<Option> table = MakeMetaserverTable();
  return table;
}

Result<MetaserverConfig> MakeMetaserverConfig(const GetEnv& getenv, const OptionValues& flags) {
  return LoadServerConfig<MetaserverConfig>(MetaserverOptionTable(), getenv, flags);
}

}  // namespace curvefs::config
