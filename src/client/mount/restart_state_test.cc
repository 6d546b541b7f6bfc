#include "client/mount/restart_state.h"

#include <gtest/gtest.h>

#include "common/base/inode_number.h"

namespace curvefs::mount {
namespace {

// The next process would give the inode ids of a missing part to the files of another snapshot.
TEST(SharedState, RecordsEverySnapshotPartThatHasInodeIds) {
  constexpr uint32_t kParts = kFirstMirrorPartition.value - kFirstSnapshotPartition.value;
  const auto first = SharedState::Create();
  ASSERT_TRUE(first);
  for (uint32_t i = 1; i <= kParts; ++i)
    (*first)->AddSnapshotPart({SnapshotId(i), PartitionId(7), InodeId()});

  const auto next = SharedState::Attach((*first)->id());
  ASSERT_TRUE(next);
  const auto parts = (*next)->SnapshotParts();
  ASSERT_EQ(parts.size(), kParts);
  EXPECT_EQ(std::get<SnapshotId>(parts.back()), SnapshotId(kParts));
}

TEST(SharedState, RecordsTheTopDirectoryOfASnapshotPart) {
  const auto state = SharedState::Create();
  ASSERT_TRUE(state);
  const std::vector<fs::FileSystemOptions::SnapshotPart> parts{
      {SnapshotId(3), PartitionId(1), MakeInodeId(PartitionId(9), kInodeCounterMask)},
      {SnapshotId(UINT32_MAX), PartitionId(1), InodeId()},
      {SnapshotId(3), PartitionId(1), InodeId(2)}};
  for (const auto& part : parts) (*state)->AddSnapshotPart(part);
  EXPECT_EQ((*state)->SnapshotParts(), parts);
}

}  // namespace
}  // namespace curvefs::mount
