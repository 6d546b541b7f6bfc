#include "client/meta/delegation/delegation_policy.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;

class DelegationPolicyTest : public testing::Test {
 protected:
  // Returns the number of the mutation of `inode` at which the mount asks, or 0 if it does not ask.
  uint32_t MutationsUntilAcquire(InodeId inode, Duration interval = {}) {
    for (uint32_t n = 1; n <= 20; ++n, now_ += interval) {
      policy_.NoteMutation(now_);
      if (policy_.ShouldAcquire(inode, now_)) return n;
    }
    return 0;
  }
  void MakeBusy() {
    for (uint32_t i = 0; i < DelegationPolicy::kBusyMount; ++i) policy_.NoteMutation(now_);
  }

  SteadyTime now_{1h};
  DelegationPolicy policy_;
};

TEST_F(DelegationPolicyTest, CountsMutationsPerDirectory) {
  EXPECT_EQ(MutationsUntilAcquire(InodeId(7)), DelegationPolicy::kThreshold);
  EXPECT_EQ(MutationsUntilAcquire(InodeId(8)), DelegationPolicy::kThreshold);
}

TEST_F(DelegationPolicyTest, IgnoresOccasionalMutations) {
  EXPECT_EQ(MutationsUntilAcquire(InodeId(7), DelegationPolicy::kWindow / 2), 0u);
}

TEST_F(DelegationPolicyTest, BusyMountAsksAtOnceExceptForRoot) {
  MakeBusy();
  EXPECT_EQ(MutationsUntilAcquire(InodeId(7)), 1u);
  EXPECT_EQ(MutationsUntilAcquire(kRootInode), DelegationPolicy::kRootThreshold);
}

TEST_F(DelegationPolicyTest, MountStaysBusyForOneMoreWindow) {
  MakeBusy();
  now_ += DelegationPolicy::kWindow;
  EXPECT_EQ(MutationsUntilAcquire(InodeId(7)), 1u);
  now_ += DelegationPolicy::kWindow;
  EXPECT_EQ(MutationsUntilAcquire(InodeId(8)), DelegationPolicy::kThreshold);
  MakeBusy();
  now_ += 2 * DelegationPolicy::kWindow;
  EXPECT_EQ(MutationsUntilAcquire(InodeId(9)), DelegationPolicy::kThreshold);
}

TEST_F(DelegationPolicyTest, BackOffOutlastsWindowsAndPruning) {
  policy_.BackOff(InodeId(7), now_, 10s);
  now_ += 5s;
  for (uint64_t other = 100; other < 5'000; ++other) policy_.ShouldAcquire(InodeId(other), now_);
  EXPECT_EQ(MutationsUntilAcquire(InodeId(7)), 0u);
  now_ += 5s;
  EXPECT_EQ(MutationsUntilAcquire(InodeId(7)), DelegationPolicy::kThreshold);
}

}  // namespace
}  // namespace curvefs::client
