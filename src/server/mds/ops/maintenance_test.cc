// Tests spare partitions, the removal of deleted file systems, and recovery after an etcd restore.
#include <gtest/gtest.h>

#include "server/mds/ops/operations.h"
#include "server/mds/schedule/heartbeat_tracker.h"

namespace curvefs::mds {
namespace {

class MaintenanceTest : public testing::Test {
 protected:
  MaintenanceTest() {
    context_.random = [this] { return ++random_; };
    for (int i = 1; i <= 3; ++i) {
      proto::RegisterMetaserverRequest request;
      const std::string n = std::to_string(i);
      request.set_uuid("uuid" + n);
      request.set_token("a token of sufficient length");
      request.set_pool("pool");
      request.set_zone("zone" + n);
      request.set_host_name("host" + n);
      request.set_address("address" + n);
      proto::RegisterMetaserverResponse response;
      EXPECT_TRUE(Do([&](StateTxn& txn) { return JoinCluster(txn, context_, request, &response); }).ok());
    }
  }
  Status Do(const std::function<Status(StateTxn&)>& operation) {
    StateTxn txn(state_);
    Status s = operation(txn);
    changes_ = txn.size();
    if (s.ok()) txn.TakeChanges();
    return s;
  }
  uint32_t MakeFs(const std::string& name, uint32_t partitions) {
    proto::CreateFsRequest request;
    request.set_fs_name(name);
    request.set_directory("/objects");
    request.set_partitions(partitions);
    proto::CreateFsResponse response;
    EXPECT_TRUE(Do([&](StateTxn& txn) { return CreateFs(txn, context_, request, &response); }).ok());
    EXPECT_TRUE(Do([&](StateTxn& txn) { return MarkFsReady(txn, response.fs().fs_id()); }).ok());
    return response.fs().fs_id();
  }
  void SetFull(uint32_t fs, uint32_t id) {
    proto::CreatePartitionRequest request;
    request.set_fs_id(fs);
    request.add_full(id);
    proto::CreatePartitionResponse response;
    EXPECT_TRUE(Do([&](StateTxn& txn) { return CreatePartition(txn, context_, request, &response); }).ok());
  }

  State state_;
  OpContext context_;
  uint64_t random_ = 0;
  size_t changes_ = 0;
};

TEST_F(MaintenanceTest, ReplacesFullPartition) {
  const uint32_t three = MakeFs("three", 3), one = MakeFs("one", 1);
  EXPECT_TRUE(PartitionsNeeded(state_).empty());
  SetFull(three, 1);
  SetFull(one, 0);
  const auto needed = PartitionsNeeded(state_);
  EXPECT_EQ(needed, (std::vector<std::pair<uint32_t, uint32_t>>{{three, 3}, {one, 3}}));
  for (const auto& [fs, wanted] : needed) {
    EXPECT_TRUE(Do([&, fs = fs, wanted = wanted](StateTxn& txn) {
                  return EnsurePartitions(txn, context_, fs, wanted, [](const proto::Partition&) {});
                }).ok());
  }
  EXPECT_TRUE(PartitionsNeeded(state_).empty());
  EXPECT_EQ(state_.All<proto::Partition>().size(), 8u);
}

TEST_F(MaintenanceTest, SealsFullCopyset) {
  const uint32_t six = MakeFs("six", 6), one = MakeFs("one", 1);
  ASSERT_TRUE(Do([&](StateTxn& txn) { return MarkPartitionsFormatted(txn, six, {0, 1, 2, 3, 4, 5}); }).ok());
  ASSERT_TRUE(Do([&](StateTxn& txn) { return MarkPartitionsFormatted(txn, one, {0}); }).ok());
  using ByFs = std::map<uint32_t, uint32_t>;
  EXPECT_EQ(CopysetsToSeal(state_, {2, 4, 99}), (ByFs{{six, 2}, {one, 4}}));
  auto seal = [&](uint32_t fs, uint32_t id) {
    return Do([&](StateTxn& txn) { return SealCopyset(txn, context_, fs, id); }).code();
  };
  EXPECT_EQ(seal(six, 2), Code::kOk);
  EXPECT_EQ(CopysetsToSeal(state_, {2}), ByFs{});
  std::multiset<uint32_t> open;
  state_.ForEach<proto::Partition>(PartitionPrefix(six), [&](const proto::Partition& p) {
    if (p.state() == proto::PARTITION_READ_WRITE) open.insert(p.copyset_id());
  });
  EXPECT_EQ(open, (std::multiset<uint32_t>{1, 1, 3, 3, 5, 5}));
  EXPECT_EQ(seal(one, 4), Code::kOk);
  EXPECT_EQ(state_.Find<proto::Partition>(PartitionKey(one, 0))->state(), proto::PARTITION_READ_ONLY);
  EXPECT_EQ(state_.Find<proto::Partition>(PartitionKey(one, 1))->copyset_id(), 6u);
}

TEST_F(MaintenanceTest, AbandonedPartitionGetsAnEmptyCopysetAndNoInodes) {
  const uint32_t fs = MakeFs("three", 3);
  ASSERT_TRUE(Do([&](StateTxn& txn) { return MarkPartitionsFormatted(txn, fs, {0, 1, 2}); }).ok());
  const auto abandon = [&](uint32_t copyset) {
    proto::AbandonCopysetRequest request;
    request.set_copyset_id(copyset);
    return Do([&](StateTxn& txn) { return AbandonCopyset(txn, context_, request, nullptr); }).code();
  };
  EXPECT_EQ(abandon(1), Code::kNotSupported);
  EXPECT_EQ(abandon(3), Code::kOk);
  EXPECT_EQ(abandon(3), Code::kNotFound);
  const proto::Partition* partition = state_.Find<proto::Partition>(PartitionKey(fs, 2));
  EXPECT_EQ(partition->copyset_id(), 4u);
  EXPECT_EQ(partition->state(), proto::PARTITION_READ_ONLY);
  EXPECT_FALSE(partition->formatted());
}

TEST_F(MaintenanceTest, PurgesAllRowsOfDeletedFileSystem) {
  MakeFs("other", 3);
  const auto before = state_.Dump();
  const uint32_t fs = MakeFs("big", 3);
  for (int i = 0; i < 12; ++i) {
    for (uint32_t p = 0; p < 16; ++p)
      SetFull(fs, static_cast<uint32_t>(state_.Find<proto::Counter>(CounterKey(PartitionIds(fs)))->value()) -
                      1 - p % 3);
    ASSERT_TRUE(Do([&](StateTxn& txn) {
                  return EnsurePartitions(txn, context_, fs, 16, [](const proto::Partition&) {});
                }).ok());
  }
  EXPECT_EQ(Do([&](StateTxn& txn) { return PurgeFs(txn, fs); }).code(), Code::kInvalid)
      << "the file system has not been deleted";
  EXPECT_TRUE(FileSystemsToPurge(state_).empty());
  proto::DeleteFsInfoRequest request;
  request.set_fs_name("big");
  request.set_data_left(true);
  ASSERT_TRUE(Do([&](StateTxn& txn) { return DeleteFsInfo(txn, request); }).ok());
  for (int i = 0; i < 100 && !FileSystemsToPurge(state_).empty(); ++i)
    ASSERT_TRUE(Do([&](StateTxn& txn) { return PurgeFs(txn, fs); }).ok());
  EXPECT_TRUE(FileSystemsToPurge(state_).empty());
  EXPECT_EQ(state_.Find<proto::Partition>(PartitionKey(fs, 0)), nullptr);
  EXPECT_NE(state_.Find<proto::FsInfo>(FsKey(fs)), nullptr) << "the record locates the remaining objects";
  request.set_data_left(false);
  ASSERT_TRUE(Do([&](StateTxn& txn) { return DeleteFsInfo(txn, request); }).ok());
  ASSERT_EQ(FileSystemsToPurge(state_), std::vector<uint32_t>{fs});
  for (int i = 0; i < 100 && !FileSystemsToPurge(state_).empty(); ++i) {
    ASSERT_TRUE(Do([&](StateTxn& txn) { return PurgeFs(txn, fs); }).ok());
    EXPECT_LE(changes_, 64u);
  }
  auto after = state_.Dump();
  // Only the id counters may have changed.
  for (auto& [key, value] : before) {
    const bool counter = key.starts_with("counter/");
    EXPECT_TRUE(counter || after[key] == value) << key;
    after.erase(key);
  }
  // The copysets' tombstones remain.
  EXPECT_GT(std::erase_if(after, [](const auto& row) { return row.first.starts_with("counter/gone/"); }), 0u);
  EXPECT_TRUE(after.empty()) << after.begin()->first;
}

TEST_F(MaintenanceTest, NewMetaserverTakesOverSilentAddress) {
  proto::RegisterMetaserverRequest request;
  request.set_uuid("a new disk");
  request.set_token("another token of sufficient length");
  request.set_pool("pool");
  request.set_zone("zone2");
  request.set_host_name("host2");
  request.set_address("address2");
  proto::RegisterMetaserverResponse response;
  auto join = [&] {
    return Do([&](StateTxn& txn) { return JoinCluster(txn, context_, request, &response); });
  };
  EXPECT_EQ(join().code(), Code::kExists);
  context_.silent = {2};
  EXPECT_TRUE(join().ok());
  EXPECT_EQ(response.metaserver().metaserver_id(), 4u);
  EXPECT_EQ(state_.Find<proto::Metaserver>(MetaserverKey(2))->address(), "");
  EXPECT_TRUE(join().ok());
}

TEST_F(MaintenanceTest, ReplansCopysetOnSilentMetaserver) {
  proto::RegisterMetaserverRequest request;
  request.set_uuid("uuid4");
  request.set_token("a token of sufficient length");
  request.set_pool("pool");
  request.set_zone("zone4");
  request.set_host_name("host4");
  request.set_address("address4");
  proto::RegisterMetaserverResponse joined;
  ASSERT_TRUE(Do([&](StateTxn& txn) { return JoinCluster(txn, context_, request, &joined); }).ok());
  proto::CreateFsRequest create;
  create.set_fs_name("a");
  create.set_directory("/objects");
  create.set_partitions(1);
  proto::CreateFsResponse created;
  ASSERT_TRUE(Do([&](StateTxn& txn) { return CreateFs(txn, context_, create, &created); }).ok());
  const uint32_t fs = created.fs().fs_id();
  const auto* partition = state_.Find<proto::Partition>(PartitionKey(fs, 0));
  const uint32_t old = partition->copyset_id();
  const auto victim =
      static_cast<uint32_t>(state_.Find<proto::Copyset>(CopysetKey(old))->peer(0).replica_id());
  EXPECT_TRUE(CopysetsToReplan(state_, context_).empty());
  context_.silent = context_.unreachable = {victim};
  ASSERT_EQ(CopysetsToReplan(state_, context_), std::vector{old});
  ASSERT_TRUE(Do([&](StateTxn& txn) { return ReplanCopyset(txn, context_, old); }).ok());
  EXPECT_TRUE(CopysetsToReplan(state_, context_).empty());
  EXPECT_EQ(state_.Find<proto::Copyset>(CopysetKey(old)), nullptr);
  partition = state_.Find<proto::Partition>(PartitionKey(fs, 0));
  const auto* copyset = state_.Find<proto::Copyset>(CopysetKey(partition->copyset_id()));
  ASSERT_NE(copyset, nullptr);
  for (const auto& peer : copyset->peer()) EXPECT_NE(static_cast<uint32_t>(peer.replica_id()), victim);
}

TEST_F(MaintenanceTest, IgnoresForeignCopysetWithTheSameId) {
  MakeFs("a", 1);
  const proto::Copyset& ours = state_.All<proto::Copyset>().begin()->second;
  proto::HeartbeatRequest heartbeat;
  for (const uint64_t seed : {ours.hash_seed(), ours.hash_seed() + 1, uint64_t{0}}) {
    auto* replica = heartbeat.add_copyset();
    replica->set_copyset_id(ours.copyset_id());
    replica->set_hash_seed(seed);
    replica->set_term(seed == ours.hash_seed() + 1 ? 99 : 1);
  }
  heartbeat.add_copyset()->set_copyset_id(4711);
  const auto known = HeartbeatTracker::WithoutForeignReplicas(state_, heartbeat);
  ASSERT_EQ(known.copyset_size(), 3);
  for (const auto& replica : known.copyset()) EXPECT_NE(replica.term(), 99u);
}

TEST_F(MaintenanceTest, RestoresOrSkipsPartitionsCreatedAfterTheBackup) {
  const uint32_t fs = MakeFs("a", 1);
  proto::HeartbeatRequest heartbeat;
  for (const uint32_t copyset : {1, 9}) {
    auto* replica = heartbeat.add_copyset();
    replica->set_fs_id(fs);
    replica->set_copyset_id(copyset);
    replica->set_hash_seed(state_.Find<proto::Copyset>(CopysetKey(1))->hash_seed());
    replica->add_partition_id(copyset + 1);
    EXPECT_TRUE(IsBehind(state_, heartbeat, 7));
  }
  ASSERT_TRUE(Do([&](StateTxn& txn) { return CatchUp(txn, heartbeat, 7); }).ok());
  EXPECT_FALSE(IsBehind(state_, heartbeat, 7));
  ASSERT_TRUE(
      Do([&](StateTxn& txn) { return EnsurePartitions(txn, context_, fs, 3, [](const auto&) {}); }).ok());
  std::map<uint32_t, uint32_t> copyset_of;
  for (const auto& [key, p] : state_.All<proto::Partition>()) copyset_of[p.partition_id()] = p.copyset_id();
  EXPECT_EQ(copyset_of, (std::map<uint32_t, uint32_t>{{0, 1}, {2, 1}, {11, 10}}));
}

TEST_F(MaintenanceTest, RestoresCopysetsReportedByTheirLeader) {
  const uint32_t fs = MakeFs("a", 1);
  const proto::Copyset first = *state_.Find<proto::Copyset>(CopysetKey(1));
  proto::Copyset deleted;
  deleted.set_copyset_id(7);
  ASSERT_TRUE(
      Do([&](StateTxn& txn) { return txn.Put(deleted), DeleteCopyset(txn, deleted), Status(); }).ok());
  proto::HeartbeatRequest heartbeat;
  for (const uint32_t copyset : {7, 8, 9}) {
    auto* replica = heartbeat.add_copyset();
    replica->set_fs_id(fs);
    replica->set_copyset_id(copyset);
    replica->set_hash_seed(first.hash_seed() + (copyset == 8));  // Copyset 8 is of another file system.
    replica->add_partition_id(copyset);
    for (const uint64_t peer : {1, 2, 40}) replica->add_peer()->set_replica_id(peer);
  }
  ASSERT_TRUE(Do([&](StateTxn& txn) { return CatchUp(txn, heartbeat, 7); }).ok());
  EXPECT_EQ(state_.All<proto::Copyset>().size(), 1u);
  EXPECT_EQ(state_.Find<proto::Counter>(CounterKey(kMetaserverIds))->value(), 40u)
      << "the id of an unknown peer is skipped";
  for (auto& replica : *heartbeat.mutable_copyset()) replica.set_leads(true);
  ASSERT_TRUE(IsBehind(state_, heartbeat, 7));
  ASSERT_TRUE(Do([&](StateTxn& txn) { return CatchUp(txn, heartbeat, 7); }).ok());
  EXPECT_FALSE(IsBehind(state_, heartbeat, 7));
  ASSERT_EQ(state_.All<proto::Copyset>().size(), 2u);
  EXPECT_EQ(state_.Find<proto::Copyset>(CopysetKey(9))->peer_size(), 3);
  EXPECT_EQ(state_.Find<proto::Partition>(PartitionKey(fs, 9))->copyset_id(), 9u);
}

TEST_F(MaintenanceTest, SkipsIdsAllocatedAfterTheBackup) {
  MakeFs("a", 1);
  proto::HeartbeatRequest heartbeat;
  heartbeat.set_mds_epoch(500);
  EXPECT_FALSE(IsBehind(state_, heartbeat, CommandEpoch(state_, 500)));
  EXPECT_TRUE(IsBehind(state_, heartbeat, CommandEpoch(state_, 7)));
  auto* replica = heartbeat.add_copyset();
  replica->set_copyset_id(40);
  replica->set_fs_id(12);
  replica->set_replica_id((uint64_t{9} << 32) + 1);
  ASSERT_TRUE(Do([&](StateTxn& txn) { return CatchUp(txn, heartbeat, 7); }).ok());
  EXPECT_GT(CommandEpoch(state_, 7), 500u);
  EXPECT_FALSE(IsBehind(state_, heartbeat, CommandEpoch(state_, 7)));
  EXPECT_EQ(MakeFs("b", 1), 13u);
  EXPECT_EQ(state_.Find<proto::Partition>(PartitionKey(13, 0))->copyset_id(), 41u);
  heartbeat.set_mds_epoch(~uint64_t{0});
  EXPECT_FALSE(IsBehind(state_, heartbeat, CommandEpoch(state_, 7))) << "an implausible epoch is ignored";
}

}  // namespace
}  // namespace curvefs::mds
