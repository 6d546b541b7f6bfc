// KernelNames tracks which names of a shared file system the kernel has cached, and until when
// (docs/design/coherence.md).
//
// A reply lets the kernel cache a name for as long as the mount's lease on it lasts. Before another mount
// changes the name, the lease is recalled, and the dentry is invalidated before the recall is acknowledged.
// Invalidation needs the lock of the directory, which a process that waits for that very mount may hold. It
// therefore runs on a separate thread. If it takes too long, the dentry and the lease simply expire.
//
// Names that do not change are never invalidated, because that would detach mounts below them and break
// getcwd(2). A recall of a whole directory only makes its dentries expire, or waits for that on a kernel
// before 6.5. Thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "client/fuse/invalidation_log.h"
#include "client/meta/meta_client.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/loop.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

class KernelNames {
 public:
  // After another mount has changed a cached name, the directory's names are not cached for this long.
  static constexpr Duration kContendedTime = std::chrono::seconds(2);

  // Invalidates a dentry in the kernel, and may block. With `expire_only`, the kernel keeps the dentry but
  // looks it up again before its next use.
  using Invalidator = std::function<void(InodeId dir, std::string_view name, bool expire_only)>;

  explicit KernelNames(Invalidator invalidate, const Clock& clock = Clock::System())
      : invalidate_(std::move(invalidate)), clock_(clock) {}

  // Call at the start of a request, before reading anything for its reply.
  uint64_t Begin() const { return invalidations_.Begin(); }
  // Returns how long the kernel may cache the name. `begun` is the request's result of Begin(), and `hold` is
  // the result of KernelCache::NameTtl().
  Duration GrantTtl(uint64_t begun, InodeId dir, std::string_view name, InodeId inode, Duration hold);
  // Returns whether the name may have been recalled since Begin() returned `begun`.
  bool RecalledSince(uint64_t begun, InodeId dir, std::string_view name);
  // Returns the inode of a dentry that the kernel may use without a lookup.
  std::optional<InodeId> FindCached(InodeId dir, std::string_view name);

  // Implements client::AttributeWatcher::names_recalled.
  bool Recall(const client::NameRecall& recall, std::function<void()> done);

  // Call before a rename through this mount, because the kernel moves the dentry together with its timeout.
  // Call it again afterwards, with the inode that has `moved`. Returns whether the dentry is cached.
  bool NoteMove(InodeId dir, std::string_view name, InodeId new_dir, std::string_view new_name,
                InodeId moved = {});
  // Makes the kernel look the name up again soon. Does not wait.
  void Expire(InodeId dir, std::string_view name);

  // Call before the first request if the kernel supports `expire_only`.
  void EnableExpiry() { can_expire_ = true; }
  void Stop() {
    jobs_.Stop();
    expiry_jobs_.Stop();
  }

 private:
  struct Dentry {
    SteadyTime expiry{};
    InodeId inode;
  };
  struct Directory {
    absl::flat_hash_map<std::string, Dentry> dentries;
    SteadyTime last_grant{}, last_expiry{};
    SteadyTime contended_until{};
  };

  void Record(InodeId dir, std::string_view name, Dentry dentry) CURVEFS_REQUIRES(mu_);
  Dentry Find(InodeId dir, std::string_view name) const CURVEFS_REQUIRES(mu_);
  void Prune(SteadyTime now) CURVEFS_REQUIRES(mu_);
  void InvalidateIfCached(InodeId dir, std::string_view name, bool expire_only);

  const Invalidator invalidate_;
  const Clock& clock_;
  Mutex mu_;
  InvalidationLog invalidations_;  // Guarded by `mu_`, except for Begin().
  absl::flat_hash_map<InodeId, Directory> directories_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime last_expiry_ CURVEFS_GUARDED_BY(mu_){};
  size_t names_ CURVEFS_GUARDED_BY(mu_) = 0;
  size_t prune_at_ CURVEFS_GUARDED_BY(mu_) = 4096;  // Expired names are removed at this number.
  std::atomic<bool> can_expire_ = false;
  TaskQueue jobs_, expiry_jobs_;
};

}  // namespace curvefs::fuse
