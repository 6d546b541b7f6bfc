#include "admin/health.h"

#include <gtest/gtest.h>

namespace curvefs::admin {
namespace {

// Three MDS servers, three metaservers, and one copyset whose leader is on metaserver 1.
ClusterReport HealthyReport() {
  ClusterReport report;
  report.mds = {{.address = "a:1", .leads = true, .leader = "a:1"},
                {.address = "b:1", .leader = "a:1"},
                {.address = "c:1", .leader = "a:1"}};
  auto* copyset = report.copysets.add_copyset();
  copyset->set_copyset_id(7);
  copyset->set_state(proto::COPYSET_READY);
  for (uint32_t id = 1; id <= 3; ++id) {
    auto* metaserver = report.topology.add_metaserver();
    metaserver->set_metaserver_id(id);
    metaserver->set_address("m:" + std::to_string(id));
    copyset->add_peer()->set_replica_id(id);
    proto::ListCopysetsResponse reply;
    auto* status = reply.add_status();
    status->set_copyset_id(7);
    status->set_replica_id(id);
    status->set_leads(id == 1);
    report.metaservers.emplace(id, reply);
  }
  return report;
}

TEST(HealthTest, HealthyWhenAllServersAreUp) {
  const Health health = EvaluateHealth(HealthyReport());
  EXPECT_EQ(health.level, Health::kHealthy);
  EXPECT_TRUE(health.problems.empty());
  EXPECT_EQ(health.leader, "a:1");
  EXPECT_EQ(health.metaservers_up, 3u);
  EXPECT_EQ(health.copysets_with_leader, 1u);
  EXPECT_EQ(health.copysets_fully_replicated, 1u);
}

TEST(HealthTest, NamesReplicaFailureWhenCopysetHasNoLeader) {
  ClusterReport report = HealthyReport();
  report.metaservers.at(1) = Fail(Code::kTimedOut, "no reply");
  auto* stopped = report.metaservers.at(2)->mutable_status(0);
  stopped->set_failure(proto::IO);
  stopped->set_failure_message("rolled back");
  const Health health = EvaluateHealth(report);
  EXPECT_EQ(health.level, Health::kBroken);
  EXPECT_TRUE(health.problems.at(0).ends_with("; replica 2 has stopped (rolled back)")) << health.problems[0];
}

TEST(HealthTest, DegradedWhenServerOrReplicaIsMissing) {
  ClusterReport report = HealthyReport();
  report.mds[1].answers = {Code::kUnavailable, "no reply"};
  EXPECT_EQ(EvaluateHealth(report).level, Health::kDegraded);
  report = HealthyReport();
  report.metaservers.at(2) = Fail(Code::kTimedOut, "no reply");
  Health health = EvaluateHealth(report);
  EXPECT_EQ(health.level, Health::kDegraded);
  ASSERT_EQ(health.problems.size(), 2u) << "one problem for the metaserver, and one for its replica";
  EXPECT_EQ(health.copysets_with_leader, 1u);
  EXPECT_EQ(health.copysets_fully_replicated, 0u);
  report = HealthyReport();
  report.metaservers.at(3)->mutable_status(0)->set_failure(proto::IO);
  EXPECT_EQ(EvaluateHealth(report).level, Health::kDegraded);
  report = HealthyReport();
  report.copysets.mutable_copyset(0)->mutable_peer(2)->set_learner(true);
  EXPECT_EQ(EvaluateHealth(report).level, Health::kDegraded) << "two voters";
  report = HealthyReport();
  report.copysets.mutable_copyset(0)->set_state(proto::COPYSET_PLANNED);
  EXPECT_EQ(EvaluateHealth(report).level, Health::kDegraded);
}

TEST(HealthTest, BrokenWhenLeaderIsMissing) {
  ClusterReport report = HealthyReport();
  report.metaservers.at(1) = Fail(Code::kTimedOut, "no reply");
  Health health = EvaluateHealth(report);
  EXPECT_EQ(health.level, Health::kBroken);
  ASSERT_FALSE(health.problems.empty());
  EXPECT_TRUE(health.problems[0].starts_with("copyset 7 has no leader"))
      << "the most severe problem must come first";
  report = HealthyReport();
  report.mds[0].leads = false;
  health = EvaluateHealth(report);
  EXPECT_EQ(health.level, Health::kBroken);
  EXPECT_TRUE(health.leader.empty());
}

}  // namespace
}  // namespace curvefs::admin
