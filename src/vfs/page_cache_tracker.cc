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
  const bool keep = file.version == inode.version && file.dropper == 0;
  if (!keep) file.dropper = handle;
  // Who has it open already would not wait for this open to drop the pages.
  if (++file.opens == 1) file.version = inode.version;
  return keep;
}

void PageCacheTracker::Seen(InodeId inode, HandleId handle) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode); file != nullptr && file->dropper == handle) file->dropper = 0;
}

void PageCacheTracker::Close(InodeId inode) {
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr || file->opens == 0 || --file->opens > 0) return;
  if (!file->written.empty()) file->Spoil();
  file->written.shrink_to_fit();
  file->ever_fetched = false;
}

void PageCacheTracker::Forget(InodeId inode) {
  const MutexLock lock(mu_);
  if (const File* file = Find(inode); file != nullptr && file->opens == 0) files_.erase(inode);
}

std::optional<Vfs::Content> PageCacheTracker::Newer(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  const File* file = Find(inode.id);
  if (file == nullptr || file->opens == 0) return std::nullopt;
  Vfs::Content content{.inode = inode.id,
                       .version = inode.version,
                       .length = inode.length,
                       .spoiled = file->spoiled,
                       .writes = file->writes};
  if (file->version == inode.version) {
    if (file->written.empty()) return std::nullopt;
    content.only = file->written;
    content.only_appended = file->last_overwrite <= file->dropped;
  }
  if (inode.version > file->length_version && inode.length < file->length) content.cut_from = file->length;
  return content;
}

bool PageCacheTracker::CutSince(const Vfs::Content& content) {
  const MutexLock lock(mu_);
  const File* file = Find(content.inode);
  return file != nullptr && file->length_version > content.version && file->length < content.length;
}

void PageCacheTracker::Reached(const Vfs::Content& content) {
  const MutexLock lock(mu_);
  File* file = Find(content.inode);
  if (file == nullptr) return;
  if (content.only.empty() && file->spoiled == content.spoiled) file->version = content.version;
  if (content.only.empty()) file->fetched = 0;
  file->dropped = std::max(file->dropped, content.writes);
  const auto since =
      static_cast<ptrdiff_t>(std::min<uint64_t>(file->writes - content.writes, file->written.size()));
  file->written.erase(file->written.begin(), file->written.end() - since);
  if (content.length <= file->length) return;
  file->length = content.length;
  file->length_version = content.version;
}

void PageCacheTracker::Told(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  File* file = Find(inode.id);
  if (file == nullptr || inode.version < file->length_version) return;
  file->length = inode.length;
  file->length_version = inode.version;
  if (std::exchange(file->mtime, inode.mtime) != inode.mtime) file->fetched = 0;
}

// Each read costs a request meanwhile: until that has cost about as much as fetching all again would.
std::optional<Timestamp> PageCacheTracker::TimeForReader(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  File* file = Find(inode.id);
  if (file == nullptr || file->mtime == inode.mtime || file->asked >= file->fetched) return std::nullopt;
  ++file->asked;
  return file->mtime;
}

void PageCacheTracker::Fetched(InodeId inode, uint64_t bytes) {
  constexpr uint64_t kPage = 4096, kMost = 10'000;
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr) return;
  file->ever_fetched = true;
  file->fetched = static_cast<uint32_t>(std::min(kMost, file->fetched + bytes / kPage));
}

void PageCacheTracker::Wrote(InodeId inode, data::Range range, bool appended) {
  constexpr size_t kMost = 256;
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr) return;
  file->length = std::max(file->length, range.end);
  file->asked = 0;
  if (!file->ever_fetched) return;
  ++file->writes;
  if (!appended) file->last_overwrite = file->writes;
  if (file->written.empty() || file->written.back().end != range.begin) file->written.push_back(range);
  file->written.back().end = range.end;
  if (file->written.size() > kMost) file->Spoil();
}

void PageCacheTracker::Grown(InodeId inode, uint64_t end) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode)) file->length = std::max(file->length, end);
}

uint64_t PageCacheTracker::Length(InodeId inode) {
  const MutexLock lock(mu_);
  const File* file = Find(inode);
  return file == nullptr ? 0 : file->length;
}

bool PageCacheTracker::IsRead(InodeId inode) {
  const MutexLock lock(mu_);
  const File* file = Find(inode);
  return file != nullptr && file->ever_fetched;
}

void PageCacheTracker::Storing(InodeId inode) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode)) file->storing = true;
}

void PageCacheTracker::Stored(InodeId inode, std::optional<uint64_t> version) {
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr) return;
  if (file->version + 1 == version) ++file->version;
  file->storing = false;
  stored_.NotifyAll();
}

void PageCacheTracker::AwaitStored(InodeId inode) {
  const SteadyTime until = Clock::System().Steady() + std::chrono::milliseconds(20);
  const MutexLock lock(mu_);
  for (const File* file;
       (file = Find(inode)) != nullptr && file->storing && Clock::System().Steady() < until;)
    stored_.WaitUntil(mu_, until);
}

void PageCacheTracker::Spoil(InodeId inode) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode)) file->Spoil();
}

void PageCacheTracker::NoteLost(uint64_t lost) {
  const MutexLock lock(mu_);
  if (lost <= lost_) return;
  lost_ = lost;
  for (auto& [id, file] : files_) file.Spoil();
}

}  // namespace curvefs::vfs
