#include "server/raft/outgoing_snapshots.h"

#include <algorithm>
#include <utility>

#include "common/base/log.h"

namespace curvefs::raft {

void OutgoingSnapshots::Start(const MessageHead& message) {
  const ReplicaId to = message.to;
  senders_.erase(to);
  if (auto it = backoff_until_tick_.find(to); it != backoff_until_tick_.end()) {
    if (state_.ticks < it->second) return ReportFailure(to);
    backoff_until_tick_.erase(it);
  }
  auto reader = machine_.OpenSnapshot();
  if (!reader || (*reader)->meta().index < message.snapshot.index ||
      !(*reader)->meta().members.Contains(to)) {
    const bool being_written = !reader && reader.error().code() == Code::kBusy;
    if (!reader && !being_written) {
      LogWarning("failed to open the Raft snapshot for a follower; taking a new one",
                 {{"copyset", state_.group}, {"replica", to}, {"error", reader.error()}});
    }
    if (!being_written) policy_.Request();
    policy_.OnFollowerWaiting();
    return ReportFailure(to);
  }
  policy_.OnTransferStarted();
  auto it = senders_.try_emplace(to, message, state_.group, *std::move(reader), host_.options.transfer).first;
  if (it->second.Send(host_.transport) != SnapshotSender::State::kInProgress) {
    senders_.erase(it);
    ReportFailure(to);
  }
}

void OutgoingSnapshots::Tick() {
  for (auto it = senders_.begin(); it != senders_.end();) {
    if (it->second.Tick(host_.transport) == SnapshotSender::State::kInProgress) {
      ++it;
      continue;
    }
    ReportFailure(it->first);
    it = senders_.erase(it);
  }
}

void OutgoingSnapshots::OnReply(const SnapshotReply& reply) {
  auto it = senders_.find(reply.from);
  if (it == senders_.end()) return;
  const SnapshotSender::State result = it->second.OnReply(reply, host_.transport);
  if (result == SnapshotSender::State::kInProgress) return;
  const bool delivered = result == SnapshotSender::State::kDelivered;
  if (delivered) {
    installs_[reply.from] = {it->second.index(), state_.ticks};
  } else if (reply.failed) {
    backoff_until_tick_[reply.from] = state_.ticks + host_.options.transfer.backoff_ticks;
  }
  host_.engine.ReportSnapshot(state_.group, reply.from, delivered);
  senders_.erase(it);
}

void OutgoingSnapshots::OnAppendReply(const Message& reply) {
  auto it = installs_.find(reply.from);
  if (it != installs_.end() && !reply.reject && reply.index > it->second.index) installs_.erase(it);
}

Index OutgoingSnapshots::LimitCompaction(Index wanted) {
  for (const auto& [replica, sender] : senders_) wanted = std::min(wanted, sender.index());
  std::erase_if(installs_, [&](const auto& install) {
    return state_.ticks - install.second.start_tick > host_.options.transfer.install_ticks;
  });
  for (const auto& [replica, install] : installs_) wanted = std::min(wanted, install.index);
  return wanted;
}

void OutgoingSnapshots::Cancel(ReplicaId replica) {
  senders_.erase(replica);
  installs_.erase(replica);
}

void OutgoingSnapshots::CancelAll() {
  senders_.clear();
  installs_.clear();
  backoff_until_tick_.clear();
}

}  // namespace curvefs::raft
