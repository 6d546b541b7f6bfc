#include "client/data/pack_policy.h"

#include <algorithm>

namespace curvefs::data {

void PackPolicy::RecordHit(ObjectId pack, uint64_t bytes) {
  const MutexLock lock(mu_);
  const auto found = unread_.find(pack);
  if (found == unread_.end()) return;
  bytes = std::min(bytes, found->second);
  found->second -= bytes;
  budget_.RecordHit(bytes);
  scan_budget_.RecordHit(bytes);
}

bool PackPolicy::RecordMiss(InodeId inode, const meta::ChunkRecord& r, uint64_t bytes) {
  constexpr size_t kMaxRecentMisses = 64, kMaxFetched = 256;
  constexpr int kMinOtherFiles = 3;
  if (!allows_whole_packs()) return false;
  const bool scans = options_.scans_directory && options_.scans_directory();
  const MutexLock lock(mu_);
  budget_.RecordMiss(bytes);
  if (std::ranges::count(recent_misses_, std::pair(r.object_id, inode)) > 0) return false;
  const auto others = std::ranges::count(recent_misses_, r.object_id, &std::pair<ObjectId, InodeId>::first);
  const bool hot =
      others >= kMinOtherFiles || (others > 0 && (scans || recent_misses_.back().first == r.object_id));
  recent_misses_.emplace_back(r.object_id, inode);
  if (recent_misses_.size() > kMaxRecentMisses) recent_misses_.pop_front();
  if (!hot || !((scans && scan_budget_.TrySpend(r.object_size)) || budget_.TrySpend(r.object_size)))
    return false;
  if (unread_.insert_or_assign(r.object_id, r.object_size).second) fetched_.push_back(r.object_id);
  for (; fetched_.size() > kMaxFetched; fetched_.pop_front()) unread_.erase(fetched_.front());
  return true;
}

}  // namespace curvefs::data
