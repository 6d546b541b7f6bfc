// ReadQueue makes reads linearizable. While the leader lease is valid, a read needs no messages. Otherwise it
// waits for a ReadIndex round, in which a quorum confirms that this replica is still the leader (Ongaro's
// thesis, section 6.4).
//
// At most one round is in flight, and all reads that arrive during it share the next one. Each round also
// extends the lease. Not thread-safe.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "server/raft/context.h"
#include "server/raft/leader_lease.h"
#include "server/raft/quiescence.h"

namespace curvefs::raft {

class ReadQueue {
 public:
  using Done = std::function<void(Status)>;

  // All arguments must outlive the queue.
  ReadQueue(HostContext& host, const ReplicaState& state, LeaderLease& lease, Quiescence& quiescence)
      : host_(host), state_(state), lease_(lease), quiescence_(quiescence) {}

  // Queues a read on the leader. `done` never runs inside this call.
  void Add(Done done);
  // Completes the reads that are ready, and starts a round if reads are waiting or the lease needs renewal.
  void Process();
  // Restarts a round that has been in flight for an election timeout.
  void Tick();
  // Takes the confirmations of a Ready whose entries have been applied, and completes the reads that are
  // ready.
  void OnConfirmed(std::span<const ReadState> confirmations);
  // Revokes the lease, because a quorum of the new members has not confirmed it.
  void OnMembersChanged();
  // Removes all reads and returns their callbacks without calling them.
  std::vector<Done> RemoveAll();

  bool idle() const { return !in_flight_ && unsent_.empty() && confirmed_.empty(); }
  size_t size() const { return size_; }
  uint64_t lease_reads() const { return lease_reads_; }
  uint64_t rounds() const { return rounds_; }

 private:
  struct Round {
    std::string context;  // Identifies the round in the engine's ReadState.
    Index index = 0;      // The reads wait until this index is applied. Set on confirmation.
    uint32_t ticks = 0;   // Since the round started.
    SteadyTime started_at{};
    uint64_t member_changes = 0;  // The value of member_changes_ when the round started.
    std::vector<Done> reads;
  };

  void StartRound();
  void CompleteReads();

  HostContext& host_;
  const ReplicaState& state_;
  LeaderLease& lease_;
  Quiescence& quiescence_;

  std::vector<Done> unsent_;  // Waiting for the next round.
  std::optional<Round> in_flight_;
  std::deque<Round> confirmed_;
  size_t size_ = 0;          // The number of reads in all three.
  bool lease_used_ = false;  // A read used the lease since the last round started.
  uint64_t member_changes_ = 0;
  uint64_t lease_reads_ = 0, rounds_ = 0;
};

}  // namespace curvefs::raft
