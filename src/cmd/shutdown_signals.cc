#include "cmd/shutdown_signals.h"

#include <semaphore.h>
#include <signal.h>

#include <atomic>
#include <cerrno>

#include "common/base/status.h"
#include "common/config/log.h"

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

}  // namespace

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

void AwaitShutdownSignal() {
  const sigset_t signals = Signals();
  ::pthread_sigmask(SIG_UNBLOCK, &signals, nullptr);
  for (;;) {
    while (::sem_wait(&signal_received) != 0) CURVEFS_CHECK(errno == EINTR);
    if (shutdown_requested) break;
    config::ReopenLog();
  }
  ::pthread_sigmask(SIG_BLOCK, &signals, nullptr);
}

}  // namespace curvefs::cmd
