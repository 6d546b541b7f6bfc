// Trash: where deleted names go, and how long they stay: /.trash/YYYY-MM-DD-HH/ (UTC), only for the owner of
// the mount and root; where others mount the file system, too, for the owner of its root directory. An hour's
// directory is removed, with all in it, when the hour has been over for the time to keep.
//
// Each partition has a directory of the hour, in itself, so that deleting stays a change of one partition:
// YYYY-MM-DD-HH.2 is partition 2's. All are in the trash at the root of the file system, whatever is mounted.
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
  // `changed` is told of each directory whose entries the trash has changed.
  Trash(client::MetaClient& meta, const Clock& clock, Duration keep, uint32_t uid,
        std::function<void(InodeId)> changed)
      : meta_(meta), clock_(clock), keep_(keep), uid_(uid), changed_(std::move(changed)) {}

  // From now on; 0: deleting deletes, and the trash is a directory like any other.
  void Keep(Duration keep) { keep_ = keep; }
  bool enabled() const { return keep_.load(std::memory_order_relaxed).count() > 0; }
  bool IsName(InodeId parent, std::string_view name) const {
    return name == kTrashName && parent == kRootInode && enabled();
  }
  // Whether the kernel must not rely on the entries of this directory: they change without it.
  bool ChangesByItself(InodeId dir);

  // Runs remove(the directory of the hour; none if there is no trash), which takes a name out of `from`;
  // again if that directory had gone. Where not even it can be made for lack of room, deleting deletes.
  template <typename F>
  auto Remove(InodeId from, F&& remove) -> decltype(remove(InodeId())) {
    if (!enabled()) return remove(InodeId());
    for (bool again = false;; again = true) {
      auto dir = Hour(PartitionOf(from), again);
      if (!dir && IsOutOfSpace(dir.error().code())) return remove(InodeId());
      if (!dir) return Fail(dir.error());
      auto result = remove(*dir);
      if (result) changed_(*dir);
      if (result || again || result.error().code() != Code::kBadHandle) return result;
    }
  }

  // Removes at most `max` names of what is too old. Returns how many it was; `gone` is called for inodes that
  // have lost their last name. Of several mounts one does it at a time; the others remove nothing.
  Result<size_t> Expire(size_t max, const std::function<void(const meta::Inode&)>& gone);

 private:
  struct Hours {
    std::string name;  // of the last one
    InodeId dir;
  };
  using Gone = std::function<void(const meta::Inode&)>;
  Result<InodeId> Hour(PartitionId partition, bool anew);
  Result<InodeId> Directory(InodeId parent, std::string_view name, PartitionId partition);
  Result<InodeId> Make(InodeId parent, std::string_view name, PartitionId partition);
  Result<std::vector<client::MetaClient::Listed>> Due(InodeId top, size_t max);
  Result<size_t> RemoveHours(InodeId top, size_t max, const Gone& gone);
  Result<size_t> Empty(InodeId top, const client::MetaClient::Listed& hour, size_t max, const Gone& gone);

  client::MetaClient& meta_;
  const Clock& clock_;
  std::atomic<Duration> keep_;
  const uint32_t uid_;
  const std::function<void(InodeId)> changed_;
  Mutex mu_;  // not held over calls of meta_
  std::map<PartitionId, Hours> hours_ CURVEFS_GUARDED_BY(mu_);
  // The top and the hours seen; few, and ids are not used again.
  std::set<InodeId> known_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
