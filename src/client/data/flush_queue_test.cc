#include "client/data/flush_queue.h"

#include <gtest/gtest.h>

#include <future>

namespace curvefs::data {
namespace {

// The flush thread would schedule the file again and claim it again, in a busy loop.
TEST(FlushQueue, DoesNotReturnAFileEarlyWhenTheWaitingWriteAlreadyFits) {
  const DataOptions options;
  Budget budget(options.write_cache_bytes);
  std::promise<SteadyTime> flushed;
  FlushQueue queue(options, budget, [&](auto, auto) { flushed.set_value(Clock::System().Steady()); });
  budget.BeginWait();
  const SteadyTime due = Clock::System().Steady() + std::chrono::milliseconds(50);
  queue.Schedule(std::make_shared<DirtyFile>(InodeId(7), budget), due);

  queue.CheckBudget();
  EXPECT_GE(flushed.get_future().get(), due);
}

}  // namespace
}  // namespace curvefs::data
