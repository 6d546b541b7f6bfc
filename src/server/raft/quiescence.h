// Quiescence makes an idle Raft group free: its replicas stop ticking and send no heartbeats. Failures are
// detected instead by the keepalives that processes exchange on behalf of all their groups
// (Transport::IsPeerAlive). The idea comes from CockroachDB's quiescent ranges and TiKV's hibernating
// regions.
//
// The leader quiesces when it has been idle for an election timeout and all members are alive and have its
// entire log. It announces this in a final heartbeat, on which each up-to-date follower quiesces too. A
// replica wakes on any request or message. It also wakes when the process of its leader (on the leader, of
// any member) goes silent or restarts.
//
// Safety does not depend on this protocol. A quiescent replica merely ticks slowly, which Raft allows. The
// leader lease stays safe because followers count in ticks how long they withhold their votes, so they only
// wait longer.
//
// The group also stays live if messages are lost. A follower that missed the final heartbeat, or that
// restarted, times out, and its pre-vote wakes the others. A leader that stops or is closed sends a heartbeat
// to wake its followers. If that is lost as well, the next client request wakes them.
//
// Not thread-safe.
#pragma once

#include <cstdint>
#include <span>

#include "server/raft/context.h"

namespace curvefs::raft {

class Quiescence {
 public:
  // Both arguments must outlive this object.
  Quiescence(HostContext& host, const ReplicaState& state) : host_(host), state_(state) {}

  bool quiescent() const { return quiescent_; }
  // Ends quiescence and restarts the idle timer.
  void Wake();
  // Wakes the replica if a peer that it depends on is not alive. Call it on every tick.
  void CheckPeers();
  // Quiesces or wakes the replica, as a message from a peer requires.
  void OnMessage(const Message& message);
  void OnUnreachable(ReplicaId peer);

  // ---- On the leader

  // True once per election timeout without activity. If no work is in progress either, call RequestProgress.
  bool IsCheckDue() const;
  // Requests the followers' progress from the engine, which leads to OnProgress.
  void RequestProgress();
  // Quiesces the group if the progress was requested, no work is in progress (`idle`), and all members are up
  // to date.
  void OnProgress(std::span<const Progress> progress, bool idle);
  // Sends a heartbeat that wakes all followers. Call it when the leader stops.
  void WakeFollowers() { BroadcastHeartbeat(/*quiesce=*/false); }

 private:
  bool IsAlive(ReplicaId replica) const { return host_.transport.IsPeerAlive(state_.group, replica); }
  bool CanQuiesceOn(const Message& message) const;
  void BroadcastHeartbeat(bool quiesce);

  HostContext& host_;
  const ReplicaState& state_;
  bool quiescent_ = false;
  bool progress_requested_ = false;
  uint64_t last_active_tick_ = 0;
};

}  // namespace curvefs::raft
