// Scrubber verifies that the replicas of a copyset have the same state. See ADR 0045.
//
// In a pass, the leader hashes its state in small slices, and proposes each hash in a log entry that changes
// nothing. Every replica hashes the same slice when it applies that entry. All replicas are then at the same
// log index, so the hashes must be equal, and mutations need not pause.
//
// Results exist only in memory. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "common/base/clock.h"
#include "server/metaserver/replica/proposal_queue.h"

namespace curvefs::metaserver {

class Scrubber {
 public:
  // The references must outlive the scrubber. The leader starts a pass every `interval`.
  Scrubber(ProposalQueue& proposals, const Clock& clock, Duration interval)
      : proposals_(proposals), clock_(clock), interval_(interval), verified_at_(clock.Steady()) {}

  // Starts a pass unless one is running. Returns kNotLeader on a follower.
  Status StartPass();
  // Starts a pass that is due, and proposes the next slice. Call it every few milliseconds.
  void Tick();
  // Must be called before each batch is applied.
  void BeforeApply(std::string_view batch);

  uint64_t passes() const { return passes_; }  // Complete passes since this replica was opened.
  // The time since the last complete pass, or since the replica was opened.
  Duration age() const { return clock_.Steady() - verified_at_; }
  Duration interval() const { return interval_; }
  // True from a slice that differs from the leader's until the end of a pass without one.
  bool diverged() const { return diverged_; }

 private:
  void CheckSlice(std::string_view encoded);

  ProposalQueue& proposals_;
  const Clock& clock_;
  const Duration interval_;

  // On the leader:
  std::optional<std::string> next_to_propose_;  // The first key of the next slice. Unset between passes.
  bool in_flight_ = false;

  // On every replica:
  std::optional<std::string> next_to_check_;  // Unset unless it has checked all earlier slices of the pass.
  bool pass_differs_ = false, diverged_ = false;
  uint64_t passes_ = 0;
  SteadyTime verified_at_;
};

}  // namespace curvefs::metaserver
