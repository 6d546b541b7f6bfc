// WalkPredictor detects that a program is walking through a tree, and predicts the directories that it will
// need next, so that one request can serve many of them (docs/design/coherence.md).
//
// It remembers the subdirectories of the directories that were fetched. A request for one of them is a step
// of a walk, and each further step doubles the number of predictions. Thread-safe.
#pragma once

#include <algorithm>
#include <chrono>
#include <deque>
#include <span>
#include <utility>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/limits.h"
#include "common/base/mutex.h"

namespace curvefs::client {

class WalkPredictor {
 public:
  // A walk ends after this long without a step, and its directories are forgotten after this long without
  // news.
  static constexpr Duration kMaxPause = std::chrono::seconds(1), kMemory = std::chrono::seconds(5);
  static constexpr size_t kMaxCandidates = 50'000;

  // Adds newly found subdirectories, or predictions that were not served, in the expected order of their use.
  // They precede the older candidates, because most programs walk depth first.
  void AddCandidates(std::span<const InodeId> dirs, SteadyTime now) {
    const MutexLock lock(mu_);
    if (now - std::exchange(added_at_, now) > kMemory) candidates_.clear();
    candidates_.insert(candidates_.begin(), dirs.begin(), dirs.end());
    if (candidates_.size() > kMaxCandidates) candidates_.resize(kMaxCandidates);
  }

  // Call before a request for `dir`. Removes and returns the candidates to request with it, which are at most
  // kMaxPredictedDirectories, distinct, and in the same partition.
  std::vector<InodeId> Predict(InodeId dir, SteadyTime now) {
    const MutexLock lock(mu_);
    auto first = std::ranges::find(candidates_, dir);
    if (first == candidates_.end()) return {};
    const bool continues = now - std::exchange(stepped_at_, now) <= kMaxPause;
    window_ = continues ? std::min(2 * window_, kMaxPredictedDirectories) : 1;
    // The window starts at `dir`, unless too few candidates follow it.
    const auto count = static_cast<ptrdiff_t>(std::min(window_, candidates_.size()));
    first = std::min(first, candidates_.end() - count);
    std::vector<InodeId> next;
    const auto taken = std::ranges::remove_if(first, first + count, [&](InodeId candidate) {
      if (PartitionOf(candidate) != PartitionOf(dir)) return false;
      if (candidate != dir && std::ranges::count(next, candidate) == 0) next.push_back(candidate);
      return true;
    });
    candidates_.erase(taken.begin(), taken.end());
    return next;
  }

 private:
  Mutex mu_;  // A leaf in the lock order.
  std::deque<InodeId> candidates_ CURVEFS_GUARDED_BY(mu_);
  size_t window_ CURVEFS_GUARDED_BY(mu_) = 1;
  SteadyTime added_at_ CURVEFS_GUARDED_BY(mu_){}, stepped_at_ CURVEFS_GUARDED_BY(mu_){};
};

}  // namespace curvefs::client
