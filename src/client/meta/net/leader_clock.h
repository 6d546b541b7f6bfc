// LeaderClock estimates the wall clock of a copyset's leader from the times in its replies. Snapshots,
// backups and the trash use it, so that their order and their expiry do not depend on the clock of a client.
//
// While it runs, the estimate is behind by at most a round trip, and ignores steps of the local wall clock.
// Thread-safe.
#pragma once

#include <atomic>

#include "common/base/clock.h"

namespace curvefs::client {

class LeaderClock final : public Clock {
 public:
  // `local` must outlive this object.
  explicit LeaderClock(const Clock& local) : local_(local) {}

  // Records the time in a reply that has just arrived. Ignores 0, which a server of version 0.1.0 sends.
  void Observe(Timestamp leader_time) {
    if (leader_time.ns > 0) offset_ = Duration(leader_time.ns) - Steady().time_since_epoch();
  }

  // Returns the local time if that agrees with the estimate, because it does not jump at each reply.
  Timestamp Wall() const override {
    constexpr Duration kTolerance = std::chrono::milliseconds(20);
    const Timestamp local = local_.Wall();
    if (offset_.load() == kUnknown) return local;
    const Duration estimate = Steady().time_since_epoch() + offset_.load();
    return std::chrono::abs(estimate - Duration(local.ns)) <= kTolerance ? local
                                                                         : Timestamp{estimate.count()};
  }
  SteadyTime Steady() const override { return local_.Steady(); }

 private:
  static constexpr Duration kUnknown = Duration::min();

  const Clock& local_;
  std::atomic<Duration> offset_ = kUnknown;  // From the steady clock to the leader's time.
};

}  // namespace curvefs::client
