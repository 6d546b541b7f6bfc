// MetadataBudget limits the memory of all metadata that a client caches, whatever the number of copysets.
//
// One half is for the caches that can be emptied at any time: those under leases, and those of snapshots.
// When they exceed it, the ones that have been unchanged for longest are emptied. The other half is for
// delegated records and queued operations, which must be committed first. The copysets that hold delegations
// share it equally. Thread-safe.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <vector>

#include "common/base/mutex.h"

namespace curvefs::client {

class MetadataBudget {
 public:
  explicit MetadataBudget(uint64_t bytes = 256 << 20) : half_bytes_(bytes / 2) {}

  // The part of one cache. Destroy it before the contents of the cache.
  class Account {
   public:
    // `clear` empties the cache. It runs under `mu`, on any thread, and must not use the budget.
    Account(std::shared_ptr<MetadataBudget> budget, Mutex& mu, std::function<void()> clear);
    ~Account();
    Account(const Account&) = delete;

    // Records the size of the cache, which may empty this one and others. The caller must hold `mu`.
    void SetBytes(uint64_t bytes);

   private:
    friend MetadataBudget;
    const std::shared_ptr<MetadataBudget> budget_;
    Mutex& mu_;
    const std::function<void()> clear_;
    std::atomic<uint64_t> bytes_ = 0, changed_at_ = 0;
  };

  // A copyset passes 1 when it gets its first delegation, and -1 when it has returned the last.
  void CountDelegatingCopyset(int change) { delegating_ += change; }
  uint64_t DelegationShareBytes() const {
    return half_bytes_ / static_cast<uint64_t>(std::max(1, delegating_.load()));
  }

 private:
  void Evict(Account& locked);

  const uint64_t half_bytes_;
  std::atomic<uint64_t> cached_bytes_ = 0;  // The sum over all accounts.
  std::atomic<uint64_t> changes_ = 0;
  std::atomic<int> delegating_ = 0;
  Mutex mu_;  // Acquired after the mutex of a cache.
  std::vector<Account*> accounts_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
