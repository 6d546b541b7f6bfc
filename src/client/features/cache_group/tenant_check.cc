#include "client/features/cache_group/tenant_check.h"

#include <algorithm>

#include "client/data/object_io.h"
#include "client/meta/walk_tree.h"
#include "common/base/inode_number.h"

namespace curvefs::group {

bool TenantCheck::Allows(const CacheRequest& request, const store::ObjectName& name) {
  // A file in a snapshot can be served while the live file has the same data.
  InodeId file = name.hint.file;
  if (IsMirrorInode(file)) file.value -= kMirrorOffset;
  if (PartitionOf(file).value >= kMirrorPartitions) file = name.inode;
  if (PartitionOf(file).value >= kMirrorPartitions || name.hint.file_offset >= INT64_MAX) return false;
  // Peeking recalls no delegation, so a tenant cannot disturb the writers of other directories.
  const auto inode = meta_.Execute(meta::PeekInodeOp{file});
  if (!inode || !inode->is_file() || !IsInside(inode->parent, request.subdir())) return false;
  const auto records = meta_.GetChunkRecords(file, name.hint.file_offset, 1);
  return records && std::ranges::any_of(*records, [&](const auto& r) { return Covers(r, request, name); });
}

bool TenantCheck::Covers(const meta::ChunkRecord& r, const CacheRequest& request,
                         const store::ObjectName& name) const {
  const auto has = [&](uint64_t offset, uint64_t n) {
    return request.kind() != CacheRequest::READ || request.subdir().empty() ||
           (offset >= r.object_offset && offset + n <= r.object_offset + r.len);
  };
  if (name.foreign)
    return r.foreign == name.foreign->object && r.object_size == name.foreign->object_size &&
           has(name.foreign->offset, name.foreign->size);
  if (!r.in_object() || (r.digest != request.digest() && request.kind() != CacheRequest::CHECK) ||
      data::RefOf(meta_.object_fs(), {}, r).name != name)
    return false;
  return has(0, r.object_size) ||
         (!encoded_ && WantsExactRange(request) && has(request.offset(), request.size()));
}

bool TenantCheck::IsInside(InodeId dir, const std::string& subdir) {
  constexpr Duration kVerdictTime = std::chrono::seconds(5);
  constexpr int kMaxDepth = 256;
  if (subdir.empty()) return true;
  {
    const MutexLock lock(mu_);
    if (const SteadyTime now = Clock::System().Steady(); now >= verdicts_expire_) {
      verdicts_.clear();
      verdicts_expire_ = now + kVerdictTime;
    }
    if (const auto found = verdicts_.find({dir, subdir}); found != verdicts_.end()) return found->second;
  }
  const Result<InodeId> top = fs::ResolveDirectory(meta_, meta_.fs_root(), subdir);
  if (!top) return false;
  InodeId at = dir;
  for (int depth = 0; at && at != *top && at != kRootInode && depth < kMaxDepth; ++depth) {
    const auto inode = meta_.Execute(meta::PeekInodeOp{at});
    if (!inode) return false;
    at = inode->parent;
  }
  const MutexLock lock(mu_);
  return verdicts_[{dir, subdir}] = at == *top;
}

}  // namespace curvefs::group
