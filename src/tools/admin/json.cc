#include "tools/admin/json.h"

#include <algorithm>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "common/base/format.h"
#include "tools/admin/cache_groups.h"
#include "tools/admin/replicas.h"

namespace curvefs::admin {
namespace {

Json MetaserverToJson(const ClusterReport& report, const proto::Metaserver& m) {
  const auto probed = report.metaservers.find(m.metaserver_id());
  const bool up = probed != report.metaservers.end() && probed->second.reply.has_value();
  const proto::ListCopysetsResponse& reply =
      up ? *probed->second.reply : proto::ListCopysetsResponse::default_instance();
  Json json{{"id", m.metaserver_id()},
            {"address", m.address()},
            {"host", ""},
            {"zone", ""},
            {"answers", up},
            {"retired", m.retired()},
            {"replicas", reply.status_size()},
            {"leads", std::ranges::count_if(reply.status(), &proto::CopysetStatus::leads)},
            {"disk_bytes", reply.server().disk_bytes()},
            {"disk_free_bytes", reply.server().disk_free_bytes()}};
  const auto server = std::ranges::find(report.topology.server(), m.server_id(), &proto::Server::server_id);
  if (server == report.topology.server().end()) return json;
  json["host"] = server->host_name();
  const auto zone = std::ranges::find(report.topology.zone(), server->zone_id(), &proto::Zone::zone_id);
  if (zone != report.topology.zone().end()) json["zone"] = zone->name();
  return json;
}

// `status` must have "mds", "etcd" and "metaservers". The MDS needs some seconds to notice that a host is
// silent, so a host also counts as down if none of its servers replies.
Json HostToJson(const proto::Host& host, const Json& status) {
  Json metaservers = Json::array();
  size_t servers = 0, up = 0;
  const auto count = [&](const Json& server) {
    ++servers;
    up += server["answers"].get<bool>();
  };
  for (const char* kind : {"mds", "etcd"}) {
    for (const Json& server : status[kind]) {
      if (server["address"] == host.address()) count(server);
    }
  }
  for (const Json& metaserver : status["metaservers"]) {
    if (metaserver["host"] != host.name()) continue;
    metaservers.push_back(metaserver["id"]);
    if (metaserver["address"] != "") count(metaserver);  // An earlier installation has none.
  }
  const bool ready = up == servers && (host.report().ready() || !host.report().heard());
  const char* state = host.leaving()                                       ? "leaving"
                      : host.report().silent() || (servers > 0 && up == 0) ? "down"
                      : servers == 0                                       ? "starting"
                      : ready                                              ? "ready"
                                                                           : "degraded";
  return {{"name", host.name()},
          {"address", host.address()},
          {"zone", host.zone()},
          {"state", state},
          {"metaservers", std::move(metaservers)}};
}

Json EtcdToJson(const ClusterReport& report) {
  const auto [all, working, errors] = ListEtcdMembers(report);
  Json json = Json::array();
  for (const std::string& address : all) {
    json.push_back({{"address", address},
                    {"answers", working.contains(address)},
                    {"error", errors.contains(address) ? Json(errors.at(address)) : Json()}});
  }
  return json;
}

Json ForkToJson(const proto::FsInfo& fs) {
  const proto::ForkInfo& fork = fs.fork();
  const auto time = [](int64_t s) { return s != 0 ? Json(JsonTime({s * 1'000'000'000})) : Json(); };
  return {{"origin_id", fork.base_fs_id()},
          {"family_id", fork.family_fs_id()},
          {"root_inode", std::to_string(fs.root_inode_id())},
          {"created", time(fork.created_s())},
          {"expires", time(fork.expires_s())},
          {"added_bytes", fork.added_bytes()},
          {"added_inodes", fork.added_inodes()}};
}

Json FileSystemToJson(const ClusterReport& report, const proto::FsInfo& fs) {
  Json json{
      {"name", fs.fs_name()},      {"id", fs.fs_id()},         {"ready", fs.state() == proto::FS_INITED},
      {"state", FsStateName(fs)},  {"mounts", fs.mount_num()}, {"data", fs::DataStoreText(fs)},
      {"capacity", fs.capacity()}, {"inodes", fs.inodes()},    {"volume_bytes", fs.volume().volume_size()},
      {"used_bytes", nullptr},     {"used_inodes", nullptr},   {"require_token", fs.require_token()}};
  if (fs.has_fork()) json["fork"] = ForkToJson(fs);
  if (const auto state = DescribeBackups(report, fs, /*of_replica=*/false))
    json["backup"] = BackupStateToJson(*state);
  if (fs.has_replica()) {
    const auto state = DescribeReplica(report, fs);
    json["replica"] = state ? BackupStateToJson(*state) : Json::object();
    json["replica"]["url"] = fs::ReplicaUrl(fs.replica());
  }
  // The counters of a fork include what it does not show of its origin.
  if (const auto usage = report.UsageOf(fs.fs_id()); usage && !fs.has_fork()) {
    json["used_bytes"] = usage->bytes();
    json["used_inodes"] = usage->inodes();
  }
  return json;
}

std::string OperatorGoal(const proto::OperatorState& op) {
  std::vector<std::string> parts;
  // The low 32 bits of a replica ID are the ID of its metaserver.
  if (op.add_replica() != 0)
    parts.push_back(fmt::format("add a replica on metaserver {}", static_cast<uint32_t>(op.add_replica())));
  if (op.remove_replica() != 0)
    parts.push_back(
        fmt::format("remove the replica on metaserver {}", static_cast<uint32_t>(op.remove_replica())));
  if (op.lead_metaserver() != 0)
    parts.push_back(fmt::format("transfer leadership to metaserver {}", op.lead_metaserver()));
  return fmt::format("{}", fmt::join(parts, ", "));
}

Json CacheGroupToJson(const CacheGroupInfo& group) {
  const auto reads = static_cast<double>(group.hits + group.misses);
  Json json{{"fs", group.fs},
            {"name", group.name},
            {"clients", group.clients},
            {"hit_ratio", reads > 0 ? Json(static_cast<double>(group.hits) / reads) : Json()},
            {"members", Json::array()}};
  for (const CacheGroupInfo::Member& m : group.members) {
    json["members"].push_back({{"address", m.address},
                               {"location", m.location},
                               {"state", m.fault.empty() ? "ok" : "avoided"},
                               {"fault", m.fault},
                               {"capacity_bytes", m.capacity_bytes},
                               {"cached_bytes", m.cached_bytes},
                               {"served_bytes", m.served_bytes}});
  }
  return json;
}

}  // namespace

const char* FsStateName(const proto::FsInfo& fs) {
  if (fs.state() == proto::FS_DELETING) return fs.data_left() ? "data left" : "deleting";
  if (fs.incomplete()) return "incomplete";
  return fs.state() == proto::FS_NEW ? "creating" : "ready";
}

Json ChecksToJson(const std::vector<HealthCheck>& checks) {
  Json json = Json::array();
  for (const HealthCheck& check : checks) {
    Json findings = Json::array();
    for (const Finding& f : check.findings)
      findings.push_back({{"severity", SeverityName(f.severity)},
                          {"object", f.object},
                          {"cause", f.cause},
                          {"action", f.action}});
    json.push_back({{"name", check.name},
                    {"severity", SeverityName(check.severity())},
                    {"evidence", check.evidence},
                    {"summary", check.Summary()},
                    {"findings", std::move(findings)}});
  }
  return json;
}

Json StatusToJson(const ClusterReport& report, const Health& health) {
  Json json{{"health", LevelName(health.level)},
            {"problems", Json::array()},
            {"checks", ChecksToJson(health.checks)},
            {"leader", report.mds_leader()},
            {"mds", Json::array()},
            {"metaservers", Json::array()},
            {"file_systems", Json::array()}};
  for (const Severity severity : {Severity::kError, Severity::kWarning, Severity::kUnknown}) {
    for (const HealthCheck& check : health.checks) {
      for (const Finding& f : check.findings) {
        if (f.severity == severity) json["problems"].push_back(f.object + ": " + f.cause);
      }
    }
  }
  for (const MdsReport& m : report.mds)
    json["mds"].push_back({{"address", m.address}, {"answers", m.reply.has_value()}, {"leads", m.leads}});
  for (const proto::Metaserver& m : report.topology.metaserver())
    json["metaservers"].push_back(MetaserverToJson(report, m));
  for (const proto::FsInfo& fs : report.file_systems.fs()) {
    if (!fs.has_fork() || fs.state() != proto::FS_DELETING)
      json["file_systems"].push_back(FileSystemToJson(report, fs));
  }
  json["etcd"] = EtcdToJson(report);
  json["hosts"] = Json::array();
  for (const proto::Host& host : report.topology.host()) json["hosts"].push_back(HostToJson(host, json));
  json["cache_groups"] = Json::array();
  for (const CacheGroupInfo& group : ListCacheGroups(report))
    json["cache_groups"].push_back(CacheGroupToJson(group));
  json["copysets"] = {{"all", report.copysets.copyset_size()},
                      {"led", health.copysets_with_leader},
                      {"whole", health.copysets_fully_replicated}};
  return json;
}

Json CopysetsToJson(const ClusterReport& report) {
  Json json = Json::array();
  for (const proto::Copyset& copyset : report.copysets.copyset()) {
    const proto::CopysetStatus* leader = report.FindLeader(copyset);
    Json replicas = Json::array();
    for (const proto::CopysetPeer& peer : leader != nullptr ? leader->peer() : copyset.peer()) {
      const proto::CopysetStatus* replica = report.FindReplica(copyset.copyset_id(), peer.replica_id());
      const bool down = replica == nullptr || replica->failure() != proto::OK || replica->removed();
      const std::string lag = down || leader == nullptr ? "" : report.DescribeLag(*replica, *leader);
      const char* state = down                          ? "down"
                          : replica->scrub().diverged() ? "diverged"
                          : peer.learner()              ? "joining"
                          : replica == leader           ? "leader"
                          : leader == nullptr           ? "leaderless"
                          : lag.empty()                 ? "follower"
                                                        : "lagging";
      replicas.push_back(
          {{"metaserver", static_cast<uint32_t>(peer.replica_id())},
           {"state", state},
           {"lag", lag.empty() ? 0 : leader->commit() - std::min(leader->commit(), replica->applied())},
           {"detail", replica != nullptr && down ? replica->failure_message() : lag}});
    }
    json.push_back({{"id", copyset.copyset_id()},
                    {"fs_id", copyset.fs_id()},
                    {"tenants", copyset.tenant_fs_id_size()},
                    {"replicas", std::move(replicas)}});
  }
  return json;
}

Result<Json> ListOperators(Cluster& cluster) {
  ASSIGN_OR_RETURN(const auto r, cluster.mds().Call<proto::GetOperatorsResponse>(
                                     "ScheduleService/GetOperators", proto::GetOperatorsRequest()));
  Json json{{"grace_period_left_seconds", InSeconds(std::chrono::milliseconds(r.grace_period_left_ms()))},
            {"operators", Json::array()},
            {"events", Json::array()}};
  for (const auto& op : r.operator_()) {
    json["operators"].push_back({{"copyset", op.copyset_id()},
                                 {"scheduler", op.scheduler()},
                                 {"goal", OperatorGoal(op)},
                                 {"reason", op.reason()},
                                 {"add_replica", op.add_replica()},
                                 {"remove_replica", op.remove_replica()},
                                 {"lead_metaserver", op.lead_metaserver()},
                                 {"step", op.step()},
                                 {"step_at", op.step_at()},
                                 {"age_seconds", InSeconds(std::chrono::milliseconds(op.age_ms()))},
                                 {"left_seconds", InSeconds(std::chrono::milliseconds(op.left_ms()))}});
  }
  for (const auto& e : r.event())
    json["events"].push_back({{"age_seconds", InSeconds(std::chrono::milliseconds(e.age_ms()))},
                              {"warning", e.warning()},
                              {"text", e.text()}});
  return json;
}

Json ClientToJson(const ClientInfo& c) {
  return {{"id", c.id},
          {"fs", c.fs},
          {"host", c.host},
          {"path", c.path},
          {"address", c.address},
          {"pid", c.pid},
          {"token", c.token_id != 0 ? Json(c.token_id) : Json()},
          {"version", c.report.version()},
          {"silent_seconds", InSeconds(std::chrono::milliseconds(c.silent_ms))},
          {"open_files", c.open_files},
          {"locks", c.locks},
          {"delegations", c.delegations},
          {"operations_per_second", c.report.operations_per_second()},
          {"read_bytes_per_second", c.report.read_bytes_per_second()},
          {"written_bytes_per_second", c.report.written_bytes_per_second()},
          {"mean_latency_seconds", c.report.mean_latency_us() / 1e6},
          {"pending_upload_bytes", c.report.pending_upload_bytes()},
          {"store_error", c.report.store_error()}};
}

}  // namespace curvefs::admin
