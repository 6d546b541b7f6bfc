#include "common/base/format.h"

#include <gtest/gtest.h>

namespace curvefs {
namespace {

TEST(FormatTest, FormatsDurations) {
  EXPECT_EQ(FormatDuration(Duration::zero()), "0s");
  EXPECT_EQ(FormatDuration(std::chrono::milliseconds(250)), "250ms");
  EXPECT_EQ(FormatDuration(std::chrono::microseconds(1'500'007)), "1.5s");
  EXPECT_EQ(FormatDuration(std::chrono::minutes(150)), "2h30m");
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
