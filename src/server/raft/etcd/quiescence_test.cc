// Tests of quiescence (quiescence.h) on a single replica. Tests of entire groups are in
// test/integration/raft.
#include "server/raft/etcd/host_fixture_test.h"

namespace curvefs::raft {
namespace {

class QuiescenceTest : public HostTest {
 protected:
  void Ticks(int n) {
    for (int i = 0; i < n; ++i) {
      host->Tick();
      Drain();
    }
  }
  // Makes replica 1 the leader, with both followers up to date.
  Group* LeadWithCurrentFollowers(FakeMachine& machine) {
    transport.alive = {k2, k3};
    Group* group = BecomeLeader(machine);
    Ack(k2, 2);
    Ack(k3, 2);
    return group;
  }
  // Ticks with heartbeat replies, which check-quorum requires.
  void TickWithReplies(int n) {
    for (int i = 0; i < n; ++i) {
      for (const ReplicaId follower : {k2, k3})
        host->Receive(From(follower, MessageType::kHeartbeatReply, 2));
      Ticks(1);
    }
  }
  Group* QuiesceAsLeader(FakeMachine& machine) {
    Group* group = LeadWithCurrentFollowers(machine);
    TickWithReplies(2 * kTimeout);
    EXPECT_TRUE(group->status().quiescent);
    transport.messages.clear();
    return group;
  }
  // Makes replica 1 a quiescent follower of replica 2.
  Group* QuiesceAsFollower(FakeMachine& machine) {
    transport.alive = {k2};
    Group* group = Create(kGroup, machine);
    host->Receive(From(k2, MessageType::kHeartbeat, 2));
    Drain();
    host->Receive(QuiesceHeartbeat());
    Drain();
    EXPECT_TRUE(group->status().quiescent);
    transport.messages.clear();
    return group;
  }
  Message QuiesceHeartbeat() {
    Message beat = From(k2, MessageType::kHeartbeat, 2);
    beat.commit = 1;
    beat.quiesce = true;
    return beat;
  }
  static constexpr int kTimeout = 10;
};

TEST_F(QuiescenceTest, IdleLeaderAnnouncesQuiescenceAndGoesSilent) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = LeadWithCurrentFollowers(machine);
  TickWithReplies(kTimeout - 1);
  EXPECT_FALSE(group->status().quiescent) << "the leader has not been idle long enough";
  TickWithReplies(kTimeout + 1);
  ASSERT_TRUE(group->status().quiescent);
  size_t announcements = 0;
  for (const Message& m : transport.messages) {
    announcements += m.quiesce;
    EXPECT_EQ(m.quiesce ? m.commit : 2u, 2u);
  }
  EXPECT_EQ(announcements, 2u);
  transport.messages.clear();
  Ticks(10 * kTimeout);
  EXPECT_TRUE(transport.messages.empty());
  EXPECT_TRUE(group->leads()) << "check-quorum must not depose a quiescent leader";
}

TEST_F(QuiescenceTest, RequiresAllMembersAliveAndUpToDate) {
  FakeMachine machine(First({k1, k2, k3}));
  transport.alive = {k2, k3};
  Group* group = BecomeLeader(machine);
  Ack(k2, 2);  // k3 has acknowledged nothing.
  TickWithReplies(3 * kTimeout);
  EXPECT_FALSE(group->status().quiescent);
  Ack(k3, 2);
  transport.alive = {k2};
  TickWithReplies(3 * kTimeout);
  EXPECT_FALSE(group->status().quiescent);
  transport.alive = {k2, k3};
  TickWithReplies(3 * kTimeout);
  EXPECT_TRUE(group->status().quiescent);
  transport.alive = {k3};
  Ticks(1);
  EXPECT_FALSE(group->status().quiescent);
  EXPECT_EQ(transport.Count(MessageType::kTimeoutNow), 0u);
}

TEST_F(QuiescenceTest, AnyActivityWakesLeader) {
  using Way = std::function<void(Group*)>;
  const std::vector<std::pair<const char*, Way>> ways = {
      {"a proposal", [](Group* g) { (void)g->Propose(MakePayload("x"), [](Result<Index>) {}); }},
      {"a read", [](Group* g) { g->Read([](Status) {}); }},
      {"a change",
       [](Group* g) {
         g->ChangeMembers({.kind = MemberChange::Kind::kRemove, .replica = k3}, [](Result<Index>) {});
       }},
      {"a transfer", [](Group* g) { (void)g->TransferLeadership(k2); }},
      {"a member's pre-vote", [&](Group*) { host->Receive(From(k3, MessageType::kPreVote, 3)); }},
      {"a member's restart", [&](Group*) { host->ReportUnreachable(kGroup, k3); }},
  };
  for (const auto& [what, way] : ways) {
    FakeMachine machine(First({k1, k2, k3}));
    Group* group = QuiesceAsLeader(machine);
    host->Receive(From(k2, MessageType::kHeartbeatReply, 2));
    Drain();
    EXPECT_TRUE(group->status().quiescent) << "a reply to the last heartbeat must not wake the leader";
    way(group);
    Drain();
    EXPECT_FALSE(group->status().quiescent) << what;
    Ticks(1);
    EXPECT_GT(transport.messages.size(), 0u) << what;
    ASSERT_TRUE(host->Destroy(kGroup).ok());
    Drain();
  }
}

TEST_F(QuiescenceTest, ClosingLeaderWakesFollowers) {
  FakeMachine machine(First({k1, k2, k3}));
  QuiesceAsLeader(machine);
  host->Close(kGroup);
  ASSERT_EQ(transport.messages.size(), 2u);
  for (const Message& m : transport.messages) {
    EXPECT_EQ(m.type, MessageType::kHeartbeat);
    EXPECT_FALSE(m.quiesce);
  }
}

TEST_F(QuiescenceTest, FollowerCampaignsWhenLeaderGoesSilent) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = QuiesceAsFollower(machine);
  Ticks(10 * kTimeout);
  EXPECT_TRUE(transport.messages.empty());
  transport.alive.clear();
  Ticks(2 * kTimeout);
  EXPECT_FALSE(group->status().quiescent);
  EXPECT_EQ(transport.Count(MessageType::kPreVote), 2u);
}

TEST_F(QuiescenceTest, FollowerCampaignsWhenLeaderRestarts) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = QuiesceAsFollower(machine);
  host->ReportUnreachable(kGroup, k3);
  EXPECT_TRUE(group->status().quiescent) << "k3 is not the leader";
  host->ReportUnreachable(kGroup, k2);
  Ticks(2 * kTimeout);
  EXPECT_FALSE(group->status().quiescent);
  EXPECT_EQ(transport.Count(MessageType::kPreVote), 2u);
}

TEST_F(QuiescenceTest, RequestWakesFollower) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = QuiesceAsFollower(machine);
  EXPECT_EQ(group->Propose(MakePayload("x"), [](Result<Index>) {}).code(), Code::kNotLeader);
  EXPECT_FALSE(group->status().quiescent);
}

TEST_F(QuiescenceTest, FollowerQuiescesOnlyOnValidHeartbeat) {
  FakeMachine machine(First({k1, k2, k3}));
  transport.alive = {k2, k3};
  Group* group = Create(kGroup, machine);
  host->Receive(QuiesceHeartbeat());
  Drain();
  EXPECT_FALSE(group->status().quiescent) << "the leader was not known yet";
  Message beat = QuiesceHeartbeat();
  beat.from = k3;
  host->Receive(beat);
  Drain();
  EXPECT_FALSE(group->status().quiescent) << "the sender is not the leader";
  beat = QuiesceHeartbeat();
  beat.commit = 0;
  host->Receive(beat);
  Drain();
  EXPECT_FALSE(group->status().quiescent) << "the log does not end at the commit index";
  transport.alive = {k3};
  host->Receive(QuiesceHeartbeat());
  Drain();
  EXPECT_FALSE(group->status().quiescent) << "the leader's process is not alive";
  transport.alive = {k2};
  host->Receive(QuiesceHeartbeat());
  Drain();
  EXPECT_TRUE(group->status().quiescent);
  host->Receive(From(k2, MessageType::kHeartbeat, 2));
  Drain();
  EXPECT_FALSE(group->status().quiescent) << "a normal heartbeat must wake the follower";
}

TEST_F(QuiescenceTest, SingleReplicaQuiesces) {
  FakeMachine machine(First({k1}));
  Group* group = Create(kGroup, machine);
  Ticks(5 * kTimeout);
  ASSERT_TRUE(group->leads());
  EXPECT_TRUE(group->status().quiescent);
  Index at = 0;
  ASSERT_TRUE(group->Propose(MakePayload("x"), [&](Result<Index> r) { at = r.value_or(0); }).ok());
  Drain();
  EXPECT_GT(at, 0u);
}

}  // namespace
}  // namespace curvefs::raft
