#include "server/raft/checkpoint_transfer.h"

#include <algorithm>
#include <utility>

#include "common/base/log.h"

namespace curvefs::raft {

CheckpointSender::CheckpointSender(const MessageHead& head, GroupId group,
                                   std::unique_ptr<CheckpointReader> reader, TransferOptions options)
    : reader_(std::move(reader)), options_(options) {
  chunk_.group = group;
  chunk_.to = head.to;
  chunk_.from = head.from;
  chunk_.term = head.term;
  chunk_.meta = reader_->meta();
}

CheckpointSender::State CheckpointSender::Send(Transport& transport) {
  // Reading one extra byte shows whether this is the last chunk.
  auto bytes = reader_->Read(offset_, options_.chunk_bytes + 1);
  if (!bytes) {
    LogWarning("failed to read the Raft checkpoint for a follower",
               {{"copyset", chunk_.group}, {"replica", chunk_.to}, {"error", bytes.error()}});
    return State::kFailed;
  }
  CheckpointChunk chunk = chunk_;
  chunk.offset = offset_;
  chunk.last = bytes->size() <= options_.chunk_bytes;
  bytes->resize(std::min(bytes->size(), options_.chunk_bytes));
  chunk.data = *std::move(bytes);
  transport.Send(std::move(chunk));
  ticks_ = 0;
  return State::kInProgress;
}

CheckpointSender::State CheckpointSender::Tick(Transport& transport) {
  if (++ticks_without_progress_ >= options_.timeout_ticks) return State::kFailed;
  return ++ticks_ >= options_.retry_ticks ? Send(transport) : State::kInProgress;
}

CheckpointSender::State CheckpointSender::OnReply(const CheckpointReply& reply, Transport& transport) {
  if (reply.index != index()) return State::kInProgress;  // A reply about an earlier checkpoint.
  if (reply.done) return State::kDelivered;
  if (reply.failed) return State::kFailed;
  if (reply.offset == offset_) return State::kInProgress;  // A duplicate reply.
  if (reply.offset > offset_) ticks_without_progress_ = 0;
  offset_ = reply.offset;
  return Send(transport);
}

bool CheckpointReceiver::OnChunk(const CheckpointChunk& chunk, Index applied, StateMachine& machine,
                                 Transport& transport) {
  CheckpointReply reply{.group = chunk.group, .to = chunk.from, .from = chunk.to, .index = chunk.meta.index};
  const bool same = sink_ && head_.meta == chunk.meta;
  if (chunk.meta.index <= applied || (complete_ && same)) {
    reply.done = true;
    transport.Send(reply);
    return false;
  }
  if (complete_) return false;  // Another checkpoint awaits installation. The sender will retry.
  // Two replicas can encode the same state differently, so also start over when the sender changes.
  if (!same || head_.from != chunk.from) {
    // Ignore a deposed leader, and a delayed chunk of the same leader's older checkpoint. A newer leader's
    // checkpoint is accepted even if its index is lower.
    if (sink_ && !same &&
        (chunk.term < head_.term || (chunk.term == head_.term && chunk.meta.index < head_.meta.index)))
      return false;
    Reset();
    auto sink = machine.ReceiveCheckpoint(chunk.meta);
    if (!sink) {
      LogWarning("failed to start receiving a Raft checkpoint",
                 {{"copyset", chunk.group}, {"error", sink.error()}});
      reply.failed = true;
      transport.Send(reply);
      return false;
    }
    sink_ = *std::move(sink);
  }
  head_ = chunk;
  head_.data.clear();
  if (chunk.offset == received_) {
    if (Status s = sink_->Append(chunk.data); !s.ok()) {
      if (std::exchange(last_error_, s.ToString()) != last_error_)
        LogWarning("failed to store an incoming Raft checkpoint; the leader will resend it",
                   {{"copyset", chunk.group}, {"error", s}});
      Reset();
      reply.failed = true;
      transport.Send(reply);
      return false;
    }
    received_ += chunk.data.size();
    complete_ = chunk.last;
  }
  reply.offset = received_;
  reply.done = complete_;
  transport.Send(reply);
  return complete_;
}

std::unique_ptr<CheckpointSink> CheckpointReceiver::ReleaseSink() {
  std::unique_ptr<CheckpointSink> sink = std::move(sink_);
  Reset();
  return sink;
}

void CheckpointReceiver::Reset() {
  sink_.reset();
  head_ = {};
  received_ = 0;
  complete_ = false;
}

}  // namespace curvefs::raft
