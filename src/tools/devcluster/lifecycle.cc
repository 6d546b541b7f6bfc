#include "tools/devcluster/lifecycle.h"

#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <set>

#include "client/cluster/mds/mds_client.h"
#include "client/host/mount_identity.h"
#include "client/host/mount_table.h"
#include "common/base/clock.h"
#include "common/base/daemon.h"
#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/config/exit_code.h"
#include "common/config/log.h"
#include "meta/proto/mds.pb.h"
#include "tools/server/supervisor.h"

namespace curvefs::devcluster {
namespace {

constexpr Duration kPollInterval = std::chrono::milliseconds(100);
constexpr Duration kProbeTimeout = std::chrono::seconds(2);
constexpr Duration kStartTimeout = std::chrono::seconds(120);
constexpr Duration kSupervisorStartTimeout = std::chrono::seconds(10);
constexpr uint64_t kMaxRestartsDuringStart = 5;

// Waits until every process is ready, except those that were killed on purpose.
Status AwaitClusterReady(const std::string& dir, const ClusterPlan& plan,
                         const std::vector<ProcessPlan>& processes, const StartObserver& observer) {
  std::vector<bool> done(processes.size());
  const SteadyTime begin = Clock::System().Steady();
  while (std::ranges::find(done, false) != done.end()) {
    ASSIGN_OR_RETURN(const auto states, server::SupervisorStatus(dir));
    const Duration waited = Clock::System().Steady() - begin;
    for (size_t i = 0; i < processes.size(); ++i) {
      if (done[i]) continue;
      const ProcessPlan& process = processes[i];
      const auto state = std::ranges::find(states, process.name, &server::ProcessState::name);
      if (state == states.end())
        return {Code::kIo, fmt::format("the supervisor of {} has no process '{}'", dir, process.name)};
      const bool killed = state->state == "killed";
      if (killed || (state->pid != 0 && server::IsReady(process, ClientTlsFiles(plan, dir), plan.name))) {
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
                          server::DescribeLogTail(process.log))};
    }
    SleepFor(kPollInterval);
  }
  observer.on_ready(plan);
  return {};
}

// The MDS assigns ids in the order of registration, and a metaserver locks its directory after it has
// registered. Starting one after the other therefore gives metaserverN the id N.
void StartMetaserversInOrder(const std::string& dir, std::vector<ProcessPlan>* processes) {
  std::string previous;
  for (ProcessPlan& process : *processes) {
    if (process.kind == ProcessKind::kMetaserver)
      process.start_after = std::exchange(previous, fmt::format("{}/{}/LOCK", dir, process.name));
  }
}

Status RunSupervisor(const std::string& dir, const std::vector<ProcessPlan>& processes,
                     Readiness& readiness) {
  RETURN_IF_ERROR(config::StartLog(dir + "/log/supervisor.log", "info"));
  return server::Supervise(dir, processes, [&] { readiness.Ready(); });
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
    while (!server::SupervisorStatus(dir) && Clock::System().Steady() < deadline)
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
  ASSIGN_OR_RETURN(const std::string programs, server::FindServerPrograms());
  ASSIGN_OR_RETURN(const bool existed, Disk::Posix().Exists(dir + kPlanFile));
  ASSIGN_OR_RETURN(const ClusterPlan plan, PrepareClusterDir(dir, spec));
  auto processes = PlanProcesses(plan, dir, programs);
  if (!existed) StartMetaserversInOrder(dir, &processes);
  if (server::SupervisorStatus(dir)) {
    if (foreground)
      return {Code::kBusy, fmt::format("the cluster in {} is already running in the background", dir)};
    observer.on_progress("The cluster is already running in " + dir);
    return AwaitClusterReady(dir, plan, processes, observer);
  }
  RETURN_IF_ERROR(server::CheckPortsAreFree("127.0.0.1", processes));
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
  (void)server::CommandSupervisor(dir, "down");
  return status;
}

Status StopCluster(const std::string& dir, bool force) {
  ASSIGN_OR_RETURN(const ClusterPlan plan, LoadPlan(dir));
  if (const auto running = server::SupervisorStatus(dir); !running) return running.error();
  if (!force) RETURN_IF_ERROR(CheckNothingIsMounted(dir, plan));
  return server::CommandSupervisor(dir, "down");
}

Status StartProcess(const std::string& dir, const std::string& name) {
  ASSIGN_OR_RETURN(const ClusterPlan plan, LoadPlan(dir));
  RETURN_IF_ERROR(server::CommandSupervisor(dir, "start", name));
  const auto processes = PlanProcesses(plan, dir, "");
  const auto process = std::ranges::find(processes, name, &ProcessPlan::name);
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::seconds(60);
  while (process != processes.end() && !server::IsReady(*process, ClientTlsFiles(plan, dir), plan.name)) {
    if (Clock::System().Steady() > deadline) {
      return {Code::kUnavailable, fmt::format("{} was started but is not ready yet; {}", name,
                                              server::DescribeLogTail(process->log))};
    }
    SleepFor(kPollInterval);
  }
  return {};
}

Result<nlohmann::ordered_json> GetClusterStatus(const std::string& dir) {
  ASSIGN_OR_RETURN(const ClusterPlan plan, LoadPlan(dir));
  ASSIGN_OR_RETURN(const auto states, server::SupervisorStatus(dir));
  ASSIGN_OR_RETURN(const auto servers, client::ParseMdsList(MdsList(plan)));
  ASSIGN_OR_RETURN(
      auto mds, client::MdsClient::Create(
                    {.servers = servers, .tls = ClientTlsFiles(plan, dir), .attempt_limit = kProbeTimeout}));
  const auto seen = mds->Probe();
  auto rows = nlohmann::ordered_json::array();
  for (const ProcessPlan& process : PlanProcesses(plan, dir, "")) {
    const auto found = std::ranges::find(states, process.name, &server::ProcessState::name);
    if (found == states.end()) continue;
    std::string state = found->state;
    if (state == "running")
      state = server::IsReady(process, ClientTlsFiles(plan, dir), plan.name) ? "ready" : "starting";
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
