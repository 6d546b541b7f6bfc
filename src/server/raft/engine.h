// Engine is the Raft algorithm as a pure state machine, without I/O, clocks or threads. This interface hides
// which library implements it. See docs/design/metadata.md.
//
// An engine holds any number of groups and is used by one thread. Inputs are queued. Run executes them in
// order and returns one Output for each group that had an input:
//
//   engine->Tick(g);
//   engine->Propose(g, handle, size);
//   engine->Run([&](GroupId g, Output& out) { if (out.ready) Process(*out.ready); });
//
// A Ready is a batch of work for the caller, who must persist its state, send its messages, apply its
// committed entries, and then call Advance. A group produces no further Ready until then. All inputs are
// allowed in the meantime, except Step with a checkpoint.
//
// The engine never sees payloads. The caller gives each new entry a handle, which the engine returns in
// Ready::entries and in messages. Once the entry is durable, the engine identifies it by index and term.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "server/raft/types.h"

namespace curvefs::raft {

using Handle = uint64_t;  // Identifies a payload. Never 0, and never reused.

struct EngineEntry {
  Term term = 0;
  Index index = 0;
  EntryKind kind = EntryKind::kData;
  Handle handle = 0;  // 0 if the entry is empty or must be read from the log.
  uint32_t size = 0;  // The payload size in bytes.
};

struct EngineMessage : MessageHead {
  std::vector<EngineEntry> entries;
};

enum class Role : uint8_t { kFollower = 0, kCandidate = 1, kLeader = 2, kPreCandidate = 3 };

struct EngineStatus {
  HardState hard;
  ReplicaId leader;  // Zero if the leader is unknown.
  Role role = Role::kFollower;
};

// The result of a ReadIndex request.
struct ReadState {
  std::string context;  // As passed to ReadIndex.
  Index index = 0;      // The reads may be served once this index is applied.
};

struct Ready {
  bool must_sync = false;                    // `hard` and `entries` must be durable before messages are sent.
  std::optional<HardState> hard;             // Set if it has changed.
  std::optional<CheckpointMeta> checkpoint;  // Replaces the state machine's state and the log.
  std::vector<EngineEntry> entries;          // To append, after truncating the log at their first index.
  std::vector<EngineEntry> committed;        // To apply, after `checkpoint`.
  std::vector<EngineMessage> messages;
  std::vector<ReadState> reads;
};

// The leader's view of one replica.
struct Progress {
  ReplicaId replica;
  Index match = 0;      // The replica's log matches the leader's up to this index.
  bool active = false;  // The replica has replied within the current election timeout.
};

struct Output {
  // If not empty, the engine found a broken invariant and has stopped the group. No other field is set.
  std::string panic;
  EngineStatus status;
  std::vector<Handle> dropped;                    // Proposals that were rejected and will never be committed.
  std::optional<Members> members;                 // Set after ApplyChange.
  std::optional<std::vector<Progress>> progress;  // Set after RequestProgress.
  bool wants_checkpoint = false;  // A follower needs a newer checkpoint than the last one reported.
  std::optional<Ready> ready;
};

// The initial state of a group, recovered from its log and state machine.
struct EngineGroup {
  ReplicaId self;
  // See GroupOptions for the meaning of these four fields.
  uint32_t election_ticks = 10;
  uint32_t heartbeat_ticks = 1;
  uint64_t max_append_bytes = 1 << 20;  // Also limits Ready::committed.
  uint32_t max_inflight = 256;
  HardState hard;
  Index applied = 0;          // At most hard.commit.
  Members members;            // As of `applied`.
  CheckpointMeta checkpoint;  // The state machine's newest checkpoint.
  // The index of the last applied change after `checkpoint` that added or promoted a replica, or 0.
  Index newest_replica = 0;
  CheckpointMeta base;           // The entry before the first one in `log`. Its members are ignored.
  std::vector<EngineEntry> log;  // Consecutive entries. Their handles are ignored.
};

class Engine {
 public:
  virtual ~Engine() = default;

  // ---- Inputs. They are queued until Run, which ignores those for unknown groups.

  // The group must not exist yet.
  virtual void AddGroup(GroupId group, const EngineGroup& state) = 0;
  virtual void RemoveGroup(GroupId group) = 0;
  virtual void Tick(GroupId group) = 0;
  // Delivers a message from a peer. `handles` has one element for each of its entries.
  virtual void Step(GroupId group, const Message& message, std::span<const Handle> handles) = 0;
  // If the engine drops a proposal, it also drops all later ones of the same Run.
  virtual void Propose(GroupId group, Handle handle, uint32_t size) = 0;
  // `size` is that of the encoded change. While an earlier change is unapplied, the engine appends an empty
  // entry instead, and `handle` never appears in Ready::entries.
  virtual void ProposeChange(GroupId group, Handle handle, uint32_t size, const MemberChange& change) = 0;
  // Starts a ReadIndex round. A ReadState with this context follows if a quorum confirms the leadership.
  virtual void ReadIndex(GroupId group, const std::string& context) = 0;
  virtual void Campaign(GroupId group) = 0;
  virtual void TransferLeader(GroupId group, ReplicaId to) = 0;
  virtual void ReportUnreachable(GroupId group, ReplicaId peer) = 0;
  // Reports whether the checkpoint that a kCheckpoint message asked for was delivered.
  virtual void ReportCheckpoint(GroupId group, ReplicaId peer, bool delivered) = 0;
  // Applies a committed membership change. Pass only changes that raft::ApplyChange accepted.
  virtual void ApplyChange(GroupId group, Index index, const MemberChange& change) = 0;
  // Reports a new durable checkpoint of the state machine.
  virtual void OnCheckpointCreated(GroupId group, const CheckpointMeta& meta) = 0;
  // Reports that the log has discarded the entries up to and including `upto`.
  virtual void Compact(GroupId group, Index upto) = 0;
  // Reports that the outstanding Ready has been processed. Only now does the engine count this replica's own
  // vote and its own copy of the Ready's entries.
  virtual void Advance(GroupId group) = 0;
  // Requests Output::progress, which is meaningful only on a leader.
  virtual void RequestProgress(GroupId group) = 0;

  // Executes the queued inputs and calls `sink` once for each group that had any, in the order of their first
  // inputs. `sink` may queue inputs but must not call Run. Returns false if nothing was queued.
  using Sink = std::function<void(GroupId, Output&)>;
  virtual bool Run(const Sink& sink) = 0;
};

}  // namespace curvefs::raft
