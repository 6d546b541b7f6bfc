#include "client/data/flush_queue.h"

#include <gtest/gtest.h>

namespace curvefs::data {
namespace {

// The flush thread would schedule the file again and claim it again, in a busy loop.
TEST(FlushQueue, DoesNotReturnAFileEarlyWhenTheWaitingWriteAlreadyFits) {
  const DataOptions options;
  Budget budget(options.write_cache_bytes);
  FlushQueue queue(options, budget);
  budget.BeginWait();
  const SteadyTime due = Clock::System().Steady() + std::chrono::milliseconds(50);
  queue.Schedule(std::make_shared<DirtyFile>(InodeId(7), budget), due);

  std::vector<FilePtr> group;
  FlushMode mode{};
  ASSERT_TRUE(queue.Claim(&group, &mode));
  EXPECT_GE(Clock::System().Steady(), due);
}

}  // namespace
}  // namespace curvefs::data
