#include "client/fuse/kernel_attributes.h"

#include <algorithm>
#include <thread>

namespace curvefs::fuse {
namespace {

// The kernel may not have an inode yet because it is still processing the reply that contains it.
constexpr int kInvalidateRetries = 20;
constexpr Duration kInvalidateRetryDelay = std::chrono::microseconds(50);

}  // namespace

Duration KernelAttributes::GrantTtl(uint64_t begun, InodeId inode, Duration hold) {
  const Duration time = KernelTtl(hold);
  if (time == Duration()) return Duration();
  const SteadyTime now = clock_.Steady();
  MutexLock lock(mu_);
  if (invalidations_.InvalidatedSince(begun, inode)) return Duration();
  if (attr_expiry_.size() >= prune_at_) {
    std::erase_if(attr_expiry_, [&](const auto& given) { return given.second < now; });
    prune_at_ = std::max<size_t>(1024, 2 * attr_expiry_.size());
  }
  SteadyTime& until = attr_expiry_[inode];
  until = std::max(until, now + time + kKernelTtlMargin);
  return time;
}

void KernelAttributes::Invalidate(std::span<const InodeId> inodes) {
  std::vector<InodeId> cached;
  const SteadyTime now = clock_.Steady();
  {
    MutexLock lock(mu_);
    if (inodes.empty()) {
      invalidations_.AddAll();
      for (const auto& [inode, until] : attr_expiry_) {
        if (until >= now) cached.push_back(inode);
      }
      attr_expiry_.clear();
    }
    for (const InodeId inode : inodes) {
      invalidations_.Add(inode);
      auto given = attr_expiry_.find(inode);
      if (given == attr_expiry_.end()) continue;
      if (given->second >= now) cached.push_back(inode);
      attr_expiry_.erase(given);
    }
  }
  std::erase_if(cached, invalidate_);
  for (int retry = 0; retry < kInvalidateRetries && !cached.empty(); ++retry) {
    std::this_thread::sleep_for(kInvalidateRetryDelay);
    std::erase_if(cached, invalidate_);
  }
}

}  // namespace curvefs::fuse
