#include "common/net/host_limit.h"

#include <gtest/gtest.h>

namespace curvefs::net {
namespace {

TEST(HostLimit, AppliesPerHostAcrossPorts) {
  const HostLimit limit(10);
  auto first = limit.TryAcquire("ipv6:[::1]:1", 6), second = limit.TryAcquire("ipv6:[::1]:2", 4);
  EXPECT_TRUE(first && second);
  EXPECT_FALSE(limit.TryAcquire("ipv6:[::1]:3", 0));
  EXPECT_TRUE(limit.TryAcquire("ipv6:[::2]:1", 11)) << "a host's only reservation may exceed the limit";
  first.reset();
  EXPECT_FALSE(limit.TryAcquire("ipv6:[::1]:3", 7));
  EXPECT_TRUE(limit.TryAcquire("ipv6:[::1]:3", 6));
  first = limit.Overdraw("ipv6:[::1]:3", 100);
  EXPECT_TRUE(first);
  EXPECT_FALSE(limit.TryAcquire("ipv6:[::1]:3", 1));
}

TEST(HostLimit, EnforcesTotalLimit) {
  HostLimit::Share outlives;
  const HostLimit limit(10, 15);
  outlives = limit.TryAcquire("a:1", 10);
  EXPECT_FALSE(limit.TryAcquire("b:1", 6));
  EXPECT_TRUE(limit.TryAcquire("b:1", 5));
}

}  // namespace
}  // namespace curvefs::net
