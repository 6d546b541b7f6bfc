#include "client/data/data_cache.h"

#include <gtest/gtest.h>

#include <string>
#include <thread>

#include "client/data/extents.h"
#include "common/base/cancellation.h"
#include "test/support/eventually.h"
#include "test/support/fake_chunk_index.h"
#include "test/support/fault_object_store.h"
#include "test/support/memory_object_store.h"

namespace curvefs::data {
namespace {

constexpr InodeId kFile{7};
constexpr Duration kNever = std::chrono::hours(1);

class DataCacheTest : public testing::Test {
 protected:
  DataCacheTest() : memory_(store::MakeMemoryObjectStore()), objects_(*memory_, 1), index_(objects_) {
    index_.Create(kFile);
    options_.flush_age = kNever;
  }
  void Start() { cache_ = std::make_unique<DataCache>(index_, objects_, options_); }

  Status Write(uint64_t offset, std::string_view bytes) {
    return cache_->Write(kFile, offset, BufferSlice::CopyOf(bytes));
  }
  uint64_t Length() {
    const uint64_t dirty = cache_->DirtyEnd(kFile);
    return std::max(dirty, index_.Length(kFile));
  }
  std::string Read(uint64_t offset, size_t n, ReadStream* stream = nullptr) {
    auto list = cache_->Read(kFile, offset, n, Length(), stream);
    if (!list) return list.error().ToString();
    std::string out(TotalSize(*list), '\0');
    CopyOut(*list, out.data());
    return out;
  }
  Status Truncate(uint64_t length) {
    return cache_->MutateRange(kFile, length, ~uint64_t{0}, [&] { return index_.Truncate(kFile, length); });
  }
  uint64_t StoredObjects() {
    uint64_t n = 0;
    EXPECT_TRUE(memory_->List(ObjectId(0), [&](const auto&) { return ++n, true; }).ok());
    return n;
  }
  static std::string Pattern(size_t n, int seed = 0) {
    // Copies whole pages, because a loop over all bytes takes minutes under a sanitizer.
    std::string cycle, s;
    for (size_t i = 0; i < std::min<size_t>(n, 4096) + 251; ++i) cycle += static_cast<char>(i * 131 % 251);
    for (size_t i = 0; i < n; i += 4096) {
      const auto first = static_cast<char>((i * 131 + i / 4096 * 7 + static_cast<size_t>(seed)) % 251);
      s.append(cycle, cycle.find(first), std::min<size_t>(n - i, 4096));
    }
    return s;
  }

  std::unique_ptr<store::ObjectStore> memory_;
  test::FaultObjectStore objects_;
  test::FakeChunkIndex index_;
  DataOptions options_;
  std::unique_ptr<DataCache> cache_;
};

TEST_F(DataCacheTest, FlushNeitherOverwritesNorDeletesAnObjectWithTheSameName) {
  const auto next = index_.AllocateObjectIds(kRootInode, 1);
  ASSERT_TRUE(next);
  const store::ObjectName taken{ObjectId(next->value + 1), 0, 0, index_.fs(), kFile};
  const auto theirs = memory_->Put(taken, {BufferSlice::CopyOf("theirs")});
  ASSERT_TRUE(theirs);
  Start();
  const std::string bytes = Pattern(kBlockSize);
  ASSERT_TRUE(Write(0, bytes).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok() || cache_->Flush(kFile, false).ok());
  EXPECT_EQ(objects_.puts(), 2u);
  cache_->read_cache().Clear();
  EXPECT_TRUE(Read(0, bytes.size()) == bytes);
  cache_.reset();
  EXPECT_EQ(memory_->Stat(taken).value_or(store::ObjectStat()).digest, *theirs);
}

TEST_F(DataCacheTest, WrittenDataIsReadableBeforeAndAfterFlush) {
  Start();
  const std::string bytes = Pattern(300'000);
  ASSERT_TRUE(Write(5, bytes).ok());
  EXPECT_EQ(cache_->DirtyEnd(kFile), 300'005u);
  EXPECT_TRUE(Read(0, 1 << 20) == std::string(5, '\0') + bytes);
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_FALSE(cache_->IsDirty(kFile));
  EXPECT_EQ(index_.Length(kFile), 300'005u);
  EXPECT_TRUE(Read(0, 1 << 20) == std::string(5, '\0') + bytes);
  cache_->read_cache().Clear();
  EXPECT_TRUE(Read(1000, 5000) == bytes.substr(995, 5000));
  EXPECT_EQ(cache_->dirty_bytes(), 0u);
}

TEST_F(DataCacheTest, HiddenDataDoesNotCoverCommittedData) {
  Start();
  FilePtr file = cache_->Pin(kFile);
  ASSERT_TRUE(Write(0, "theirs").ok());
  ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  file->flush_mu.lock();
  const FlushLockGuard no_flush(file->flush_mu, std::adopt_lock);
  file->HideFrom(2);
  ASSERT_TRUE(Write(2, "mine").ok());
  EXPECT_EQ(file->GetUncommitted().visible_end, 0u) << "another mount may truncate the file";
  EXPECT_EQ(Read(0, 6), "theirs");
  file->ShowAll();
  EXPECT_EQ(Read(0, 6), "thmine");
}

TEST_F(DataCacheTest, DiscardWithdrawsAFlushInProgress) {
  Start();
  FilePtr file = cache_->Pin(kFile);
  objects_.HoldPuts(true);
  ASSERT_TRUE(Write(0, Pattern(kBlockSize)).ok());
  std::thread flush([&] { (void)cache_->Flush(kFile, false); });
  objects_.AwaitBlockedPuts(1);
  file->Discard();
  EXPECT_EQ(Length(), 0u);
  EXPECT_EQ(cache_->Write(kFile, 9, BufferSlice::CopyOf("late"), {.discards = 0}).code(), Code::kIo);
  ASSERT_TRUE(cache_->Write(kFile, 0, BufferSlice::CopyOf("new"), {.discards = 1}).ok());
  objects_.HoldPuts(false);
  flush.join();
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_EQ(Read(0, kBlockSize), "new");
  cache_->Unpin(std::move(file));
}

TEST_F(DataCacheTest, FailedWritesAreRefusedOnceAnotherClientHasWritten) {
  Start();
  FilePtr file = cache_->Pin(kFile);
  ASSERT_TRUE(cache_->Write(kFile, 0, BufferSlice::CopyOf("old"), {.version = 5}).ok());
  file->CheckUnchanged(6);
  EXPECT_EQ(Length(), 3u) << "writes that have not failed are concurrent with the other client's";
  file->RequireUnchanged();
  file->CheckUnchanged(5);
  EXPECT_EQ(file->refusal(), Code::kOk);
  file->CheckUnchanged(6);
  EXPECT_EQ(file->refusal(), Code::kStale);
  EXPECT_EQ(Length(), 0u);
  cache_->Unpin(std::move(file));
}

TEST_F(DataCacheTest, SmallFilesAreInline) {
  Start();
  ASSERT_TRUE(Write(0, "hello").ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ASSERT_TRUE(Write(10, "world").ok());
  ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  auto records = index_.All(kFile);
  ASSERT_EQ(records.size(), 1u);
  EXPECT_EQ(records[0].inline_data, std::string("hello\0\0\0\0\0world", 15));
  EXPECT_EQ(objects_.puts(), 0u);
  // The file outgrows the inline limit.
  ASSERT_TRUE(Write(15, Pattern(5000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_EQ(objects_.puts(), 1u);
  EXPECT_TRUE(Read(0, 10'000) == std::string("hello\0\0\0\0\0world", 15) + Pattern(5000));
}

TEST_F(DataCacheTest, InlineDataIsRejectedWhenEncrypted) {
  Start();  // A client without the key.
  ASSERT_TRUE(Write(0, "forged").ok());
  ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  cache_.reset();
  options_.encrypted = true;
  options_.inline_max = options_.staged_max = 0;
  Start();
  const auto read = cache_->Read(kFile, 0, 6, Length(), nullptr);
  ASSERT_FALSE(read.has_value());
  EXPECT_EQ(read.error().code(), Code::kCorrupt);
  EXPECT_EQ(cache_->Compact(kFile, 0).code(), Code::kCorrupt);
  EXPECT_EQ(objects_.puts(), 0u) << "compaction must not turn it into an authenticated object";
  ASSERT_TRUE(Write(0, "honest").ok());
  ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  EXPECT_EQ(Read(0, 6), "honest");
}

// Two mounts write different bytes of a small file. Neither merge may overwrite the other's bytes.
TEST_F(DataCacheTest, ConcurrentWritersOfSmallFileLoseNothing) {
  Start();
  ASSERT_TRUE(Write(0, std::string(200, '-')).ok());
  ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  DataCache other(index_, objects_, options_);
  std::thread theirs([&] {
    for (int i = 0; i < 300; ++i) {
      const std::string bytes(1, static_cast<char>('a' + i % 26));
      EXPECT_TRUE(other.Write(kFile, 100 + static_cast<uint64_t>(i % 100), BufferSlice::CopyOf(bytes)).ok());
      EXPECT_TRUE(other.Flush(kFile, true).ok());
    }
  });
  for (int i = 0; i < 300; ++i) {
    ASSERT_TRUE(Write(static_cast<uint64_t>(i % 100), std::string(1, static_cast<char>('A' + i % 26))).ok());
    ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  }
  theirs.join();
  std::string expected(200, '-');
  for (size_t i = 0; i < 300; ++i) {
    expected[i % 100] = static_cast<char>('A' + i % 26);
    expected[100 + i % 100] = static_cast<char>('a' + i % 26);
  }
  cache_->read_cache().Clear();
  EXPECT_EQ(Read(0, 200), expected);
}

// kNotFound from the store means that it is misconfigured, not that the file was deleted.
TEST_F(DataCacheTest, NotFoundFromStoreDoesNotDropData) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(1 << 20)).ok());
  objects_.SetFaults({.put_fails = 1, .code = Code::kNotFound});
  EXPECT_EQ(cache_->Flush(kFile, false).code(), Code::kIo);
  objects_.SetFaults({});
  EXPECT_TRUE(cache_->IsDirty(kFile));
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  cache_->read_cache().Clear();
  EXPECT_TRUE(Read(0, 1 << 20) == Pattern(1 << 20));
}

// The objects of failed uploads are deleted after the store recovers.
TEST_F(DataCacheTest, OutageLeaksNoObjects) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(1 << 20)).ok());
  objects_.SetFaults({.put_fails_after = 1, .delete_fails = 1, .code = Code::kUnavailable});
  EXPECT_EQ(cache_->Flush(kFile, false).code(), Code::kUnavailable);
  objects_.SetFaults({});
  ASSERT_TRUE(cache_->FlushAll().ok());
  EXPECT_EQ(StoredObjects(), 1u);
}

// A file that is over its quota must not fill the shared cache.
TEST_F(DataCacheTest, WritesFailAfterFlushExceedsQuota) {
  Start();
  index_.FailAppends(1000, Code::kQuotaExceeded);
  ASSERT_TRUE(Write(0, Pattern(100'000)).ok());
  EXPECT_EQ(cache_->Flush(kFile, false).code(), Code::kQuotaExceeded);
  EXPECT_EQ(Write(100'000, "more").code(), Code::kQuotaExceeded);
  index_.FailAppends(0, Code::kOk);
  EXPECT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_TRUE(Write(100'000, "more").ok());
  index_.FailAppends(1000, Code::kQuotaExceeded);
  EXPECT_EQ(cache_->Flush(kFile, false).code(), Code::kQuotaExceeded);
  EXPECT_TRUE(cache_->MutateRange(kFile, 0, ~uint64_t{0}, [] { return Status(); }).ok())
      << "discards the data";
  index_.FailAppends(0, Code::kOk);
  EXPECT_TRUE(Write(0, "new").ok());
}

TEST_F(DataCacheTest, SmallSyncedWritesAreStaged) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(1 << 20)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  EXPECT_EQ(objects_.puts(), 1u) << "too large to be staged";
  for (uint64_t at : {100, 5000, 70'000}) ASSERT_TRUE(Write(at, "change").ok());
  ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  EXPECT_EQ(objects_.puts(), 1u);
  EXPECT_EQ(index_.All(kFile).size(), 4u);
  EXPECT_EQ(Read(70'000, 6), "change");
}

// The store loses power. Every object that a durable record refers to must survive.
TEST_F(DataCacheTest, ObjectsAreSyncedBeforeDurableCommit) {
  for (bool at_once : {true, false}) {
    index_.SetCommitsDurably(at_once);
    Start();
    ASSERT_TRUE(Write(0, Pattern(1 << 20)).ok());
    ASSERT_TRUE(cache_->Flush(kFile, false).ok());
    for (uint64_t i = 0; i < 20; ++i) {
      ASSERT_TRUE(Write(i * 20'000, Pattern(9000, static_cast<int>(i))).ok());
      ASSERT_TRUE(cache_->Flush(kFile, false).ok());
    }
    ASSERT_TRUE(cache_->Compact(kFile, 0).ok());
    const std::string content = Read(0, 1 << 20);
    cache_->read_cache().Clear();
    objects_.LoseUnsynced();
    EXPECT_EQ(Read(0, 1 << 20) == content, at_once);
    cache_.reset();
    index_.Remove(kFile);
    index_.Create(kFile);
  }
}

TEST_F(DataCacheTest, ScatteredSmallWritesShareOneObject) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(1 << 20)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  for (uint64_t i = 0; i < 15; ++i) ASSERT_TRUE(Write(i * 20'000, Pattern(100, static_cast<int>(i))).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_EQ(objects_.puts(), 2u);
  for (uint64_t i = 0; i < 15; ++i) EXPECT_EQ(Read(i * 20'000, 100), Pattern(100, static_cast<int>(i)));
}

TEST_F(DataCacheTest, FullBlocksAreStoredInTheBackground) {
  Start();
  objects_.HoldPuts(true);
  ASSERT_TRUE(Write(0, Pattern(kBlockSize)).ok());
  ASSERT_TRUE(Write(kBlockSize, "rest").ok());
  objects_.AwaitBlockedPuts(1);
  EXPECT_TRUE(Read(0, kBlockSize + 4) == Pattern(kBlockSize) + "rest") << "readable while it is stored";
  EXPECT_EQ(cache_->DirtyEnd(kFile), kBlockSize + 4);
  objects_.HoldPuts(false);
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_EQ(objects_.puts(), 2u);
  EXPECT_EQ(index_.Objects().size(), 2u);
}

TEST_F(DataCacheTest, DataBeforeFullBlockIsFlushedWithIt) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(1000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ASSERT_TRUE(Write(1000, Pattern(2 * kBlockSize)).ok());
  ASSERT_TRUE(test::Eventually([&] { return index_.Length(kFile) == 2 * kBlockSize; }));
  Start();  // Simulates a crash.
  EXPECT_TRUE(Read(1000, 2 * kBlockSize) == Pattern(2 * kBlockSize - 1000));
}

TEST_F(DataCacheTest, FullBlocksDoNotPostponeOlderData) {
  options_.flush_age = std::chrono::milliseconds(50);
  options_.flush_threads = 1;
  Start();
  objects_.HoldPuts(true);
  ASSERT_TRUE(Write(kBlockSize, Pattern(kBlockSize)).ok());
  objects_.AwaitBlockedPuts(1);
  ASSERT_TRUE(Write(0, "header").ok());
  ASSERT_TRUE(Write(2 * kBlockSize, Pattern(kBlockSize)).ok());
  objects_.HoldPuts(false);
  EXPECT_TRUE(test::Eventually([&] { return !cache_->IsDirty(kFile); }));
}

TEST_F(DataCacheTest, SlowUploadDoesNotBlockOtherFiles) {
  options_.flush_age = std::chrono::milliseconds(50);
  constexpr InodeId kOther{8};
  index_.Create(kOther);
  Start();
  objects_.HoldPuts(true);
  ASSERT_TRUE(Write(0, Pattern(kBlockSize)).ok());
  objects_.AwaitBlockedPuts(1);
  ASSERT_TRUE(Write(kBlockSize, Pattern(kBlockSize)).ok());
  ASSERT_TRUE(cache_->Write(kOther, 0, BufferSlice::CopyOf("small")).ok());
  EXPECT_TRUE(test::Eventually([&] { return index_.Length(kOther) == 5; }));
  objects_.HoldPuts(false);
}

TEST_F(DataCacheTest, UploadsOneObjectAtATimeWhenStoreIsSlow) {
  options_.max_commit_delay = Duration(0);
  Start();
  for (uint64_t i = 0; i < 20; ++i) ASSERT_TRUE(Write(i * kChunkSize, Pattern(10'000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_EQ(index_.append_calls(), 20u);
  EXPECT_EQ(StoredObjects(), 20u);
}

TEST_F(DataCacheTest, PartlyFailedFlushLeaksNoObjects) {
  Start();
  for (uint64_t i = 0; i < 40; ++i) ASSERT_TRUE(Write(i * kChunkSize, Pattern(10'000)).ok());
  objects_.SetFaults({.put_fails = .3, .delete_fails = 1});
  EXPECT_FALSE(cache_->Flush(kFile, false).ok());
  objects_.SetFaults({});
  ASSERT_TRUE(cache_->FlushAll().ok());
  EXPECT_EQ(StoredObjects(), index_.Objects().size());
}

TEST_F(DataCacheTest, OldDataIsFlushedInTheBackground) {
  options_.flush_age = Duration(1);
  Start();
  objects_.HoldPuts(true);
  ASSERT_TRUE(Write(0, Pattern(100'000)).ok());
  objects_.AwaitBlockedPuts(1);  // Without a call of Flush.
  objects_.HoldPuts(false);
}

TEST_F(DataCacheTest, FailedFlushRetainsDataBelowNewerWrites) {
  Start();
  objects_.SetFaults({.put_fails = 1});
  ASSERT_TRUE(Write(0, Pattern(100'000)).ok());
  EXPECT_EQ(cache_->Flush(kFile, false).code(), Code::kIo);
  EXPECT_TRUE(Read(0, 100'000) == Pattern(100'000));
  ASSERT_TRUE(Write(50, "newer").ok());
  EXPECT_EQ(cache_->Flush(kFile, false).code(), Code::kIo);
  std::string expected = Pattern(100'000);
  expected.replace(50, 5, "newer");
  EXPECT_TRUE(Read(0, 100'000) == expected);
  objects_.SetFaults({});
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_TRUE(Read(0, 100'000) == expected);
  EXPECT_GE(cache_->counters().flush_failures.load(), 2u);
}

TEST_F(DataCacheTest, FailedCommitDeletesItsObjects) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(100'000)).ok());
  index_.FailAppends(1, Code::kNoSpace);
  EXPECT_EQ(cache_->Flush(kFile, false).code(), Code::kNoSpace);
  uint64_t left = 0;
  ASSERT_TRUE(objects_.List(ObjectId(0), [&](const auto&) { return ++left > 0; }, nullptr).ok());
  EXPECT_EQ(left, 0u);
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_TRUE(Read(0, 100'000) == Pattern(100'000));
}

TEST_F(DataCacheTest, FlushOfDeletedFileSucceedsAndDropsData) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(100'000)).ok());
  index_.Remove(kFile);
  EXPECT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_FALSE(cache_->IsDirty(kFile));
  uint64_t left = 0;
  ASSERT_TRUE(objects_.List(ObjectId(0), [&](const auto&) { return ++left > 0; }, nullptr).ok());
  EXPECT_EQ(left, 0u);
}

TEST_F(DataCacheTest, ForgetDropsEverything) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(100'000)).ok());
  cache_->Forget(kFile);
  EXPECT_EQ(cache_->dirty_bytes(), 0u);
  EXPECT_EQ(cache_->DirtyEnd(kFile), 0u);
}

TEST_F(DataCacheTest, MutateRangeDiscardsDirtyData) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(10'000)).ok());
  ASSERT_TRUE(Truncate(6000).ok());
  EXPECT_EQ(cache_->DirtyEnd(kFile), 6000u);
  EXPECT_EQ(Length(), 6000u);
  ASSERT_TRUE(Truncate(8000).ok());
  EXPECT_TRUE(Read(0, 10'000) == Pattern(6000) + std::string(2000, '\0'));
}

TEST_F(DataCacheTest, FailedMutateRangeRestoresDirtyData) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(10'000)).ok());
  Status s = cache_->MutateRange(kFile, 2000, 3000, [&]() -> Status {
    EXPECT_TRUE(Read(0, 10'000) == Pattern(10'000)) << "reads must see the old data until the commit";
    EXPECT_TRUE(Write(2500, "meanwhile").ok());
    return Code::kNoSpace;
  });
  EXPECT_EQ(s.code(), Code::kNoSpace);
  std::string expected = Pattern(10'000);
  expected.replace(2500, 9, "meanwhile");
  EXPECT_TRUE(Read(0, 10'000) == expected);
}

TEST_F(DataCacheTest, ZeroSlicesBecomeHoles) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(200'000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ASSERT_TRUE(cache_->Write(kFile, 50'000, BufferSlice::Zeros(100'000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  EXPECT_EQ(objects_.puts(), 1u);
  EXPECT_TRUE(Read(50'000, 100'000) == std::string(100'000, '\0'));
  EXPECT_EQ(cache_->SeekHole(kFile, 0, 200'000), 50'000u);
  EXPECT_EQ(cache_->SeekData(kFile, 60'000, 200'000), 150'000u);
}

TEST_F(DataCacheTest, SeekFindsDataAndHoles) {
  Start();
  constexpr uint64_t kFar = uint64_t{3} << 40;
  ASSERT_TRUE(Write(100'000, Pattern(100'000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ASSERT_TRUE(Write(kFar, "x").ok());
  EXPECT_EQ(cache_->SeekData(kFile, 0, kFar + 10), 100'000u);
  EXPECT_EQ(cache_->SeekHole(kFile, 150'000, kFar + 10), 200'000u);
  EXPECT_EQ(cache_->SeekData(kFile, 200'000, kFar + 10), kFar);
  EXPECT_EQ(cache_->SeekHole(kFile, kFar, kFar + 10), kFar + 1);
  EXPECT_EQ(cache_->SeekHole(kFile, kFar, kFar + 1), kFar + 1) << "the end is a hole";
  EXPECT_EQ(cache_->SeekData(kFile, kFar + 1, kFar + 10).error().code(), Code::kNoSuchExtent);
  EXPECT_EQ(cache_->SeekData(kFile, 10, 10).error().code(), Code::kNoSuchExtent);
}

TEST_F(DataCacheTest, SeekReportsWholeUnits) {
  Start();
  constexpr uint64_t kUnit = 4096, kLength = 10 * kUnit + 100;
  // Units 1, 2 and 3 are data although the gaps between their bytes are longer than a unit.
  for (const uint64_t at : {kUnit + 1, 2 * kUnit + 9, 4 * kUnit - 1, 9 * kUnit + 5})
    ASSERT_TRUE(Write(at, "x").ok());
  for (const bool flushed : {false, true}) {
    SCOPED_TRACE(flushed ? "flushed" : "dirty");
    EXPECT_EQ(cache_->SeekHole(kFile, 7, kLength, kUnit), 7u);
    EXPECT_EQ(cache_->SeekData(kFile, 7, kLength, kUnit), kUnit);
    EXPECT_EQ(cache_->SeekData(kFile, kUnit + 50, kLength, kUnit), kUnit + 50);
    EXPECT_EQ(cache_->SeekHole(kFile, kUnit + 50, kLength, kUnit), 4 * kUnit);
    EXPECT_EQ(cache_->SeekData(kFile, 4 * kUnit, kLength, kUnit), 9 * kUnit);
    EXPECT_EQ(cache_->SeekHole(kFile, 9 * kUnit, kLength, kUnit), 10 * kUnit);
    EXPECT_EQ(cache_->SeekHole(kFile, 9 * kUnit, 9 * kUnit + 100, kUnit), 9 * kUnit + 100);
    EXPECT_EQ(cache_->SeekData(kFile, 10 * kUnit, kLength, kUnit).error().code(), Code::kNoSuchExtent);
    ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  }
}

TEST_F(DataCacheTest, ReadsStopAtTheLength) {
  Start();
  ASSERT_TRUE(Write(0, "0123456789").ok());
  auto list = cache_->Read(kFile, 8, 100, 9, nullptr);
  ASSERT_TRUE(list);
  EXPECT_EQ(TotalSize(*list), 1u);
  EXPECT_TRUE(cache_->Read(kFile, 9, 100, 9, nullptr)->empty());
  EXPECT_EQ(Write(0, "").code(), Code::kInvalid);
}

TEST_F(DataCacheTest, RandomReadsReadOnlyWhatTheyNeed) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(kBlockSize)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ReadStream stream;
  for (uint64_t at : {3'000'000, 1'000'000, 2'500'000}) {
    EXPECT_TRUE(Read(at, 4096, &stream) == Pattern(kBlockSize).substr(at, 4096));
  }
  EXPECT_EQ(objects_.read_bytes(), 3u * 4096);
}

TEST_F(DataCacheTest, ManyRandomReadsFetchWholeObjectsOnlyIfAllWouldFit) {
  options_.high_latency_store = true;
  options_.read_cache_bytes = 2 * kBlockSize;
  Start();
  ASSERT_TRUE(Write(0, Pattern(4 * kBlockSize)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  for (uint64_t i = 0; i < 100; ++i) Read(i % 4 * kBlockSize + i * 10'000, 100);
  EXPECT_EQ(objects_.read_bytes(), 100u * 100);
  for (uint64_t i = 0; i < 16; ++i) Read(i % 2 * kBlockSize + i * 10'000, 100);
  EXPECT_TRUE(test::Eventually([&] { return cache_->read_cache().bytes() == 2 * kBlockSize; }));
}

TEST_F(DataCacheTest, RepeatedlyCompactedBlockIsFetchedOnce) {
  options_.high_latency_store = true;
  Start();
  ASSERT_TRUE(Write(0, Pattern(kBlockSize)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  for (const char* bytes : {"one", "two", "six"}) {
    ASSERT_TRUE(Write(10'000, bytes).ok() && Write(90'000, bytes).ok());
    ASSERT_TRUE(cache_->Flush(kFile, false).ok() && cache_->Compact(kFile, 0).ok());
    EXPECT_EQ(Read(90'000, 3), bytes);
  }
  EXPECT_EQ(objects_.reads(), 1u);
}

TEST_F(DataCacheTest, SequentialReadsFetchEachObjectOnce) {
  Start();
  const std::string bytes = Pattern(5 * kBlockSize);
  ASSERT_TRUE(Write(0, bytes).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ReadStream stream;
  std::string got;
  while (got.size() < kBlockSize) got += Read(got.size(), 128 << 10, &stream);
  EXPECT_TRUE(test::Eventually([&] { return objects_.read_bytes() >= bytes.size(); })) << "read ahead";
  while (got.size() < bytes.size()) got += Read(got.size(), 128 << 10, &stream);
  EXPECT_TRUE(got == bytes);
  EXPECT_LE(objects_.reads(), 6u) << "the first read, then each object whole";
}

TEST_F(DataCacheTest, StridedReadsArePrefetched) {
  Start();
  constexpr uint64_t kBlocks = 40, kStride = 2 * kBlockSize, kRun = 512 << 10;
  for (uint64_t i = 0; i < kBlocks; ++i) ASSERT_TRUE(Write(i * kBlockSize, Pattern(kBlockSize)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ReadStream forth;
  for (uint64_t at = 0; at + kRun <= kBlocks * kBlockSize; at += kStride) {
    for (uint64_t part = 0; part < kRun; part += 128 << 10)
      EXPECT_TRUE(Read(at + part, 128 << 10, &forth) == Pattern(kBlockSize).substr(part, 128 << 10));
  }
  EXPECT_GE(cache_->counters().read_hits.load(), 14u * 4) << "of 20 runs, all but the first few";
  cache_->read_cache().Clear();
  ReadStream random;
  uint64_t bytes = objects_.read_bytes();
  for (uint64_t block : {3, 17, 5, 30, 22, 9, 13, 36, 1}) Read(block * kBlockSize, 256 << 10, &random);
  EXPECT_EQ(objects_.read_bytes() - bytes, 9u * (256 << 10)) << "there is no pattern";
  bytes = objects_.read_bytes();
  ReadStream back;
  for (uint64_t i = kBlocks - 1; i < kBlocks; i -= 2) Read(i * kBlockSize, kRun, &back);
  EXPECT_GE(objects_.read_bytes() - bytes, 10 * kBlockSize) << "whole objects";
}

TEST_F(DataCacheTest, SequentiallyReadObjectsAreEvictedFirst) {
  options_.readahead_bytes = 2 * kBlockSize;
  Start();
  constexpr uint64_t kBlocks = 24;
  for (uint64_t i = 0; i < kBlocks; ++i) ASSERT_TRUE(Write(i * kBlockSize, Pattern(kBlockSize)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ReadStream stream;
  for (uint64_t at = 0; at < kBlocks * kBlockSize; at += kBlockSize / 2) Read(at, kBlockSize / 2, &stream);
  EXPECT_LE(cache_->read_cache().bytes(), 10 * kBlockSize) << "of a limit of 64 blocks";
  EXPECT_LE(objects_.reads(), kBlocks + 1);
}

// The kernel has several 1 MiB requests in flight for one reader, and threads serve them in any order.
TEST_F(DataCacheTest, ReorderedRequestsCountAsSequential) {
  options_.readahead_bytes = 2 * kBlockSize;
  Start();
  constexpr uint64_t kBlocks = 24, kRequest = 1 << 20;
  for (uint64_t i = 0; i < kBlocks; ++i) ASSERT_TRUE(Write(i * kBlockSize, Pattern(kBlockSize)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ReadStream stream;
  for (uint64_t at = 0; at < kBlocks * kBlockSize; at += 4 * kRequest) {
    for (uint64_t request : {0, 3, 1, 2}) Read(at + request * kRequest, kRequest, &stream);
  }
  EXPECT_LE(cache_->read_cache().bytes(), 10 * kBlockSize);
  EXPECT_LE(objects_.reads(), kBlocks + 1);
}

TEST_F(DataCacheTest, SmallReadsThatAreCloseTogetherAreNotSequential) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(kBlockSize)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ReadStream stream;
  for (uint64_t at : {3'000'000, 2'500'000, 3'100'000, 2'900'000}) Read(at, 4096, &stream);
  EXPECT_EQ(objects_.read_bytes(), 4u * 4096);
}

TEST_F(DataCacheTest, ErrorNamesMissingObject) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(200'000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  const auto name = *index_.Objects().begin();
  ASSERT_TRUE(memory_->Delete(name).ok());
  auto list = cache_->Read(kFile, 0, 100, Length(), nullptr);
  EXPECT_EQ(list.error().code(), Code::kIo);
  EXPECT_NE(list.error().message().find(name.ToString()), std::string::npos) << list.error().message();
}

// The object is still in another mount's write-back cache.
TEST_F(DataCacheTest, ReadWaitsForPendingUpload) {
  store::ObjectName name;
  std::shared_ptr<Buffer> bytes;
  int asked = 0;
  options_.locate_pending_uploads = [&]() -> std::string {
    if (++asked == 2) {
      EXPECT_TRUE(memory_->Put(name, {BufferSlice{bytes, 0, bytes->size() / 2}}));  // An incomplete object.
    }
    if (asked == 3) {
      EXPECT_TRUE(memory_->Delete(name).ok());
      EXPECT_TRUE(memory_->Put(name, {BufferSlice{bytes, 0, bytes->size()}}));
    }
    return asked <= 3 ? "a disk" : "";
  };
  Start();
  ASSERT_TRUE(Write(0, Pattern(200'000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  name = *index_.Objects().begin();
  auto whole = memory_->ReadWhole(name, memory_->Stat(name)->digest);
  ASSERT_TRUE(whole);
  bytes = *whole;
  ASSERT_TRUE(memory_->Delete(name).ok());
  auto list = cache_->Read(kFile, 0, 200'000, Length(), nullptr);
  ASSERT_TRUE(list) << list.error().ToString();
  EXPECT_EQ(TotalSize(*list), 200'000u);
  EXPECT_EQ(asked, 3);
}

TEST_F(DataCacheTest, ErrorNamesWriteBackCacheWhenUploadWaitTimesOut) {
  bool lost = false;
  options_.locate_pending_uploads = [&] { return lost ? "" : "the disk of host a"; };
  options_.upload_wait_timeout = Duration();
  Start();
  ASSERT_TRUE(Write(0, Pattern(200'000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  ASSERT_TRUE(memory_->Delete(*index_.Objects().begin()).ok());
  auto list = cache_->Read(kFile, 0, 100, Length(), nullptr);
  EXPECT_EQ(list.error().code(), Code::kIo);
  EXPECT_NE(list.error().message().find("the disk of host a"), std::string::npos) << list.error().message();
  lost = true;
  list = cache_->Read(kFile, 0, 100, Length(), nullptr);
  EXPECT_EQ(list.error().code(), Code::kIo);
  EXPECT_NE(list.error().message().find("restore the object"), std::string::npos) << list.error().message();
}

TEST_F(DataCacheTest, ForeignObjectIsCorrupt) {
  Start();
  ASSERT_TRUE(Write(0, Pattern(200'000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  const auto name = *index_.Objects().begin();
  ASSERT_TRUE(memory_->Delete(name).ok());
  ASSERT_TRUE(memory_->Put(name, {BufferSlice::CopyOf(Pattern(200'000, 1))}));
  auto list = cache_->Read(kFile, 0, 100, Length(), nullptr);
  EXPECT_EQ(list.error().code(), Code::kCorrupt);
  EXPECT_NE(list.error().message().find(name.ToString()), std::string::npos);
}

TEST_F(DataCacheTest, WritesFailWhenTheStoreIsFull) {
  objects_.SetSpace({.total_bytes = 1 << 30, .free_bytes = (32 << 20) + 100'000});
  Start();
  ASSERT_TRUE(Write(0, Pattern(60'000)).ok());
  EXPECT_EQ(Write(60'000, Pattern(60'000)).code(), Code::kNoSpace);
}

TEST_F(DataCacheTest, WriteFailsWhenFullCacheCannotBeFlushed) {
  options_.write_cache_bytes = 8 << 20;
  Start();
  objects_.SetFaults({.put_fails = 1});
  Status s;
  for (uint64_t i = 0; i < 64 && s.ok(); ++i) s = Write(i << 20, Pattern(1 << 20));
  EXPECT_EQ(s.code(), Code::kIo);
  EXPECT_NE(s.message().find("injected"), std::string::npos);
  objects_.SetFaults({});
  EXPECT_TRUE(cache_->FlushAll().ok());
  EXPECT_TRUE(Write(0, Pattern(1 << 20)).ok());
}

TEST_F(DataCacheTest, MemoryStaysWithinItsLimit) {
  options_.write_cache_bytes = 8 << 20;
  Start();
  const std::string bytes = Pattern(1 << 20);
  for (uint64_t i = 0; i < 100; ++i) {
    ASSERT_TRUE(Write((i * 37 % 100) << 20, bytes).ok());
    ASSERT_LE(cache_->unstored_bytes(), 8u << 20);
  }
  ASSERT_TRUE(cache_->FlushAll().ok());
  EXPECT_EQ(Length(), 100u << 20);
  EXPECT_GT(cache_->counters().waits.load(), 0u);
}

TEST_F(DataCacheTest, CompactionLeavesFewRecordsAndTheSameBytes) {
  Start();
  std::string expected = Pattern(3 << 20);
  ASSERT_TRUE(Write(0, expected).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  for (int i = 0; i < 18; ++i) {
    const size_t at = static_cast<size_t>(i) * 150'001;
    const std::string change = Pattern(1000, i + 1);
    ASSERT_TRUE(Write(at, change).ok());
    expected.replace(at, change.size(), change);
    ASSERT_TRUE(cache_->Flush(kFile, i % 2 == 0).ok());
  }
  ASSERT_EQ(index_.All(kFile).size(), 19u);
  ASSERT_TRUE(cache_->Compact(kFile, 0).ok());
  EXPECT_EQ(index_.All(kFile).size(), 1u);
  EXPECT_EQ(index_.All(kFile)[0].compaction, 1u);
  EXPECT_EQ(objects_.reads(), 10u) << "each object once, not each piece";
  EXPECT_EQ(index_.Objects().size(), 1u);
  EXPECT_TRUE(Read(0, 3 << 20) == expected);
  EXPECT_EQ(cache_->counters().compactions.load(), 1u);
}

TEST_F(DataCacheTest, CompactionSkipsUnfragmentedBlocks) {
  Start();
  std::string expected = Pattern(4 * kBlockSize);
  ASSERT_TRUE(Write(0, expected).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  for (const uint64_t at : {kBlockSize + 100, 2 * kBlockSize - 1}) {  // The second write spans two blocks.
    ASSERT_TRUE(Write(at, "new").ok());
    expected.replace(at, 3, "new");
    ASSERT_TRUE(cache_->Flush(kFile, true).ok());
    ASSERT_TRUE(cache_->Compact(kFile, 0).ok());
    EXPECT_EQ(index_.All(kFile).size(), 4u);
  }
  EXPECT_EQ(objects_.puts(), 4u + 1 + 2);
  EXPECT_TRUE(Read(0, Length()) == expected);
}

// The commit may have succeeded, in which case only the new objects hold the data.
TEST_F(DataCacheTest, ObjectsAreNotDeletedWhenCommitOutcomeIsUnknown) {
  for (const Code code : {Code::kTimedOut, Code::kIo}) {
    Start();
    std::string expected = Pattern(300'000);
    index_.LoseReplies(code);
    ASSERT_TRUE(Write(0, expected).ok());
    EXPECT_EQ(cache_->Flush(kFile, false).code(), code);
    index_.LoseReplies(Code::kOk);
    ASSERT_TRUE(cache_->Flush(kFile, false).ok());
    for (int i = 0; i < 5; ++i) {
      ASSERT_TRUE(Write(static_cast<uint64_t>(i) * 50'001, "new").ok());
      expected.replace(static_cast<size_t>(i) * 50'001, 3, "new");
      ASSERT_TRUE(cache_->Flush(kFile, false).ok());
    }
    index_.LoseReplies(code);
    EXPECT_EQ(cache_->Compact(kFile, 0).code(), code);
    index_.LoseReplies(Code::kOk);
    cache_->read_cache().Clear();
    EXPECT_TRUE(Read(0, 300'000) == expected);
  }
}

TEST_F(DataCacheTest, ManyRecordsAreCompactedInTheBackground) {
  Start();
  std::string expected = Pattern(64'000, 99);
  ASSERT_TRUE(Write(0, expected).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  for (size_t i = 0; i < 64; ++i) {
    const std::string change = Pattern(500, static_cast<int>(i));
    ASSERT_TRUE(Write(i * 1000, change).ok());
    expected.replace(i * 1000, change.size(), change);
    ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  }
  // The last flush has scheduled the compaction.
  while (index_.All(kFile).size() > 21) std::this_thread::yield();
  EXPECT_TRUE(Read(0, Length()) == expected.substr(0, Length()));
}

TEST_F(DataCacheTest, TruncatedDataIsFreed) {
  options_.idle = std::chrono::milliseconds(1);
  Start();
  const std::string bytes = Pattern(2 * kBlockSize);
  ASSERT_TRUE(Write(0, bytes).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  const auto whole = *index_.Objects().begin();
  ASSERT_TRUE(Truncate(2 * kBlockSize - 100'000).ok());
  ASSERT_TRUE(cache_->Compact(kFile, 0).ok());
  EXPECT_EQ(objects_.puts(), 2u) << "too little was truncated to justify a rewrite";
  ASSERT_TRUE(Truncate(kBlockSize + 100).ok());
  while (index_.All(kFile).back().object_size != 100) std::this_thread::yield();
  EXPECT_EQ(index_.Objects().size(), 2u);
  EXPECT_TRUE(index_.Objects().contains(whole));
  EXPECT_TRUE(Read(0, Length()) == bytes.substr(0, kBlockSize + 100));
}

TEST_F(DataCacheTest, OverwrittenDataIsFreed) {
  Start();
  std::string bytes(kBlockSize, '\0');
  for (int i = 0; i < 8; ++i) {  // A small part of each write stays visible.
    const std::string next = Pattern(kBlockSize - static_cast<size_t>(i) * 8192, i);
    ASSERT_TRUE(Write(0, next).ok() && cache_->Flush(kFile, false).ok());
    bytes.replace(0, next.size(), next);
  }
  cache_->FinishCompaction(kNever);
  EXPECT_EQ(index_.Objects().size(), 1u);
  EXPECT_TRUE(Read(0, kBlockSize) == bytes);
}

TEST_F(DataCacheTest, ChunkIsCompactedUnderContinuousWrites) {
  options_.idle = std::chrono::milliseconds(50);
  Start();
  ASSERT_TRUE(Write(0, Pattern(kBlockSize)).ok() && cache_->Flush(kFile, false).ok());
  ASSERT_TRUE(Write(0, Pattern(kBlockSize - 8192)).ok() && cache_->Flush(kFile, false).ok());
  EXPECT_TRUE(test::Eventually([&] {
    EXPECT_TRUE(Write(kBlockSize, Pattern(8192)).ok() && cache_->Flush(kFile, true).ok());
    return cache_->counters().compactions.load() > 0;
  }));
}

// The compaction after twelve idle periods only frees space, so a full one must follow.
TEST_F(DataCacheTest, ChunkIsMergedWhenWritesStopJustBeforeDeadline) {
  options_.idle = std::chrono::milliseconds(100);
  Start();
  for (uint64_t i = 0; i < 200; ++i) ASSERT_TRUE(Write(i * 16384, Pattern(16384)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  for (uint64_t i = 0; i < 100; ++i) ASSERT_TRUE(Write(i * 32768, Pattern(8192)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  const auto until = std::chrono::steady_clock::now() + options_.idle * 23 / 2;
  auto next = std::chrono::steady_clock::now();
  ASSERT_TRUE(test::Eventually([&] {
    if (std::chrono::steady_clock::now() < next) return false;
    next += options_.idle / 10;
    EXPECT_TRUE(Write(0, Pattern(8192)).ok() && cache_->Flush(kFile, false).ok());
    return next >= until;
  }));
  EXPECT_TRUE(test::Eventually([&] { return index_.All(kFile).size() < 50; }));
}

TEST_F(DataCacheTest, FinishCompactionMovesStagedDataUnlessStoreFails) {
  options_.idle = kNever;
  Start();
  ASSERT_TRUE(Write(0, Pattern(100'000)).ok() && cache_->Flush(kFile, true).ok());
  cache_->FinishCompaction(kNever);
  EXPECT_TRUE(index_.All(kFile).front().in_object());
  Start();
  objects_.SetFaults({.put_fails = 1});
  ASSERT_TRUE(Write(0, Pattern(100'000)).ok() && cache_->Flush(kFile, true).ok());
  cache_->FinishCompaction(kNever);
  EXPECT_TRUE(index_.All(kFile).front().is_inline());
}

TEST_F(DataCacheTest, ReadSchedulesStagedDataOfEarlierProcess) {
  options_.idle = kNever;
  Start();
  ASSERT_TRUE(Write(0, Pattern(100'000)).ok());
  ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  options_.idle = std::chrono::milliseconds(1);
  Start();
  ASSERT_TRUE(index_.All(kFile).front().is_inline());
  EXPECT_TRUE(Read(0, 10) == Pattern(10));
  while (index_.All(kFile).front().is_inline()) std::this_thread::yield();
  EXPECT_TRUE(Read(0, Length()) == Pattern(100'000));
}

TEST_F(DataCacheTest, StagedDataMovesWithoutRewritingNeighbors) {
  Start();
  std::string expected = Pattern(kBlockSize);
  ASSERT_TRUE(Write(0, expected).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  const auto big = *index_.Objects().begin();
  for (int i = 0; i < 4; ++i) {  // The writes are scattered, so that a merge is not worthwhile.
    const std::string change = Pattern(100'000, i);
    ASSERT_TRUE(Write(static_cast<uint64_t>(i) * 400'000, change).ok());
    expected.replace(static_cast<size_t>(i) * 400'000, change.size(), change);
    ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  }
  for (int i = 0; i < 8; ++i) {
    const std::string change = Pattern(100'000, i + 9);
    ASSERT_TRUE(Write(static_cast<uint64_t>(i) * 200'000 + 2'000'000, change).ok());
    expected.replace(static_cast<size_t>(i) * 200'000 + 2'000'000, change.size(), change);
    ASSERT_TRUE(cache_->Flush(kFile, true).ok());
  }
  auto inline_bytes = [&] {
    uint64_t n = 0;
    for (const auto& r : index_.All(kFile)) n += r.inline_data.size();
    return n;
  };
  while (inline_bytes() >= kInlineLimitPerChunk)
    std::this_thread::yield();  // More than 1 MiB is moved without delay.
  EXPECT_TRUE(index_.Objects().contains(big));
  EXPECT_TRUE(Read(0, kBlockSize) == expected);
}

// Starts with a write cache of 8 MiB that is nearly full, and a store whose uploads hang.
class StalledStoreTest : public DataCacheTest {
 protected:
  static constexpr uint64_t kMiB = 1 << 20;

  void SetUp() override {
    options_.write_cache_bytes = 8 * kMiB;
    options_.overdraft_bytes = 4 * kMiB;
    Start();
    objects_.HoldPuts(true);
    for (uint64_t i = 0; i < 7; ++i) ASSERT_TRUE(Write(i * kMiB, block_).ok());
    objects_.AwaitBlockedPuts(1);
  }
  void TearDown() override { objects_.HoldPuts(false); }

  Status WriteFromPageCache(uint64_t mib) {
    return cache_->Write(kFile, mib * kMiB, BufferSlice::CopyOf(block_), {.from_page_cache = true});
  }
  void ExpectStored(uint64_t mib) {
    objects_.HoldPuts(false);
    ASSERT_TRUE(cache_->Flush(kFile, false).ok());
    EXPECT_EQ(index_.Length(kFile), mib * kMiB);
    for (uint64_t i = 0; i < mib; ++i) EXPECT_TRUE(Read(i * kMiB, kMiB) == block_) << i;
  }

  const std::string block_ = Pattern(kMiB);
};

TEST_F(StalledStoreTest, CancelledCallsReturnAndLoseNothing) {
  {
    const CancellationScope scope([] { return true; });
    EXPECT_EQ(Write(7 * kMiB, block_).code(), Code::kInterrupted);
    EXPECT_EQ(cache_->Flush(kFile, true).code(), Code::kInterrupted);
    EXPECT_EQ(Truncate(0).code(), Code::kInterrupted);
  }
  ExpectStored(7);
}

TEST_F(StalledStoreTest, PageFlushOverdrawsAndWritersWait) {
  for (uint64_t i = 7; i < 11; ++i) ASSERT_TRUE(WriteFromPageCache(i).ok());
  EXPECT_TRUE(cache_->IsOverdrawn());
  {
    const CancellationScope scope([] { return true; });
    EXPECT_EQ(cache_->WaitUntilWithinLimit().code(), Code::kInterrupted);
    EXPECT_EQ(WriteFromPageCache(11).code(), Code::kInterrupted) << "the overdraft is bounded";
  }
  ExpectStored(11);
  EXPECT_FALSE(cache_->IsOverdrawn());
}

TEST_F(StalledStoreTest, AllWaitingWritersFailWhenTheFlushFails) {
  std::vector<std::thread> writers;
  for (uint64_t i = 0; i < 16; ++i)
    writers.emplace_back([&, i] { EXPECT_EQ(Write((7 + i) * kMiB, block_).code(), Code::kIo); });
  EXPECT_TRUE(test::Eventually([&] { return cache_->counters().waits.load() >= 16; }));
  objects_.SetFaults({.put_fails = 1});
  objects_.HoldPuts(false);
  for (std::thread& writer : writers) writer.join();
  objects_.SetFaults({});
  ExpectStored(7);
}

TEST_F(DataCacheTest, CancelledReaderLeavesSharedReadRunning) {
  Start();
  const std::string bytes = Pattern(100'000);
  ASSERT_TRUE(Write(0, bytes).ok());
  ASSERT_TRUE(cache_->Flush(kFile, false).ok());
  cache_->read_cache().Clear();
  objects_.HoldReads(true);
  std::thread first([&] { EXPECT_TRUE(Read(0, bytes.size()) == bytes); });
  objects_.AwaitBlockedReads(1);
  {
    const CancellationScope scope([] { return true; });
    EXPECT_EQ(Read(0, bytes.size()), CancelledError().ToString());
  }
  objects_.HoldReads(false);
  first.join();
}

TEST_F(DataCacheTest, ShutdownFlushRetriesUntilTheStoreRecovers) {
  options_.final_flush_timeout = kNever;
  Start();
  ASSERT_TRUE(Write(0, Pattern(3 << 20)).ok());
  objects_.SetFaults({.put_fails = 1});
  std::thread flusher([&] { EXPECT_TRUE(cache_->FlushForShutdown().ok()); });
  EXPECT_TRUE(test::Eventually([&] { return cache_->counters().flush_failures.load() > 5; }));
  objects_.SetFaults({});
  flusher.join();
  EXPECT_EQ(index_.Length(kFile), 3u << 20);
}

}  // namespace
}  // namespace curvefs::data
