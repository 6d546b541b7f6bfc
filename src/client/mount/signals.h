// The signals of a mount process. They are blocked in all threads, and received with sigwaitinfo(2).
//
// A signal can arrive twice: from its sender, as when a terminal or systemd signals a whole group of
// processes, and again from the supervisor. The two copies of SIGINT or SIGTERM count as one.
#pragma once

#include <signal.h>

#include <atomic>
#include <functional>
#include <thread>

namespace curvefs::mount {

int UpgradeSignal();
sigset_t MountSignals();  // All signals that the mount process handles.
void BlockMountSignals();

// Returns true once SIGUSR1 has arrived, which 'curvefs umount --no-wait' sends. With `or_termination`, also
// after a SIGINT or SIGTERM that no SignalWatch has handled.
bool ShouldStopWaiting(bool or_termination);

// Runs a thread that calls a handler for each signal. SIGHUP reopens the log.
class SignalWatch {
 public:
  struct Handlers {
    std::function<void()> unmount;     // For the first SIGINT or SIGTERM.
    std::function<void()> abort;       // For each later one.
    std::function<void()> disconnect;  // For each SIGPWR.
    // For SIGUSR2 and UpgradeSignal(). They are not called after `unmount`.
    std::function<void()> reopen, upgrade;
  };
  explicit SignalWatch(Handlers handlers);
  ~SignalWatch();  // Waits for a running handler.

 private:
  void Watch();

  const Handlers handlers_;
  std::atomic<bool> done_{false};
  std::thread thread_;
};

}  // namespace curvefs::mount
