#include "client/meta/partition_router.h"

#include <gtest/gtest.h>

#include "client/meta/net/fake_metaserver_test.h"
#include "test/support/eventually.h"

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

TEST(PartitionRouter, OpensSessionWhenFirstReplicaIsSilent) {
  FakeServer silent, working;
  silent.Hang();
  RouterOptions options;
  options.client.fs = FsId(1);
  options.client.timeout = std::chrono::seconds(10);
  options.routes.partitions = {{.id = PartitionId(0), .copyset = 1}, {.id = PartitionId(1), .copyset = 2}};
  options.routes.copysets = {{1, {working.address()}}, {2, {silent.address(), working.address()}}};
  PartitionRouter router(std::move(options));
  EXPECT_TRUE(router.SessionFor(PartitionId(0)));
  EXPECT_TRUE(router.SessionFor(PartitionId(1)));
  router.Close();
}

class IdleSessionTest : public ::testing::Test {
 protected:
  ~IdleSessionTest() override { router_.Close(); }

  RouterOptions Options() {
    RouterOptions options{.idle_period = std::chrono::milliseconds(5)};
    options.client.fs = FsId(1);
    for (uint32_t i = 0; i < 4; ++i) {
      options.routes.partitions.push_back({.id = PartitionId(i), .copyset = i + 1});
      options.routes.copysets[i + 1] = {server_.address()};
    }
    return options;
  }
  CopysetSessionPtr Open(uint32_t partition) { return router_.SessionFor(PartitionId(partition)).value(); }
  bool Closes(uint32_t partition) {
    return test::Eventually([&] {
      SleepFor(std::chrono::milliseconds(1));  // Looking at a session counts as holding it.
      return !router_.OpenSessions().contains(partition + 1);
    });
  }

  FakeServer server_;
  PartitionRouter router_{Options()};
};

TEST_F(IdleSessionTest, ClosesOnlyWhenItHoldsNothing) {
  const InodeId file(42);
  Open(0);
  ASSERT_TRUE(Open(1)->meta->OpenInode(file));
  std::shared_ptr<CopysetClient> in_use = Open(2)->client;
  Open(3);
  EXPECT_TRUE(Closes(3));
  EXPECT_EQ(router_.OpenSessions().size(), 3u);

  Open(1)->meta->NoteClosed(file);
  in_use.reset();
  EXPECT_TRUE(Closes(1) && Closes(2));
  EXPECT_EQ(Open(1)->client->session(), 5u);
  EXPECT_EQ(router_.SumCounters()["meta_sessions"], 5u);
}

// The server sends each recall on the connection of the latest request.
TEST_F(IdleSessionTest, RecallReachesOnlyTheSessionOfItsCopyset) {
  const auto reader = router_.ReaderFor(PartitionId(1));
  EXPECT_EQ(server_.sessions(), 0u);
  const CopysetSessionPtr recalled = Open(1), other = Open(2);
  server_.Recall(/*copyset=*/2, {});
  ASSERT_TRUE(test::Eventually([&] { return !server_.Requests().empty(); }));
  ASSERT_TRUE(other->client->RenewSession().ok());
  ASSERT_EQ(server_.Requests().size(), 1u);
  EXPECT_EQ(server_.Requests()[0].header.copyset_id(), 2u);
}

}  // namespace
}  // namespace curvefs::client
