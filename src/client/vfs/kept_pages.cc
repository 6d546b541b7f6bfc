#include "client/vfs/kept_pages.h"

#include <algorithm>
#include <utility>

namespace curvefs::client {

KeptPages::File* KeptPages::Find(InodeId inode) {
  const auto it = files_.find(inode);
  return it == files_.end() ? nullptr : &it->second;
}

bool KeptPages::Open(const meta::Inode& inode, HandleId handle) {
  const MutexLock lock(mu_);
  File& file = files_.try_emplace(inode.id, File{.length = inode.length}).first->second;
  const bool keep = file.version == inode.version && file.dropper == 0;
  if (!keep) file.dropper = handle;
  // Who has it open already would not wait for this open to drop the pages.
  if (++file.opens == 1) file.version = inode.version;
  return keep;
}

void KeptPages::Seen(InodeId inode, HandleId handle) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode); file != nullptr && file->dropper == handle) file->dropper = 0;
}

void KeptPages::Close(InodeId inode) {
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr || file->opens == 0 || --file->opens > 0) return;
  if (!file->written.empty()) file->Spoil();
  file->written.shrink_to_fit();
  file->ever_fetched = false;
}

void KeptPages::Forget(InodeId inode) {
  const MutexLock lock(mu_);
  if (const File* file = Find(inode); file != nullptr && file->opens == 0) files_.erase(inode);
}

std::optional<Vfs::Content> KeptPages::Newer(const meta::Inode& inode) {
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
  }
  if (inode.version > file->length_version && inode.length < file->length) content.cut_from = file->length;
  return content;
}

bool KeptPages::CutSince(const Vfs::Content& content) {
  const MutexLock lock(mu_);
  const File* file = Find(content.inode);
  return file != nullptr && file->length_version > content.version && file->length < content.length;
}

void KeptPages::Reached(const Vfs::Content& content) {
  const MutexLock lock(mu_);
  File* file = Find(content.inode);
  if (file == nullptr) return;
  if (content.only.empty() && file->spoiled == content.spoiled) file->version = content.version;
  if (content.only.empty()) file->fetched = 0;
  const auto since =
      static_cast<ptrdiff_t>(std::min<uint64_t>(file->writes - content.writes, file->written.size()));
  file->written.erase(file->written.begin(), file->written.end() - since);
  if (content.length <= file->length) return;
  file->length = content.length;
  file->length_version = content.version;
}

void KeptPages::Told(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  File* file = Find(inode.id);
  if (file == nullptr || inode.version < file->length_version) return;
  file->length = inode.length;
  file->length_version = inode.version;
  if (std::exchange(file->mtime, inode.mtime) != inode.mtime) file->fetched = 0;
}

// Each read costs a request meanwhile: until that has cost about as much as fetching all again would.
std::optional<Timestamp> KeptPages::TimeForReader(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  File* file = Find(inode.id);
  if (file == nullptr || file->mtime == inode.mtime || file->asked >= file->fetched) return std::nullopt;
  ++file->asked;
  return file->mtime;
}

void KeptPages::Fetched(InodeId inode, uint64_t bytes) {
  constexpr uint64_t kPage = 4096, kMost = 10'000;
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr) return;
  file->ever_fetched = true;
  file->fetched = static_cast<uint32_t>(std::min(kMost, file->fetched + bytes / kPage));
}

void KeptPages::Wrote(InodeId inode, data::Range range) {
  constexpr size_t kMost = 256;
  const MutexLock lock(mu_);
  File* file = Find(inode);
  if (file == nullptr) return;
  file->length = std::max(file->length, range.end);
  file->asked = 0;
  if (!file->ever_fetched) return;
  ++file->writes;
  file->written.push_back(range);
  if (file->written.size() > kMost) file->Spoil();
}

void KeptPages::Grown(InodeId inode, uint64_t end) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode)) file->length = std::max(file->length, end);
}

void KeptPages::Stored(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode.id); file != nullptr && file->version + 1 == inode.version) ++file->version;
}

void KeptPages::Spoil(InodeId inode) {
  const MutexLock lock(mu_);
  if (File* file = Find(inode)) file->Spoil();
}

void KeptPages::NoteLost(uint64_t lost) {
  const MutexLock lock(mu_);
  if (lost <= lost_) return;
  lost_ = lost;
  for (auto& [id, file] : files_) file.Spoil();
}

}  // namespace curvefs::client
