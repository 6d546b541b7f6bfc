#include "fuse/kernel_attributes.h"

#include <algorithm>
#include <thread>

namespace curvefs::fuse {
namespace {

// The kernel counts from when whoever asked goes on with the reply, which takes a while on a busy machine,
// and in jiffies, of up to 10 ms, rounded up twice.
constexpr Duration kLate = std::chrono::milliseconds(150);
constexpr Duration kLongest = std::chrono::milliseconds(500);  // each look-up begins it anew
// An inode that the kernel does not have may be in a reply that it has been sent, and is not done with.
constexpr int kLooks = 20;
constexpr Duration kLook = std::chrono::microseconds(50);

}  // namespace

Duration KernelAttributes::Give(uint64_t begun, InodeId inode, Duration hold, bool place) {
  const Duration time = std::min(hold, kLongest) - kLate;
  if (time <= Duration()) return Duration();
  const SteadyTime now = clock_.Steady();
  MutexLock lock(mu_);
  if (all_ > begun || slots_[SlotOf(inode)] > begun) return Duration();
  if (given_.size() + places_.size() >= tidy_at_) {
    for (auto* times : {&given_, &places_})
      std::erase_if(*times, [&](const auto& given) { return given.second < now; });
    tidy_at_ = std::max<size_t>(1024, 2 * (given_.size() + places_.size()));
  }
  SteadyTime& until = given_[inode];
  until = std::max(until, now + time + kLate);
  if (place) places_[inode] = std::max(places_[inode], now + std::min(time, kDirectoryLease) + kLate);
  return time;
}

Duration KernelAttributes::PlacesRelied(std::span<const InodeId> dirs) {
  SteadyTime last{};
  MutexLock lock(mu_);
  for (const InodeId dir : dirs) {
    if (auto it = places_.find(dir); it != places_.end()) last = std::max(last, it->second);
  }
  if (dirs.empty()) {
    for (const auto& [dir, until] : places_) last = std::max(last, until);
  }
  return std::max(last - clock_.Steady(), Duration());
}

void KernelAttributes::Changed(std::span<const InodeId> inodes) {
  std::vector<InodeId> relied_on;
  const SteadyTime now = clock_.Steady();
  {
    MutexLock lock(mu_);
    const uint64_t sequence = sequence_.load(std::memory_order_relaxed) + 1;
    if (inodes.empty()) {
      all_ = sequence;
      for (const auto& [inode, until] : given_) {
        if (until >= now) relied_on.push_back(inode);
      }
      given_.clear();
    }
    for (const InodeId inode : inodes) {
      slots_[SlotOf(inode)] = sequence;
      auto given = given_.find(inode);
      if (given == given_.end()) continue;
      if (given->second >= now) relied_on.push_back(inode);
      given_.erase(given);
    }
    sequence_.store(sequence, std::memory_order_release);
  }
  std::erase_if(relied_on, forget_);
  for (int look = 0; look < kLooks && !relied_on.empty(); ++look) {
    std::this_thread::sleep_for(kLook);
    std::erase_if(relied_on, forget_);
  }
}

}  // namespace curvefs::fuse
