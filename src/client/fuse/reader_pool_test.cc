#include "client/fuse/reader_pool.h"

#include <gtest/gtest.h>

#include <atomic>
#include <thread>
#include <vector>

namespace curvefs::fuse {
namespace {

TEST(ReaderPool, SecondWorkerEntersWhenFirstLeaves) {
  ReaderPool pool(4);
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
  ReaderPool pool(2);
  ASSERT_TRUE(pool.Enter());
  EXPECT_FALSE(pool.LeaveIfSpare());
  pool.Grow();
  ASSERT_TRUE(pool.Enter());
  pool.Grow();  // Already at the limit.
  EXPECT_TRUE(pool.LeaveIfSpare());
  EXPECT_FALSE(pool.LeaveIfSpare());
}

TEST(ReaderPool, WakesMostRecentWaiterFirst) {
  ReaderPool pool(1);
  ASSERT_TRUE(pool.Enter());
  std::vector<int> order;  // Written by one reader at a time.
  std::vector<std::thread> threads;
  for (size_t i = 0; i < 4; ++i) {
    threads.emplace_back([&pool, &order, i] {
      EXPECT_TRUE(pool.Enter());
      order.push_back(static_cast<int>(i));
      pool.Leave();
    });
    while (pool.waiting() <= i) std::this_thread::yield();
  }
  pool.Leave();
  for (auto& t : threads) t.join();
  EXPECT_EQ(order, (std::vector{3, 2, 1, 0}));
}

TEST(ReaderPool, AsksForWorkerAfterParkedOneHasTimedOut) {
  int requests = 0;
  ReaderPool pool(1, [&] { ++requests; }, std::chrono::milliseconds(1));
  ASSERT_TRUE(pool.Enter());
  EXPECT_FALSE(pool.Enter());
  EXPECT_EQ(requests, 0);
  pool.Leave();
  EXPECT_EQ(requests, 1);
}

TEST(ReaderPool, StopReleasesAllWaiters) {
  ReaderPool pool(1);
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
