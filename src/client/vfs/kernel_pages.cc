#include "client/vfs/kernel_pages.h"

#include <algorithm>
#include <tuple>
#include <utility>

namespace curvefs::vfs {

// The saved state has the version plus one in its upper bits, so zero stands for kUnknown.
KernelPages::KernelPages(Saved saved)
    : version_((saved.state >> (kFetchedBits + kChangesBits)) - 1),
      max_length_(saved.max_length),
      changes_(saved.state >> kFetchedBits & kMaxChanges),
      length_(saved.may_be_shorter ? 0 : saved.max_length),
      fetched_(saved.state & ((1 << kFetchedBits) - 1)) {}

KernelPages::Saved KernelPages::Save() const {
  const bool known = unconfirmed_open_ == 0 && version_ < kUnknown >> (kFetchedBits + kChangesBits);
  return {((known ? version_ + 1 : 0) << kChangesBits | changes_) << kFetchedBits | (known ? fetched_ : 0),
          max_length_ & INT64_MAX, length_ < max_length_};
}

void KernelPages::Advance(uint64_t version) {
  if (Includes(version)) return;
  if (version_ != kUnknown) changes_ = std::min(changes_ + 1, kMaxChanges);
  version_ = version;
}

bool KernelPages::Open(const meta::Inode& inode, HandleId handle) {
  if (!std::exchange(ever_opened_, true)) {
    length_ = inode.length;
    mtime_ = inode.mtime;
    std::tie(mode_, uid_, gid_) = std::tie(inode.mode, inode.uid, inode.gid);
  }
  ExpectLength(inode.length);
  const bool keep = version_ == inode.version && unconfirmed_open_ == 0;
  if (!keep) unconfirmed_open_ = handle;
  // Readers on existing handles do not wait for this open to drop the pages.
  if (++opens_ == 1) {
    Advance(inode.version);
    version_ = inode.version;
    tails_.SetLength(inode.length);
    tails_.NoteVersion(inode.version);
  }
  return keep;
}

void KernelPages::ForgetLength() {
  Invalidate();
  length_ = 0;
}

bool KernelPages::IsContended(const meta::Inode& inode, Timestamp now) {
  constexpr Duration kQuietTime = std::chrono::seconds(10);
  if (Duration(now.ns - inode.ctime.ns) > kQuietTime) changes_ = 0;
  return changes_ == kMaxChanges;
}

void KernelPages::ConfirmOpen(HandleId handle) {
  if (unconfirmed_open_ == handle) unconfirmed_open_ = 0;
}

void KernelPages::Close() {
  if (opens_ == 0 || --opens_ > 0) return;
  if (!written_.empty()) Invalidate();
  tails_.NoteFilled({0, UINT64_MAX});  // The next open drops the pages if they are stale.
  ever_fetched_ = ever_filled_ = warned_ = warned_of_clearing_ = warned_of_fill_ = false;
  fills_ = std::vector<Fill>();
  if (truncations_ == 0) watched_ = false;  // Otherwise EndTruncation needs it.
}

bool KernelPages::TakeResizeWarning(const StalePages& stale) {
  const bool has_reader = watched_ && (opens_ > 1 || unconfirmed_open_ == 0);
  const bool resized = stale.grows || stale.may_shrink || quiet_until_ != SteadyTime();
  const bool is_own = stale.version <= truncated_version_ ||
                      (truncations_ > 0 && stale.length == truncated_to_ && FollowsOwnChanges(stale.version));
  return has_reader && resized && !is_own && stale.ranges.empty() && !std::exchange(warned_, true);
}

std::optional<StalePages> KernelPages::FindStalePages(const meta::Inode& inode) const {
  if (opens_ == 0 || (version_ == inode.version && written_.empty())) return std::nullopt;
  StalePages stale{.inode = inode.id,
                   .version = inode.version,
                   .length = inode.length,
                   .last_page_at = std::min(tails_.published(), inode.length - 1),
                   .invalidations = invalidations_,
                   .writes = writes_};
  stale.grows = inode.length > length_;
  stale.may_shrink = inode.length < max_length_;
  if (version_ == inode.version) {
    stale.ranges = written_;
    stale.only_appended = last_overwrite_ <= dropped_;
  }
  if (inode.version > length_version_ && inode.length < length_) stale.truncated_from = length_;
  return stale;
}

bool KernelPages::TruncatedSince(const StalePages& stale) const {
  return length_version_ > stale.version && std::max(length_, read_length_) < stale.length;
}

void KernelPages::NotePagesInvalidated(const StalePages& stale) {
  if (stale.writes > writes_) return;  // The file has been closed and opened again since.
  if (stale.ranges.empty() && invalidations_ == stale.invalidations) Advance(stale.version);
  if (stale.ranges.empty()) {
    fetched_ = 0;
    tails_.NotePublished(stale.length);
    tails_.NoteVersion(stale.version);
  }
  dropped_ = std::max(dropped_, stale.writes);
  const auto since = static_cast<ptrdiff_t>(std::min<uint64_t>(writes_ - stale.writes, written_.size()));
  written_.erase(written_.begin(), written_.end() - since);
  if (stale.length <= length_) return;
  length_ = stale.length;
  length_version_ = stale.version;
  read_length_ = 0;
}

// The kernel checks permissions with the attributes that it has applied, so a new mode or owner must not
// wait.
bool KernelPages::GrowsOverStalePages(const meta::Inode& inode) const {
  return opens_ > 0 && version_ != inode.version &&
         (inode.length > length_ || (ever_filled_ && tails_.IsPremature(inode.length))) &&
         std::tie(mode_, uid_, gid_) == std::tie(inode.mode, inode.uid, inode.gid);
}

void KernelPages::ExpectLength(uint64_t length) {
  grew_elsewhere_ |= length > max_length_ && (truncations_ > 0 ? length != truncated_to_ : opens_ > 0);
  max_length_ = std::max(max_length_, length);
  expectations_ += std::exchange(last_expected_, length) != length;
}

bool KernelPages::AwaitsShortRead(const meta::Inode& inode, SteadyTime now) {
  if (!watched_ || inode.length >= max_length_) return false;
  if (std::exchange(shrunk_version_, inode.version) != inode.version) shrunk_at_ = now;
  return now < shrunk_at_ + 2 * kResumeTime;
}

void KernelPages::BeginTruncation(uint64_t length) {
  truncated_to_ = truncations_++ > 0 ? std::min(truncated_to_, length) : length;
  NoteOwnChange();
}

void KernelPages::NoteTruncated(uint64_t length, uint64_t version) {
  if (FollowsOwnChanges(version)) truncated_version_ = version;
  max_length_ = length;
  read_length_ = 0;
  tails_.SetLength(length);
}

bool KernelPages::EndTruncation(SteadyTime now) {
  const bool warns = watched_ && std::exchange(grew_elsewhere_, false);
  if (--truncations_ == 0 && opens_ == 0) watched_ = false;
  truncation_applied_at_ = now + kResumeTime;
  return warns;
}

// The kernel asks for a page that is wholly beyond the end only if its length is too large.
bool KernelPages::RacesWithTruncation(const ShortRead& read) const {
  return read.end + data::PageOrigins::page_bytes() <= read.range.end ||
         (truncations_ > 0 && read.end < read.max_length);
}

bool KernelPages::AdmitShortRead(const ShortRead& read, SteadyTime now) {
  const bool shrunk = read.end < read.max_length;
  if (read.version > length_version_ || (shrunk && read.version == length_version_)) {  // See TruncatedSince.
    if (shrunk && read.end < length_) tails_.NoteLength(length_ = read.end, read.version);
    length_version_ = read.version;
    read_length_ = read.end > read.range.begin ? read.end : 0;
  }
  if (!shrunk) return true;
  // The pages were locked until the refusal, so the kernel has sent this request afterwards.
  const bool is_retry = refused_.begin <= read.range.begin && read.range.begin < refused_.end &&
                        read.end >= refused_end_ && now < quiet_until_ + 4 * kResumeTime;
  const bool disturbed = version_ != read.version || invalidating_ > 0 || now < disturbed_until_;
  quiet_thread_ = now < quiet_until_ && !is_retry && quiet_thread_ != read.thread ? 0 : read.thread;
  quiet_until_ = now + kResumeTime;
  refused_ = disturbed && !is_retry ? read.range : data::Range();
  refused_end_ = read.end;
  if (refused_.size() > 0) return false;
  if (expectations_ == read.expectations || last_expected_ <= read.end) max_length_ = read.end;
  return true;
}

void KernelPages::EndInvalidation(bool spares_reads, SteadyTime now) {
  invalidating_ -= invalidating_ > 0;  // The file may have been idle meanwhile.
  if (!spares_reads) NoteDisturbance(now);
  if (Overshoots(now))
    overshoots_until_ = std::max(overshoots_until_, now + kResumeTime);  // The reply follows.
}

void KernelPages::NoteAttributes(const meta::Inode& inode) {
  ExpectLength(inode.length);
  std::tie(mode_, uid_, gid_) = std::tie(inode.mode, inode.uid, inode.gid);
  if (!ever_opened_) length_ = inode.length;
  if (!ever_opened_ || inode.version < length_version_) return;
  length_ = inode.length;
  length_version_ = inode.version;
  read_length_ = 0;
  tails_.NoteLength(length_, inode.version);
  if (std::exchange(mtime_, inode.mtime) != inode.mtime) fetched_ = 0;
}

// Each such reply costs a request, so stop once they have cost as much as reading the pages again would.
std::optional<Timestamp> KernelPages::MtimeForReader(const meta::Inode& inode) {
  if (mtime_ == inode.mtime || old_mtime_replies_ >= fetched_) return std::nullopt;
  ++old_mtime_replies_;
  return mtime_;
}

void KernelPages::NoteRead(uint64_t bytes, bool fills_pages) {
  constexpr uint64_t kPage = 4096, kMax = 10'000;
  static_assert(kMax < 1 << kFetchedBits);
  ever_fetched_ = true;
  ever_filled_ |= fills_pages;
  fetched_ = static_cast<uint32_t>(std::min(kMax, fetched_ + bytes / kPage));
}

void KernelPages::NoteWrite(data::Range range, bool appended, bool awaits_refresh) {
  constexpr size_t kMax = 256;
  NoteGrowth(range.end, /*published=*/!awaits_refresh);
  if (!awaits_refresh) tails_.NoteWrite(range);
  old_mtime_replies_ = 0;
  if (!ever_fetched_) return;
  ++writes_;
  if (!appended) last_overwrite_ = writes_;
  if (written_.empty() || written_.back().end != range.begin) written_.push_back(range);
  written_.back().end = range.end;
  if (written_.size() > kMax) Invalidate();
}

void KernelPages::NoteFilled(data::Range range, uint32_t thread, SteadyTime now) {
  constexpr size_t kMaxFills = 16;
  tails_.NoteFilled(range);
  if (fills_.size() == kMaxFills) fills_.erase(fills_.begin());
  fills_.push_back({range, thread, now});
}

// The kernel serializes the writes to a file, so a fill before the previous write cannot have raced.
bool KernelPages::TakeRacingFill(data::Range write, uint32_t thread, SteadyTime now) {
  const bool races = std::ranges::any_of(fills_, [&](const Fill& fill) {
    return fill.range.begin < write.end && write.begin < fill.range.end &&
           (thread == 0 || fill.thread != thread) && now < fill.at + 4 * kResumeTime;
  });
  fills_.clear();
  return races;
}

bool KernelPages::NoteWriteback(uint64_t end) {
  if (!tails_.NoteWriteback(end)) return false;
  Invalidate();
  return true;
}

void KernelPages::NoteOwnVersions(data::VersionRun run) {
  if (run.from <= version_ && version_ < run.to) version_ = run.to;
}

void KernelPages::Invalidate() {
  written_.clear();
  version_ = kUnknown;
  length_version_.reset();
  ++invalidations_;
}

}  // namespace curvefs::vfs
