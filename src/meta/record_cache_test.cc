// Checks that evaluating operations over a RecordCache gives the same results as evaluating them at the
// leader, even if modifications reach the leader late and records are fetched in the meantime.
#include "meta/record_cache.h"

#include <gtest/gtest.h>

#include <optional>
#include <random>

#include "meta/ops/attributes.h"
#include "meta/ops/file_data.h"
#include "meta/ops/names.h"
#include "meta/ops/rename.h"
#include "meta/transaction_support_test.h"

namespace curvefs::meta {
namespace {

const FsContext kFs{.fs = FsId(3), .hash_seed = 11};

class CachingClient {
 public:
  explicit CachingClient(const StoreInMemory& leader, size_t page_size)
      : leader_(leader), page_size_(page_size) {}

  void Begin() {
    state.Clear();
    auto counters = Reader(leader_, kFs).GetPartition(PartitionId(0));
    state.LearnUnused(kFs.fs, PartitionId(0), std::max<uint64_t>(counters->next_inode, 2),
                      std::max<uint64_t>(counters->next_object_id, 1));
  }
  template <typename F>
  auto Change(int64_t now, F&& f) -> decltype(f(std::declval<Txn&>())) {
    for (;;) {
      Txn txn(state, kFs, Timestamp{now});
      auto result = f(txn);
      if (!state.missing()) {
        if (result) state.Change(txn.ToBatch().value());
        return result;
      }
      for (const auto& range : state.TakeMissing()) Fetch(range);
    }
  }

  RecordCache state;
  size_t fetches = 0;

 private:
  // Fetches one page of the range.
  void Fetch(const RecordCache::Range& range) {
    ++fetches;
    RecordCache::Pairs pairs;
    std::string until = range.end;
    (void)leader_.Scan(range.begin, range.end, [&](std::string_view key, std::string_view value) {
      if (pairs.size() == page_size_) until = key;
      if (pairs.size() == page_size_) return false;
      pairs.emplace_back(key, value);
      return true;
    });
    state.Learn({range.begin, until}, pairs);
  }

  const StoreInMemory& leader_;
  const size_t page_size_;
};

StoreInMemory WithRoot() {
  StoreInMemory store;
  Txn txn(store, kFs, Timestamp{1});
  MakeRoot(txn, 0755, 0, 0);
  store.Apply(txn.ToBatch().value());
  return store;
}

// The result of an operation, in comparable form.
struct OpResult {
  OpResult(const Result<Inode>& r)
      : ok(r.has_value()), text(r ? EncodeInode(*r) : r.error().ToString()) {  // NOLINT
    if (r) inode = *r;
  }
  explicit OpResult(std::string listing) : ok(true), text(std::move(listing)) {}
  bool ok = false;
  std::string text;
  Inode inode;
};

// Generates random operations on a few names in a few directories.
class Program {
 public:
  using Operation = std::function<OpResult(Txn&)>;
  explicit Program(uint32_t seed) : random_(seed) {}

  Operation Next() {
    const InodeId dir = Any(dirs_), to = Any(dirs_), file = Any(files_);
    const std::string name = Name(), other = Name();
    const uint32_t mode = random_() % 3 == 0 ? S_IFDIR | 0755 : S_IFREG | 0644;
    const uint64_t at = random_() % 5 * 1000;
    switch (random_() % 10) {
      case 0:
      case 1:
      case 2:
        return [=](Txn& t) { return Create(t, {.parent = dir, .name = name, .mode = mode}); };
      case 3:
        return [=](Txn& t) { return Unlink(t, dir, name, InodeId()); };
      case 4:
        return [=](Txn& t) { return RemoveDirectory(t, dir, name, InodeId()); };
      case 5:
        return [=](Txn& t) -> Result<Inode> {
          ASSIGN_OR_RETURN(const RenameReply reply,
                           Rename(t, {.parent = dir, .name = name, .new_parent = to, .new_name = other}));
          return reply.moved;
        };
      case 6:
        return [=](Txn& t) { return Link(t, file, dir, name); };
      case 7:
        return [=](Txn& t) { return SetXattr(t, {.inode = file, .name = "user." + other, .value = name}); };
      case 8:
        return [=](Txn& t) -> Result<Inode> {
          const ChunkRecord record{.offset = at, .len = 3, .inline_data = "abc"};
          ASSIGN_OR_RETURN(const AppendReply reply, AppendChunks(t, {.inode = file, .records = {record}}));
          return reply.inode;
        };
      default:
        return [=](Txn& t) {
          std::string all;
          (void)ListDirectory(t, dir, 0, [&](const ListedEntry& e) {
            all += e.name;
            return true;
          });
          return OpResult(all);
        };
    }
  }
  void Note(const Inode& inode) {
    if (inode.id) (inode.is_dir() ? dirs_ : files_).push_back(inode.id);
  }
  uint32_t Random() { return random_(); }

 private:
  InodeId Any(const std::vector<InodeId>& of) { return of[random_() % of.size()]; }
  std::string Name() { return std::string(1, static_cast<char>('a' + random_() % 6)); }

  std::minstd_rand random_;
  std::vector<InodeId> dirs_{kRootInode}, files_{InodeId(99'999)};
};

void RunSeed(uint32_t seed, size_t page_size) {
  SCOPED_TRACE("seed " + std::to_string(seed));
  Program program(seed);
  StoreInMemory truth = WithRoot(), leader = WithRoot();
  CachingClient client(leader, page_size);
  client.Begin();
  std::optional<kv::WriteBatch> in_flight;
  for (int i = 0; i < 400; ++i) {
    const int64_t now = 1000 + i;
    const Program::Operation operation = program.Next();
    Txn txn(truth, kFs, Timestamp{now});
    const OpResult expected = operation(txn);
    if (expected.ok) truth.Apply(txn.ToBatch().value());
    program.Note(expected.inode);
    std::string actual;
    (void)client.Change(now, [&](Txn& t) {
      const OpResult here = operation(t);
      actual = here.text;
      return here.ok ? Status() : Status(Code::kInvalid);
    });
    ASSERT_EQ(actual, expected.text) << "operation " << i;
    if (program.Random() % 8 == 0) {
      if (in_flight) leader.Apply(*std::exchange(in_flight, std::nullopt));
      if (program.Random() % 2 == 0) in_flight = client.state.TakeChanges();
    }
    // The leader has all modifications, so the client may drop its cache.
    if (program.Random() % 50 == 0 && !in_flight) {
      leader.Apply(client.state.TakeChanges());
      client.Begin();
    }
  }
  if (in_flight) leader.Apply(*in_flight);
  leader.Apply(client.state.TakeChanges());
  EXPECT_EQ(leader.map, truth.map);
}

TEST(RecordCache, RandomOperationsMatchTheLeader) {
  for (uint32_t seed = 1; seed <= 60; ++seed)
    ASSERT_NO_FATAL_FAILURE(RunSeed(seed, seed % 3 == 0 ? 2 : 1000));
}

TEST(RecordCache, FetchesADirectoryOnlyOnce) {
  StoreInMemory leader = WithRoot();
  CachingClient client(leader, 1000);
  client.Begin();
  for (int i = 0; i < 100; ++i) {
    auto made = client.Change(2, [&](Txn& t) {
      return Create(t, {.parent = kRootInode, .name = "f" + std::to_string(i), .mode = S_IFREG});
    });
    ASSERT_TRUE(made.has_value());
  }
  // The root inode, its dentries and the partition's counters.
  EXPECT_EQ(client.fetches, 3u);
  // Each modified key is sent once.
  EXPECT_EQ(client.state.TakeChanges().count(), 2u + 2 * 100);
  EXPECT_FALSE(client.state.changed());
}

TEST(RecordCache, FetchedRecordsDoNotOverwriteLocalModifications) {
  RecordCache state;
  kv::WriteBatch batch;
  batch.Set("a", "new");
  batch.Del("b");
  state.Change(batch);
  (void)state.TakeChanges();
  state.Learn({"a", "c"}, {{"a", "old"}, {"b", "old"}});
  std::string value;
  EXPECT_TRUE(state.Get("a", &value).ok());
  EXPECT_EQ(value, "new");
  EXPECT_EQ(state.Get("b", &value).code(), Code::kNotFound);
}

TEST(RecordCache, ReportsUncachedRangesAsMissing) {
  RecordCache state;
  std::string value;
  EXPECT_EQ(state.Get("k", &value).code(), Code::kUnavailable);
  EXPECT_EQ(state.Get("k", &value).code(), Code::kUnavailable);
  ASSERT_TRUE(state.missing());
  EXPECT_EQ(state.TakeMissing().size(), 1u);
  state.Learn({"a", "f"}, {{"c", "1"}});
  state.Learn({"f", "h"}, {{"g", "2"}});
  std::string seen;
  auto visit = [&](std::string_view key, std::string_view) {
    seen += key;
    return true;
  };
  EXPECT_TRUE(state.Scan("b", "h", visit).ok());
  EXPECT_EQ(seen, "cg");
  EXPECT_EQ(state.Scan("b", "z", visit).code(), Code::kUnavailable);
  EXPECT_EQ(state.TakeMissing(), (std::vector<RecordCache::Range>{{"h", "z"}}));
  state.Clear();
  EXPECT_EQ(state.Get("c", &value).code(), Code::kUnavailable);
}

}  // namespace
}  // namespace curvefs::meta
