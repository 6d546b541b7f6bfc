#include "common/base/log.h"

#include <gtest/gtest.h>

#include <vector>

namespace curvefs {
namespace {

class LogTest : public testing::Test {
 protected:
  LogTest() {
    SetLogSink([this](LogLevel, const std::string& line) { lines_.push_back(line); });
  }
  ~LogTest() override { SetLogSink(nullptr); }

  std::vector<std::string> lines_;
};

TEST_F(LogTest, AppendsFieldsToFixedText) {
  LogInfo("purged orphan",
          {{"inode", InodeId(7)}, {"took", std::chrono::milliseconds(1500)}, {"path", "/a"}});
  EXPECT_EQ(lines_, std::vector<std::string>{"purged orphan inode=7 took=1.5s path=/a"});
}

TEST_F(LogTest, QuotesValuesThatCouldForgeFieldsOrLines) {
  LogError("failed", {{"error", Status(Code::kIo, "it's \"bad\"")}, {"name", "a\nb=é"}, {"empty", ""}});
  ASSERT_EQ(lines_.size(), 1u);
  EXPECT_EQ(lines_[0], R"(failed error="input/output error: it's \"bad\"" name="a\nb=é" empty="")");
}

TEST_F(LogTest, LimitsRepeatedErrorsByTextOnly) {
  for (int i = 0; i < 100; ++i) LogError("disk is full", {{"object", i}});
  EXPECT_GE(lines_.size(), size_t{LogRateLimiter::kBurst});
  EXPECT_LT(lines_.size(), 50u);
  LogError("another fault");
  EXPECT_EQ(lines_.back(), "another fault");
}

TEST(LogRateLimiterTest, ReportsDroppedLinesWithTheNextAdmittedLine) {
  LogRateLimiter limiter;
  const SteadyTime start{std::chrono::hours(1)};
  for (int i = 0; i < LogRateLimiter::kBurst; ++i) EXPECT_EQ(limiter.Admit("x", start), 0u);
  for (int i = 0; i < 3; ++i) EXPECT_EQ(limiter.Admit("x", start), std::nullopt);
  EXPECT_EQ(limiter.Admit("x", start + LogRateLimiter::kInterval), 3u);
  EXPECT_EQ(limiter.Admit("x", start + LogRateLimiter::kInterval), std::nullopt);
}

}  // namespace
}  // namespace curvefs
