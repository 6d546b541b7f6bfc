#include "client/cache/lease_cache.h"

#include <gtest/gtest.h>

#include "base/loop.h"

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;

class LeaseRenewal : public testing::Test {
 protected:
  LeaseRenewal() { inode_.id = InodeId(5); }

  void Answer(std::chrono::microseconds lease) {
    proto::ResponseHeader header;
    header.set_lease_epoch(1);
    header.set_lease_us(static_cast<uint32_t>(lease.count()));
    cache_.Insert(cache_.Begin(), cache_.BeginAttempt(0), header, {.inodes = {inode_}});
  }
  // Returns how many requests a busy mount makes during `time`, if every reply grants `lease`.
  int Asks(Duration time, std::chrono::microseconds lease) {
    int asked = 0;
    for (const SteadyTime end = clock_.Steady() + time; clock_.Steady() < end; clock_.Advance(100us)) {
      if (cache_.Inode(inode_.id)) continue;
      ++asked;
      Answer(lease);
    }
    return asked;
  }

  ManualLoop clock_;
  LeaseCache cache_{clock_};
  meta::Inode inode_;
};

TEST_F(LeaseRenewal, RetriesSoonAfterShortLease) {
  Answer(100ms);
  EXPECT_EQ(Asks(100us, 100ms), 1);
  EXPECT_EQ(Asks(3ms, 700ms), 1);
  EXPECT_GT(cache_.RemainingTtl(inode_), 600ms);
}

TEST_F(LeaseRenewal, BacksOffWhileLeasesStayShort) {
  EXPECT_LT(Asks(1s, 100ms), 30);
}

}  // namespace
}  // namespace curvefs::client
