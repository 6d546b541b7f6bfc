// DeletionTracker describes each deletion for the trash, so that a restore can tell one recursive removal
// from the deletions before it (ADR 0060). Thread-safe and lock-free.
#pragma once

#include <array>
#include <atomic>
#include <string_view>

#include "meta/records.h"
#include "vfs/vfs.h"

namespace curvefs::vfs {

class DeletionTracker {
 public:
  // A retention of zero disables the trash. `clock` must outlive this object.
  DeletionTracker(const Clock& clock, Duration retention) : clock_(clock), retention_(retention) {}
  void SetRetention(Duration retention) { retention_ = retention; }
  Duration retention() const { return retention_.load(std::memory_order_relaxed); }
  bool has_trashed() const { return retention() > Duration() || last_ns_ != 0; }  // May be a false positive.

  // Record that this mount has created an entry, or has shown it in a listing.
  void NoteCreated(InodeId dir, std::string_view name);
  void NoteListed(InodeId dir, std::string_view name);
  // Returns an empty Deletion if the trash is disabled. The times are strictly increasing.
  meta::Deletion Describe(const Caller& caller, InodeId dir, std::string_view name);

 private:
  const Clock& clock_;
  std::atomic<Duration> retention_;
  std::atomic<int64_t> last_ns_{0};
  // A direct-mapped cache of the hashes of new entries. An evicted entry counts as listed.
  std::array<std::atomic<uint64_t>, 4'096> unlisted_{};
};

}  // namespace curvefs::vfs
