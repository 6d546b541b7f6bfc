#include "common/base/printable.h"

#include <gtest/gtest.h>

#include <utility>

#include "common/base/format.h"

namespace curvefs {
namespace {

TEST(Printable, Base64MatchesRfcVectorsAndRejectsMalformedText) {
  for (auto [bytes, text] : {std::pair{"", ""},
                             {"f", "Zg=="},
                             {"fo", "Zm8="},
                             {"foo", "Zm9v"},
                             {"foob", "Zm9vYg=="},
                             {"fooba", "Zm9vYmE="},
                             {"foobar", "Zm9vYmFy"}}) {
    EXPECT_EQ(Base64Encode(bytes), text);
    EXPECT_EQ(*Base64Decode(text), bytes);
  }
  for (const char* bad : {"Zg", "Zg=", "Z===", "Zh==", "Zm9=", "Zg==Zg==", "Zm9v!", "=AAA"})
    EXPECT_FALSE(Base64Decode(bad)) << bad;
}

TEST(Printable, AcceptsOnlyWellFormedUtf8WithoutControlCharacters) {
  for (const char* good : {"", "abc", "grüße", "日本語", "\xf0\x9f\x90\xa7"})
    EXPECT_TRUE(IsPrintableUtf8(good)) << good;
  for (const char* bad : {"\xff", "\xc3", "\xc0\xaf", "\xe2\x82", "\xed\xa0\x80", "\xf4\x90\x80\x80", "a\nb",
                          "\x7f", "\x80", "\xe0\x80\xaf"}) {
    EXPECT_FALSE(IsPrintableUtf8(bad)) << bad;
  }
  std::string cut = "日本";
  cut.resize(cut.size() - 1);
  EXPECT_FALSE(IsPrintableUtf8(cut));
}

}  // namespace
}  // namespace curvefs
