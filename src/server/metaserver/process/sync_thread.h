// The event loops of a metaserver leave blocking disk I/O to two threads: a SyncThread, and a background loop
// for jobs such as Raft checkpoints.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <thread>
#include <vector>

#include "common/base/loop.h"
#include "common/base/metrics.h"
#include "common/base/mutex.h"
#include "server/metaserver/replica/background.h"
#include "server/raft/log_store.h"
#include "server/raft/seams.h"

namespace curvefs::metaserver {

// Syncs the shared Raft log with group commit: all requests that arrive during one sync share the next. If
// syncs fail for a minute, other than for lack of space, the process exits. While it is idle, it calls
// `probe` every few seconds, so that a disk that hangs is noticed before it is needed.
class SyncThread {
 public:
  // `after_sync` runs on this thread after each successful sync, before the loops are notified.
  SyncThread(raft::LogStore& log, std::function<void()> after_sync, std::function<void()> probe);
  ~SyncThread();  // Drops pending requests. The loops must have stopped.

  // Runs `done` on `loop`, which must outlive this thread.
  void Sync(Loop& loop, std::function<void(Status)> done);
  const TimeHistogram& times() const { return times_; }
  // Returns for how long the current sync or probe has been running, if that is five seconds or more, else 0.
  Duration StalledFor() const;

 private:
  struct Waiting {
    Loop* loop;
    std::function<void(Status)> done;
  };
  void Main();

  raft::LogStore& log_;
  const std::function<void()> after_sync_, probe_;
  std::atomic<SteadyTime> busy_since_{};  // Zero while it is idle.
  TimeHistogram times_;                   // The duration of each sync.
  Mutex mu_;
  CondVar wake_;
  std::vector<Waiting> waiting_ CURVEFS_GUARDED_BY(mu_);
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

// Passes the disk I/O of one event loop to those threads, and runs the callbacks on that loop.
class DiskJobs final : public raft::LogSyncer, public Background {
 public:
  DiskJobs(Loop& loop, SyncThread& sync, Loop& background)
      : loop_(loop), sync_(sync), background_(background) {}

  void Sync(std::function<void(Status)> done) override { sync_.Sync(loop_, std::move(done)); }
  void Run(std::function<void()> work, std::function<void()> then) override;  // Jobs run in FIFO order.

 private:
  Loop& loop_;
  SyncThread& sync_;
  Loop& background_;
};

// Trims the log every few seconds until `background` stops.
void TrimPeriodically(raft::LogStore& log, Loop& background);

}  // namespace curvefs::metaserver
