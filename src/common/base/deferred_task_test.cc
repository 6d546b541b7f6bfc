#include "common/base/deferred_task.h"

#include <gtest/gtest.h>
#include <sys/resource.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <future>
#include <latch>
#include <list>

#include "common/base/loop.h"
#include "test/support/eventually.h"

namespace curvefs {
namespace {

size_t CountPoolThreads() {
  size_t count = 0;
  for (const auto& thread : std::filesystem::directory_iterator("/proc/self/task")) {
    std::string name;
    std::ifstream(thread.path() / "comm") >> name;
    count += name == "cfs-pool" || name == "cfs-timer";
  }
  return count;
}

TEST(DeferredTaskTest, EarliestTimeWins) {
  std::promise<SteadyTime> ran;
  DeferredTask task(std::chrono::hours(1), [&] { ran.set_value(Clock::System().Steady()); });
  const SteadyTime due = Clock::System().Steady() + std::chrono::milliseconds(20);
  task.Schedule();
  task.ScheduleAt(due);
  task.Schedule();
  EXPECT_GE(ran.get_future().get(), due);
}

TEST(DeferredTaskTest, RequestsDuringRunCauseOneMoreRun) {
  std::atomic<int> runs = 0;
  DeferredTask task([&] {
    for (int i = 0; i < 3 && runs == 0; ++i) task.FlushNow();
    ++runs;
  });
  task.FlushNow();
  EXPECT_TRUE(test::Eventually([&] { return runs >= 2; }));
  task.Stop();
  EXPECT_EQ(runs, 2);
}

TEST(DeferredTaskTest, PoolGrowsForBlockedTasksAndThenShrinks) {
  constexpr int kTasks = 50;
  std::latch all_running(kTasks + 1);
  std::list<DeferredTask> tasks;
  for (int i = 0; i < kTasks; ++i)
    tasks.emplace_back(std::chrono::milliseconds(i % 2), [&] { all_running.arrive_and_wait(); }).Schedule();
  all_running.arrive_and_wait();
  EXPECT_TRUE(test::Eventually([] { return CountPoolThreads() <= 3; }));
  tasks.clear();
  EXPECT_TRUE(test::Eventually([] { return CountPoolThreads() == 0; }));
}

void OccupyAllThreadsAndWaitForAnotherTask() {
  const rlimit limit{.rlim_cur = 20, .rlim_max = 20};
  if (::setuid(40'000 + static_cast<uid_t>(::getpid() % 20'000)) != 0 ||
      ::setrlimit(RLIMIT_NPROC, &limit) != 0)
    ::_exit(2);
  std::latch flushed(1);
  DeferredTask flush([&] { flushed.count_down(); });
  TaskQueue requests(100);
  for (int i = 0; i < 100; ++i) requests.Post([&] { flushed.wait(); });
  const bool at_limit =
      test::Eventually([] { return CountPoolThreads() >= 15; });  // A sanitizer has threads too.
  flush.ScheduleAt(Clock::System().Steady() + std::chrono::milliseconds(50));
  ::_exit(at_limit && test::Eventually([&] { return requests.idle(); }) ? 0 : 1);
}

TEST(DeferredTaskDeathTest, ParallelRunsLeaveThreadsForOtherTasksAtTheLimit) {
  if (::geteuid() != 0) GTEST_SKIP() << "the limit needs a user without other processes";
  EXPECT_EXIT(OccupyAllThreadsAndWaitForAnotherTask(), ::testing::ExitedWithCode(0), "");
}

TEST(TaskQueueTest, RunsUpToItsLimitConcurrently) {
  std::latch release(1);
  std::atomic<int> started = 0, running = 0;
  TaskQueue queue(3);
  for (int i = 0; i < 100; ++i) {
    queue.Post([&] {
      EXPECT_LE(++running, 3);
      ++started;
      release.wait();
      --running;
    });
  }
  EXPECT_TRUE(test::Eventually([&] { return started >= 3; }));
  release.count_down();
  EXPECT_TRUE(test::Eventually([&] { return queue.idle(); }));
  EXPECT_EQ(started, 100);
}

}  // namespace
}  // namespace curvefs
