#include "tools/console/access.h"

#include <gtest/gtest.h>

namespace curvefs::console {
namespace {

Code Check(const char* method, std::map<std::string, std::string> headers) {
  headers.try_emplace("host", "127.0.0.1:8400");
  return CheckAccess("secret", {.method = method, .headers = headers}).code();
}

TEST(ConsoleAccess, NoHostReplacesTheToken) {
  for (const char* host : {"localhost", "127.0.0.1:8400", "[::1]:8400", "attacker.example", ""})
    EXPECT_EQ(Check("GET", {{"host", host}}), Code::kAccessDenied) << host;
}

TEST(ConsoleAccess, TokenWorksOnlyFromOwnOrigin) {
  EXPECT_EQ(Check("POST", {{"authorization", "Bearer secret"}, {"origin", "http://127.0.0.1:8400"}}),
            Code::kOk);
  EXPECT_EQ(Check("POST", {{"authorization", "Bearer secre"}}), Code::kAccessDenied);
  EXPECT_EQ(Check("POST", {{"authorization", "Bearer secret"}, {"origin", "http://127.0.0.1:1"}}),
            Code::kNotPermitted);
}

}  // namespace
}  // namespace curvefs::console
