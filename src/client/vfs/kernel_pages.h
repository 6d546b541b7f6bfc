// KernelPages records which version of one file's data is in the kernel's page cache, on a file system that
// other mounts can modify (see docs/design/coherence.md).
//
// The kernel drops a file's pages on open, unless the reply says to keep them, and on an explicit
// invalidation. Every page that it caches afterwards was read at that moment's version or a later one. So
// while the file's version is unchanged, the pages are valid, and they include this mount's dirty data.
//
// The kernel fills a page with zeros beyond the end of the data that it has read, and shows them if its
// cached length is larger. It lowers that length after a short read, but only if nothing has touched the
// inode since it sent the request. This class therefore also keeps an upper bound of the cached length.
//
// Not thread-safe; the mutex of the file's Node guards it.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "client/data/dirty_file.h"
#include "client/vfs/vfs.h"
#include "client/vfs/zeroed_tails.h"

namespace curvefs::vfs {

class KernelPages {
 public:
  // The time that a process is assumed to need for resuming after a reply, even on a busy machine.
  static constexpr Duration kResumeTime = std::chrono::milliseconds(50);

  // All that matters while the file is not open. All zeros mean that the version of the pages is unknown.
  struct Saved {
    uint64_t state;
    uint64_t max_length : 63;     // See max_length().
    uint64_t may_be_shorter : 1;  // The kernel's length may be below `max_length`.
  };
  explicit KernelPages(Saved saved = {});
  Saved Save() const;

  // Records an open. Returns whether the kernel may keep its cached pages.
  bool Open(const meta::Inode& inode, HandleId handle);
  // Marks the pages as stale, and any length as a growth. Call it after Open if the kernel may have a smaller
  // length than the file.
  void ForgetLength();
  // Records a request on `handle`, which proves that the kernel has processed the reply to its open.
  void ConfirmOpen(HandleId handle);
  void Close();

  // The next three functions implement the Vfs functions for StalePages.
  std::optional<StalePages> FindStalePages(const meta::Inode& inode) const;
  bool TruncatedSince(const StalePages& stale) const;
  void NotePagesInvalidated(const StalePages& stale);
  // Returns whether `stale` was a truncation, but the kernel has since received an older, even smaller
  // length. This happens if a short read was in flight. The kernel would then never ask for the bytes in
  // between.
  bool HasBecomeGrowth(const StalePages& stale) const {
    return stale.truncated_from > 0 && length_ < stale.length && !TruncatedSince(stale);
  }
  bool GrowsOverStalePages(const meta::Inode& inode) const;
  // Returns whether the pages are known to be of this version or of a later one.
  bool Includes(uint64_t version) const { return version_ != kUnknown && version_ >= version; }
  uint64_t min_version() const { return version_ != kUnknown ? version_ : 0; }  // No page is older.
  // Returns whether other mounts keep changing the file. Call it after Open.
  bool IsContended(const meta::Inode& inode, Timestamp now);
  // Returns whether the change can race with a read in a way that only the waits of this class prevent. The
  // mount cannot see whether they have sufficed. The result is true at most once until the last Close.
  bool TakeResizeWarning(const StalePages& stale);
  // Records that a reply gives the kernel this length and mtime.
  void NoteAttributes(const meta::Inode& inode);
  // The kernel drops all pages when it sees a new mtime, even one caused by its own writes. While a file with
  // many valid pages is being written, it is cheaper to give a reader the old mtime in an uncacheable reply.
  // Returns that mtime, or nullopt if the true one should be used.
  std::optional<Timestamp> MtimeForReader(const meta::Inode& inode);
  // Call before serving a read.
  void NoteRead(uint64_t bytes, bool fills_pages = true);
  // Call after accepting a write(2). The kernel unlocks the pages before it sends the write, so they may have
  // been dropped and read again without it. The range is therefore stale until it is invalidated.
  // An append that `awaits_refresh` is not published yet; see ZeroedTails.
  void NoteWrite(data::Range range, bool appended, bool awaits_refresh = false);
  // Call before storing a writeback that ends at `end`. Returns whether the kernel has cleared a part of its
  // page, in which case the pages are now stale.
  bool NoteWriteback(uint64_t end);
  bool TakeClearingWarning() {
    return !std::exchange(warned_of_clearing_, true);
  }  // Once until the last Close.
  // Call before serving a read for the page cache. `thread` is 0 if it is unknown.
  void NoteFilled(data::Range range, uint32_t thread, SteadyTime now);
  // Call after accepting a write(2) through the page cache. Returns whether another thread may have read its
  // pages between the kernel's copy and now, so that they lack the data.
  bool TakeRacingFill(data::Range write, uint32_t thread, SteadyTime now);
  bool TakeRacingFillWarning() {
    return !std::exchange(warned_of_fill_, true);
  }  // Once until the last Close.
  const ZeroedTails& zeroed_tails() const { return tails_; }
  // See KernelCache::BeginExtension.
  void BeginExtension() { tails_.BeginExtension(); }
  void EndExtension() { tails_.EndExtension(length_); }
  // Records that the kernel has raised its cached length to at least `end`.
  void NoteGrowth(uint64_t end, bool published = true) {
    if (published) tails_.NotePublished(end);
    truncation_applied_at_ = {};
    length_ = std::max(length_, end);
    max_length_ = std::max(max_length_, end);
    ExpectLength(end);
  }
  void ExpectLength(uint64_t length);     // It may do so soon.
  void NoteOwnChange() { changes_ = 0; }  // This mount has changed the data without a write.
  // Records that the kernel may read from its pages without a request, until the last Close.
  void NoteWatched() { watched_ = true; }
  // Returns whether an append that the kernel has sent for `offset` may have left it with too small a length.
  bool MisplacesAppend(uint64_t offset) const { return watched_ && max_length_ > offset; }

  // After another mount's truncation, an append can have an offset beyond the end of the file. The kernel
  // raises its length to there some time after the reply, so readers must not start until then.
  void NoteOvershoot(SteadyTime now) { overshoots_until_ = now + 2 * kResumeTime; }
  bool Overshoots(SteadyTime now) const { return now < overshoots_until_; }
  // Returns whether a reader may be about to discover a truncation. The kernel must not cache the attributes
  // then, because their recall would make it ignore the short read.
  bool AwaitsShortRead(const meta::Inode& inode, SteadyTime now);

  // Call around a truncation by this mount. The kernel sets its length some time after the reply, whatever
  // has happened meanwhile, and ignores short reads until then.
  void BeginTruncation(uint64_t length);
  void NoteTruncated(uint64_t length, uint64_t version);  // It has succeeded, and created `version`.
  // Returns whether a reader may have missed a length that another mount had set, and should be warned.
  bool EndTruncation(SteadyTime now);
  // Returns whether the kernel may yet lower its length to less than `length` because of such a truncation.
  bool IsTruncatingBelow(uint64_t length, SteadyTime now) const {
    return truncated_to_ < length && (truncations_ > 0 || now < truncation_applied_at_);
  }

  // A read of `range` for the page cache that has found the end of the file.
  struct ShortRead {
    data::Range range;
    uint64_t end = 0;  // Of the data.
    uint64_t version = 0;
    uint32_t thread = 0;
    uint64_t max_length = 0, expectations = 0;  // The state before the read began.
  };
  void BeginShortRead(ShortRead* read) const {
    read->max_length = max_length_;
    read->expectations = expectations_;
  }
  // Returns whether the read must wait until the kernel has applied any truncation by this mount.
  bool RacesWithTruncation(const ShortRead& read) const;
  // Returns false if the kernel might not lower its length to the end of the data. It accepts the retry.
  bool AdmitShortRead(const ShortRead& read, SteadyTime now);
  // Returns for how long `thread`, which may be 0, must not touch the inode, because the kernel may be
  // processing a short read.
  Duration QuietTime(uint32_t thread, SteadyTime now) const {
    return (thread != 0 && thread == quiet_thread_) ? Duration() : std::max<Duration>(quiet_until_ - now, {});
  }
  bool awaits_retry() const { return refused_.size() > 0; }
  // Call around an invalidation. See KernelCache::EndInvalidation.
  void BeginInvalidation() {
    ++invalidating_;
    refused_ = {};
  }
  void EndInvalidation(bool spares_reads, SteadyTime now);
  void NoteDisturbance(SteadyTime now) { disturbed_until_ = now + kResumeTime; }

  // The pages already include what this mount has committed, so those versions do not make them stale.
  void NoteOwnVersions(data::VersionRun run);
  // Marks all pages as stale regardless of the version, after a write bypassed them or a change was lost.
  void Invalidate();

  uint64_t length() const { return length_; }          // The file length that the kernel has cached.
  uint64_t max_length() const { return max_length_; }  // It is at most this, even if it has ignored a reply.
  // Returns whether the kernel has read from the file while it has been open.
  bool was_read() const { return ever_fetched_; }
  bool was_filled() const { return ever_filled_; }  // One of those reads was for the page cache.

 private:
  static constexpr int kFetchedBits = 14, kChangesBits = 2;
  static constexpr uint32_t kMaxChanges = (1 << kChangesBits) - 1;
  static constexpr uint64_t kUnknown = ~uint64_t{0};

  void Advance(uint64_t version);
  // Returns whether only this mount's truncations lie between the version of the pages and `version`.
  bool FollowsOwnChanges(uint64_t version) const {
    return version_ != kUnknown && version == std::max(version_, truncated_version_) + 1;
  }

  uint64_t version_;
  uint64_t max_length_;
  uint32_t changes_;               // How often the version has changed other than by this mount's commits.
  HandleId unconfirmed_open_ = 0;  // The open whose reply may not yet have dropped older pages.
  uint64_t length_ = 0;            // The newest length sent to the kernel.
  std::optional<uint64_t> length_version_;  // The version of `length_`. If unset, any version is newer.
  uint64_t read_length_ = 0;                // The length of that version if a read has found it, or 0.
  uint32_t opens_ = 0, invalidations_ = 0;  // Open handles, and calls to Invalidate().
  Timestamp mtime_;                         // The last mtime sent to the kernel.
  uint32_t fetched_;                        // Pages read since `mtime_` changed.
  uint32_t old_mtime_replies_ = ~0u;        // Replies with the old mtime since the last write.
  bool ever_opened_ = false, ever_fetched_ = false, ever_filled_ = false, warned_of_clearing_ = false,
       warned_of_fill_ = false;
  // The number of writes, and its values at the last overwrite and the last invalidation of ranges.
  uint64_t writes_ = 0, last_overwrite_ = 0, dropped_ = 0;
  struct Fill {
    data::Range range;
    uint32_t thread;
    SteadyTime at;
  };
  std::vector<Fill> fills_;                // The last few since the last write.
  std::vector<data::Range> written_;       // Written ranges whose pages have not been invalidated yet.
  uint32_t mode_ = 0, uid_ = 0, gid_ = 0;  // The last ones sent to the kernel.
  data::Range refused_;                    // The short read that awaits its retry.
  SteadyTime quiet_until_{}, disturbed_until_{};
  uint32_t invalidating_ = 0, quiet_thread_ = 0;
  uint64_t refused_end_ = 0;  // The end of its data.
  // The last argument of ExpectLength, and how often it has changed.
  uint64_t last_expected_ = 0, expectations_ = 0;
  bool watched_ = false, warned_ = false;
  bool grew_elsewhere_ = false;  // The file has become longer than this mount had made it, while in use.
  uint32_t truncations_ = 0;     // Those in progress.
  uint64_t truncated_to_ = 0;
  uint64_t truncated_version_ = 0;  // That of the last truncation for which FollowsOwnChanges was true.
  SteadyTime truncation_applied_at_{}, overshoots_until_{};
  // The last version that was shorter than `max_length_`, and when it was seen.
  uint64_t shrunk_version_ = 0;
  SteadyTime shrunk_at_{};
  ZeroedTails tails_;
};

}  // namespace curvefs::vfs
