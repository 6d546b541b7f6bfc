#include "server/raft/quiescence.h"

#include <algorithm>
#include <utility>

#include "common/base/injected_bug.h"

namespace curvefs::raft {

void Quiescence::Wake() {
  quiescent_ = false;
  last_active_tick_ = state_.ticks;
}

void Quiescence::CheckPeers() {
  if (!quiescent_) return;
  auto alive = [&](ReplicaId id) { return id == state_.self || IsAlive(id); };
  const bool all_alive = state_.is_leader ? std::ranges::all_of(state_.members.voters, alive) &&
                                                std::ranges::all_of(state_.members.learners, alive)
                                          : state_.engine.leader && alive(state_.engine.leader);
  if (!all_alive && !InjectedBug("ignore_dead_leader")) Wake();
}

void Quiescence::OnMessage(const Message& message) {
  if (CanQuiesceOn(message)) {
    quiescent_ = true;
  } else if (message.type != MessageType::kHeartbeatReply) {
    Wake();
  }
}

// A follower quiesces only on the request of its current leader, and only if its log ends at the leader's
// commit index.
bool Quiescence::CanQuiesceOn(const Message& message) const {
  return message.type == MessageType::kHeartbeat && message.quiesce && !state_.is_leader &&
         message.term == state_.engine.hard.term && message.from == state_.engine.leader &&
         host_.log.Info(state_.group)->last == message.commit && IsAlive(message.from);
}

void Quiescence::OnUnreachable(ReplicaId peer) {
  if (state_.is_leader || peer == state_.engine.leader) Wake();
}

bool Quiescence::IsCheckDue() const {
  const uint64_t idle_ticks = state_.ticks - last_active_tick_;
  return idle_ticks != 0 && idle_ticks % host_.options.election_ticks == 0;
}

void Quiescence::RequestProgress() {
  progress_requested_ = true;
  host_.engine.RequestProgress(state_.group);
}

void Quiescence::OnProgress(std::span<const Progress> progress, bool idle) {
  if (!std::exchange(progress_requested_, false) || !state_.leads || !idle) return;
  if (state_.ticks - last_active_tick_ < host_.options.election_ticks) return;
  size_t followers = 0;
  for (const Progress& p : progress) {
    if (p.replica == state_.self) continue;
    if (p.match != state_.commit || !IsAlive(p.replica)) return;
    ++followers;
  }
  if (followers + 1 != state_.members.voters.size() + state_.members.learners.size()) return;
  quiescent_ = true;
  BroadcastHeartbeat(/*quiesce=*/true);
}

void Quiescence::BroadcastHeartbeat(bool quiesce) {
  for (ReplicaId id : state_.members.All()) {
    if (id == state_.self) continue;
    Message heartbeat;
    heartbeat.type = MessageType::kHeartbeat;
    heartbeat.group = state_.group;
    heartbeat.to = id;
    heartbeat.from = state_.self;
    heartbeat.term = state_.engine.hard.term;
    // A heartbeat must not carry a commit index beyond the follower's log, and the log is known only when
    // quiescing.
    heartbeat.commit = quiesce ? state_.commit : 0;
    heartbeat.quiesce = quiesce;
    host_.transport.Send(std::move(heartbeat));
  }
}

}  // namespace curvefs::raft
