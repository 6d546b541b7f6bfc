// PreferredFollowers is the smallest set of followers that forms a quorum with the leader, chosen by which
// ones acknowledged new entries first recently.
//
// The leader sends each entry to these followers immediately, and to the others a few milliseconds later,
// batched with the entries that follow. A sequential workload then uses the CPU and disk of only one of two
// followers for each entry. If a preferred follower slows down, another one acknowledges first and replaces
// it. Not thread-safe.
#pragma once

#include <algorithm>
#include <cstdint>
#include <vector>

#include "server/raft/context.h"

namespace curvefs::raft {

class PreferredFollowers {
 public:
  // `state` must outlive this object.
  explicit PreferredFollowers(const ReplicaState& state) : state_(state) {}

  // True if the set is complete and does not need `replica`.
  bool CanCommitWithout(ReplicaId replica) const { return full() && !Contains(replica); }

  void OnAppendReply(const Message& reply) {
    if (!state_.is_leader || reply.reject || reply.index <= state_.commit) return;
    if (!state_.members.IsVoter(reply.from)) return;
    if (Contains(reply.from)) {
      losses_ = 0;
      return;
    }
    // Another follower can be first by chance, when its batch ends with the newest entry.
    if (full() && ++losses_ < kMaxLosses) return;
    losses_ = 0;
    followers_.insert(followers_.begin(), reply.from);
    if (followers_.size() > needed()) followers_.resize(needed());
  }

  // Chooses again periodically. Otherwise a follower would stay preferred as long as it is slower than the
  // others by less than the batching delay.
  void Tick() {
    if (state_.ticks % kResetTicks == 0) Clear();
  }

  void Remove(ReplicaId replica) { std::erase(followers_, replica); }
  void Clear() { followers_.clear(); }

 private:
  static constexpr uint32_t kMaxLosses = 4;
  static constexpr uint64_t kResetTicks = 16;

  size_t needed() const { return state_.members.voters.size() / 2; }
  bool full() const { return followers_.size() == needed(); }
  bool Contains(ReplicaId id) const { return std::ranges::find(followers_, id) != followers_.end(); }

  const ReplicaState& state_;
  std::vector<ReplicaId> followers_;  // The most recently added one is first.
  uint32_t losses_ = 0;               // Consecutive times that another follower was first.
};

}  // namespace curvefs::raft
