// What a client evaluates over the records it keeps is what the leader would have: random operations side by
// side, with changes that reach the leader late and records that are fetched meanwhile.
#include "meta/kept_state.h"

#include <gtest/gtest.h>

#include <optional>
#include <random>

#include "meta/ops/attributes.h"
#include "meta/ops/content.h"
#include "meta/ops/names.h"
#include "meta/ops/rename.h"
#include "meta/transaction_support_test.h"

namespace curvefs::meta {
namespace {

const FsContext kFs{.fs = FsId(3), .hash_seed = 11};

class Client {
 public:
  explicit Client(const StoreInMemory& leader, size_t at_once) : leader_(leader), at_once_(at_once) {}

  void Begin() {
    state.Clear();
    auto counters = Reader(leader_, kFs).GetPartition(PartitionId(0));
    state.LearnUnused(kFs.fs, PartitionId(0), std::max<uint64_t>(counters->next_inode, 2),
                      std::max<uint64_t>(counters->next_chunk, 1));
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

  KeptState state;
  size_t fetches = 0;

 private:
  // As much as comes at once.
  void Fetch(const KeptState::Range& range) {
    ++fetches;
    KeptState::Pairs pairs;
    std::string until = range.end;
    (void)leader_.Scan(range.begin, range.end, [&](std::string_view key, std::string_view value) {
      if (pairs.size() == at_once_) until = key;
      if (pairs.size() == at_once_) return false;
      pairs.emplace_back(key, value);
      return true;
    });
    state.Learn({range.begin, until}, pairs);
  }

  const StoreInMemory& leader_;
  const size_t at_once_;
};

StoreInMemory WithRoot() {
  StoreInMemory store;
  Txn txn(store, kFs, Timestamp{1});
  MakeRoot(txn, 0755, 0, 0);
  store.Apply(txn.ToBatch().value());
  return store;
}

// What an operation answers.
struct Told {
  Told(const Result<Inode>& r)
      : ok(r.has_value()), text(r ? EncodeInode(*r) : r.error().ToString()) {  // NOLINT
    if (r) inode = *r;
  }
  explicit Told(std::string listing) : ok(true), text(std::move(listing)) {}
  bool ok = false;
  std::string text;
  Inode inode;
};

// Operations that change names, attributes and content, on a few names in a few directories.
class Program {
 public:
  using Operation = std::function<Told(Txn&)>;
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
          return Told(all);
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

void Live(uint32_t seed, size_t at_once) {
  SCOPED_TRACE("seed " + std::to_string(seed));
  Program program(seed);
  StoreInMemory truth = WithRoot(), leader = WithRoot();
  Client client(leader, at_once);
  client.Begin();
  std::optional<kv::WriteBatch> under_way;
  for (int i = 0; i < 400; ++i) {
    const int64_t now = 1000 + i;
    const Program::Operation operation = program.Next();
    Txn txn(truth, kFs, Timestamp{now});
    const Told expected = operation(txn);
    if (expected.ok) truth.Apply(txn.ToBatch().value());
    program.Note(expected.inode);
    std::string told;
    (void)client.Change(now, [&](Txn& t) {
      const Told here = operation(t);
      told = here.text;
      return here.ok ? Status() : Status(Code::kInvalid);
    });
    ASSERT_EQ(told, expected.text) << "operation " << i;
    if (program.Random() % 8 == 0) {
      if (under_way) leader.Apply(*std::exchange(under_way, std::nullopt));
      if (program.Random() % 2 == 0) under_way = client.state.TakeChanges();
    }
    // Everything is at the leader: the client may begin anew.
    if (program.Random() % 50 == 0 && !under_way) {
      leader.Apply(client.state.TakeChanges());
      client.Begin();
    }
  }
  if (under_way) leader.Apply(*under_way);
  leader.Apply(client.state.TakeChanges());
  EXPECT_EQ(leader.map, truth.map);
}

TEST(KeptState, AnswersAsTheLeaderWould) {
  for (uint32_t seed = 1; seed <= 60; ++seed) ASSERT_NO_FATAL_FAILURE(Live(seed, seed % 3 == 0 ? 2 : 1000));
}

TEST(KeptState, ADirectoryIsAskedForOnce) {
  StoreInMemory leader = WithRoot();
  Client client(leader, 1000);
  client.Begin();
  for (int i = 0; i < 100; ++i) {
    auto made = client.Change(2, [&](Txn& t) {
      return Create(t, {.parent = kRootInode, .name = "f" + std::to_string(i), .mode = S_IFREG});
    });
    ASSERT_TRUE(made.has_value());
  }
  // The root, the names in it, and the partition's counters.
  EXPECT_EQ(client.fetches, 3u);
  // Of all that was changed the last state goes out once.
  EXPECT_EQ(client.state.TakeChanges().count(), 2u + 2 * 100);
  EXPECT_FALSE(client.state.changed());
}

TEST(KeptState, WhatIsLearnedDoesNotUndoAChange) {
  KeptState state;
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

TEST(KeptState, WhatIsNotKnownIsMissing) {
  KeptState state;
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
  EXPECT_EQ(state.TakeMissing(), (std::vector<KeptState::Range>{{"h", "z"}}));
  state.Clear();
  EXPECT_EQ(state.Get("c", &value).code(), Code::kUnavailable);
}

}  // namespace
}  // namespace curvefs::meta
