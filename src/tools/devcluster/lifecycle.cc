#include "tools/devcluster/lifecycle.h"

#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <set>

#include "client/cluster/mds/mds_client.h"
#include "client/cluster/rpc/admin_client.h"
#include "client/host/mount_identity.h"
#include "client/host/mount_table.h"
#include "common/base/clock.h"
#include "common/base/daemon.h"
#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/config/exit_code.h"
#include "common/config/log.h"
#include "meta/proto/mds.pb.h"
#include "tools/devcluster/ports.h"
#include "tools/devcluster/supervisor.h"

namespace curvefs::devcluster {
namespace {

constexpr Duration kPollInterval = std::chrono::milliseconds(100);
constexpr Duration kProbeTimeout = std::chrono::seconds(2);
constexpr Duration kStartTimeout = std::chrono::seconds(120);
constexpr Duration kSupervisorStartTimeout = std::chrono::seconds(10);
constexpr uint64_t kMaxRestartsDuringStart = 5;
constexpr size_t kMaxLogBytes = size_t{64} << 20;

// Returns the directory of this program, after checking that all server programs are installed.
Result<std::string> FindServerPrograms() {
  std::error_code error;
  const std::string dir = std::filesystem::read_symlink("/proc/self/exe", error).parent_path().string();
  if (error) return Fail(Code::kIo, "cannot locate the server programs because /proc is not mounted");
  for (const char* program : {"curvefs-mds", "curvefs-metaserver"}) {
    if (::access(fmt::format("{}/{}", dir, program).c_str(), X_OK) == 0) continue;
    return Fail(Code::kNotFound,
                fmt::format("{}/{} is missing; it must be in the same directory as curvefs. A "
                            "client-only build does not include it",
                            dir, program));
  }
  if (FindEtcd().empty())
    return Fail(Code::kNotFound,
                "etcd is not in PATH; install it, on Debian with 'apt-get install etcd-server'");
  return dir;
}

Status CheckPortsAreFree(const std::string& dir, const std::vector<ProcessPlan>& processes) {
  for (const ProcessPlan& process : processes) {
    for (uint16_t port : process.ports) {
      if (PortIsFree(port)) continue;
      return {Code::kBusy,
              fmt::format("port {} of {} is in use by another program; find it with 'ss -ltnp' and "
                          "stop it. The cluster in {} cannot change its ports",
                          port, process.name, dir)};
    }
  }
  return {};
}

// Returns the last three lines of a log for an error message.
std::string DescribeLogTail(const std::string& path) {
  std::string text = Disk::Posix().ReadWholeFile(path, kMaxLogBytes).value_or("");
  while (text.ends_with('\n')) text.pop_back();
  if (text.empty()) return fmt::format("its log {} is empty", path);
  size_t start = text.size();
  for (int i = 0; i < 3 && start != text.npos && start > 0; ++i) start = text.rfind('\n', start - 1);
  return fmt::format("its log {} ends with:\n{}", path, start == text.npos ? text : text.substr(start + 1));
}

// etcd is ready when it has a leader, an MDS when it knows the MDS leader, and a metaserver when it replies.
bool IsReady(const std::string& dir, const ClusterPlan& plan, const ProcessPlan& process) {
  const auto address = net::ParseAddress(process.address);
  if (!address) return false;
  const net::TlsFiles tls = ClientTlsFiles(plan, dir);
  switch (process.kind) {
    case ProcessKind::kEtcd:
      return HttpResponseContains(process.health, "/health", "\"health\":\"true\"");
    case ProcessKind::kConsole:
      return HttpResponseContains(process.health, "/health", "serving");
    case ProcessKind::kMds: {
      auto mds =
          client::MdsClient::Create({.servers = {*address}, .tls = tls, .attempt_limit = kProbeTimeout});
      if (!mds) return false;
      const client::MdsProbe seen = (*mds)->Probe().front();
      return seen.answers.ok() && !seen.leader.empty();
    }
    case ProcessKind::kMetaserver: {
      auto metaserver = client::AdminClient::To(process.address, plan.name, tls, kProbeTimeout);
      return metaserver &&
             metaserver
                 ->Call<proto::ListCopysetsResponse>(client::AdminCall::kList, proto::ListCopysetsRequest())
                 .has_value();
    }
  }
  return false;
}

// Waits until every process is ready, except those that were killed on purpose.
Status AwaitClusterReady(const std::string& dir, const ClusterPlan& plan,
                         const std::vector<ProcessPlan>& processes, const StartObserver& observer) {
  std::vector<bool> done(processes.size());
  const SteadyTime begin = Clock::System().Steady();
  while (std::ranges::find(done, false) != done.end()) {
    ASSIGN_OR_RETURN(const auto states, SupervisorStatus(dir));
    const Duration waited = Clock::System().Steady() - begin;
    for (size_t i = 0; i < processes.size(); ++i) {
      if (done[i]) continue;
      const ProcessPlan& process = processes[i];
      const auto state = std::ranges::find(states, process.name, &ProcessState::name);
      if (state == states.end())
        return {Code::kIo, fmt::format("the supervisor of {} has no process '{}'", dir, process.name)};
      const bool killed = state->state == "killed";
      if (killed || (state->pid != 0 && IsReady(dir, plan, process))) {
        done[i] = true;
        const std::string outcome =
            killed ? "killed" : "ready after " + FormatDuration(Clock::System().Steady() - begin);
        observer.on_progress(fmt::format("  {:11}  {}  {}", process.name, process.address, outcome));
        continue;
      }
      if (state->restarts < kMaxRestartsDuringStart && waited < kStartTimeout) continue;
      return {Code::kUnavailable,
              fmt::format("{} did not become ready{}; {}", process.name,
                          state->last_exit.empty() ? "" : fmt::format(" ({})", state->last_exit),
                          DescribeLogTail(process.log))};
    }
    SleepFor(kPollInterval);
  }
  observer.on_ready(plan);
  return {};
}

// The MDS assigns ids in the order of registration, and a metaserver locks its directory after it has
// registered. Starting one after the other therefore gives metaserverN the id N.
void StartMetaserversInOrder(const std::string& dir, std::vector<ProcessPlan>* processes) {
  for (ProcessPlan& process : *processes) {
    if (process.kind == ProcessKind::kMetaserver && process.number > 1)
      process.start_after = fmt::format("{}/metaserver{}/LOCK", dir, process.number - 1);
  }
}

Status RunSupervisor(const std::string& dir, const std::vector<ProcessPlan>& processes,
                     Readiness& readiness) {
  RETURN_IF_ERROR(config::StartLog(dir + "/log/supervisor.log", "info"));
  return Supervise(dir, processes, [&] { readiness.Ready(); });
}

// This process becomes the supervisor, and a child reports the progress.
Status RunInForeground(const std::string& dir, const ClusterPlan& plan,
                       const std::vector<ProcessPlan>& processes, bool existed,
                       const StartObserver& observer) {
  const pid_t supervisor = ::getpid();
  const pid_t child = ::fork();
  if (child < 0) return FromErrno(errno, "fork");
  if (child == 0) {
    const SteadyTime deadline = Clock::System().Steady() + kSupervisorStartTimeout;
    while (!SupervisorStatus(dir) && Clock::System().Steady() < deadline)
      SleepFor(std::chrono::milliseconds(20));
    const Status status = AwaitClusterReady(dir, plan, processes, observer);
    if (!status.ok()) {
      config::ReportError("cluster up", status, config::kExitFailed);
      if (!existed) ::kill(supervisor, SIGTERM);
    }
    ::_exit(status.ok() ? 0 : 1);
  }
  Readiness no_parent(-1);
  const Status status = RunSupervisor(dir, processes, no_parent);
  int wait_status = 0;
  (void)::waitpid(child, &wait_status, 0);
  if (!status.ok() || (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == 0)) return status;
  return {Code::kUnavailable, fmt::format("the cluster in {} failed to start", dir)};
}

// Applications would hang on a mount whose cluster has stopped.
Status CheckNothingIsMounted(const std::string& dir, const ClusterPlan& plan) {
  constexpr Duration kMdsTimeout = std::chrono::seconds(3);
  ASSIGN_OR_RETURN(const auto servers, client::ParseMdsList(MdsList(plan)));
  ASSIGN_OR_RETURN(auto mds, client::MdsClient::Create({.servers = servers,
                                                        .tls = ClientTlsFiles(plan, dir),
                                                        .attempt_limit = kMdsTimeout,
                                                        .timeout = kMdsTimeout,
                                                        .silence = kMdsTimeout}));
  const std::string host = fs::HostName();
  // A local mount that is missing from the mount table has just been unmounted. Give its process time to end
  // its session. If it does not, the record expires with the session.
  constexpr Duration kUnmountGracePeriod = std::chrono::seconds(5);
  std::set<std::string> mounts;
  bool unmounting = true;
  for (Duration waited{}; unmounting && mounts.empty() && waited < kUnmountGracePeriod;
       waited += kPollInterval) {
    if (waited > Duration()) SleepFor(kPollInterval);
    auto all = mds->Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest());
    if (!all) return {};  // Without an MDS, the mounts are unknown.
    unmounting = false;
    for (const auto& fs : all->fs()) {
      for (const auto& m : fs.mountpoints()) {
        if (m.host() == host && m.mount_dir().starts_with('/') && !fs::FindMount(m.mount_dir())) {
          unmounting = true;
        } else if (m.mount_dir().starts_with('/') || !fs::IsDeadMount(m.client_uuid())) {
          mounts.insert(fmt::format("{} at {}:{}", fs.fs_name(), m.host(), m.mount_dir()));
        }
      }
    }
  }
  if (mounts.empty()) return {};
  return {Code::kBusy,
          fmt::format("file systems of the cluster in {} are mounted ({}) and would hang; unmount "
                      "them first, or use --force",
                      dir, fmt::join(mounts, ", "))};
}

}  // namespace

Status StartCluster(const std::string& dir, const ClusterSpec& spec, bool foreground,
                    const StartObserver& observer) {
  ASSIGN_OR_RETURN(const std::string programs, FindServerPrograms());
  ASSIGN_OR_RETURN(const bool existed, Disk::Posix().Exists(dir + kPlanFile));
  ASSIGN_OR_RETURN(const ClusterPlan plan, PrepareClusterDir(dir, spec));
  auto processes = PlanProcesses(plan, dir, programs);
  if (!existed) StartMetaserversInOrder(dir, &processes);
  if (SupervisorStatus(dir)) {
    if (foreground)
      return {Code::kBusy, fmt::format("the cluster in {} is already running in the background", dir)};
    observer.on_progress("The cluster is already running in " + dir);
    return AwaitClusterReady(dir, plan, processes, observer);
  }
  RETURN_IF_ERROR(CheckPortsAreFree(dir, processes));
  observer.on_progress("Starting a cluster in " + dir);
  if (foreground) return RunInForeground(dir, plan, processes, existed, observer);
  RETURN_IF_ERROR(RunInBackground([&](Readiness& readiness) {
    const Status status = RunSupervisor(dir, processes, readiness);
    readiness.Failed(status);
    return status.ok() ? 0 : 1;
  }));
  const Status status = AwaitClusterReady(dir, plan, processes, observer);
  if (status.ok()) return status;
  if (existed) {
    return {status.code(),
            fmt::format("{0}\nThe other processes are still running. See 'curvefs cluster status "
                        "{1}', and stop them with 'curvefs cluster down {1}'.",
                        status.message(), dir)};
  }
  (void)CommandSupervisor(dir, "down");
  return status;
}

Status StopCluster(const std::string& dir, bool force) {
  ASSIGN_OR_RETURN(const ClusterPlan plan, LoadPlan(dir));
  if (const auto running = SupervisorStatus(dir); !running) return running.error();
  if (!force) RETURN_IF_ERROR(CheckNothingIsMounted(dir, plan));
  return CommandSupervisor(dir, "down");
}

Status StartProcess(const std::string& dir, const std::string& name) {
  ASSIGN_OR_RETURN(const ClusterPlan plan, LoadPlan(dir));
  RETURN_IF_ERROR(CommandSupervisor(dir, "start", name));
  const auto processes = PlanProcesses(plan, dir, "");
  const auto process = std::ranges::find(processes, name, &ProcessPlan::name);
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::seconds(60);
  while (process != processes.end() && !IsReady(dir, plan, *process)) {
    if (Clock::System().Steady() > deadline) {
      return {Code::kUnavailable,
              fmt::format("{} was started but is not ready yet; {}", name, DescribeLogTail(process->log))};
    }
    SleepFor(kPollInterval);
  }
  return {};
}

Result<nlohmann::ordered_json> GetClusterStatus(const std::string& dir) {
  ASSIGN_OR_RETURN(const ClusterPlan plan, LoadPlan(dir));
  ASSIGN_OR_RETURN(const auto states, SupervisorStatus(dir));
  ASSIGN_OR_RETURN(const auto servers, client::ParseMdsList(MdsList(plan)));
  ASSIGN_OR_RETURN(
      auto mds, client::MdsClient::Create(
                    {.servers = servers, .tls = ClientTlsFiles(plan, dir), .attempt_limit = kProbeTimeout}));
  const auto seen = mds->Probe();
  auto rows = nlohmann::ordered_json::array();
  for (const ProcessPlan& process : PlanProcesses(plan, dir, "")) {
    const auto found = std::ranges::find(states, process.name, &ProcessState::name);
    if (found == states.end()) continue;
    std::string state = found->state;
    if (state == "running") state = IsReady(dir, plan, process) ? "ready" : "starting";
    const auto as_mds = std::ranges::find(seen, process.address, &client::MdsProbe::address);
    rows.push_back({{"name", process.name},
                    {"state", state},
                    {"pid", found->pid},
                    {"restarts", found->restarts},
                    {"address", process.address},
                    {"leads", as_mds != seen.end() && as_mds->leads},
                    {"log", process.log}});
  }
  return nlohmann::ordered_json{{"dir", dir}, {"mds", MdsList(plan)}, {"processes", std::move(rows)}};
}

}  // namespace curvefs::devcluster
