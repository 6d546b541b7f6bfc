#include "client/trash_resolver.h"

#include "meta/ops/trash.h"

namespace curvefs::client {
namespace {

constexpr Duration kVerifiedFor = std::chrono::seconds(1);
constexpr size_t kMaxVerified = 1000;

}  // namespace

// The result is cached because every deletion modifies `trash_dir`. Reading it takes a read lease, which the
// deletions of other mounts would then have to recall.
bool TrashResolver::IsChildOfTrash(InodeId trash_dir, InodeId trash_root) {
  const SteadyTime now = Clock::System().Steady();
  {
    MutexLock lock(mu_);
    const auto known = verified_until_.find(trash_dir);
    if (known != verified_until_.end() && known->second > now) return true;
  }
  const auto inode = meta_.GetInode(trash_dir);
  if (!inode || inode->parent != trash_root) return false;
  MutexLock lock(mu_);
  if (verified_until_.size() > kMaxVerified) verified_until_.clear();
  verified_until_[trash_dir] = now + kVerifiedFor;
  return true;
}

Result<InodeId> TrashResolver::Resolve(InodeId dir, InodeId trash_dir) {
  const auto trash_root = meta_.Lookup(kRootInode, meta::kTrashName);
  if (!trash_root && trash_root.error().code() != Code::kNotFound) return Fail(trash_root.error());
  if (!trash_root || !IsChildOfTrash(trash_dir, trash_root->id))
    return Fail(Code::kBadHandle, "the trash directory was removed or moved");
  InodeId at = dir;
  for (int i = 0; at && at != kRootInode && i < kMaxAncestorWalk; ++i) {
    if (at == trash_root->id) return InodeId();
    ASSIGN_OR_RETURN(const meta::Inode inode, meta_.GetInode(at));
    at = inode.parent;
  }
  return trash_dir;
}

}  // namespace curvefs::client
