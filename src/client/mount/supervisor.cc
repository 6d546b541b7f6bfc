#include "client/mount/supervisor.h"

#include <absl/strings/str_join.h>
#include <absl/strings/str_split.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <deque>
#include <fstream>
#include <optional>
#include <utility>
#include <vector>

#include "client/fuse/reply.h"
#include "client/local_state/mount_table.h"
#include "client/mount/mount_report.h"
#include "client/mount/signals.h"
#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/config/log.h"

namespace curvefs::mount {
namespace {

// The supervisor gives up after this many failures within the window.
constexpr size_t kMaxFailures = 10;
constexpr Duration kFailureWindow = std::chrono::seconds(60);
// The delay after a process that did not get as far as serving.
constexpr Duration kRetryDelay = std::chrono::milliseconds(200);

void Close(int* fd) {
  if (*fd >= 0) ::close(std::exchange(*fd, -1));
}

std::string DescribeExit(int status) {
  return WIFSIGNALED(status)
             ? fmt::format("killed by signal {} ({})", WTERMSIG(status), ::strsignal(WTERMSIG(status)))
             : fmt::format("exit code {}", WEXITSTATUS(status));
}

[[noreturn]] void ExitLike(int status) {
  if (WIFSIGNALED(status)) {
    const rlimit no_core{};
    ::setrlimit(RLIMIT_CORE, &no_core);
    sigset_t none;
    ::sigemptyset(&none);
    ::signal(WTERMSIG(status), SIG_DFL);
    ::raise(WTERMSIG(status));
    ::sigprocmask(SIG_SETMASK, &none, nullptr);
  }
  ::_exit(WIFEXITED(status) ? WEXITSTATUS(status) : 1);
}

// Forks a child that dies with this process. Returns like fork(2). Each process gets its end of a new socket.
pid_t ForkWithSocket(int* socket) {
  int ends[2];
  if (::socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0) return -1;
  const pid_t parent = ::getpid(), child = ::fork();
  const int error = errno;
  if (child == 0 && (::prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || ::getppid() != parent)) ::_exit(1);
  ::close(ends[child == 0 ? 0 : 1]);
  *socket = ends[child == 0 ? 1 : 0];
  if (child < 0) Close(socket);
  errno = error;
  return child;
}

// A restarted process would wait for itself if it searched the mount for a library or a credential_process.
void RemoveMountFromSearchPaths(const std::string& mount_point) {
  for (const char* variable : {"LD_LIBRARY_PATH", "PATH"}) {
    const char* value = std::getenv(variable);
    if (value == nullptr) continue;
    std::vector<std::string> dirs = absl::StrSplit(value, ':');
    std::erase_if(dirs, [&](const std::string& dir) {
      return !fs::CheckOutsideMount(variable, dir, mount_point).ok();
    });
    ::setenv(variable, absl::StrJoin(dirs, ":").c_str(), /*replace=*/1);
  }
}

class Supervisor {
 public:
  Supervisor(SupervisorOptions options, pid_t child, int socket)
      : options_(std::move(options)),
        child_(child),
        socket_(socket),
        program_(::open("/proc/self/exe", O_PATH | O_CLOEXEC)) {
    sigset_t set = MountSignals();
    ::sigaddset(&set, SIGCHLD);
    signals_ = ::signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    std::ifstream command("/proc/self/cmdline");
    for (std::string word; std::getline(command, word, '\0');) arguments_.push_back(std::move(word));
  }

  [[noreturn]] void Run() {
    for (;;) {
      const int status = AwaitExit();
      if (!IsConnected()) ExitLike(status);
      if (!std::exchange(handed_over_, false)) HandleFailure(status);
      StartChild();
    }
  }

 private:
  // Polling the device for longer would wake this process for every request.
  bool IsConnected() const {
    pollfd device{devices_.main, 0, 0};
    return devices_.main >= 0 && ::poll(&device, 1, 0) == 0;
  }

  void CloseDevices() {
    for (int* fd : {&devices_.nonblocking, &devices_.blocking, &devices_.main}) Close(fd);
  }

  // The mount process rotates the log, so the supervisor opens it for each line.
  void Report(LogLevel level, std::string_view message, const std::string& reason) const {
    if (!config::StartLog(options_.log_target, options_.log_level).ok())
      (void)config::StartLog("syslog", options_.log_level);
    Log(level, message, {{"mount_point", options_.mount_point}, {"reason", reason}});
    config::StopLog();
  }

  // Handles signals and messages until the child exits, and returns its wait status.
  int AwaitExit() {
    int status = W_EXITCODE(1, 0);
    while (child_ > 0) {
      if (::waitpid(child_, &status, WNOHANG) != 0) child_ = -1;
      pollfd events[] = {{signals_, POLLIN, 0}, {socket_, POLLIN, 0}};
      if (child_ > 0) ::poll(events, 2, -1);
      while (auto message = ReceiveMessage(socket_)) HandleMessage(*std::move(message));
      if ((events[1].revents & POLLHUP) != 0) Close(&socket_);
      if (child_ > 0) HandleSignals();
    }
    Close(&socket_);
    return status;
  }

  void HandleSignals() {
    for (signalfd_siginfo info{}; ::read(signals_, &info, sizeof info) > 0;) {
      const auto signal = static_cast<int>(info.ssi_signo);
      if (signal == SIGINT || signal == SIGTERM) terminating_ = true;
      if (signal == UpgradeSignal()) {
        BeginUpgrade();
      } else if (signal != SIGCHLD && child_ > 0) {
        ::kill(child_, signal);
      }
    }
  }

  void HandleMessage(Message message) {
    switch (message.type) {
      case MessageType::kServing:
        CloseDevices();
        devices_ = message.devices;
        state_ = std::move(message.bytes);
        serving_ = true;
        if (runs_next_program_) {
          std::swap(program_, next_program_);
          EndUpgrade({});
        } else if (!upgrade_failure_.ok()) {
          EndUpgrade(upgrade_failure_);
        }
        break;
      case MessageType::kDisconnected:
        CloseDevices();
        serving_ = false;
        if (next_program_ >= 0) EndUpgrade({Code::kUnavailable, "the file system is being unmounted"});
        break;
      case MessageType::kHandedOver:
        handed_over_ = true;
        runs_next_program_ = next_program_ >= 0;
        resume_as_ = MessageType::kAfterHandover;
        break;
      case MessageType::kRefused:
        EndUpgrade({Code::kBusy, message.bytes});
        break;
      case MessageType::kUnreachable:
      case MessageType::kFailed:
        failure_ = {message.type == MessageType::kFailed ? Code::kIo : Code::kUnavailable, message.bytes};
        break;
      default:
        break;
    }
  }

  void BeginUpgrade() {
    const auto request = ReadUpgradeRequest(options_.report);
    if (!request || request->id == upgrade_id_) return;  // The command repeats its request.
    const auto refuse = [&](const Status& why) { PublishUpgradeResult(options_.report, request->id, why); };
    if (next_program_ >= 0) return refuse({Code::kBusy, "another upgrade is in progress"});
    if (!serving_ || terminating_)
      return refuse({Code::kBusy, "the mount is starting or stopping; try again"});
    next_program_ = ::open(request->program.c_str(), O_PATH | O_CLOEXEC);
    if (next_program_ < 0) return refuse(FromErrno(errno, request->program));
    upgrade_id_ = request->id;
    ::kill(child_, UpgradeSignal());
  }

  void EndUpgrade(Status result) {
    Close(&next_program_);
    runs_next_program_ = false;
    upgrade_failure_ = {};
    PublishUpgradeResult(options_.report, upgrade_id_, result);
  }

  // Decides what follows an unexpected exit. Returns if another process should be started.
  void HandleFailure(int status) {
    const std::string reason = failure_.ok() ? DescribeExit(status) : failure_.message();
    if (serving_) {
      resume_as_ = MessageType::kAfterCrash;
      // Without the kernel's help, closing the clones at least fails the requests that they delivered.
      if (!fuse::ResendRequests(devices_.main)) {
        Close(&devices_.nonblocking);
        Close(&devices_.blocking);
      }
    }
    if (next_program_ >= 0 && upgrade_failure_.ok()) {
      runs_next_program_ = false;
      upgrade_failure_ = {Code::kIo,
                          fmt::format("the {} process failed, and the old program serves the mount again: {}",
                                      serving_ ? "old" : "new", reason)};
    }
    const SteadyTime now = Clock::System().Steady();
    const bool unreachable = failure_.code() == Code::kUnavailable;
    if (!unreachable) failures_.push_back(now);
    while (!failures_.empty() && now - failures_.front() > kFailureWindow) failures_.pop_front();
    if (terminating_ && !serving_) {
      Report(LogLevel::kError, "unmounting without a mount process, because none could be started", reason);
      CloseDevices();
      if (options_.passed_device < 0) fuse::RemoveDeadMount(options_.mount_point);
      ::_exit(1);
    }
    if (failures_.size() >= kMaxFailures) {
      Report(
          LogLevel::kError,
          "the mount process failed 10 times within a minute and is not restarted again; fix the cause, then "
          "mount again",
          reason);
      ::_exit(1);
    }
    Report(LogLevel::kError,
           serving_ ? "the mount process crashed; restarting it"
                    : "failed to restart the mount process; retrying",
           reason);
    if (!serving_)
      ::poll(nullptr, 0,
             static_cast<int>(kRetryDelay * (unreachable ? 5 : 1) / std::chrono::milliseconds(1)));
  }

  void StartChild() {
    serving_ = false;
    failure_ = {};
    child_ = ForkWithSocket(&socket_);
    if (child_ == 0) Exec(runs_next_program_ ? next_program_ : program_);
    if (child_ < 0) {
      failure_ = {Code::kUnavailable, FromErrno(errno, "fork").message()};
      HandleSignals();
      return;
    }
    (void)SendMessage(socket_, {resume_as_, state_, devices_});
    if (terminating_) ::kill(child_, SIGTERM);
  }

  [[noreturn]] void Exec(int program) {
    for (const int fd : {socket_, options_.report}) ::fcntl(fd, F_SETFD, 0);
    std::string variable = Inheritance{socket_, options_.report, options_.segment}.ToEnvironment();
    ::putenv(variable.data());
    std::vector<char*> argv;
    for (std::string& word : arguments_) argv.push_back(word.data());
    argv.push_back(nullptr);
    sigset_t blocked = MountSignals();
    ::sigprocmask(SIG_SETMASK, &blocked, nullptr);
    ::fexecve(program, argv.data(), environ);
    (void)SendMessage(socket_, {MessageType::kFailed, FromErrno(errno, "run the program").message(), {}});
    ::_exit(1);
  }

  const SupervisorOptions options_;
  std::vector<std::string> arguments_;  // Only for ps(1). A restarted process does not parse them.
  int signals_ = -1;
  bool terminating_ = false;
  std::deque<SteadyTime> failures_;

  // The current child.
  pid_t child_;
  int socket_;
  bool serving_ = false, handed_over_ = false;
  Status failure_;  // Why it could not start.

  // What the next child gets.
  fuse::Devices devices_;
  std::string state_;
  MessageType resume_as_ = MessageType::kAfterCrash;
  int program_;  // Stays usable if a package manager replaces the file.

  // The upgrade in progress, if next_program_ >= 0.
  int next_program_ = -1;
  uint64_t upgrade_id_ = 0;
  bool runs_next_program_ = false;
  Status upgrade_failure_;  // Published once the old program serves again.
};

}  // namespace

Result<int> ForkMountProcess(const SupervisorOptions& options, Readiness& readiness) {
  RemoveMountFromSearchPaths(options.mount_point);
  ::signal(SIGCHLD, SIG_DFL);
  sigset_t child_exit;
  ::sigemptyset(&child_exit);
  ::sigaddset(&child_exit, SIGCHLD);
  int socket = -1;
  const pid_t child = ForkWithSocket(&socket);
  if (child < 0) return Fail(FromErrno(errno, "fork"));
  if (child == 0) return socket;
  ::sigprocmask(SIG_BLOCK, &child_exit, nullptr);
  if (options.passed_device >= 0) ::close(options.passed_device);
  readiness.LeaveToChild();
  Supervisor(options, child, socket).Run();
}

}  // namespace curvefs::mount
