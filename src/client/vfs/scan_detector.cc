#include "client/vfs/scan_detector.h"

#include <sys/stat.h>

#include <algorithm>
#include <utility>

namespace curvefs::vfs {

void ScanDetector::NoteRead(const meta::Inode& file) {
  RelockableMutexLock lock(mu_);
  if (std::exchange(dir_, file.parent) != file.parent) files_ = {};
  if (files_.back() == file.id) return;
  std::shift_left(files_.begin(), files_.end(), 1);
  files_.back() = file.id;
  if (!std::exchange(wants_listing_, false) || !files_.front()) return;
  listed_dir_ = dir_;
  listed_at_ = Clock::System().Steady();
  lock.Unlock();
  Positions listed = ListFiles(file.parent);
  lock.Lock();
  if (listed_dir_ == file.parent) positions_ = std::move(listed);
}

// Returns nothing for a very large directory, or after an error.
ScanDetector::Positions ScanDetector::ListFiles(InodeId dir) {
  constexpr uint32_t kPage = 1'000, kMaxEntries = 50'000;
  if (const auto inode = meta_.GetInode(dir); !inode || inode->length > kMaxEntries) return {};
  Positions positions;
  std::vector<std::pair<std::string, InodeId>> names;
  for (uint64_t cookie = meta::kMaxReservedCookie; names.size() <= kMaxEntries;) {
    auto page = meta_.Execute(meta::ReadDirOp{dir, cookie, kPage});
    if (!page) return {};
    for (meta::DirEntry& entry : *page) {
      cookie = entry.cookie;
      if (entry.dentry.type != S_IFREG >> 12) continue;
      positions[entry.dentry.inode].listed = static_cast<int>(names.size());
      names.emplace_back(std::move(entry.name), entry.dentry.inode);
    }
    if (page->size() < kPage) break;
  }
  std::ranges::sort(names);
  for (int i = 0; const auto& [name, inode] : names) positions[inode].by_name = i++;
  return positions;
}

bool ScanDetector::IsScanning() {
  constexpr Duration kMaxListingAge = std::chrono::seconds(30);
  const MutexLock lock(mu_);
  if (!dir_ || !files_.front()) return false;
  wants_listing_ = listed_dir_ != dir_ || Clock::System().Steady() - listed_at_ > kMaxListingAge;
  for (size_t i = 1; i < files_.size(); ++i) {
    const auto before = positions_.find(files_[i - 1]), after = positions_.find(files_[i]);
    if (before == positions_.end() || after == positions_.end()) return false;
    if (after->second.listed != before->second.listed + 1 &&
        after->second.by_name != before->second.by_name + 1)
      return false;
  }
  return true;
}

}  // namespace curvefs::vfs
