// PageCacheTracker records which version of each file's data is in the kernel's page cache, on a file system
// that other mounts can modify (see ADR 0027).
//
// The kernel drops a file's pages on open, unless the reply says to keep them, and on an explicit
// invalidation. Every page that it caches afterwards was read at that moment's version or a later one. So
// while the file's version is unchanged, the pages are valid, and they include this mount's dirty data.
//
// A file is tracked from its first open until the kernel forgets the inode. Thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <cstdint>
#include <optional>
#include <vector>

#include "base/ids.h"
#include "base/mutex.h"
#include "vfs/vfs.h"

namespace curvefs::vfs {

class PageCacheTracker {
 public:
  // Records an open. Returns whether the kernel may keep its cached pages.
  bool Open(const meta::Inode& inode, HandleId handle);
  // Records a request on `handle`, which proves that the kernel has processed the reply to its open.
  void ConfirmOpen(InodeId inode, HandleId handle);
  void Close(InodeId inode);
  void Forget(InodeId inode);

  // The next three functions implement the Vfs functions for StalePages.
  std::optional<Vfs::StalePages> FindStalePages(const meta::Inode& inode);
  bool TruncatedSince(const Vfs::StalePages& stale);
  void NotePagesInvalidated(const Vfs::StalePages& stale);
  // Records that a reply gives the kernel this length and mtime.
  void NoteAttributes(const meta::Inode& inode);
  // The kernel drops all pages when it sees a new mtime, even one caused by its own writes. While a file with
  // many valid pages is being written, it is cheaper to give a reader the old mtime in an uncacheable reply.
  // Returns that mtime, or nullopt if the true one should be used.
  std::optional<Timestamp> MtimeForReader(const meta::Inode& inode);
  // Call before serving a read.
  void NoteRead(InodeId inode, uint64_t bytes);
  // Call after accepting a write(2). The kernel unlocks the pages before it sends the write, so they may have
  // been dropped and read again without it. The range is therefore stale until it is invalidated.
  void NoteWrite(InodeId inode, data::Range range, bool appended);
  // Returns the file length that the kernel has cached.
  uint64_t Length(InodeId inode);
  // Returns whether the kernel has read from the file while it has been open.
  bool WasRead(InodeId inode);
  // Records that the kernel has raised its cached length to at least `end`.
  void NoteGrowth(InodeId inode, uint64_t end);
  // These bracket one commit of this mount's dirty data. `version` is the resulting version, or nullopt if
  // the commit failed.
  void BeginCommit(InodeId inode);
  void EndCommit(InodeId inode, std::optional<uint64_t> version);
  // Waits briefly for a commit in flight, whose version could otherwise be mistaken for another mount's.
  void AwaitCommit(InodeId inode);

  // Marks all pages as stale regardless of the version, after a write bypassed them or dirty data was
  // discarded.
  void Invalidate(InodeId inode);
  // Takes the number of acknowledged mutations that were lost. When it rises, all pages of all files become
  // stale, because version numbers may be reused.
  void NoteLost(uint64_t lost);

 private:
  static constexpr uint64_t kUnknown = ~uint64_t{0} - 1;
  struct File {
    uint64_t version = kUnknown;
    HandleId unconfirmed_open = 0;           // The open whose reply may not yet have dropped older pages.
    uint64_t length = 0;                     // The newest length sent to the kernel.
    std::optional<uint64_t> length_version;  // The version of `length`. If unset, any version is newer.
    uint32_t opens = 0, invalidations = 0;   // Open handles, and calls to Invalidate().
    Timestamp mtime;                         // The last mtime sent to the kernel.
    uint32_t fetched = 0;                    // Pages read since `mtime` changed.
    uint32_t old_mtime_replies = ~0u;        // Replies with the old mtime since the last write.
    bool ever_fetched = false;               // The kernel has read from the file while it has been open.
    bool storing = false;
    // The number of writes, and its values at the last overwrite and the last invalidation of ranges.
    uint64_t writes = 0, last_overwrite = 0, dropped = 0;
    std::vector<data::Range> written;  // Written ranges whose pages have not been invalidated yet.

    void Invalidate() {
      written.clear();
      version = kUnknown;
      length_version.reset();
      ++invalidations;
    }
  };
  File* Find(InodeId inode) CURVEFS_REQUIRES(mu_);

  Mutex mu_;  // No other mutex is acquired while this one is held.
  absl::flat_hash_map<InodeId, File> files_ CURVEFS_GUARDED_BY(mu_);
  CondVar stored_;
  uint64_t lost_ CURVEFS_GUARDED_BY(mu_) = 0;
};

}  // namespace curvefs::vfs
