// AsioLoop: an event loop for tasks, timers and sockets.
//
// The loop owns no thread. The caller of Run is the loop thread until Run returns. This lets the metaserver
// run its loops on threads that the Go runtime started, and lets a test drive several components with one
// loop.
//
//   AsioLoop loop;
//   loop.AddHook(this, [&] { host.Pump(); });
//   std::thread t([&] { loop.Run(); });
//   …
//   loop.Stop(); t.join();
//
// Each round runs the handlers of ready sockets and the tasks that are due, then the hooks, then the
// AtRoundEnd tasks. The loop then sleeps unless new work has arrived. Inputs that arrive together are thus
// processed as a batch; for example, a connection writes all frames of a round at once.
//
// Throughout src/common/net, "on the loop" means on the loop thread, or on any one thread while the loop is
// not running.
#pragma once

#include <functional>
#include <memory>

#include "common/base/loop.h"

namespace curvefs::net {

class AsioLoop final : public Loop {
 public:
  AsioLoop();
  // The loop must not be running. Closes the remaining connections and drops pending tasks.
  ~AsioLoop() override;

  // Thread-safe. Timers have millisecond resolution and fire late if the loop is busy.
  void After(Duration delay, Task task) override;
  const Clock& clock() const override { return Clock::System(); }

  void Run();   // Runs until Stop is called.
  void Stop();  // Thread-safe. Run returns after the current round and may be called again.
  // Runs the loop on this thread until done() returns true or `limit` has passed, and returns the last result
  // of done(). The condition is checked after every round and after every handler that wakes the loop.
  bool RunUntil(const std::function<bool()>& done, Duration limit);
  // Runs a few rounds on this thread without sleeping. Returns true if no handler of a socket is left to run.
  bool RunReady();

  // Returns true if the calling thread is running the loop.
  bool InLoop() const;

  // ---- The following must be called on the loop.

  // Runs `hook` in every round, after the hooks that were added earlier. `owner` identifies it for
  // RemoveHook, which may be called from a hook.
  void AddHook(const void* owner, std::function<void()> hook);
  void RemoveHook(const void* owner);
  // Runs `task` once, at the end of the current round, or of the next one if no round is in progress.
  void AtRoundEnd(Task task);

  struct Core;  // Internal to src/common/net. See asio_core.h.
  const std::shared_ptr<Core>& core() { return core_; }

 private:
  std::shared_ptr<Core> core_;
};

}  // namespace curvefs::net
