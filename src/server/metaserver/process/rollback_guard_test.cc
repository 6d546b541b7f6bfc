#include "server/metaserver/process/rollback_guard.h"

#include <gtest/gtest.h>

#include <atomic>
#include <filesystem>

#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/log_position.h"
#include "server/metaserver/process/servers_fixture_test.h"
#include "server/metaserver/process/unsafe_recovery.h"

namespace curvefs::metaserver {
namespace {

using namespace std::chrono_literals;

// The MDS's record of one metaserver.
class FakeMds final : public MdsWitness {
 public:
  Result<proto::LogPosition> Report(const proto::LogPositionReport& report) override {
    if (down) return Fail(Code::kUnavailable);
    const std::lock_guard lock(mu_);
    proto::UpdateLogPosition(report, &recorded_);
    return recorded_;
  }
  void Cancel() override {}

  proto::LogPosition recorded() {
    const std::lock_guard lock(mu_);
    return recorded_;
  }
  void Restore(const proto::LogPosition& position) {
    const std::lock_guard lock(mu_);
    recorded_ = position;
  }

  std::atomic<bool> down = false;

 private:
  std::mutex mu_;
  proto::LogPosition recorded_;
};

// Server A keeps all writes, B is rolled back, and C lags.
constexpr size_t kA = 0, kB = 1, kC = 2;
constexpr Duration kPeerWait = 100ms;
constexpr Duration kSeveralElections = 1500ms;  // an election timeout is 200 to 400 ms

class Rollback : public ThreeServers {
 protected:
  void Adjust(size_t i, ServerOptions* options) override {
    options->rollback.peer_wait = kPeerWait;
    if (with_mds) options->rollback.mds = mds[i];
  }

  void StartCluster() {
    StartAll();
    MakeCopyset(1);
    Write();
  }
  void SetMdsDown(bool down) {
    for (const auto& record : mds) record->down = down;
  }
  // Commits one change that the status shows, a new partition, and waits until all running replicas have it.
  void Write() {
    proto::FormatCopysetRequest request;
    request.set_fs_id(1);
    request.add_partition_id(++writes);
    const Code code = CodeOf(CallLeader<proto::FormatCopysetResponse>(1, Admin("FormatCopyset"), request));
    ASSERT_TRUE(code == Code::kOk || code == Code::kExists);
    for (size_t i = 0; i < kServers; ++i)
      ASSERT_TRUE(!servers[i] || Eventually([&] { return HasAllWrites(i); }));
  }
  bool HasAllWrites(size_t i) {
    proto::GetCopysetStatusRequest request;
    request.mutable_header()->set_copyset_id(1);
    const auto response = Call<proto::GetCopysetStatusResponse>(i, Admin("GetCopysetStatus"), request);
    return static_cast<uint32_t>(response.status().partition_id_size()) == 1 + writes;
  }

  // Works while the server runs: the copy is repeated if a temporary file disappears.
  void CopyDirectory(size_t i) {
    writes_in_copy = writes;
    ASSERT_TRUE(Eventually([&] {
      std::error_code error;
      std::filesystem::remove_all(DirOf(i) + ".copy");
      std::filesystem::copy(DirOf(i), DirOf(i) + ".copy", std::filesystem::copy_options::recursive, error);
      return !error;
    }));
  }
  void RestoreDirectory(size_t i) {
    std::filesystem::remove_all(DirOf(i));
    std::filesystem::rename(DirOf(i) + ".copy", DirOf(i));
  }
  // Copies B's directory while B is stopped, and restarts B.
  void TakeColdCopy() {
    Stop(kB);
    CopyDirectory(kB);
    Start(kB);
    Write();
  }
  // Commits a change on A and B only, stops both and rolls B back.
  void LoseWriteOnB() {
    Stop(kC);
    Write();
    Stop(kB);
    Stop(kA);
    RestoreDirectory(kB);
  }

  bool IsQuarantined(size_t i, uint64_t copyset = 1) {
    return GroupOf(i, copyset).failure.message().starts_with("rolled back");
  }
  void ExpectNoLeaderOfBAndC() {
    EXPECT_FALSE(Eventually([&] { return GroupOf(kB, 1).leads || GroupOf(kC, 1).leads; }, kSeveralElections));
  }
  void ExpectRecoveryWhenAReturns() {
    Start(kA);
    EXPECT_TRUE(Eventually([&] { return IsQuarantined(kB); }));
    EXPECT_NE(Leader(1), kB);
    EXPECT_TRUE(HasAllWrites(kA));
    EXPECT_TRUE(Eventually([&] { return HasAllWrites(kC); }));
  }
  void ExpectNoQuarantine() {
    for (size_t i = 0; i < kServers; ++i) EXPECT_FALSE(servers[i] && IsQuarantined(i)) << i;
  }

  bool with_mds = true;
  std::array<std::shared_ptr<FakeMds>, kServers> mds{std::make_shared<FakeMds>(), std::make_shared<FakeMds>(),
                                                     std::make_shared<FakeMds>()};
  uint32_t writes = 0, writes_in_copy = 0;
};

TEST_F(Rollback, MdsDetectsLiveSnapshotWhenTheCurrentPeerIsDown) {
  StartCluster();
  Stop(kC);
  CopyDirectory(kB);
  LoseWriteOnB();
  Start(kB);
  Start(kC);
  EXPECT_TRUE(Eventually([&] { return IsQuarantined(kB); }));
  ExpectNoLeaderOfBAndC();
  ExpectRecoveryWhenAReturns();
}

TEST_F(Rollback, ReplicaWaitsWhenTheMdsAndTheCurrentPeerAreDown) {
  StartCluster();
  Stop(kC);
  CopyDirectory(kB);
  LoseWriteOnB();
  SetMdsDown(true);
  Start(kB);
  Start(kC);
  ExpectNoLeaderOfBAndC();
  EXPECT_FALSE(IsQuarantined(kB)) << "no witness of the lost write is reachable yet";
  ExpectRecoveryWhenAReturns();
}

TEST_F(Rollback, LaggingPeerDetectsColdCopyWithoutAnMds) {
  with_mds = false;
  StartCluster();
  TakeColdCopy();
  LoseWriteOnB();
  Start(kB);
  Start(kC);
  EXPECT_TRUE(Eventually([&] { return IsQuarantined(kB); }));
  ExpectRecoveryWhenAReturns();
}

TEST_F(Rollback, QuarantineSurvivesRestartAndSparesNewReplicas) {
  StartCluster();
  TakeColdCopy();
  Stop(kB);
  RestoreDirectory(kB);
  const uint64_t lost_run = mds[kB]->recorded().run();
  Start(kB);
  ASSERT_TRUE(Eventually([&] { return IsQuarantined(kB) && mds[kB]->recorded().run() != lost_run; }));
  MakeCopyset(2);
  Stop(kB);
  Start(kB);
  EXPECT_TRUE(IsQuarantined(kB, 1));
  EXPECT_TRUE(Eventually([&] { return static_cast<bool>(GroupOf(kB, 2).leader); }));
  EXPECT_FALSE(IsQuarantined(kB, 2));
}

TEST_F(Rollback, RecoverReleasesAQuarantinedReplica) {
  StartCluster();
  TakeColdCopy();
  LoseWriteOnB();
  Start(kB);
  ASSERT_TRUE(Eventually([&] { return IsQuarantined(kB); }));
  Stop(kB);
  ASSERT_TRUE(RecoverCopyset(Disk::Posix(), DirOf(kB), raft::GroupId(1), raft::ReplicaId(kB + 1), true));
  writes = writes_in_copy;
  Start(kB);
  Write();
  ExpectNoQuarantine();
}

TEST_F(Rollback, SparesAReplicaThatWasRecoveredBeforeItsFirstStart) {
  StartCluster();
  TakeColdCopy();
  LoseWriteOnB();
  const uint64_t lost_run = mds[kB]->recorded().run();
  ASSERT_TRUE(RecoverCopyset(Disk::Posix(), DirOf(kB), raft::GroupId(1), raft::ReplicaId(kB + 1), true));
  writes = writes_in_copy;
  Start(kB);
  ASSERT_TRUE(Eventually([&] { return mds[kB]->recorded().run() != lost_run; }));
  Write();
  ExpectNoQuarantine();
}

TEST_F(Rollback, MajorityRestartsAfterACrashWhenTheMdsIsUp) {
  StartCluster();
  for (size_t absent = 0; absent < kServers; ++absent) {
    for (size_t i = 0; i < kServers; ++i) Kill(i);
    for (size_t i = 0; i < kServers; ++i) {
      if (i != absent) Start(i);
    }
    Write();
    ExpectNoQuarantine();
  }
}

TEST_F(Rollback, AllRestartAfterACrashWhenTheMdsIsDown) {
  StartCluster();
  for (size_t i = 0; i < kServers; ++i) Kill(i);
  SetMdsDown(true);
  StartAll();
  Write();
  ExpectNoQuarantine();
}

TEST_F(Rollback, AcceptsABackupOfAllServersAndTheMds) {
  StartCluster();
  std::array<proto::LogPosition, kServers> etcd_backup;
  for (size_t i = 0; i < kServers; ++i) Stop(i);
  for (size_t i = 0; i < kServers; ++i) {
    CopyDirectory(i);
    etcd_backup[i] = mds[i]->recorded();
  }
  StartAll();
  Write();
  for (size_t i = 0; i < kServers; ++i) Stop(i);
  for (size_t i = 0; i < kServers; ++i) {
    RestoreDirectory(i);
    mds[i]->Restore(etcd_backup[i]);
  }
  writes = writes_in_copy;
  StartAll();
  Write();
  ExpectNoQuarantine();
}

// A guard without a server.
class RollbackGuardTest : public Rollback {
 protected:
  void SetUp() override {
    auto opened = RollbackGuard::Open(Disk::Posix(), root, 1, [this] { return seq.load(); },
                                      {.mds = mds[0], .peer_wait = Duration::zero(), .mds_wait = kLimit});
    ASSERT_TRUE(opened.has_value());
    guard = *std::move(opened);
    guard->Start([this](bool all) {
      quarantined_all = all;
      return Status();
    });
    ASSERT_TRUE(Eventually([&] { return guard->MayParticipate({}); }));
  }

  std::atomic<uint64_t> seq = 5;
  std::atomic<bool> quarantined_all = false;
  std::unique_ptr<RollbackGuard> guard;
};

TEST_F(RollbackGuardTest, ReportsFirstWriteBeforeItIsAcknowledgedWhenDegraded) {
  guard->SetDegraded(true);
  const SteadyTime idle_until = Clock::System().Steady() + 250ms;
  ASSERT_TRUE(Eventually([&] { return Clock::System().Steady() > idle_until; }));
  seq = 6;
  guard->AfterSync();
  EXPECT_EQ(mds[0]->recorded().seq(), 6u);
  seq = 7;
  guard->AfterSync();
  EXPECT_TRUE(Eventually([&] { return mds[0]->recorded().seq() == 7; }, 3s)) << "before the periodic report";
}

TEST(RollbackGuardDeathTest, OldCopyAtAnotherAddressExitsInsteadOfReplacingTheOriginal) {
  GTEST_FLAG_SET(death_test_style, "threadsafe");
  const std::string dir = testing::TempDir() + "curvefs-rollback-clone";
  std::filesystem::remove_all(dir);
  std::filesystem::create_directories(dir);
  const auto open = [&](const char* address) {
    return *RollbackGuard::Open(Disk::Posix(), dir, 1, [] { return uint64_t{0}; }, {.address = address});
  };
  proto::PeerLogPositions newer;  // names a run that the directory has not seen
  newer.mutable_recorded()->set_run(INT64_MAX - 1);
  const auto original = open("10.0.0.1:8200");
  EXPECT_EXIT((void)open("10.0.0.9:8200")->OnMessage(2, newer.SerializeAsString()),
              testing::ExitedWithCode(1), "original_address=10.0.0.1:8200");
  ASSERT_TRUE(original->OnMessage(2, newer.SerializeAsString()).ok());
  EXPECT_TRUE(original->rollback_pending()) << "at its own address an old copy is rebuilt";
  std::filesystem::remove_all(dir);
}

TEST_F(RollbackGuardTest, QuarantinesAllReplicasWhenTheCurrentRunLostWrites) {
  proto::PeerLogPositions message;
  *message.mutable_recorded() = mds[0]->recorded();
  message.mutable_recorded()->set_seq(seq + 1);
  ASSERT_TRUE(guard->OnMessage(2, message.SerializeAsString()).ok());
  EXPECT_TRUE(Eventually([&] { return quarantined_all && !guard->rollback_pending(); }));
}

}  // namespace
}  // namespace curvefs::metaserver
