#include "meta/model/volume_space.h"

#include <gtest/gtest.h>

#include <random>

#include "meta/model/ops_fixture_test.h"

namespace curvefs::meta::ops_test {
namespace {

constexpr uint64_t kMebibyte = 1 << 20, kOneBlock = kVolumeBlockBytes;
constexpr uint64_t kSessionOwner = 42;

class VolumeSpace : public Ops {
 protected:
  uint64_t Init(uint64_t size) {
    return Mutate([&](Txn& t) { return InitSpace(t, size); }).value_or(0);
  }
  Result<VolumeExtents> Reserve(const AllocationRequest& request) {
    return Mutate([&](Txn& t) { return AllocateSpace(t, request); });
  }
  Code Return(const VolumeExtents& extents, uint64_t owner = kExternalOwner) {
    return Mutate([&](Txn& t) { return DeallocateSpace(t, owner, extents); }).code();
  }
  uint64_t PoolBytes() { return GetVolume(reader())->pool_bytes; }
  VolumeExtents AccountOf(uint64_t owner) { return *ReadSpaceAccount(reader(), {.owner = owner}); }
  Code Commit(InodeId file, uint64_t object_id, const VolumeLocation& location) {
    const ChunkRecord record{.len = 100,
                             .object_id = ObjectId(object_id),
                             .object_inode = file,
                             .object_size = 100,
                             .location = location};
    return Mutate([&](Txn& t) -> Status {
             if (const auto reply = AppendChunks(t, AppendRequest{.inode = file, .records = {record}});
                 !reply)
               return reply.error();
             return ConsumeReservations(t);
           })
        .code();
  }
};

TEST_F(VolumeSpace, GrowsInStepsAndNeverShrinks) {
  EXPECT_EQ(Reserve({.size = 1}).error().code(), Code::kNotFound);
  EXPECT_EQ(Init(kMinVolumeBytes - 1), 0u);
  EXPECT_EQ(Init(100 * kMebibyte + 5), 100 * kMebibyte);
  EXPECT_EQ(Init(kMinVolumeBytes), 100 * kMebibyte);
  EXPECT_EQ(AccountOf(kPoolOwner), (VolumeExtents{{kVolumeHeaderBytes, 99 * kMebibyte}}));
  EXPECT_EQ(Init(kMaxVolumeBytes), 100 * kMebibyte + (uint64_t{1} << 40));
}

TEST_F(VolumeSpace, UnInitRefusesWhileSpaceIsAllocated) {
  const auto before = view.map;
  Init(300 * kMebibyte);
  const VolumeExtents extents = *Reserve({.size = 1});
  EXPECT_EQ(Mutate([](Txn& t) { return UnInitSpace(t); }).error().code(), Code::kBusy);
  ASSERT_EQ(Return(extents), Code::kOk);
  EXPECT_EQ(Mutate([](Txn& t) { return UnInitSpace(t); }), true);
  EXPECT_EQ(view.map, before);
}

TEST_F(VolumeSpace, FollowsHints) {
  Init(1024 * kMebibyte);
  const auto offset_of = [&](const AllocationRequest& request) { return Reserve(request)->front().offset; };
  EXPECT_EQ(offset_of({.size = kOneBlock, .left_offset = 500 * kMebibyte}), 500 * kMebibyte);
  EXPECT_EQ(offset_of({.size = kMebibyte, .right_offset = 499 * kMebibyte}), 498 * kMebibyte);
  EXPECT_EQ(offset_of({.size = kOneBlock, .small = true}), 499 * kMebibyte) << "the smallest gap";
  EXPECT_EQ(offset_of({.size = kOneBlock}), kVolumeHeaderBytes) << "the first gap";
  EXPECT_EQ(Reserve({.size = 300 * kMebibyte})->size(), 1u) << "an extent may span groups";
}

TEST_F(VolumeSpace, RefusesToFreeTwiceOrForAnotherOwner) {
  Init(kMinVolumeBytes);
  const VolumeExtents extents = *Reserve({.owner = kSessionOwner, .size = kMebibyte});
  EXPECT_EQ(Return(extents), Code::kStale);
  EXPECT_EQ(Return({extents[0], extents[0]}, kSessionOwner), Code::kStale);
  EXPECT_EQ(Return({{1, kOneBlock}}, kSessionOwner), Code::kInvalid);
  EXPECT_EQ(Return(extents, kSessionOwner), Code::kOk);
  EXPECT_EQ(Return(extents, kSessionOwner), Code::kStale);
  EXPECT_EQ(PoolBytes(), kMinVolumeBytes - kVolumeHeaderBytes);
}

TEST_F(VolumeSpace, NeverAllocatesABlockTwice) {
  Init(300 * kMebibyte);
  std::mt19937_64 random(1);
  ExtentSet allocated;
  std::vector<VolumeExtents> held;
  for (int i = 0; i < 3'000; ++i) {
    if (!held.empty() && random() % 5 < 2) {
      std::swap(held[random() % held.size()], held.back());
      ASSERT_EQ(Return(held.back()), Code::kOk);
      for (const VolumeExtent& extent : held.back()) allocated.Remove(extent);
      held.pop_back();
      continue;
    }
    const uint64_t size = 1 + random() % (random() % 4 == 0 ? 8 * kMebibyte : 40'000), pool = PoolBytes();
    const auto extents =
        Reserve({.size = size, .small = random() % 2 == 0, .left_offset = random() % 100'000 * kOneBlock});
    ASSERT_EQ(extents.has_value(), size <= pool) << "fragmentation must not cause a failure";
    if (!extents) continue;
    ASSERT_EQ(TotalLength(*extents), RoundUpToVolumeBlocks(size));
    for (const VolumeExtent& extent : *extents) ASSERT_EQ(allocated.Add(extent), extent.length);
    ASSERT_EQ(PoolBytes() + allocated.bytes(), 299 * kMebibyte);
    held.push_back(*extents);
  }
}

TEST_F(VolumeSpace, ObjectTakesItsSpaceOnceAndReleasesItOnce) {
  Init(kMinVolumeBytes);
  const InodeId file = File(kRootInode, "f");
  const VolumeExtents reserved = *Reserve({.owner = kSessionOwner, .size = 2 * kOneBlock});
  const VolumeLocation first{kSessionOwner, 100, SliceExtents(reserved, 0, kOneBlock)};
  const VolumeLocation second{kSessionOwner, 100, SliceExtents(reserved, kOneBlock, kOneBlock)};
  ASSERT_EQ(Commit(file, 1, first), Code::kOk);
  EXPECT_EQ(reader().ChunkRecords(file, 0)->front().location, first);
  EXPECT_EQ(Commit(file, 2, first), Code::kStale);
  ASSERT_EQ(Commit(file, 2, second), Code::kOk);
  EXPECT_EQ(reader().GetPartition(PartitionId(0))->volume_bytes, kOneBlock);
  ASSERT_EQ(freed.size(), 1u);

  const std::vector<ObjectRef> deleted = freed;
  ASSERT_TRUE(Mutate([&](Txn& t) { return DropFreedObjects(t, deleted); }));
  EXPECT_EQ(*ListSpaceOwners(reader(), PartitionId(0)), std::vector{kReleasedOwner});
  ASSERT_TRUE(
      Mutate([&](Txn& t) { return MoveSpace(t, {.owner = kReleasedOwner}, {.owner = 7}, first.extents); }));
  ASSERT_TRUE(Mutate([&](Txn& t) { return DropFreedObjects(t, deleted); }));
  EXPECT_TRUE(AccountOf(kReleasedOwner).empty());
}

TEST_F(VolumeSpace, CommitFailsAfterReservationWasReclaimed) {
  Init(kMinVolumeBytes);
  const VolumeExtents extents = *Reserve({.owner = kSessionOwner, .size = kOneBlock});
  ASSERT_TRUE(Mutate([&](Txn& t) { return MoveSpace(t, {.owner = kSessionOwner}, {.owner = 7}, extents); }));
  EXPECT_EQ(Commit(File(kRootInode, "f"), 1, {kSessionOwner, 100, extents}), Code::kStale);
  EXPECT_EQ(AccountOf(7), extents);
}

TEST(SpaceGroup, WorstFragmentationStaysWithinMemoryBudget) {
  VolumeExtents alternating;
  for (uint64_t at = 3 * kSpaceGroupBytes; at < 4 * kSpaceGroupBytes; at += 2 * kOneBlock)
    alternating.push_back({at, kOneBlock});
  const std::string value = EncodeSpaceGroup(3, alternating);
  EXPECT_EQ(DecodeSpaceGroup(3, value), alternating);
  constexpr uint64_t kKeyAndOverheadBytes = 512;
  EXPECT_LE((value.size() + kKeyAndOverheadBytes) * ((uint64_t{1} << 40) / kSpaceGroupBytes), 64 * kMebibyte);
  for (const VolumeExtents& batch : SplitIntoBatches(alternating)) EXPECT_EQ(batch.size(), kMaxSpaceExtents);
}

TEST(SpaceGroup, RejectsMalformedValues) {
  using namespace std::string_view_literals;
  for (const auto value : {""sv, "\1"sv, "\1\0\0"sv, "\1\0"sv, "\1\xff\xff\3\1"sv, "\2\1"sv, "\3\0\1"sv})
    EXPECT_FALSE(DecodeSpaceGroup(0, value).has_value());
}

}  // namespace
}  // namespace curvefs::meta::ops_test
