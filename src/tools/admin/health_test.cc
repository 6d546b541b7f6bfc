#include "tools/admin/health.h"

#include <gtest/gtest.h>

#include "tools/admin/doctor.h"
#include "tools/admin/json.h"

namespace curvefs::admin {
namespace {

// Three MDS servers, three metaservers, and one copyset whose leader is on metaserver 1.
class HealthTest : public testing::Test {
 protected:
  HealthTest() {
    for (const char* address : {"a:1", "b:1", "c:1"}) {
      MdsReport& mds = report_.mds.emplace_back();
      mds.address = address;
      (mds.reply = proto::GetMdsReportResponse())->add_etcd()->set_address("e:1");
    }
    report_.mds[0].leads = true;
    auto* copyset = report_.copysets.add_copyset();
    copyset->set_copyset_id(7);
    copyset->set_state(proto::COPYSET_READY);
    for (uint32_t id = 1; id <= 3; ++id) copyset->add_peer()->set_replica_id(id);
    for (uint32_t id = 1; id <= 3; ++id) {
      auto* metaserver = report_.topology.add_metaserver();
      metaserver->set_metaserver_id(id);
      metaserver->set_address("m" + std::to_string(id) + ":1");
      auto* state = report_.heartbeats.add_metaserver();
      *state->mutable_metaserver() = *metaserver;
      state->set_zone(std::to_string(id));
      report_.topology.add_zone()->set_zone_id(id);
      proto::ListCopysetsResponse& reply = *(report_.metaservers[id].reply = proto::ListCopysetsResponse());
      reply.mutable_server()->set_disk_bytes(100);
      reply.mutable_server()->set_disk_free_bytes(50);
      auto* status = reply.add_status();
      status->set_copyset_id(7);
      status->set_replica_id(id);
      status->set_leads(id == 1);
      status->mutable_leader()->set_replica_id(1);
      status->set_applied(10);
      status->mutable_scrub()->set_passes(1);
      *status->mutable_peer() = copyset->peer();
    }
    report_.committed[7] = 10;
  }

  proto::CopysetStatus& Replica(uint32_t id) { return *report_.metaservers.at(id).reply->mutable_status(0); }
  // Returns the level, followed by the checks that are not ok.
  std::string Summary() {
    const Health health = EvaluateHealth(report_);
    std::string text = LevelName(health.level);
    for (const HealthCheck& check : health.checks) {
      if (check.severity() != Severity::kOk) text += " " + check.name;
    }
    return text;
  }
  std::string DivergedObject() {
    const Health health = EvaluateHealth(report_);
    return std::ranges::find(health.checks, "replica-digests", &HealthCheck::name)->findings.at(0).object;
  }
  bool MayStop(const std::vector<std::string>& names) {
    return EvaluateStop(report_, names).value().obstacles.empty();
  }

  ClusterReport report_;
};

TEST_F(HealthTest, HealthyWhenAllChecksHaveEvidence) {
  EXPECT_EQ(Summary(), "healthy");
  EXPECT_EQ(EvaluateHealth(report_).copysets_fully_replicated, 1u);
}

TEST_F(HealthTest, OneVoterIsHealthyOnlyWithFewerThanThreeZones) {
  Replica(1).mutable_peer()->DeleteSubrange(1, 2);
  EXPECT_EQ(Summary(), "degraded quorum");
  report_.topology.mutable_zone()->RemoveLast();
  EXPECT_EQ(Summary(), "healthy quorum");
  EXPECT_FALSE(MayStop({"1"}));
  EXPECT_TRUE(MayStop({"2"}));
}

TEST_F(HealthTest, ReplicaOnAHungDiskDoesNotCount) {
  report_.metaservers.at(2).reply->mutable_server()->set_disk_stalled_ms(6'000);
  EXPECT_EQ(Summary(), "degraded metaservers quorum");
  EXPECT_TRUE(MayStop({"2"}));
  EXPECT_FALSE(MayStop({"3"}));
}

TEST_F(HealthTest, ChecksAreUnknownWithoutMdsLeader) {
  report_.mds[0].leads = false;
  const Health health = EvaluateHealth(report_);
  EXPECT_EQ(health.level, Health::kBroken);
  EXPECT_EQ(health.checks.back().severity(), Severity::kUnknown);
  EXPECT_FALSE(MayStop({"1"}));
}

TEST_F(HealthTest, DegradedUntilMajorityIsLost) {
  report_.metaservers.at(2).reply = Fail(Code::kTimedOut, "no reply");
  EXPECT_EQ(Summary(), "degraded metaservers quorum");
  Replica(3).set_failure(proto::IO);
  EXPECT_EQ(Summary(), "broken metaservers quorum");
}

TEST_F(HealthTest, HostIsDownWhenNoneOfItsServersReplies) {
  proto::Host* host = report_.topology.add_host();
  host->set_name("b");
  host->set_address("b:1");
  proto::Server* server = report_.topology.add_server();
  server->set_server_id(2);
  server->set_host_name("b");
  report_.topology.mutable_metaserver(1)->set_server_id(2);
  const auto state = [&] { return StatusToJson(report_, {})["hosts"][0]["state"].get<std::string>(); };
  EXPECT_EQ(state(), "ready");
  report_.metaservers.at(2).reply = Fail(Code::kTimedOut);
  EXPECT_EQ(state(), "degraded");
  report_.mds[1].reply = Fail(Code::kTimedOut);
  EXPECT_EQ(state(), "down");
}

TEST_F(HealthTest, ReplicaLagsIfBehindOrDisconnected) {
  Replica(3).set_applied(9);
  EXPECT_EQ(Summary(), "degraded replica-lag");
  Replica(3).set_applied(10);
  Replica(1).add_unreachable_replica_id(3);
  EXPECT_EQ(Summary(), "degraded replica-lag");
}

TEST_F(HealthTest, DegradedWhileHoldingIsStuck) {
  report_.file_systems.add_fs()->set_fs_id(4);
  report_.copysets.mutable_copyset(0)->set_fs_id(4);
  proto::FsUsage& usage = *Replica(1).add_file_system();
  usage.set_fs_id(4);
  for (const auto& [set_age, limit_ms] : {std::pair(&proto::FsUsage::set_oldest_transaction_ms, 30'000u),
                                          std::pair(&proto::FsUsage::set_oldest_recall_ms, 30'000u),
                                          std::pair(&proto::FsUsage::set_oldest_pin_ms, 3'600'000u)}) {
    (usage.*set_age)(limit_ms + 1);
    EXPECT_EQ(Summary(), "degraded holdings");
    (usage.*set_age)(limit_ms);
    EXPECT_EQ(Summary(), "healthy");
  }
}

TEST_F(HealthTest, OverdueSchedulesMatterOnlyIfFilesHaveChanged) {
  proto::FsInfo& fs = *report_.file_systems.add_fs();
  fs.set_fs_id(4);
  fs.set_state(proto::FS_INITED);
  report_.copysets.mutable_copyset(0)->set_fs_id(4);
  proto::FsUsage& usage = *Replica(1).add_file_system();
  usage.set_fs_id(4);
  usage.set_inodes(0);
  usage.set_backup_interval_s(5);
  usage.set_backup_age_s(14);
  usage.set_changed_after_snapshot_id(0);
  usage.add_scheduled()->set_overdue_s(601);
  EXPECT_EQ(Summary(), "healthy");
  usage.set_inodes(1);
  EXPECT_EQ(Summary(), "degraded backups snapshots");
  usage.set_backup_snapshot_id(7);
  usage.mutable_scheduled(0)->set_newest_id(6);
  usage.set_changed_after_snapshot_id(5);
  EXPECT_EQ(Summary(), "healthy");
  usage.set_changed_after_snapshot_id(6);
  EXPECT_EQ(Summary(), "degraded snapshots");
  usage.set_changed_after_snapshot_id(7);
  EXPECT_EQ(Summary(), "degraded backups snapshots");
  usage.set_backup_age_s(10);
  usage.mutable_scheduled(0)->set_overdue_s(600);
  usage.set_sweep_age_s(3'900);
  EXPECT_EQ(Summary(), "healthy");
  usage.set_sweep_age_s(5'000);
  EXPECT_EQ(Summary(), "degraded snapshots");
}

TEST_F(HealthTest, CopysetWithoutPartitionsHasNoChanges) {
  proto::FsInfo& fs = *report_.file_systems.add_fs();
  fs.set_fs_id(4);
  fs.set_state(proto::FS_INITED);
  fs.set_mount_num(1);
  report_.copysets.mutable_copyset(0)->set_fs_id(4);
  (*report_.copysets.add_copyset() = report_.copysets.copyset(0)).set_copyset_id(8);
  report_.committed[8] = 10;
  for (uint32_t id = 1; id <= 3; ++id)
    (*report_.metaservers.at(id).reply->add_status() = Replica(id)).set_copyset_id(8);
  proto::FsUsage& usage = *Replica(1).add_file_system();
  usage.set_fs_id(4);
  usage.set_backup_interval_s(5);
  usage.set_backup_age_s(14);
  usage.set_backup_snapshot_id(7);
  EXPECT_EQ(Summary(), "degraded backups") << "with version 0.1.0, any mount may have changed files";
  usage.set_changed_after_snapshot_id(6);
  EXPECT_EQ(Summary(), "healthy");
}

TEST(HealthCheck, SummaryStartsWithItsProblems) {
  HealthCheck check{.evidence = "3 of 3 up"};
  check.Add(Severity::kNotice, "", "", "");
  EXPECT_EQ(check.Summary(), "3 of 3 up");
  check.Add(Severity::kWarning, "", "", "");
  EXPECT_EQ(check.Summary(), "1 problem; 3 of 3 up");
}

TEST_F(HealthTest, BlamesReplicaThatDiffersFromMajority) {
  Replica(2).mutable_scrub()->set_diverged(true);
  EXPECT_EQ(Summary(), "broken replica-digests");
  EXPECT_TRUE(DivergedObject().contains("metaserver 2"));
  Replica(3).mutable_scrub()->set_diverged(true);
  EXPECT_TRUE(DivergedObject().contains("metaserver 1")) << "both followers differ from the leader";
  Replica(3).set_failure(proto::IO);
  EXPECT_EQ(DivergedObject(), "copyset 7") << "two replicas cannot outvote each other";
}

TEST_F(HealthTest, ServerMayStopOnlyIfMajorityRemains) {
  EXPECT_TRUE(MayStop({"m1"}));
  EXPECT_FALSE(MayStop({"1", "m2:1"}));
  EXPECT_TRUE(MayStop({"a:1", "b"}));
  EXPECT_FALSE(MayStop({"a", "b", "c"}));
  Replica(3).set_applied(9);
  EXPECT_FALSE(MayStop({"2"}));
  EXPECT_TRUE(MayStop({"3"}));
  EXPECT_EQ(EvaluateStop(report_, {"4"}).error().code(), Code::kNotFound);
}

TEST_F(HealthTest, MachineMayStopOnlyIfEtcdRetainsAMajority) {
  for (MdsReport& mds : report_.mds) {
    mds.reply->clear_etcd();
    for (const char* address : {"m1:2379", "m2:2379", "m3:2379"}) mds.reply->add_etcd()->set_address(address);
  }
  EXPECT_TRUE(MayStop({"m1"}));
  EXPECT_FALSE(MayStop({"m1:2379", "m2:2379"}));
  for (MdsReport& mds : report_.mds) mds.reply->mutable_etcd(1)->set_error("connection refused");
  EXPECT_FALSE(MayStop({"m1"}));
  EXPECT_TRUE(MayStop({"m1:1"})) << "only the metaserver stops";
  EXPECT_TRUE(MayStop({"m2"}));
}

TEST(SupportBundle, RedactsSecrets) {
  EXPECT_EQ(RedactSecrets("cfs_0123abcd url=https://user:pass@host/a?X-Amz-Signature=ff&b=1 http://host/a@b"),
            "cfs_[redacted] url=https://[redacted]@host/a?X-Amz-Signature=[redacted]&b=1 http://host/a@b");
}

}  // namespace
}  // namespace curvefs::admin
