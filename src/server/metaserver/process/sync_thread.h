// The two helper threads that do blocking disk I/O for all event loops of a metaserver.
#pragma once

#include <deque>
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
// syncs fail for a minute, other than for lack of space, the process exits.
class SyncThread {
 public:
  // `after_sync` runs on this thread after each successful sync, before the loops are notified.
  SyncThread(raft::LogStore& log, std::function<void()> after_sync);
  ~SyncThread();  // Drops pending requests. The loops must have stopped.

  // Returns a syncer whose callbacks run on `loop`, which must outlive this thread.
  std::unique_ptr<raft::LogSyncer> ForLoop(Loop& loop);
  const TimeHistogram& times() const { return times_; }

 private:
  struct Waiting {
    Loop* loop;
    std::function<void(Status)> done;
  };
  class Syncer;
  void Main();

  raft::LogStore& log_;
  const std::function<void()> after_sync_;
  TimeHistogram times_;  // The duration of each sync.
  Mutex mu_;
  CondVar wake_;
  std::vector<Waiting> waiting_ CURVEFS_GUARDED_BY(mu_);
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

// Runs jobs such as Raft checkpoints and replica creation in FIFO order, and periodically trims the Raft log.
class BackgroundThread {
 public:
  explicit BackgroundThread(raft::LogStore& log);
  ~BackgroundThread();

  // Returns a Background whose completion callbacks run on `loop`, which must outlive this thread.
  std::unique_ptr<Background> ForLoop(Loop& loop);

 private:
  struct Job {
    std::function<void()> work;
    Loop* loop;
    std::function<void()> then;
  };
  class Poster;
  void Main();

  raft::LogStore& log_;
  Mutex mu_;
  CondVar wake_;
  std::deque<Job> jobs_ CURVEFS_GUARDED_BY(mu_);
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

}  // namespace curvefs::metaserver
