// Runs a self-checking workload on three metaserver processes while one at a time is killed, paused or out of
// disk space. CURVEFS_CLUSTER_SECONDS sets the duration.
#include <gtest/gtest.h>
#include <signal.h>
#include <sys/mount.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>

#include "test/integration/cluster/workers.h"
#include "test/support/paths.h"

namespace curvefs::cluster {
namespace {

constexpr size_t kCopysets = 3, kWorkers = 12;

int Seconds() {
  const char* text = std::getenv("CURVEFS_CLUSTER_SECONDS");
  return text ? std::atoi(text) : 10;
}

class ClusterTest : public testing::Test {
 protected:
  // Small log segments and frequent Raft checkpoints make it likely that a fault interrupts a rotation or a
  // checkpoint.
  explicit ClusterTest(std::vector<std::string> more = {}) {
    std::vector<std::string> flags = {"--checkpoint-entries", "2000"};
    flags.insert(flags.end(), more.begin(), more.end());
    cluster = std::make_unique<Cluster>(test::ProgramPath("curvefs-metaserver"), root, flags);
  }
  ~ClusterTest() override {
    cluster.reset();
    if (!HasFailure()) std::filesystem::remove_all(root);
  }
  void Start() {
    for (size_t i = 0; i < 3; ++i) {
      Status s = cluster->servers().Start(i);
      ASSERT_TRUE(s.ok()) << s.ToString();
    }
    Status s = cluster->MakeCopysets(kCopysets);
    ASSERT_TRUE(s.ok()) << s.ToString();
  }
  void RunFor(Duration d, const Workers& workers) {
    cluster->loop().RunUntil([&] { return !workers.first_violation().empty(); }, d);
  }
  // Returns whether the workers reach `total` operations. The limit is long, so that a slow disk passes.
  bool AwaitOperations(const Workers& workers, uint64_t total) {
    cluster->loop().RunUntil([&] { return workers.done() >= total; }, std::chrono::seconds(60));
    return workers.done() >= total;
  }
  std::string LogOf(size_t server) {
    std::ifstream log(cluster->servers().log(server));
    return {std::istreambuf_iterator<char>(log), {}};
  }
  // Repeatedly kills or pauses a random server and brings it back.
  void InjectFaults(Workers& workers, std::mt19937_64& random, SteadyTime until) {
    auto some = [&](int from, int to) {
      return std::chrono::milliseconds(from + static_cast<int>(random() % static_cast<uint64_t>(to - from)));
    };
    Servers& servers = cluster->servers();
    while (cluster->loop().clock().Steady() < until && workers.first_violation().empty()) {
      RunFor(some(300, 1500), workers);
      const size_t victim = random() % 3;
      if (random() % 3 != 0) {
        servers.Kill(victim, SIGKILL);
        RunFor(some(50, 1500), workers);
        Status s = servers.Start(victim);
        ASSERT_TRUE(s.ok()) << s.ToString();
        ++kills;
      } else {
        servers.Kill(victim, SIGSTOP);
        RunFor(some(50, 3000), workers);
        servers.Kill(victim, SIGCONT);
        ++stops;
      }
    }
  }
  void CheckAll(Workers& workers) {
    EXPECT_TRUE(workers.End(std::chrono::seconds(60))) << "some operations never completed";
    EXPECT_EQ(workers.first_violation(), "");
    EXPECT_EQ(workers.CheckHistory(), "");
    EXPECT_EQ(workers.CheckObjectIds(), "");
    for (size_t c = 1; c <= kCopysets; ++c) EXPECT_EQ(cluster->CompareReplicas(c), "");
  }

  // Injects faults, and then compares the replicas on disk after a clean stop or after SIGKILL.
  void LoseAnyOfThree(uint64_t seed, bool cleanly) {
    ASSERT_NO_FATAL_FAILURE(Start());
    Workers workers(*cluster, kCopysets, kWorkers, seed);
    Status s = workers.Prepare();
    ASSERT_TRUE(s.ok()) << s.ToString();
    std::mt19937_64 random(seed + 6);
    workers.Begin();
    InjectFaults(workers, random, cluster->loop().clock().Steady() + std::chrono::seconds(Seconds()));
    // On a slow disk, the faults continue until the workers have done enough in spite of them.
    const SteadyTime deadline = cluster->loop().clock().Steady() + std::chrono::seconds(60);
    while (workers.done() < 500 && cluster->loop().clock().Steady() < deadline &&
           workers.first_violation().empty())
      InjectFaults(workers, random, cluster->loop().clock().Steady() + std::chrono::milliseconds(1));
    EXPECT_GE(workers.done(), 500u) << "operations must complete during the faults";
    CheckAll(workers);
    const ClientCounters& c = cluster->client().counters();
    std::printf("%llu operations, %d kills, %d stops; %llu attempts, %llu not leader, %llu timed out\n",
                static_cast<unsigned long long>(workers.done()), kills, stops,
                static_cast<unsigned long long>(c.attempts), static_cast<unsigned long long>(c.not_leader),
                static_cast<unsigned long long>(c.timed_out));
    // Compare the replicas again, key by key, with the offline dump.
    for (size_t i = 0; i < 3; ++i) {
      if (cleanly) {
        EXPECT_EQ(cluster->servers().Stop(i), 0);
      } else {
        cluster->servers().Kill(i, SIGKILL);
      }
    }
    for (size_t copyset = 1; copyset <= kCopysets; ++copyset) {
      std::vector<std::string> dumps;
      for (size_t i = 0; i < 3; ++i) {
        int code = 0;
        dumps.push_back(RunProgram({test::ProgramPath("curvefs-metaserver"), "--dump-state",
                                    cluster->servers().dir(i), std::to_string(copyset)},
                                   &code));
        EXPECT_EQ(code, 0) << dumps.back().substr(0, 2000);
      }
      // The replicas may have stopped at different applied indexes. Those at the same index must be
      // identical.
      auto applied = [](const std::string& dump) { return dump.substr(0, dump.find('\n')); };
      size_t compared = 0;
      for (size_t i = 0; i < 3; ++i) {
        for (size_t j = i + 1; j < 3; ++j) {
          if (applied(dumps[i]) != applied(dumps[j])) continue;
          ++compared;
          EXPECT_TRUE(dumps[i] == dumps[j])
              << "copyset " << copyset << ", metaservers " << i + 1 << " and " << j + 1;
        }
      }
      EXPECT_GT(compared, 0u) << applied(dumps[0]) << applied(dumps[1]) << applied(dumps[2]);
    }
  }

  // A full disk must stop only the replicas on it, even leaders. They must catch up once there is space
  // again. The disk stays full until the server has logged `awaited_log`.
  void FillDisk(const std::string& below, const char* size, uint64_t seed,
                std::string_view awaited_log = "") {
    const std::string dir = cluster->servers().dir(2) + below;
    std::filesystem::create_directories(dir);
    if (::mount("tmpfs", dir.c_str(), "tmpfs", 0, (std::string("mode=700,size=") + size).c_str()) != 0)
      GTEST_SKIP() << "mounting a small disk needs privileges";
    struct Unmount {
      Cluster& cluster;
      const std::string& dir;
      ~Unmount() {
        if (cluster.servers().running(2)) cluster.servers().Kill(2, SIGKILL);
        ::umount(dir.c_str());
      }
    } unmount{*cluster, dir};
    ASSERT_NO_FATAL_FAILURE(Start());
    Workers workers(*cluster, kCopysets, kWorkers, seed);
    ASSERT_TRUE(workers.Prepare().ok());
    // Move all leaders to the server whose disk will fill up.
    for (size_t c = 1; c <= kCopysets; ++c) {
      auto leader = cluster->Leader(c);
      ASSERT_TRUE(leader.has_value());
      proto::TransferLeaderRequest transfer;
      transfer.mutable_header()->set_copyset_id(c);
      transfer.set_replica_id(3);
      if (*leader != 2)
        (void)cluster->Admin<proto::TransferLeaderResponse>(*leader, "TransferLeader", transfer);
    }
    workers.Begin();
    auto space = [&] { return std::filesystem::space(dir).available; };
    // Another program fills the disk.
    RunFor(std::chrono::seconds(1), workers);
    const std::string ballast = dir + "/ballast";
    std::error_code ignored;
    {
      FILE* f = std::fopen(ballast.c_str(), "w");
      const std::string block(64 << 10, 'x');
      while (space() > 0 && std::fwrite(block.data(), 1, block.size(), f) == block.size() &&
             std::fflush(f) == 0) {
      }
      std::fclose(f);
    }
    cluster->loop().RunUntil([&] { return false; }, std::chrono::seconds(6));
    const uint64_t before = workers.done();
    RunFor(std::chrono::seconds(3), workers);
    EXPECT_TRUE(AwaitOperations(workers, before + 100)) << "the other two servers should make progress";
    for (int i = 0; i < 60 && !LogOf(2).contains(awaited_log); ++i) RunFor(std::chrono::seconds(1), workers);
    EXPECT_EQ(workers.first_violation(), "");
    ASSERT_TRUE(std::filesystem::remove(ballast, ignored));
    ASSERT_EQ(::mount("tmpfs", dir.c_str(), "tmpfs", MS_REMOUNT, "size=200m"), 0);
    CheckAll(workers);
  }

  // Each test has its own directory, which is preserved after a failure.
  const std::string root = std::filesystem::temp_directory_path() /
                           ("curvefs-cluster-" + std::to_string(::getpid()) + "-" +
                            testing::UnitTest::GetInstance()->current_test_info()->name());
  std::unique_ptr<Cluster> cluster;
  int kills = 0, stops = 0;
};

TEST_F(ClusterTest, SurvivesLossOfAnyOfThree) {
  LoseAnyOfThree(1, /*cleanly=*/true);
}

// Uses RocksDB with so little memory that it flushes constantly.
class RocksClusterTest : public ClusterTest {
 protected:
  RocksClusterTest() : ClusterTest({"--meta-engine", "rocksdb", "--metadata-cache-size", "8MiB"}) {}
};

TEST_F(RocksClusterTest, SurvivesLossOfAnyOfThree) {
  LoseAnyOfThree(5, /*cleanly=*/false);
}

// A replica that is behind the start of the log receives a checkpoint. A server that is started with the
// wrong engine must refuse to run.
TEST_F(RocksClusterTest, LaggingReplicaReceivesCheckpoint) {
  ASSERT_NO_FATAL_FAILURE(Start());
  Workers workers(*cluster, kCopysets, kWorkers, 6);
  ASSERT_TRUE(workers.Prepare().ok());
  Servers& servers = cluster->servers();
  servers.Kill(1, SIGKILL);
  int code = 0;
  const std::string refused =
      RunProgram({test::ProgramPath("curvefs-metaserver"), "--dir", servers.dir(1), "--listen", "127.0.0.1:0",
                  "--grpc-listen", "off", "--metrics", "off"},
                 &code);
  EXPECT_NE(code, 0);
  EXPECT_NE(refused.find("was created with the rocksdb engine"), refused.npos) << refused;
  workers.Begin();
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::minutes(5);
  for (size_t i : {0u, 2u}) {
    while (cluster->Find(i, 1).value_or(proto::CopysetStatus()).first() < 500) {
      ASSERT_LT(Clock::System().Steady(), deadline) << "the log is not compacted";
      ASSERT_EQ(workers.first_violation(), "");
      RunFor(std::chrono::milliseconds(500), workers);
    }
  }
  const Status s = servers.Start(1);
  ASSERT_TRUE(s.ok()) << s.ToString();
  CheckAll(workers);
  // An installed checkpoint becomes a second database directory.
  size_t installed = 0;
  for (const auto& entry : std::filesystem::recursive_directory_iterator(servers.dir(1)))
    installed += entry.is_directory() && entry.path().filename() == "db-2";
  EXPECT_GT(installed, 0u);
}

// The workload must catch a client that retries mutations without their request ids.
TEST_F(ClusterTest, DetectsDuplicatedMutations) {
  ASSERT_NO_FATAL_FAILURE(Start());
  Workers workers(*cluster, kCopysets, kWorkers, 2, /*careless=*/true);
  ASSERT_TRUE(workers.Prepare().ok());
  std::mt19937_64 random(8);
  workers.Begin();
  InjectFaults(workers, random, cluster->loop().clock().Steady() + std::chrono::seconds(60));
  EXPECT_TRUE(workers.End(std::chrono::seconds(60)));
  EXPECT_FALSE(workers.first_violation().empty() && workers.CheckObjectIds().empty());
}

// The linearizability checker must catch a fabricated read of an old value.
TEST_F(ClusterTest, DetectsStaleRead) {
  ASSERT_NO_FATAL_FAILURE(Start());
  Workers workers(*cluster, kCopysets, kWorkers, 3);
  ASSERT_TRUE(workers.Prepare().ok());
  workers.Begin();
  EXPECT_TRUE(AwaitOperations(workers, 2000));
  CheckAll(workers);
  std::vector<sim::Operation> history = workers.history(1);
  sim::Operation* first = nullptr;
  for (sim::Operation& op : history) {
    if (op.key != 0 || !op.write) continue;
    if (first == nullptr) {
      first = &op;
    } else if (op.begin > first->end) {
      history.push_back({.key = 0, .value = first->value, .begin = op.end + 1, .end = op.end + 2});
      break;
    }
  }
  EXPECT_NE(sim::FindViolation(history), "");
}

TEST_F(ClusterTest, RecoversFromFullDisk) {
  FillDisk("", "10m", 4);
}

// Only the disk of the databases fills up, so the Raft log keeps growing. Databases that failed to apply it
// are reopened.
TEST_F(RocksClusterTest, RecoversFromFullDisk) {
  // On a slow machine, it takes a while until a database flushes and notices the full disk.
  FillDisk("/copysets", "40m", 7, "Raft replica stopped");
  const std::string text = LogOf(2);
  EXPECT_NE(text.find("reopening a replica that stopped because the disk was full"), text.npos) << text;
}

}  // namespace
}  // namespace curvefs::cluster
