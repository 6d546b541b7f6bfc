// Tests of packs, the objects that small files share.
#include <gtest/gtest.h>

#include <algorithm>
#include <future>
#include <map>
#include <numeric>
#include <random>
#include <set>
#include <string>
#include <thread>

#include "client/data/data_cache.h"
#include "test/support/eventually.h"
#include "test/support/fake_chunk_index.h"
#include "test/support/fault_object_store.h"
#include "test/support/memory_object_store.h"

namespace curvefs::data {
namespace {

class PackTest : public testing::Test {
 protected:
  PackTest() : memory_(store::MakeMemoryObjectStore()), objects_(*memory_, 1), index_(objects_) {
    options_.flush_age = std::chrono::hours(1);
  }
  void Start() { cache_ = std::make_unique<DataCache>(index_, objects_, options_); }

  void Write(uint64_t file, size_t n) {
    index_.Create(InodeId(file));
    std::string bytes(n, '\0');
    for (size_t i = 0; i < n; ++i) bytes[i] = static_cast<char>(file * 31 + i * 7 + i / 1000);
    ASSERT_TRUE(cache_->Write(InodeId(file), 0, BufferSlice::CopyOf(bytes)).ok());
    expected_[file] = std::move(bytes);
  }
  void StoreInTens(uint64_t files, size_t n) {
    for (uint64_t file = 1; file <= files; ++file) {
      Write(file, n);
      ASSERT_TRUE(file % 10 != 0 || cache_->FlushAll().ok());
    }
  }
  void ExpectAllReadable() {
    cache_->read_cache().Clear();
    for (const auto& [file, bytes] : expected_) {
      auto list = cache_->Read(InodeId(file), 0, bytes.size(), bytes.size(), nullptr);
      ASSERT_TRUE(list.has_value()) << list.error().ToString();
      std::string got(TotalSize(*list), '\0');
      CopyOut(*list, got.data());
      EXPECT_TRUE(got == bytes) << "file " << file;
    }
  }
  uint64_t StoredObjects() {
    uint64_t n = 0;
    EXPECT_TRUE(memory_->List(ObjectId(0), [&](const auto&) { return ++n, true; }).ok());
    return n;
  }

  std::unique_ptr<store::ObjectStore> memory_;
  test::FaultObjectStore objects_;
  test::FakeChunkIndex index_;
  DataOptions options_;
  std::unique_ptr<DataCache> cache_;
  std::map<uint64_t, std::string> expected_;
};

TEST_F(PackTest, ManySmallFilesNeedFewObjectsAndCommits) {
  options_.inline_max = 0;
  Start();
  for (uint64_t file = 1; file <= 3000; ++file) Write(file, 4096);
  ASSERT_TRUE(cache_->FlushAll().ok());
  EXPECT_EQ(cache_->dirty_bytes(), 0u);
  EXPECT_LE(StoredObjects(), 4u) << "12 MB";
  EXPECT_LE(index_.append_calls(), 4u);
  ExpectAllReadable();
  for (uint64_t file = 1; file <= 3000; ++file) index_.Remove(InodeId(file));
  EXPECT_EQ(StoredObjects(), 0u) << "a pack is freed with its last file";
}

// Without this, each wave of uploads waits for the slowest one of the previous wave.
TEST_F(PackTest, NextBlocksAreUploadedWhileEarlierOnesAreInFlight) {
  constexpr size_t kBlock = 256 << 10;
  options_.high_latency_store = true;
  options_.put_threads = 8;
  options_.layout.block_size = kBlock;
  for (const uint64_t file :
       {1, 2, 3}) {  // The uploads succeed, fail, or are too slow to be committed together.
    if (file == 3) options_.max_commit_delay = {};
    Start();
    objects_.SetFaults({.put_fails = file == 2 ? 0.5 : 0});
    objects_.HoldPuts(true);
    Write(file, kBlock);
    for (uint32_t block = 1; block <= 4; ++block) {
      objects_.AwaitBlockedPuts(block);
      const std::string bytes(kBlock, static_cast<char>(block));
      ASSERT_TRUE(cache_->Write(InodeId(file), block * kBlock, BufferSlice::CopyOf(bytes)).ok());
      expected_[file] += bytes;
    }
    objects_.HoldPuts(false);
    (void)cache_->FlushAll();
    objects_.SetFaults({});
    while (!cache_->FlushAll().ok()) std::this_thread::yield();
  }
  Start();
  ExpectAllReadable();
}

TEST_F(PackTest, FileOverQuotaDoesNotBlockOthers) {
  Start();
  for (uint64_t file = 1; file <= 30; ++file) Write(file, 100'000);
  index_.SetOverQuota(InodeId(7));
  EXPECT_EQ(cache_->FlushAll().code(), Code::kQuotaExceeded);
  for (uint64_t file = 1; file <= 30; ++file) {
    EXPECT_EQ(cache_->IsDirty(InodeId(file)), file == 7) << file;
    EXPECT_EQ(cache_->Write(InodeId(file), 0, BufferSlice::CopyOf(expected_[file].substr(0, 1))).ok(),
              file != 7);
  }
  index_.SetOverQuota(InodeId(0));
  EXPECT_TRUE(cache_->FlushAll().ok());
  ExpectAllReadable();
}

TEST_F(PackTest, BackgroundFlushCreatesPacks) {
  options_.flush_age = std::chrono::milliseconds(400);
  Start();
  for (uint64_t file = 1; file <= 60; ++file) Write(file, 100'000);
  while (cache_->dirty_bytes() > 0) std::this_thread::yield();
  EXPECT_LE(StoredObjects(), 30u);
  ExpectAllReadable();
}

TEST_F(PackTest, InlineAndLargeFilesAreNotPacked) {
  Start();
  Write(1, 100);
  Write(2, 100'000);
  Write(3, 3 << 20);
  Write(4, 50'000);
  Write(5, 4096);
  ASSERT_TRUE(cache_->FlushAll().ok());
  EXPECT_EQ(StoredObjects(), 2u) << "files 2 and 4 in one, file 3 in the other";
  EXPECT_TRUE(index_.All(InodeId(1)).at(0).is_inline());
  EXPECT_TRUE(index_.All(InodeId(5)).at(0).is_inline());
  EXPECT_EQ(index_.All(InodeId(2)).at(0).object_id, index_.All(InodeId(4)).at(0).object_id);
  ExpectAllReadable();
}

TEST_F(PackTest, FailedPutLeavesAllFilesDirty) {
  options_.staged_max = 0;
  Start();
  for (uint64_t file = 1; file <= 10; ++file) Write(file, 20'000);
  objects_.SetFaults({.put_fails = 1});
  EXPECT_EQ(cache_->FlushAll().code(), Code::kIo);
  ExpectAllReadable();
  EXPECT_GT(cache_->dirty_bytes(), 0u);
  objects_.SetFaults({});
  EXPECT_TRUE(cache_->FlushAll().ok());
  EXPECT_EQ(cache_->dirty_bytes(), 0u);
  ExpectAllReadable();
}

TEST_F(PackTest, FailedCommitDeletesThePack) {
  Start();
  for (uint64_t file = 1; file <= 10; ++file) Write(file, 20'000);
  index_.FailAppends(1000, Code::kUnavailable);
  EXPECT_EQ(cache_->FlushAll().code(), Code::kUnavailable);
  EXPECT_EQ(StoredObjects(), 0u);
  index_.FailAppends(0, Code::kOk);
  EXPECT_TRUE(cache_->FlushAll().ok());
  EXPECT_LE(StoredObjects(), 2u);
  ExpectAllReadable();
}

TEST_F(PackTest, DeletedFilesDoNotAffectOthersInPack) {
  Start();
  for (uint64_t file = 1; file <= 4; ++file) Write(file, 20'000);
  index_.Remove(InodeId(1));  // The pack is named after this file.
  index_.Remove(InodeId(3));
  ASSERT_TRUE(cache_->FlushAll().ok());
  expected_.erase(1);
  expected_.erase(3);
  EXPECT_EQ(StoredObjects(), 1u);
  ExpectAllReadable();
  for (uint64_t file : {5, 6}) Write(file, 20'000);
  for (uint64_t file : {5, 6}) index_.Remove(InodeId(file));
  ASSERT_TRUE(cache_->FlushAll().ok());
  EXPECT_EQ(StoredObjects(), 1u) << "the second pack is unreferenced and must be deleted";
  EXPECT_EQ(cache_->dirty_bytes(), 0u);
}

TEST_F(PackTest, StagedFilesMoveToOnePack) {
  options_.idle = std::chrono::milliseconds(500);
  Start();
  auto inline_files = [&] {
    return std::ranges::count_if(expected_, [&](const auto& e) {
      return std::ranges::any_of(index_.All(InodeId(e.first)), &meta::ChunkRecord::is_inline);
    });
  };
  for (uint64_t file = 1; file <= 30; ++file) {
    Write(file, 100'000);
    ASSERT_TRUE(cache_->Flush(InodeId(file), true).ok());
  }
  while (inline_files() > 0) std::this_thread::yield();
  EXPECT_LE(StoredObjects(), 5u);
  ExpectAllReadable();
}

TEST_F(PackTest, StagedDataMovesEarlyWhenOverLimit) {
  options_.idle = std::chrono::hours(1);
  options_.staged_total = 1 << 20;
  Start();
  for (uint64_t file = 1; file <= 50; ++file) {
    Write(file, 100'000);
    ASSERT_TRUE(cache_->Flush(InodeId(file), true).ok());
  }
  auto staged = [&] {
    uint64_t bytes = 0;
    for (const auto& [file, content] : expected_) {
      for (const auto& r : index_.All(InodeId(file))) bytes += r.inline_data.size();
    }
    return bytes;
  };
  while (staged() > options_.staged_total) std::this_thread::yield();
  EXPECT_GT(staged(), 0u) << "the most recent files stay staged";
  ExpectAllReadable();
}

TEST_F(PackTest, StagedDataIsBoundedDuringOutage) {
  options_.staged_total = 1 << 20;
  Start();
  objects_.SetFaults({.put_fails = 1});
  uint64_t staged = 0;
  for (uint64_t file = 1; file <= 100; ++file) {
    Write(file, 100'000);
    if (cache_->Flush(InodeId(file), true).ok()) staged += 100'000;
  }
  EXPECT_GT(staged, options_.staged_total);
  EXPECT_LE(staged, 2 * options_.staged_total);
  objects_.SetFaults({});
  EXPECT_TRUE(test::Eventually([&] { return cache_->counters().compactions.load() > 0; }));
  ASSERT_TRUE(cache_->FlushAll().ok());
  ExpectAllReadable();
}

// Each attempt would wait for the store's timeout.
TEST_F(PackTest, UnreachableStoreIsNotTriedForEachFile) {
  options_.flush_threads = 1;
  Start();
  for (uint64_t file = 1; file <= 300; ++file) Write(file, 8000);
  Write(301, 500'000);
  objects_.SetFaults({.put_fails = 1});
  EXPECT_EQ(cache_->FlushAll().code(), Code::kIo);
  EXPECT_LT(objects_.puts_by_this_thread(), 10u);  // The flush thread retries in the background.
  for (uint64_t file = 1; file <= 301; ++file) EXPECT_EQ(cache_->IsDirty(InodeId(file)), file == 301) << file;
  ExpectAllReadable();
}

TEST_F(PackTest, FailedMoveOfStagedDataIsRetried) {
  options_.idle = std::chrono::milliseconds(20);
  Start();
  objects_.SetFaults({.put_fails = 1});
  for (uint64_t file = 1; file <= 5; ++file) {
    Write(file, 20'000);
    ASSERT_TRUE(cache_->Flush(InodeId(file), true).ok());
  }
  while (objects_.puts() == 0) std::this_thread::yield();
  objects_.SetFaults({});
  auto any_inline = [&] {
    return std::ranges::any_of(
        expected_, [&](const auto& e) { return index_.All(InodeId(e.first)).front().is_inline(); });
  };
  while (any_inline()) std::this_thread::yield();
  ExpectAllReadable();
}

TEST_F(PackTest, WritesDuringMoveOfStagedDataSurvive) {
  options_.idle = std::chrono::milliseconds(1);
  Start();
  objects_.HoldPuts(true);
  for (uint64_t file = 1; file <= 3; ++file) {
    Write(file, 20'000);
    ASSERT_TRUE(cache_->Flush(InodeId(file), true).ok());
  }
  objects_.AwaitBlockedPuts(1);
  ASSERT_TRUE(index_.Truncate(InodeId(1), 100).ok());
  expected_[1].resize(100);
  for (uint64_t file = 1; file <= 3; ++file) {
    ASSERT_TRUE(cache_->Write(InodeId(file), 10, BufferSlice::CopyOf("newer")).ok());
    expected_[file].replace(10, 5, "newer");
    ASSERT_TRUE(cache_->Flush(InodeId(file), true).ok());
  }
  objects_.HoldPuts(false);
  ExpectAllReadable();
  index_.Remove(InodeId(2));
  expected_.erase(2);
  ASSERT_TRUE(cache_->FlushAll().ok());
  ExpectAllReadable();
}

TEST_F(PackTest, ReadOfSecondFileFetchesWholePack) {
  options_.high_latency_store = true;
  Start();
  for (uint64_t file = 1; file <= 30; ++file) Write(file, 100'000);
  ASSERT_TRUE(cache_->FlushAll().ok());
  ASSERT_EQ(StoredObjects(), 1u);
  const uint64_t before = objects_.reads();
  ExpectAllReadable();
  EXPECT_EQ(objects_.reads() - before, 2u);
}

TEST_F(PackTest, ShuffledReadsFetchEachFileSeparatelyAndOnce) {
  options_.high_latency_store = true;
  Start();
  ASSERT_NO_FATAL_FAILURE(StoreInTens(40, 100'000));
  for (const uint64_t file : {3, 25, 12, 38, 7, 21}) {
    ReadStream stream;
    std::string got(100'000, '\0');
    for (size_t at = 0; at < got.size(); at += 20'000)
      CopyOut(cache_->Read(InodeId(file), at, 20'000, got.size(), &stream).value(), got.data() + at);
    EXPECT_TRUE(got == expected_[file]);
  }
  EXPECT_EQ(objects_.reads(), 6u);
  EXPECT_EQ(objects_.read_bytes(), 600'000u);
}

TEST_F(PackTest, ReaderOfAQuarterOfTheFilesFetchesLittleElse) {
  constexpr uint64_t kFiles = 1'000, kBytes = 100'000;
  options_.high_latency_store = true;
  options_.layout.block_size = 1 << 20;
  Start();
  ASSERT_NO_FATAL_FAILURE(StoreInTens(kFiles, kBytes));
  std::vector<uint64_t> files(kFiles);
  std::iota(files.begin(), files.end(), 1);
  const auto read_every = [&](size_t step) {
    for (size_t i = 0; i < kFiles; i += step)
      ASSERT_TRUE(cache_->Read(InodeId(files[i]), 0, kBytes, kBytes, nullptr));
  };
  for (const bool shuffled : {false, true}) {
    Start();
    if (shuffled) std::ranges::shuffle(files, std::mt19937(1));
    const uint64_t before = objects_.read_bytes();
    read_every(4);
    EXPECT_LT(objects_.read_bytes() - before, kFiles / 4 * kBytes * 13 / 10) << shuffled;
  }
  std::ranges::sort(files);
  const uint64_t before = objects_.reads();
  read_every(1);
  EXPECT_LT(objects_.reads() - before, kFiles / 4) << "reading in order must fetch whole packs again";
}

TEST_F(PackTest, ReadsInCreationOrderPrefetchNextPacks) {
  options_.high_latency_store = true;
  Start();
  ASSERT_NO_FATAL_FAILURE(StoreInTens(100, 20'000));
  ASSERT_EQ(StoredObjects(), 10u);
  auto read = [&](uint64_t file) { ASSERT_TRUE(cache_->Read(InodeId(file), 0, 20'000, 20'000, nullptr)); };
  auto cached = [&] { return cache_->read_cache().bytes() / 200'000; };
  for (uint64_t file = 80; file > 60; --file) read(file);
  for (uint64_t file = 1; file <= 12; ++file) read(file);
  while (cached() < 8) std::this_thread::yield();
  const uint64_t before = objects_.reads();
  for (const uint64_t file : {55, 25, 45, 35}) read(file);
  EXPECT_EQ(objects_.reads(), before);
  EXPECT_EQ(cached(), 8u) << "reading backward must not prefetch";
}

TEST_F(PackTest, UnderusedPacksAreRepacked) {
  options_.inline_max = 0;
  Start();
  for (uint64_t file = 1; file <= 2000; ++file) Write(file, 4096);
  ASSERT_TRUE(cache_->FlushAll().ok());
  auto bytes_stored = [&] {
    uint64_t n = 0;
    EXPECT_TRUE(
        memory_->List(ObjectId(0), [&](const auto& name) { return n += memory_->Size(name).value(), true; })
            .ok());
    return n;
  };
  EXPECT_GE(bytes_stored(), 2000u * 4096);
  for (uint64_t file = 1; file <= 2000; ++file) {
    if (file % 10 == 0) continue;
    index_.Remove(InodeId(file));
    expected_.erase(file);
  }
  EXPECT_GE(bytes_stored(), 2000u * 4096) << "each object still has users";
  ASSERT_TRUE(cache_->Repack().ok());
  EXPECT_EQ(bytes_stored(), 200u * 4096);
  EXPECT_EQ(StoredObjects(), 1u);
  ExpectAllReadable();
  ASSERT_TRUE(cache_->Repack().ok());
  EXPECT_EQ(StoredObjects(), 1u) << "nothing left to do";
}

TEST_F(PackTest, NewPackSurvivesLostCommitReply) {
  Start();
  for (uint64_t file = 1; file <= 20; ++file) Write(file, 20'000);
  ASSERT_TRUE(cache_->FlushAll().ok());
  for (uint64_t file = 5; file <= 20; ++file) {
    index_.Remove(InodeId(file));
    expected_.erase(file);
  }
  index_.LoseReplies(Code::kIo);
  EXPECT_EQ(cache_->Repack().code(), Code::kIo);
  index_.LoseReplies(Code::kOk);
  cache_->read_cache().Clear();
  ExpectAllReadable();
}

// The index must account for mutations between the read of the old records and their replacement.
TEST_F(PackTest, MutationsDuringRepackSurvive) {
  Start();
  for (uint64_t file = 1; file <= 20; ++file) Write(file, 20'000);
  ASSERT_TRUE(cache_->FlushAll().ok());
  for (uint64_t file = 5; file <= 20; ++file) {
    index_.Remove(InodeId(file));
    expected_.erase(file);
  }
  objects_.HoldPuts(true);
  std::thread repacker([&] { EXPECT_TRUE(cache_->Repack().ok()); });
  objects_.AwaitBlockedPuts(1);  // The old records have been read.
  index_.Remove(InodeId(1));
  expected_.erase(1);
  ASSERT_TRUE(index_.Truncate(InodeId(2), 100).ok());
  expected_[2].resize(100);
  ASSERT_TRUE(index_.Punch(InodeId(3), 10, 1000).ok());
  expected_[3].replace(10, 1000, 1000, '\0');
  objects_.HoldPuts(false);
  repacker.join();
  ExpectAllReadable();
  EXPECT_EQ(StoredObjects(), 1u) << "the remaining data of the changed files must move too";
}

// Otherwise an unmount between the upload and its commit would leak the new pack.
TEST_F(PackTest, FinishCompactionWaitsForBackgroundRepack) {
  Start();
  for (uint64_t file = 1; file <= 20; ++file) Write(file, 20'000);
  ASSERT_TRUE(cache_->FlushAll().ok());
  for (uint64_t file = 5; file <= 20; ++file) index_.Remove(InodeId(file));
  const ObjectId old_pack = index_.All(InodeId(1)).at(0).object_id;
  objects_.HoldPuts(true);
  options_.idle = std::chrono::milliseconds(1);
  Start();
  objects_.AwaitBlockedPuts(1);
  auto finished = std::async(std::launch::async, [&] { cache_->FinishCompaction(std::chrono::minutes(1)); });
  EXPECT_EQ(finished.wait_for(std::chrono::milliseconds(50)), std::future_status::timeout);
  objects_.HoldPuts(false);
  finished.get();
  EXPECT_NE(index_.All(InodeId(1)).at(0).object_id, old_pack);
}

TEST_F(PackTest, DeferredFilesNeverSharePackWithOthers) {
  index_.SetDeferred({InodeId(1), InodeId(3), InodeId(5)});
  Start();
  for (uint64_t file = 1; file <= 6; ++file) Write(file, 100'000);
  ASSERT_TRUE(cache_->FlushAll().ok());
  std::set<ObjectId> deferred;
  for (const uint64_t file : {1, 3, 5}) deferred.insert(index_.All(InodeId(file)).at(0).object_id);
  EXPECT_EQ(deferred.size(), 1u);
  for (const uint64_t file : {2, 4, 6})
    EXPECT_FALSE(deferred.contains(index_.All(InodeId(file)).at(0).object_id)) << file;
  ExpectAllReadable();
}

class FlushFilesTest : public PackTest {
 protected:
  // Flushes the files from 1 to `count`, and returns those that were not stored.
  std::vector<InodeId> FlushFirst(uint64_t count, bool urgent) {
    std::vector<InodeId> files;
    for (uint64_t file = 1; file <= count; ++file) files.emplace_back(file);
    return cache_->FlushFiles(files, urgent);
  }
  bool IsStaged(uint64_t file) {
    const auto records = index_.All(InodeId(file));
    return !records.empty() && std::ranges::all_of(records, &meta::ChunkRecord::is_inline);
  }
};

TEST_F(FlushFilesTest, PacksOnlyTheGivenFiles) {
  Start();
  for (uint64_t file = 1; file <= 11; ++file) Write(file, 20'000);
  EXPECT_TRUE(FlushFirst(10, /*urgent=*/false).empty());
  EXPECT_EQ(StoredObjects(), 1u);
  EXPECT_EQ(index_.append_calls(), 1u);
  for (uint64_t file = 1; file <= 11; ++file) EXPECT_EQ(cache_->IsDirty(InodeId(file)), file == 11) << file;
  ExpectAllReadable();
}

TEST_F(FlushFilesTest, StoresLargeFilesAndSkipsCleanOnes) {
  Start();
  Write(1, 3 << 20);
  Write(2, 100'000);
  EXPECT_TRUE(FlushFirst(3, /*urgent=*/true).empty());
  EXPECT_EQ(index_.Length(InodeId(1)), 3u << 20);
  EXPECT_EQ(index_.Length(InodeId(2)), 100'000u);
  ExpectAllReadable();
}

TEST_F(FlushFilesTest, StagesSmallAmountsWhenUrgent) {
  Start();
  for (uint64_t file = 1; file <= 2; ++file) Write(file, 20'000);
  EXPECT_TRUE(FlushFirst(2, /*urgent=*/true).empty());
  EXPECT_TRUE(IsStaged(1) && IsStaged(2));
  EXPECT_EQ(objects_.puts(), 0u);
  ExpectAllReadable();
}

TEST_F(FlushFilesTest, StagesWhatFitsAndReturnsTheRestWhenStoreFails) {
  Start();
  Write(1, 20'000);
  Write(2, 20'000);
  Write(3, 3 << 20);
  objects_.SetFaults({.put_fails = 1});
  EXPECT_EQ(FlushFirst(3, /*urgent=*/false), std::vector{InodeId(3)});
  EXPECT_TRUE(IsStaged(1) && IsStaged(2));
  EXPECT_TRUE(cache_->IsDirty(InodeId(3)));
  objects_.SetFaults({});
  EXPECT_TRUE(test::Eventually([&] { return FlushFirst(3, /*urgent=*/false).empty(); }));
  EXPECT_EQ(index_.Length(InodeId(3)), 3u << 20);
  ExpectAllReadable();
}

TEST_F(FlushFilesTest, RunBetweenFlushesExcludesFlushes) {
  constexpr InodeId kInode{1};
  Start();
  Write(1, 100'000);
  EXPECT_FALSE(cache_->RunBetweenFlushes(kInode, [] { return false; }));
  objects_.HoldPuts(true);
  std::thread flusher;
  EXPECT_TRUE(cache_->RunBetweenFlushes(kInode, [&] {
    flusher = std::thread([&] { EXPECT_TRUE(cache_->Flush(kInode, false).ok()); });
    EXPECT_EQ(cache_->counters().flushing_bytes.load(), 0u);
    return true;
  }));
  objects_.AwaitBlockedPuts(1);
  bool ran = false;
  EXPECT_FALSE(cache_->RunBetweenFlushes(kInode, [&] { return ran = true; }));
  EXPECT_FALSE(ran);
  objects_.HoldPuts(false);
  flusher.join();
  EXPECT_TRUE(cache_->RunBetweenFlushes(kInode, [] { return true; }));
}

}  // namespace
}  // namespace curvefs::data
