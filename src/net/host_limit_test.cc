#include "net/call_limit.h"

#include <gtest/gtest.h>

namespace curvefs::net {
namespace {

TEST(CallLimit, IsOfEachMachineWhateverItsPorts) {
  CallLimit limit;
  for (size_t i = 0; i < CallLimit::kMostCalls; ++i)
    ASSERT_TRUE(limit.Begin("ipv6:[::1]:" + std::to_string(i), 1).ok());
  EXPECT_EQ(limit.Begin("ipv6:[::1]:9999", 1).code(), Code::kUnavailable);
  EXPECT_TRUE(limit.Begin("ipv6:[::2]:1", CallLimit::kMostBytes).ok());
  EXPECT_EQ(limit.Begin("ipv6:[::2]:2", 1).code(), Code::kUnavailable);
  limit.End("ipv6:[::1]:0", 1);
  limit.End("ipv6:[::2]:1", CallLimit::kMostBytes);
  EXPECT_TRUE(limit.Begin("ipv6:[::1]:9999", 1).ok());
  EXPECT_TRUE(limit.Begin("ipv6:[::2]:2", 1).ok());
}

}  // namespace
}  // namespace curvefs::net
