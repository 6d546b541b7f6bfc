// Ten MDS failover scenarios, S1 to S10. Three etcd members and three MDS processes each run on their own
// node of a network whose links can be cut. Clients continuously send reads and writes to every MDS. At the
// end, every write in etcd is checked against the leader at that time. Each scenario prints a row of a
// Markdown table.
//
// The timeouts are shortened unless CURVEFS_MDS_TIMES=production is set.
#include <gtest/gtest.h>
#include <signal.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <functional>
#include <iterator>
#include <map>

#include "meta/proto/etcd.pb.h"
#include "meta/proto/topology.pb.h"
#include "test/integration/mds/history.h"
#include "test/integration/mds/network.h"
#include "test/integration/mds/processes.h"
#include "test/integration/mds/rpc.h"
#include "test/integration/mds/witness.h"
#include "test/support/etcd/etcd_cluster.h"
#include "test/support/paths.h"

namespace curvefs::test {
namespace {

using namespace std::chrono_literals;

constexpr size_t kMembers = 3;            // etcd runs on nodes 0 to 2, and the MDS on nodes 3 to 5.
constexpr Duration kAwaitTimeout = 120s;  // Long enough for a busy machine.

struct Times {
  std::chrono::milliseconds election, lease, periodic_get, get;
};
Times ConfiguredTimes() {
  const char* times = std::getenv("CURVEFS_MDS_TIMES");
  if (times != nullptr && std::string(times) == "production") return {3000ms, 10000ms, 2000ms, 10000ms};
  return {500ms, 3000ms, 500ms, 2000ms};
}

SteadyTime Now() {
  return Clock::System().Steady();
}
double Seconds(Duration d) {
  return std::chrono::duration<double>(d).count();
}

bool Await(const std::function<bool()>& what, Duration limit = kAwaitTimeout) {
  Mutex mu;
  CondVar never;
  const SteadyTime end = Now() + limit;
  while (!what()) {
    if (Now() >= end) return false;
    MutexLock lock(mu);
    never.WaitUntil(mu, Now() + 5ms);
  }
  return true;
}

class Scenario : public testing::Test {
 protected:
  void SetUp() override {
    std::string name = testing::TempDir() + "/curvefs-links-XXXXXX";
    ASSERT_NE(::mkdtemp(name.data()), nullptr);
    dir_ = name;
    processes_ = std::make_unique<Processes>(dir_);
    for (size_t i = 0; i < kMembers; ++i) ASSERT_NO_FATAL_FAILURE(StartEtcd(i));
    for (size_t i = 0; i < kMembers; ++i) etcd_.push_back(OpenChannel(Network::Address(i) + ":2379"));
    ASSERT_TRUE(Await([&] { return EtcdLeader() < kMembers; }));
    for (size_t i = 0; i < 3; ++i) ASSERT_NO_FATAL_FAILURE(StartMds(i));
    std::vector<std::string> mds;
    for (size_t i = 0; i < 3; ++i) mds.push_back(MdsAddress(i));
    witness_ = std::make_unique<Witness>(mds);
    ExpectStillServing(AwaitLeader(), 500ms);
  }
  void TearDown() override {
    witness_.reset();
    processes_.reset();
    if (!dir_.empty() && !HasFailure()) {
      std::filesystem::remove_all(dir_);
    } else {
      std::printf("the logs are in %s\n", dir_.c_str());
    }
  }

  static std::string MdsAddress(size_t i) { return Network::Address(kMembers + i) + ":8300"; }
  static std::string Text(std::chrono::milliseconds time) { return std::to_string(time.count()) + "ms"; }
  void StartEtcd(size_t i) {
    std::string cluster;
    for (size_t j = 0; j < kMembers; ++j)
      cluster += (j ? ",m" : "m") + std::to_string(j) + "=http://" + Network::Address(j) + ":2380";
    const std::string client = "http://" + Network::Address(i) + ":2379";
    const std::string peer = "http://" + Network::Address(i) + ":2380";
    auto args = Network::On(i);
    // Processes::Start waits for a line on standard output, which etcd does not print.
    for (const std::string& arg :
         {std::string("sh"), std::string("-c"), std::string("echo begins; exec \"$@\" 1>&2"),
          std::string("sh"), std::string("etcd"), "--name=m" + std::to_string(i),
          "--data-dir=" + dir_ + "/etcd" + std::to_string(i), "--listen-client-urls=" + client,
          "--advertise-client-urls=" + client, "--listen-peer-urls=" + peer,
          "--initial-advertise-peer-urls=" + peer, "--initial-cluster=" + cluster,
          "--initial-cluster-token=" + dir_, std::string("--pre-vote"),
          "--heartbeat-interval=" + std::to_string(times_.election.count() / 10),
          "--election-timeout=" + std::to_string(times_.election.count())})
      args.push_back(arg);
    const auto line = processes_->Start(i, args);
    ASSERT_TRUE(line.has_value()) << line.error().ToString();
  }
  void StartMds(size_t i) {
    std::string endpoints;
    for (size_t j = 0; j < kMembers; ++j) endpoints += (j ? "," : "") + Network::Address(j) + ":2379";
    auto args = Network::On(kMembers + i);
    for (const std::string& arg :
         {ProgramPath("curvefs-mds"), std::string("--etcd"), endpoints, std::string("--listen"),
          MdsAddress(i), std::string("--metrics"), Network::Address(kMembers + i) + ":8301",
          std::string("--cluster"), std::string("test"), std::string("--election-timeout"),
          Text(times_.election), std::string("--lease-time"), Text(times_.lease),
          std::string("--periodic-get-time"), Text(times_.periodic_get), std::string("--get-timeout"),
          Text(times_.get), std::string("--insecure")})
      args.push_back(arg);
    const auto line = processes_->Start(kMembers + i, args);
    ASSERT_TRUE(line.has_value()) << line.error().ToString();
  }
  void KillEtcd(size_t i) { processes_->Kill(i); }
  void KillMds(size_t i) { processes_->Kill(kMembers + i); }

  // Returns the index of etcd's leader, or kMembers if no reachable member is the leader.
  size_t EtcdLeader() {
    for (size_t i = 0; i < kMembers; ++i) {
      if (!processes_->running(i)) continue;
      etcdserverpb::StatusResponse status;
      if (CallRpc(etcd_[i], "/etcdserverpb.Maintenance/Status", etcdserverpb::StatusRequest(), &status, 500ms)
              .ok() &&
          status.leader() == status.header().member_id())
        return i;
    }
    return kMembers;
  }
  // Retries on each member until one replies, so the request must be idempotent.
  template <typename Response, typename Request>
  Response Etcd(const std::string& method, const Request& request) {
    Response response;
    EXPECT_TRUE(Await([&] {
      for (size_t i = 0; i < kMembers; ++i) {
        response.Clear();
        if (processes_->running(i) &&
            CallRpc(etcd_[i], "/etcdserverpb." + method, request, &response, 1s).ok())
          return true;
      }
      return false;
    })) << method;
    return response;
  }
  // Returns the keys that start with `prefix`, as of `revision`. Revision 0 is the latest.
  std::vector<etcdserverpb::KeyValue> List(const std::string& prefix, int64_t revision = 0) {
    etcdserverpb::RangeRequest request;
    request.set_key(prefix);
    std::string end = prefix;
    ++end.back();
    request.set_range_end(end);
    request.set_revision(revision);
    const auto response = Etcd<etcdserverpb::RangeResponse>("KV/Range", request);
    return {response.kvs().begin(), response.kvs().end()};
  }
  void DeleteCandidates() {  // Deletes all election keys atomically.
    etcdserverpb::TxnRequest request;
    auto* range = request.add_success()->mutable_request_delete_range();
    range->set_key("test/election/");
    range->set_range_end("test/election0");
    Etcd<etcdserverpb::TxnResponse>("KV/Txn", request);
  }
  // Simulates lease expiry by revoking the etcd lease of `mds`, or of every MDS if `mds` is 3.
  void RevokeLeases(size_t mds) {
    for (const auto& kv : List("test/election/")) {
      if (mds < 3 && kv.value() != MdsAddress(mds)) continue;
      etcdserverpb::LeaseRevokeRequest request;
      request.set_id(kv.lease());
      Etcd<etcdserverpb::LeaseRevokeResponse>("Lease/LeaseRevoke", request);
    }
  }

  size_t AwaitLeader(size_t but = 3) {
    std::optional<size_t> leader;
    EXPECT_TRUE(Await([&] {
      leader = witness_->Leader();
      return leader && *leader != but;
    })) << "no MDS became the leader";
    return leader.value_or(0);
  }
  // Returns true if `mds` replies and rejects reads. An MDS that does not reply may still act as the leader.
  bool Refuses(size_t mds) const { return witness_->Replies(mds) && !witness_->Serves(mds); }
  void AwaitNoLeader() {
    EXPECT_TRUE(Await([&] { return Refuses(0) && Refuses(1) && Refuses(2); }))
        << "an MDS is still the leader";
  }
  // Expects that `mds` serves a read after `time` has passed.
  void ExpectStillServing(size_t mds, Duration time) {
    const SteadyTime until = Now() + time;
    EXPECT_TRUE(Await([&] { return witness_->LastServed(mds) >= until; }))
        << "MDS " << mds << " stopped serving";
  }
  // Waits until every MDS replies and exactly one serves.
  void AwaitRecovery() {
    EXPECT_TRUE(Await([&] {
      size_t serving = 0, answering = 0;
      for (size_t i = 0; i < 3; ++i) {
        serving += witness_->Serves(i);
        answering += witness_->Replies(i);
      }
      return serving == 1 && answering == 3;
    })) << "the cluster did not recover";
  }

  std::vector<Effect> Effects() {
    std::vector<Effect> effects;
    const auto pools = List("test/state/pool/");
    for (const auto& kv : pools) {
      proto::Pool pool;
      EXPECT_TRUE(pool.ParseFromString(kv.value()));
      effects.push_back({.revision = kv.create_revision(), .name = pool.name()});
    }
    std::ranges::sort(effects, {}, &Effect::revision);
    int64_t known = 0;  // Writes in one transaction share a revision.
    for (Effect& effect : effects) {
      if (effect.revision == known) {
        const Effect& before = *(&effect - 1);
        effect.epoch = before.epoch;
        effect.leader_epoch = before.leader_epoch;
        effect.leader = before.leader;
        continue;
      }
      known = effect.revision;
      const auto serial = List("test/state/serial", effect.revision);
      if (serial.size() == 1 && serial.at(0).mod_revision() == effect.revision)
        effect.epoch = std::atoll(serial.at(0).value().c_str());
      for (const auto& candidate : List("test/election/", effect.revision - 1)) {
        if (effect.leader_epoch != 0 && candidate.create_revision() > effect.leader_epoch) continue;
        effect.leader_epoch = candidate.create_revision();
        effect.leader = candidate.value();
      }
    }
    return effects;
  }
  // Stops the clients, checks the history and prints the table row. `limit` describes the allowed outage.
  Availability CheckHistory(const char* what, const char* limit) {
    ExpectStillServing(AwaitLeader(), 500ms);
    witness_->Stop();
    const auto effects = Effects();
    const auto attempts = witness_->attempts();
    for (const std::string& fault : FindViolations(effects, attempts)) ADD_FAILURE() << fault;
    EXPECT_GT(effects.size(), 10U) << "too few writes for a meaningful check";
    const Availability availability = MeasureAvailability(witness_->reads());
    std::printf("| %s | %.2f | %s | %.2f | %zu of %zu |\n", what, Seconds(availability.longest_outage), limit,
                Seconds(availability.overlap), CountNonLeaderWrites(effects), effects.size());
    std::fflush(stdout);
    return availability;
  }

  const Times times_ = ConfiguredTimes();
  Network network_{kMembers + 3};
  std::string dir_;
  std::vector<std::shared_ptr<grpc::Channel>> etcd_;
  std::unique_ptr<Processes> processes_;
  std::unique_ptr<Witness> witness_;
};

TEST_F(Scenario, S1LeaderExits) {
  const size_t leader = AwaitLeader();
  EXPECT_EQ(processes_->Stop(kMembers + leader), 0);
  AwaitLeader(leader);
  StartMds(leader);
  AwaitRecovery();
  CheckHistory("S1 the MDS leader exits (SIGTERM)", "brief");
}

TEST_F(Scenario, S2LeaderLosesPower) {
  const size_t leader = AwaitLeader();
  network_.Isolate(kMembers + leader);  // Peers must not see the connections close.
  KillMds(leader);
  AwaitLeader(leader);
  network_.Heal();
  StartMds(leader);
  AwaitRecovery();
  CheckHistory("S2 the MDS leader loses power", "lease time");
}

TEST_F(Scenario, S3StandbyDies) {
  const size_t leader = AwaitLeader();
  // Kill the standby in the middle of the election queue. The last standby must then watch the leader.
  std::map<int64_t, std::string> queue;
  ASSERT_TRUE(Await([&] {
    queue.clear();
    for (const auto& kv : List("test/election/")) queue[kv.create_revision()] = kv.value();
    return queue.size() == 3;
  }));
  const std::string middle = std::next(queue.begin())->second, last = std::next(queue.begin(), 2)->second;
  size_t ended = 3, next = 3;
  for (size_t i = 0; i < 3; ++i) {
    if (MdsAddress(i) == middle) ended = i;
    if (MdsAddress(i) == last) next = i;
  }
  ASSERT_LT(ended, 3U);
  ASSERT_NE(ended, leader);
  KillMds(ended);
  ExpectStillServing(leader, times_.lease + 1s);
  EXPECT_EQ(processes_->Stop(kMembers + leader), 0);
  EXPECT_EQ(AwaitLeader(leader), next);
  StartMds(ended);
  StartMds(leader);
  AwaitRecovery();
  EXPECT_EQ(CheckHistory("S3 a standby dies, then the leader exits", "none, then brief").changes, 1U);
}

TEST_F(Scenario, S4EtcdFollowerDies) {
  const size_t leader = AwaitLeader();
  const size_t dead = (EtcdLeader() + 1) % kMembers, cut = (dead + 1) % kMembers;
  KillEtcd(dead);
  ExpectStillServing(leader, times_.lease + 1s);
  StartEtcd(dead);
  ASSERT_TRUE(Await([&] {
    etcdserverpb::RangeResponse response;
    etcdserverpb::RangeRequest request;
    request.set_key("x");
    return CallRpc(etcd_[dead], "/etcdserverpb.KV/Range", request, &response, 500ms).ok();
  }));
  if (EtcdLeader() != cut) network_.Isolate(cut);
  ExpectStillServing(leader, times_.lease + 1s);
  network_.Heal();
  AwaitRecovery();
  EXPECT_EQ(CheckHistory("S4 an etcd follower dies, then another is isolated", "none").changes, 0U);
}

TEST_F(Scenario, S5EtcdLeaderDiesAndLeasesSurvive) {
  const size_t leader = AwaitLeader();
  const size_t first = EtcdLeader();
  KillEtcd(first);
  ASSERT_TRUE(Await([&] { return EtcdLeader() < kMembers; }));
  ExpectStillServing(leader, times_.lease + 1s);
  StartEtcd(first);
  AwaitRecovery();
  EXPECT_EQ(CheckHistory("S5 the etcd leader dies and the leases survive", "none").changes, 0U);
}

TEST_F(Scenario, S6EtcdLeaderDiesAndMdsLeaseExpires) {
  const size_t leader = AwaitLeader();
  const size_t first = EtcdLeader();
  KillEtcd(first);
  RevokeLeases(leader);  // Blocks until etcd has a new leader.
  AwaitLeader(leader);
  StartEtcd(first);
  AwaitRecovery();
  const Availability availability = CheckHistory("S6 the etcd leader dies and the MDS leader's lease expires",
                                                 "overlap of one periodic get");
  EXPECT_LE(availability.overlap, times_.periodic_get + 1s);
}

TEST_F(Scenario, S7AllLeasesExpire) {
  AwaitLeader();
  for (int round = 0; round < 3; ++round) {
    const auto before = List("test/election/");
    int64_t newest = 0;
    for (const auto& kv : before) newest = std::max(newest, kv.create_revision());
    if (round != 1) DeleteCandidates();  // Atomically, so that every candidate sees its predecessor vanish.
    RevokeLeases(3);
    // Wait until every MDS has a new election key.
    ASSERT_TRUE(Await([&] {
      const auto now = List("test/election/");
      for (const auto& kv : now) {
        if (kv.create_revision() <= newest) return false;
      }
      return now.size() == 3;
    }));
    AwaitRecovery();
  }
  CheckHistory("S7 all leases expire, three times", "a short gap");
}

TEST_F(Scenario, S8EtcdIsUnavailable) {
  AwaitLeader();
  for (size_t i = 0; i < kMembers; ++i) KillEtcd(i);
  AwaitNoLeader();
  for (size_t i = 0; i < kMembers; ++i) StartEtcd(i);
  AwaitRecovery();
  // Repeat with every etcd member isolated instead of killed.
  for (size_t i = 0; i < kMembers; ++i) network_.Isolate(i);
  AwaitNoLeader();
  network_.Heal();
  AwaitRecovery();
  CheckHistory("S8 all etcd members are killed, then isolated (includes their downtime)",
               "no leader until etcd is back");
}

// Cuts the links between the MDS leader and etcd, while clients can still reach the leader. The parameter
// selects the direction: 0 is to etcd, 1 is from etcd, and 2 is both.
class Partition : public Scenario, public testing::WithParamInterface<int> {};
TEST_P(Partition, S9EtcdIsCutOffFromTheLeaderOnly) {
  const size_t leader = AwaitLeader(), node = kMembers + leader;
  for (size_t i = 0; i < kMembers; ++i) {
    if (GetParam() != 1) network_.DropTraffic(node, i);
    if (GetParam() != 0) network_.DropTraffic(i, node);
  }
  AwaitLeader(leader);
  EXPECT_TRUE(Await([&] { return Refuses(leader); })) << "the old leader did not step down";
  network_.Heal();
  AwaitRecovery();
  EXPECT_TRUE(Await([&] { return List("test/election/").size() == 3; }))
      << "the old leader did not rejoin the election";
  const char* names[] = {"S9 packets from the MDS leader to etcd are lost",
                         "S9 packets from etcd to the MDS leader are lost",
                         "S9 the MDS leader is partitioned from etcd"};
  const Availability availability = CheckHistory(names[GetParam()], "lease time; overlap of 5.3 s");
  EXPECT_LE(availability.overlap, 5300ms);
}
INSTANTIATE_TEST_SUITE_P(Links, Partition, testing::Values(0, 1, 2));

// Partitions the MDS leader and the etcd leader from all other nodes.
TEST_F(Scenario, S9LeaderIsPartitionedWithEtcdMinority) {
  const size_t leader = AwaitLeader(), node = kMembers + leader;
  const size_t with = EtcdLeader();
  for (size_t i = 0; i < kMembers + 3; ++i) {
    if (i == node || i == with) continue;
    network_.DropTrafficBothWays(i, node);
    network_.DropTrafficBothWays(i, with);
  }
  AwaitLeader(leader);
  EXPECT_TRUE(Await([&] { return Refuses(leader); })) << "the old leader did not step down";
  network_.Heal();
  AwaitRecovery();
  const Availability availability = CheckHistory("S9 the MDS leader can reach only the old etcd leader",
                                                 "etcd election and lease time; overlap of 5.3 s");
  EXPECT_LE(availability.overlap, 5300ms);
}

TEST_F(Scenario, S10RestartedMdsServes) {
  AwaitLeader();
  for (size_t i = 0; i < 3; ++i) EXPECT_EQ(processes_->Stop(kMembers + i), 0);
  EXPECT_TRUE(Await([&] { return !witness_->Leader(); }));
  const SteadyTime begin = Now();
  StartMds(0);
  EXPECT_EQ(AwaitLeader(), 0U);
  const Duration took = witness_->LastServed(0) - begin;
  StartMds(1);
  StartMds(2);
  AwaitRecovery();
  char what[100];
  std::snprintf(what, sizeof what, "S10 an MDS starts, is elected and serves after %.2f s", Seconds(took));
  CheckHistory(what, "0.5 s after winning");
}

// Shows that the check can fail. The test acts as a deposed leader that writes without fencing.
TEST_F(Scenario, DetectsUnfencedWrite) {
  const size_t leader = AwaitLeader();
  const auto write = [&](int64_t epoch, const std::string& name) {
    proto::Pool pool;
    pool.set_pool_id(1 << 30);
    pool.set_name(name);
    etcdserverpb::TxnRequest request;
    auto* put = request.add_success()->mutable_request_put();
    put->set_key("test/state/serial");
    put->set_value(std::to_string(epoch) + "/1");
    put = request.add_success()->mutable_request_put();
    put->set_key("test/state/pool/40000000");
    put->set_value(pool.SerializeAsString());
    Etcd<etcdserverpb::TxnResponse>("KV/Txn", request);
  };
  ASSERT_TRUE(Await([&] { return List("test/state/pool/").size() > 5; }));
  const auto serial = List("test/state/serial");
  ASSERT_EQ(serial.size(), 1);
  const int64_t epoch = std::atoll(serial.at(0).value().c_str());
  KillMds(leader);
  const size_t next = AwaitLeader(leader);
  ASSERT_TRUE(Await([&] { return std::atoll(List("test/state/serial").at(0).value().c_str()) > epoch; }));
  write(epoch, "late");
  EXPECT_TRUE(Await([&] { return witness_->Leader().has_value(); }));
  static_cast<void>(next);
  witness_->Stop();
  const auto effects = Effects();
  EXPECT_EQ(CountNonLeaderWrites(effects), 1U);
  EXPECT_EQ(FindViolations(effects, witness_->attempts()).size(), 1U);
}

}  // namespace
}  // namespace curvefs::test

int main(int argc, char** argv) {
  testing::InitGoogleTest(&argc, argv);
  if (!curvefs::test::EtcdCluster::Installed()) {
    std::fprintf(stderr, "NOT TESTED: etcd is not installed; run 'scripts/deps.sh test'\n");
    return 77;
  }
  const std::string why = curvefs::test::Network::Enter();
  if (!why.empty()) {
    std::fprintf(stderr, "NOT TESTED: %s\n", why.c_str());
    return 77;
  }
  std::printf(
      "| scenario | longest outage (s) | allowed | overlap of two serving MDS (s) | writes by a non-leader "
      "|\n|---|---|---|---|---|\n");
  return RUN_ALL_TESTS();
}
