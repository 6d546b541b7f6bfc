// The interfaces through which a Raft group reaches the outside world: the replicated state machine, the
// network, and the syncing of the log. The simulator provides its own implementations.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <string>

#include "common/base/status.h"
#include "server/raft/message.h"
#include "server/raft/types.h"

namespace curvefs::raft {

// Reads a Raft checkpoint. The contents do not change after it is opened.
class CheckpointReader {
 public:
  virtual ~CheckpointReader() = default;
  virtual const CheckpointMeta& meta() const = 0;
  // Returns `n` bytes at `offset`, or fewer at the end of the checkpoint.
  virtual Result<std::string> Read(uint64_t offset, size_t n) = 0;
};

// Stores an incoming Raft checkpoint. Destroying the sink without passing it to StateMachine::Restore
// discards the data.
class CheckpointSink {
 public:
  virtual ~CheckpointSink() = default;
  virtual Status Append(std::string_view bytes) = 0;
};

// The state that one Raft group replicates. All functions are called on the group's event loop, and they must
// not block for longer than it takes to open a local file. All callbacks must run later on that loop.
class StateMachine {
 public:
  virtual ~StateMachine() = default;

  // The newest durable checkpoint, and the last entry applied in memory. checkpoint().index <= applied().
  // After a restart, the driver applies the log from applied() + 1.
  virtual CheckpointMeta checkpoint() const = 0;
  virtual Index applied() const = 0;

  // Applies consecutive committed entries, starting at applied() + 1. They include empty entries and
  // membership changes. An error stops the group.
  virtual Status Apply(std::span<const Entry> entries) = 0;
  // Reports that the entry just applied has changed the membership.
  virtual void MembersChanged(const Members& members, const MemberChange& change) = 0;
  // Reports a change of Group::leads. When leadership is lost, all waiting proposals and reads have already
  // failed.
  virtual void LeadershipChanged(bool leads, Term term) = 0;

  // Durably saves the current state, or a slightly later one, and passes its metadata to `done`. Entries
  // continue to be applied meanwhile. At most one TakeCheckpoint or Restore is in progress at a time.
  using CheckpointDone = std::function<void(Result<CheckpointMeta>)>;
  virtual void TakeCheckpoint(CheckpointDone done) = 0;
  // Estimates how many bytes TakeCheckpoint would write even if little has changed.
  virtual uint64_t checkpoint_cost_bytes() const { return 0; }
  // Opens the newest checkpoint. May return kBusy while a new one is being written.
  virtual Result<std::unique_ptr<CheckpointReader>> OpenCheckpoint() = 0;
  virtual Result<std::unique_ptr<CheckpointSink>> ReceiveCheckpoint(const CheckpointMeta& meta) = 0;
  using Done = std::function<void(Status)>;
  // Durably replaces the state with the checkpoint in `sink` and calls `done`. After a success, checkpoint()
  // is `meta` and applied() is meta.index. A crash leaves either the old state or the new one.
  virtual void Restore(std::unique_ptr<CheckpointSink> sink, const CheckpointMeta& meta, Done done) = 0;
};

// Sends messages to other replicas without blocking. Messages may be lost, duplicated, delayed or reordered.
// An implementation drops messages when its queues are full.
class Transport {
 public:
  virtual ~Transport() = default;
  virtual void Send(Message message) = 0;  // May wait a few milliseconds if message.allow_batching is set.
  virtual void Send(CheckpointChunk chunk) = 0;  // Must not delay other messages.
  virtual void Send(CheckpointReply reply) = 0;
  // True if the process that hosts the replica has sent any frame within half an election timeout. Quiescent
  // groups rely on this to detect a silent peer. Host::ReportUnreachable reports a peer that has exited or
  // restarted.
  virtual bool IsPeerAlive(GroupId group, ReplicaId replica) const = 0;
};

// Syncs the log store without blocking the event loop.
class LogSyncer {
 public:
  virtual ~LogSyncer() = default;
  // Calls LogStore::Sync and later passes its result to `done` on the loop. Calls never overlap.
  virtual void Sync(std::function<void(Status)> done) = 0;
};

}  // namespace curvefs::raft
