// Group is the interface through which a state machine uses its replica of a Raft group: it proposes entries,
// performs linearizable reads, and changes the membership.
//
// A Host (host.h) creates and owns the groups. Nothing here is thread-safe. All calls must be made on the
// host's event loop, and all callbacks run there.
#pragma once

#include <cstdint>
#include <functional>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "server/raft/types.h"

namespace curvefs::raft {

// Configures the leader lease, which lets the leader serve reads without contacting a quorum. All replicas of
// a group must use the same values. See docs/design/metadata.md.
struct LeaseOptions {
  const Clock* clock = nullptr;  // Null disables the lease, so that every read needs a quorum.
  Duration tick{};               // The minimum interval between calls of Host::Tick, by `clock`.
  double max_drift = 0.05;       // The largest relative error in the rate of any replica's clock.
};

// Configures how the leader sends a Raft checkpoint to a replica.
struct TransferOptions {
  size_t chunk_bytes = 256 << 10;   // At most kMaxChunk.
  uint32_t retry_ticks = 5;         // A chunk without a reply is resent after this long.
  uint32_t timeout_ticks = 100;     // A transfer without progress fails after this long.
  uint32_t backoff_ticks = 100;     // The delay before the next attempt if the receiver refused.
  uint32_t install_ticks = 10'000;  // How long the log is retained for a replica that is installing.
  // The log is retained for a replica only while it is at most this much larger than the bytes sent.
  uint64_t retain_bytes = 256 << 20;
};

// Options for all groups of a host. A tick is one call of Host::Tick.
struct GroupOptions {
  uint32_t election_ticks = 10;  // The election timeout is between this and twice this.
  uint32_t heartbeat_ticks = 1;
  uint64_t max_append_bytes = 512 << 10;  // Limits the entries in one append message.
  uint32_t max_inflight = 32;             // Limits the unacknowledged appends to one follower.
  size_t max_proposed_bytes = 16 << 20;   // Limits the proposals in flight. More are rejected.
  size_t max_reads = 10'000;              // Limits the waiting reads. More are rejected.
  size_t max_pending_bytes = 32 << 20;    // Limits received entries that are not durable yet.
  // A new Raft checkpoint is taken once this many entries or bytes were applied since the last one.
  uint64_t checkpoint_entries = 100'000;
  uint64_t checkpoint_bytes = 64 << 20;
  // Both limit the entries that are retained before a checkpoint, for followers that lag.
  uint64_t keep_entries = 1'000;
  uint64_t keep_bytes = 8 << 20;
  uint64_t promote_lag = 1'000;  // A learner that lags by more entries cannot be promoted.
  TransferOptions transfer;
  LeaseOptions lease;
};

struct GroupStatus {
  ReplicaId self, leader;  // `leader` is zero if the leader is unknown.
  bool leads = false;      // See Group::leads.
  Term term = 0;
  // The log holds the entries [first, last]. `checkpoint` is the index of the newest Raft checkpoint.
  Index commit = 0, applied = 0, first = 0, last = 0, checkpoint = 0;
  Members members;       // As of `applied`.
  bool removed = false;  // The replica is no longer a member and is inactive.
  Status failure;        // If not ok, the replica has stopped for this reason.
  size_t proposals = 0, reads = 0, sending_checkpoints = 0;  // Currently in flight.
  // Totals since the group was opened: reads served under the lease, and ReadIndex rounds started.
  uint64_t lease_reads = 0, read_rounds = 0;
  bool quiescent = false;  // See quiescence.h.
};

// The longest lease that a leader may grant to a client. No other replica can become the leader before it
// ends, even if this one crashes or the membership changes. Both fields are zero if no lease can be granted.
struct LeaseGrant {
  SteadyTime until{};  // The end of the lease on the leader's clock.
  // The length on the client's clock, allowing for drift, counted from any moment before the grant.
  Duration duration{};
};

class Group {
 public:
  // Receives the result of a proposal:
  //   an index    The entry is committed at this index and applied on this replica.
  //   kNotLeader  The entry will never be committed. The caller may retry at the leader.
  //   kTimedOut   Leadership was lost, and the entry may or may not be committed.
  using Proposed = std::function<void(Result<Index>)>;

  virtual ~Group() = default;

  // Proposes `payload`, which must not be empty. On success, `done` runs exactly once, after this call has
  // returned. On failure nothing is proposed and `done` never runs. The errors are kNotLeader, kUnavailable
  // (max_proposed_bytes is reached) and kTooBig (larger than kMaxEntryBytes).
  //
  // A proposal may depend on earlier ones. Therefore, if `done` reports that a proposal was dropped, all
  // proposals made between that proposal and the report are dropped too.
  virtual Status Propose(Payload payload, Proposed done) = 0;

  // Calls `done` once this replica has applied every entry that was committed before this call. Reads of the
  // state machine inside the callback are linearizable. `done` gets kNotLeader, or kUnavailable if max_reads
  // are already waiting.
  virtual void Read(std::function<void(Status)> done) = 0;

  // Proposes a membership change. Besides the results of Propose, `done` can get:
  //   kBusy     Another change is in progress, or the learner to promote has not caught up.
  //   kInvalid  The change does not apply to the current members, or it removes the leader.
  virtual void ChangeMembers(const MemberChange& change, Proposed done) = 0;

  // Starts a leadership transfer, which first waits for all granted leases to expire. The result is visible
  // in status(). Returns kNotLeader, or kInvalid if `to` is not a voter.
  virtual Status TransferLeadership(ReplicaId to) = 0;

  // Returns the longest lease that may be granted to a client now. None may be granted without a valid leader
  // lease or during a leadership transfer. See docs/design/coherence.md.
  virtual LeaseGrant GrantableLease() const = 0;
  // Records that a client holds a lease until `until`. Leadership is not transferred before then.
  virtual void RecordGrant(SteadyTime until) = 0;

  // Starts an election now, unless the current leader may still hold its lease.
  virtual void Campaign() = 0;

  // Ends quiescence. Requests do this automatically. Call it when a client is searching for the leader,
  // because the group may have lost its leader without noticing.
  virtual void Wake() = 0;

  // Takes a Raft checkpoint as soon as possible, unless nothing was applied since the last one.
  virtual void CheckpointNow() = 0;

  virtual GroupStatus status() const = 0;
  virtual GroupId id() const = 0;
  // The membership as of the applied index.
  virtual const Members& members() const = 0;
  // True if this replica is the leader and has applied all entries of earlier terms, so that it can serve
  // requests.
  virtual bool leads() const = 0;
};

}  // namespace curvefs::raft
