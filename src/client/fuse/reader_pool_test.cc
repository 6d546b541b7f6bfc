#include "client/fuse/reader_pool.h"

#include <gtest/gtest.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <atomic>
#include <thread>
#include <vector>

namespace curvefs::fuse {
namespace {

const int kBusyDevice = ::eventfd(1, EFD_CLOEXEC);

TEST(ReaderPool, SecondWorkerEntersWhenFirstLeaves) {
  ReaderPool pool(kBusyDevice, 4);
  ASSERT_TRUE(pool.Enter());
  std::atomic<bool> second = false;
  std::thread other([&] {
    EXPECT_TRUE(pool.Enter());
    second = true;
  });
  EXPECT_FALSE(second);
  pool.Leave();
  other.join();
  EXPECT_TRUE(second);
}

TEST(ReaderPool, GrowsToItsLimitAndShrinksToOne) {
  ReaderPool pool(kBusyDevice, 2);
  ASSERT_TRUE(pool.Enter());
  EXPECT_FALSE(pool.LeaveIfSpare());
  pool.Grow();
  ASSERT_TRUE(pool.Enter());
  pool.Grow();  // Already at the limit.
  EXPECT_TRUE(pool.LeaveIfSpare());
  EXPECT_FALSE(pool.LeaveIfSpare());
}

TEST(ReaderPool, WakesWorkerOnlyWhenRequestArrives) {
  const int device = ::eventfd(0, EFD_CLOEXEC);
  ReaderPool pool(device, 1, [] { FAIL(); }, std::chrono::hours(1));
  ASSERT_TRUE(pool.Enter());
  std::thread other([&] { EXPECT_TRUE(pool.Enter()); });
  while (pool.waiting() == 0) std::this_thread::yield();
  for (int i = 0; i < 1000; ++i) {
    pool.Leave();
    EXPECT_TRUE(pool.Enter());
  }
  pool.Leave();
  EXPECT_EQ(pool.waiting(), 1u);
  ::eventfd_write(device, 1);
  other.join();
  ::close(device);
}

TEST(ReaderPool, AsksForWorkerAfterParkedOneHasTimedOut) {
  int requests = 0;
  ReaderPool pool(kBusyDevice, 1, [&] { ++requests; }, std::chrono::milliseconds(1));
  ASSERT_TRUE(pool.Enter());
  EXPECT_FALSE(pool.Enter());
  EXPECT_EQ(requests, 0);
  pool.Leave();
  EXPECT_EQ(requests, 1);
}

TEST(ReaderPool, StopReleasesAllWaiters) {
  ReaderPool pool(kBusyDevice, 1);
  ASSERT_TRUE(pool.Enter());
  std::vector<std::thread> waiting;
  for (int i = 0; i < 3; ++i) waiting.emplace_back([&] { EXPECT_FALSE(pool.Enter()); });
  pool.Stop();
  for (auto& t : waiting) t.join();
}

TEST(QuickReads, ReactsQuicklyToSlowReadAndRecoversSlowly) {
  QuickReads reads;
  EXPECT_TRUE(reads.Likely()) << "reads are assumed to be quick at first";
  for (int i = 0; i < 100; ++i) reads.Record(std::chrono::microseconds(80));
  EXPECT_TRUE(reads.Likely());
  reads.Record(std::chrono::milliseconds(10));
  EXPECT_FALSE(reads.Likely());
  int quick = 0;
  for (; !reads.Likely(); ++quick) reads.Record(std::chrono::microseconds(80));
  EXPECT_GT(quick, 8);
  EXPECT_LT(quick, 100);
}

}  // namespace
}  // namespace curvefs::fuse
