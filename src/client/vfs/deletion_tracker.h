// DeletionTracker describes each deletion for the trash, so that a restore can tell one recursive removal
// from the deletions before it (docs/design/metadata.md).
//
// One "process" here can stand for many callers: threads, or all callers of a user that have no process id in
// the mount's namespace. The open directory handles therefore decide whether a removal is still in progress.
//
// Thread-safe.
#pragma once

#include <atomic>
#include <map>
#include <tuple>
#include <unordered_map>

#include "client/vfs/vfs.h"
#include "common/base/mutex.h"
#include "meta/model/records.h"

namespace curvefs::vfs {

class DeletionTracker {
 public:
  // A retention of zero disables the trash. `clock` must outlive this object.
  DeletionTracker(const Clock& clock, Duration retention) : clock_(clock), retention_(retention) {}
  void SetRetention(Duration retention) { retention_ = retention; }
  Duration retention() const { return retention_.load(std::memory_order_relaxed); }
  // Returns false if none of the orphans of this mount can be in the trash, or restored from it.
  bool has_trashed() const { return has_trashed_; }
  void NoteOrphan(const meta::Inode& inode) {
    if (inode.tombstones > 0) has_trashed_ = true;
  }

  void NoteCreated(const Caller& caller, InodeId dir, std::string_view name);
  // `handle` may be 0. Call EndListing when any handle is closed.
  void NoteListing(const Caller& caller, InodeId dir, HandleId handle);
  void EndListing(HandleId handle);

  // Returns an empty Deletion if the trash is disabled. The times are strictly increasing.
  meta::Deletion Describe(const Caller& caller, InodeId dir, std::string_view name);
  void NoteDeleted(const meta::Deletion& deletion, InodeId dir, const meta::Inode& deleted);
  // Returns a lower bound for the entries that the process of `deletion` has deleted since it listed `dir`.
  uint32_t CountIn(const meta::Deletion& deletion, InodeId dir);

 private:
  // What one process has done in one directory since it listed it. Directory 0 stands for all directories,
  // and the hash of a name for one entry.
  struct Activity {
    Timestamp listed, created;
    uint32_t deleted = 0;
    bool walked = false;  // It has listed the directory, and has since deleted only while that was open.
    SteadyTime walk_deleted_at{};  // For directory 0: its last deletion in an open directory.
  };
  using Listing = std::tuple<uint64_t, InodeId, HandleId>;  // The process, the directory and the handle.
  bool IsRemoving(uint64_t process, HandleId except) CURVEFS_REQUIRES(mu_);
  Activity& ActivityOf(uint64_t process, InodeId dir) CURVEFS_REQUIRES(mu_);
  Timestamp NextTime() CURVEFS_REQUIRES(mu_);

  const Clock& clock_;
  std::atomic<Duration> retention_;
  std::atomic<bool> has_trashed_{false};
  Mutex mu_;
  Timestamp last_ CURVEFS_GUARDED_BY(mu_);
  // When `recent_` is full, it replaces `older_`. The key is the sum of the process and the directory.
  std::unordered_map<uint64_t, Activity> recent_ CURVEFS_GUARDED_BY(mu_), older_ CURVEFS_GUARDED_BY(mu_);
  // The open handles that have been listed. The value is whether the process has deleted entries there since.
  std::map<Listing, bool> listings_ CURVEFS_GUARDED_BY(mu_);
  std::unordered_map<HandleId, Listing> listing_of_ CURVEFS_GUARDED_BY(mu_);
  std::atomic<bool> has_listings_{false};
};

}  // namespace curvefs::vfs
