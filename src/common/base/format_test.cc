#include "common/base/format.h"

#include <gtest/gtest.h>

namespace curvefs {
namespace {

TEST(FormatTest, FormatsDurations) {
  EXPECT_EQ(FormatDuration(Duration::zero()), "0s");
  EXPECT_EQ(FormatDuration(std::chrono::milliseconds(250)), "250ms");
  EXPECT_EQ(FormatDuration(std::chrono::microseconds(1'500'007)), "1.5s");
  EXPECT_EQ(FormatDuration(std::chrono::minutes(150)), "2.5h");
  EXPECT_EQ(FormatDuration(std::chrono::microseconds(999'900)), "1s");
  EXPECT_EQ(FormatDuration(std::chrono::milliseconds(59'960)), "1m");
  EXPECT_EQ(FormatDuration(std::chrono::seconds(-90)), "-1.5m");
  EXPECT_EQ(FormatDuration(std::chrono::days(3650)), "3650d");
}

TEST(FormatTest, FormatsTimesInUtc) {
  EXPECT_EQ(FormatTime({86'400'900'000'000}), "1970-01-02T00:00:00Z");
  EXPECT_EQ(JsonTime({-1}), "1969-12-31T23:59:59.999999999Z");
}

TEST(FormatTest, EncodesHexAndBase64) {
  EXPECT_EQ(HexEncode(std::string("\0\xff", 2)), "00ff");
  EXPECT_EQ(Base64Encode("fooba"), "Zm9vYmE=");  // RFC 4648, section 10
  EXPECT_EQ(Base64Decode("Zm9vYmE=").value(), "fooba");
  EXPECT_EQ(Base64Decode("").value(), "");
}

TEST(FormatTest, RejectsNonCanonicalBase64) {
  for (const char* text : {"Zm9vYmE", "Zm9v YmE=", "Zm9vYmF=", "====", "Zm9*"})
    EXPECT_FALSE(Base64Decode(text).has_value()) << text;
}

}  // namespace
}  // namespace curvefs
