#include <gtest/gtest.h>

#include <utility>

#include "server/mds/mds_fixture_test.h"

namespace curvefs::mds {
namespace {

constexpr const char* kToken = "a token of sufficient length";
using Position = std::pair<uint64_t, uint64_t>;  // run, seq

class LogPositions : public testing::Test {
 protected:
  LogPositions() {
    cluster_.Begin(1);
    Register("address1");
  }

  void Register(const std::string& address) {
    proto::RegisterMetaserverRequest request;
    request.set_uuid("uuid");
    request.set_token(kToken);
    request.set_pool("pool");
    request.set_zone("zone");
    request.set_host_name("host");
    request.set_address(address);
    proto::RegisterMetaserverResponse response;
    EXPECT_TRUE(cluster_
                    .Mutate([&](StateTxn& txn, OpContext& context) {
                      return JoinCluster(txn, context, request, &response);
                    })
                    .ok());
  }

  Result<Position> Report(Position current, Position verified = {}, const char* token = kToken,
                          uint32_t metaserver = 1) {
    proto::ReportLogPositionRequest request;
    request.set_metaserver_id(metaserver);
    request.set_token(token);
    request.mutable_report()->mutable_current()->set_run(current.first);
    request.mutable_report()->mutable_current()->set_seq(current.second);
    request.mutable_report()->mutable_verified()->set_run(verified.first);
    request.mutable_report()->mutable_verified()->set_seq(verified.second);
    proto::ReportLogPositionResponse response;
    const Status s = cluster_.Mutate(
        [&](StateTxn& txn, OpContext&) { return ReportLogPosition(txn, request, &response); });
    if (!s.ok()) return Fail(s);
    return Position{response.recorded().run(), response.recorded().seq()};
  }

  Cluster cluster_;
};

TEST_F(LogPositions, OnlyAdvancesWithinARun) {
  EXPECT_EQ(*Report({7, 10}), Position(7, 10));
  EXPECT_EQ(*Report({7, 20}), Position(7, 20));
  EXPECT_EQ(*Report({7, 15}, {7, 20}), Position(7, 20));
}

TEST_F(LogPositions, AcceptsNewRunOnlyWhenTheRecordedPositionWasVerified) {
  EXPECT_EQ(*Report({7, 20}), Position(7, 20));
  EXPECT_EQ(*Report({8, 30}), Position(7, 20));
  EXPECT_EQ(*Report({8, 30}, {7, 19}), Position(7, 20));
  EXPECT_EQ(*Report({8, 30}, {7, 20}), Position(8, 30));
  EXPECT_EQ(*Report({7, 25}), Position(8, 30)) << "a delayed report of the previous run";
}

TEST_F(LogPositions, SurvivesFailoverAndRegistration) {
  EXPECT_EQ(*Report({7, 20}), Position(7, 20));
  cluster_.Kill(1);
  cluster_.Begin(2);
  Register("address2");
  EXPECT_EQ(*Report({8, 5}), Position(7, 20));
}

TEST_F(LogPositions, RejectsUnknownMetaserverAndWrongToken) {
  EXPECT_EQ(Report({7, 20}, {}, "another token").error().code(), Code::kNotPermitted);
  EXPECT_EQ(Report({7, 20}, {}, kToken, 2).error().code(), Code::kNotFound);
  EXPECT_EQ(*Report({8, 1}), Position(8, 1));
}

}  // namespace
}  // namespace curvefs::mds
