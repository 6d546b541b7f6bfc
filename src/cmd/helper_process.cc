#include "cmd/helper_process.h"

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <optional>
#include <utility>

#include "common/base/clock.h"
#include "common/base/descriptors.h"
#include "common/base/format.h"
#include "common/base/log.h"

namespace curvefs::cmd {
namespace {

constexpr Duration kFirstRestartPause = std::chrono::seconds(1), kMaxRestartPause = std::chrono::minutes(1);
constexpr Duration kHelperExitTimeout = std::chrono::seconds(1);
constexpr size_t kMaxHelperOutputBytes = 1 << 20;

// Starts the program with `channel` as its standard input and output, and with no other descriptors.
Result<pid_t> Spawn(std::vector<std::string> command, int channel, int errors) {
  std::vector<char*> argv;
  for (std::string& argument : command) argv.push_back(argument.data());
  argv.push_back(nullptr);
  posix_spawn_file_actions_t actions;
  ::posix_spawn_file_actions_init(&actions);
  ::posix_spawn_file_actions_adddup2(&actions, channel, STDIN_FILENO);
  ::posix_spawn_file_actions_adddup2(&actions, channel, STDOUT_FILENO);
  ::posix_spawn_file_actions_adddup2(&actions, errors, STDERR_FILENO);
  CloseOtherDescriptorsOnSpawn(&actions);
  pid_t pid = 0;
  const int error = ::posix_spawn(&pid, argv[0], &actions, nullptr, argv.data(), environ);
  ::posix_spawn_file_actions_destroy(&actions);
  if (error != 0) return Fail(FromErrno(error, "run " + command[0]));
  return pid;
}

// Appends what `fd` has to `text`. Returns false at the end of the stream.
bool ReadMore(int fd, std::string* text) {
  char bytes[4096];
  const ssize_t n = ::read(fd, bytes, sizeof bytes);
  if (text->size() > kMaxHelperOutputBytes) text->clear();
  if (n > 0) text->append(bytes, static_cast<size_t>(n));
  return n > 0 || (n < 0 && errno == EINTR);
}

// Removes and returns the text up to and including the first `end`.
std::optional<std::string> PopUntil(std::string* text, std::string_view end) {
  const size_t at = text->find(end);
  if (at == text->npos) return std::nullopt;
  std::string head = text->substr(0, at + end.size());
  text->erase(0, head.size());
  return head;
}

void LogHelperLine(std::string_view line) {
  line.remove_suffix(1);
  const bool info = line.starts_with("info ");
  if (info || line.starts_with("warn ")) line.remove_prefix(5);
  Log(info ? LogLevel::kInfo : LogLevel::kWarning, fmt::format("helper: {}", line));
}

}  // namespace

HelperProcess::HelperProcess(std::string program, std::vector<std::string> arguments)
    : program_(std::move(program)), arguments_(std::move(arguments)), thread_([this] { Supervise(); }) {}

HelperProcess::~HelperProcess() {
  Stop();
  thread_.join();
}

void HelperProcess::Stop() {
  const MutexLock lock(mu_);
  stop_ = true;
  changed_.NotifyAll();
}

bool HelperProcess::stopping() const {
  const MutexLock lock(mu_);
  return stop_;
}

std::string HelperProcess::metrics() const {
  const MutexLock lock(mu_);
  return metrics_;
}

// Returns when the helper has closed its standard error, or has not done so in time after Stop.
void HelperProcess::Relay(int channel, int errors) {
  constexpr int kPollMs = 100;
  pollfd fds[] = {{.fd = channel, .events = POLLIN}, {.fd = errors, .events = POLLIN}};
  std::string pages, lines;
  for (SteadyTime deadline = SteadyTime::max(); Clock::System().Steady() < deadline;) {
    if (deadline == SteadyTime::max() && stopping()) {
      ::shutdown(channel, SHUT_WR);
      deadline = Clock::System().Steady() + kHelperExitTimeout;
    }
    if (::poll(fds, std::size(fds), kPollMs) <= 0) continue;
    if (fds[0].revents != 0 && !ReadMore(channel, &pages)) fds[0].fd = -1;
    if (fds[1].revents != 0 && !ReadMore(errors, &lines)) return;
    while (const auto line = PopUntil(&lines, "\n")) LogHelperLine(*line);
    while (auto page = PopUntil(&pages, "\n\n")) {
      page->pop_back();
      const MutexLock lock(mu_);
      metrics_ = *std::move(page);
    }
  }
}

// Returns why the helper is not running any more.
Status HelperProcess::RunOnce() {
  std::error_code ignored;
  std::vector<std::string> command = arguments_;
  command.insert(command.begin(),
                 std::filesystem::read_symlink("/proc/self/exe", ignored).parent_path() / program_);
  int channel[2] = {-1, -1}, errors[2] = {-1, -1};
  Result<pid_t> pid = Fail(Code::kIo);
  if (::socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, channel) != 0 || ::pipe2(errors, O_CLOEXEC) != 0) {
    pid = Fail(FromErrno(errno, "create the pipes of a helper process"));
  } else {
    pid = Spawn(std::move(command), channel[1], errors[1]);
  }
  ::close(channel[1]);
  ::close(errors[1]);
  if (pid) Relay(channel[0], errors[0]);
  ::close(channel[0]);
  ::close(errors[0]);
  if (!pid) return pid.error();
  ::kill(*pid, SIGKILL);
  int status = 0;
  while (::waitpid(*pid, &status, 0) < 0 && errno == EINTR) {
  }
  return {Code::kIo, WIFSIGNALED(status) ? fmt::format("it was killed by signal {}", WTERMSIG(status))
                                         : fmt::format("it exited with status {}", WEXITSTATUS(status))};
}

void HelperProcess::Supervise() {
  for (Duration pause = kFirstRestartPause;; pause = std::min(2 * pause, kMaxRestartPause)) {
    const SteadyTime began = Clock::System().Steady();
    const Status ended = RunOnce();
    if (stopping()) return;
    if (Clock::System().Steady() - began > pause) pause = kFirstRestartPause;
    LogWarning("a helper process has stopped; restarting it",
               {{"program", program_}, {"after", pause}, {"reason", ended.message()}});
    const SteadyTime until = Clock::System().Steady() + pause;
    const MutexLock lock(mu_);
    metrics_.clear();
    while (!stop_ && changed_.WaitUntil(mu_, until)) {
    }
    if (stop_) return;
  }
}

}  // namespace curvefs::cmd
