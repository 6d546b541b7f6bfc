// FlushQueue decides which files are flushed in the background, and when.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <vector>

#include "client/data/budget.h"
#include "client/data/data_options.h"
#include "client/data/file_table.h"
#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/mutex.h"

namespace curvefs::data {

enum class FlushMode {
  kAll,          // Flush all dirty data.
  kDurableSoon,  // The same, but stage it if it is small, because the metadata will be synced next.
  kFullBlocks,   // Flush the full blocks, and the other data only if it is old.
  kNoObjects,    // Stage the data or fail. Used while the store is unreachable.
};

// Thread-safe. Callers may hold DirtyFile::mu, except in Stop.
class FlushQueue {
 public:
  // Receives one file, or several small files that fit into one pack. It must call Unclaim, and until then no
  // other call gets these files.
  using Flusher = std::function<void(std::vector<FilePtr> group, FlushMode mode)>;

  // Up to `options.flush_threads` calls of `flush` run at a time.
  FlushQueue(const DataOptions& options, const Budget& budget, Flusher flush)
      : options_(options),
        budget_(budget),
        flush_(std::move(flush)),
        task_([this] { FlushDueFiles(); }, options.flush_threads) {}

  // Schedules a flush at `due`, unless one is scheduled earlier.
  void Schedule(const FilePtr& file, SteadyTime due);
  // Schedules an immediate flush of the file's full blocks.
  void ScheduleFullBlocks(const FilePtr& file);
  // Starts flushes early if the budget is under pressure.
  void CheckBudget() { task_.FlushNow(); }

  void Unclaim(const std::vector<FilePtr>& group);
  void Stop();  // Waits for the running flushes, and starts no more.

 private:
  void FlushDueFiles();
  FilePtr PopNext(FlushMode* mode) CURVEFS_REQUIRES(mu_);
  FilePtr PopUrgent() CURVEFS_REQUIRES(mu_);
  FilePtr PopDue(const std::function<bool(const DirtyFile&)>& accept, SteadyTime until) CURVEFS_REQUIRES(mu_);
  void AddSmallFiles(std::vector<FilePtr>* group) CURVEFS_REQUIRES(mu_);

  const DataOptions& options_;
  const Budget& budget_;
  const Flusher flush_;
  Clock& clock_ = Clock::System();

  Mutex mu_;  // Also guards the queue's fields in each DirtyFile. Acquired before the budget's mutex.
  std::multimap<SteadyTime, FilePtr> due_ CURVEFS_GUARDED_BY(mu_);
  std::deque<FilePtr> urgent_ CURVEFS_GUARDED_BY(mu_);  // Files with a full block.
  bool urgent_first_ CURVEFS_GUARDED_BY(mu_) = false;   // Alternates, so that neither queue starves.
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  DeferredTask task_;
};

}  // namespace curvefs::data
