#include "fuse/reader_pool.h"

#include <gtest/gtest.h>

#include <atomic>
#include <thread>
#include <vector>

namespace curvefs::fuse {
namespace {

TEST(ReaderPool, OneReadsAndAnotherFollows) {
  ReaderPool gate(4);
  ASSERT_TRUE(gate.Enter());
  std::atomic<bool> second = false;
  std::thread other([&] {
    EXPECT_TRUE(gate.Enter());
    second = true;
  });
  EXPECT_FALSE(second);
  gate.Leave();
  other.join();
  EXPECT_TRUE(second);
}

TEST(ReaderPool, GrowsToItsLimitAndShrinksToOne) {
  ReaderPool gate(2);
  ASSERT_TRUE(gate.Enter());
  EXPECT_FALSE(gate.LeaveIfSpare());
  gate.Grow();
  ASSERT_TRUE(gate.Enter());
  gate.Grow();  // at its limit: a third would wait
  EXPECT_TRUE(gate.LeaveIfSpare());
  EXPECT_FALSE(gate.LeaveIfSpare());
}

TEST(ReaderPool, WhoHasWaitedLeastIsNext) {
  ReaderPool gate(1);
  ASSERT_TRUE(gate.Enter());
  std::vector<int> order;  // written by one reader at a time
  std::vector<std::thread> threads;
  for (size_t i = 0; i < 4; ++i) {
    threads.emplace_back([&gate, &order, i] {
      EXPECT_TRUE(gate.Enter());
      order.push_back(static_cast<int>(i));
      gate.Leave();
    });
    while (gate.waiting() <= i) std::this_thread::yield();
  }
  gate.Leave();
  for (auto& t : threads) t.join();
  EXPECT_EQ(order, (std::vector{3, 2, 1, 0}));
}

TEST(ReaderPool, StopLetsEverybodyGo) {
  ReaderPool gate(1);
  ASSERT_TRUE(gate.Enter());
  std::vector<std::thread> waiting;
  for (int i = 0; i < 3; ++i) waiting.emplace_back([&] { EXPECT_FALSE(gate.Enter()); });
  gate.Stop();
  for (auto& t : waiting) t.join();
}

TEST(QuickReads, AFewSlowOnesEndItAndManyQuickOnesBeginItAgain) {
  QuickReads reads;
  EXPECT_TRUE(reads.Likely()) << "until they are known";
  for (int i = 0; i < 100; ++i) reads.Took(std::chrono::microseconds(80));
  EXPECT_TRUE(reads.Likely());
  reads.Took(std::chrono::milliseconds(10));
  EXPECT_FALSE(reads.Likely());
  int quick = 0;
  for (; !reads.Likely(); ++quick) reads.Took(std::chrono::microseconds(80));
  EXPECT_GT(quick, 8);
  EXPECT_LT(quick, 100);
}

}  // namespace
}  // namespace curvefs::fuse
