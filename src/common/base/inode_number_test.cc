#include "common/base/inode_number.h"

#include <gtest/gtest.h>

namespace curvefs {
namespace {

TEST(InodeNumber, IsReversibleForAllKindsOfIds) {
  for (const uint32_t partition :
       {0u, 4095u, 4096u, 8192u, 0x1fffffu, 0x800000u, 0x8007efu, 0x8007f0u, 0x87ffefu, 0x87fff0u, 0xc00000u,
        0xc01000u, 0xdfffffu, 0xfffff0u, 0xffffffu}) {
    for (const uint64_t counter : {uint64_t{1}, uint64_t{UINT32_MAX}, uint64_t{1} << 32, kInodeCounterMask}) {
      const InodeId id = MakeInodeId(PartitionId(partition), counter);
      EXPECT_EQ(InodeIdOf(InodeNumberOf(id), /*root=*/id).value, id.value);
    }
  }
}

TEST(InodeNumber, FitsIntoADouble) {
  for (const uint32_t partition : {4095u, 0x8007efu, 0xc00fffu, 0xfffff0u, 0xffffffu})
    EXPECT_EQ(InodeNumberOf(MakeInodeId(PartitionId(partition), kInodeCounterMask)) >> 53, 0u);
  EXPECT_EQ(InodeNumberOf(MakeInodeId(PartitionId(0x87ffef), UINT32_MAX)) >> 53, 0u);
}

}  // namespace
}  // namespace curvefs
