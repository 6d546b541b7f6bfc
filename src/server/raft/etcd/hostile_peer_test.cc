// Tests with invalid messages, such as an earlier incarnation of the group, a deposed leader or a buggy peer
// could send. No message may terminate the process, and an evidently wrong one must not stop the group.
#include <random>

#include "server/raft/etcd/host_fixture_test.h"

namespace curvefs::raft {
namespace {

class HostilePeer : public HostTest {
 protected:
  void Deliver(Message m) {
    // Pass the message through the codec, as the transport would.
    std::string bytes;
    EncodeMessage(m, &bytes);
    auto decoded = DecodeMessage(bytes);
    if (decoded) host->Receive(*std::move(decoded));
    refused += !decoded;
  }
  size_t refused = 0;
};

TEST_F(HostilePeer, HugeTermOrIndexIsRejected) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  Deliver(From(k2, MessageType::kHeartbeat, ~Term{0}));
  EXPECT_EQ(refused, 1u);
  Message append = From(k2, MessageType::kAppend, 5);
  append.index = ~Index{0} - 5;
  Deliver(append);
  EXPECT_EQ(refused, 2u);
  Drain();
  EXPECT_LT(group->status().term, 5u);
  for (int i = 0; i < 50; ++i) host->Tick();
  Drain();
  EXPECT_TRUE(group->status().failure.ok());
}

TEST_F(HostilePeer, SecondLeaderOfTermIsIgnored) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  Message append = From(k2, MessageType::kAppend, 3);
  append.log_term = 1;
  append.index = 1;
  append.commit = 2;
  append.entries = {{.term = 3, .index = 2, .payload = MakePayload("a")}};
  Deliver(append);
  Drain();
  EXPECT_EQ(machine.text, "a");
  transport.messages.clear();
  // The engine would stop the group for a conflict with a committed entry or a commit index beyond the log.
  append.from = k3;
  append.entries[0] = {.term = 2, .index = 2, .payload = MakePayload("b")};
  append.log_term = 1;
  append.commit = 9;
  Deliver(append);
  Message heartbeat = From(k3, MessageType::kHeartbeat, 3);
  heartbeat.commit = 9;
  Deliver(heartbeat);
  Deliver(From(k3, MessageType::kTimeoutNow, 3));
  Drain();
  EXPECT_TRUE(group->status().failure.ok()) << group->status().failure.ToString();
  EXPECT_EQ(machine.text, "a");
  EXPECT_EQ(group->status().leader, k2);
  EXPECT_TRUE(transport.messages.empty());
}

// Such messages could come from a copy of our data directory on another machine.
TEST_F(HostilePeer, MessageWithOwnIdIsIgnored) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  group->Campaign();
  Drain();
  Deliver(From(k1, MessageType::kPreVoteReply, 2));
  Deliver(From(k1, MessageType::kHeartbeat, 7));
  Drain();
  EXPECT_LT(group->status().term, 7u);
  EXPECT_FALSE(group->status().leader);
}

// Counting it would commit entries that only one of three replicas has.
TEST_F(HostilePeer, AckOfUnsentEntriesIsIgnored) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = BecomeLeader(machine);
  Message reply = From(k2, MessageType::kAppendReply, 2);
  reply.index = 1000;
  Deliver(reply);
  Drain();
  bool done = false;
  ASSERT_TRUE(group->Propose(MakePayload("x"), [&](Result<Index> r) { done = r.has_value(); }).ok());
  Drain();
  EXPECT_FALSE(done);
  EXPECT_GT(transport.Count(MessageType::kAppend), 0u) << "the replica still gets entries";
  Ack(k2, 3);
  EXPECT_TRUE(done);
}

TEST_F(HostilePeer, CheckpointWithoutReceiverAsMemberIsIgnored) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  CheckpointChunk chunk = Chunk(20, "bytes", 0, true);
  chunk.meta.members = {.voters = {k2, k3}};
  host->Receive(chunk);
  Drain();
  EXPECT_TRUE(transport.replies.empty());
  EXPECT_EQ(group->status().checkpoint, 1u);
  // A membership without voters is malformed.
  chunk.meta.members = {.learners = {k1}};
  std::string bytes;
  EncodeChunk(chunk, &bytes);
  EXPECT_FALSE(DecodeChunk(bytes).has_value());
  chunk = Chunk(20, "bytes", 0, true);
  host->Receive(chunk);
  Drain();
  EXPECT_EQ(transport.replies.size(), 1u);
}

// Once the engine has a checkpoint, that one is installed.
TEST_F(HostilePeer, SecondCheckpointDoesNotReplaceFirst) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  host->Receive(Chunk(20, "first", 0, true));
  CheckpointChunk other = Chunk(30, "second", 0, true);
  other.from = k3;
  other.term = 9;
  host->Receive(other);
  Drain();
  ASSERT_TRUE(machine.FinishPending());
  Drain();
  EXPECT_EQ(machine.text, "first");
  EXPECT_TRUE(group->status().failure.ok());
}

TEST_F(HostilePeer, RestartedRemovedReplicaStaysSilent) {
  FakeMachine machine(First({k2, k3}));
  Group* group = Create(kGroup, machine);
  ASSERT_TRUE(group->status().removed);
  for (auto type : {MessageType::kAppend, MessageType::kHeartbeat, MessageType::kVote, MessageType::kPreVote,
                    MessageType::kTimeoutNow, MessageType::kAppendReply})
    Deliver(From(k2, type, 9));
  host->Receive(Chunk(20, "state", 0, true));
  group->Campaign();
  group->CheckpointNow();
  EXPECT_EQ(group->TransferLeadership(k2).code(), Code::kNotLeader);
  EXPECT_EQ(group->Propose(MakePayload("x"), nullptr).code(), Code::kNotLeader);
  Code read = Code::kOk;
  group->Read([&](const Status& s) { read = s.code(); });
  for (int i = 0; i < 30; ++i) host->Tick();
  Drain();
  EXPECT_EQ(read, Code::kNotLeader);
  EXPECT_TRUE(transport.messages.empty() && transport.replies.empty());
  EXPECT_TRUE(group->status().failure.ok());
}

// Term 0 means "no such entry", so it could match any index that the log lacks.
TEST_F(HostilePeer, AppendAfterTermZeroIsRejected) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  Message append = From(k2, MessageType::kAppend, 3);
  append.index = 5;
  append.entries = {{.term = 3, .index = 6, .payload = MakePayload("x")}};
  Deliver(append);
  Drain();
  EXPECT_EQ(refused, 1u);
  EXPECT_TRUE(group->status().failure.ok()) << group->status().failure.ToString();
}

// The replica does not campaign until its log has been durably reset, however long the disk takes.
TEST_F(HostilePeer, NoCampaignWhileCheckpointIsPersisted) {
  FakeMachine machine(First({k1, k2, k3}));
  Group* group = Create(kGroup, machine);
  host->Receive(Chunk(20, "state", 0, true));
  group->Campaign();
  host->Pump();
  ASSERT_TRUE(machine.FinishPending());  // The state is restored, and the log waits for its sync.
  auto wait = [&] {
    for (int i = 0; i < 50; ++i) {
      host->Tick();
      host->Pump();
    }
    group->Campaign();
    Deliver(From(k2, MessageType::kTimeoutNow, 4));
    host->Pump();
    EXPECT_TRUE(group->status().failure.ok()) << group->status().failure.ToString();
  };
  wait();
  ASSERT_TRUE(syncer.Finish(false));  // The sync fails and is retried.
  wait();
  transport.messages.clear();
  Drain();
  EXPECT_EQ(group->status().applied, 20u);
  for (int i = 0; i < 30; ++i) {
    host->Tick();
    Drain();
  }
  EXPECT_GT(transport.Count(MessageType::kPreVote), 0u);
}

// Diverging histories may stop a group, but they must not terminate the process.
TEST_F(HostilePeer, RandomMessagesNeverCrashProcess) {
  std::mt19937_64 random(5);
  auto below = [&](uint64_t n) { return random() % n; };
  size_t stopped = 0;
  constexpr MessageType kTypes[] = {
      MessageType::kAppend,     MessageType::kAppendReply, MessageType::kVote,
      MessageType::kVoteReply,  MessageType::kHeartbeat,   MessageType::kHeartbeatReply,
      MessageType::kTimeoutNow, MessageType::kPreVote,     MessageType::kPreVoteReply};
  constexpr size_t kRuns = 1000;
  for (size_t run = 0; run < kRuns; ++run) {
    const GroupId id(100 + run);
    FakeMachine machine(First({k1, k2, k3}));
    Group* group = Create(id, machine);
    for (int step = 0; step < 200 && group->status().failure.ok(); ++step) {
      if (below(4) == 0) host->Tick();
      if (below(8) == 0) group->Campaign();
      if (below(8) == 0) (void)group->Propose(MakePayload("p"), [](Result<Index>) {});
      if (below(8) == 0) group->Read([](const Status&) {});
      if (below(30) == 0) (void)group->TransferLeadership(k2);
      if (below(30) == 0)
        group->ChangeMembers(
            {.kind = static_cast<MemberChange::Kind>(1 + below(3)), .replica = ReplicaId(1 + below(5))},
            [](Result<Index>) {});
      if (below(20) == 0) {
        CheckpointChunk chunk = Chunk(1 + below(12), "state", below(3), below(2) == 0);
        chunk.group = id;
        chunk.from = ReplicaId(1 + below(5));
        chunk.term = group->status().term + below(2);
        host->Receive(chunk);
      }
      Message m = From(ReplicaId(1 + below(5)), kTypes[below(std::size(kTypes))],
                       std::max<Term>(1, group->status().term + below(3)) - below(2));
      m.group = id;
      m.index = below(6);
      m.log_term = below(m.term + 1);
      m.commit = below(10) == 0 ? below(6) : std::min(below(6), group->status().commit);
      m.reject = below(2) == 0;
      m.reject_hint = below(9);
      if (m.type == MessageType::kAppend) {
        Term term = m.log_term;
        for (uint64_t n = below(4); n > 0; --n) {
          term = std::max<Term>(1, term + (term < m.term ? below(2) : 0));
          const bool change = below(4) == 0;
          m.entries.push_back(
              {.term = term,
               .kind = change ? EntryKind::kChange : EntryKind::kData,
               .payload = below(5) == 0
                              ? nullptr
                              : MakePayload(change ? EncodeChange({.kind = static_cast<MemberChange::Kind>(
                                                                       1 + below(3)),
                                                                   .replica = ReplicaId(1 + below(5))})
                                                   : "x")});
        }
      }
      for (const Message& sent : transport.messages)
        if (below(3) == 0 && !sent.context.empty()) m.context = sent.context;
      Deliver(m);
      if (below(3) == 0) Drain();
      if (below(6) == 0) (void)machine.FinishPending();
      transport.messages.clear();
    }
    Drain();
    const Status failure = group->status().failure;
    stopped += !failure.ok();
    const std::string why = failure.ToString();
    EXPECT_TRUE(failure.ok() || why.find("tocommit(") != why.npos ||
                why.find("conflict with committed entry") != why.npos)
        << why;
    (void)machine.FinishPending();
    host->Close(id);
  }
  EXPECT_LT(stopped, kRuns);
  EXPECT_GT(refused, 0u);
}

}  // namespace
}  // namespace curvefs::raft
