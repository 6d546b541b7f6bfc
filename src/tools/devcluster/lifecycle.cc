#include "tools/devcluster/lifecycle.h"

#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <set>

#include "client/local_state/mount_identity.h"
#include "client/local_state/mount_table.h"
#include "client/meta/mds/mds_client.h"
#include "common/base/clock.h"
#include "common/base/daemon.h"
#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/config/exit_code.h"
#include "common/config/log.h"
#include "meta/proto/mds.pb.h"
#include "meta/proto/topology.pb.h"
#include "tools/server/supervisor.h"

namespace curvefs::devcluster {
namespace {

constexpr Duration kPollInterval = std::chrono::milliseconds(100);
constexpr Duration kMdsTimeout = std::chrono::seconds(3);
constexpr Duration kStartTimeout = std::chrono::seconds(120);
constexpr Duration kSupervisorStartTimeout = std::chrono::seconds(10);
constexpr uint64_t kMaxRestartsDuringStart = 5;

Result<Layout> LoadLayout(const std::string& dir) {
  ASSIGN_OR_RETURN(const ClusterPlan plan, LoadPlan(dir));
  return ReadLayout(plan, dir);
}

Result<std::unique_ptr<client::MdsClient>> ConnectToMds(const Layout& layout) {
  ASSIGN_OR_RETURN(const auto servers, client::ParseMdsList(layout.mds));
  return client::MdsClient::Create({.servers = servers,
                                    .tls = layout.tls,
                                    .attempt_limit = kMdsTimeout,
                                    .timeout = kMdsTimeout,
                                    .silence = kMdsTimeout});
}

// Returns the state that GetClusterStatus shows. A server that its host has not started has the state of the
// host.
Result<server::ProcessState> Inspect(const std::string& dir, const Layout& layout, const Server& server) {
  if (server.lost) return server::ProcessState{.state = "lost"};
  auto states = server::SupervisorStatus(server.supervisor);
  const bool known =
      states && std::ranges::count(*states, server.local_name, &server::ProcessState::name) > 0;
  if (!known) {
    ASSIGN_OR_RETURN(states, server::SupervisorStatus(dir));
  }
  const auto state =
      std::ranges::find(*states, known ? server.local_name : server.host, &server::ProcessState::name);
  if (state == states->end()) return server::ProcessState{.state = "killed"};
  if (!known) state->pid = 0;
  if (state->state == "running")
    state->state =
        known && server::IsReady(server.process, layout.tls, layout.cluster_name) ? "ready" : "starting";
  return *state;
}

// `curvefs status` warns until every host has reported to the MDS that its servers are ready.
void AwaitHostReports(const Layout& layout) {
  const auto mds = ConnectToMds(layout);
  const SteadyTime deadline = Clock::System().Steady() + kMdsTimeout;
  for (; mds && Clock::System().Steady() < deadline; SleepFor(kPollInterval)) {
    const auto topology = (*mds)->Call<proto::ListTopologyResponse>("TopologyService/ListTopology",
                                                                    proto::ListTopologyRequest());
    if (topology && std::ranges::all_of(topology->host(), &proto::Host::Report::ready, &proto::Host::report))
      return;
  }
}

Status LostHostError(const Server& server, const Layout& layout) {
  return {
      Code::kNotFound,
      fmt::format(
          "{0} has lost its directory {1}; {2}run 'curvefs server remove {0} --mds {3}'", server.host,
          server.supervisor,
          layout.tls.given() ? "run 'curvefs server join' with that --dir and its old --address, or " : "",
          layout.mds)};
}

// Waits until every server is ready, except those that were killed on purpose.
Status AwaitClusterReady(const std::string& dir, const Layout& layout, const StartObserver& observer) {
  if (const auto lost = std::ranges::find_if(layout.servers, &Server::lost); lost != layout.servers.end())
    return LostHostError(*lost, layout);
  std::vector<Server> waiting = layout.servers;
  for (const SteadyTime begin = Clock::System().Steady(); !waiting.empty(); SleepFor(kPollInterval)) {
    for (auto next = waiting.begin(); next != waiting.end();) {
      ASSIGN_OR_RETURN(const server::ProcessState state, Inspect(dir, layout, *next));
      const Duration waited = Clock::System().Steady() - begin;
      const ProcessPlan& process = next->process;
      if (state.state == "killed" || state.state == "ready") {
        const std::string outcome =
            state.state == "killed" ? "killed" : "ready after " + FormatDuration(waited);
        observer.on_progress(fmt::format("  {:11}  {}  {}", process.name, process.address, outcome));
        next = waiting.erase(next);
      } else if (state.restarts < kMaxRestartsDuringStart && waited < kStartTimeout) {
        ++next;
      } else {
        return {Code::kUnavailable,
                fmt::format("{} did not become ready{}; {}", process.name,
                            state.last_exit.empty() ? "" : fmt::format(" ({})", state.last_exit),
                            server::DescribeLogTail(process.log))};
      }
    }
  }
  AwaitHostReports(layout);
  observer.on_ready(layout);
  return {};
}

Status CommandProcess(const std::string& dir, const Layout& layout, const std::string& command,
                      const std::string& name) {
  RETURN_IF_ERROR(StatusOnly(server::SupervisorStatus(dir)));
  std::string running_host;
  for (const Server& server : layout.servers) {
    if (server.process.name != name && server.host != name) continue;
    if (server.lost) return LostHostError(server, layout);
    const bool runs = server::SupervisorStatus(server.supervisor).has_value();
    if (server.host != name) {
      if (runs) return server::CommandSupervisor(server.supervisor, command, server.local_name);
      return {Code::kNotFound,
              fmt::format("{0} is down; start it with 'curvefs cluster start {1} {0}'", server.host, dir)};
    }
    if (runs) running_host = server.supervisor;
    // A host that is still starting does not know the process yet.
    if (runs && command == "start") (void)server::CommandSupervisor(running_host, command, server.local_name);
  }
  if (running_host.empty()) return server::CommandSupervisor(dir, command, name);
  // A host that `curvefs server` has started is not a child of the cluster's supervisor.
  if (command == "kill") {
    (void)server::CommandSupervisor(dir, command, name);
    (void)server::CommandSupervisor(running_host, "crash");
  }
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
Status RunInForeground(const std::string& dir, const Layout& layout, bool existed,
                       const StartObserver& observer) {
  const pid_t supervisor = ::getpid();
  const pid_t child = ::fork();
  if (child < 0) return FromErrno(errno, "fork");
  if (child == 0) {
    const SteadyTime deadline = Clock::System().Steady() + kSupervisorStartTimeout;
    while (!server::SupervisorStatus(dir) && Clock::System().Steady() < deadline)
      SleepFor(std::chrono::milliseconds(20));
    const Status status = AwaitClusterReady(dir, layout, observer);
    if (!status.ok()) {
      config::ReportError("cluster up", status, config::kExitFailed);
      if (!existed) ::kill(supervisor, SIGTERM);
    }
    ::_exit(status.ok() ? 0 : 1);
  }
  Readiness no_parent(-1);
  const Status status = RunSupervisor(dir, layout.children, no_parent);
  int wait_status = 0;
  (void)::waitpid(child, &wait_status, 0);
  if (!status.ok() || (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == 0)) return status;
  return {Code::kUnavailable, fmt::format("the cluster in {} failed to start", dir)};
}

// Applications would hang on a mount whose cluster has stopped.
Status CheckNothingIsMounted(const std::string& dir, const Layout& layout) {
  ASSIGN_OR_RETURN(const auto mds, ConnectToMds(layout));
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
  RETURN_IF_ERROR(StatusOnly(server::FindServerPrograms()));
  ASSIGN_OR_RETURN(const bool existed, Disk::Posix().Exists(dir + kPlanFile));
  ASSIGN_OR_RETURN(const ClusterPlan plan, PrepareClusterDir(dir, spec));
  ASSIGN_OR_RETURN(Layout layout, ReadLayout(plan, dir));
  if (!existed) StartMetaserversInOrder(dir, &layout.children);
  if (server::SupervisorStatus(dir)) {
    if (foreground)
      return {Code::kBusy, fmt::format("the cluster in {} is already running in the background", dir)};
    observer.on_progress("The cluster is already running in " + dir);
    return AwaitClusterReady(dir, layout, observer);
  }
  RETURN_IF_ERROR(server::CheckPortsAreFree("127.0.0.1", layout.children));
  observer.on_progress("Starting a cluster in " + dir);
  if (foreground) return RunInForeground(dir, layout, existed, observer);
  RETURN_IF_ERROR(RunInBackground([&](Readiness& readiness) {
    const Status status = RunSupervisor(dir, layout.children, readiness);
    readiness.Failed(status);
    return status.ok() ? 0 : 1;
  }));
  const Status status = AwaitClusterReady(dir, layout, observer);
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
  RETURN_IF_ERROR(StatusOnly(LoadPlan(dir)));
  RETURN_IF_ERROR(StatusOnly(server::SupervisorStatus(dir)));
  const auto layout = LoadLayout(dir);
  if (!force) RETURN_IF_ERROR(layout ? CheckNothingIsMounted(dir, *layout) : layout.error());
  RETURN_IF_ERROR(server::CommandSupervisor(dir, "down"));
  // A host that was started with `curvefs server start` is not a child of the supervisor.
  for (const Server& server : layout ? layout->servers : std::vector<Server>()) {
    if (!server.host.empty()) (void)server::CommandSupervisor(server.supervisor, "down");
  }
  return {};
}

Status KillProcess(const std::string& dir, const std::string& name) {
  ASSIGN_OR_RETURN(const Layout layout, LoadLayout(dir));
  return CommandProcess(dir, layout, "kill", name);
}

Status StartProcess(const std::string& dir, const std::string& name) {
  ASSIGN_OR_RETURN(const Layout layout, LoadLayout(dir));
  RETURN_IF_ERROR(CommandProcess(dir, layout, "start", name));
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::seconds(60);
  for (const Server& server : layout.servers) {
    if (server.process.name != name && server.host != name) continue;
    while (!server::IsReady(server.process, layout.tls, layout.cluster_name)) {
      if (Clock::System().Steady() > deadline) {
        return {Code::kUnavailable,
                fmt::format("{} was started but is not ready yet; {}", server.process.name,
                            server::DescribeLogTail(server.process.log))};
      }
      SleepFor(kPollInterval);
    }
  }
  return {};
}

Result<nlohmann::ordered_json> GetClusterStatus(const std::string& dir) {
  ASSIGN_OR_RETURN(const Layout layout, LoadLayout(dir));
  RETURN_IF_ERROR(StatusOnly(server::SupervisorStatus(dir)));
  ASSIGN_OR_RETURN(const auto mds, ConnectToMds(layout));
  const auto seen = mds->Probe();
  auto rows = nlohmann::ordered_json::array();
  for (const Server& server : layout.servers) {
    ASSIGN_OR_RETURN(const server::ProcessState state, Inspect(dir, layout, server));
    const auto as_mds = std::ranges::find(seen, server.process.address, &client::MdsProbe::address);
    rows.push_back({{"name", server.process.name},
                    {"host", server.host},
                    {"state", state.state},
                    {"pid", state.pid},
                    {"restarts", state.restarts},
                    {"address", server.process.address},
                    {"leads", as_mds != seen.end() && as_mds->leads},
                    {"log", server.process.log}});
  }
  return nlohmann::ordered_json{{"dir", dir}, {"mds", layout.mds}, {"processes", std::move(rows)}};
}

}  // namespace curvefs::devcluster
