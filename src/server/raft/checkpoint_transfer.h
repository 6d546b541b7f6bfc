// The protocol that transfers a Raft checkpoint in chunks. The leader has a CheckpointSender for each
// follower that needs one, and each replica has one CheckpointReceiver. Neither class is thread-safe.
//
// One chunk is in flight at a time. The receiver replies with the offset that it expects next, and the sender
// continues there. A receiver that already has part of the checkpoint therefore resumes, and one that has
// restarted starts over. The sender resends a chunk that gets no reply.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "server/raft/group.h"
#include "server/raft/message.h"
#include "server/raft/seams.h"

namespace curvefs::raft {

static_assert(TransferOptions().chunk_bytes <= kMaxChunk);

class CheckpointSender {
 public:
  enum class State { kInProgress, kDelivered, kFailed };

  // `head` is the engine's kCheckpoint message, which supplies the sender, the receiver and the term.
  CheckpointSender(const MessageHead& head, GroupId group, std::unique_ptr<CheckpointReader> reader,
                   TransferOptions options);

  State Send(Transport& transport);  // Sends the chunk at the current offset. Call it once to start.
  State Tick(Transport& transport);
  State OnReply(const CheckpointReply& reply, Transport& transport);
  Index index() const { return reader_->meta().index; }  // The checkpoint's index.
  uint64_t sent_bytes() const { return offset_; }

 private:
  CheckpointChunk chunk_;  // The fields that all chunks have in common.
  std::unique_ptr<CheckpointReader> reader_;
  TransferOptions options_;
  uint64_t offset_ = 0;
  uint32_t ticks_ = 0, ticks_without_progress_ = 0;
};

class CheckpointReceiver {
 public:
  // Stores a chunk and sends the reply. `applied` is the replica's applied index. Returns true if the chunk
  // completed the checkpoint.
  bool OnChunk(const CheckpointChunk& chunk, Index applied, StateMachine& machine, Transport& transport);

  bool complete() const { return complete_; }
  // The sender, term and metadata of the checkpoint.
  const CheckpointChunk& head() const { return head_; }
  // Returns the complete checkpoint and resets the receiver.
  std::unique_ptr<CheckpointSink> ReleaseSink();
  // Discards what has been received.
  void Reset();

 private:
  CheckpointChunk head_;  // The latest chunk, without its data.
  std::unique_ptr<CheckpointSink> sink_;
  uint64_t received_ = 0;
  bool complete_ = false;
  std::string last_error_;  // The last write error that was logged.
};

}  // namespace curvefs::raft
