// Trash moves deleted entries to /.trash/YYYY-MM-DD-HH/ (the hour of deletion, in UTC), and removes each
// hour's directory once the retention period has passed since the end of that hour. Only root and one user
// can read the trash: the owner of the mount, or on a shared file system the owner of the root directory.
//
// Each partition holds its own directory for the hour, so that a deletion stays within one partition:
// YYYY-MM-DD-HH.2 belongs to partition 2. The trash is at the root of the file system, even if a subdirectory
// is mounted.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/ids.h"
#include "base/mutex.h"
#include "base/status.h"
#include "client/meta_client.h"
#include "meta/ops/trash.h"

namespace curvefs::vfs {

using meta::kTrashName;

// Thread-safe.
class Trash {
 public:
  // `changed` is called for each directory whose entries the trash modifies.
  Trash(client::MetaClient& meta, const Clock& clock, Duration retention, uint32_t uid,
        std::function<void(InodeId)> changed)
      : meta_(meta), clock_(clock), retention_(retention), uid_(uid), changed_(std::move(changed)) {}

  // Zero disables the trash. Deletions are then permanent, and /.trash is an ordinary directory.
  void SetRetention(Duration retention) { retention_ = retention; }
  bool enabled() const { return retention_.load(std::memory_order_relaxed).count() > 0; }
  bool IsName(InodeId parent, std::string_view name) const {
    return name == kTrashName && parent == kRootInode && enabled();
  }
  // Returns whether `dir` is /.trash or one of its hour directories. Their entries change without requests
  // from the kernel, so it must not cache them.
  bool IsTrashDirectory(InodeId dir);
  // Returns whether the inode is the trash, an hour directory or an entry of one. Reads metadata.
  bool Contains(InodeId inode);

  // Calls `remove(trash_dir)`, which must delete an entry of `from` by moving it to `trash_dir`. Retries once
  // if `trash_dir` no longer exists. `trash_dir` is zero, which makes the deletion permanent, if the trash is
  // disabled or there is no space to create the directory.
  template <typename F>
  auto Remove(InodeId from, F&& remove) -> decltype(remove(InodeId())) {
    if (!enabled()) return remove(InodeId());
    for (bool again = false;; again = true) {
      auto dir = HourDirectory(PartitionOf(from), again);
      if (!dir && IsOutOfSpace(dir.error().code())) return remove(InodeId());
      if (!dir) return Fail(dir.error());
      auto result = remove(*dir);
      if (result) changed_(*dir);
      if (result || again || result.error().code() != Code::kBadHandle) return result;
    }
  }

  // Removes at most `max` expired entries and returns how many it removed. Calls `gone` with the inode of
  // each. If another mount is already expiring the trash, returns 0.
  Result<size_t> Expire(size_t max, const std::function<void(const meta::Inode&)>& gone);

 private:
  struct Hours {
    std::string name;  // The most recent hour directory of a partition.
    InodeId dir;
  };
  using Gone = std::function<void(const meta::Inode&)>;
  Result<InodeId> HourDirectory(PartitionId partition, bool refresh);
  Result<InodeId> EnsureDirectory(InodeId parent, std::string_view name, PartitionId partition);
  Result<InodeId> CreateDirectory(InodeId parent, std::string_view name, PartitionId partition);
  Result<std::vector<meta::DirEntry>> ListExpired(InodeId top, size_t max);
  Result<size_t> RemoveHours(InodeId top, size_t max, const Gone& gone);
  Result<size_t> EmptyDirectory(InodeId top, const meta::DirEntry& hour, size_t max, const Gone& gone);

  client::MetaClient& meta_;
  const Clock& clock_;
  std::atomic<Duration> retention_;
  const uint32_t uid_;
  const std::function<void(InodeId)> changed_;
  Mutex mu_;  // Not held during calls to `meta_`.
  std::map<PartitionId, Hours> hours_ CURVEFS_GUARDED_BY(mu_);
  // /.trash and the hour directories seen so far. The set stays small, and inode ids are never reused.
  std::set<InodeId> known_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
