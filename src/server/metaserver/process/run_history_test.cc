#include "server/metaserver/process/run_history.h"

#include <gtest/gtest.h>

namespace curvefs::metaserver {
namespace {

// Run 10 ended at frame 5, run 20 at frame 8; run 30 is current.
RunHistory ThreeRuns() {
  RunHistory history;
  history.BeginRun(10, 0);
  history.BeginRun(20, 5);
  history.BeginRun(30, 8);
  return history;
}

TEST(RunHistory, ContainsEveryPositionThatWasWritten) {
  const RunHistory history = ThreeRuns();
  EXPECT_TRUE(history.Contains(0, 0, 12));
  EXPECT_TRUE(history.Contains(10, 5, 12));
  EXPECT_TRUE(history.Contains(20, 8, 12));
  EXPECT_TRUE(history.Contains(30, 12, 12));
}

TEST(RunHistory, LacksLostPositionsEvenAfterTheLogHasGrown) {
  const RunHistory history = ThreeRuns();
  EXPECT_FALSE(history.Contains(20, 9, 100)) << "a copy taken during run 20";
  EXPECT_FALSE(history.Contains(25, 8, 100)) << "a copy taken before run 25";
  EXPECT_FALSE(history.Contains(40, 8, 100)) << "the same, with the clock set back";
  EXPECT_FALSE(history.Contains(30, 101, 100)) << "a resumed memory snapshot";
  EXPECT_FALSE(history.Contains(5, 1, 100)) << "a directory that was emptied";
}

TEST(RunHistory, AcceptsPositionsOfForgottenRuns) {
  RunHistory history = ThreeRuns();
  history.ForgetEarlierRuns();
  EXPECT_TRUE(history.Contains(25, 50, 12));
  EXPECT_FALSE(history.Contains(40, 1, 12));
  for (uint64_t i = 1; i <= RunHistory::kMaxRuns; ++i) history.BeginRun(100 + i, 12);
  EXPECT_TRUE(history.Contains(30, 13, 12));
  EXPECT_FALSE(history.Contains(101, 13, 12));
}

TEST(RunHistory, ParsesOnlyWhatItFormats) {
  const std::string text = ThreeRuns().Format();
  EXPECT_EQ(text, "1\n10 5\n20 8\n30 0\n");
  EXPECT_EQ(RunHistory::Parse(text)->Format(), text);
  for (const char* bad :
       {"", "1\n", "0\n10 5\n", "20\n10 5\n", "1\n20 5\n10 0\n", "1\n10 5\n20", "1\n10 x\n"})
    EXPECT_FALSE(RunHistory::Parse(bad).has_value()) << bad;
}

}  // namespace
}  // namespace curvefs::metaserver
