// FileSystemTable lists the file systems that have partitions in a copyset, with the super block and the
// UsageTracker of each.
//
// The leader tracks the usage of a file system if it has quotas or spans several copysets, or from the first
// usage query on. Counters include pending proposals. A new leader counts from scratch, which takes about 2
// seconds per million inodes. If there are quotas, UsageExchange delays growth until it has finished.
// A fork is tracked like any file system, but its inodes are counted only once something needs the result.
//
// Valid only on the leader. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstddef>
#include <map>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/copyset/usage.h"
#include "meta/copyset/usage_tracker.h"
#include "meta/model/records.h"
#include "meta/model/txn.h"
#include "server/metaserver/replica/proposal_queue.h"
#include "server/metaserver/replica/repair_lock_table.h"

namespace curvefs::metaserver {

class FileSystemTable {
 public:
  // `default_fs` is the file system that the copyset was created for. All arguments must outlive the table.
  FileSystemTable(const meta::FsContext& default_fs, const ProposalQueue& proposals,
                  RepairLockTable& repair_locks, const Clock& clock)
      : default_fs_(default_fs), proposals_(proposals), repair_locks_(repair_locks), clock_(clock) {}

  static meta::FsContext MakeContext(const meta::SuperBlock& super);

  // Called on election, after the repair locks are loaded, and on loss of leadership.
  Status BecomeLeader();
  void StepDown();
  // Rereads the super blocks from the applied state and retains the usage counters. Invalidates all
  // references and pointers that other methods have returned.
  Status Reload();

  FsId default_fs() const { return default_fs_.fs; }
  bool Contains(FsId fs) const { return file_systems_.contains(fs); }
  std::vector<FsId> List() const;
  // If `fs` is neither known nor the default one, the result has the id 0.
  const meta::FsContext& ContextOf(FsId fs) const;

  // Returns the usage tracker, or null if the usage of the file system is not being tracked.
  UsageTracker* FindTracker(FsId fs);
  // Like FindTracker, but starts tracking if that is possible.
  UsageTracker* Track(FsId fs);
  // Discards the counters of a tracked file system and counts again.
  void RestartTracking(FsId fs);
  // The holder of a repair lock does not update the counters, so call this when it is released.
  void RecountAfterRepair(FsId fs);
  // Returns true for a fork whose usage nothing has needed yet. RequireCount ends that.
  bool IsCountDeferred(FsId fs) const;
  void RequireCount(FsId fs);
  // Counts the next inodes of one file system whose count is incomplete.
  void ContinueCounting(size_t max_inodes = kLargeCountSlice);

  // Returns the counters, and starts tracking if necessary. Fails with kUnavailable until the count is
  // complete. The counters include uncommitted mutations, so call this inside a mutation, whose reply waits
  // for them to commit. The pointer is valid until the next call.
  Result<const UsageTree*> GetUsage(FsId fs);
  // Recounts the file system and returns the directories whose counters were wrong. With `repair`, it also
  // corrects them. Fails with kUnavailable until the recount is complete; the caller must keep retrying, or
  // the recount is abandoned.
  Result<std::vector<InodeId>> CheckUsage(FsId fs, bool repair);

  // Starts tracking before a quota is set, and returns the current super block.
  Result<meta::SuperBlock> PrepareQuotaChange(FsId fs);
  // Records a committed quota change. `super` is the result of WriteQuota.
  void CommitQuotaChange(FsId fs, InodeId dir, const meta::Quota& quota, const meta::SuperBlock& super);

 private:
  static constexpr size_t kLargeCountSlice = 50'000;  // Takes about 50 ms.

  struct FileSystem {
    meta::SuperBlock super;
    meta::FsContext context;
    UsageTracker usage;
    SteadyTime recount_polled_at{};
    bool count_deferred = false;
  };

  Result<FileSystem*> FindOrReload(FsId fs);
  Status StartTracking(FileSystem* fs);

  const meta::FsContext& default_fs_;
  const ProposalQueue& proposals_;
  RepairLockTable& repair_locks_;
  const Clock& clock_;
  std::map<FsId, FileSystem> file_systems_;
};

}  // namespace curvefs::metaserver
