#include "client/mount/signals.h"

#include <pthread.h>
#include <unistd.h>

#include <cstring>
#include <initializer_list>

#include "common/base/log.h"
#include "common/config/log.h"

namespace curvefs::mount {
namespace {

sigset_t SetOf(std::initializer_list<int> signals) {
  sigset_t set;
  ::sigemptyset(&set);
  for (const int signal : signals) ::sigaddset(&set, signal);
  return set;
}

// Returns false if this SIGINT or SIGTERM is the second copy of one that has been counted.
bool CountTermination(const siginfo_t& info) {
  static std::atomic<int> direct{0}, forwarded{0};
  const bool is_forwarded = info.si_code == SI_USER && info.si_pid == ::getppid();
  return is_forwarded ? ++forwarded > direct : ++direct > forwarded;
}

}  // namespace

int UpgradeSignal() {
  return SIGRTMIN + 1;
}

sigset_t MountSignals() {
  return SetOf({SIGINT, SIGTERM, SIGHUP, SIGUSR1, SIGUSR2, SIGPWR, UpgradeSignal()});
}

void BlockMountSignals() {
  const sigset_t set = MountSignals();
  ::pthread_sigmask(SIG_BLOCK, &set, nullptr);
  ::signal(SIGPIPE, SIG_IGN);
}

bool ShouldStopWaiting(bool or_termination) {
  static std::atomic<bool> received{false};
  const sigset_t set = or_termination ? SetOf({SIGUSR1, SIGINT, SIGTERM}) : SetOf({SIGUSR1});
  const timespec now{};
  for (siginfo_t info{}; ::sigtimedwait(&set, &info, &now) > 0;) {
    if (info.si_signo == SIGUSR1 || CountTermination(info)) received = true;
  }
  return received;
}

SignalWatch::SignalWatch(Handlers handlers) : handlers_(std::move(handlers)), thread_([this] { Watch(); }) {}

SignalWatch::~SignalWatch() {
  done_ = true;
  ::pthread_kill(thread_.native_handle(), SIGTERM);
  thread_.join();
}

void SignalWatch::Watch() {
  sigset_t set = MountSignals();
  ::sigdelset(&set, SIGUSR1);
  for (bool stopping = false;;) {
    siginfo_t info{};
    const int signal = ::sigwaitinfo(&set, &info);
    if (signal < 0) continue;
    const bool from_destructor = info.si_pid == ::getpid();
    const bool terminates =
        (signal == SIGINT || signal == SIGTERM) && !from_destructor && CountTermination(info);
    if (done_) return;
    if (signal == SIGHUP) config::ReopenLog();
    if (signal == SIGPWR) handlers_.disconnect();
    if (signal == SIGUSR2 && !stopping) handlers_.reopen();
    if (signal == UpgradeSignal() && !stopping) handlers_.upgrade();
    if (!terminates) continue;
    LogInfo(stopping ? "received a second signal; aborting open files" : "received a signal; unmounting",
            {{"signal", ::strsignal(signal)}});
    stopping ? handlers_.abort() : handlers_.unmount();
    stopping = true;
  }
}

}  // namespace curvefs::mount
