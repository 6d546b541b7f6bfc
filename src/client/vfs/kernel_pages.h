// KernelPages records which version of one file's data is in the kernel's page cache, on a file system that
// other mounts can modify (see ADR 0027).
//
// The kernel drops a file's pages on open, unless the reply says to keep them, and on an explicit
// invalidation. Every page that it caches afterwards was read at that moment's version or a later one. So
// while the file's version is unchanged, the pages are valid, and they include this mount's dirty data.
//
// Not thread-safe; the mutex of the file's Node guards it.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "client/data/dirty_file.h"
#include "client/vfs/vfs.h"

namespace curvefs::vfs {

class KernelPages {
 public:
  // `saved` is a result of Save(), or 0 if the version of the pages is unknown.
  explicit KernelPages(uint64_t saved = 0);
  // Returns all that matters while the file is not open.
  uint64_t Save() const;

  // Records an open. Returns whether the kernel may keep its cached pages.
  bool Open(const meta::Inode& inode, HandleId handle);
  // Records a request on `handle`, which proves that the kernel has processed the reply to its open.
  void ConfirmOpen(HandleId handle);
  void Close();

  // The next three functions implement the Vfs functions for StalePages.
  std::optional<StalePages> FindStalePages(const meta::Inode& inode) const;
  bool TruncatedSince(const StalePages& stale) const;
  void NotePagesInvalidated(const StalePages& stale);
  // Records that a reply gives the kernel this length and mtime.
  void NoteAttributes(const meta::Inode& inode);
  // The kernel drops all pages when it sees a new mtime, even one caused by its own writes. While a file with
  // many valid pages is being written, it is cheaper to give a reader the old mtime in an uncacheable reply.
  // Returns that mtime, or nullopt if the true one should be used.
  std::optional<Timestamp> MtimeForReader(const meta::Inode& inode);
  // Call before serving a read.
  void NoteRead(uint64_t bytes);
  // Call after accepting a write(2). The kernel unlocks the pages before it sends the write, so they may have
  // been dropped and read again without it. The range is therefore stale until it is invalidated.
  void NoteWrite(data::Range range, bool appended);
  // Records that the kernel has raised its cached length to at least `end`.
  void NoteGrowth(uint64_t end) { length_ = std::max(length_, end); }
  // The pages already include what this mount has committed, so those versions do not make them stale.
  void NoteOwnVersions(data::VersionRun run);
  // Marks all pages as stale regardless of the version, after a write bypassed them or a change was lost.
  void Invalidate();

  uint64_t length() const { return length_; }  // The file length that the kernel has cached.
  bool was_read() const {
    return ever_fetched_;
  }  // The kernel has read from the file while it has been open.

 private:
  static constexpr int kFetchedBits = 14;
  static constexpr uint64_t kUnknown = ~uint64_t{0};

  uint64_t version_;
  HandleId unconfirmed_open_ = 0;           // The open whose reply may not yet have dropped older pages.
  uint64_t length_ = 0;                     // The newest length sent to the kernel.
  std::optional<uint64_t> length_version_;  // The version of `length_`. If unset, any version is newer.
  uint32_t opens_ = 0, invalidations_ = 0;  // Open handles, and calls to Invalidate().
  Timestamp mtime_;                         // The last mtime sent to the kernel.
  uint32_t fetched_;                        // Pages read since `mtime_` changed.
  uint32_t old_mtime_replies_ = ~0u;        // Replies with the old mtime since the last write.
  bool ever_opened_ = false, ever_fetched_ = false;
  // The number of writes, and its values at the last overwrite and the last invalidation of ranges.
  uint64_t writes_ = 0, last_overwrite_ = 0, dropped_ = 0;
  std::vector<data::Range> written_;  // Written ranges whose pages have not been invalidated yet.
};

}  // namespace curvefs::vfs
