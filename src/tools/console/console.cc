#include "tools/console/console.h"

#include <utility>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "client/features/snapshots/snapshots.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "common/base/wording.h"
#include "common/config/values.h"
#include "tools/admin/replicas.h"
#include "tools/admin/topology.h"
#include "tools/console/assets.h"

namespace curvefs::console {
namespace {

using admin::Json;

constexpr Duration kSampleLifetime = std::chrono::seconds(1);
constexpr Duration kHistoryInterval = std::chrono::seconds(5);
constexpr size_t kHistoryPoints = std::chrono::hours(1) / kHistoryInterval;

unsigned HttpStatusOf(Code code) {
  switch (code) {
    case Code::kInvalid:
      return 400;
    case Code::kAccessDenied:
      return 401;
    case Code::kNotPermitted:
      return 403;
    case Code::kNotFound:
      return 404;
    case Code::kNotSupported:
      return 501;
    default:
      return 503;
  }
}

Result<uint64_t> NumberParameter(const net::HttpRequest& request, const std::string& name) {
  const auto found = request.query.find(name);
  if (found == request.query.end()) return Fail(Code::kInvalid, "the parameter '" + name + "' is missing");
  return config::ParseCount(found->second);
}

// Inode ids are strings, because JavaScript's numbers have only 53 bits.
Json DirectoryToJson(const proto::InspectDirectoryResponse& directory) {
  Json json{
      {"bytes", directory.usage().bytes()}, {"files", directory.usage().files()}, {"entries", Json::array()}};
  for (const auto& entry : directory.entry()) {
    json["entries"].push_back({{"name", ToPrintable(entry.name())},
                               {"inode", std::to_string(entry.inode_id())},
                               {"directory", entry.is_directory()},
                               {"bytes", entry.usage().bytes()},
                               {"files", entry.usage().files()}});
  }
  return json;
}

Json QuotasToJson(admin::NamespaceInspector& inspector, const admin::ClusterReport& report, uint32_t fs) {
  constexpr size_t kMaxQuotasShown = 20;
  Json json = Json::array();
  for (const proto::Copyset& copyset : report.copysets.copyset()) {
    const proto::CopysetStatus* leader = admin::HoldsFs(copyset, fs) ? report.FindLeader(copyset) : nullptr;
    if (leader == nullptr) continue;
    for (const proto::DirLimit& q : admin::UsageIn(*leader, fs).quota()) {
      if (json.size() == kMaxQuotasShown) break;
      const std::string path = inspector.PathOf(fs, q.inode_id());
      json.push_back({{"path", path.empty() ? fmt::format("<inode {}>", q.inode_id()) : path},
                      {"bytes", q.bytes()},
                      {"inodes", q.inodes()},
                      {"used_bytes", q.used().bytes()},
                      {"used_inodes", q.used().files() + q.used().subdirs()}});
    }
  }
  return json;
}

Json RetentionToJson(const admin::ClusterReport& report, const proto::FsInfo& fs,
                     const proto::InspectRetentionResponse& retention) {
  Json json{{"snapshots", Json::array()},
            {"backups", Json::array()},
            {"trash_seconds", fs.trash_s()},
            {"trash_entries", retention.trash_entries()},
            {"trash_truncated", retention.trash_truncated()}};
  if (const auto state = admin::DescribeBackups(report, fs, /*of_replica=*/false))
    json["backup"] = admin::BackupStateToJson(*state);
  if (const auto state = admin::DescribeReplica(report, fs)) {
    json["replica"] = admin::BackupStateToJson(*state);
    json["replica"]["url"] = fs::ReplicaUrl(fs.replica());
  }
  for (const proto::Snapshot& s : retention.catalog().snapshot()) {
    const Json created = JsonTime({s.created_ns()});
    if (client::IsVisible(s))
      json["snapshots"].push_back({{"name", ToPrintable(s.name())}, {"created", created}});
    if (s.uploaded() && s.replica_id() == 0 && s.state() != proto::Snapshot::DELETING)
      json["backups"].push_back(
          {{"id", s.backup_id()},
           {"created", created},
           {"verified", s.verified_ns() != 0 ? Json(JsonTime({s.verified_ns()})) : Json()}});
  }
  return json;
}

std::string MountCommandFor(const admin::ClusterOptions& cluster, const admin::ClusterReport& report,
                            const proto::FsInfo& fs) {
  // Only a cluster of `curvefs server` has hosts. Its clients have no certificates before they are invited.
  if (report.topology.host_size() > 0 && cluster.tls.given())
    return fmt::format("curvefs fs invite {}", fs.fs_name());
  std::string command = fmt::format("curvefs mount mds://{0}/{1} /mnt/{1}", cluster.mds, fs.fs_name());
  if (fs.require_token()) command += " --token-file FILE";
  if (fs.codes().encrypted_with() == "rsa key") command += " --encrypt-rsa-key FILE";
  if (fs.codes().encrypted_with() == "passphrase") command += " --encrypt-passphrase-file FILE";
  if (cluster.tls.given()) command += " --tls-ca FILE --tls-cert FILE --tls-key FILE";
  return command;
}

}  // namespace

Console::Console(admin::Cluster cluster, std::string token)
    : cluster_(std::move(cluster)),
      token_(std::move(token)),
      history_task_(kHistoryInterval, [this] { ExtendHistory(); }) {
  history_task_.FlushNow();
}

Result<std::unique_ptr<Console>> Console::Start(ConsoleOptions options) {
  CURVEFS_CHECK(!options.token.empty());
  if (options.https && !options.cluster.tls.given())
    return Fail(Code::kInvalid, "--https needs --tls-ca, --tls-cert and --tls-key");
  options.cluster.on_warning = nullptr;  // The health checks show the same problems.
  ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(options.cluster));
  std::unique_ptr<Console> console(new Console(std::move(cluster), options.token));
  const net::HttpOptions http{.address = options.listen,
                              .tls = options.https ? options.cluster.tls : net::TlsFiles(),
                              .require_client_certificate = false};
  ASSIGN_OR_RETURN(console->http_,
                   net::HttpService::Start(http, std::bind_front(&Console::Serve, console.get())));
  return console;
}

Console::~Console() {
  cluster_.mds().Stop();
}

net::HttpResponse Console::Serve(const net::HttpRequest& request) {
  net::HttpResponse response{404, "not found\n"};
  if (request.path.starts_with("/api/")) {
    const Status allowed = CheckAccess(token_, request);
    const Result<Json> result = allowed.ok() ? ServeApi(request) : Fail(allowed);
    // Only this console may make the page ask for a token.
    const Code code = result ? Code::kOk : result.error().code();
    response = {result                                        ? 200
                : allowed.ok() && code == Code::kAccessDenied ? 503
                                                              : HttpStatusOf(code),
                (result ? *result : Json{{"error", ErrorText(result.error())}})
                    .dump(-1, ' ', false, Json::error_handler_t::replace),
                "application/json"};
  } else if (const auto asset = FindAsset(request.path)) {
    response = {200, std::string(asset->content), std::string(asset->content_type)};
  } else if (request.path == "/health") {
    response = {200, "serving\n"};
  }
  response.headers = {{"Content-Security-Policy",
                       "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"},
                      {"X-Content-Type-Options", "nosniff"},
                      {"Referrer-Policy", "same-origin"},
                      {"Cache-Control", "no-store"}};
  return response;
}

Result<Json> Console::ServeApi(const net::HttpRequest& request) {
  const std::string route = request.method + " " + request.path;
  if (route == "GET /api/cluster") {
    ASSIGN_OR_RETURN(const SamplePtr sample, RecentSample());
    return sample->json;
  }
  if (route == "GET /api/history") {
    const MutexLock lock(history_mu_);
    return Json(history_);
  }
  if (route == "GET /api/events") return admin::ListEvents(cluster_, 0);
  if (route == "GET /api/directory" || route == "GET /api/quotas" || route == "GET /api/retention") {
    ASSIGN_OR_RETURN(const uint64_t fs, NumberParameter(request, "fs"));
    ASSIGN_OR_RETURN(const SamplePtr sample, RecentSample());
    admin::NamespaceInspector inspector(cluster_, sample->report);
    if (route == "GET /api/quotas") return QuotasToJson(inspector, sample->report, static_cast<uint32_t>(fs));
    if (route == "GET /api/retention") {
      const proto::FsInfo* info = sample->report.FindFs(static_cast<uint32_t>(fs));
      if (info == nullptr) return Fail(Code::kNotFound, "there is no such file system");
      ASSIGN_OR_RETURN(const auto retention, inspector.Retention(info->fs_id()));
      return RetentionToJson(sample->report, *info, retention);
    }
    ASSIGN_OR_RETURN(const uint64_t inode, NumberParameter(request, "inode"));
    ASSIGN_OR_RETURN(const auto directory, inspector.UsageBelow(static_cast<uint32_t>(fs), inode));
    return DirectoryToJson(directory);
  }
  if (route == "POST /api/evict" && request.query.contains("client")) {
    ASSIGN_OR_RETURN(const admin::ClientInfo client,
                     admin::EvictClient(cluster_, request.query.at("client")));
    LogInfo("evicted a client", {{"client", client.id}, {"host", client.host}, {"path", client.path}});
    return Json{{"evicted", client.id}};
  }
  return Fail(Code::kNotFound, "the API has no such method");
}

// The history has a gap for as long as the MDS is unreachable.
void Console::ExtendHistory() {
  history_task_.Schedule();
  const auto load = admin::SumMountRates(cluster_);
  if (!load) return;
  if (auto topology = admin::ListTopology(cluster_)) RememberTopology(*std::move(topology));
  const MutexLock lock(history_mu_);
  history_.push_back({{"time", JsonTime(Clock::System().Wall())},
                      {"operations", load->operations_per_second()},
                      {"read", load->read_bytes_per_second()},
                      {"written", load->written_bytes_per_second()},
                      {"latency_us", load->mean_latency_us()}});
  if (history_.size() > kHistoryPoints) history_.pop_front();
}

void Console::RememberTopology(proto::ListTopologyResponse topology) {
  for (proto::Host& host : *topology.mutable_host()) host.clear_report();  // It would be outdated.
  const MutexLock lock(history_mu_);
  topology_ = std::move(topology);
}

Result<Console::SamplePtr> Console::RecentSample() {
  const MutexLock lock(sample_mu_);
  if (sampled_at_ == SteadyTime() || Clock::System().Steady() - sampled_at_ > kSampleLifetime) {
    sample_ = TakeSample();
    sampled_at_ = Clock::System().Steady();
  }
  return sample_;
}

Result<Console::SamplePtr> Console::TakeSample() {
  const auto sample = std::make_shared<Sample>();
  ASSIGN_OR_RETURN(sample->report, admin::CollectClusterReport(cluster_, admin::Verification::kReplicas));
  admin::ClusterReport& report = sample->report;
  if (!report.mds_leader().empty()) {
    RememberTopology(report.topology);
  } else if (report.topology.metaserver().empty()) {
    {
      const MutexLock lock(history_mu_);
      report.topology = topology_;
    }
    admin::ProbeMetaservers(cluster_, &report);
  }
  admin::NamespaceInspector inspector(cluster_, report);
  Json& json = sample->json = admin::StatusToJson(
      report, admin::EvaluateHealth(report, std::bind_front(&admin::NamespaceInspector::PathOf, &inspector)));
  json["time"] = JsonTime(report.time);
  for (Json& fs : json["file_systems"])
    fs["mount_command"] =
        MountCommandFor(cluster_.options(), report, *report.FindFs(fs["id"].get<uint32_t>()));
  json["replication"] = admin::CopysetsToJson(report);
  json["clients"] = json["operators"] = Json::array();
  if (report.mds_leader().empty()) return sample;
  if (const auto operators = admin::ListOperators(cluster_)) json["operators"] = (*operators)["operators"];
  const auto clients = admin::ListClients(cluster_, report);
  if (!clients) json["clients_error"] = ErrorText(clients.error());
  for (const admin::ClientInfo& client : clients.value_or(std::vector<admin::ClientInfo>()))
    json["clients"].push_back(admin::ClientToJson(client));
  return sample;
}

}  // namespace curvefs::console
