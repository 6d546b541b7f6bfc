// Tests the standalone copyset on a simulated disk: recovery, the order of data and metadata, deletion, and
// full disks.
#include "meta/copyset/standalone_store.h"

#include <gtest/gtest.h>

#include <random>

#include "common/base/crc32c.h"
#include "meta/model/ops/attributes.h"
#include "meta/model/ops/create.h"
#include "meta/model/ops/file_data.h"
#include "meta/model/ops/names.h"
#include "test/support/memory_object_store.h"
#include "test/support/rocks_disk.h"
#include "test/support/sim_disk.h"

namespace curvefs::metaserver {
namespace {

using meta::Txn;

class StandaloneStoreTest : public testing::TestWithParam<MetaEngine> {
 protected:
  StandaloneStoreTest() {
    EXPECT_TRUE(disk.MakeDir("/o").ok());
    EXPECT_TRUE(disk.SyncDir("/").ok());
    options.engine = GetParam();
    options.rocks.env = rocks_env.get();
    options.background = false;
    options.journal.segment_bytes = 128 << 10;
    format.fs = FsId(1);
    format.chunk_size = kChunkSize;
    format.block_size = kBlockSize;
    format.hash_seed = 7;
  }
  void Open() {
    c.reset();
    if (!remote) objects = store::MakeDirectoryStore(disk, "/o");
    auto opened = StandaloneStore::Open(disk, "/m", *objects, &format, options, loop);
    ASSERT_TRUE(opened) << opened.error().ToString();
    c = *std::move(opened);
  }
  void Close() {
    c.reset();
    if (!remote) objects.reset();
  }
  Result<meta::Inode> MakeFile(std::string_view name) {
    return c->Mutate([&](Txn& t) {
      return meta::Create(t, {.parent = kRootInode, .name = name, .mode = S_IFREG | 0644});
    });
  }
  // Stores `bytes` as an object and appends the extent that references it.
  Status WriteObject(InodeId inode, uint64_t offset, const std::string& bytes) {
    ASSIGN_OR_RETURN(ObjectId object_id,
                     c->Mutate([](Txn& t) { return t.AllocateObjectIds(PartitionId(0), 1); }));
    meta::ChunkRecord r{.offset = offset,
                        .len = bytes.size(),
                        .object_id = object_id,
                        .object_inode = inode,
                        .object_size = bytes.size()};
    ASSIGN_OR_RETURN(r.digest, objects->Put({object_id, 0, 0, FsId(1), inode}, {BufferSlice::CopyOf(bytes)}));
    auto reply = c->Mutate([&](Txn& t) { return meta::AppendChunks(t, {.inode = inode, .records = {r}}); });
    return StatusOnly(reply);
  }
  Result<std::string> ReadObject(InodeId inode) {
    auto records =
        c->Read([&](const meta::Reader& r) { return meta::RecordsInRange(r, inode, 0, kMaxFileSize); });
    if (!records) return Fail(records.error());
    std::string out;
    for (const auto& r : *records) {
      std::string piece(r.len, '\0');
      RETURN_IF_ERROR(objects->Read({r.object_id, r.block, r.compaction, FsId(1), r.object_inode}, r.digest,
                                    r.object_offset, piece.data(), r.len));
      out += piece;
    }
    return out;
  }
  uint64_t CountObjects() {
    uint64_t n = 0;
    EXPECT_TRUE(objects->List(ObjectId(0), [&](const store::ObjectName&) { return ++n; }).ok());
    return n;
  }
  bool Exists(std::string_view name) {
    return c->Read([&](const meta::Reader& r) { return meta::Lookup(r, kRootInode, name); }).has_value();
  }

  // Each simulated crash of RocksDB takes about 100 ms, so it gets fewer seeds.
  static uint64_t Seeds() { return GetParam() == MetaEngine::kRocksdb ? 15 : 60; }

  test::SimDisk disk;
  std::unique_ptr<rocksdb::Env> rocks_env = test::MakeRocksEnv(disk);
  ManualLoop loop;
  StandaloneStoreOptions options;
  meta::SuperBlock format;
  bool remote = false;  // The objects are in a store that disk crashes do not affect.
  std::unique_ptr<store::ObjectStore> objects;
  std::unique_ptr<StandaloneStore> c;
};

#ifdef CURVEFS_TSAN
// The packaged RocksDB is not instrumented, so the sanitizer cannot see how it synchronizes.
const auto kEngines = testing::Values(MetaEngine::kMemory);
#else
const auto kEngines = testing::Values(MetaEngine::kMemory, MetaEngine::kRocksdb);
#endif
INSTANTIATE_TEST_SUITE_P(Engines, StandaloneStoreTest, kEngines, [](const auto& engine) {
  return engine.param == MetaEngine::kRocksdb ? "Rocksdb" : "Memory";
});

TEST_P(StandaloneStoreTest, CrashKeepsAPrefixThatIncludesSyncedMutations) {
  for (uint64_t seed = 1; seed <= Seeds(); ++seed) {
    disk.Crash(seed, test::SimDisk::Keep::kNothing);
    Close();
    std::string name = "s" + std::to_string(seed) + "_";
    Open();
    std::mt19937_64 rng(seed);
    int made = 0, synced = 0;
    for (int i = 0; i < 40; ++i) {
      ASSERT_TRUE(MakeFile(name + std::to_string(made++)));
      if (rng() % 8 == 0) {
        ASSERT_TRUE(c->Sync().ok());
        synced = made;
      }
      if (rng() % 30 == 0) {
        ASSERT_TRUE(c->CheckpointNow().ok());
      }
    }
    disk.Crash(seed);
    Close();
    Open();
    int present = 0;
    while (present < made && Exists(name + std::to_string(present))) ++present;
    EXPECT_GE(present, synced) << "seed " << seed;
    for (int i = present; i < made; ++i)
      EXPECT_FALSE(Exists(name + std::to_string(i))) << "not a prefix, seed " << seed;
    if (HasFailure()) return;
  }
}

TEST_P(StandaloneStoreTest, NoRecordSurvivesWithoutItsObject) {
  for (uint64_t seed = 1; seed <= Seeds(); ++seed) {
    Open();
    std::mt19937_64 rng(seed);
    std::map<std::string, std::string> written, synced;
    for (int i = 0; i < 20; ++i) {
      std::string name = std::to_string(seed) + "-" + std::to_string(i),
                  bytes(1 + rng() % 20000, static_cast<char>('a' + i));
      auto f = MakeFile(name);
      ASSERT_TRUE(f);
      ASSERT_TRUE(WriteObject(f->id, 0, bytes).ok());
      written[name] = bytes;
      if (rng() % 6 == 0) {
        ASSERT_TRUE(c->Sync().ok());
        synced = written;
      }
    }
    disk.Crash(seed);
    Open();
    for (const auto& [name, bytes] : written) {
      auto f = c->Read([&](const meta::Reader& r) { return meta::Lookup(r, kRootInode, name); });
      ASSERT_TRUE(f || !synced.contains(name)) << name;
      if (!f) continue;
      auto content = ReadObject(f->id);
      ASSERT_TRUE(content) << "seed " << seed << ": " << content.error().ToString();
      EXPECT_TRUE(*content == bytes || (content->empty() && !synced.contains(name))) << name;
    }
    // No unreferenced object remains.
    uint64_t records = 0;
    ASSERT_TRUE(c->store()
                    .Scan("", "",
                          [&](std::string_view key, std::string_view) {
                            meta::ParsedKey k;
                            return records += meta::ParseKey(key, &k) && k.kind == meta::KeyKind::kChunk,
                                   true;
                          })
                    .ok());
    EXPECT_EQ(CountObjects(), records) << "seed " << seed;
    if (HasFailure()) return;
  }
}

// The data store is unreachable for one or two mounts after the crash.
TEST_P(StandaloneStoreTest, SweepRunsOnceDataStoreIsReachable) {
  remote = true;
  objects = store::MakeMemoryObjectStore();
  bool reachable = true;
  options.store_reachable = [&] { return reachable; };
  for (uint64_t seed = 1; seed <= 8; ++seed) {
    const std::string name = std::to_string(seed);
    reachable = true;
    Open();
    const uint64_t before = CountObjects();
    auto f = MakeFile(name);
    ASSERT_TRUE(WriteObject(f->id, 0, "kept").ok());
    ASSERT_TRUE(c->Sync().ok());
    // Store objects whose id allocation is lost with the unsynced end of the journal.
    auto lost = c->Mutate([](Txn& t) { return t.AllocateObjectIds(PartitionId(0), 10); });
    for (uint64_t i = 0; i < 10; i += 3) {
      const store::ObjectName stray{ObjectId(lost->value + i), 0, 0, FsId(1), f->id};
      ASSERT_TRUE(objects->Put(stray, {BufferSlice::CopyOf("stray")}));
      ASSERT_TRUE(objects->Sync(std::span(&stray, 1)).ok());
    }
    disk.Crash(seed, test::SimDisk::Keep::kNothing);
    reachable = false;
    Open();
    ASSERT_TRUE(c->Mutate([&](Txn& t) { return t.AllocateObjectIds(PartitionId(0), 1); })->value >
                lost->value + 10);
    ASSERT_TRUE(WriteObject(f->id, 4, "and new").ok());
    ASSERT_TRUE(c->DrainDeletions().ok());
    if (seed % 2 == 0) {
      ASSERT_TRUE(c->Sync().ok());
      disk.Crash(seed, test::SimDisk::Keep::kNothing);
      Open();
    }
    EXPECT_EQ(CountObjects(), before + 2 + 4) << "the sweep has not run yet";
    if (seed % 4 < 2) {
      reachable = true;
      ASSERT_TRUE(c->DrainDeletions().ok());
    } else {
      ASSERT_TRUE(c->Sync().ok());
      disk.Crash(seed, test::SimDisk::Keep::kNothing);
      reachable = true;
      Open();
    }
    EXPECT_EQ(CountObjects(), before + 2) << "seed " << seed;
    EXPECT_EQ(*ReadObject(f->id), "keptand new");
    if (HasFailure()) return;
  }
}

TEST_P(StandaloneStoreTest, SweepWaitsForLateUploadsOfKilledProcess) {
  remote = true;
  objects = store::MakeMemoryObjectStore();
  Open();
  ASSERT_TRUE(c->Sync().ok());
  const ObjectId lost = *c->Mutate([](Txn& t) { return t.AllocateObjectIds(PartitionId(0), 10); });
  for (const bool ends_before : {false, true}) {
    SCOPED_TRACE(ends_before);
    disk.Crash(1, test::SimDisk::Keep::kNothing);
    options.late_puts = true;
    Open();
    const ObjectId fresh = *c->Mutate([](Txn& t) { return t.AllocateObjectIds(PartitionId(0), 1); });
    EXPECT_GT(fresh.value, lost.value + 1000);
    ASSERT_TRUE(objects->Put({lost, 0, 0, FsId(1), InodeId(9)}, {BufferSlice::CopyOf("late")}));
    ASSERT_TRUE(c->DrainDeletions().ok());
    EXPECT_EQ(CountObjects(), 1u) << "the sweep must wait for late uploads";
    if (ends_before) {
      ASSERT_TRUE(c->Shutdown().ok());
      options.late_puts = false;
      Open();
    } else {
      loop.Advance(std::chrono::hours(1));
      ASSERT_TRUE(c->DrainDeletions().ok());
    }
    EXPECT_EQ(CountObjects(), 0u);
    EXPECT_TRUE(c->swept());
  }
}

TEST_P(StandaloneStoreTest, DeletedFilesFreeTheirObjectsOnceTheDeletionIsDurable) {
  Open();
  auto f = MakeFile("f");
  ASSERT_TRUE(WriteObject(f->id, 0, "content").ok());
  ASSERT_TRUE(c->Sync().ok());
  ASSERT_TRUE(c->Mutate([&](Txn& t) { return meta::Unlink(t, kRootInode, "f"); }));
  c->ReleaseOrphan(f->id);
  EXPECT_EQ(CountObjects(), 1u);  // The unlink is not durable, so a crash brings the file back.
  disk.Crash(1, test::SimDisk::Keep::kNothing);
  Open();
  EXPECT_EQ(*ReadObject(f->id), "content");
  ASSERT_TRUE(c->Mutate([&](Txn& t) { return meta::Unlink(t, kRootInode, "f"); }));
  c->ReleaseOrphan(f->id);
  ASSERT_TRUE(c->DrainDeletions().ok());
  EXPECT_EQ(CountObjects(), 0u);
}

TEST_P(StandaloneStoreTest, OrphansArePurgedAtNextOpen) {
  Open();
  auto f = MakeFile("f");
  ASSERT_TRUE(WriteObject(f->id, 0, "content").ok());
  ASSERT_TRUE(c->Mutate([&](Txn& t) { return meta::Unlink(t, kRootInode, "f"); }));
  ASSERT_TRUE(c->Sync().ok());  // The file is still open when the power fails.
  disk.Crash(1);
  Open();
  ASSERT_TRUE(c->DrainDeletions().ok());
  EXPECT_FALSE(c->Read([&](const meta::Reader& r) { return r.GetInode(f->id); }));
  EXPECT_EQ(CountObjects(), 0u);
}

TEST_P(StandaloneStoreTest, RecoversFromFullDiskWithoutLoss) {
  options.journal.segment_bytes = 64 << 10;
  options.journal.max_buffer_bytes = 128 << 10;
  Open();
  ASSERT_TRUE(MakeFile("before"));
  ASSERT_TRUE(c->Sync().ok());
  disk.SetCapacity(disk.used_bytes());
  int made = 0;
  Status full;
  while (made < 100'000) {
    auto f = MakeFile("f" + std::to_string(made));
    if (!f) {
      full = f.error();
      break;
    }
    ++made;
  }
  EXPECT_EQ(full.code(), Code::kNoSpace);
  EXPECT_FALSE(c->Sync().ok());
  EXPECT_TRUE(Exists("f0"));
  disk.SetCapacity(~uint64_t{0});
  ASSERT_TRUE(c->Sync().ok());
  ASSERT_TRUE(MakeFile("after"));
  ASSERT_TRUE(c->Sync().ok());
  disk.Crash(3, test::SimDisk::Keep::kNothing);
  Open();
  EXPECT_TRUE(Exists("after"));
  for (int i = 0; i < made; ++i) ASSERT_TRUE(Exists("f" + std::to_string(i))) << i;
}

// The journal has space but the checkpoint does not. A journaled mutation must never be reported as failed.
TEST_P(StandaloneStoreTest, FailedCheckpointSucceedsLater) {
  Open();
  ASSERT_TRUE(MakeFile("before"));
  ASSERT_TRUE(c->Sync().ok());
  disk.SetCapacity(disk.used_bytes());
  EXPECT_FALSE(c->CheckpointNow().ok());
  auto meanwhile = MakeFile("meanwhile");
  if (!meanwhile) {
    EXPECT_EQ(meanwhile.error().code(), Code::kNoSpace);
  }
  disk.SetCapacity(~uint64_t{0});
  const Status written = c->CheckpointNow();
  EXPECT_TRUE(written.ok()) << written.ToString();
  ASSERT_TRUE(MakeFile("after"));
  ASSERT_TRUE(c->Sync().ok());
  disk.Crash(3, test::SimDisk::Keep::kNothing);
  Open();
  EXPECT_TRUE(Exists("before") && Exists("after"));
  EXPECT_EQ(Exists("meanwhile"), meanwhile.has_value());
}

TEST_P(StandaloneStoreTest, InodeIdsAreNotReused) {
  Open();
  auto f = MakeFile("f");
  ASSERT_TRUE(c->Sync().ok());
  ASSERT_TRUE(c->Mutate([&](Txn& t) { return meta::Unlink(t, kRootInode, "f"); }));
  c->ReleaseOrphan(f->id);
  ASSERT_TRUE(c->Shutdown().ok());
  Open();
  EXPECT_GT(MakeFile("g")->id, f->id);
}

TEST_P(StandaloneStoreTest, SecondOpenFailsWithBusy) {
  Open();
  auto second = StandaloneStore::Open(disk, "/m", *objects, &format, options, loop);
  ASSERT_FALSE(second);
  EXPECT_EQ(second.error().code(), Code::kBusy);
}

TEST_P(StandaloneStoreTest, ReadOnlyChangesNothing) {
  Open();
  ASSERT_TRUE(MakeFile("f"));
  ASSERT_TRUE(MakeFile("gone"));
  ASSERT_TRUE(c->Shutdown().ok());
  Open();
  ASSERT_TRUE(MakeFile("later"));  // It exists only in the journal.
  ASSERT_TRUE(c->Mutate([&](Txn& t) { return meta::Unlink(t, kRootInode, "gone"); }));
  ASSERT_TRUE(c->Sync().ok());
  Close();
  const auto before = disk.Files();
  options.read_only = true;
  Open();
  EXPECT_TRUE(Exists("f"));
  EXPECT_TRUE(Exists("later"));
  EXPECT_FALSE(Exists("gone"));
  std::set<std::string> listed;
  const Status s = c->Read([&](const meta::Reader& r) {
    return meta::ListDirectory(r, kRootInode, 0, [&](const meta::ListedEntry& entry) {
      return listed.insert(std::string(entry.name)).second;
    });
  });
  EXPECT_TRUE(s.ok()) << s.ToString();
  EXPECT_EQ(listed, (std::set<std::string>{"f", "later"}));
  EXPECT_EQ(MakeFile("g").error().code(), Code::kReadOnly);
  Close();
  EXPECT_TRUE(disk.Files() == before);
}

}  // namespace
}  // namespace curvefs::metaserver
