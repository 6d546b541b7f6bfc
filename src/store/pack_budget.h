// When a cache should fetch a whole pack although only one of its files was requested. See
// docs/design/data.md.
#pragma once

#include <algorithm>
#include <cstdint>

namespace curvefs::store {

// A request to the store costs at least as much as transferring this many bytes. A cache fetches a pack once
// the requests for its files have cost as much as the pack.
inline constexpr uint64_t kMinRequestCost = 64 << 10;

// Limits the packs that a cache fetches before that point. The budget grows while more than two thirds of the
// fetched bytes are read, and shrinks otherwise. All amounts are bytes. Not thread-safe.
class PackBudget {
 public:
  PackBudget(uint64_t initial, uint64_t limit) : balance_(initial), limit_(limit) {}

  // Returns true if the caller may fetch a pack of this size.
  bool TrySpend(uint64_t bytes) {
    if (balance_ < bytes) return false;
    balance_ -= bytes;
    return true;
  }
  void RecordHit(uint64_t bytes) { Earn(bytes + bytes / 2); }
  // Misses pay for an occasional pack, which reveals a change of the access pattern.
  void RecordMiss(uint64_t bytes) { Earn(bytes / 16); }

 private:
  void Earn(uint64_t bytes) { balance_ = std::min(limit_, balance_ + bytes); }

  uint64_t balance_;
  const uint64_t limit_;
};

}  // namespace curvefs::store
