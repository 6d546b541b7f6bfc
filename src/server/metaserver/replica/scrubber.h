// Scrubber verifies that the replicas of a copyset have the same state. See docs/design/cluster.md.
//
// In a pass, the leader proposes log entries that change nothing. Every replica hashes a small slice of its
// state when it applies one, and the next entry has the leader's hash. The hashes are from the same log
// index, so they must be equal, and mutations need not pause. The leader cannot hash its proposed state
// instead, because the records of snapshots appear only when a mutation is applied.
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

struct ScrubSlice {
  std::string begin, end;  // An empty `end` marks the last slice.
  uint64_t digest = 0;
  uint64_t id = 0;  // Identifies the entry at which the slice was hashed.
};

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
  void ApplyRecord(std::string_view encoded);
  void CheckSlice(const ScrubSlice& expected);
  void NoteDifference(std::string_view first_key);

  ProposalQueue& proposals_;
  const Clock& clock_;
  const Duration interval_;

  // On the leader:
  enum class Pass { kNone, kStarting, kRunning } pass_ = Pass::kNone;
  bool in_flight_ = false;
  SteadyTime retry_at_;  // Delays the next pass after one that an unreadable slice has ended.

  // On every replica:
  std::optional<ScrubSlice> hashed_;          // The latest slice, unless it was unreadable.
  std::optional<std::string> next_to_check_;  // Unset unless it has checked all earlier slices of the pass.
  bool pass_differs_ = false, diverged_ = false;
  uint64_t passes_ = 0;
  SteadyTime verified_at_;
};

}  // namespace curvefs::metaserver
