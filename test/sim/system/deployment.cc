#include "test/sim/system/deployment.h"

#include <absl/strings/str_split.h>

#include "client/assembly/file_system.h"
#include "common/base/format.h"
#include "common/config/command_line.h"
#include "test/sim/system/grpc.h"
#include "test/sim/system/servers.h"
#include "tools/admin/access.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/health.h"
#include "tools/admin/topology.h"
#include "tools/cli/commands.h"
#include "tools/maintenance/service.h"

namespace curvefs::sim {
namespace {

class MaintenanceHost final : public Host {
 public:
  explicit MaintenanceHost(const Deployment& deployment) : Host("maintenance"), deployment_(deployment) {}

 private:
  Status Main() override {
    admin::Cluster cluster = deployment_.Connect();
    const maintenance::Service service(cluster, {.name = machine.name});
    AwaitStopRequest();
    return {};
  }

  const Deployment& deployment_;
};

// Follows `curvefs cache serve`.
class CacheNode final : public Host {
 public:
  CacheNode(int number, const Deployment& deployment)
      : Host(fmt::format("cache{}", number)), deployment_(deployment) {
    machine.disk = new test::SimDisk;  // See Mount::Mount.
  }

 private:
  Status Main() override {
    fs::FileSystemOptions options;
    options.vfs.read_only = true;
    options.stack = {.cache_dirs = {"/cache"},
                     .cache_bytes = uint64_t{os::OneOf({4u << 20, 1u << 30})},
                     .needs_key = false};
    options.cluster = {.token = deployment_.access.token,
                       .session_owner = machine.name,
                       .location = "cache:/cache",
                       .version = CURVEFS_VERSION,
                       .cache_group = Deployment::kCacheGroup,
                       .cache_listen = machine.address + ":8500"};
    ASSIGN_OR_RETURN(const auto node,
                     fs::FileSystem::Open(disk, Clock::System(), deployment_.source, options));
    AwaitStopRequest([&] {
      if (fs::ParseStats(node->vfs().admin().StatsText())["group_served_bytes"] > 0)
        os::Count("reached: a cache node has served");
    });
    return {};
  }

  const Deployment& deployment_;
};

void CreateFileSystem(Deployment& deployment) {
  admin::CreateFsOptions options{.store = deployment.store, .codecs = deployment.codecs};
  options.limits.trash_seconds = scenario().trash() / 1s;
  options.partitions = scenario().Choose("partitions", {1, 2, 3});
  if (scenario().Enables("capacity", 6)) options.limits.capacity_bytes = uint64_t{1} << 30;
  if (scenario().Enables("small_chunks", 2)) options.block_size = options.chunk_size = 256 << 10;
  admin::Cluster cluster = deployment.Connect();
  Eventually("create the file system", 2min,
             [&] { return StatusOnly(admin::CreateFs(cluster, Deployment::kFsName, options)); });
  if (scenario().Enables("tokens", 3))
    deployment.access.token =
        Must(admin::CreateToken(cluster, Deployment::kFsName, {.serve_cache = true}), "create a token")
            .secret;
}

}  // namespace

Deployment::Deployment() {
  if (scenario().store() == Scenario::kS3) store = {.data = "s3://bucket/fs", .s3_endpoint = "http://store"};
  if (scenario().store() == Scenario::kVolume) store.data = "nbd://store";
  codecs.compress = static_cast<store::Compression>(scenario().ChooseKind("compression", {0, 0, 1, 2}));
  codecs.secret.passphrase = access.secret.passphrase = scenario().passphrase();
  StartEmptyEtcd();
  if (scenario().standalone()) return;

  std::vector<std::string> addresses;
  for (int number = 1; number <= scenario().Choose("mds_count", {1, 2}); ++number)
    addresses.push_back(
        fmt::format("{}:{}", servers.emplace_back(StartMds(number))->machine.address, kMdsPort));
  mds_addresses = fmt::format("{}", fmt::join(addresses, ","));
  source = fmt::format("mds://{}/{}", mds_addresses, kFsName);
  // With `late_servers`, the file system starts on one metaserver, and its copysets grow during the run.
  const int count = scenario().Choose("metaserver_count", {3, 3, 4});
  const int early = scenario().Enables("late_servers", 5) ? 1 : count;
  for (int number = 1; number <= early; ++number) {
    servers.push_back(metaservers.emplace_back(StartMetaserver(number, addresses)));
    os::Sleep(500ms);  // The ids then match the names.
  }
  CreateFileSystem(*this);
  for (int number = early + 1; number <= count; ++number)
    servers.push_back(metaservers.emplace_back(StartMetaserver(number, addresses, os::Between(1s, 20s))));
  if (scenario().replica() || scenario().Enables("maintenance", 2))
    servers.emplace_back(new MaintenanceHost(*this))->Start();
  for (int number = 1; scenario().cache_group() && number <= scenario().Choose("cache_nodes", {0, 1, 2, 3});
       ++number)
    cache_nodes.emplace_back(new CacheNode(number, *this))->Start();
}

admin::Cluster Deployment::Connect() const {
  return Must(admin::Cluster::Connect({.mds = mds_addresses}), "connect to the MDS");
}

Status RunCommand(const std::string& line) {
  const auto root = cli::MakeRootCommand();
  const config::ParsedCommandLine parsed = config::ParseCommandLine(*root, absl::StrSplit(line, ' '));
  Must(parsed.error, "parse " + line);
  os::Trace("runs curvefs " + line);
  const Result<int> exit_code = parsed.command->action()();
  const Status status =
      exit_code.value_or(0) == 0 ? StatusOnly(exit_code) : Status(Code::kIo, "the exit code is not 0");
  os::Trace(fmt::format("curvefs {} = {}", line, status));
  return status;
}

Status Deployment::CheckHealth() const {
  admin::Cluster cluster = Connect();
  ASSIGN_OR_RETURN(const auto report, admin::CollectClusterReport(cluster, admin::Verification::kScrub));
  if (!admin::ReplicatesMetadata(report.topology))
    return {Code::kUnavailable, "a metaserver has yet to join"};
  for (const admin::HealthCheck& check : admin::EvaluateHealth(report).checks) {
    // Only a mount can clear these.
    const bool needs_mount = check.name == "quotas" || check.name == "backups" || check.name == "snapshots";
    if (check.severity() <= admin::Severity::kNotice || needs_mount) continue;
    if (check.name == "clock-skew" && scenario().wrong_clocks()) continue;
    // A cache disk that has had injected errors stays out of use until its process is restarted.
    const auto is_expected = [](const admin::Finding& f) {
      return f.severity <= admin::Severity::kNotice || f.cause.ends_with("has failed repeatedly") ||
             f.cause.ends_with("is full or fails");
    };
    if (!check.findings.empty() && std::ranges::all_of(check.findings, is_expected)) continue;
    const admin::Finding finding = check.findings.empty() ? admin::Finding() : check.findings.front();
    return {Code::kUnavailable, fmt::format("{}: {}: {}", check.name, finding.object, finding.cause)};
  }
  return {};
}

void Deployment::AwaitHealth() const {
  if (!servers.empty()) Eventually("become healthy", 10min, [this] { return CheckHealth(); });
}

}  // namespace curvefs::sim
