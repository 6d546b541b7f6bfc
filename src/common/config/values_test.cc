#include "common/config/values.h"

#include <gtest/gtest.h>

namespace curvefs::config {
namespace {

using namespace std::chrono_literals;

TEST(Values, ParsesSizes) {
  EXPECT_EQ(*ParseSize("0"), 0u);
  EXPECT_EQ(*ParseSize("65536"), 65536u);
  EXPECT_EQ(*ParseSize("64KiB"), 65536u);
  EXPECT_EQ(*ParseSize("64k"), 65536u);
  EXPECT_EQ(*ParseSize("64 KB"), 65536u);
  EXPECT_EQ(*ParseSize("1.5M"), 1572864u);
  EXPECT_EQ(*ParseSize("1G"), uint64_t{1} << 30);
  EXPECT_EQ(*ParseSize("2TiB"), uint64_t{2} << 40);
}

TEST(Values, RejectsMalformedSizes) {
  for (const char* text :
       {"", "x", "-1", "1X", "64KiBs", "1e3", "0.3", "1..5M", "nan", "inf", "99999999P", "0x10"}) {
    EXPECT_FALSE(ParseSize(text)) << text;
  }
}

TEST(Values, FormattedSizesRoundTrip) {
  for (uint64_t bytes :
       {uint64_t{0}, uint64_t{1}, uint64_t{1023}, uint64_t{65536}, uint64_t{65537}, uint64_t{3} << 29}) {
    EXPECT_EQ(*ParseSize(FormatSize(bytes)), bytes);
  }
  EXPECT_EQ(FormatSize(65536), "64KiB");
  EXPECT_EQ(RoundedSize(1536), "1.5KiB");
  EXPECT_EQ(RoundedSize(12), "12B");
  EXPECT_EQ(RoundedSize(65537), "64KiB");
  EXPECT_EQ(*ParseSize(RoundedSize(1330)), 1331u);
}

TEST(Values, ParsesPastTimes) {
  EXPECT_EQ(ParsePastTime("1970-01-01T01:00:02.5+01:00", {})->ns, 2'500'000'000);
  EXPECT_EQ(ParsePastTime("1us", {3000})->ns, 2000);
  EXPECT_TRUE(ParsePastTime("2026-01-31 17:05", {}));
  EXPECT_FALSE(ParsePastTime("yesterday", {}));
}

TEST(Values, ParsesAndFormatsDurations) {
  EXPECT_EQ(*ParseDuration("1s"), 1s);
  EXPECT_EQ(*ParseDuration("200ms"), 200ms);
  EXPECT_EQ(*ParseDuration("1.5s"), 1500ms);
  EXPECT_EQ(*ParseDuration("2m"), 120s);
  EXPECT_EQ(*ParseDuration("0s"), 0s);
  for (const char* text : {"", "s", "1y", "-1s", "1s2"}) EXPECT_FALSE(ParseDuration(text)) << text;
  for (Duration d : {Duration(0s), Duration(200ms), Duration(90s), Duration(1h), Duration(7ns)}) {
    EXPECT_EQ(*ParseDuration(FormatExactDuration(d)), d);
  }
}

TEST(Values, DurationsNeedAnUnambiguousUnit) {
  for (const char* text : {"30", "1.5", "30 ", "1M", "1 M", "1mo"}) {
    const auto parsed = ParseDuration(text);
    ASSERT_FALSE(parsed) << text;
    EXPECT_TRUE(parsed.error().message().contains("such as 30d")) << parsed.error().message();
  }
  EXPECT_EQ(*ParseDuration("0"), 0s);
  EXPECT_EQ(*ParseDuration("2w"), 14 * 24h);
  EXPECT_EQ(*ParseDuration("5min"), 300s);
}

TEST(Values, ParsesBooleans) {
  EXPECT_TRUE(*ParseBool("yes"));
  EXPECT_FALSE(*ParseBool("0"));
  EXPECT_FALSE(ParseBool("maybe"));
}

TEST(Values, SplitsListsAtCommas) {
  EXPECT_TRUE(SplitList("").empty());
  EXPECT_EQ(SplitList("a,,b,"), (std::vector<std::string>{"a", "", "b"}));
}

}  // namespace
}  // namespace curvefs::config
