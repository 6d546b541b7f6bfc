#include "client/fuse/kernel_attributes.h"

#include <gtest/gtest.h>

#include <set>

#include "common/base/loop.h"

namespace curvefs::fuse {
namespace {

using std::chrono::milliseconds;

class KernelAttributesTest : public testing::Test {
 protected:
  Duration GrantTtl(uint64_t begun, int inode, Duration hold = milliseconds(400)) {
    return attributes_.GrantTtl(begun, InodeId(static_cast<uint64_t>(inode)), hold);
  }
  void Invalidate(std::vector<InodeId> inodes) { attributes_.Invalidate(inodes); }

  ManualLoop clock_;
  std::vector<uint64_t> invalidated_;
  std::set<uint64_t> unknown_;  // The first invalidation does not find these inodes in the kernel.
  KernelAttributes attributes_{[this](InodeId inode) {
                                 invalidated_.push_back(inode.value);
                                 return unknown_.erase(inode.value) == 0;
                               },
                               clock_};
};

TEST_F(KernelAttributesTest, InvalidatesOnlyCachedAttributes) {
  EXPECT_EQ(GrantTtl(attributes_.Begin(), 1), milliseconds(250));  // The lease minus the safety margin.
  EXPECT_EQ(GrantTtl(attributes_.Begin(), 2, Duration()), Duration());
  EXPECT_EQ(GrantTtl(attributes_.Begin(), 3, std::chrono::hours(1)), milliseconds(350));
  Invalidate({InodeId(1), InodeId(2), InodeId(9)});
  EXPECT_EQ(invalidated_, std::vector<uint64_t>{1});
  Invalidate({InodeId(1)});
  EXPECT_EQ(invalidated_, std::vector<uint64_t>{1});  // Already invalidated.
  clock_.Advance(milliseconds(501));
  Invalidate({InodeId(3)});
  EXPECT_EQ(invalidated_, std::vector<uint64_t>{1});  // Already expired.
}

// A reply that is sent after an invalidation may contain attributes that were read before it.
TEST_F(KernelAttributesTest, RequestFromBeforeInvalidationIsNotCached) {
  const uint64_t begun = attributes_.Begin();
  Invalidate({InodeId(1)});
  EXPECT_EQ(GrantTtl(begun, 1), Duration());
  EXPECT_GT(GrantTtl(attributes_.Begin(), 1), Duration());
  EXPECT_GT(GrantTtl(begun, 2), Duration());
  Invalidate({});
  EXPECT_EQ(GrantTtl(begun, 3), Duration());
  EXPECT_EQ(std::set<uint64_t>(invalidated_.begin(), invalidated_.end()), (std::set<uint64_t>{1, 2}));
}

// The reply with a new inode has been sent, but the kernel has not created the inode yet.
TEST_F(KernelAttributesTest, RetriesInvalidationOfInodeInFlight) {
  EXPECT_GT(GrantTtl(attributes_.Begin(), 1), Duration());
  unknown_ = {1};
  Invalidate({InodeId(1)});
  EXPECT_EQ(invalidated_, (std::vector<uint64_t>{1, 1}));
}

TEST_F(KernelAttributesTest, DropsExpiredEntries) {
  for (int i = 0; i < 100'000; ++i) {
    GrantTtl(attributes_.Begin(), i);
    if (i % 100 == 0) clock_.Advance(milliseconds(10));
  }
  Invalidate({});
  EXPECT_LT(invalidated_.size(), 6'000u);
  EXPECT_GT(invalidated_.size(), 3'000u);
}

}  // namespace
}  // namespace curvefs::fuse
