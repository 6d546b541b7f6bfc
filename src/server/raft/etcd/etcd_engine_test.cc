#include "server/raft/etcd/etcd_engine.h"

#include <gtest/gtest.h>

#include <condition_variable>
#include <map>
#include <mutex>

#include "server/raft/etcd/host_fixture_test.h"

namespace curvefs::raft {
namespace {

EngineGroup Fresh(ReplicaId self, Members members) {
  CheckpointMeta base{.index = 1, .term = 1, .members = members};
  return {.self = self,
          .hard = {.term = 1, .commit = 1},
          .applied = 1,
          .members = members,
          .checkpoint = base,
          .base = base};
}

Output RunOne(Engine& engine, GroupId group) {
  Output out;
  engine.Run([&](GroupId g, Output& o) {
    if (g == group) out = std::move(o);
  });
  return out;
}

// Advances until the group produces no more Readys, and returns all of them.
std::vector<Ready> Drain(Engine& engine, GroupId group, Output first) {
  std::vector<Ready> seen;
  Output out = std::move(first);
  while (out.ready) {
    seen.push_back(std::move(*out.ready));
    engine.Advance(group);
    out = RunOne(engine, group);
  }
  return seen;
}

// Wins the pre-vote and the vote as the only voter. Each of them needs one Advance, at which the engine
// counts its own vote. Returns the first Output as the leader.
Output WinElection(Engine& engine, GroupId group) {
  engine.Campaign(group);
  Output out = RunOne(engine, group);
  while (out.ready && out.status.role != Role::kLeader) {
    engine.Advance(group);
    out = RunOne(engine, group);
  }
  return out;
}

TEST(EtcdEngine, SingleVoterElectsItselfAndCommits) {
  auto engine = MakeEtcdEngine();
  GroupId g(7);
  engine->AddGroup(g, Fresh(k1, {.voters = {k1}}));
  engine->Propose(g, 50, 3);
  Output out = RunOne(*engine, g);
  EXPECT_EQ(out.dropped, std::vector<Handle>{50});  // There is no leader yet.
  out = WinElection(*engine, g);
  EXPECT_EQ(out.status.role, Role::kLeader);
  EXPECT_EQ(out.status.hard.term, 2u);
  auto ready = Drain(*engine, g, std::move(out));
  ASSERT_EQ(ready.size(), 2u);
  EXPECT_TRUE(ready[0].must_sync);
  ASSERT_EQ(ready[0].entries.size(), 1u);
  EXPECT_EQ(ready[0].entries[0].index, 2u);
  EXPECT_EQ(ready[0].entries[0].handle, 0u);
  ASSERT_EQ(ready[1].committed.size(), 1u);
  EXPECT_FALSE(ready[1].must_sync);

  engine->Propose(g, 51, 1000);
  engine->Propose(g, 52, 2000);
  out = RunOne(*engine, g);
  ASSERT_EQ(out.ready->entries.size(), 2u);
  EXPECT_EQ(out.ready->entries[1].handle, 52u);
  EXPECT_EQ(out.ready->entries[1].size, 2000u);
  EXPECT_TRUE(out.ready->committed.empty()) << "the leader's own copy counts only after Advance";
  // No second Ready while one is outstanding.
  engine->Propose(g, 53, 1);
  EXPECT_FALSE(RunOne(*engine, g).ready.has_value());
  engine->Advance(g);
  out = RunOne(*engine, g);
  ASSERT_TRUE(out.ready.has_value());
  EXPECT_EQ(out.ready->committed.size(), 2u);
  EXPECT_EQ(out.ready->entries.at(0).handle, 53u);
}

TEST(EtcdEngine, AllowsOneMembershipChangeAtATime) {
  auto engine = MakeEtcdEngine();
  GroupId g(7);
  engine->AddGroup(g, Fresh(k1, {.voters = {k1}}));
  Drain(*engine, g, WinElection(*engine, g));
  MemberChange change{.kind = MemberChange::Kind::kAddLearner, .replica = k2};
  engine->ProposeChange(g, 60, 9, change);
  engine->ProposeChange(g, 61, 9, change);  // Becomes an empty entry.
  Output out = RunOne(*engine, g);
  ASSERT_EQ(out.ready->entries.size(), 2u);
  EXPECT_EQ(out.ready->entries[0].kind, EntryKind::kChange);
  EXPECT_EQ(out.ready->entries[0].handle, 60u);
  EXPECT_EQ(out.ready->entries[0].size, 9u);
  EXPECT_EQ(out.ready->entries[1].kind, EntryKind::kData);
  EXPECT_EQ(out.ready->entries[1].handle, 0u);
  engine->Advance(g);
  out = RunOne(*engine, g);
  ASSERT_TRUE(out.ready.has_value());
  ASSERT_EQ(out.ready->committed.size(), 2u);
  engine->ApplyChange(g, out.ready->committed[0].index, change);
  engine->Advance(g);
  out = RunOne(*engine, g);
  EXPECT_EQ(out.members, (Members{.voters = {k1}, .learners = {k2}}));
  // The log starts at index 2, so the empty learner needs a checkpoint. The existing one does not list it as
  // a member.
  auto find_checkpoint = [&](std::vector<Ready> all) {
    for (Ready& r : all) {
      for (EngineMessage& m : r.messages) {
        if (m.type == MessageType::kCheckpoint) return m.checkpoint.index;
      }
    }
    return Index{0};
  };
  Drain(*engine, g, std::move(out));
  Message reject;
  reject.type = MessageType::kAppendReply;
  reject.group = g;
  reject.from = k2;
  reject.to = k1;
  reject.term = 2;
  reject.reject = true;
  bool wanted = false;
  for (Index probe : {3, 2, 1}) {
    reject.index = probe;
    engine->Step(g, reject, {});
    out = RunOne(*engine, g);
    wanted |= out.wants_checkpoint;
    EXPECT_EQ(find_checkpoint(Drain(*engine, g, std::move(out))), 0u);
  }
  EXPECT_TRUE(wanted);
  engine->OnCheckpointCreated(g, {.index = 4, .term = 2, .members = {.voters = {k1}, .learners = {k2}}});
  engine->Compact(g, 4);
  for (int i = 0; i < 3; ++i) engine->Tick(g);
  reject.type = MessageType::kHeartbeatReply;
  reject.reject = false;
  engine->Step(g, reject, {});
  out = RunOne(*engine, g);
  EXPECT_EQ(find_checkpoint(Drain(*engine, g, std::move(out))), 4u);
}

TEST(EtcdEngine, FollowerIdentifiesEntriesByHandleUntilDurable) {
  auto engine = MakeEtcdEngine();
  GroupId g(7);
  engine->AddGroup(g, Fresh(k1, {.voters = {k1, k2, k3}}));
  Message append;
  append.type = MessageType::kAppend;
  append.group = g;
  append.from = k2;
  append.to = k1;
  append.term = 2;
  append.log_term = 1;
  append.index = 1;
  append.entries = {{.term = 2, .index = 2, .payload = MakePayload("xyz")},
                    {.term = 2, .index = 3, .kind = EntryKind::kChange, .payload = MakePayload("change")}};
  std::vector<Handle> handles{70, 71};
  engine->Step(g, append, handles);
  Output out = RunOne(*engine, g);
  EXPECT_EQ(out.status.leader, k2);
  ASSERT_EQ(out.ready->entries.size(), 2u);
  EXPECT_EQ(out.ready->entries[0].handle, 70u);
  EXPECT_EQ(out.ready->entries[0].size, 3u);
  EXPECT_EQ(out.ready->entries[1].handle, 71u);
  EXPECT_EQ(out.ready->entries[1].kind, EntryKind::kChange);
  ASSERT_EQ(out.ready->messages.size(), 1u);
  EXPECT_EQ(out.ready->messages[0].type, MessageType::kAppendReply);
  EXPECT_EQ(out.ready->messages[0].index, 3u);
  engine->Advance(g);
  Drain(*engine, g, RunOne(*engine, g));
  append.commit = 3;
  append.index = 3;
  append.log_term = 2;
  append.entries.clear();
  engine->Step(g, append, {});
  out = RunOne(*engine, g);
  ASSERT_EQ(out.ready->committed.size(), 2u);
  EXPECT_EQ(out.ready->committed[0].handle, 0u);
  EXPECT_FALSE(out.ready->must_sync);  // The commit index does not have to be durable.
}

// The library would forward these requests to the leader, using message types that we do not support.
TEST(EtcdEngine, FollowerDoesNotForwardLeaderRequests) {
  auto engine = MakeEtcdEngine();
  GroupId g(7);
  engine->AddGroup(g, Fresh(k1, {.voters = {k1, k2, k3}}));
  Message heartbeat;
  heartbeat.type = MessageType::kHeartbeat;
  heartbeat.group = g;
  heartbeat.from = k2;
  heartbeat.to = k1;
  heartbeat.term = 2;
  engine->Step(g, heartbeat, {});
  engine->ReadIndex(g, "12345678");
  engine->TransferLeader(g, k3);
  Output out = RunOne(*engine, g);
  EXPECT_EQ(out.panic, "");
  EXPECT_EQ(out.status.leader, k2);
  for (const Ready& ready : Drain(*engine, g, std::move(out))) {
    EXPECT_TRUE(ready.reads.empty());
    for (const EngineMessage& m : ready.messages) EXPECT_EQ(m.type, MessageType::kHeartbeatReply);
  }
}

TEST(EtcdEngine, RestartsFromItsLog) {
  auto engine = MakeEtcdEngine();
  GroupId g(7);
  EngineGroup state = Fresh(k1, {.voters = {k1}});
  state.hard = {.term = 5, .vote = k1, .commit = 3};
  state.log = {
      {.term = 4, .index = 2, .size = 10}, {.term = 5, .index = 3, .size = 10}, {.term = 5, .index = 4}};
  state.applied = 2;
  engine->AddGroup(g, state);
  Output out = RunOne(*engine, g);
  ASSERT_TRUE(out.ready.has_value());
  ASSERT_EQ(out.ready->committed.size(), 1u);
  EXPECT_EQ(out.ready->committed[0].index, 3u);
  EXPECT_EQ(out.status.hard, state.hard);
}

TEST(EtcdEngine, CheckpointDuringOutstandingReadyStopsGroup) {
  auto engine = MakeEtcdEngine();
  GroupId g(7);
  engine->AddGroup(g, Fresh(k1, {.voters = {k1, k2, k3}}));
  engine->Campaign(g);
  ASSERT_TRUE(RunOne(*engine, g).ready.has_value());
  Message checkpoint;
  checkpoint.type = MessageType::kCheckpoint;
  checkpoint.group = g;
  checkpoint.from = k2;
  checkpoint.to = k1;
  checkpoint.term = 3;
  checkpoint.checkpoint = {.index = 9, .term = 2, .members = {.voters = {k1, k2, k3}}};
  engine->Step(g, checkpoint, {});
  EXPECT_NE(RunOne(*engine, g).panic.find("outstanding"), std::string::npos);
}

TEST(EtcdEngine, PanicStopsOnlyItsOwnGroup) {
  auto engine = MakeEtcdEngine();
  engine->AddGroup(GroupId(1), Fresh(k1, {.voters = {k1}}));
  engine->AddGroup(GroupId(2), Fresh(k1, {.voters = {k1}}));
  PanicForTest(*engine, GroupId(1));
  engine->Campaign(GroupId(1));
  engine->Campaign(GroupId(2));
  std::map<GroupId, Output> outs;
  engine->Run([&](GroupId g, Output& out) { outs[g] = std::move(out); });
  EXPECT_EQ(outs[GroupId(1)].panic, "requested by a test");
  EXPECT_EQ(outs[GroupId(2)].panic, "");
  EXPECT_EQ(outs[GroupId(2)].status.role, Role::kPreCandidate);
  Drain(*engine, GroupId(2), std::move(outs[GroupId(2)]));
  engine->Tick(GroupId(2));
  EXPECT_EQ(RunOne(*engine, GroupId(2)).status.role, Role::kLeader);
  engine->Tick(GroupId(1));
  EXPECT_FALSE(RunOne(*engine, GroupId(1)).panic.empty());
  // An inconsistent initial state also causes a panic.
  EngineGroup broken = Fresh(k1, {.voters = {k1}});
  broken.applied = 99;
  engine->AddGroup(GroupId(3), broken);
  EXPECT_NE(RunOne(*engine, GroupId(3)).panic.find("out of range"), std::string::npos);
  engine->RemoveGroup(GroupId(1));
  engine->AddGroup(GroupId(1), Fresh(k1, {.voters = {k1}}));
  EXPECT_EQ(WinElection(*engine, GroupId(1)).status.role, Role::kLeader);
}

TEST(EtcdEngine, ElectionTimeoutsFollowSeed) {
  auto ticks_to_campaign = [](int64_t seed) {
    SeedEtcdEngines(seed);
    std::vector<int> ticks;
    auto engine = MakeEtcdEngine();
    for (uint64_t i = 1; i <= 20; ++i) {
      GroupId g(i);
      engine->AddGroup(g, Fresh(k1, {.voters = {k1, k2, k3}}));
      for (int n = 1;; ++n) {
        engine->Tick(g);
        Output out = RunOne(*engine, g);
        if (out.status.role != Role::kPreCandidate) continue;  // Pre-vote is enabled.
        EXPECT_EQ(out.ready->messages.at(0).type, MessageType::kPreVote);
        ticks.push_back(n);
        break;
      }
    }
    return ticks;
  };
  auto first = ticks_to_campaign(1);
  EXPECT_EQ(first, ticks_to_campaign(1));
  EXPECT_NE(first, ticks_to_campaign(2));
  for (int n : first) EXPECT_TRUE(n >= 10 && n < 20) << n;
}

TEST(EtcdEngine, LeaderWithoutQuorumStepsDown) {
  auto engine = MakeEtcdEngine();
  GroupId g(7);
  engine->AddGroup(g, Fresh(k1, {.voters = {k1, k2}}));
  engine->Campaign(g);
  Drain(*engine, g, RunOne(*engine, g));
  Message vote;
  vote.group = g;
  vote.from = k2;
  vote.to = k1;
  vote.term = 2;
  vote.type = MessageType::kPreVoteReply;
  engine->Step(g, vote, {});
  Drain(*engine, g, RunOne(*engine, g));
  vote.type = MessageType::kVoteReply;
  engine->Step(g, vote, {});
  Output out = RunOne(*engine, g);
  EXPECT_EQ(out.status.role, Role::kLeader);
  Drain(*engine, g, std::move(out));
  Role role = Role::kLeader;
  for (int i = 0; i < 40 && role == Role::kLeader; ++i) {
    engine->Tick(g);
    out = RunOne(*engine, g);
    role = out.status.role;
    Drain(*engine, g, std::move(out));
  }
  EXPECT_NE(role, Role::kLeader);
}

TEST(EtcdEngine, ReturnsResultsLargerThanBuffer) {
  auto engine = MakeEtcdEngine();
  GroupId g(7);
  engine->AddGroup(g, Fresh(k1, {.voters = {k1}}));
  Drain(*engine, g, WinElection(*engine, g));
  for (Handle h = 100; h < 20100; ++h) engine->Propose(g, h, 1);
  Output out = RunOne(*engine, g);
  ASSERT_EQ(out.ready->entries.size(), 20000u);
  EXPECT_EQ(out.ready->entries.back().handle, 20099u);
}

TEST(EtcdEngine, RunsOnGoRuntimeThread) {
  std::mutex mu;
  std::condition_variable changed;
  bool done = false;
  Role role = Role::kFollower;
  StartEngineThread([&] {
    auto engine = MakeEtcdEngine();
    engine->AddGroup(GroupId(1), Fresh(k1, {.voters = {k1}}));
    Role now = WinElection(*engine, GroupId(1)).status.role;
    std::lock_guard lock(mu);
    role = now;
    done = true;
    changed.notify_one();
  });
  std::unique_lock lock(mu);
  changed.wait(lock, [&] { return done; });
  EXPECT_EQ(role, Role::kLeader);
}

}  // namespace
}  // namespace curvefs::raft
