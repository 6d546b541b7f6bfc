#include "tools/server/supervisor.h"

#include <absl/strings/str_split.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <list>
#include <optional>

#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/wording.h"
#include "common/config/log.h"
#include "tools/server/control_socket.h"

extern char** environ;

namespace curvefs::server {
namespace {

using Json = nlohmann::ordered_json;

constexpr Duration kMinBackoff = std::chrono::milliseconds(500), kMaxBackoff = std::chrono::seconds(10);
constexpr Duration kBackoffResetUptime = std::chrono::seconds(30);
constexpr Duration kStopTimeout = std::chrono::seconds(15);  // From SIGTERM until SIGKILL.
// An etcd leader hands over within milliseconds, but waits for many seconds if its successor is exiting too.
constexpr Duration kEtcdStopTimeout = std::chrono::seconds(2);
constexpr Duration kStartAfterPollInterval = std::chrono::milliseconds(20);
constexpr off_t kLogBytes = 10 << 20;

// Logs a line that a child has written, without its time. etcd writes JSON.
void RelayLogLine(const std::string& name, const std::string& line) {
  const std::vector<std::string> words =
      absl::StrSplit(line, absl::MaxSplits(' ', 3));  // TIME LEVEL [PID] TEXT
  if (const Json json = Json::parse(line, nullptr, /*allow_exceptions=*/false); json.is_object()) {
    const auto text = [&](const char* key) {
      return json.contains(key) && json[key].is_string() ? json[key].get<std::string>() : "";
    };
    // etcd warns of every connection that opens or closes.
    Log(text("level") == "warn" && (text("error").empty() || text("error") == "EOF") ? LogLevel::kDebug
                                                                                     : LogLevel::kWarning,
        name + ": " + text("msg"), {{"error", text("error")}});
  } else if (words.size() == 4 && words[2].starts_with('[')) {
    Log(words[1] == "error"     ? LogLevel::kError
        : words[1] == "warning" ? LogLevel::kWarning
                                : LogLevel::kInfo,
        name + ": " + words[3]);
  } else {
    LogInfo(name + ": " + line);
  }
}

class Supervisor {
 public:
  Supervisor(std::vector<ProcessPlan> plans, ControlSocket& control) : control_(control) {
    for (ProcessPlan& plan : plans) children_.push_back({.plan = std::move(plan)});
    MakeEnvironment();
  }

  Status Run(int signals) {
    Tick();
    while (!AllStopped()) {
      std::vector<pollfd> wait = {{.fd = signals, .events = POLLIN}, {.fd = control_.fd(), .events = POLLIN}};
      for (const Child& child : children_) wait.push_back({.fd = child.output, .events = POLLIN});
      if (::poll(wait.data(), wait.size(), Timeout()) < 0 && errno != EINTR) return FromErrno(errno, "poll");
      for (Child& child : children_) RelayOutput(child);
      signalfd_siginfo info{};
      while (::read(signals, &info, sizeof info) == sizeof info) {
        if (info.ssi_signo == SIGHUP) config::ReopenLog();
        if (info.ssi_signo == SIGTERM || info.ssi_signo == SIGINT) BeginShutdown();
      }
      Reap();
      if ((wait[1].revents & POLLIN) != 0)
        control_.Serve([this](const Json& request) { return HandleRequest(request); });
      Tick();
      if (restarting_ && AllStopped()) Resume();
    }
    return {};
  }

 private:
  // The servers stop before etcd, so that the MDS leader can still resign.
  enum class Phase { kRunning, kStoppingServers, kStoppingEtcd };

  struct Child {
    ProcessPlan plan;
    pid_t pid = 0;
    bool wanted = true;   // False after a "kill" command.
    bool planned = true;  // False once SetProcesses has omitted it.
    bool sigterm_sent = false;
    int output = -1;  // The pipe of a child without a log file.
    std::string partial_line{};
    uint64_t restarts = 0;
    SteadyTime started_at{}, restart_at{}, kill_at{};
    Duration backoff = kMinBackoff;
    std::string last_exit;
  };
  static SteadyTime now() { return Clock::System().Steady(); }

  // Options in the user's environment are meant for the user's commands, not for the servers.
  void MakeEnvironment() {
    for (char** v = environ; *v != nullptr; ++v) {
      const std::string_view text(*v);
      if (!text.starts_with("CURVEFS_") && !text.starts_with("ETCD_")) environment_.push_back(*v);
    }
    environment_.push_back(nullptr);
  }

  void Start(Child& child) {
    if (const Status s = child.plan.kind == ProcessKind::kEtcd ? DiscardUnusedEtcdLog(child.plan) : Status();
        !s.ok())
      return OnExit(child, "failed to start: " + ErrorText(s));
    std::vector<char*> argv;
    for (std::string& arg : child.plan.command) argv.push_back(arg.data());
    argv.push_back(nullptr);
    struct stat st{};
    if (::stat(child.plan.log.c_str(), &st) == 0 && st.st_size > kLogBytes)
      (void)::rename(child.plan.log.c_str(), (child.plan.log + ".1").c_str());
    int log = ::open(child.plan.log.c_str(), O_WRONLY | O_CREAT | O_APPEND | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (int ends[2]; child.plan.log.empty() && ::pipe2(ends, O_CLOEXEC) == 0) {
      CloseOutput(child);
      ::fcntl(child.output = ends[0], F_SETFL, O_NONBLOCK);
      log = ends[1];
    }
    const int null = ::open("/dev/null", O_RDONLY | O_CLOEXEC);
    const pid_t parent = ::getpid(), pid = ::fork();
    if (pid == 0) {
      ::prctl(PR_SET_PDEATHSIG, SIGKILL);
      if (::getppid() != parent) ::_exit(1);
      ::setpgid(0, 0);  // Ctrl-C must reach only the supervisor, which stops the children in order.
      ::dup2(null, 0);
      ::dup2(log, 1);
      ::dup2(log, 2);
      sigset_t none;
      sigemptyset(&none);
      ::sigprocmask(SIG_SETMASK, &none, nullptr);
      ::execve(argv[0], argv.data(), environment_.data());
      constexpr std::string_view kMessage = "failed to start the program: it is missing or not executable\n";
      (void)!::write(2, kMessage.data(), kMessage.size());
      ::_exit(127);
    }
    if (log >= 0) ::close(log);
    if (null >= 0) ::close(null);
    child.started_at = now();
    child.sigterm_sent = false;
    if (pid > 0) {
      child.pid = pid;
      LogInfo("started process", {{"name", child.plan.name}, {"pid", pid}});
    } else {
      OnExit(child, fmt::format("failed to start: {}", FromErrno(errno, "fork")));
    }
  }

  static void CloseOutput(Child& child) {
    if (child.output >= 0) ::close(std::exchange(child.output, -1));
  }

  static void RelayOutput(Child& child) {
    char buffer[64 << 10];
    const ssize_t size = child.output >= 0 ? ::read(child.output, buffer, sizeof buffer) : -1;
    if (size == 0) CloseOutput(child);
    if (size <= 0) return;
    std::vector<std::string> lines =
        absl::StrSplit(child.partial_line.append(buffer, static_cast<size_t>(size)), '\n');
    child.partial_line = lines.back().substr(0, sizeof buffer);
    for (size_t i = 0; i + 1 < lines.size(); ++i) RelayLogLine(child.plan.name, lines[i]);
  }

  void OnExit(Child& child, const std::string& reason) {
    RelayOutput(child);
    child.pid = 0;
    child.last_exit = reason;
    if (!child.wanted || child.sigterm_sent || phase_ != Phase::kRunning)
      return LogInfo("process exited", {{"name", child.plan.name}, {"reason", reason}});
    if (now() - child.started_at > kBackoffResetUptime) child.backoff = kMinBackoff;
    child.restart_at = now() + child.backoff;
    LogWarning("process exited unexpectedly and will be restarted",
               {{"name", child.plan.name}, {"reason", reason}});
    child.backoff = std::min<Duration>(2 * child.backoff, kMaxBackoff);
  }

  void Reap() {
    for (Child& child : children_) {
      int status = 0;
      if (child.pid == 0 || ::waitpid(child.pid, &status, WNOHANG) != child.pid) continue;
      if (child.plan.kind == ProcessKind::kHost && status == 0) child.wanted = false;
      OnExit(child, WIFEXITED(status) ? fmt::format("exit code {}", WEXITSTATUS(status))
                                      : fmt::format("signal {}", ::strsignal(WTERMSIG(status))));
    }
    // Process 1 of a container inherits the orphans.
    for (siginfo_t info{}; ::getpid() == 1 && ::waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) == 0 &&
                           info.si_pid != 0 && std::ranges::count(children_, info.si_pid, &Child::pid) == 0;
         info = {})
      ::waitpid(info.si_pid, nullptr, 0);
  }

  void SetPlans(const Json& plans) {
    for (Child& child : children_) child.planned = false;
    for (const Json& plan : plans) {
      auto child =
          std::ranges::find(children_, plan.value("name", ""), [](const Child& c) { return c.plan.name; });
      if (child == children_.end()) child = children_.emplace(child);
      child->plan = {plan.value("name", ""), plan.value("kind", ProcessKind::kEtcd),
                     plan.value("command", std::vector<std::string>())};
      child->planned = true;
    }
  }

  // Returns true when the child is gone.
  bool StopUnplanned(Child& child) {
    if (child.pid == 0) return CloseOutput(child), true;
    if (!std::exchange(child.sigterm_sent, true)) {
      ::kill(child.pid, SIGTERM);
      child.kill_at = now() + kStopTimeout;
    }
    if (now() > child.kill_at) ::kill(child.pid, SIGKILL);
    return false;
  }

  void Resume() {
    restarting_ = false;
    phase_ = Phase::kRunning;
    control_.ReplyToWaiters(Json{{"ok", true}});
    Tick();
  }

  bool StopsInThisPhase(const Child& child) const {
    return (child.plan.kind == ProcessKind::kEtcd) == (phase_ == Phase::kStoppingEtcd);
  }
  void BeginShutdown(bool restart = false) {
    restarting_ = restart && phase_ == Phase::kRunning;
    if (phase_ != Phase::kRunning) return;
    LogInfo(restart ? "restarting the processes" : "stopping the processes");
    EnterPhase(Phase::kStoppingServers);
  }
  void EnterPhase(Phase phase) {
    phase_ = phase;
    phase_deadline_ = now() + (phase == Phase::kStoppingEtcd ? kEtcdStopTimeout : kStopTimeout);
    for (Child& child : children_) {
      if (child.pid == 0 || !StopsInThisPhase(child)) continue;
      if (!std::exchange(child.sigterm_sent, true)) ::kill(child.pid, SIGTERM);
    }
  }

  void Tick() {
    if (phase_ == Phase::kRunning) {
      children_.remove_if([this](Child& child) { return !child.planned && StopUnplanned(child); });
      for (Child& child : children_) {
        if (!child.wanted || child.pid != 0 || child.restart_at > now()) continue;
        if (!child.last_exit.empty()) {
          ++child.restarts;
        } else if (!child.plan.start_after.empty() && ::access(child.plan.start_after.c_str(), F_OK) != 0) {
          child.restart_at = now() + kStartAfterPollInterval;
          continue;
        }
        Start(child);
      }
      return;
    }
    bool any_running = false;
    for (const Child& child : children_) {
      if (child.pid == 0 || !StopsInThisPhase(child)) continue;
      any_running = true;
      if (now() > phase_deadline_) ::kill(child.pid, SIGKILL);
    }
    if (!any_running && phase_ == Phase::kStoppingServers) EnterPhase(Phase::kStoppingEtcd);
  }

  bool AllStopped() const {
    return phase_ == Phase::kStoppingEtcd &&
           std::ranges::all_of(children_, [](const Child& c) { return c.pid == 0; });
  }

  // Returns the milliseconds until Tick next has work to do.
  int Timeout() const {
    SteadyTime next = now() + std::chrono::seconds(60);
    if (phase_ != Phase::kRunning) next = phase_deadline_;
    for (const Child& child : children_) {
      if (phase_ == Phase::kRunning && child.wanted && child.pid == 0)
        next = std::min(next, child.restart_at);
    }
    const auto ms = std::chrono::duration_cast<std::chrono::milliseconds>(next - now()).count() + 1;
    return static_cast<int>(std::clamp<int64_t>(ms, 1, 60'000));
  }

  // Returns nullopt to defer the reply until all processes have exited.
  std::optional<Json> HandleRequest(const Json& request) {
    const std::string command = request.value("command", ""), name = request.value("name", "");
    if (command == "status") {
      Json rows = Json::array();
      for (const Child& c : children_) {
        rows.push_back({{"name", c.plan.name},
                        {"state", phase_ != Phase::kRunning ? "stopping"
                                  : c.pid != 0              ? "running"
                                  : c.wanted                ? "restarting"
                                                            : "killed"},
                        {"pid", c.pid},
                        {"restarts", c.restarts},
                        {"last_exit", c.last_exit}});
      }
      return Json{{"ok", true}, {"processes", std::move(rows)}};
    }
    if (command == "down" || command == "restart") {
      BeginShutdown(command == "restart");
      return std::nullopt;
    }
    if (command == "crash") ::raise(SIGKILL);
    if (command == "plan") {
      SetPlans(request.value("processes", Json::array()));
      return Json{{"ok", true}};
    }
    const auto child = std::ranges::find(children_, name, [](const Child& c) { return c.plan.name; });
    if (child == children_.end()) {
      return Json{
          {"ok", false},
          {"error", fmt::format("the cluster has no process '{}'; see 'curvefs cluster status'", name)}};
    }
    if (command == "kill") {
      child->wanted = false;
      if (child->pid != 0) ::kill(child->pid, SIGKILL);
      return Json{{"ok", true}};
    }
    if (command == "start") {
      child->wanted = true;
      child->backoff = kMinBackoff;
      child->restart_at = now();
      return Json{{"ok", true}};
    }
    return Json{{"ok", false}, {"error", fmt::format("unknown supervisor command '{}'", command)}};
  }

  ControlSocket& control_;
  std::list<Child> children_;
  bool restarting_ = false;
  std::vector<char*> environment_;
  Phase phase_ = Phase::kRunning;
  SteadyTime phase_deadline_{};
};

}  // namespace

Status Supervise(const std::string& dir, std::vector<ProcessPlan> processes,
                 const std::function<void()>& ready) {
  auto lock = Disk::Posix().Lock(dir + "/LOCK");
  if (!lock) {
    if (lock.error().code() != Code::kBusy) return lock.error();
    return {Code::kBusy, fmt::format("a server or cluster is already running in {}", dir)};
  }
  ASSIGN_OR_RETURN(auto control, ControlSocket::Listen(dir));
  sigset_t set;
  sigemptyset(&set);
  for (int s : {SIGCHLD, SIGTERM, SIGINT, SIGHUP}) sigaddset(&set, s);
  ::sigprocmask(SIG_BLOCK, &set, nullptr);
  ::signal(SIGPIPE, SIG_IGN);
  const int signals = ::signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
  if (signals < 0) return FromErrno(errno, "signalfd");
  ready();
  const Status status = Supervisor(std::move(processes), *control).Run(signals);
  ::close(signals);
  // The caller of "down" may remove the directory, or start the next supervisor, as soon as it has the reply.
  control->StopListening();
  lock->reset();
  if (status.ok()) control->ReplyToWaiters(Json{{"ok", true}});
  return status;
}

Result<std::vector<ProcessState>> SupervisorStatus(const std::string& dir) {
  ASSIGN_OR_RETURN(const Json reply, SendControlRequest(dir, {{"command", "status"}}));
  std::vector<ProcessState> all;
  for (const Json& row : reply.value("processes", Json::array())) {
    all.push_back({.name = row.value("name", ""),
                   .state = row.value("state", ""),
                   .last_exit = row.value("last_exit", ""),
                   .pid = row.value("pid", int64_t{0}),
                   .restarts = row.value("restarts", uint64_t{0})});
  }
  return all;
}

Status SetProcesses(const std::string& dir, const std::vector<ProcessPlan>& processes) {
  Json plans = Json::array();
  for (const ProcessPlan& p : processes)
    plans.push_back({{"name", p.name}, {"kind", p.kind}, {"command", p.command}});
  return StatusOnly(SendControlRequest(dir, {{"command", "plan"}, {"processes", plans}}));
}

Status CommandSupervisor(const std::string& dir, const std::string& command, const std::string& name) {
  ASSIGN_OR_RETURN(const Json reply, SendControlRequest(dir, {{"command", command}, {"name", name}}));
  return reply.contains("error") ? Status(Code::kNotFound, reply.value("error", "")) : Status();
}

}  // namespace curvefs::server
