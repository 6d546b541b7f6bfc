#include <deque>

#include "server/raft/etcd/host_fixture_test.h"

namespace curvefs::raft {
namespace {

TEST_F(HostTest, MessagesWaitUntilStateIsDurable) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  group->Campaign();
  host->Pump();
  EXPECT_EQ(transport.Count(MessageType::kPreVote), 2u);  // A pre-vote changes no persistent state.
  host->Receive(From(k2, MessageType::kPreVoteReply, 2));
  host->Pump();
  EXPECT_EQ(transport.Count(MessageType::kVote), 0u);  // Its own vote is not durable yet.
  ASSERT_TRUE(syncer.Finish(false));                   // A failed sync does not change that.
  host->Pump();
  EXPECT_EQ(transport.Count(MessageType::kVote), 0u);
  host->Tick();
  host->Pump();
  ASSERT_TRUE(syncer.Finish());
  EXPECT_EQ(transport.Count(MessageType::kVote), 2u);
  host->Receive(From(k2, MessageType::kVoteReply, 2));
  host->Pump();
  EXPECT_EQ(transport.Count(MessageType::kAppend), 2u);  // Appends do not wait for the leader's sync.
  ASSERT_TRUE(syncer.Finish());
  // The state behind those messages survives a crash.
  host.reset();
  log.reset();
  disk.Crash(1, SimDisk::Keep::kNothing);
  OpenLog();
  EXPECT_EQ(log->Info(kGroup)->hard.vote, k1);
  EXPECT_EQ(log->Info(kGroup)->hard.term, 2u);
  EXPECT_EQ(log->Info(kGroup)->last, 2u);
}

// An entry whose quorum includes the leader is not applied, acknowledged or announced as committed until the
// leader's copy is durable.
TEST_F(HostTest, LeaderSendsAppendsDuringItsSync) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = BecomeLeader(machine);
  Index first = 0, second = 0;
  ASSERT_TRUE(group->Propose(MakePayload("x"), [&](Result<Index> r) { first = r.value_or(0); }).ok());
  host->Pump();
  ASSERT_EQ(transport.Count(MessageType::kAppend), 1u);  // Only to k2. The probe of k3 is still unanswered.
  EXPECT_EQ(transport.messages[0].entries.size(), 1u);
  EXPECT_LT(transport.messages[0].commit, 3u);
  // One follower has the entry, but the leader's copy does not count yet.
  Message reply = From(k2, MessageType::kAppendReply, 2);
  reply.index = 3;
  host->Receive(reply);
  ASSERT_TRUE(group->Propose(MakePayload("y"), [&](Result<Index> r) { second = r.value_or(0); }).ok());
  host->Pump();
  EXPECT_EQ(first, 0u);
  EXPECT_EQ(machine.text, "");
  for (const Message& m : transport.messages) EXPECT_LT(m.commit, 3u);
  ASSERT_TRUE(syncer.Finish());
  // The entry does not wait for the sync of the next one.
  EXPECT_EQ(first, 3u);
  EXPECT_EQ(machine.text, "x");
  EXPECT_EQ(second, 0u);
  Ack(k2, 4);
  EXPECT_EQ(second, 4u);
}

// An entry is sent immediately to the follower that acknowledges first, and may be delayed for the other.
TEST_F(HostTest, OnlyPreferredFollowerGetsEntriesImmediately) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = BecomeLeader(machine);
  Index last = 2;
  // Proposes an entry and returns whether its message to `to` may be delayed.
  auto allow_batching = [&](ReplicaId to) {
    transport.messages.clear();
    EXPECT_TRUE(group->Propose(MakePayload("x"), [](Result<Index>) {}).ok());
    host->Pump();
    ++last;
    std::optional<bool> waits;
    for (const Message& m : transport.messages) {
      if (m.to == to && !m.entries.empty()) waits = m.allow_batching;
    }
    Drain();
    return waits;
  };
  Ack(k3, last);
  EXPECT_EQ(allow_batching(k2), false);  // k2 has been first so far.
  Ack(k2, last);
  EXPECT_EQ(allow_batching(k3), true);
  // Messages that only announce a commit may be delayed.
  transport.messages.clear();
  Ack(k2, last);
  ASSERT_GT(transport.Count(MessageType::kAppend), 0u);
  for (const Message& m : transport.messages) EXPECT_TRUE(m.allow_batching || m.type != MessageType::kAppend);

  // Being first once changes nothing. Being first repeatedly makes k3 the preferred follower.
  EXPECT_EQ(allow_batching(k3), true);
  Ack(k3, last);
  EXPECT_EQ(allow_batching(k2), false);
  Ack(k2, last);
  for (int i = 0; i < 4; ++i) {
    EXPECT_EQ(allow_batching(k3), true);
    Ack(k3, last);
  }
  EXPECT_EQ(allow_batching(k3), false);
  Ack(k3, last);
  EXPECT_EQ(allow_batching(k2), true);
  Ack(k3, last);

  // No follower is preferred after the preferred one becomes unreachable.
  host->ReportUnreachable(kGroup, k3);
  EXPECT_EQ(allow_batching(k2), false);
  Ack(k2, last);
  Ack(k3, last);
  EXPECT_EQ(allow_batching(k3), true);
  Ack(k2, last);

  // While another group's sync is running, all followers get the entry immediately.
  FakeMachine other(First({k1}));
  ASSERT_TRUE(host->Create(kOther, k1, other).has_value());
  host->Find(kOther)->Campaign();
  host->Pump();
  ASSERT_FALSE(syncer.waiting.empty());
  EXPECT_EQ(allow_batching(k3), false);
}

TEST_F(HostTest, SingleVoterAnnouncesOnlyDurableCommits) {
  FakeMachine machine({.index = 1, .term = 1, .members = {.voters = {k1}, .learners = {k2}}});
  Group* group = Create(kGroup, machine);
  group->Campaign();
  Drain();
  ASSERT_TRUE(group->leads());
  Ack(k2, 2);
  transport.messages.clear();
  bool done = false;
  ASSERT_TRUE(group->Propose(MakePayload("x"), [&](Result<Index> r) { done = r.has_value(); }).ok());
  host->Pump();
  for (const Message& m : transport.messages) EXPECT_LT(m.commit, 3u);
  EXPECT_FALSE(done);
  Drain();
  EXPECT_TRUE(done);
}

struct TestClock final : Clock {
  Timestamp Wall() const override { return {}; }
  SteadyTime Steady() const override { return SteadyTime(now); }
  Duration now = std::chrono::seconds(100);
};

class LeaseTest : public HostTest {
 protected:
  LeaseTest() {
    options.lease = {.clock = &clock, .tick = std::chrono::milliseconds(100), .max_drift = 0.1};
    host = std::make_unique<Host>(options, *engine, *log, transport, syncer);
  }
  // Completes a ReadIndex round with an acknowledgment from k3.
  void ConfirmLeadership() {
    Drain();
    Message reply = From(k3, MessageType::kHeartbeatReply, 2);
    for (const Message& m : transport.messages) {
      if (m.type == MessageType::kHeartbeat && !m.context.empty()) reply.context = m.context;
    }
    ASSERT_FALSE(reply.context.empty());
    transport.messages.clear();
    host->Receive(reply);
    Drain();
  }
  // Returns whether a read completes without a reply from any follower.
  bool ReadsLocally(Group* group) {
    auto answered = std::make_shared<bool>(false);
    group->Read([answered](Status s) { *answered = s.ok(); });
    Drain();
    return *answered;
  }
  void BecomeLeader(FakeMachine& machine, Group** group) { *group = HostTest::BecomeLeader(machine, 10); }
  TestClock clock;
};

TEST_F(LeaseTest, LengthAllowsForClockDrift) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group;
  BecomeLeader(machine, &group);
  EXPECT_FALSE(ReadsLocally(group));
  clock.now += std::chrono::milliseconds(50);  // The lease counts from the start of the round.
  ConfirmLeadership();
  EXPECT_TRUE(ReadsLocally(group));
  clock.now += std::chrono::milliseconds(650);
  EXPECT_TRUE(ReadsLocally(group));
  // With 10% drift either way, 9 ticks of 100 ms give 736 ms. The lease is in use, so it is renewed.
  EXPECT_GT(transport.Count(MessageType::kHeartbeat), 0u);
  clock.now += std::chrono::milliseconds(40);
  EXPECT_FALSE(ReadsLocally(group));
}

TEST_F(LeaseTest, EndsOnMembershipChangeAndLeadershipTransfer) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group;
  BecomeLeader(machine, &group);
  (void)ReadsLocally(group);
  ConfirmLeadership();
  ASSERT_TRUE(ReadsLocally(group));
  group->ChangeMembers({.kind = MemberChange::Kind::kAddLearner, .replica = ReplicaId(4)},
                       [](Result<Index>) {});
  Drain();
  Ack(k2, 3);
  EXPECT_FALSE(ReadsLocally(group));
  ConfirmLeadership();
  ASSERT_TRUE(ReadsLocally(group));
  Ack(k3, 3);
  ASSERT_TRUE(group->TransferLeadership(k3).ok());
  Drain();
  ASSERT_EQ(transport.Count(MessageType::kTimeoutNow), 1u);
  EXPECT_FALSE(ReadsLocally(group));
  // The transfer has timed out, but its message could still be in flight.
  for (int i = 0; i < 10; ++i) host->Tick();
  ConfirmLeadership();
  EXPECT_FALSE(ReadsLocally(group));
}

// The leader grants no further leases while it waits.
TEST_F(LeaseTest, TransferWaitsForGrantedLeases) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group;
  BecomeLeader(machine, &group);
  EXPECT_EQ(group->GrantableLease().until, SteadyTime());
  (void)ReadsLocally(group);
  ConfirmLeadership();
  const LeaseGrant grant = group->GrantableLease();
  EXPECT_EQ(grant.until, SteadyTime(clock.now + Duration(736'363'636)));
  // The client's clock may be 10% slow and the leader's 10% fast.
  EXPECT_EQ(grant.duration, Duration(602'479'338));
  group->RecordGrant(grant.until);
  Ack(k3, 2);
  ASSERT_TRUE(group->TransferLeadership(k3).ok());
  for (int i = 0; i < 7; ++i) {
    clock.now += std::chrono::milliseconds(100);
    host->Tick();
    Drain();
    EXPECT_EQ(transport.Count(MessageType::kTimeoutNow), 0u);
    EXPECT_EQ(group->GrantableLease().until, SteadyTime());
  }
  Ack(k2, 2);
  clock.now += std::chrono::milliseconds(100);
  host->Tick();
  Drain();
  EXPECT_EQ(transport.Count(MessageType::kTimeoutNow), 1u);
  EXPECT_EQ(group->GrantableLease().until, SteadyTime());
}

TEST_F(LeaseTest, RestartedReplicaWaitsBeforeVoting) {
  FakeMachine machine(First({k1, k2, k3}));
  Create(kGroup, machine);
  Message vote = From(k2, MessageType::kVote, 5);
  vote.index = 1;
  vote.log_term = 1;
  for (int i = 0; i < 9; ++i) {
    host->Tick();
    host->Receive(vote);
    Drain();
  }
  EXPECT_EQ(transport.Count(MessageType::kVoteReply), 0u);
  host->Tick();
  host->Receive(vote);
  Drain();
  EXPECT_EQ(transport.Count(MessageType::kVoteReply), 1u);
}

TEST_F(LeaseTest, FollowerWithLiveLeaderDoesNotCampaign) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  for (int i = 0; i < 10; ++i) host->Tick();
  Message heartbeat = From(k2, MessageType::kHeartbeat, 2);
  host->Receive(heartbeat);
  Drain();
  transport.messages.clear();
  group->Campaign();
  Drain();
  EXPECT_EQ(transport.Count(MessageType::kPreVote), 0u);
}

TEST_F(HostTest, FollowerRepliesAfterEntriesAreDurable) {
  FakeMachine machine(First({k1, k2, k3}));
  Create(kGroup, machine);
  Message append = From(k2, MessageType::kAppend, 3);
  append.log_term = 1;
  append.index = 1;
  append.commit = 3;
  append.entries = {{.term = 2, .index = 2, .payload = MakePayload("a")},
                    {.term = 3, .index = 3, .payload = MakePayload("b")}};
  host->Receive(append);
  host->Pump();
  EXPECT_EQ(transport.Count(MessageType::kAppendReply), 0u);
  EXPECT_EQ(machine.text, "");
  ASSERT_TRUE(syncer.Finish());
  EXPECT_EQ(transport.Count(MessageType::kAppendReply), 1u);
  EXPECT_EQ(machine.text, "ab");
}

TEST_F(HostTest, NewLeaderReplacesEntriesDuringSync) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  Message append = From(k2, MessageType::kAppend, 3);
  append.log_term = 1;
  append.index = 1;
  append.entries = {{.term = 3, .index = 2, .payload = MakePayload("a")},
                    {.term = 3, .index = 3, .payload = MakePayload("b")},
                    {.term = 3, .index = 4, .payload = MakePayload("c")}};
  host->Receive(append);
  host->Pump();
  Message other = From(k3, MessageType::kAppend, 4);  // Arrives before the sync finishes.
  other.log_term = 3;
  other.index = 3;
  other.commit = 5;
  other.entries = {{.term = 4, .index = 4, .payload = MakePayload("d")},
                   {.term = 4, .index = 5, .payload = MakePayload("e")}};
  host->Receive(other);
  Drain();
  EXPECT_TRUE(group->status().failure.ok());
  EXPECT_EQ(machine.text, "abde");
  auto entries = log->Read(kGroup, 2, 6, UINT64_MAX);
  ASSERT_TRUE(entries);
  ASSERT_EQ(entries->size(), 4u);
  EXPECT_EQ((*entries)[1].term, 3u);
  EXPECT_EQ(BytesOf((*entries)[2].payload), "d");
}

TEST_F(HostTest, OneSyncServesAllGroups) {
  std::vector<std::unique_ptr<FakeMachine>> machines;
  std::vector<Group*> groups;
  for (uint64_t i = 1; i <= 40; ++i) {
    machines.push_back(std::make_unique<FakeMachine>(First({k1})));
    groups.push_back(Create(GroupId(i), *machines.back()));
    groups.back()->Campaign();
  }
  Drain();
  uint64_t syncs = host->syncs(), runs = host->runs();
  size_t done = 0;
  for (Group* g : groups)
    EXPECT_TRUE(g->Propose(MakePayload("x"), [&](Result<Index> index) { done += index.has_value(); }).ok());
  Drain();
  EXPECT_EQ(done, 40u);
  EXPECT_EQ(host->syncs(), syncs + 1);
  EXPECT_LE(host->runs(), runs + 3);  // The groups share the runs of the engine.
}

TEST_F(HostTest, CheckpointWaitsForOutstandingReady) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  Message append = From(k2, MessageType::kAppend, 4);
  append.log_term = 1;
  append.index = 1;
  append.entries = {{.term = 4, .index = 2, .payload = MakePayload("a")}};
  host->Receive(append);
  host->Pump();  // a Ready is outstanding
  host->Receive(Chunk(20, "sta", 0, false));
  host->Receive(Chunk(20, "te", 3, true));
  host->Pump();
  ASSERT_EQ(transport.replies.size(), 2u);
  EXPECT_EQ(transport.replies[0].offset, 3u);
  EXPECT_TRUE(transport.replies[1].done);
  EXPECT_FALSE(machine.pending);
  EXPECT_TRUE(group->status().failure.ok());
  ASSERT_TRUE(syncer.Finish());
  host->Pump();
  EXPECT_TRUE(machine.pending);  // The installation has started.
  // The replica does not campaign during the installation, however long it takes.
  transport.messages.clear();
  for (int i = 0; i < 100; ++i) {
    host->Tick();
    Drain();
  }
  EXPECT_EQ(transport.Count(MessageType::kPreVote), 0u);
  ASSERT_TRUE(machine.FinishPending());
  Drain();
  EXPECT_EQ(machine.text, "state");
  EXPECT_EQ(group->status().applied, 20u);
  EXPECT_EQ(log->Info(kGroup)->base.index, 20u);
  EXPECT_EQ(transport.Count(MessageType::kAppendReply), 1u);
}

TEST_F(HostTest, ToleratesLostAndDuplicateCheckpointChunks) {
  FakeMachine machine(First({k1, k2, k3}));
  Create(kGroup, machine);
  host->Receive(Chunk(20, "te", 3, true));  // The first chunk was lost.
  EXPECT_EQ(transport.replies.back().offset, 0u);
  host->Receive(Chunk(20, "sta", 0, false));
  host->Receive(Chunk(20, "sta", 0, false));
  EXPECT_EQ(transport.replies.back().offset, 3u);
  EXPECT_FALSE(transport.replies.back().done);
  host->Receive(Chunk(10, "old", 0, true));  // An older checkpoint is ignored.
  host->Receive(Chunk(20, "te", 3, true));
  EXPECT_TRUE(transport.replies.back().done);
  host->Pump();
  ASSERT_TRUE(machine.FinishPending());
  Drain();
  EXPECT_EQ(machine.text, "state");
  host->Receive(Chunk(20, "sta", 0, false));  // This checkpoint is already installed.
  EXPECT_TRUE(transport.replies.back().done);
}

// The leader fails during a transfer, and its successor has only an older checkpoint.
TEST_F(HostTest, AcceptsOlderCheckpointFromNewerLeader) {
  FakeMachine machine(First({k1, k2, k3}));
  Create(kGroup, machine);
  host->Receive(Chunk(20, "sta", 0, false));
  CheckpointChunk next = Chunk(10, "old", 0, false);
  next.from = k3;
  next.term = 5;
  host->Receive(next);
  ASSERT_EQ(transport.replies.size(), 2u);
  EXPECT_EQ(transport.replies[1].to, k3);
  EXPECT_EQ(transport.replies[1].index, 10u);
  EXPECT_EQ(transport.replies[1].offset, 3u);
  host->Receive(Chunk(20, "te", 3, true));  // This chunk now comes from a deposed leader.
  EXPECT_EQ(transport.replies.size(), 2u);
}

// The replica crashed after its state was replaced and before its log was reset.
TEST_F(HostTest, OpenRepairsLogAfterInterruptedInstall) {
  FakeMachine machine(First({k1, k2, k3}));
  Create(kGroup, machine);
  Message append = From(k2, MessageType::kAppend, 3);
  append.log_term = 1;
  append.index = 1;
  append.entries = {{.term = 3, .index = 2, .payload = MakePayload("not committed")}};
  host->Receive(append);
  Drain();
  host.reset();
  log.reset();
  disk.Crash(1);
  OpenLog();
  FakeMachine newer({.index = 9, .term = 5, .members = {.voters = {k1, k2, k3}}});
  auto group = host->Open(kGroup, k1, newer);
  ASSERT_TRUE(group.has_value()) << group.error().ToString();
  host->Pump();
  EXPECT_EQ((*group)->status().last, 9u);
  EXPECT_EQ((*group)->status().term, 5u);
  EXPECT_EQ(log->Info(kGroup)->base.index, 9u);
  // A checkpoint that ends before the log starts cannot be repaired.
  host->Close(kGroup);
  FakeMachine older(First({k1, k2, k3}));
  auto refused = host->Open(kGroup, k1, older);
  ASSERT_FALSE(refused.has_value());
  EXPECT_EQ(refused.error().code(), Code::kCorrupt);
  EXPECT_NE(refused.error().message().find("Remove this replica"), std::string::npos);
}

TEST_F(HostTest, ReportsProposalResults) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = BecomeLeader(machine);
  std::vector<Code> outcomes;
  auto note = [&](Result<Index> index) { outcomes.push_back(index ? Code::kOk : index.error().code()); };
  EXPECT_TRUE(group->Propose(MakePayload("one"), note).ok());
  Drain();
  EXPECT_TRUE(outcomes.empty());  // No quorum has the entry yet.
  Ack(k3, 3);
  EXPECT_EQ(outcomes, std::vector{Code::kOk});
  EXPECT_EQ(machine.text, "one");
  // The size of proposals is limited.
  EXPECT_TRUE(group->Propose(MakePayload(std::string(900, 'x')), note).ok());
  EXPECT_EQ(group->Propose(MakePayload(std::string(200, 'y')), note).code(), Code::kUnavailable);
  EXPECT_EQ(group->Propose(MakePayload(std::string(kMaxEntryBytes + 1, 'y')), note).code(), Code::kTooBig);
  host->Pump();
  // After leadership is lost, the result is unknown.
  host->Receive(From(k2, MessageType::kHeartbeat, 3));
  Drain();
  EXPECT_EQ(outcomes, (std::vector{Code::kOk, Code::kTimedOut}));
  EXPECT_FALSE(machine.leads_);
  EXPECT_EQ(group->Propose(MakePayload("two"), note).code(), Code::kNotLeader);
}

// A proposal may depend on the previous one and must not be committed without it.
TEST_F(HostTest, DroppedProposalDropsLaterOnes) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = BecomeLeader(machine);
  std::vector<Code> outcomes;
  auto note = [&](Result<Index> index) { outcomes.push_back(index ? Code::kOk : index.error().code()); };
  ASSERT_TRUE(group->TransferLeadership(k3).ok());  // k3 never replies.
  Drain();
  EXPECT_TRUE(group->Propose(MakePayload("one"), note).ok());
  for (int i = 0; i < 10; ++i) {  // The transfer times out.
    host->Receive(From(k2, MessageType::kHeartbeatReply, 2));
    host->Tick();
  }
  EXPECT_TRUE(group->Propose(MakePayload("two"), note).ok());
  Drain();
  EXPECT_EQ(outcomes, (std::vector{Code::kNotLeader, Code::kNotLeader}));
  EXPECT_TRUE(group->leads());
  EXPECT_TRUE(group->Propose(MakePayload("three"), note).ok());
  Drain();
  Ack(k2, 3);
  EXPECT_EQ(outcomes.back(), Code::kOk);
  EXPECT_EQ(machine.text, "three");
}

TEST_F(HostTest, LeaderWithFailingDiskStepsDown) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = BecomeLeader(machine);
  bool answered = false;
  EXPECT_TRUE(group->Propose(MakePayload("x"), [&](Result<Index>) { answered = true; }).ok());
  host->Pump();
  for (int i = 0; i < 30; ++i) {
    host->Tick();
    host->Pump();
    while (syncer.Finish(false)) {
    }
  }
  // The leader sends no heartbeats either, so the others will elect a replica with a working disk.
  EXPECT_EQ(transport.Count(MessageType::kHeartbeat), 0u);
  EXPECT_EQ(transport.Count(MessageType::kAppend), 1u);  // Sent in parallel with the first sync.
  EXPECT_TRUE(answered);                                 // Check-quorum failed the proposal.
  EXPECT_FALSE(group->leads());
}

TEST_F(HostTest, RejectsInvalidMembershipChanges) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = BecomeLeader(machine);
  std::map<std::string, Code> outcomes;
  auto change = [&](const char* name, MemberChange::Kind kind, uint64_t id) {
    group->ChangeMembers({.kind = kind, .replica = ReplicaId(id)}, [&outcomes, name](Result<Index> index) {
      outcomes[name] = index ? Code::kOk : index.error().code();
    });
    Drain();
  };
  using enum MemberChange::Kind;
  change("no-op", kAddLearner, 2);
  change("unknown", kRemove, 9);
  change("self", kRemove, 1);
  change("add", kAddLearner, 4);
  change("second", kAddLearner, 5);
  EXPECT_EQ(outcomes, (std::map<std::string, Code>{{"no-op", Code::kInvalid},
                                                   {"unknown", Code::kInvalid},
                                                   {"self", Code::kInvalid},
                                                   {"second", Code::kBusy}}));
  Ack(k2, 3);
  EXPECT_EQ(outcomes["add"], Code::kOk);
  EXPECT_EQ(machine.members_.learners, std::vector{ReplicaId(4)});
  change("promote", kPromote, 4);
  EXPECT_EQ(outcomes["promote"], Code::kBusy);  // The learner has no entries yet.
}

TEST_F(HostTest, IgnoresInvalidCommittedMembershipChange) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  Message append = From(k2, MessageType::kAppend, 3);
  append.log_term = 1;
  append.index = 1;
  append.commit = 4;
  auto entry = [](Index index, MemberChange::Kind kind, uint64_t id) {
    return Entry{.term = 3,
                 .index = index,
                 .kind = EntryKind::kChange,
                 .payload = MakePayload(EncodeChange({.kind = kind, .replica = ReplicaId(id)}))};
  };
  append.entries = {entry(2, MemberChange::Kind::kAddLearner, 3),  // would make a voter a learner
                    entry(3, MemberChange::Kind::kRemove, 77),
                    {.term = 3, .index = 4, .kind = EntryKind::kChange, .payload = MakePayload("nonsense")}};
  host->Receive(append);
  Drain();
  EXPECT_TRUE(group->status().failure.ok()) << group->status().failure.ToString();
  EXPECT_EQ(group->status().applied, 4u);
  EXPECT_EQ(group->status().members, First({k1, k2, k3}).members);
}

TEST_F(HostTest, AcknowledgmentOfARoundThatWasNotSentConfirmsNoRead) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = BecomeLeader(machine);
  std::optional<Status> outcome;
  group->Read([&](Status s) { outcome = s; });
  Drain();
  Message reply = From(k3, MessageType::kHeartbeatReply, 2);
  std::string sent;
  for (const Message& m : transport.messages) {
    if (m.type == MessageType::kHeartbeat) sent = m.context;
  }
  for (const std::string& context : {std::string("x"), std::string(8, '\x7f'), sent + "x"}) {
    reply.context = context;
    host->Receive(reply);
    Drain();
    EXPECT_FALSE(outcome.has_value());
  }
  reply.context = sent;
  host->Receive(reply);
  Drain();
  EXPECT_TRUE(outcome && outcome->ok());
}

TEST_F(HostTest, ReadsShareOneRound) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = BecomeLeader(machine);
  size_t answered = 0, refused = 0;
  for (int i = 0; i < 60; ++i) {
    group->Read([&](Status s) { (s.ok() ? answered : refused)++; });
  }
  Drain();
  EXPECT_EQ(refused, 10u);  // max_reads is 50.
  EXPECT_EQ(answered, 0u);  // No quorum has confirmed the leadership yet.
  ASSERT_EQ(transport.Count(MessageType::kHeartbeat), 2u);
  Message reply = From(k3, MessageType::kHeartbeatReply, 2);
  for (const Message& m : transport.messages) {
    if (m.type == MessageType::kHeartbeat) reply.context = m.context;
  }
  EXPECT_EQ(reply.context.size(), 8u);
  host->Receive(reply);
  Drain();
  EXPECT_EQ(answered, 50u);
  // Without a quorum, the read fails.
  Code outcome = Code::kOk;
  group->Read([&](Status s) { outcome = s.code(); });
  for (int i = 0; i < 30; ++i) {
    host->Tick();
    Drain();
  }
  EXPECT_EQ(outcome, Code::kNotLeader);
}

// One of two voters is removed and may be destroyed as soon as it learns that. After a crash, the other one
// must still know that it is the only voter.
TEST_F(HostTest, MembershipChangeWaitsForDurableCommit) {
  auto machine = std::make_unique<FakeMachine>(First({k1, k2}));
  Group* group = BecomeLeader(*machine);
  bool done = false;
  group->ChangeMembers({.kind = MemberChange::Kind::kRemove, .replica = k2},
                       [&](Result<Index> r) { done = r.has_value(); });
  Drain();
  transport.messages.clear();
  Message reply = From(k2, MessageType::kAppendReply, 2);
  reply.index = 3;
  host->Receive(reply);
  host->Pump();
  EXPECT_FALSE(done) << "a crash would lose the commit index";
  for (const Message& m : transport.messages) EXPECT_LT(m.commit, 3u);
  ASSERT_TRUE(syncer.Finish());
  EXPECT_TRUE(done);
  host.reset();
  log.reset();
  disk.Crash(1, SimDisk::Keep::kNothing);
  OpenLog();
  machine = std::make_unique<FakeMachine>(First({k1, k2}));
  auto opened = host->Open(kGroup, k1, *machine);
  ASSERT_TRUE(opened.has_value());
  for (int i = 0; i < 50; ++i) {
    host->Tick();
    Drain();
  }
  EXPECT_TRUE((*opened)->leads());
}

TEST_F(HostTest, EnginePanicStopsOneGroupAndIsLogged) {
  std::string logged;
  SetLogSink([&](LogLevel level, const std::string& text) {
    if (level == LogLevel::kError) logged = text;
  });
  FakeMachine one(First({k1})), two(First({k1}));
  Group* broken = Create(kGroup, one);
  Group* good = Create(kOther, two);
  broken->Campaign();
  good->Campaign();
  Drain();
  Code outcome = Code::kOk;
  EXPECT_TRUE(broken
                  ->Propose(MakePayload("x"),
                            [&](Result<Index> index) { outcome = index ? Code::kOk : index.error().code(); })
                  .ok());
  PanicForTest(*engine, kGroup);
  Drain();
  EXPECT_EQ(outcome, Code::kTimedOut);
  EXPECT_EQ(broken->status().failure.code(), Code::kCorrupt);
  EXPECT_FALSE(one.leads_);
  EXPECT_NE(logged.find("Raft replica stopped copyset=5"), std::string::npos);
  bool done = false;
  EXPECT_TRUE(good->Propose(MakePayload("y"), [&](Result<Index> index) { done = index.has_value(); }).ok());
  Drain();
  EXPECT_TRUE(done);
}

TEST_F(HostTest, ApplyErrorStopsGroup) {
  FakeMachine machine(First({k1}));
  Group* group = Create(kGroup, machine);
  group->Campaign();
  Drain();
  machine.fail = {Code::kIo, "no more"};
  Code outcome = Code::kOk;
  EXPECT_TRUE(group
                  ->Propose(MakePayload("x"),
                            [&](Result<Index> index) { outcome = index ? Code::kOk : index.error().code(); })
                  .ok());
  Drain();
  EXPECT_EQ(outcome, Code::kTimedOut);
  EXPECT_EQ(group->status().failure.code(), Code::kIo);
  EXPECT_EQ(group->status().leader, ReplicaId()) << "clients must not be redirected to a stopped replica";
}

TEST_F(HostTest, CheckpointsAtEntryLimitAndCompactsLog) {
  options.checkpoint_entries = 20;
  options.keep_entries = 5;
  OpenLog();
  FakeMachine machine(First({k1}));
  Group* group = Create(kGroup, machine);
  group->Campaign();
  Drain();
  for (int i = 0; i < 30; ++i) {
    EXPECT_TRUE(group->Propose(MakePayload("x"), [](Result<Index>) {}).ok());
    Drain();
  }
  ASSERT_TRUE(machine.FinishPending());
  Drain();
  EXPECT_EQ(group->status().checkpoint, 21u);
  EXPECT_EQ(group->status().first, 17u);
  EXPECT_EQ(group->status().applied, 32u);
  host.reset();
  OpenLog();
  FakeMachine again(machine.meta_);
  auto reopened = host->Open(kGroup, k1, again);
  ASSERT_TRUE(reopened.has_value()) << reopened.error().ToString();
  host->Pump();
  (*reopened)->Campaign();
  Drain();
  EXPECT_EQ((*reopened)->status().applied, 33u);
}

TEST_F(HostTest, LargeStateDelaysCheckpointUnlessLogBlocksTrim) {
  options.checkpoint_bytes = 1000;
  options.keep_entries = 0;
  OpenLog();
  FakeMachine large(First({k1})), busy(First({k1}));
  large.cost_bytes = 40'000;
  Group *group = Create(kGroup, large), *other = Create(kOther, busy);
  for (Group* g : {group, other}) g->Campaign();
  const auto write = [&](Group* g, int entries) {
    for (Drain(); entries > 0; --entries, Drain())
      EXPECT_TRUE(g->Propose(MakePayload(std::string(500, 'x')), [](Result<Index>) {}).ok());
  };
  write(group, 19);
  EXPECT_FALSE(large.FinishPending());
  write(group, 1);
  EXPECT_TRUE(large.FinishPending());

  write(group, 10);
  for (int i = 0; i < 100; ++i) {
    write(other, 10);
    busy.FinishPending();
  }
  host->Tick();
  EXPECT_FALSE(large.FinishPending());
  ASSERT_TRUE(log->Trim().ok());
  host->Tick();
  EXPECT_TRUE(large.FinishPending());
  ASSERT_TRUE(log->Trim().ok());
  EXPECT_EQ(log->rewritten_bytes(), 0u);
  EXPECT_LE(disk.Files().size(), 2u);
}

TEST_F(HostTest, RetainsFewerEntriesIfTheyAreLarge) {
  options.checkpoint_bytes = 10'000;
  options.keep_bytes = 2'500;
  OpenLog();
  FakeMachine machine(First({k1}));
  Group* group = Create(kGroup, machine);
  group->Campaign();
  for (Drain(); !machine.FinishPending(); Drain())
    ASSERT_TRUE(group->Propose(MakePayload(std::string(1000, 'x')), [](Result<Index>) {}).ok());
  EXPECT_EQ(log->Info(kGroup)->bytes, 2000u);
}

TEST_F(HostTest, ManyGroupsBelowTheirOwnLimitsShareABoundedLog) {
  constexpr size_t kGroups = 40, kSegmentBytes = 64 << 10;
  max_live_bytes = 4 * kSegmentBytes;
  OpenLog();
  std::deque<FakeMachine> machines;
  for (uint64_t id = 1; id <= kGroups; ++id) {
    Group* group = Create(GroupId(id), machines.emplace_back(First({k1})));
    group->Campaign();
    for (int entries = 0; Drain(), entries < 64; ++entries)
      ASSERT_TRUE(group->Propose(MakePayload(std::string(1000, 'x')), [](Result<Index>) {}).ok());
    ASSERT_TRUE(log->Trim().ok());
    host->Tick();
    for (FakeMachine& machine : machines) machine.FinishPending();
    ASSERT_LE(disk.used_bytes(), 4 * max_live_bytes) << id;
  }
}

TEST_F(HostTest, OneTrimFreesAllSegmentsThatIdleGroupsPin) {
  for (uint64_t id = 1; id <= 20; ++id) {
    ASSERT_TRUE(log->Reset(GroupId(id), First({k1}), {}).ok());
    const Entry entry{.term = 1, .index = 2, .payload = MakePayload(std::string(60'000, 'x'))};
    ASSERT_TRUE(log->Append(GroupId(id), nullptr, {&entry, 1}).ok());
    ASSERT_TRUE(log->Compact(GroupId(id), {.index = 2, .term = 1}).ok() && log->Sync().ok());
  }
  ASSERT_TRUE(log->Trim().ok());
  EXPECT_LE(disk.Files().size(), LogOptions().max_segments + 1);
}

TEST_F(HostTest, CreateAndOpenCheckWhetherLogExists) {
  FakeMachine machine(First({k1}));
  EXPECT_EQ(host->Open(kGroup, k1, machine).error().code(), Code::kNotFound);
  Create(kGroup, machine);
  EXPECT_EQ(host->Create(kGroup, k1, machine).error().code(), Code::kExists);
  host->Close(kGroup);
  EXPECT_EQ(host->Create(kGroup, k1, machine).error().code(), Code::kExists);
  EXPECT_TRUE(host->Open(kGroup, k1, machine).has_value());
  EXPECT_TRUE(host->Destroy(kGroup).ok());
  EXPECT_EQ(host->Open(kGroup, k1, machine).error().code(), Code::kNotFound);
}

}  // namespace
}  // namespace curvefs::raft
