#include "client/vfs/kernel_pages.h"

#include <algorithm>
#include <utility>

namespace curvefs::vfs {

// The saved form has the version plus one in its upper bits, so zero stands for kUnknown.
KernelPages::KernelPages(uint64_t saved)
    : version_((saved >> kFetchedBits) - 1), fetched_(saved & ((1 << kFetchedBits) - 1)) {}

uint64_t KernelPages::Save() const {
  if (unconfirmed_open_ != 0 || version_ >= kUnknown >> kFetchedBits) return 0;
  return (version_ + 1) << kFetchedBits | fetched_;
}

bool KernelPages::Open(const meta::Inode& inode, HandleId handle) {
  if (!std::exchange(ever_opened_, true)) {
    length_ = inode.length;
    mtime_ = inode.mtime;
  }
  const bool keep = version_ == inode.version && unconfirmed_open_ == 0;
  if (!keep) unconfirmed_open_ = handle;
  // Readers on existing handles do not wait for this open to drop the pages.
  if (++opens_ == 1) version_ = inode.version;
  return keep;
}

void KernelPages::ConfirmOpen(HandleId handle) {
  if (unconfirmed_open_ == handle) unconfirmed_open_ = 0;
}

void KernelPages::Close() {
  if (opens_ == 0 || --opens_ > 0) return;
  if (!written_.empty()) Invalidate();
  ever_fetched_ = false;
}

std::optional<StalePages> KernelPages::FindStalePages(const meta::Inode& inode) const {
  if (opens_ == 0 || (version_ == inode.version && written_.empty())) return std::nullopt;
  StalePages stale{.inode = inode.id,
                   .version = inode.version,
                   .length = inode.length,
                   .invalidations = invalidations_,
                   .writes = writes_};
  if (version_ == inode.version) {
    stale.ranges = written_;
    stale.only_appended = last_overwrite_ <= dropped_;
  }
  if (inode.version > length_version_ && inode.length < length_) stale.truncated_from = length_;
  return stale;
}

bool KernelPages::TruncatedSince(const StalePages& stale) const {
  return length_version_ > stale.version && length_ < stale.length;
}

void KernelPages::NotePagesInvalidated(const StalePages& stale) {
  if (stale.writes > writes_) return;  // The file has been closed and opened again since.
  if (stale.ranges.empty() && invalidations_ == stale.invalidations) version_ = stale.version;
  if (stale.ranges.empty()) fetched_ = 0;
  dropped_ = std::max(dropped_, stale.writes);
  const auto since = static_cast<ptrdiff_t>(std::min<uint64_t>(writes_ - stale.writes, written_.size()));
  written_.erase(written_.begin(), written_.end() - since);
  if (stale.length <= length_) return;
  length_ = stale.length;
  length_version_ = stale.version;
}

void KernelPages::NoteAttributes(const meta::Inode& inode) {
  if (!ever_opened_ || inode.version < length_version_) return;
  length_ = inode.length;
  length_version_ = inode.version;
  if (std::exchange(mtime_, inode.mtime) != inode.mtime) fetched_ = 0;
}

// Each such reply costs a request, so stop once they have cost as much as reading the pages again would.
std::optional<Timestamp> KernelPages::MtimeForReader(const meta::Inode& inode) {
  if (mtime_ == inode.mtime || old_mtime_replies_ >= fetched_) return std::nullopt;
  ++old_mtime_replies_;
  return mtime_;
}

void KernelPages::NoteRead(uint64_t bytes) {
  constexpr uint64_t kPage = 4096, kMax = 10'000;
  static_assert(kMax < 1 << kFetchedBits);
  ever_fetched_ = true;
  fetched_ = static_cast<uint32_t>(std::min(kMax, fetched_ + bytes / kPage));
}

void KernelPages::NoteWrite(data::Range range, bool appended) {
  constexpr size_t kMax = 256;
  NoteGrowth(range.end);
  old_mtime_replies_ = 0;
  if (!ever_fetched_) return;
  ++writes_;
  if (!appended) last_overwrite_ = writes_;
  if (written_.empty() || written_.back().end != range.begin) written_.push_back(range);
  written_.back().end = range.end;
  if (written_.size() > kMax) Invalidate();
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
