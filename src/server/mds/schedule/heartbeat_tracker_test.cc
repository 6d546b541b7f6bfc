// Tests registration, heartbeats and the commands in their replies, on a state without etcd.
#include "server/mds/schedule/heartbeat_tracker.h"

#include <gtest/gtest.h>

#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

using namespace std::chrono_literals;

class HeartbeatTrackerTest : public testing::Test {
 protected:
  HeartbeatTrackerTest() {
    context_.random = [this] { return ++random_; };
    for (uint32_t id = 1; id <= 4; ++id) EXPECT_TRUE(Join(id, &joined_[id]).ok());
    proto::FsInfo fs;
    fs.set_fs_id(1);
    fs.set_state(proto::FS_INITED);
    proto::Copyset copyset;
    copyset.set_copyset_id(1);
    copyset.set_pool_id(1);
    copyset.set_fs_id(1);
    copyset.set_state(proto::COPYSET_READY);
    for (uint32_t id = 1; id <= 3; ++id) copyset.add_peer()->set_replica_id(id);
    StateTxn txn(state_);
    txn.Put(fs);
    txn.Put(copyset);
    txn.NextIds(kCopysetIds);
    txn.TakeChanges();
  }
  static proto::RegisterMetaserverRequest RequestOf(uint32_t id) {
    proto::RegisterMetaserverRequest request;
    const std::string n = std::to_string(id);
    request.set_uuid("uuid" + n);
    request.set_token("a token of sufficient length " + n);
    request.set_pool("pool");
    request.set_zone("zone" + n);
    request.set_host_name("host" + n);
    request.set_address("10.0.0." + n + ":8200");
    request.set_grpc_address("10.0.0." + n + ":8201");
    return request;
  }
  Status Join(const proto::RegisterMetaserverRequest& request, proto::RegisterMetaserverResponse* response) {
    response->Clear();
    StateTxn txn(state_);
    const Status s = JoinCluster(txn, context_, request, response);
    changed_ = txn.size();
    if (s.ok()) txn.TakeChanges();
    return s;
  }
  Status Join(uint32_t id, proto::RegisterMetaserverResponse* response) {
    return Join(RequestOf(id), response);
  }
  proto::HeartbeatRequest Beat(uint32_t id) {
    proto::HeartbeatRequest beat;
    beat.set_metaserver_id(id);
    beat.set_token(RequestOf(id).token());
    beat.set_cluster_uuid(joined_[1].cluster_uuid());
    beat.set_disk_bytes(100);
    beat.set_disk_free_bytes(50);
    return beat;
  }
  static proto::CopysetStatus* Replica(proto::HeartbeatRequest* beat, uint64_t replica, uint64_t term,
                                       std::vector<uint64_t> members = {}) {
    auto* status = beat->add_copyset();
    status->set_copyset_id(1);
    status->set_replica_id(replica);
    status->set_term(term);
    status->set_applied(10);
    status->set_leads(!members.empty());
    for (uint64_t member : members) status->add_peer()->set_replica_id(member);
    return status;
  }
  proto::HeartbeatResponse FillReply(HeartbeatTracker& tracker, const Schedule& schedule, uint32_t id,
                                     bool grace_period_over = true) {
    proto::HeartbeatResponse response;
    tracker.FillReply(state_, tracker.View(state_, now_), schedule, id, 77, grace_period_over, &response);
    return response;
  }

  State state_;
  OpContext context_;
  uint64_t random_ = 0;
  size_t changed_ = 0;
  std::map<uint32_t, proto::RegisterMetaserverResponse> joined_;
  SteadyTime now_{SteadyTime{} + 1h};
};

TEST_F(HeartbeatTrackerTest, RegistrationIsIdempotentAndAuthenticated) {
  proto::RegisterMetaserverResponse again;
  ASSERT_TRUE(Join(2, &again).ok());
  EXPECT_EQ(changed_, 0u) << "a repeated registration writes nothing";
  EXPECT_EQ(again.metaserver().metaserver_id(), 2u);
  EXPECT_EQ(again.cluster_uuid(), joined_[1].cluster_uuid());
  EXPECT_TRUE(again.metaserver().token().empty()) << "the reply must not contain the token";
  EXPECT_EQ(state_.All<proto::Pool>().size(), 1u);
  EXPECT_EQ(state_.All<proto::Zone>().size(), 4u);

  auto request = RequestOf(2);
  request.set_cluster_uuid(again.cluster_uuid());
  request.set_address("10.0.0.2:9999");
  ASSERT_TRUE(Join(request, &again).ok());
  EXPECT_EQ(again.metaserver().address(), "10.0.0.2:9999");
  request.clear_address();
  ASSERT_TRUE(Join(request, &again).ok());
  EXPECT_EQ(again.metaserver().address(), "10.0.0.2:9999")
      << "a registration without an address keeps the old one";
  proto::ListPartitionRequest list;
  proto::ListCopysetResponse copysets;
  ASSERT_TRUE(ListCopyset(state_, &copysets).ok());
  EXPECT_EQ(copysets.copyset(0).peer(1).address(), "10.0.0.2:9999") << "copysets list the current address";

  request = RequestOf(2);
  request.set_cluster_uuid("another");
  EXPECT_EQ(Join(request, &again).code(), Code::kNotPermitted);
  request = RequestOf(2);
  request.set_token("a different registration token");
  EXPECT_EQ(Join(request, &again).code(), Code::kNotPermitted);
  request.set_token("short");
  EXPECT_EQ(Join(request, &again).code(), Code::kInvalid);
  request = RequestOf(2);
  request.set_zone("zone3");
  EXPECT_EQ(Join(request, &again).code(), Code::kExists) << "a metaserver cannot change its zone";
  request = RequestOf(2);
  request.set_host_name("renamed.example.org");
  EXPECT_TRUE(Join(request, &again).ok()) << "the host name may change";
  EXPECT_EQ(again.metaserver().metaserver_id(), 2u);
  request = RequestOf(2);
  request.clear_zone();
  request.set_server_id(1);
  EXPECT_EQ(Join(request, &again).code(), Code::kNotPermitted)
      << "a self-registered metaserver cannot be registered manually";
  request = RequestOf(5);
  request.set_address("10.0.0.3:8200");
  EXPECT_EQ(Join(request, &again).code(), Code::kExists) << "the address belongs to another metaserver";
  EXPECT_EQ(state_.All<proto::Zone>().size(), 4u) << "a rejected registration is rolled back";
}

TEST_F(HeartbeatTrackerTest, RejectsUnauthorizedHeartbeats) {
  HeartbeatTracker tracker({}, now_);
  EXPECT_TRUE(tracker.RecordHeartbeat(state_, Beat(1), now_).ok());
  auto beat = Beat(1);
  beat.set_token(RequestOf(2).token());
  EXPECT_EQ(tracker.RecordHeartbeat(state_, beat, now_).code(), Code::kNotPermitted);
  beat = Beat(1);
  beat.set_cluster_uuid("another");
  EXPECT_EQ(tracker.RecordHeartbeat(state_, beat, now_).code(), Code::kNotPermitted);
  EXPECT_EQ(tracker.RecordHeartbeat(state_, Beat(9), now_).code(), Code::kNotFound);
  beat = Beat(1);
  Replica(&beat, 1, 1, std::vector<uint64_t>(1000, 1));
  EXPECT_EQ(tracker.RecordHeartbeat(state_, beat, now_).code(), Code::kInvalid);
}

TEST_F(HeartbeatTrackerTest, MarksSilentMetaserverUnstableThenOffline) {
  const HeartbeatOptions options;
  HeartbeatTracker tracker(options, now_);
  EXPECT_FALSE(tracker.GracePeriodOver(now_));
  auto health = [&](uint32_t id) { return tracker.View(state_, now_).metaservers.at(id).health; };
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, Beat(1), now_).ok());
  EXPECT_EQ(health(1), Health::kOnline);
  EXPECT_TRUE(tracker.View(state_, now_).metaservers.at(1).stable) << "it was online before this epoch";
  EXPECT_EQ(health(2), Health::kUnknown);
  now_ += options.unstable_after;
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, Beat(1), now_).ok());
  EXPECT_TRUE(tracker.GracePeriodOver(now_));
  EXPECT_EQ(health(2), Health::kUnstable);
  EXPECT_EQ(HeartbeatTracker::Unreachable(tracker.View(state_, now_)), (std::set<uint32_t>{2, 3, 4}));
  now_ += options.offline_after - options.unstable_after;
  EXPECT_EQ(health(2), Health::kOffline);
  bool report = false;
  for (const Notice& notice : tracker.HealthChanges(tracker.View(state_, now_), now_))
    report |= notice.warning &&
              notice.text == "metaserver is offline; replacing its replicas metaserver=2 silent_for=10m";
  EXPECT_TRUE(report);
  EXPECT_TRUE(tracker.HealthChanges(tracker.View(state_, now_), now_).empty())
      << "a change is reported only once";
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, Beat(2), now_).ok());
  EXPECT_EQ(health(2), Health::kOnline);
  EXPECT_FALSE(tracker.View(state_, now_).metaservers.at(2).stable) << "it receives no work immediately";
  auto full = Beat(2);
  full.set_disk_free_bytes(5);
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, full, now_).ok());
  EXPECT_TRUE(tracker.View(state_, now_).metaservers.at(2).full);
  full.set_disk_bytes(uint64_t{1000} << 30);
  full.set_disk_free_bytes(uint64_t{20} << 30);
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, full, now_).ok());
  EXPECT_FALSE(tracker.View(state_, now_).metaservers.at(2).full) << "2% of a large disk is ample";
}

TEST_F(HeartbeatTrackerTest, TakesMembersFromLeaderWithHighestTerm) {
  HeartbeatTracker tracker({}, now_);
  auto old = Beat(1), young = Beat(2);
  Replica(&old, 1, 5, {1, 2, 3});
  Replica(&young, 2, 6, {2, 3, ReplicaId(1, 4)});
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, young, now_).ok());
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, old, now_).ok());
  EXPECT_EQ(tracker.View(state_, now_).copysets.at(1).leader, 2u);
  const auto changed = tracker.MembersToRecord(state_);
  ASSERT_EQ(changed.size(), 1u);
  StateTxn txn(state_);
  ASSERT_TRUE(RecordMembers(txn, 1, changed[0].second).ok());
  txn.TakeChanges();
  EXPECT_TRUE(tracker.MembersToRecord(state_).empty());
  const auto* row = state_.Find<proto::Copyset>(CopysetKey(1));
  EXPECT_EQ(row->epoch(), 1u);
  EXPECT_EQ(row->peer(2).address(), "10.0.0.4:8200");
}

TEST_F(HeartbeatTrackerTest, DestroysUnwantedReplicaOnlyWhenCertain) {
  const Schedule none({});
  HeartbeatTracker tracker({}, now_);
  auto stranger = Beat(4), leader = Beat(1);
  Replica(&stranger, ReplicaId(9, 4), 7);
  Replica(&leader, 1, 6, {1, 2, 3});
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, stranger, now_).ok());
  EXPECT_EQ(FillReply(tracker, none, 4).command_size(), 0) << "no leader has reported";
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, leader, now_).ok());
  EXPECT_EQ(FillReply(tracker, none, 4).command_size(), 0)
      << "the replica has seen a higher term than the leader";
  leader.mutable_copyset(0)->set_term(7);
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, leader, now_).ok());
  EXPECT_EQ(FillReply(tracker, none, 4, false).command_size(), 0) << "the grace period is not over";
  const auto reply = FillReply(tracker, none, 4);
  ASSERT_EQ(reply.command_size(), 1);
  EXPECT_TRUE(reply.command(0).destroy().force());
  EXPECT_EQ(reply.command(0).destroy().header().mds_epoch(), 77u);
  EXPECT_EQ(reply.command(0).destroy().header().copyset_id(), 1u);
  EXPECT_EQ(FillReply(tracker, none, 1).command_size(), 0) << "members are not destroyed";
  EXPECT_EQ(FillReply(tracker, none, 1).peer_size(), 2) << "the addresses of its peers";

  // An unknown copyset is destroyed only if it has a tombstone, because it may be newer than a restored
  // state.
  auto unknown = Beat(3);
  Replica(&unknown, 3, 1)->set_copyset_id(5000);
  StateTxn txn(state_);
  EXPECT_GT(txn.NextIds(kCopysetIds, 6000), 0u);
  txn.TakeChanges();
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, unknown, now_).ok());
  EXPECT_EQ(FillReply(tracker, none, 3).command_size(), 0);
  StateTxn marked(state_);
  proto::Counter gone;
  gone.set_name(CopysetTombstone(5000, ""));
  gone.set_value(1);
  marked.Put(gone);
  marked.TakeChanges();
  EXPECT_EQ(FillReply(tracker, none, 3).command_size(), 1);
}

TEST_F(HeartbeatTrackerTest, MarksMissingVoterAsFailed) {
  HeartbeatTracker tracker({}, now_);
  auto leader = Beat(1), follower = Beat(3);
  Replica(&leader, 1, 6, {1, 2, 3});
  Replica(&follower, 3, 6);
  const auto failed = [&] {
    for (const auto& beat : {leader, Beat(2), follower})
      EXPECT_TRUE(tracker.RecordHeartbeat(state_, beat, now_).ok());
    const ClusterView view = tracker.View(state_, now_);
    std::vector<uint64_t> ids;
    for (const Member& member : view.copysets.at(1).members)
      if (member.failed) ids.push_back(member.replica);
    return ids;
  };
  const auto set_state = [&](proto::CopysetState state) {
    proto::Copyset copyset = *state_.Find<proto::Copyset>(CopysetKey(1));
    copyset.set_state(state);
    StateTxn txn(state_);
    txn.Put(copyset);
    txn.TakeChanges();
  };
  set_state(proto::COPYSET_PLANNED);  // Two of three replicas can already elect a leader.
  for (int i = 0; i < 10; ++i, now_ += 5s) ASSERT_TRUE(tracker.RecordHeartbeat(state_, leader, now_).ok());
  set_state(proto::COPYSET_READY);
  EXPECT_TRUE(failed().empty()) << "the heartbeat may be older than the replica";
  now_ += tracker.options().unstable_after;
  EXPECT_EQ(failed(), std::vector<uint64_t>{2});
}

TEST_F(HeartbeatTrackerTest, MarksMissingLearnerAsFailed) {
  HeartbeatTracker tracker({}, now_);
  auto leader = Beat(1);
  Replica(&leader, 1, 6, {1, 2})->mutable_peer(1)->set_learner(true);
  for (const bool overdue : {false, true}) {
    for (const auto& beat : {leader, Beat(2)}) ASSERT_TRUE(tracker.RecordHeartbeat(state_, beat, now_).ok());
    EXPECT_EQ(tracker.View(state_, now_).copysets.at(1).members.at(1).failed, overdue);
    now_ += tracker.options().unstable_after;
  }
}

TEST_F(HeartbeatTrackerTest, ReportsStuckVoterOnce) {
  HeartbeatTracker tracker({}, now_);
  auto leader = Beat(1), stuck = Beat(2), slow = Beat(3);
  Replica(&leader, 1, 6, {1, 2, 3})->set_applied(1000);
  Replica(&stuck, 2, 6);
  auto* moves = Replica(&slow, 3, 6);
  std::vector<std::string> logged;
  for (int i = 0; i < 50; ++i, now_ += 5s) {
    moves->set_applied(moves->applied() + 1);
    for (const auto& beat : {leader, stuck, slow})
      ASSERT_TRUE(tracker.RecordHeartbeat(state_, beat, now_).ok());
    for (const Notice& notice : tracker.StuckReplicas(tracker.View(state_, now_), now_))
      logged.push_back(notice.text);
  }
  ASSERT_EQ(logged.size(), 1u);
  EXPECT_TRUE(logged[0].ends_with("copyset=1 replica=2 applied=10 leader_applied=1000 stalled_for=1m"))
      << logged[0];
}

TEST_F(HeartbeatTrackerTest, NewMetaserverIsNotOffline) {
  HeartbeatTracker tracker({}, now_);
  tracker.TrackNewMetaservers(state_, now_);
  now_ += 1h;
  ASSERT_TRUE(Join(5, &joined_[5]).ok());
  tracker.TrackNewMetaservers(state_, now_);
  EXPECT_EQ(HeartbeatTracker::Silent(tracker.View(state_, now_)), (std::set<uint32_t>{1, 2, 3, 4}));
}

// Each step is sent once heartbeats show that the previous one is complete.
TEST_F(HeartbeatTrackerTest, SendsOperatorStepsToTheRightMetaserver) {
  const HeartbeatOptions options{.unstable_after = 1h, .offline_after = 2h};
  HeartbeatTracker tracker(options, now_);
  for (uint32_t id = 2; id <= 4; ++id) ASSERT_TRUE(tracker.RecordHeartbeat(state_, Beat(id), now_).ok());
  now_ += 2h;
  auto leader = Beat(2), target = Beat(4);
  Replica(&leader, 2, 6, {1, 2, 3});
  for (uint32_t id = 2; id <= 4; ++id) ASSERT_TRUE(tracker.RecordHeartbeat(state_, Beat(id), now_).ok());
  now_ += 2min;
  for (const auto& beat : {leader, Beat(3), target})
    ASSERT_TRUE(tracker.RecordHeartbeat(state_, beat, now_).ok());
  Schedule schedule({});
  schedule.Tick(tracker.View(state_, now_), now_, [] { return 7; });
  ASSERT_EQ(schedule.operators().size(), 1u);
  const uint64_t replica = ReplicaId(7, 4);

  EXPECT_EQ(FillReply(tracker, schedule, 2).command_size(), 0);
  auto reply = FillReply(tracker, schedule, 4);
  ASSERT_EQ(reply.command_size(), 1);
  EXPECT_EQ(reply.command(0).create().replica_id(), replica);
  EXPECT_EQ(reply.command(0).create().peer_size(), 0) << "a joining replica gets no initial members";
  EXPECT_EQ(reply.command(0).create().header().mds_epoch(), 77u);

  Replica(&target, replica, 0);
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, target, now_).ok());
  EXPECT_EQ(FillReply(tracker, schedule, 4).command_size(), 0)
      << "the new replica is neither created again nor destroyed";
  reply = FillReply(tracker, schedule, 2);
  ASSERT_EQ(reply.command_size(), 1);
  EXPECT_EQ(reply.command(0).change().change(), proto::ADD_LEARNER);
  EXPECT_EQ(reply.command(0).change().peer().address(), "10.0.0.4:8200");

  leader = Beat(2);
  Replica(&leader, 2, 6, {1, 2, 3, replica})->mutable_peer(3)->set_learner(true);
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, leader, now_).ok());
  reply = FillReply(tracker, schedule, 2);
  ASSERT_EQ(reply.command_size(), 1);
  EXPECT_EQ(reply.command(0).change().change(), proto::PROMOTE);

  leader = Beat(2);
  Replica(&leader, 2, 6, {1, 2, 3, replica});
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, leader, now_).ok());
  reply = FillReply(tracker, schedule, 2);
  ASSERT_EQ(reply.command_size(), 1);
  EXPECT_EQ(reply.command(0).change().change(), proto::REMOVE);
  EXPECT_EQ(reply.command(0).change().peer().replica_id(), 1u);

  leader = Beat(2);
  Replica(&leader, 2, 6, {2, 3, replica});
  ASSERT_TRUE(tracker.RecordHeartbeat(state_, leader, now_).ok());
  EXPECT_EQ(FillReply(tracker, schedule, 2).command_size(), 0);
  schedule.Tick(tracker.View(state_, now_), now_, [] { return 8; });
  EXPECT_TRUE(schedule.operators().empty());
  EXPECT_EQ(schedule.done(Scheduler::kRecover), 1u);
}

}  // namespace
}  // namespace curvefs::mds
