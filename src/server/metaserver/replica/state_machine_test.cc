// Tests Raft checkpoint transfer between state machines, without a Raft group. test/integration/raft tests
// whole groups.
#include "server/metaserver/replica/state_machine.h"

#include <gtest/gtest.h>
#include <unistd.h>

#include <algorithm>
#include <filesystem>

#include "common/base/log.h"
#include "common/base/loop.h"
#include "test/support/sim_disk.h"

namespace curvefs::metaserver {
namespace {

using test::SimDisk;

struct Inline final : Background {
  void Run(std::function<void()> work, std::function<void()> then) override { work(), then(); }
};

class StateMachineTest : public testing::TestWithParam<MetaEngine> {
 protected:
  StateMachineTest() {
    SetLogSink([](LogLevel, const std::string&) {});
    if (memory()) return;
    root = std::filesystem::temp_directory_path() / ("curvefs-copyset-" + std::to_string(::getpid()));
    std::filesystem::remove_all(root);
    std::filesystem::create_directories(root);
  }
  ~StateMachineTest() override {
    if (!memory()) std::filesystem::remove_all(root);
  }
  bool memory() const { return GetParam() == MetaEngine::kMemory; }

  Result<std::unique_ptr<CopysetStateMachine>> TryOpen(const std::string& dir, MetaEngine engine) {
    kv::RocksOptions options;
    options.memory = rocks;
    return CopysetStateMachine::Open(disk, root + dir, {.voters = {raft::ReplicaId(1), raft::ReplicaId(2)}},
                                     loop, background, engine, options);
  }
  std::unique_ptr<CopysetStateMachine> Open(const std::string& dir) {
    auto opened = TryOpen(dir, GetParam());
    EXPECT_TRUE(opened.has_value()) << opened.error().ToString();
    return *std::move(opened);
  }
  static raft::CheckpointMeta SaveCheckpoint(CopysetStateMachine& machine) {
    raft::CheckpointMeta meta;
    machine.TakeCheckpoint([&](Result<raft::CheckpointMeta> taken) { meta = *taken; });
    return meta;
  }
  // Opens the Raft checkpoint for a lagging replica, and retries once if a checkpoint had to be created.
  static std::unique_ptr<raft::CheckpointReader> OpenReader(CopysetStateMachine& machine) {
    auto reader = machine.OpenCheckpoint();
    if (!reader && reader.error().code() == Code::kBusy) reader = machine.OpenCheckpoint();
    EXPECT_TRUE(reader.has_value()) << reader.error().ToString();
    return *std::move(reader);
  }
  static std::string All(raft::CheckpointReader& reader, size_t piece = 1 << 20) {
    std::string bytes;
    while (true) {
      const std::string next = *reader.Read(bytes.size(), piece);
      if (next.empty()) return bytes;
      bytes += next;
    }
  }
  static std::vector<std::string> Names(const std::string& dir) {
    std::vector<std::string> names;
    for (const auto& entry : std::filesystem::directory_iterator(dir))
      names.push_back(entry.path().filename());
    std::ranges::sort(names);
    return names;
  }
  static std::string Dump(const CopysetStateMachine& machine) {
    std::string text;
    EXPECT_TRUE(machine.store()
                    .Scan("", "",
                          [&](std::string_view key, std::string_view value) {
                            text.append(key).append("=").append(value).append("\n");
                            return true;
                          })
                    .ok());
    return text;
  }
  // Applies one entry for each index up to `upto`.
  void Fill(CopysetStateMachine& machine, raft::Index upto, raft::Term term) {
    while (machine.applied() < upto) {
      kv::WriteBatch batch;
      batch.Set("key " + std::to_string(machine.applied()), "value");
      const raft::Entry entry{
          .term = term, .index = machine.applied() + 1, .payload = raft::MakePayload(batch.encoded())};
      ASSERT_TRUE(machine.Apply(std::span(&entry, 1)).ok());
    }
  }
  // Feeds `bytes` to `to` in pieces, as a Raft checkpoint that was announced as `meta`.
  static Status Put(const std::string& bytes, CopysetStateMachine& to, const raft::CheckpointMeta& meta) {
    auto sink = to.ReceiveCheckpoint(meta);
    EXPECT_TRUE(sink.has_value());
    for (size_t at = 0; at < bytes.size(); at += 1000) {
      if (Status s = (*sink)->Append(std::string_view(bytes).substr(at, 1000)); !s.ok()) return s;
    }
    Status outcome(Code::kTimedOut);
    to.Restore(*std::move(sink), meta, [&](Status s) { outcome = s; });
    return outcome;
  }
  Status Send(CopysetStateMachine& from, CopysetStateMachine& to, const raft::CheckpointMeta& meta) {
    return Put(All(*OpenReader(from)), to, meta);
  }

  SimDisk simulated;
  Disk& disk = memory() ? static_cast<Disk&>(simulated) : Disk::Posix();
  std::string root;
  std::shared_ptr<kv::RocksMemory> rocks = kv::MakeRocksMemory(16 << 20);
  ManualLoop loop;
  Inline background;
};

TEST_P(StateMachineTest, InstallsCheckpoint) {
  auto one = Open("/one"), two = Open("/two");
  Fill(*one, 5, 3);
  raft::CheckpointMeta meta;
  one->TakeCheckpoint([&](Result<raft::CheckpointMeta> taken) { meta = *taken; });
  EXPECT_TRUE(Send(*one, *two, meta).ok());
  EXPECT_EQ(two->applied(), 5u);
  EXPECT_EQ(Dump(*two), Dump(*one));
  two.reset();
  EXPECT_EQ(Open("/two")->checkpoint(), meta);
}

TEST_P(StateMachineTest, KeepsStateWhenCheckpointDiffersFromAnnouncement) {
  auto one = Open("/one"), two = Open("/two");
  Fill(*one, 5, 3);
  Fill(*two, 3, 2);
  raft::CheckpointMeta meta;
  one->TakeCheckpoint([&](Result<raft::CheckpointMeta> taken) { meta = *taken; });
  raft::CheckpointMeta own;
  two->TakeCheckpoint([&](Result<raft::CheckpointMeta> taken) { own = *taken; });
  for (int wrong = 0; wrong < 3; ++wrong) {
    raft::CheckpointMeta announced = meta;
    if (wrong == 0) announced.index = 9;
    if (wrong == 1) announced.term = 4;
    if (wrong == 2) announced.members.voters.pop_back();
    EXPECT_EQ(Send(*one, *two, announced).code(), Code::kCorrupt);
    EXPECT_EQ(two->applied(), 3u);
    two.reset();
    two = Open("/two");
    EXPECT_EQ(two->checkpoint(), own);
  }
  EXPECT_TRUE(Send(*one, *two, meta).ok());
}

TEST_P(StateMachineTest, KeepsStateWhenCheckpointIsCorruptOrTruncated) {
  auto one = Open("/one"), two = Open("/two");
  Fill(*one, 500, 3);
  Fill(*two, 3, 2);
  const raft::CheckpointMeta meta = SaveCheckpoint(*one);
  const std::string bytes = All(*OpenReader(*one));
  for (size_t part = 0; part < 20; ++part) {
    std::string damaged = bytes;
    damaged[bytes.size() * part / 20] ^= 0x40;
    const Status s = Put(damaged, *two, meta);
    // Some bytes in RocksDB's files are unused. If one of those was flipped, the installed state must be
    // correct.
    if (s.ok()) {
      EXPECT_FALSE(memory()) << part;
      EXPECT_EQ(Dump(*two), Dump(*one)) << part;
      two = Open("/other" + std::to_string(part));
      Fill(*two, 3, 2);
      continue;
    }
    EXPECT_EQ(two->applied(), 3u);
  }
  EXPECT_FALSE(Put(bytes.substr(0, bytes.size() - 1), *two, meta).ok());
  EXPECT_TRUE(Put(bytes, *two, meta).ok());
  EXPECT_EQ(Dump(*two), Dump(*one));
}

// A crash leaves the last Raft checkpoint or a later state, from which the log is replayed.
TEST_P(StateMachineTest, RecoversAppliedIndexAfterCrash) {
  auto one = Open("/one");
  Fill(*one, 300, 3);
  const raft::CheckpointMeta meta = SaveCheckpoint(*one);
  EXPECT_EQ(meta.index, 300u);
  Fill(*one, 400, 4);
  const std::string before = Dump(*one);
  one.reset();
  one = Open("/one");
  EXPECT_GE(one->applied(), 300u);
  EXPECT_LE(one->applied(), 400u);
  EXPECT_EQ(one->checkpoint().index, one->applied());
  Fill(*one, 400, 4);
  EXPECT_EQ(Dump(*one), before);
}

TEST_P(StateMachineTest, OpenCheckpointIsStableAndCleanedUp) {
  auto one = Open("/one"), two = Open("/two");
  Fill(*one, 1000, 3);
  const raft::CheckpointMeta meta = SaveCheckpoint(*one);
  const std::string then = Dump(*one);
  auto reader = OpenReader(*one);
  EXPECT_EQ(reader->meta(), meta);
  Fill(*one, 3000, 3);
  // A later reader must get a state that is at least as new as the last Raft checkpoint.
  const raft::CheckpointMeta later = SaveCheckpoint(*one);
  auto other = OpenReader(*one);
  EXPECT_EQ(other->meta(), later);
  EXPECT_TRUE(Put(All(*reader, 777), *two, meta).ok());
  EXPECT_EQ(Dump(*two), then);
  EXPECT_TRUE(Put(All(*other), *two, later).ok());
  EXPECT_EQ(Dump(*two), Dump(*one));
  reader.reset();
  other.reset();
  if (memory()) return;
  EXPECT_EQ(Names(root + "/one"), (std::vector<std::string>{"db", "db-1"}));
  EXPECT_EQ(Names(root + "/two"), (std::vector<std::string>{"db", "db-3"}));
}

TEST_P(StateMachineTest, RejectsStateOfOtherEngine) {
  if (memory()) GTEST_SKIP() << "needs a real disk for both";
  auto one = Open("/one");
  Fill(*one, 5, 3);
  const raft::CheckpointMeta meta = SaveCheckpoint(*one);
  auto other = TryOpen("/other", MetaEngine::kMemory);
  ASSERT_TRUE(other.has_value());
  Fill(**other, 5, 3);
  EXPECT_EQ(SaveCheckpoint(**other), meta);
  EXPECT_EQ(Put(All(*OpenReader(*one)), **other, meta).code(), Code::kInvalid);
  EXPECT_EQ(Put(All(*OpenReader(**other)), *one, meta).code(), Code::kInvalid);
  one.reset();
  other->reset();
  EXPECT_EQ(TryOpen("/one", MetaEngine::kMemory).error().code(), Code::kInvalid);
  EXPECT_EQ(TryOpen("/other", MetaEngine::kRocksdb).error().code(), Code::kInvalid);
}

// A crash while creating or receiving a checkpoint leaves directories behind.
TEST_P(StateMachineTest, OpenRemovesLeftoverDirectories) {
  if (memory()) GTEST_SKIP() << "the memory engine leaves no directories";
  auto one = Open("/one");
  Fill(*one, 50, 3);
  const raft::CheckpointMeta meta = SaveCheckpoint(*one);
  one.reset();
  for (const char* left : {"/one/db-2", "/one/copy-1", "/one/copy-2.tmp"}) {
    std::filesystem::create_directories(root + left);
    ASSERT_TRUE(disk.WriteFileAtomically(root + left + "/000001.sst", "x").ok());
  }
  one = Open("/one");
  EXPECT_EQ(one->checkpoint(), meta);
  EXPECT_EQ(Names(root + "/one"), (std::vector<std::string>{"db", "db-1"}));
}

// The packaged RocksDB is not instrumented, so the thread sanitizer cannot see how it synchronizes.
#if defined(CURVEFS_TSAN)
const auto kEngines = testing::Values(MetaEngine::kMemory);
#else
const auto kEngines = testing::Values(MetaEngine::kMemory, MetaEngine::kRocksdb);
#endif
INSTANTIATE_TEST_SUITE_P(Engines, StateMachineTest, kEngines,
                         [](const auto& info) { return std::string(EngineName(info.param)); });

}  // namespace
}  // namespace curvefs::metaserver
