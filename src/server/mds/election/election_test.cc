// Tests the election scenarios S1 to S10 (docs/design/cluster.md) on the in-memory store, with
// simulated time and faults, and the main ones on a real etcd.
#include "server/mds/election/election.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <random>
#include <set>

#include "common/base/injected_bug.h"
#include "server/mds/etcd/etcd_coordinator.h"
#include "test/support/etcd/etcd_cluster.h"
#include "test/support/etcd/memory_store.h"
#include "test/support/pumped_loop.h"

namespace curvefs::mds {
namespace {

using namespace std::chrono_literals;

// A candidate that continually writes its epoch to the store while it is the leader.
class Candidate {
 public:
  struct Observer {
    std::function<void(int number, Revision epoch)> lead;
    std::function<void(int number)> stop;
  };
  Candidate(Loop& loop, std::unique_ptr<Coordinator> coordinator, int number, ElectionOptions options,
            bool fenced, Observer observer)
      : loop_(loop), coordinator_(std::move(coordinator)), fenced_(fenced) {
    options.name = "mds" + std::to_string(number);
    election_ = std::make_unique<Election>(
        loop, *coordinator_, options,
        Election::Events{.lead =
                             [=, this](Revision epoch) {
                               observer.lead(number, epoch);
                               Write();
                             },
                         .stop = [=](const std::string&) { observer.stop(number); }});
    election_->Start();
  }
  ~Candidate() {
    *alive_ = false;
    election_.reset();
  }
  Election& election() { return *election_; }

 private:
  void Write() {
    if (!election_->leads()) return;
    Transaction t{.changes = {{"work", std::to_string(election_->epoch()), {}}}};
    if (fenced_) t.conditions = {election_->Fence()};
    coordinator_->Commit(std::move(t), 1s, [](const auto&) {});
    loop_.After(100ms, [this, alive = alive_] {
      if (*alive) Write();
    });
  }
  Loop& loop_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
  std::unique_ptr<Coordinator> coordinator_;
  const bool fenced_;
  std::unique_ptr<Election> election_;
};

// Records which candidates lead, and for how long several led at once.
class LeaderHistory {
 public:
  explicit LeaderHistory(const Clock& clock) : clock_(clock) {}
  Candidate::Observer observer() {
    return {[this](int n, Revision epoch) { Lead(n, epoch); }, [this](int n) { Stop(n); }};
  }
  void Lead(int number, Revision epoch) {
    Count();
    EXPECT_TRUE(now_.insert(number).second);
    if (epoch <= last_epoch_) ++backwards_;
    last_epoch_ = std::max(last_epoch_, epoch);
    ++begun_;
    if (now_.size() > 1) ++overlaps_;
  }
  void Stop(int number) {
    Count();
    EXPECT_EQ(now_.erase(number), 1u);
  }
  void RecordDeath(int number) {
    Count();
    now_.erase(number);
  }
  int leader() const { return now_.size() == 1 ? *now_.begin() : 0; }
  const std::set<int>& now() const { return now_; }
  int begun() const { return begun_; }
  int overlaps() const { return overlaps_; }
  int backwards() const { return backwards_; }  // Epochs that were not higher than all earlier ones.
  Duration overlap() {
    Count();
    return overlap_;
  }

 private:
  void Count() {
    const SteadyTime t = clock_.Steady();
    if (now_.size() > 1) overlap_ += t - since_;
    since_ = t;
  }
  const Clock& clock_;
  std::set<int> now_;
  Revision last_epoch_ = 0;
  int begun_ = 0, overlaps_ = 0, backwards_ = 0;
  SteadyTime since_{};
  Duration overlap_{};
};

class ElectionTest : public testing::Test {
 protected:
  ElectionTest() {
    store_.SetCommitObserver([this](const std::string&, const Transaction& t, Revision) {
      for (const KeyChange& change : t.changes) {
        if (change.key != "work" || !change.value) continue;
        const Revision epoch = std::stoll(*change.value);
        if (epoch < last_write_) ++late_writes_;
        last_write_ = std::max(last_write_, epoch);
        ++writes_;
      }
    });
  }
  ~ElectionTest() override {
    EXPECT_TRUE(expect_violations_ || late_writes_ == 0) << "a deposed leader wrote to the store";
    EXPECT_TRUE(expect_violations_ || leaders_.backwards() == 0);
  }
  static std::string Name(int number) { return "mds" + std::to_string(number); }
  void Begin(int count) {
    for (int n = 1; n <= count; ++n) {
      StartCandidate(n);
      Run(100ms);  // Fixes the order of the candidates.
    }
  }
  void StartCandidate(int n) {
    candidates_[n] = std::make_unique<Candidate>(loop_, store_.Connect(Name(n)), n, options_, fenced_,
                                                 leaders_.observer());
  }
  void Kill(int n) {
    candidates_.erase(n);
    leaders_.RecordDeath(n);
  }
  void Run(Duration time) {
    for (const SteadyTime end = loop_.Steady() + time; loop_.Steady() < end;) {
      loop_.Advance(1ms);
      // Measure how long a candidate leads although its key is gone.
      for (int n : leaders_.now()) {
        if (!store_.entries().contains(candidates_[n]->election().Fence().key)) led_without_key_ += 1ms;
      }
    }
  }
  // Returns the time until `n` is the only leader. Fails after `timeout`.
  Duration AwaitLeader(int n, Duration timeout) {
    const SteadyTime begin = loop_.Steady();
    while (leaders_.leader() != n && loop_.Steady() < begin + timeout) Run(1ms);
    EXPECT_EQ(leaders_.leader(), n);
    return loop_.Steady() - begin;
  }
  LeaseId LeaseOf(int n) { return store_.entries().at(candidates_[n]->election().Fence().key).lease; }

  ManualLoop loop_;
  MemoryStore store_{loop_};
  ElectionOptions options_{};
  bool fenced_ = true, expect_violations_ = false;
  LeaderHistory leaders_{loop_};
  std::map<int, std::unique_ptr<Candidate>> candidates_;
  Revision last_write_ = 0;
  int late_writes_ = 0, writes_ = 0;
  Duration led_without_key_{};
};

TEST_F(ElectionTest, FirstCandidateLeadsAndOthersObserveIt) {
  Begin(3);
  Run(60s);
  EXPECT_EQ(leaders_.leader(), 1);
  EXPECT_EQ(leaders_.begun(), 1);
  EXPECT_GT(writes_, 500);
  for (int n : {1, 2, 3}) EXPECT_EQ(candidates_[n]->election().leader(), "mds1");
}

TEST_F(ElectionTest, S1FailsOverImmediatelyWhenLeaderResigns) {
  Begin(3);
  bool resigned = false;
  candidates_[1]->election().Resign(1s, [&] { resigned = true; });
  EXPECT_EQ(leaders_.leader(), 0) << "the leader must stop before it notifies the store";
  EXPECT_LE(AwaitLeader(2, 1s), 20ms);
  EXPECT_TRUE(resigned);
  Run(30s);
  EXPECT_EQ(leaders_.leader(), 2);
}

TEST_F(ElectionTest, S2FailsOverWhenDeadLeadersLeaseExpires) {
  Begin(3);
  Run(20s);
  Kill(1);
  const Duration took = AwaitLeader(2, 20s);
  EXPECT_LE(took, options_.lease_time + 20ms);
  EXPECT_GE(took, options_.lease_time * 6 / 10) << "the lease was renewed at most a third of its time ago";
}

TEST_F(ElectionTest, S3KeepsLeaderWhenStandbyDies) {
  Begin(3);
  Kill(2);
  Run(30s);
  EXPECT_EQ(leaders_.leader(), 1);
  EXPECT_EQ(leaders_.begun(), 1);
  candidates_[1]->election().Resign(1s, [] {});
  EXPECT_LE(AwaitLeader(3, 1s), 20ms) << "the third candidate now watches the first";
}

TEST_F(ElectionTest, S4KeepsLeaderDuringBriefDisconnection) {
  Begin(3);
  for (int n : {1, 2, 3}) {
    store_.Cut(Name(n), true);  // As if an etcd member died and the client has to find another.
    Run(2s);
    store_.Cut(Name(n), false);
    Run(10s);
  }
  EXPECT_EQ(leaders_.leader(), 1);
  EXPECT_EQ(leaders_.begun(), 1);
}

TEST_F(ElectionTest, S5KeepsLeaderDuringStoreElection) {
  Begin(3);
  store_.SetDown(true);
  Run(options_.election_timeout);
  store_.SetDown(false);
  Run(30s);
  EXPECT_EQ(leaders_.leader(), 1);
  EXPECT_EQ(leaders_.begun(), 1);
}

// The watch is disabled, so only the periodic read can detect the loss.
TEST_F(ElectionTest, S6LeaderStopsWhenLeaseExpires) {
  Begin(3);
  Run(10s);
  store_.PauseWatches("mds1", true);
  const auto writes_before = writes_;
  store_.ExpireLeases({LeaseOf(1)});
  Run(500ms);
  EXPECT_TRUE(leaders_.now().contains(2));
  AwaitLeader(2, 5s);
  EXPECT_LE(leaders_.overlap(), options_.periodic_get_time + 20ms);
  EXPECT_GT(writes_, writes_before);
}

TEST_F(ElectionTest, S6WatchStopsLeaderImmediately) {
  Begin(3);
  store_.ExpireLeases({LeaseOf(1)});
  EXPECT_LE(AwaitLeader(2, 5s), 20ms);
  EXPECT_LE(leaders_.overlap(), 5ms);
}

// All leases expire at once.
class AllLeasesExpire : public ElectionTest {
 protected:
  // Every candidate's wait ends because all keys disappear. That must not make any of them the leader.
  void LoseAll() {
    Begin(3);
    Run(1s);
    EXPECT_EQ(leaders_.leader(), 1);
    begun_ = leaders_.begun();
    store_.ExpireAllLeases();
    Run(150ms);  // Less than the pause between rounds.
  }
  int begun_ = 0;
};

TEST_F(AllLeasesExpire, S7NoCandidateLeadsWithoutItsKey) {
  LoseAll();
  EXPECT_EQ(leaders_.begun(), begun_);
  EXPECT_EQ(leaders_.leader(), 0);
  Run(1s);
  EXPECT_NE(leaders_.leader(), 0) << "a new round elects a leader";
  EXPECT_EQ(leaders_.begun(), begun_ + 1);
  EXPECT_EQ(leaders_.overlaps(), 0);
}

#if CURVEFS_INJECTED_BUGS
TEST_F(AllLeasesExpire, S7DetectsSkippedKeyCheck) {
  expect_violations_ = true;
  const ScopedInjectedBug bug("skip_key_check");
  LoseAll();
  EXPECT_GT(leaders_.begun(), begun_) << "the scenario does not depend on the key check";
}
#endif

TEST(ElectionRulesTest, VerifiesOwnKeyBeforeLeading) {
  using Kind = ElectionRules::Effect::Kind;
  for (bool key_exists : {true, false}) {
    ElectionRules rules({.name = "x"});
    SteadyTime now{1s};
    uint64_t round = rules.Start(now).at(0).round;
    rules.OnLeaseGranted(now, round, LeaseId(0xab));
    EXPECT_EQ(rules.own_key(), "election/ab");
    rules.OnKeyCreated(now, round, 7);
    Listing listing{.entries = {{"election/1", "a", 3, 3, {}},
                                {"election/2", "b", 5, 5, {}},
                                {"election/z", "z", 9, 9, {}}},
                    .revision = 9};
    auto effects = rules.OnCandidatesListed(now, round, listing);
    ASSERT_EQ(effects.size(), 1u);
    EXPECT_EQ(effects[0].kind, Kind::kWatchPredecessor);
    EXPECT_EQ(effects[0].key, "election/2") << "the immediate predecessor";
    EXPECT_EQ(effects[0].revision, 10);
    EXPECT_EQ(rules.OnPredecessorGone(now, round).at(0).kind, Kind::kList);
    effects = rules.OnCandidatesListed(now, round, Listing{.revision = 12});
    ASSERT_EQ(effects.size(), 1u);
    EXPECT_EQ(effects[0].kind, Kind::kReadOwnKey);
    EXPECT_FALSE(rules.leads());
    std::optional<Entry> own;
    if (key_exists) own = Entry{"election/ab", "x", 7, 7, LeaseId(0xab)};
    effects = rules.OnOwnKeyRead(now, round, own);
    ASSERT_EQ(effects.size(), 1u);
    EXPECT_EQ(effects[0].kind, key_exists ? Kind::kLead : Kind::kRevoke);
    EXPECT_EQ(rules.leads(), key_exists);
    if (key_exists) {
      // Each of these events ends leadership immediately.
      for (const auto& end : std::vector<std::function<ElectionRules::Effects(ElectionRules&)>>{
               [&](auto& r) { return r.OnOwnKeyRead(now, round, std::optional<Entry>()); },
               [&](auto& r) {
                 return r.OnOwnKeyRead(now, round,
                                       std::optional<Entry>(Entry{"election/ab", "x", 8, 8, LeaseId(0xab)}));
               },
               [&](auto& r) {
                 return r.OnOwnKeyRead(now, round,
                                       std::optional<Entry>(Entry{"election/ab", "y", 7, 9, LeaseId(0xab)}));
               },
               [&](auto& r) { return r.OnOwnKeyRead(now, round, Fail(Code::kUnavailable)); },
               [&](auto& r) { return r.OnLeaseRenewed(now, round, now, Fail(Code::kNotFound)); },
               [&](auto& r) { return r.OnOwnKeyDeleted(now, 8); },
               [&](auto& r) { return r.Tick(now + 10s); }}) {
        ElectionRules copy = rules;
        effects = end(copy);
        ASSERT_FALSE(effects.empty());
        EXPECT_EQ(effects[0].kind, Kind::kStop);
        EXPECT_FALSE(copy.leads());
      }
      EXPECT_TRUE(rules.OnOwnKeyDeleted(now, 6).empty()) << "the deletion of an earlier key is ignored";
      EXPECT_TRUE(rules.OnOwnKeyRead(now, round - 1, std::optional<Entry>()).empty())
          << "a result of an earlier round is ignored";
    }
  }
}

TEST_F(ElectionTest, S8NoLeaderWhileStoreIsDown) {
  Begin(3);
  Run(10s);
  store_.SetDown(true);
  const SteadyTime begin = loop_.Steady();
  while (leaders_.leader() == 1 && loop_.Steady() < begin + 60s) Run(10ms);
  EXPECT_LE(loop_.Steady() - begin, options_.lease_time);
  Run(300s);
  EXPECT_TRUE(leaders_.now().empty());
  store_.SetDown(false);
  Run(30s);
  EXPECT_NE(leaders_.leader(), 0);
  EXPECT_EQ(leaders_.begun(), 2);
}

TEST_F(ElectionTest, S9PartitionedLeaderStops) {
  Begin(3);
  Run(10s);
  store_.Cut("mds1", true);
  EXPECT_LE(AwaitLeader(2, 30s), options_.lease_time + 20ms);
  EXPECT_EQ(leaders_.overlap(), Duration()) << "the leader must stop before its lease expires in the store";
  store_.Cut("mds1", false);
  Run(60s);
  EXPECT_EQ(leaders_.leader(), 2);
}

// Writes of a dead leader arrive after its successor has been elected.
class LateWrites : public ElectionTest {
 protected:
  void RunScenario() {
    Begin(3);
    Run(10s);
    store_.OnCommit([](const std::string& client, const Transaction& t) {
      const bool work = t.changes[0].key == "work";
      return MemoryStore::Fault{.late = client == "mds1" && work ? 15s : 0s};
    });
    Run(1s);
    Kill(1);
    Run(30s);
    EXPECT_EQ(leaders_.leader(), 2);
  }
};

TEST_F(LateWrites, AreFenced) {
  RunScenario();
  EXPECT_EQ(late_writes_, 0);
}

TEST_F(LateWrites, TestDetectsMissingFence) {
  expect_violations_ = true;
  fenced_ = false;
  RunScenario();
  EXPECT_GT(late_writes_, 0);
}

TEST_F(ElectionTest, S10LeadsPromptlyAfterWinning) {
  Begin(1);
  EXPECT_LE(AwaitLeader(1, 1s), 500ms);
  Kill(1);
  StartCandidate(2);
  const Duration took = AwaitLeader(2, 20s);
  EXPECT_LE(took, options_.lease_time + 500ms) << "the rest of the dead leader's lease, plus the election";
}

// The reply to the put is lost, so the key exists but the candidate does not know it.
TEST_F(ElectionTest, StartsNewRoundWhenPutTimesOut) {
  int entries = 0;
  store_.OnCommit([&](const std::string&, const Transaction& t) {
    const bool entry = t.changes[0].key.starts_with("election/");
    return MemoryStore::Fault{.lose_reply = entry && ++entries == 1};
  });
  StartCandidate(1);
  Run(30s);
  EXPECT_EQ(leaders_.leader(), 1);
  EXPECT_EQ(entries, 2);
  const auto candidates =
      std::ranges::count_if(store_.entries(), [](const auto& e) { return e.first.starts_with("election/"); });
  EXPECT_EQ(candidates, 1);
}

TEST_F(ElectionTest, BecomesCandidateAfterSteppingDown) {
  Begin(2);
  candidates_[1]->election().StepDown("for the test");
  EXPECT_LE(AwaitLeader(2, 1s), 20ms);
  Run(1s);
  candidates_[2]->election().StepDown("for the test");
  EXPECT_LE(AwaitLeader(1, 1s), 20ms);
}

TEST_F(ElectionTest, RejectsInconsistentOptions) {
  ElectionOptions options{.name = "x"};
  EXPECT_TRUE(options.Check().ok());
  options.lease_time = 4s;
  EXPECT_EQ(options.Check().code(), Code::kInvalid);
  options.election_timeout = 2s;
  EXPECT_TRUE(options.Check().ok());
  options.name.clear();
  EXPECT_FALSE(options.Check().ok());
}

// After any sequence of faults, exactly one candidate leads, and no deposed leader has written to the store.
TEST_F(ElectionTest, RandomFaults) {
  for (uint32_t seed = 1; seed <= 60; ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    ManualLoop loop;
    MemoryStore store(loop);
    LeaderHistory leaders(loop);
    std::mt19937 random(seed);
    auto chance = [&](int percent) { return static_cast<int>(random() % 100) < percent; };
    Revision last = 0;
    int late = 0;
    store.SetCommitObserver([&](const std::string&, const Transaction& t, Revision) {
      if (t.changes[0].key != "work") return;
      const Revision epoch = std::stoll(*t.changes[0].value);
      late += epoch < last;
      last = std::max(last, epoch);
    });
    bool quiet = false;
    store.OnCommit([&](const std::string&, const Transaction&) {
      if (quiet || !chance(5)) return MemoryStore::Fault{};
      return MemoryStore::Fault{
          .lose_reply = chance(50), .lose_request = chance(30), .late = chance(30) ? 12s : 0s};
    });
    std::map<int, std::unique_ptr<Candidate>> candidates;
    auto begin = [&](int n) {
      candidates[n] = std::make_unique<Candidate>(loop, store.Connect(Name(n)), n, ElectionOptions{}, true,
                                                  leaders.observer());
    };
    for (int n : {1, 2, 3}) begin(n);
    for (int step = 0; step < 60; ++step) {
      const int n = 1 + static_cast<int>(random() % 3);
      switch (random() % 8) {
        case 0:
          store.Cut(Name(n), true);
          break;
        case 1:
          store.Cut(Name(n), false);
          break;
        case 2:
          store.PauseWatches(Name(n), chance(50));
          break;
        case 3:
          store.SetDown(chance(30));
          break;
        case 4:
          if (chance(30)) store.ExpireAllLeases();
          break;
        case 5:
          if (candidates.erase(n)) leaders.RecordDeath(n);
          break;
        case 6:
          if (!candidates.contains(n)) begin(n);
          break;
        default:
          if (!store.leases().empty()) store.ExpireLeases({store.leases()[random() % store.leases().size()]});
      }
      loop.Advance(std::chrono::milliseconds(random() % 6000));
    }
    quiet = true;
    store.SetDown(false);
    for (int n : {1, 2, 3}) {
      store.Cut(Name(n), false);
      store.PauseWatches(Name(n), false);
      if (!candidates.contains(n)) begin(n);
    }
    loop.Advance(60s);
    EXPECT_NE(leaders.leader(), 0);
    EXPECT_EQ(late, 0);
    EXPECT_EQ(leaders.backwards(), 0);
    for (auto& [n, c] : candidates) EXPECT_EQ(c->election().leader(), Name(leaders.leader()));
    const int leader = leaders.leader(), begun = leaders.begun();
    loop.Advance(60s);
    EXPECT_EQ(leaders.leader(), leader);
    EXPECT_EQ(leaders.begun(), begun);
    if (HasFailure()) return;
  }
}

// ---- On a real etcd with three members

class EtcdElection : public testing::Test {
 protected:
  void SetUp() override {
    CURVEFS_NEEDS_ETCD();
    ASSERT_TRUE(etcd_.StartAll().ok());
    options_.election_timeout = 500ms;
    options_.lease_time = 3s;
    options_.periodic_get_time = 500ms;
    options_.get_timeout = 2s;
    for (int n = 1; n <= 3; ++n) {
      Begin(n);
      ASSERT_TRUE(loop_.RunUntil([&] { return candidates_[1]->election().leads(); }, 20s));
      loop_.RunFor(300ms);
    }
  }
  void Begin(int n) {
    auto coordinator = *ConnectEtcd(loop_, {.endpoints = etcd_.endpoints(), .attempt = 1s});
    candidates_[n] =
        std::make_unique<Candidate>(loop_, std::move(coordinator), n, options_, true, leaders_.observer());
  }
  Duration AwaitLeader(int n, Duration timeout) {
    const SteadyTime begin = loop_.clock().Steady();
    EXPECT_TRUE(loop_.RunUntil([&] { return leaders_.leader() == n; }, timeout));
    return loop_.clock().Steady() - begin;
  }
  static void PrintDuration(const char* what, Duration took) {
    std::printf("%s: %lld ms\n", what, static_cast<long long>(took / 1ms));
  }
  test::PumpedLoop loop_;
  test::EtcdCluster etcd_{{.members = 3}};
  ElectionOptions options_;
  LeaderHistory leaders_{Clock::System()};
  std::map<int, std::unique_ptr<Candidate>> candidates_;
};

TEST_F(EtcdElection, S1AndS2AndS3) {
  // S3: the second candidate dies, and the third then watches the leader.
  candidates_.erase(2);
  loop_.RunFor(options_.lease_time + 1s);
  EXPECT_EQ(leaders_.leader(), 1);
  EXPECT_EQ(leaders_.begun(), 1);
  // S1
  candidates_[1]->election().Resign(1s, [] {});
  const Duration resigned = AwaitLeader(3, 10s);
  PrintDuration("S1, failover time after the leader resigns", resigned);
  EXPECT_LE(resigned, 2s);
  // S2
  Begin(2);
  loop_.RunFor(1s);
  candidates_.erase(3);
  leaders_.RecordDeath(3);
  const Duration died = AwaitLeader(2, 20s);
  PrintDuration("S2, failover time after the leader dies", died);
  EXPECT_LE(died, options_.lease_time + 3s);
  EXPECT_EQ(leaders_.overlap(), Duration());
}

TEST_F(EtcdElection, S5KeepsLeaderDuringEtcdElection) {
  const size_t member = etcd_.Leader();
  ASSERT_LT(member, etcd_.size());
  etcd_.Kill(member);
  loop_.RunFor(8s);
  EXPECT_EQ(leaders_.leader(), 1);
  EXPECT_EQ(leaders_.begun(), 1);
  etcd_.Start(member);
  ASSERT_TRUE(etcd_.AwaitLeader().ok());
  loop_.RunFor(2s);
  EXPECT_EQ(leaders_.leader(), 1);
  EXPECT_EQ(leaders_.begun(), 1);
}

TEST_F(EtcdElection, S8NoLeaderWhileEtcdIsDown) {
  for (size_t i = 0; i < etcd_.size(); ++i) etcd_.Kill(i);
  const SteadyTime begin = loop_.clock().Steady();
  ASSERT_TRUE(loop_.RunUntil([&] { return leaders_.now().empty(); }, 20s));
  const Duration stopped = loop_.clock().Steady() - begin;
  PrintDuration("S8, time until the leader stops without etcd", stopped);
  EXPECT_LE(stopped, options_.lease_time + 500ms);
  loop_.RunFor(2s);
  EXPECT_TRUE(leaders_.now().empty());
  for (size_t i = 0; i < etcd_.size(); ++i) etcd_.Start(i);
  const SteadyTime back = loop_.clock().Steady();
  ASSERT_TRUE(loop_.RunUntil([&] { return leaders_.leader() != 0; }, 60s));
  PrintDuration("S8, election time after etcd restarts", loop_.clock().Steady() - back);
  loop_.RunFor(2s);
  EXPECT_EQ(leaders_.now().size(), 1u);
  EXPECT_EQ(leaders_.overlap(), Duration());
}

}  // namespace
}  // namespace curvefs::mds
