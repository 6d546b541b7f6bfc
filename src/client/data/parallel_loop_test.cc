#include "client/data/parallel_loop.h"

#include <gtest/gtest.h>

#include <atomic>
#include <barrier>
#include <vector>

namespace curvefs::data {
namespace {

TEST(ParallelLoopTest, EveryPartRunsOnce) {
  for (uint32_t threads : {0, 1, 4}) {
    ParallelLoop workers(threads);
    for (size_t n : {0, 1, 2, 100}) {
      std::vector<std::atomic<int>> runs(n);
      workers.Run(n, [&](size_t i) { ++runs[i]; });
      for (auto& r : runs) EXPECT_EQ(r, 1);
    }
  }
}

TEST(ParallelLoopTest, PartsRunAtTheSameTime) {
  ParallelLoop workers(3);
  std::barrier all(4);  // Would block forever if the parts ran sequentially.
  workers.Run(4, [&](size_t) { all.arrive_and_wait(); });
}

TEST(ParallelLoopTest, BlockedJobDoesNotBlockOthers) {
  ParallelLoop workers(1);
  std::atomic<bool> release{false};
  std::thread stuck([&] { workers.Run(8, [&](size_t) { release.wait(false); }); });
  std::atomic<int> done{0};
  workers.Run(100, [&](size_t) { ++done; });
  EXPECT_EQ(done, 100);
  release = true;
  release.notify_all();
  stuck.join();
}

TEST(ParallelLoopTest, ConcurrentCallersAllFinish) {
  ParallelLoop workers(4);
  std::atomic<int> done{0};
  std::vector<std::thread> owners;
  for (int t = 0; t < 6; ++t) {
    owners.emplace_back([&] {
      for (int i = 0; i < 300; ++i) workers.Run(5, [&](size_t) { ++done; });
    });
  }
  for (auto& t : owners) t.join();
  EXPECT_EQ(done, 6 * 300 * 5);
}

}  // namespace
}  // namespace curvefs::data
