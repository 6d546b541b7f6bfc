#include "client/cluster/partition_router.h"

#include <gtest/gtest.h>

#include "client/cluster/rpc/fake_metaserver_test.h"

namespace curvefs::client {
namespace {

TEST(PartitionRouter, OpensSessionAfterLostReply) {
  FakeServer first, second;
  RouterOptions options;
  options.client.fs = FsId(1);
  // One lost reply then takes all the time that the router gives to CopysetClient::Open.
  options.client.attempt_limit = std::chrono::seconds(2);
  options.routes.partitions = {{.id = PartitionId(0), .copyset = 1}, {.id = PartitionId(1), .copyset = 2}};
  options.routes.copysets = {{1, {first.address()}}, {2, {second.address()}}};
  PartitionRouter router(std::move(options));
  EXPECT_TRUE(router.SessionFor(PartitionId(0)));

  second.LoseNextOpenSessionReply();
  EXPECT_TRUE(router.SessionFor(PartitionId(1)));
  EXPECT_EQ(second.sessions(), 2u);
  router.Close();
}

}  // namespace
}  // namespace curvefs::client
