#include "console/access.h"

#include <gtest/gtest.h>

namespace curvefs::console {
namespace {

Code Check(bool loopback, const char* method, std::map<std::string, std::string> headers) {
  headers.try_emplace("host", "127.0.0.1:8400");
  return CheckAccess({"secret", loopback}, {.method = method, .headers = headers}).code();
}

TEST(ConsoleAccess, OnlyLocalReadsNeedNoToken) {
  EXPECT_EQ(Check(true, "GET", {}), Code::kOk);
  EXPECT_EQ(Check(true, "GET", {{"host", "[::1]:8400"}}), Code::kOk);
  EXPECT_EQ(Check(true, "POST", {}), Code::kAccessDenied);
  EXPECT_EQ(Check(false, "GET", {}), Code::kAccessDenied);
  for (const char* host : {"attacker.example:8400", "127.0.0.1.attacker.example", ""})
    EXPECT_EQ(Check(true, "GET", {{"host", host}}), Code::kAccessDenied) << host;
}

TEST(ConsoleAccess, TokenWorksOnlyFromOwnOrigin) {
  EXPECT_EQ(Check(false, "POST", {{"authorization", "Bearer secret"}, {"origin", "http://127.0.0.1:8400"}}),
            Code::kOk);
  EXPECT_EQ(Check(false, "POST", {{"authorization", "Bearer secre"}}), Code::kAccessDenied);
  EXPECT_EQ(Check(true, "POST", {{"authorization", "Bearer secret"}, {"origin", "http://127.0.0.1:1"}}),
            Code::kNotPermitted);
}

}  // namespace
}  // namespace curvefs::console
