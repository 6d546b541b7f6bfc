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
  for (uint32_t i = 1; i <= kParts; ++i) (*first)->AddSnapshotPart({SnapshotId(i), PartitionId(7)});

  const auto next = SharedState::Attach((*first)->id());
  ASSERT_TRUE(next);
  const auto parts = (*next)->SnapshotParts();
  ASSERT_EQ(parts.size(), kParts);
  EXPECT_EQ(parts.back().first, SnapshotId(kParts));
}

}  // namespace
}  // namespace curvefs::mount
