// Partitions in advance of need, and the end of deleted file systems.
#include <gtest/gtest.h>

#include "mds/ops/operations.h"
#include "mds/schedule/cluster_view.h"

namespace curvefs::mds {
namespace {

class UpkeepTest : public testing::Test {
 protected:
  UpkeepTest() {
    known_.random = [this] { return ++random_; };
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
      EXPECT_TRUE(Do([&](StateTxn& d) { return JoinCluster(d, known_, request, &response); }).ok());
    }
  }
  Status Do(const std::function<Status(StateTxn&)>& operation) {
    StateTxn draft(state_);
    Status s = operation(draft);
    changes_ = draft.size();
    if (s.ok()) draft.Take();
    return s;
  }
  uint32_t MakeFs(const std::string& name, uint32_t partitions) {
    proto::CreateFsRequest request;
    request.set_fs_name(name);
    request.set_directory("/objects");
    request.set_partitions(partitions);
    proto::CreateFsResponse response;
    EXPECT_TRUE(Do([&](StateTxn& d) { return CreateFs(d, known_, request, &response); }).ok());
    EXPECT_TRUE(Do([&](StateTxn& d) { return FsIsReady(d, response.fs().fs_id()); }).ok());
    return response.fs().fs_id();
  }
  void SetFull(uint32_t fs, uint32_t id) {
    proto::CreatePartitionRequest request;
    request.set_fs_id(fs);
    request.add_full(id);
    proto::CreatePartitionResponse response;
    EXPECT_TRUE(Do([&](StateTxn& d) { return CreatePartition(d, known_, request, &response); }).ok());
  }

  State state_;
  OpContext known_;
  uint64_t random_ = 0;
  size_t changes_ = 0;
};

TEST_F(UpkeepTest, AFullPartitionIsFollowedByANewOne) {
  const uint32_t three = MakeFs("three", 3), one = MakeFs("one", 1);
  EXPECT_TRUE(PartitionsNeeded(state_).empty());
  SetFull(three, 1);
  SetFull(one, 0);
  const auto needed = PartitionsNeeded(state_);
  EXPECT_EQ(needed, (std::vector<std::pair<uint32_t, uint32_t>>{{three, 3}, {one, 3}}));
  for (const auto& [fs, wanted] : needed) {
    EXPECT_TRUE(Do([&, fs = fs, wanted = wanted](StateTxn& d) {
                  return EnsurePartitions(d, known_, fs, wanted, [](const proto::Partition&) {});
                }).ok());
  }
  EXPECT_TRUE(PartitionsNeeded(state_).empty());
  EXPECT_EQ(state_.All<proto::Partition>().size(), 8u);
}

TEST_F(UpkeepTest, AFullCopysetIsFollowedByANewOneUnlessItIsTheOnlyOne) {
  const uint32_t six = MakeFs("six", 6), one = MakeFs("one", 1);
  ASSERT_TRUE(Do([&](StateTxn& d) { return PartitionsAreKnown(d, six, {0, 1, 2, 3, 4, 5}); }).ok());
  ASSERT_TRUE(Do([&](StateTxn& d) { return PartitionsAreKnown(d, one, {0}); }).ok());
  using ByFs = std::map<uint32_t, uint32_t>;
  EXPECT_EQ(CopysetsToRelieve(state_, {2, 4, 99}), (ByFs{{six, 2}, {one, 4}}));
  auto relieve = [&](uint32_t fs, uint32_t id) {
    return Do([&](StateTxn& d) { return RelieveCopyset(d, known_, fs, id); }).code();
  };
  EXPECT_EQ(relieve(one, 4), Code::kNotSupported);
  EXPECT_EQ(relieve(six, 2), Code::kOk);
  EXPECT_EQ(CopysetsToRelieve(state_, {2}), ByFs{});
  std::multiset<uint32_t> open;
  state_.ForEach<proto::Partition>(PartitionPrefix(six), [&](const proto::Partition& p) {
    if (p.state() == proto::PARTITION_READ_WRITE) open.insert(p.copyset_id());
  });
  EXPECT_EQ(open, (std::multiset<uint32_t>{1, 1, 3, 3, 5, 5}));
}

TEST_F(UpkeepTest, NothingIsLeftOfADeletedFileSystem) {
  MakeFs("other", 3);
  const auto before = state_.Dump();
  const uint32_t fs = MakeFs("big", 3);
  for (int i = 0; i < 12; ++i) {
    for (uint32_t p = 0; p < 16; ++p)
      SetFull(fs, static_cast<uint32_t>(state_.Find<proto::Counter>(CounterKey(PartitionIds(fs)))->value()) -
                      1 - p % 3);
    ASSERT_TRUE(Do([&](StateTxn& d) {
                  return EnsurePartitions(d, known_, fs, 16, [](const proto::Partition&) {});
                }).ok());
  }
  EXPECT_EQ(Do([&](StateTxn& d) { return EndFs(d, fs); }).code(), Code::kInvalid) << "it is in use";
  EXPECT_TRUE(FsToEnd(state_).empty());
  proto::DeleteFsInfoRequest request;
  request.set_fs_name("big");
  request.set_data_left(true);
  ASSERT_TRUE(Do([&](StateTxn& d) { return DeleteFsInfo(d, request); }).ok());
  for (int i = 0; i < 100 && !FsToEnd(state_).empty(); ++i)
    ASSERT_TRUE(Do([&](StateTxn& d) { return EndFs(d, fs); }).ok());
  EXPECT_TRUE(FsToEnd(state_).empty());
  EXPECT_EQ(state_.Find<proto::Partition>(PartitionKey(fs, 0)), nullptr);
  EXPECT_NE(state_.Find<proto::FsInfo>(FsKey(fs)), nullptr) << "it says where its objects are";
  request.set_data_left(false);
  ASSERT_TRUE(Do([&](StateTxn& d) { return DeleteFsInfo(d, request); }).ok());
  ASSERT_EQ(FsToEnd(state_), std::vector<uint32_t>{fs});
  for (int i = 0; i < 100 && !FsToEnd(state_).empty(); ++i) {
    ASSERT_TRUE(Do([&](StateTxn& d) { return EndFs(d, fs); }).ok());
    EXPECT_LE(changes_, 64u);
  }
  auto after = state_.Dump();
  // But for the counters of what is never given out twice.
  for (auto& [key, value] : before) {
    const bool counter = key.starts_with("counter/");
    EXPECT_TRUE(counter || after[key] == value) << key;
    after.erase(key);
  }
  // And the marks of the copysets that may be destroyed.
  EXPECT_GT(std::erase_if(after, [](const auto& row) { return row.first.starts_with("counter/gone/"); }), 0u);
  EXPECT_TRUE(after.empty()) << after.begin()->first;
}

TEST_F(UpkeepTest, SomebodyNewTakesTheAddressOfOneThatIsSilent) {
  proto::RegisterMetaserverRequest request;
  request.set_uuid("a new disk");
  request.set_token("another token of sufficient length");
  request.set_pool("pool");
  request.set_zone("zone2");
  request.set_host_name("host2");
  request.set_address("address2");
  proto::RegisterMetaserverResponse response;
  auto join = [&] { return Do([&](StateTxn& d) { return JoinCluster(d, known_, request, &response); }); };
  EXPECT_EQ(join().code(), Code::kExists);
  known_.silent = {2};
  EXPECT_TRUE(join().ok());
  EXPECT_EQ(response.metaserver().metaserver_id(), 4u);
  EXPECT_EQ(state_.Find<proto::Metaserver>(MetaserverKey(2))->address(), "");
  EXPECT_TRUE(join().ok());
}

TEST_F(UpkeepTest, ACopysetThatWasToBeMadeOnASilentMetaserverGetsAnotherPlace) {
  proto::RegisterMetaserverRequest request;
  request.set_uuid("uuid4");
  request.set_token("a token of sufficient length");
  request.set_pool("pool");
  request.set_zone("zone4");
  request.set_host_name("host4");
  request.set_address("address4");
  proto::RegisterMetaserverResponse joined;
  ASSERT_TRUE(Do([&](StateTxn& d) { return JoinCluster(d, known_, request, &joined); }).ok());
  proto::CreateFsRequest create;
  create.set_fs_name("a");
  create.set_directory("/objects");
  create.set_partitions(1);
  proto::CreateFsResponse made;
  ASSERT_TRUE(Do([&](StateTxn& d) { return CreateFs(d, known_, create, &made); }).ok());
  const uint32_t fs = made.fs().fs_id();
  const auto* partition = state_.Find<proto::Partition>(PartitionKey(fs, 0));
  const uint32_t old = partition->copyset_id();
  const auto victim =
      static_cast<uint32_t>(state_.Find<proto::Copyset>(CopysetKey(old))->peer(0).replica_id());
  EXPECT_TRUE(CopysetsToPlaceAnew(state_, known_).empty());
  known_.silent = known_.unreachable = {victim};
  ASSERT_EQ(CopysetsToPlaceAnew(state_, known_), std::vector{old});
  ASSERT_TRUE(Do([&](StateTxn& d) { return PlaceAnew(d, known_, old); }).ok());
  EXPECT_TRUE(CopysetsToPlaceAnew(state_, known_).empty());
  EXPECT_EQ(state_.Find<proto::Copyset>(CopysetKey(old)), nullptr);
  partition = state_.Find<proto::Partition>(PartitionKey(fs, 0));
  const auto* copyset = state_.Find<proto::Copyset>(CopysetKey(partition->copyset_id()));
  ASSERT_NE(copyset, nullptr);
  for (const auto& peer : copyset->peer()) EXPECT_NE(static_cast<uint32_t>(peer.replica_id()), victim);
}

TEST_F(UpkeepTest, AnotherCopysetWithTheSameIdIsAStranger) {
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
  const auto known = ClusterView::WithoutStrangers(state_, heartbeat);
  ASSERT_EQ(known.copyset_size(), 3);
  for (const auto& replica : known.copyset()) EXPECT_NE(replica.term(), 99u);
}

// Etcd counts anew, metaservers remember.
TEST_F(UpkeepTest, PartitionsMadeAfterTheBackupComeBackOrArePassedOver) {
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
  ASSERT_TRUE(Do([&](StateTxn& d) { return CatchUp(d, heartbeat, 7); }).ok());
  EXPECT_FALSE(IsBehind(state_, heartbeat, 7));
  ASSERT_TRUE(Do([&](StateTxn& d) { return EnsurePartitions(d, known_, fs, 3, [](const auto&) {}); }).ok());
  std::map<uint32_t, uint32_t> copyset_of;
  for (const auto& [key, p] : state_.All<proto::Partition>()) copyset_of[p.partition_id()] = p.copyset_id();
  EXPECT_EQ(copyset_of, (std::map<uint32_t, uint32_t>{{0, 1}, {2, 1}, {11, 10}}));
}

TEST_F(UpkeepTest, CopysetsMadeAfterTheBackupComeBackByTheirLeadersWord) {
  const uint32_t fs = MakeFs("a", 1);
  const proto::Copyset first = *state_.Find<proto::Copyset>(CopysetKey(1));
  proto::Copyset deleted;
  deleted.set_copyset_id(7);
  ASSERT_TRUE(Do([&](StateTxn& d) { return d.Put(deleted), DeleteCopyset(d, deleted), Status(); }).ok());
  proto::HeartbeatRequest heartbeat;
  for (const uint32_t copyset : {7, 8, 9}) {
    auto* replica = heartbeat.add_copyset();
    replica->set_fs_id(fs);
    replica->set_copyset_id(copyset);
    replica->set_hash_seed(first.hash_seed() + (copyset == 8));  // that one of another file system
    replica->add_partition_id(copyset);
    for (const uint64_t peer : {1, 2, 40}) replica->add_peer()->set_replica_id(peer);
  }
  ASSERT_TRUE(Do([&](StateTxn& d) { return CatchUp(d, heartbeat, 7); }).ok());
  EXPECT_EQ(state_.All<proto::Copyset>().size(), 1u);
  EXPECT_EQ(state_.Find<proto::Counter>(CounterKey(kMetaserverIds))->value(), 40u) << "it may be down";
  for (auto& replica : *heartbeat.mutable_copyset()) replica.set_leads(true);
  ASSERT_TRUE(IsBehind(state_, heartbeat, 7));
  ASSERT_TRUE(Do([&](StateTxn& d) { return CatchUp(d, heartbeat, 7); }).ok());
  EXPECT_FALSE(IsBehind(state_, heartbeat, 7));
  ASSERT_EQ(state_.All<proto::Copyset>().size(), 2u);
  EXPECT_EQ(state_.Find<proto::Copyset>(CopysetKey(9))->peer_size(), 3);
  EXPECT_EQ(state_.Find<proto::Partition>(PartitionKey(fs, 9))->copyset_id(), 9u);
}

TEST_F(UpkeepTest, WhatWasGivenOutAfterTheBackupIsPassedOver) {
  MakeFs("a", 1);
  proto::HeartbeatRequest heartbeat;
  heartbeat.set_office_term(500);
  EXPECT_FALSE(IsBehind(state_, heartbeat, CommandTerm(state_, 500)));
  EXPECT_TRUE(IsBehind(state_, heartbeat, CommandTerm(state_, 7)));
  auto* replica = heartbeat.add_copyset();
  replica->set_copyset_id(40);
  replica->set_fs_id(12);
  replica->set_replica_id((uint64_t{9} << 32) + 1);
  ASSERT_TRUE(Do([&](StateTxn& d) { return CatchUp(d, heartbeat, 7); }).ok());
  EXPECT_GT(CommandTerm(state_, 7), 500u);
  EXPECT_FALSE(IsBehind(state_, heartbeat, CommandTerm(state_, 7)));
  EXPECT_EQ(MakeFs("b", 1), 13u);
  EXPECT_EQ(state_.Find<proto::Partition>(PartitionKey(13, 0))->copyset_id(), 41u);
  heartbeat.set_office_term(~uint64_t{0});
  EXPECT_FALSE(IsBehind(state_, heartbeat, CommandTerm(state_, 7))) << "nobody has that";
}

}  // namespace
}  // namespace curvefs::mds
