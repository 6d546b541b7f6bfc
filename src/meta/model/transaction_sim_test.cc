// Simulates several clients that run transactions over several stores. Calls interleave at random, clients
// crash between any two calls, replies are lost and duplicates arrive late. After the leftover transactions
// are resolved, the tree must be consistent and contain every acknowledged operation.
//
// Runs are deterministic by seed.
#include <gtest/gtest.h>

#include <deque>
#include <functional>
#include <memory>
#include <random>

#include "meta/model/ops/names.h"
#include "meta/model/transaction_runner.h"
#include "meta/model/transaction_support_test.h"
#include "meta/model/tree_load_test.h"
#include "test/support/fiber.h"

namespace curvefs::meta {
namespace {

// Faults that the test itself introduces, to show that the checker detects them.
enum class Sabotage { kNone, kResolveForgets, kOperationsIgnoreLocks, kNoRenameLock };
// kMoves mostly moves directories into one another.
enum class Load { kAll, kMoves };

class Sim;

// A simulated client. It yields to the scheduler before each call.
class Client final : public TreeClient {
 public:
  Client(Sim& sim, int number, uint64_t seed) : sim_(sim), number_(number), random_(seed) {}

  Status Get(const TransactionId& id, std::string_view key, std::string* value, LockedBy* by) override;
  Result<std::optional<KeyValue>> First(const TransactionId& id, std::string_view begin, std::string_view end,
                                        LockedBy* by) override;
  Status Prepare(PartitionId partition, const TransactionId& id, PartitionId coordinator,
                 const TransactionPart& part, LockedBy* by) override;
  Status Commit(PartitionId coordinator, const TransactionId& id, const TransactionPart& part,
                const std::vector<PartitionId>& participants, LockedBy* by) override;
  Status Finish(PartitionId partition, const TransactionId& id, bool committed) override;
  Result<Decision> Resolve(PartitionId coordinator, const TransactionId& id) override;
  Status Forget(PartitionId coordinator, const TransactionId& id) override;
  TransactionId NewId() override { return {static_cast<uint64_t>(number_) + 1, ++last_id_}; }
  Timestamp Now() override;
  void Pause(int) override { (void)YieldTurn(); }
  Result<InodeId> Local(PartitionId at, const Operation& operation, LockedBy* by) override;

  test::Fiber& fiber() { return fiber_; }

 private:
  void RunOperations();
  bool YieldTurn();  // Returns false if the client has crashed.
  uint64_t Random(uint64_t n) { return random_() % n; }
  template <typename F>
  Status Mutate(PartitionId at, F&& f);

  Sim& sim_;
  const int number_;
  std::mt19937_64 random_;
  uint64_t last_id_ = 0;
  bool dead_ = false;
  test::Fiber fiber_{[this] { RunOperations(); }};
};

// Returns kWrongPartition for partitions of other stores, as a metaserver does.
class LocalView final : public kv::View {
 public:
  LocalView(const kv::View& view, StoreInMemory& store, Partitions& all)
      : view_(view), store_(store), all_(all) {}
  Status Get(std::string_view key, std::string* value) const override {
    if (&all_.OfKey(key) != &store_) return Code::kWrongPartition;
    return view_.Get(key, value);
  }
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override {
    if (&all_.OfKey(begin) != &store_) return Code::kWrongPartition;
    return view_.Scan(begin, end, visit);
  }

 private:
  const kv::View& view_;
  StoreInMemory& store_;
  Partitions& all_;
};

class Sim {
 public:
  Sim(uint64_t seed, Load l, Sabotage c)
      : sabotage(c),
        partitions(fs),
        load(fs, {.seed = ~seed,
                  .partitions = Partitions::kCount,
                  .moves = l == Load::kMoves,
                  .skip_rename_lock = c == Sabotage::kNoRenameLock}),
        random(seed) {
    for (int i = 0; i < 3; ++i) clients_.push_back(std::make_unique<Client>(*this, i, seed * 10 + i));
  }

  void Run() {
    for (;;) {
      std::vector<Client*> alive;
      for (auto& c : clients_) {
        if (!c->fiber().finished()) alive.push_back(c.get());
      }
      if (alive.empty()) break;
      partitions.now += static_cast<int64_t>(random() % 200'000'000);
      if (!late.empty() && random() % 8 == 0) {
        const size_t i = random() % late.size();
        auto call = std::move(late[i]);
        late.erase(late.begin() + static_cast<std::ptrdiff_t>(i));
        call();
      }
      alive[random() % alive.size()]->fiber().Resume();
    }
    for (auto& call : late) call();
    CleanUp();
  }

  // Resolves the leftover transactions, as a mount's maintenance does.
  void CleanUp() {
    for (uint32_t p = 0; p < Partitions::kCount; ++p) {
      std::vector<std::pair<TransactionId, PartitionId>> intents;
      Reader reader(partitions.Of(PartitionId(p)), fs);
      ASSERT_TRUE(ForEachIntent(reader, PartitionId(p), [&](const TransactionId& id, const Intent& intent) {
                    intents.emplace_back(id, intent.coordinator);
                    return true;
                  }).ok());
      left_behind += intents.size();
      for (const auto& [id, coordinator] : intents) {
        auto decision = partitions.Mutate(coordinator, [&](Txn& t) { return Resolve(t, coordinator, id); });
        ASSERT_TRUE(decision);
        ASSERT_TRUE(partitions.Mutate(
            PartitionId(p), [&](Txn& t) { return Finish(t, PartitionId(p), id, decision->committed); }));
      }
    }
    partitions.now += kAbortRetention.count();
    for (uint32_t p = 0; p < Partitions::kCount; ++p) {
      std::vector<TransactionId> decisions;
      Reader reader(partitions.Of(PartitionId(p)), fs);
      ASSERT_TRUE(ForEachDecision(reader, PartitionId(p), [&](const TransactionId& id, const Decision&) {
                    decisions.push_back(id);
                    return true;
                  }).ok());
      for (const TransactionId& id : decisions)
        ASSERT_TRUE(partitions.Mutate(PartitionId(p), [&](Txn& t) { return Forget(t, PartitionId(p), id); }));
    }
  }

  // Returns the inconsistencies, if any.
  std::string Check() {
    TreeCheck check;
    for (uint32_t store : {0u, 1u, 2u}) check.Add(partitions.Of(PartitionId(store)));
    return check.Findings(load.changes());
  }

  const Sabotage sabotage;
  FsContext fs;
  Partitions partitions;
  TreeLoad load;
  std::mt19937_64 random;
  std::deque<std::function<void()>> late;
  uint64_t transactions = 0, left_behind = 0, resolved = 0;

 private:
  std::vector<std::unique_ptr<Client>> clients_;
};

// ---- Calls

bool Client::YieldTurn() {
  if (!dead_) {
    fiber_.Yield();
    dead_ = Random(400) == 0;
  }
  return !dead_;
}

Timestamp Client::Now() {
  return Timestamp{sim_.partitions.now};
}

Status Client::Get(const TransactionId& id, std::string_view key, std::string* value, LockedBy* by) {
  if (!YieldTurn()) return Code::kUnavailable;
  LockGuard guard(sim_.partitions.OfKey(key), sim_.fs, Now(), id);
  Status s = guard.Get(key, value);
  *by = guard.by();
  return s;
}

Result<std::optional<Client::KeyValue>> Client::First(const TransactionId& id, std::string_view begin,
                                                      std::string_view end, LockedBy* by) {
  if (!YieldTurn()) return Fail(Code::kUnavailable);
  LockGuard guard(sim_.partitions.OfKey(begin), sim_.fs, Now(), id);
  std::optional<KeyValue> found;
  Status s = guard.Scan(begin, end, [&](std::string_view key, std::string_view value) {
    found.emplace(key, value);
    return false;
  });
  *by = guard.by();
  if (!s.ok()) return Fail(s);
  return found;
}

// The request or its reply may be lost.
template <typename F>
Status Client::Mutate(PartitionId at, F&& f) {
  if (!YieldTurn()) return Code::kUnavailable;
  if (Random(100) == 0) return Code::kTimedOut;
  Status s = sim_.partitions.Mutate(at, f);
  if (Random(100) == 0) return Code::kTimedOut;
  return s;
}

Status Client::Prepare(PartitionId partition, const TransactionId& id, PartitionId coordinator,
                       const TransactionPart& part, LockedBy* by) {
  return Mutate(partition, [&](Txn& t) { return meta::Prepare(t, partition, id, coordinator, part, by); });
}

Status Client::Commit(PartitionId coordinator, const TransactionId& id, const TransactionPart& part,
                      const std::vector<PartitionId>& participants, LockedBy* by) {
  ++sim_.transactions;
  const Status s =
      Mutate(coordinator, [&](Txn& t) { return meta::Commit(t, coordinator, id, part, participants, by); });
  // The reply cache does not store kLocked, so a delayed duplicate is evaluated again.
  if (s.code() == Code::kLocked) {
    sim_.late.push_back([=, sim = &sim_] {
      LockedBy other;
      (void)sim->partitions.Mutate(
          coordinator, [&](Txn& t) { return meta::Commit(t, coordinator, id, part, participants, &other); });
    });
  }
  return s;
}

Status Client::Finish(PartitionId partition, const TransactionId& id, bool committed) {
  auto call = [partition, id, committed](Txn& t) { return meta::Finish(t, partition, id, committed); };
  if (Random(10) == 0)
    sim_.late.push_back([sim = &sim_, partition, call] { (void)sim->partitions.Mutate(partition, call); });
  return Mutate(partition, call);
}

Result<Decision> Client::Resolve(PartitionId coordinator, const TransactionId& id) {
  Result<Decision> decision = Fail(Code::kTimedOut);
  ++sim_.resolved;
  Status s = Mutate(coordinator, [&](Txn& t) -> Status {
    decision = meta::Resolve(t, coordinator, id);
    return StatusOnly(decision);
  });
  if (sim_.sabotage == Sabotage::kResolveForgets && decision && !decision->committed)
    sim_.partitions.Of(coordinator).map.erase(DecisionKey(sim_.fs.fs, coordinator, id));
  if (!s.ok()) return Fail(s);
  return decision;
}

Status Client::Forget(PartitionId coordinator, const TransactionId& id) {
  auto call = [coordinator, id](Txn& t) { return meta::Forget(t, coordinator, id); };
  if (Random(10) == 0)
    sim_.late.push_back(
        [sim = &sim_, coordinator, call] { (void)sim->partitions.Mutate(coordinator, call); });
  return Mutate(coordinator, call);
}

// ---- Operations

void Client::RunOperations() {
  for (int i = 0; i < 40 && !dead_; ++i) sim_.load.Operate(*this);
}

Result<InodeId> Client::Local(PartitionId at, const Operation& operation, LockedBy* by) {
  if (!YieldTurn()) return Fail(Code::kUnavailable);
  StoreInMemory& store = sim_.partitions.Of(at);
  LockGuard guard(store, sim_.fs, Now());
  const bool ignore_locks = sim_.sabotage == Sabotage::kOperationsIgnoreLocks;
  LocalView view(ignore_locks ? static_cast<const kv::View&>(store) : guard, store, sim_.partitions);
  Txn txn(view, sim_.fs, Now());
  const auto inode = operation(txn);
  Status s = StatusOnly(inode);
  if (s.ok() && txn.moves_directory() && !ignore_locks) s = guard.CheckDirectoryRename();
  const kv::WriteBatch batch = txn.ToBatch().value();
  if (s.ok() && !ignore_locks) s = guard.CheckWrites(batch);
  kv::WriteBatch::ForEachTrusted(batch.encoded(), [&](kv::RecordType, std::string_view key, auto) {
    if (s.ok() && &sim_.partitions.OfKey(key) != &store) s = Code::kWrongPartition;
  });
  *by = guard.by();
  if (!s.ok()) return Fail(s);
  store.Apply(batch);
  return inode;
}

struct Work {
  uint64_t transactions = 0, left_behind = 0, acknowledged = 0, resolved = 0;
};

// Runs up to `seeds` seeds, and returns whether one of them failed.
bool Fails(Load load, Sabotage sabotage, uint64_t seeds, Work* work = nullptr) {
  for (uint64_t seed = 1; seed <= seeds; ++seed) {
    Sim sim(seed, load, sabotage);
    sim.Run();
    const std::string wrong = sim.Check();
    if (sabotage == Sabotage::kNone) {
      EXPECT_EQ(wrong, "") << "seed " << seed;
    }
    if (!wrong.empty()) return true;
    if (work == nullptr) continue;
    work->transactions += sim.transactions;
    work->left_behind += sim.left_behind;
    work->acknowledged += sim.load.acknowledged();
    work->resolved += sim.resolved;
  }
  return false;
}

// Simulates another client that creates a file in the directory before every read, unless it is locked.
class BusyCalls final : public PartitionCalls {
 public:
  BusyCalls(Partitions& partitions, InodeId busy) : partitions_(partitions), busy_(busy) {}
  Status Get(const TransactionId& id, std::string_view key, std::string* value, LockedBy* by) override {
    LockedBy other;
    (void)partitions_.Operate(PartitionOf(busy_), &other, [&](Txn& t, LockGuard&) {
      return Create(t, {.parent = busy_, .name = std::to_string(++made_), .mode = S_IFREG | 0644});
    });
    LockGuard guard(partitions_.OfKey(key), partitions_.fs, Now(), id);
    Status s = guard.Get(key, value);
    *by = guard.by();
    return s;
  }
  Result<std::optional<KeyValue>> First(const TransactionId& id, std::string_view begin, std::string_view end,
                                        LockedBy* by) override {
    LockGuard guard(partitions_.OfKey(begin), partitions_.fs, Now(), id);
    std::optional<KeyValue> found;
    Status s = guard.Scan(begin, end, [&](std::string_view key, std::string_view value) {
      found.emplace(key, value);
      return false;
    });
    *by = guard.by();
    return s.ok() ? Result<std::optional<KeyValue>>(found) : Fail(s);
  }
  Status Prepare(PartitionId partition, const TransactionId& id, PartitionId coordinator,
                 const TransactionPart& part, LockedBy* by) override {
    return partitions_.Mutate(partition,
                              [&](Txn& t) { return meta::Prepare(t, partition, id, coordinator, part, by); });
  }
  Status Commit(PartitionId, const TransactionId&, const TransactionPart&, const std::vector<PartitionId>&,
                LockedBy*) override {
    return Code::kNotSupported;
  }
  Status Finish(PartitionId partition, const TransactionId& id, bool committed) override {
    return partitions_.Mutate(partition, [&](Txn& t) { return meta::Finish(t, partition, id, committed); });
  }
  Result<Decision> Resolve(PartitionId, const TransactionId&) override { return Fail(Code::kNotSupported); }
  Status Forget(PartitionId, const TransactionId&) override { return Code::kNotSupported; }
  TransactionId NewId() override { return {1, ++rounds}; }
  Timestamp Now() override { return Timestamp{partitions_.now}; }
  void Pause(int) override {}
  uint64_t rounds = 0;

 private:
  Partitions& partitions_;
  const InodeId busy_;
  uint64_t made_ = 0;
};

TEST(Transaction, RmdirOfABusyDirectoryFailsWithNotEmpty) {
  const FsContext fs{.fs = FsId(1)};
  Partitions partitions(fs);
  const auto dir = partitions.Mutate(PartitionId(0), [](Txn& t) {
    return Create(t, {.parent = kRootInode, .name = "busy", .mode = S_IFDIR | 0755});
  });
  ASSERT_TRUE(dir);
  BusyCalls calls(partitions, dir->id);
  const Status s = RunTransaction(calls, fs, PartitionId(0), [&](Txn& t) -> Result<bool> {
    ASSIGN_OR_RETURN(const auto removed, RemoveDirectory(t, kRootInode, "busy"));
    (void)removed;
    return false;
  });
  EXPECT_EQ(s.code(), Code::kNotEmpty);
  EXPECT_LE(calls.rounds, 5u);
}

TEST(TransactionSim, TreeStaysConsistentUnderFaults) {
  Work work;
  EXPECT_FALSE(Fails(Load::kAll, Sabotage::kNone, 700, &work));
  // The runs must have exercised the protocol.
  EXPECT_GT(work.transactions, 1000u);
  EXPECT_GT(work.left_behind, 20u);
  EXPECT_GT(work.acknowledged, 1000u);
  EXPECT_GT(work.resolved, 100u);
}

TEST(TransactionSim, ConcurrentMovesCreateNoCycle) {
  Work work;
  EXPECT_FALSE(Fails(Load::kMoves, Sabotage::kNone, 300, &work));
  EXPECT_GT(work.acknowledged, 3000u);
}

TEST(TransactionSim, DetectsACommitAfterAnAbort) {
  EXPECT_TRUE(Fails(Load::kAll, Sabotage::kResolveForgets, 3000));
}
TEST(TransactionSim, DetectsOperationsThatIgnoreLocks) {
  EXPECT_TRUE(Fails(Load::kAll, Sabotage::kOperationsIgnoreLocks, 3000));
}
TEST(TransactionSim, DetectsCyclesWithoutTheRenameLock) {
  EXPECT_TRUE(Fails(Load::kMoves, Sabotage::kNoRenameLock, 3000));
}

}  // namespace
}  // namespace curvefs::meta
