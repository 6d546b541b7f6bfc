#include "vfs/page_cache_tracker.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"

namespace curvefs::vfs {

PageCacheTracker::File* PageCacheTracker::Find(InodeId inode) {
  const auto it = files_.find(inode);
  return it == files_.end() ? nullptr : &it->second;
}

bool PageCacheTracker::Open(const meta::Inode& inode, HandleId handle) {
  const MutexLock lock(mu_);
  File& file = files_.try_emplace(inode.id, File{.length = inode.length, .mtime = inode.mtime}).first->second;
  const bool keep = file.version == inode.version && file.unconfirmed_open == 0;
  if (!keep) file.unconfirmed_open = handle;
  // Readers on existing handles do not wait for this open to drop the pages.
  if (++file.opens == 1) file.version = inode.version;
  return keep;
}

void PageCacheTracker::ConfirmOpen(InodeId inode, HandleId handle) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode); file != nullptr && file->unconfirmed_open == handle)
    file->unconfirmed_open = 0;
}

void PageCacheTracker::Close(InodeId inode) {
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr || file->opens == 0 || --file->opens > 0) return;
  if (!file->written.empty()) file->Invalidate();
  file->written.shrink_to_fit();
  file->ever_fetched = false;
}

void PageCacheTracker::Forget(InodeId inode) {
  const MutexLock lock(mu_);
  if (const File* file = Find(inode); file != nullptr && file->opens == 0) files_.erase(inode);
}

std::optional<Vfs::StalePages> PageCacheTracker::FindStalePages(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  const File* file = Find(inode.id);
  if (file == nullptr || file->opens == 0) return std::nullopt;
  Vfs::StalePages stale{.inode = inode.id,
                        .version = inode.version,
                        .length = inode.length,
                        .invalidations = file->invalidations,
                        .writes = file->writes};
  if (file->version == inode.version) {
    if (file->written.empty()) return std::nullopt;
    stale.ranges = file->written;
    stale.only_appended = file->last_overwrite <= file->dropped;
  }
  if (inode.version > file->length_version && inode.length < file->length)
    stale.truncated_from = file->length;
  return stale;
}

bool PageCacheTracker::TruncatedSince(const Vfs::StalePages& stale) {
  const MutexLock lock(mu_);
  const File* file = Find(stale.inode);
  return file != nullptr && file->length_version > stale.version && file->length < stale.length;
}

void PageCacheTracker::NotePagesInvalidated(const Vfs::StalePages& stale) {
  const MutexLock lock(mu_);
  File* file = Find(stale.inode);
  if (file == nullptr) return;
  if (stale.ranges.empty() && file->invalidations == stale.invalidations) file->version = stale.version;
  if (stale.ranges.empty()) file->fetched = 0;
  file->dropped = std::max(file->dropped, stale.writes);
  const auto since =
      static_cast<ptrdiff_t>(std::min<uint64_t>(file->writes - stale.writes, file->written.size()));
  file->written.erase(file->written.begin(), file->written.end() - since);
  if (stale.length <= file->length) return;
  file->length = stale.length;
  file->length_version = stale.version;
}

void PageCacheTracker::NoteAttributes(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  File* file = Find(inode.id);
  if (file == nullptr || inode.version < file->length_version) return;
  file->length = inode.length;
  file->length_version = inode.version;
  if (std::exchange(file->mtime, inode.mtime) != inode.mtime) file->fetched = 0;
}

// Each such reply costs a request, so stop once they have cost as much as reading the pages again would.
std::optional<Timestamp> PageCacheTracker::MtimeForReader(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  File* file = Find(inode.id);
  if (file == nullptr || file->mtime == inode.mtime || file->old_mtime_replies >= file->fetched)
    return std::nullopt;
  ++file->old_mtime_replies;
  return file->mtime;
}

void PageCacheTracker::NoteRead(InodeId inode, uint64_t bytes) {
  constexpr uint64_t kPage = 4096, kMax = 10'000;
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr) return;
  file->ever_fetched = true;
  file->fetched = static_cast<uint32_t>(std::min(kMax, file->fetched + bytes / kPage));
}

void PageCacheTracker::NoteWrite(InodeId inode, data::Range range, bool appended) {
  constexpr size_t kMax = 256;
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr) return;
  file->length = std::max(file->length, range.end);
  file->old_mtime_replies = 0;
  if (!file->ever_fetched) return;
  ++file->writes;
  if (!appended) file->last_overwrite = file->writes;
  if (file->written.empty() || file->written.back().end != range.begin) file->written.push_back(range);
  file->written.back().end = range.end;
  if (file->written.size() > kMax) file->Invalidate();
}

void PageCacheTracker::NoteGrowth(InodeId inode, uint64_t end) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode)) file->length = std::max(file->length, end);
}

uint64_t PageCacheTracker::Length(InodeId inode) {
  const MutexLock lock(mu_);
  const File* file = Find(inode);
  return file == nullptr ? 0 : file->length;
}

bool PageCacheTracker::WasRead(InodeId inode) {
  const MutexLock lock(mu_);
  const File* file = Find(inode);
  return file != nullptr && file->ever_fetched;
}

void PageCacheTracker::BeginCommit(InodeId inode) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode)) file->storing = true;
}

void PageCacheTracker::EndCommit(InodeId inode, std::optional<uint64_t> version) {
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr) return;
  if (file->version + 1 == version) ++file->version;
  file->storing = false;
  stored_.NotifyAll();
}

void PageCacheTracker::AwaitCommit(InodeId inode) {
  const SteadyTime until = Clock::System().Steady() + std::chrono::milliseconds(20);
  const MutexLock lock(mu_);
  for (const File* file;
       (file = Find(inode)) != nullptr && file->storing && Clock::System().Steady() < until;)
    stored_.WaitUntil(mu_, until);
}

void PageCacheTracker::Invalidate(InodeId inode) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode)) file->Invalidate();
}

void PageCacheTracker::NoteLost(uint64_t lost) {
  const MutexLock lock(mu_);
  if (lost <= lost_) return;
  lost_ = lost;
  for (auto& [id, file] : files_) file.Invalidate();
}

}  // namespace curvefs::vfs
