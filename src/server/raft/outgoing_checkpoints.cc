#include "server/raft/outgoing_checkpoints.h"

#include <algorithm>
#include <utility>

#include "common/base/log.h"

namespace curvefs::raft {

void OutgoingCheckpoints::Start(const MessageHead& message) {
  const ReplicaId to = message.to;
  senders_.erase(to);
  if (auto it = backoff_until_tick_.find(to); it != backoff_until_tick_.end()) {
    if (state_.ticks < it->second) return ReportFailure(to);
    backoff_until_tick_.erase(it);
  }
  auto reader = machine_.OpenCheckpoint();
  if (!reader || (*reader)->meta().index < message.checkpoint.index ||
      !(*reader)->meta().members.Contains(to)) {
    const bool being_written = !reader && reader.error().code() == Code::kBusy;
    if (!reader && !being_written) {
      LogWarning("failed to open the Raft checkpoint for a follower; taking a new one",
                 {{"copyset", state_.group}, {"replica", to}, {"error", reader.error()}});
    }
    if (!being_written) policy_.Request();
    policy_.OnFollowerWaiting();
    return ReportFailure(to);
  }
  policy_.OnTransferStarted();
  auto it = senders_.try_emplace(to, message, state_.group, *std::move(reader), host_.options.transfer).first;
  if (it->second.Send(host_.transport) != CheckpointSender::State::kInProgress) {
    senders_.erase(it);
    ReportFailure(to);
  }
}

void OutgoingCheckpoints::Tick() {
  for (auto it = senders_.begin(); it != senders_.end();) {
    if (it->second.Tick(host_.transport) == CheckpointSender::State::kInProgress) {
      ++it;
      continue;
    }
    ReportFailure(it->first);
    it = senders_.erase(it);
  }
}

void OutgoingCheckpoints::OnReply(const CheckpointReply& reply) {
  auto it = senders_.find(reply.from);
  if (it == senders_.end()) return;
  const CheckpointSender::State result = it->second.OnReply(reply, host_.transport);
  if (result == CheckpointSender::State::kInProgress) return;
  const bool delivered = result == CheckpointSender::State::kDelivered;
  if (delivered) {
    installs_[reply.from] = {it->second.index(), state_.ticks, it->second.sent_bytes()};
  } else if (reply.failed) {
    backoff_until_tick_[reply.from] = state_.ticks + host_.options.transfer.backoff_ticks;
  }
  host_.engine.ReportCheckpoint(state_.group, reply.from, delivered);
  senders_.erase(it);
}

void OutgoingCheckpoints::OnAppendReply(const Message& reply) {
  auto it = installs_.find(reply.from);
  if (it != installs_.end() && !reply.reject && reply.index > it->second.index) installs_.erase(it);
}

void OutgoingCheckpoints::CompactLog() {
  const GroupLogInfo log = *host_.log.Info(state_.group);
  const Index covered = state_.checkpoint.index;
  const Index by_count = covered - std::min(covered, host_.options.keep_entries);
  const Index by_size =
      host_.log.BaseWithin(state_.group, covered, std::min(host_.options.keep_bytes, log.limit_bytes / 4));
  const Index upto = LimitCompaction(std::max(by_count, by_size));
  const std::optional<Term> term = host_.log.TermOf(state_.group, upto);
  // If compaction fails, the log only stays longer than necessary.
  if (upto > log.base.index && term &&
      host_.log.Compact(state_.group, {.index = upto, .term = *term, .members = {}}).ok())
    host_.engine.Compact(state_.group, upto);
}

// Returns the highest index, at most `wanted`, up to which the log may be compacted.
Index OutgoingCheckpoints::LimitCompaction(Index wanted) {
  const auto retain = [&](Index index, uint64_t sent_bytes) {
    const uint64_t max_bytes = sent_bytes + host_.options.transfer.retain_bytes;
    if (index < wanted && host_.log.BaseWithin(state_.group, state_.applied, max_bytes) <= index)
      wanted = index;
  };
  for (const auto& [replica, sender] : senders_) retain(sender.index(), sender.sent_bytes());
  std::erase_if(installs_, [&](const auto& install) {
    return state_.ticks - install.second.start_tick > host_.options.transfer.install_ticks;
  });
  for (const auto& [replica, install] : installs_) retain(install.index, install.sent_bytes);
  return wanted;
}

void OutgoingCheckpoints::Cancel(ReplicaId replica) {
  senders_.erase(replica);
  installs_.erase(replica);
}

void OutgoingCheckpoints::CancelAll() {
  senders_.clear();
  installs_.clear();
  backoff_until_tick_.clear();
}

}  // namespace curvefs::raft
