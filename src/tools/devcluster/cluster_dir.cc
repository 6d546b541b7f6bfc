#include "tools/devcluster/cluster_dir.h"

#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <random>

#include "client/local_state/token_file.h"
#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/base/private_path.h"
#include "common/base/wording.h"
#include "common/net/authority.h"
#include "common/net/token.h"
#include "tools/server/host.h"
#include "tools/server/ports.h"

namespace curvefs::devcluster {
namespace {

constexpr size_t kMaxPlanBytes = 64 << 10;

Result<ClusterPlan> NewPlan(const ClusterSpec& spec) {
  auto or_three = [](uint32_t n) { return n == 0 ? 3 : n; };
  ClusterPlan plan{.name = fmt::format("cluster-{:08x}", std::random_device()()),
                   .etcd = or_three(spec.etcd),
                   .mds = or_three(spec.mds),
                   .metaservers = or_three(spec.metaservers),
                   .tls = spec.tls,
                   .hosts = spec.etcd == 0 && spec.mds == 0 && spec.metaservers == 0};
  if (plan.hosts) plan.name.clear();
  ASSIGN_OR_RETURN(plan.base, server::FindFreePorts(kPortCount));
  RETURN_IF_ERROR(CheckPlan(plan));
  return plan;
}

// Creates two CAs. The cluster's issues a certificate for each MDS and metaserver, for commands ("client")
// and for mounts. etcd gives full access to every certificate of the CA that it trusts, so it has a separate
// CA that issues certificates only to etcd members and the MDS.
Status CreateCertificates(const ClusterPlan& plan, const std::string& dir) {
  using Use = net::Authority::Use;
  constexpr auto kValidity = std::chrono::hours(24 * 3650);
  const std::string prefix = dir + "/tls/";
  RETURN_IF_ERROR(Disk::Posix().MakeDir(dir + "/tls"));
  ASSIGN_OR_RETURN(const auto cluster_ca, net::Authority::Create("CurveFS " + plan.name, kValidity));
  ASSIGN_OR_RETURN(const auto etcd_ca, net::Authority::Create("CurveFS etcd " + plan.name, kValidity));
  RETURN_IF_ERROR(WritePrivateFile(prefix + "cluster-ca.key", cluster_ca.key));
  RETURN_IF_ERROR(WritePrivateFile(prefix + "etcd-ca.key", etcd_ca.key));
  auto issue = [&](const net::Authority& ca, const std::string& name, Use use) {
    const std::string root_file = prefix + (&ca == &etcd_ca ? "etcd-ca.pem" : "cluster-ca.pem");
    return StatusOnly(ca.Issue(root_file, prefix + name, {"127.0.0.1", "localhost"}, kValidity, use));
  };
  RETURN_IF_ERROR(issue(cluster_ca, "client", Use::kAny));
  RETURN_IF_ERROR(issue(cluster_ca, "mount", Use::kClient));
  for (const ProcessPlan& process : PlanProcesses(plan, dir, "")) {
    if (process.kind == ProcessKind::kConsole) continue;  // It uses the certificate "client".
    RETURN_IF_ERROR(
        issue(process.kind == ProcessKind::kEtcd ? etcd_ca : cluster_ca, process.name, Use::kAny));
    if (process.kind == ProcessKind::kMds)
      RETURN_IF_ERROR(issue(etcd_ca, process.name + kEtcdClientSuffix, Use::kClient));
  }
  return {};
}

// link(2) publishes the key atomically, and never replaces one that a concurrent command has created.
Status EnsureMasterKey(const std::string& dir) {
  Disk& disk = Disk::Posix();
  const std::string path = dir + server::kMasterKeyFile, temporary = fmt::format("{}.{}", path, ::getpid());
  ASSIGN_OR_RETURN(const bool exists, disk.Exists(path));
  if (exists) return {};
  ASSIGN_OR_RETURN(const std::string random, net::NewToken());
  Status s = fs::WriteSecret(temporary, random.substr(random.find('_') + 1));
  if (s.ok()) s = disk.Link(temporary, path);
  (void)disk.Remove(temporary);
  return s.ok() || s.code() == Code::kExists ? disk.SyncDir(dir) : s;
}

Result<std::unique_ptr<File>> LockClusterDir(const std::string& dir) {
  auto lock = Disk::Posix().Lock(dir + "/LOCK");
  if (lock || lock.error() != Code::kBusy) return lock;
  return Fail(Code::kBusy,
              fmt::format("another 'curvefs cluster up {}' is in progress; try again in a moment", dir));
}

// The hosts share their keys, so a rename publishes all of them at once.
Status EnsureHosts(const ClusterPlan& plan, const std::string& dir) {
  Disk& disk = Disk::Posix();
  const std::string path = dir + kHostsDir, temporary = path + ".tmp";
  if (disk.Exists(path) == true) return {};
  ASSIGN_OR_RETURN(const auto lock, LockClusterDir(dir));
  std::error_code ignored;
  std::filesystem::remove_all(temporary, ignored);
  RETURN_IF_ERROR(disk.MakeDir(temporary));
  // Short timeouts make a failover fast. With TLS, other hosts can join, and they have the default timeouts.
  std::vector<std::string> options;
  if (!plan.tls) options = {"election-timeout=1s", "lease-time=5s", "periodic-get-time=1s", "get-timeout=3s"};
  std::map<std::string, server::HostOptions> hosts;
  for (uint32_t i = 0; i < kHostCount; ++i) {
    const std::string name = fmt::format("host{}", i + 1);
    hosts[temporary + "/" + name] = {
        .name = name, .address = FounderAddress(plan, i + 1), .options = options, .insecure = !plan.tls};
  }
  RETURN_IF_ERROR(server::InitHostsTogether(hosts));
  RETURN_IF_ERROR(disk.SyncDir(temporary));
  RETURN_IF_ERROR(disk.Rename(temporary, path));
  return disk.SyncDir(dir);
}

Status CheckSpecMatchesPlan(const std::string& dir, const ClusterSpec& spec, const ClusterPlan& plan) {
  auto differs = [](uint32_t wanted, uint32_t actual) { return wanted != 0 && wanted != actual; };
  if (differs(spec.etcd, plan.etcd) || differs(spec.mds, plan.mds) ||
      differs(spec.metaservers, plan.metaservers)) {
    return {Code::kInvalid,
            fmt::format("the cluster in {} has {}, {} and {}, and cannot be "
                        "resized; omit the counts, or use another directory",
                        dir, CountOf(plan.etcd, "etcd member"), CountOf(plan.mds, "MDS server"),
                        CountOf(plan.metaservers, "metaserver"))};
  }
  if (spec.tls && !plan.tls) {
    return {
        Code::kInvalid,
        fmt::format("the cluster in {} was created without --tls; omit it, or use another directory", dir)};
  }
  return {};
}

Result<ClusterPlan> LoadOrCreatePlan(const std::string& dir, const ClusterSpec& spec) {
  auto plan = LoadPlan(dir);
  if (plan) RETURN_IF_ERROR(CheckSpecMatchesPlan(dir, spec, *plan));
  if (plan || plan.error().code() != Code::kNotFound) return plan;
  // An interrupted first start can leave these behind.
  constexpr std::string_view kLeftovers[] = {"LOCK", "tls", "cluster.json.tmp"};
  ASSIGN_OR_RETURN(const auto names, Disk::Posix().List(dir));
  for (const auto& name : names) {
    if (std::ranges::find(kLeftovers, name) != std::end(kLeftovers)) continue;
    return Fail(Code::kExists,
                fmt::format("{} is not empty (it contains '{}') and is not a cluster; use another directory",
                            dir, name));
  }
  ASSIGN_OR_RETURN(const auto lock, LockClusterDir(dir));
  if (auto created = LoadPlan(dir)) return created;  // Another command finished before the lock was taken.
  ASSIGN_OR_RETURN(plan, NewPlan(spec));
  if (plan->tls && !plan->hosts) RETURN_IF_ERROR(CreateCertificates(*plan, dir));
  RETURN_IF_ERROR(Disk::Posix().WriteFileAtomically(dir + kPlanFile, FormatPlan(*plan)));
  return plan;
}

}  // namespace

Result<ClusterPlan> LoadPlan(const std::string& dir) {
  auto text = Disk::Posix().ReadWholeFile(dir + kPlanFile, kMaxPlanBytes);
  if (!text && text.error().code() == Code::kNotFound) {
    return Fail(Code::kNotFound,
                fmt::format("{0} does not contain a cluster; create one with 'curvefs cluster up {0}'", dir));
  }
  if (!text) return Fail(text.error());
  auto plan = ParsePlan(*text);
  if (!plan)
    return Fail(plan.error().code(), fmt::format("{}{}: {}", dir, kPlanFile, plan.error().message()));
  return plan;
}

Result<ClusterPlan> PrepareClusterDir(const std::string& dir, const ClusterSpec& spec) {
  std::error_code error;
  std::filesystem::create_directories(std::filesystem::path(dir).parent_path(), error);
  if (error) return Fail(FromErrno(error.value(), "create " + dir));
  RETURN_IF_ERROR(MakePrivateDirectory(Disk::Posix(), dir));
  // The data stores in DIR/objects may be shared with other users.
  RETURN_IF_ERROR(CheckPrivateDirectory(Disk::Posix(), dir, {.skip = "objects"}));
  ASSIGN_OR_RETURN(ClusterPlan plan, LoadOrCreatePlan(dir, spec));
  for (const char* subdir : {"/log", "/objects"}) RETURN_IF_ERROR(Disk::Posix().MakeDir(dir + subdir));
  RETURN_IF_ERROR(plan.hosts ? EnsureHosts(plan, dir) : EnsureMasterKey(dir));
  return plan;
}

}  // namespace curvefs::devcluster
