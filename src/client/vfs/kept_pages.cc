#include "client/vfs/kept_pages.h"

#include <algorithm>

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
  if (File* file = Find(inode); file != nullptr && file->opens > 0) --file->opens;
}

void KeptPages::Forget(InodeId inode) {
  const MutexLock lock(mu_);
  if (const File* file = Find(inode); file != nullptr && file->opens == 0) files_.erase(inode);
}

std::optional<Vfs::Content> KeptPages::Newer(const meta::Inode& inode) {
  const MutexLock lock(mu_);
  const File* file = Find(inode.id);
  if (file == nullptr || file->opens == 0 || file->version == inode.version) return std::nullopt;
  return Vfs::Content{.inode = inode.id,
                      .version = inode.version,
                      .length = inode.length,
                      .cut = inode.version > file->length_version && inode.length < file->length,
                      .spoiled = file->spoiled};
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
  if (file->spoiled == content.spoiled) file->version = content.version;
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
