#include "cmd/server_program.h"

#include <semaphore.h>
#include <signal.h>

#include <atomic>
#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <future>

#include "common/base/daemon.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/private_path.h"
#include "common/base/thread.h"
#include "common/config/command_line.h"
#include "common/config/log.h"
#include "common/config/values.h"

namespace curvefs::cmd {

namespace {

sem_t signal_received;  // Global, because a signal handler has no context argument.

std::atomic<bool> shutdown_requested{false};

void OnSignal(int signal) {
  const int saved = errno;
  if (signal != SIGHUP) shutdown_requested = true;
  ::sem_post(&signal_received);
  errno = saved;
}

sigset_t Signals() {
  sigset_t signals;
  ::sigemptyset(&signals);
  ::sigaddset(&signals, SIGTERM);
  ::sigaddset(&signals, SIGINT);
  ::sigaddset(&signals, SIGHUP);
  return signals;
}

// sigwait alone is not enough. The Go runtime in a metaserver starts threads before main that block no
// signals, and the kernel may deliver a signal to one of them. Without a handler, that would kill the
// process.
void InstallShutdownHandlers() {
  CURVEFS_CHECK(::sem_init(&signal_received, 0, 0) == 0);
  const sigset_t signals = Signals();
  ::pthread_sigmask(SIG_BLOCK, &signals, nullptr);
  struct sigaction action{};
  action.sa_handler = OnSignal;
  // The Go runtime requires both flags. SA_ONSTACK is needed because goroutines have small stacks.
  action.sa_flags = SA_ONSTACK | SA_RESTART;
  for (int s : {SIGTERM, SIGINT, SIGHUP}) CURVEFS_CHECK(::sigaction(s, &action, nullptr) == 0);
  ::signal(SIGPIPE, SIG_IGN);
}

// Startup can wait for other servers, or load metadata for minutes. It is safe against a crash at any point,
// so this thread simply exits the process if startup continues for long after a shutdown signal.
Thread startup_watcher;
std::promise<void> startup_finished;

void WatchStartup(const std::shared_future<void>& finished) {
  const sigset_t signals = Signals();
  ::pthread_sigmask(SIG_UNBLOCK, &signals, nullptr);
  while (!shutdown_requested) {
    if (finished.wait_for(std::chrono::milliseconds(100)) == std::future_status::ready) return;
  }
  if (finished.wait_for(std::chrono::seconds(1)) == std::future_status::ready) return;
  LogInfo("exiting because of a signal during startup");
  std::_Exit(0);
}

void FinishStartup() {
  startup_finished = {};  // Abandoning a promise makes its future ready.
  startup_watcher.Join();
}

}  // namespace

int ServerMain(config::Command& command, int argc, char** argv) {
  ReserveStandardDescriptors();
  UsePrivateUmask();
  AllowManyOpenFiles();
  command.SetVersion(CURVEFS_VERSION);
  return config::RunCommandLine(command, argc, argv);
}

Status RunServer(const config::ServerConfig& config, const std::function<Status()>& serve) {
  RETURN_IF_ERROR(config::StartLog(config.log_file, config.log_level));
  InstallShutdownHandlers();
  startup_watcher = Thread(std::bind_front(WatchStartup, startup_finished.get_future().share()));
  const Status served = serve();
  FinishStartup();
  config::StopLog();
  return served;
}

void AwaitShutdownSignal(const std::string& ready_line) {
  FinishStartup();
  // Unblock the signals before the ready line, so that the kernel delivers them to this thread. Under
  // ThreadSanitizer, a signal that reaches a thread of the Go runtime is never handled.
  const sigset_t signals = Signals();
  ::pthread_sigmask(SIG_UNBLOCK, &signals, nullptr);
  std::puts(ready_line.c_str());
  std::fflush(stdout);
  for (;;) {
    while (::sem_wait(&signal_received) != 0) CURVEFS_CHECK(errno == EINTR);
    if (shutdown_requested) break;
    config::ReopenLog();
  }
  ::pthread_sigmask(SIG_BLOCK, &signals, nullptr);
}

Result<std::vector<std::string>> ParseAddressList(std::string_view option, const std::string& text) {
  std::vector<std::string> addresses;
  for (const std::string& item : config::SplitList(text)) {
    const auto address = net::ParseAddress(item);
    if (!address) return Fail(Code::kInvalid, fmt::format("{}: {}", option, address.error().message()));
    addresses.push_back(address->ToString());
  }
  return addresses;
}

Result<std::optional<net::Address>> ServiceAddress(const std::string& text, net::Address listen,
                                                   uint16_t step) {
  if (text == "off") return std::nullopt;
  if (!text.empty()) return net::ParseAddress(text);
  if (listen.port != 0) listen.port = static_cast<uint16_t>(listen.port + step);
  return listen;
}

Result<net::TlsFiles> MetricsTls(const config::ServerConfig& config) {
  if (config.metrics_scheme == "http") return net::TlsFiles();
  if (config.tls().given()) return config.tls();
  return Fail(Code::kInvalid, "--metrics-scheme https needs --tls-ca, --tls-cert and --tls-key");
}

Status CheckListenerIsSecure(const config::ServerConfig& config, std::string_view option,
                             std::string_view host) {
  if (config.tls().given() || config.insecure || net::IsLoopbackHost(host)) return {};
  return {
      Code::kInvalid,
      fmt::format(
          "refusing to listen on '{}' ({}) without authentication, because every host that can "
          "reach it would control the cluster; use 'curvefs server init', or set --tls-ca, --tls-cert and "
          "--tls-key, or pass --insecure on a trusted network",
          host, option)};
}

}  // namespace curvefs::cmd
