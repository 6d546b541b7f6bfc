#include "client/meta/cluster_calls.h"

#include "common/base/clock.h"

namespace curvefs::client {

Status ClusterCalls::Forget(PartitionId coordinator, const meta::TransactionId& id) {
  constexpr size_t kMaxQueued = 1'000;
  if (const MutexLock lock(mu_); completed_.size() < kMaxQueued) {
    completed_.emplace_back(coordinator, id);
    return {};
  }
  return TransactionCalls::Forget(coordinator, id);
}

void ClusterCalls::SendForgets() {
  std::vector<std::pair<PartitionId, meta::TransactionId>> completed;
  {
    const MutexLock lock(mu_);
    completed.swap(completed_);
  }
  for (const auto& [coordinator, id] : completed) {
    if (!TransactionCalls::Forget(coordinator, id).ok()) return;
  }
}

void ClusterCalls::Pause(int round) {
  SleepFor(Backoff(round));
}

}  // namespace curvefs::client
