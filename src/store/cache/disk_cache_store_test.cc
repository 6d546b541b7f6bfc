// Tests of the disk cache: caching and eviction, failing and full disks, and write-back across crashes.
// object_store_test.cc tests the ObjectStore contract.
#include "store/cache/disk_cache_store.h"

#include <gtest/gtest.h>

#include <atomic>
#include <random>
#include <thread>

#include "common/base/log.h"
#include "store/object_format.h"
#include "store/objects_test.h"
#include "test/support/eventually.h"
#include "test/support/fault_object_store.h"
#include "test/support/memory_object_store.h"
#include "test/support/sim_disk.h"

namespace curvefs::store {
namespace {

using test::SimDisk;

std::string Bytes(size_t n, uint64_t seed) {
  std::mt19937_64 random(seed);
  std::string s(n, '\0');
  for (auto& c : s) c = static_cast<char>(random());
  return s;
}

class DiskCacheTest : public testing::Test {
 protected:
  DiskCacheTest() : base_(MakeMemoryObjectStore()) {
    options_.dirs = {"/cache"};
    options_.uuid = "uuid";
    options_.free_space_ratio = 0;
    options_.min_backoff = std::chrono::milliseconds(1);
    options_.max_backoff = std::chrono::milliseconds(4);
  }
  ~DiskCacheTest() override { store_.reset(); }

  Status TryOpen() {
    store_.reset();
    auto inner = std::make_unique<test::FaultObjectStore>(*base_, 1);
    inner_ = inner.get();
    ASSIGN_OR_RETURN(store_, DiskCacheStore::Open(disk_, std::move(inner), options_));
    return {};
  }
  void Open() {
    Status s = TryOpen();
    ASSERT_TRUE(s.ok()) << s.ToString();
  }
  uint32_t Put(uint64_t object_id, const std::string& bytes) {
    auto digest = store_->Put(Name(object_id), One(bytes));
    EXPECT_TRUE(digest) << digest.error().ToString();
    return digest.value_or(0);
  }
  Result<std::string> Read(uint64_t object_id, uint32_t digest, uint64_t offset, size_t n) {
    std::string out(n, '?');
    RETURN_IF_ERROR(store_->Read(Name(object_id), digest, offset, out.data(), n));
    return out;
  }
  std::set<uint64_t> IdsInStore() {  // The ids of the objects in the underlying store.
    std::set<uint64_t> object_ids;
    EXPECT_TRUE(base_
                    ->List(ObjectId(0),
                           [&](const ObjectName& n) { return object_ids.insert(n.object_id.value).second; })
                    .ok());
    return object_ids;
  }
  std::string PathOf(uint64_t object_id, const char* where = "read") {
    return std::string("/cache/uuid/") + where + "/" + DirectoryStorePath(Name(object_id));
  }
  void SetOutage(bool away) {
    inner_->SetFaults(away ? test::ObjectFaults{.put_fails = 1, .read_fails = 1, .delete_fails = 1}
                           : test::ObjectFaults{});
  }

  SimDisk disk_;
  std::unique_ptr<ObjectStore> base_;
  test::FaultObjectStore* inner_ = nullptr;
  DiskCacheOptions options_;
  std::unique_ptr<DiskCacheStore> store_;
};

// ---- Parts of packs

class PackPartTest : public DiskCacheTest {
 protected:
  // Reads a file of 1,000 bytes, and returns how many bytes that has taken from the store.
  uint64_t ReadFile(uint64_t number, uint64_t pack = 1) {
    ObjectName name = Name(pack);
    const uint32_t digest = base_->Put(name, One(pack_)).value();
    name.hint = {.object_bytes = static_cast<uint32_t>(pack_.size()), .packed = true};
    const uint64_t before = inner_->read_bytes();
    std::string out(1'000, '?');
    EXPECT_TRUE(store_->Read(name, digest, number * out.size(), out.data(), out.size()).ok());
    EXPECT_EQ(out, pack_.substr(number * out.size(), out.size()));
    store_->AwaitFills();
    return inner_->read_bytes() - before;
  }

  std::string pack_ = Bytes(4 * kMinRequestCost, 1);
};

TEST_F(PackPartTest, WholePackReplacesPartsOnceTheyHaveCostAsMuch) {
  Open();
  for (uint64_t file = 0; file < 4; ++file) EXPECT_EQ(ReadFile(file), 1'000u);
  Open();
  EXPECT_EQ(ReadFile(2), 0u);
  EXPECT_FALSE(store_->IsCached(Name(1)));
  EXPECT_EQ(ReadFile(9), pack_.size());
  EXPECT_EQ(store_->stats().objects, 1u);
  EXPECT_EQ(ReadFile(2) + ReadFile(77), 0u);
}

TEST_F(PackPartTest, PartOfAnEarlierObjectWithTheSameNameIsNotUsed) {
  Open();
  ReadFile(3);
  ASSERT_TRUE(base_->Delete(Name(1)).ok());
  pack_ = Bytes(pack_.size(), 2);
  EXPECT_EQ(ReadFile(3), 1'000u);
}

TEST_F(PackPartTest, FileUnderTheNameOfAnotherPartIsNotUsed) {
  Open();
  ReadFile(3);
  ReadFile(4);
  const auto path = [&](uint64_t file) {
    const uint32_t digest = MakeTrailer(One(pack_)).digest;
    return "/cache/uuid/read/" + DirectoryStorePath(PartName(Name(1), digest, file * 1'000, 1'000));
  };
  disk_.SetContent(path(3), disk_.ReadWholeFile(path(4), kMaxObjectFile).value());
  Open();
  EXPECT_EQ(ReadFile(4), 0u);
  EXPECT_EQ(ReadFile(3), 1'000u);
}

TEST_F(PackPartTest, EvictionAndDeletionRemoveParts) {
  Open();
  ReadFile(3, 1);
  ReadFile(3, 2);
  EXPECT_TRUE(store_->Evict(Name(1)));
  ASSERT_TRUE(store_->Delete(Name(2)).ok());
  EXPECT_EQ(store_->stats().bytes, 0u);
}

TEST_F(PackPartTest, MemberStopsFetchingWholePacksWhenTheyAreEvictedUnread) {
  options_.serves_group = true;
  options_.size_bytes = 3 * pack_.size();
  Open();
  for (uint64_t pack = 1; pack <= 10; ++pack) EXPECT_EQ(ReadFile(3, pack), pack <= 3 ? pack_.size() : 1'000);
}

// ---- Deletion

TEST_F(DiskCacheTest, UploadQuarantinesObjectWhenItsNameIsTaken) {
  const auto theirs = base_->Put(Name(1), One("theirs"));
  ASSERT_TRUE(theirs);
  options_.writeback = true;
  Open();
  Put(1, "ours");
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_EQ(store_->lost(), 1u);
  EXPECT_EQ(base_->Stat(Name(1))->digest, *theirs);
}

TEST_F(DiskCacheTest, StopsAcceptingAndDrainingWhenTheStoreHasAnotherOwner) {
  options_.writeback = true;
  Open();
  inner_->SetFaults({.put_fails = 1, .code = Code::kNotOwner});
  Put(1, "waits");
  EXPECT_EQ(store_->Drain({}).code(), Code::kInterrupted);
  const auto refused = store_->Put(Name(2), One("refused"));
  ASSERT_FALSE(refused);
  EXPECT_EQ(refused.error().code(), Code::kNotOwner);
  inner_->SetFaults({});
  EXPECT_TRUE(test::Eventually([&] { return IdsInStore() == std::set<uint64_t>{1}; }));
}

TEST_F(DiskCacheTest, SlowUploadDoesNotBlockOtherDeletions) {
  options_.writeback = true;
  options_.upload_threads = 1;
  Open();
  inner_->HoldPuts(true);
  for (uint64_t object_id = 1; object_id <= 3; ++object_id) Put(object_id, Bytes(1000, 1));
  inner_->AwaitBlockedPuts(1);  // The first object.
  const std::vector<ObjectName> all = {Name(1), Name(2), Name(3)};
  Status s = store_->DeleteMany(all);
  EXPECT_EQ(s.code(), Code::kBusy) << s.ToString();
  EXPECT_EQ(store_->stats().waiting_objects, 1u) << "the others are gone";
  EXPECT_FALSE(disk_.Files().contains(PathOf(2, "write")));
  inner_->HoldPuts(false);
  ASSERT_TRUE(store_->Drain(nullptr).ok());
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{1});
  EXPECT_TRUE(store_->DeleteMany(all).ok());
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{});
}

TEST_F(DiskCacheTest, DeleteReachesFullStore) {
  options_.writeback = true;
  Open();
  Put(1, "old");
  ASSERT_TRUE(store_->Drain(nullptr).ok());
  inner_->SetFaults({.put_fails = 1, .code = Code::kQuotaExceeded});
  Put(2, "new");
  ASSERT_TRUE(test::Eventually([&] { return store_->stats().upload_failures > 5; }));
  EXPECT_TRUE(store_->Delete(Name(1)).ok());
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{});
}

TEST_F(DiskCacheTest, DeleteSkipsUnreachableStore) {
  options_.writeback = true;
  Open();
  const uint32_t digest = Put(1, "uploaded");
  ASSERT_TRUE(store_->Drain(nullptr).ok());
  SetOutage(true);
  Put(2, "waits");
  while (store_->stats().upload_failures < 5) std::this_thread::yield();
  EXPECT_EQ(store_->Delete(Name(1)).code(), Code::kUnavailable);
  EXPECT_FALSE(store_->IsCached(Name(1)));
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{1});
  SetOutage(false);
  ASSERT_TRUE(store_->Drain(nullptr).ok());
  EXPECT_TRUE(store_->Delete(Name(1)).ok());
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{2});
  EXPECT_EQ(Read(1, digest, 0, 1).error().code(), Code::kNotFound);
}

// ---- Reads

TEST_F(DiskCacheTest, WrittenAndFullyReadObjectsAreCached) {
  Open();
  const std::string a = Bytes(300'000, 1), b = Bytes(50'000, 2);
  const uint32_t da = Put(1, a);
  auto db = base_->Put(Name(2), One(b));
  EXPECT_EQ(*Read(2, *db, 0, b.size()), b);  // The digest shows that this is the whole object.
  store_->AwaitFills();
  const auto reads = inner_->reads();
  EXPECT_EQ(*Read(1, da, 12'345, 70'000), a.substr(12'345, 70'000));
  EXPECT_EQ(*Read(2, *db, 1, 100), b.substr(1, 100));
  EXPECT_EQ(inner_->reads(), reads);
  EXPECT_EQ(store_->stats().hits, 2u);
  EXPECT_EQ(store_->stats().misses, 1u);
}

TEST_F(DiskCacheTest, SmallReadCachesObjectOnSecondMiss) {
  Open();
  const std::string bytes = Bytes(2 << 20, 1);
  auto digest = base_->Put(Name(1), One(bytes));
  EXPECT_EQ(*Read(1, *digest, 500'000, 4096), bytes.substr(500'000, 4096));
  store_->AwaitFills();
  EXPECT_FALSE(store_->IsCached(Name(1)));
  EXPECT_EQ(inner_->read_bytes(), 4096u);
  EXPECT_EQ(*Read(1, *digest, 900'000, 4096), bytes.substr(900'000, 4096));
  store_->AwaitFills();
  EXPECT_TRUE(store_->IsCached(Name(1)));
  auto other = base_->Put(Name(2), One(bytes));
  EXPECT_EQ(*Read(2, *other, 4096, 1 << 20),
            bytes.substr(4096, 1 << 20));  // A large read caches the object on the first miss.
  store_->AwaitFills();
  EXPECT_TRUE(store_->IsCached(Name(2)));
}

// The readers of the first object overlap. For the others, a fill can end just after a reader's miss.
TEST_F(DiskCacheTest, ReadersOfOneObjectShareTheRead) {
  constexpr uint64_t kObjects = 500, kReaders = 8;  // The fill queue can hold all objects.
  Open();
  const std::string bytes = Bytes(100, 1);
  uint32_t digest = 0;
  for (uint64_t id = 1; id <= kObjects; ++id) digest = *base_->Put(Name(id), One(bytes));
  std::atomic<uint64_t> next = 0;
  const auto read = [&] {
    for (uint64_t turn; (turn = next++) < kObjects * kReaders; std::this_thread::yield()) {
      ObjectName name = Name(1 + turn / kReaders);
      name.hint.object_bytes = bytes.size();
      std::string out(bytes.size(), '?');
      EXPECT_TRUE(turn % 2 ? store_->ReadWhole(name, digest).has_value()
                           : store_->Read(name, digest, 0, out.data(), out.size()).ok() && out == bytes);
    }
  };
  inner_->HoldReads(true);
  std::vector<std::jthread> readers;
  while (readers.size() < kReaders) readers.emplace_back(read);
  while (store_->stats().misses < kReaders) std::this_thread::yield();
  inner_->HoldReads(false);
  readers.clear();
  EXPECT_EQ(inner_->reads(), kObjects);
}

TEST_F(DiskCacheTest, EvictsLeastRecentlyUsedAcrossRestart) {
  options_.size_bytes = 500'000;
  Open();
  std::vector<uint32_t> digests{0};
  for (uint64_t i = 1; i <= 4; ++i) {
    digests.push_back(Put(i, Bytes(100'000, i)));
    store_->AwaitFills();
  }
  ASSERT_TRUE(Read(1, digests[1], 0, 10));  // Object 2 is now the least recently used.
  store_->SaveOrder();
  Open();
  EXPECT_TRUE(store_->IsCached(Name(1)) && store_->IsCached(Name(2)));
  for (uint64_t i = 5; i <= 6; ++i) {
    Put(i, Bytes(100'000, i));
    store_->AwaitFills();
  }
  EXPECT_TRUE(store_->IsCached(Name(1)));
  EXPECT_FALSE(store_->IsCached(Name(2)));
  EXPECT_TRUE(store_->IsCached(Name(6)));
  EXPECT_LE(store_->stats().bytes, options_.size_bytes);
  EXPECT_LE(disk_.used_bytes(), options_.size_bytes + 10'000);
}

TEST_F(DiskCacheTest, DamagedAndForeignFilesAreDropped) {
  Open();
  const std::string a = Bytes(100'000, 1), b = Bytes(100'000, 2);
  const uint32_t da = Put(1, a), db = Put(2, b);
  store_->AwaitFills();
  store_.reset();
  auto content = disk_.Files().at(PathOf(1));
  content[50'000] ^= 1;
  disk_.SetContent(PathOf(1), content);
  disk_.SetContent(PathOf(2), "short");
  disk_.SetContent("/cache/uuid/read/0/readme", "foreign");
  disk_.SetContent("/cache/uuid/order", "nonsense");
  Open();
  EXPECT_EQ(*Read(1, da, 0, a.size()), a);
  EXPECT_EQ(*Read(2, db, 0, b.size()), b);
  EXPECT_EQ(store_->stats().damaged, 2u);
  EXPECT_EQ(store_->stats().foreign, 1u);
  EXPECT_FALSE(disk_.Files().contains("/cache/uuid/read/0/readme"));
  store_->AwaitFills();
  inner_->SetFaults({.read_fails = 1});
  EXPECT_EQ(*Read(1, da, 0, a.size()), a) << "the object must be cached again";
}

TEST_F(DiskCacheTest, FailingDiskIsTakenOutOfUse) {
  options_.dirs = {"/cache", "/other"};
  Open();
  std::map<uint64_t, uint32_t> digests;
  for (uint64_t i = 1; i <= 20; ++i) digests[i] = Put(i, Bytes(10'000, i));
  store_->AwaitFills();
  ASSERT_EQ(store_->stats().objects, 20u);
  disk_.FailNth(SimDisk::Op::kRead, 1, Code::kIo, 1'000'000);
  for (auto [i, digest] : digests) EXPECT_EQ(*Read(i, digest, 0, 10'000), Bytes(10'000, i)) << i;
  EXPECT_EQ(store_->stats().disks_out, 2u);
  const auto tried = disk_.count(SimDisk::Op::kRead);
  for (auto [i, digest] : digests) EXPECT_EQ(*Read(i, digest, 5, 100), Bytes(10'000, i).substr(5, 100));
  EXPECT_EQ(disk_.count(SimDisk::Op::kRead), tried) << "a disk that is out of use was read";
  EXPECT_EQ(Put(21, "x"), *base_->Put(Name(99), One("x")));
}

TEST_F(DiskCacheTest, FullDiskCausesNoErrors) {
  disk_.SetCapacity(150'000);
  Open();
  std::map<uint64_t, uint32_t> digests;
  for (uint64_t i = 1; i <= 10; ++i) {
    digests[i] = Put(i, Bytes(60'000, i));
    store_->AwaitFills();
  }
  for (auto [i, digest] : digests) EXPECT_EQ(*Read(i, digest, 0, 60'000), Bytes(60'000, i));
  EXPECT_EQ(store_->stats().disks_out, 0u);
  EXPECT_GT(store_->stats().fills, 2u) << "eviction must make space";
}

TEST_F(DiskCacheTest, ObjectsOfFailedDiskAreCachedOnAnother) {
  options_.dirs = {"/cache", "/other"};
  Open();
  const uint32_t digest = Put(1, Bytes(10'000, 1));
  store_->AwaitFills();
  disk_.FailNth(SimDisk::Op::kRead, 1, Code::kIo, 1'000'000);
  while (store_->stats().disks_out == 0) ASSERT_TRUE(Read(1, digest, 5, 100));
  store_->AwaitFills();
  EXPECT_TRUE(store_->Warm(Name(1), digest).ok());
  EXPECT_TRUE(store_->IsCached(Name(1)));
}

TEST_F(DiskCacheTest, UncacheableObjectIsNotFetchedWhole) {
  options_.size_bytes = 1000;
  Open();
  const uint32_t digest = Put(1, Bytes(1 << 20, 1));
  store_->AwaitFills();
  for (int i = 0; i < 50; ++i) ASSERT_TRUE(Read(1, digest, 4096, 4096));
  EXPECT_LT(inner_->read_bytes(), 2u << 20);
}

TEST_F(DiskCacheTest, RespectsFreeSpaceRatio) {
  disk_.SetCapacity(1'000'000);
  options_.free_space_ratio = 0.5;
  Open();
  for (uint64_t i = 1; i <= 20; ++i) {
    Put(i, Bytes(60'000, i));
    store_->AwaitFills();
    EXPECT_GE(disk_.Space("/")->free_bytes, 490'000u);
  }
  EXPECT_GE(store_->stats().objects, 4u);
}

TEST_F(DiskCacheTest, DirectoryIsLockedPerFileSystem) {
  Open();
  auto second = DiskCacheStore::Open(disk_, MakeMemoryObjectStore(), options_);
  ASSERT_FALSE(second);
  EXPECT_EQ(second.error().code(), Code::kBusy);
  DiskCacheOptions other = options_;
  other.uuid = "another";
  EXPECT_TRUE(DiskCacheStore::Open(disk_, MakeMemoryObjectStore(), other));
}

TEST_F(DiskCacheTest, WarmsUpAndEvictsOnRequest) {
  Open();
  const std::string bytes = Bytes(100'000, 1);
  auto digest = base_->Put(Name(1), One(bytes));
  EXPECT_FALSE(store_->IsCached(Name(1)));
  ASSERT_TRUE(store_->Warm(Name(1), *digest).ok());
  EXPECT_TRUE(store_->IsCached(Name(1)));
  const auto reads = inner_->reads();
  ASSERT_TRUE(store_->Warm(Name(1), *digest).ok());
  EXPECT_EQ(*Read(1, *digest, 7, 70'000), bytes.substr(7, 70'000));
  EXPECT_EQ(inner_->reads(), reads);
  EXPECT_TRUE(store_->Evict(Name(1)));
  EXPECT_FALSE(store_->IsCached(Name(1)));
  EXPECT_FALSE(disk_.Files().contains(PathOf(1)));
  EXPECT_EQ(store_->Warm(Name(2), 0).code(), Code::kNotFound);
}

// ---- Write-back

class WritebackTest : public DiskCacheTest {
 protected:
  WritebackTest() { options_.writeback = true; }
  // Discards everything that was not synced, by default.
  void Crash(uint64_t seed = 1, SimDisk::Keep keep = SimDisk::Keep::kNothing) {
    store_.reset();
    disk_.Crash(seed, keep);
  }
};

TEST_F(WritebackTest, PendingObjectIsReadableAndUploaded) {
  Open();
  inner_->HoldPuts(true);
  const std::string bytes = Bytes(100'000, 1);
  const uint32_t digest = Put(1, bytes);
  ASSERT_TRUE(store_->Sync(std::vector{Name(1)}).ok());
  EXPECT_EQ(store_->stats().waiting_objects, 1u);
  EXPECT_GT(store_->stats().waiting_bytes, 100'000u);
  EXPECT_EQ(*Read(1, digest, 0, bytes.size()), bytes);
  EXPECT_EQ(*store_->Size(Name(1)), bytes.size());
  EXPECT_TRUE(IdsInStore().empty());
  std::vector<ObjectName> listed;
  ASSERT_TRUE(
      store_->List(ObjectId(0), [&](const auto& n) { return listed.push_back(n), true; }, nullptr).ok());
  EXPECT_EQ(listed, std::vector{Name(1)});
  EXPECT_TRUE(disk_.Files().contains(PathOf(1, "write")) && disk_.Files().contains(PathOf(1)));
  inner_->HoldPuts(false);
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_EQ(store_->stats().waiting_objects, 0u);
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{1});
  EXPECT_FALSE(disk_.Files().contains(PathOf(1, "write")));
  inner_->SetFaults({.read_fails = 1});
  EXPECT_EQ(*Read(1, digest, 0, bytes.size()), bytes) << "it must stay in the read cache";
}

TEST_F(WritebackTest, UploadsResumeAfterLongOutage) {
  Open();
  SetOutage(true);
  std::map<uint64_t, uint32_t> digests;
  for (uint64_t i = 1; i <= 30; ++i) digests[i] = Put(i, Bytes(5000, i));
  std::vector<ObjectName> names;
  for (auto [i, digest] : digests) names.push_back(Name(i));
  ASSERT_TRUE(store_->Sync(names).ok());
  while (store_->stats().upload_failures < 10) std::this_thread::yield();
  int asked = 0;
  EXPECT_EQ(store_->Drain([&](uint64_t objects, uint64_t) { return objects == 30 && ++asked < 2; }).code(),
            Code::kInterrupted);
  for (auto [i, digest] : digests) EXPECT_EQ(*Read(i, digest, 0, 5000), Bytes(5000, i));
  SetOutage(false);
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_EQ(IdsInStore().size(), 30u);
}

TEST_F(WritebackTest, PendingObjectsAreUploadedAfterCrash) {
  for (auto keep : {SimDisk::Keep::kNothing, SimDisk::Keep::kEverything, SimDisk::Keep::kSome}) {
    base_ = MakeMemoryObjectStore();
    Open();
    SetOutage(true);
    const std::string bytes = Bytes(100'000, 1);
    const uint32_t digest = Put(1, bytes);
    Put(5000, bytes);  // Never synced.
    ASSERT_TRUE(store_->Sync(std::vector{Name(1)}).ok());
    Crash(3, keep);
    Open();
    EXPECT_EQ(*Read(1, digest, 0, bytes.size()), bytes) << "before it is uploaded";
    ASSERT_TRUE(store_->Drain({}).ok());
    EXPECT_TRUE(IdsInStore().contains(1));
    IdsInStore().contains(5000) ? (void)store_->Delete(Name(5000)) : void();
    ASSERT_TRUE(store_->Delete(Name(1)).ok());
    EXPECT_FALSE(IdsInStore().contains(1));
  }
}

TEST_F(WritebackTest, RoundAdvancesWhenItsObjectsAreUploaded) {
  int announced = 0, forgotten = 0;
  options_.before_writeback = [&] { return ++announced, Status(); };
  auto forget = [&] { return ++forgotten, Status(); };
  options_.upload_threads = 0;
  Open();
  Put(1, "one");
  ASSERT_TRUE(store_->Sync(std::vector{Name(1)}).ok());
  EXPECT_TRUE(*store_->AdvanceUploadRound()) << "nothing was pending when the first round began";
  EXPECT_FALSE(*store_->AdvanceUploadRound());
  EXPECT_EQ(store_->EndWriteback(forget).code(), Code::kBusy);
  Crash();
  Open();
  EXPECT_FALSE(*store_->AdvanceUploadRound()) << "the previous process left a pending upload";
  store_.reset();
  options_.upload_threads = 2;
  Open();
  ASSERT_TRUE(store_->Drain({}).ok());
  SetOutage(true);
  Put(2, "two");
  EXPECT_TRUE(*store_->AdvanceUploadRound()) << "the first is uploaded; the second came later";
  EXPECT_FALSE(*store_->AdvanceUploadRound());
  SetOutage(false);
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_TRUE(*store_->AdvanceUploadRound());
  EXPECT_EQ(announced, 2) << "once by each process";
  EXPECT_TRUE(store_->EndWriteback(forget).ok());
  EXPECT_EQ(forgotten, 1);
  Put(3, "three");
  EXPECT_EQ(announced, 3) << "before_writeback must be called again";
}

TEST_F(WritebackTest, DeletingCancelsTheUpload) {
  Open();
  SetOutage(true);
  Put(1, "one");
  ASSERT_TRUE(store_->Sync(std::vector{Name(1)}).ok());
  while (store_->stats().upload_failures == 0) std::this_thread::yield();
  EXPECT_FALSE(store_->Delete(Name(1)).ok()) << "an attempt may have stored it, and the store is unreachable";
  EXPECT_EQ(store_->stats().waiting_objects, 0u);
  Crash();
  Open();
  EXPECT_EQ(store_->stats().waiting_objects, 0u) << "it does not come back";
  EXPECT_TRUE(store_->Delete(Name(1)).ok());
  EXPECT_TRUE(IdsInStore().empty());
}

TEST_F(WritebackTest, DeleteWaitsForUploadInFlight) {
  Open();
  inner_->HoldPuts(true);
  Put(1, "one");
  inner_->AwaitBlockedPuts(1);
  std::thread deleter([&] { EXPECT_TRUE(store_->Delete(Name(1)).ok()); });
  inner_->HoldPuts(false);
  deleter.join();
  EXPECT_TRUE(IdsInStore().empty());
  EXPECT_EQ(store_->stats().objects, 0u);
  EXPECT_EQ(store_->stats().bytes, 0u);
}

TEST_F(WritebackTest, CrashDoesNotResurrectDeletedObject) {
  Open();
  inner_->HoldPuts(true);  // Its file in write/ must be durable before it is removed.
  Put(1, "one");
  ASSERT_TRUE(store_->Sync(std::vector{Name(1)}).ok());
  inner_->HoldPuts(false);
  while (store_->stats().waiting_objects > 0) std::this_thread::yield();  // Drain would sync the removal.
  ASSERT_TRUE(store_->Delete(Name(1)).ok());
  Crash();
  Open();
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_TRUE(IdsInStore().empty());
}

// Shows that the test above fails if the directory is not synced.
TEST_F(WritebackTest, CrashTestDetectsUnsyncedRemoval) {
  Open();
  inner_->HoldPuts(true);  // Its file in write/ must be durable before it is removed.
  Put(1, "one");
  ASSERT_TRUE(store_->Sync(std::vector{Name(1)}).ok());
  inner_->HoldPuts(false);
  while (store_->stats().waiting_objects > 0) std::this_thread::yield();
  disk_.SetIgnoreSyncs(true);
  ASSERT_TRUE(store_->Delete(Name(1)).ok());
  Crash();
  disk_.SetIgnoreSyncs(false);
  Open();
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{1});
}

TEST_F(WritebackTest, CompactedObjectIsWrittenThrough) {
  Open();
  ObjectName compacted = Name(1);
  compacted.compaction = 1;
  SetOutage(true);
  EXPECT_FALSE(store_->Put(compacted, One("stored long ago")));
  SetOutage(false);
  ASSERT_TRUE(store_->Put(compacted, One("stored long ago")));
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{1});
}

TEST_F(WritebackTest, PutWritesThroughWhenCacheIsFull) {
  options_.size_bytes = 250'000;
  Open();
  inner_->HoldPuts(true);
  Put(1, Bytes(100'000, 1));
  Put(2, Bytes(100'000, 2));
  std::thread third([&] { Put(3, Bytes(100'000, 3)); });
  inner_->AwaitBlockedPuts(3);  // Two uploads, and the third Put itself.
  inner_->HoldPuts(false);
  third.join();
  EXPECT_EQ(store_->stats().put_through, 1u);
  ASSERT_TRUE(store_->Sync(std::vector{Name(3), Name(1)}).ok());
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_EQ(IdsInStore().size(), 3u);
}

TEST_F(WritebackTest, PutWritesThroughWhenDiskIsFull) {
  disk_.SetCapacity(150'000);
  Open();
  inner_->HoldPuts(true);
  const uint32_t one = Put(1, Bytes(100'000, 1));
  inner_->AwaitBlockedPuts(1);
  inner_->HoldPuts(false);
  SetOutage(false);
  const uint32_t two = Put(2, Bytes(100'000, 2));
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_EQ(*Read(1, one, 0, 100'000), Bytes(100'000, 1));
  EXPECT_EQ(*Read(2, two, 0, 100'000), Bytes(100'000, 2));
}

TEST_F(WritebackTest, PutWritesThroughUntilBeforeWritebackSucceeds) {
  int noted = 0;
  bool fails = true;
  options_.before_writeback = [&]() -> Status { return ++noted, fails ? Status(Code::kIo, "no") : Status(); };
  Open();
  EXPECT_EQ(noted, 0);
  Put(1, "one");
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{1}) << "it went to the store";
  fails = false;
  SetOutage(true);
  Put(2, "two");
  Put(3, "three");
  EXPECT_EQ(noted, 2);
  EXPECT_EQ(store_->stats().waiting_objects, 2u);
}

TEST_F(WritebackTest, TornAndDamagedFilesAreNotUploaded) {
  Open();
  SetOutage(true);
  const std::string bytes = Bytes(50'000, 1);
  const uint32_t digest = Put(1, bytes);
  Put(2, bytes);
  store_.reset();
  auto content = disk_.Files().at(PathOf(1, "write"));
  content[20'000] ^= 1;
  disk_.SetContent(PathOf(1, "write"), content);
  disk_.SetContent(PathOf(2, "write"), content.substr(0, 30'000));
  options_.upload_threads = 0;
  Open();
  EXPECT_EQ(store_->stats().waiting_objects, 1u) << "the incomplete file must be discarded";
  EXPECT_EQ(*Read(1, digest, 0, 4096), bytes.substr(0, 4096));
  EXPECT_EQ(Read(1, digest, 20'000, 100).error().code(), Code::kCorrupt);
  options_.upload_threads = 1;
  Open();
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_TRUE(IdsInStore().empty()) << "wrong bytes are not uploaded";
  EXPECT_TRUE(disk_.Files().contains("/cache/uuid/damaged/1_0_0_1_77"));
}

TEST_F(WritebackTest, DamagedFooterIsRepaired) {
  Open();
  SetOutage(true);
  const std::string bytes = Bytes(50'000, 1);
  const uint32_t digest = Put(1, bytes);
  store_.reset();
  auto content = disk_.Files().at(PathOf(1, "write"));
  content[content.size() - 1] ^= 1;
  disk_.SetContent(PathOf(1, "write"), content);
  options_.upload_threads = 0;
  Open();
  EXPECT_EQ(store_->stats().waiting_objects, 1u);
  options_.upload_threads = 1;
  Open();
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_EQ(*Read(1, digest, 0, 50'000), bytes);
  EXPECT_EQ(IdsInStore().size(), 1u);
}

// The file stays on a read-only disk, but the store has the object.
TEST_F(WritebackTest, SyncOfUploadedObjectDoesNotNeedDisk) {
  Open();
  disk_.FailNth(SimDisk::Op::kRemove, 1, Code::kReadOnly, 1'000'000);
  Put(1, Bytes(50'000, 1));
  while (store_->stats().upload_failures == 0) std::this_thread::yield();
  disk_.FailNth(SimDisk::Op::kSync, 1, Code::kIo, 1'000'000);
  EXPECT_TRUE(store_->Sync(std::vector{Name(1)}).ok());
  EXPECT_EQ(IdsInStore().size(), 1u);
}

// kReadOnly from a cache disk must not be treated as a failure of the store.
TEST_F(WritebackTest, ReadOnlyDiskDoesNotBlockUploads) {
  Open();
  disk_.FailNth(SimDisk::Op::kRemove, 1, Code::kReadOnly, 1'000'000);
  for (uint64_t i = 1; i <= 20; ++i) Put(i, Bytes(5000, i));
  EXPECT_TRUE(store_->Drain({}).ok());
  EXPECT_EQ(IdsInStore().size(), 20u);
  EXPECT_GT(store_->stats().waiting_objects, 0u) << "files that cannot be removed are still counted";
  disk_.ClearFaults();
  ASSERT_TRUE(store_->Drain({}).ok());
  while (store_->stats().waiting_objects > 0) std::this_thread::yield();
}

TEST_F(WritebackTest, LostObjectIsReportedOnce) {
  Open();
  SetOutage(true);
  Put(1, "one");
  Put(2, "two");
  disk_.SetContent(PathOf(1, "write"), "eno");
  // An upload that has already read the intact file would succeed after the outage.
  ASSERT_TRUE(test::Eventually([&] { return store_->lost() == 1; }));
  SetOutage(false);
  ASSERT_TRUE(store_->Drain({}).ok());
  const std::vector both{Name(1), Name(2)};
  EXPECT_EQ(store_->Sync(both).code(), Code::kIo);
  EXPECT_TRUE(store_->Sync(both).ok());
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{2});
}

TEST_F(WritebackTest, UnreadableObjectIsEventuallyQuarantined) {
  options_.min_backoff = std::chrono::microseconds(10);
  Open();
  disk_.FailNth(SimDisk::Op::kRead, 1, Code::kIo, 1'000'000);  // The upload can start at once.
  Put(1, "one");
  ASSERT_TRUE(store_->Drain({}).ok());
  EXPECT_TRUE(disk_.Files().contains("/cache/uuid/damaged/" + Name(1).ToString()));
}

TEST_F(WritebackTest, DeadDiskLosesOnlyItsPendingObjects) {
  options_.min_backoff = std::chrono::microseconds(10);
  Open();
  for (auto op : {SimDisk::Op::kRead, SimDisk::Op::kRename, SimDisk::Op::kRemove, SimDisk::Op::kSync})
    disk_.FailNth(op, 1, Code::kIo, uint64_t{1} << 40);
  Put(1, "one");
  EXPECT_TRUE(store_->Drain({}).ok()) << "Drain must not wait for a lost object";
  EXPECT_EQ(store_->lost(), 1u);
  Put(2, "two");
  const std::vector both{Name(1), Name(2)};
  EXPECT_EQ(store_->Sync(both).code(), Code::kIo);
  EXPECT_TRUE(store_->Sync(both).ok()) << "the loss is reported once";
  EXPECT_FALSE(store_->DeleteMany(both).ok());
  EXPECT_EQ(IdsInStore(), std::set<uint64_t>{}) << "the other one is deleted";
  EXPECT_TRUE(store_->Sync(std::vector{Name(1)}).ok()) << "a failed deletion must not repeat the report";
  disk_.ClearFaults();
  while (store_->stats().waiting_objects > 0) std::this_thread::yield();
  // The disk may have recovered between a failed read and the attempt to quarantine the object.
  const bool quarantined = disk_.Files().contains("/cache/uuid/damaged/" + Name(1).ToString());
  EXPECT_EQ(IdsInStore(), quarantined ? std::set<uint64_t>{} : std::set<uint64_t>{1});
  EXPECT_EQ(store_->lost(), 1u);
}

// Its file leaves write/ by a rename to damaged/, which a sync of write/ alone does not make durable.
TEST_F(WritebackTest, CrashDoesNotResurrectQuarantinedObject) {
  for (const uint64_t object_id : {1, 2}) {
    SCOPED_TRACE(object_id);
    Open();
    SetOutage(true);
    Put(object_id, Bytes(50'000, 1));
    ASSERT_TRUE(store_->Sync(std::vector{Name(object_id)}).ok());
    store_.reset();
    auto content = disk_.Files().at(PathOf(object_id, "write"));
    content[20'000] ^= 1;
    disk_.SetContent(PathOf(object_id, "write"), content);
    Open();
    while (store_->stats().waiting_objects > 0) std::this_thread::yield();  // Drain would sync the removal.
    const std::string aside = "/cache/uuid/damaged/" + Name(object_id).ToString();
    ASSERT_TRUE(disk_.Files().contains(aside));
    if (object_id == 2) Open();  // The new process does not know about the unsynced rename.
    ASSERT_TRUE(store_->Delete(Name(object_id)).ok());
    Crash();
    EXPECT_FALSE(disk_.Files().contains(PathOf(object_id, "write")));
    EXPECT_TRUE(disk_.Files().contains(aside)) << "the file must remain for inspection";
    Open();
    EXPECT_EQ(store_->stats().waiting_objects, 0u);
  }
}

TEST_F(WritebackTest, ReadOnlyCacheServesPendingObjectsAndChangesNothing) {
  Open();
  SetOutage(true);
  const uint32_t digest = Put(1, "one");
  store_.reset();
  const auto before = disk_.Files();
  options_.read_only = true;
  Open();
  EXPECT_EQ(*Read(1, digest, 0, 3), "one");
  EXPECT_EQ(store_->Stat(Name(1))->size, 3u);
  int listed = 0;
  ASSERT_TRUE(store_->List(ObjectId(0), [&](const auto&) { return ++listed > 0; }, nullptr).ok());
  EXPECT_EQ(listed, 1);
  EXPECT_EQ(store_->Delete(Name(1)).code(), Code::kReadOnly);
  EXPECT_EQ(store_->Drain({}).code(), Code::kInterrupted);
  SleepFor(std::chrono::milliseconds(50));  // Time for an upload that must not happen.
  store_.reset();
  EXPECT_EQ(disk_.Files(), before);
  EXPECT_TRUE(IdsInStore().empty());
}

// ---- Model test

// Runs rounds of random operations with store outages and damaged files. Each round ends in a power cut at a
// random disk operation. If `lies`, the disk ignores syncs. Returns the violations that it found.
std::vector<std::string> RunModel(uint64_t seed, bool lies, bool writeback) {
  SetLogSink([](LogLevel, const std::string&) {});  // Thousands of failures are expected.
  std::vector<std::string> wrong;
  std::mt19937_64 random(seed);
  auto chance = [&](uint32_t percent) { return random() % 100 < percent; };
  SimDisk disk;
  auto base = MakeMemoryObjectStore();
  DiskCacheOptions options;
  options.dirs = {"/a", "/b"};
  options.uuid = "u";
  options.size_bytes = 300'000;
  options.free_space_ratio = 0;
  options.writeback = writeback;
  options.upload_threads = 2;
  // Retries after disk errors start at min_backoff and ignore max_backoff. They must be slow, or a loaded
  // machine gives up objects as unreadable between the simulated power cut and the crash.
  options.min_backoff = std::chrono::milliseconds(100);
  options.max_backoff = std::chrono::milliseconds(2);
  struct Known {
    std::string bytes;
    uint32_t digest = 0;
    bool synced = false, maybe_gone = false;
  };
  std::map<uint64_t, Known> live;
  std::set<uint64_t> deleted;
  uint64_t next = 1;

  for (int round = 0; round < 6 && wrong.empty(); ++round) {
    std::atomic<uint64_t> left{10 + random() % 400};
    disk.SetHook([&](SimDisk::Op, const std::string&) {
      if (left.fetch_sub(1) != 1) return;
      for (int op = 0; op < static_cast<int>(SimDisk::Op::kCount_); ++op) {
        disk.FailNth(static_cast<SimDisk::Op>(op), 1, Code::kIo, uint64_t{1} << 40);
      }
    });
    auto faults = std::make_unique<test::FaultObjectStore>(*base, seed + static_cast<uint64_t>(round));
    test::FaultObjectStore* inner = faults.get();
    auto opened = DiskCacheStore::Open(disk, std::move(faults), options);
    for (int step = 0; opened && step < 120 && wrong.empty(); ++step) {
      DiskCacheStore& store = **opened;
      if (chance(5)) inner->SetFaults({});
      if (chance(5)) inner->SetFaults({.put_fails = 1, .read_fails = 1, .delete_fails = 1});
      if (chance(5))
        inner->SetFaults({.put_fails = 0.2, .put_fails_after = 0.2, .delete_fails = 0.2, .yields = 0.5});
      auto pick =
          live.empty() ? live.end() : std::next(live.begin(), static_cast<ptrdiff_t>(random() % live.size()));
      if (chance(35)) {
        Known k{.bytes = Bytes(1 + random() % 20'000, random())};
        const uint64_t object_id = next += random() % 3000 + 1;
        auto digest = store.Put(Name(object_id), One(k.bytes));
        if (digest) {
          k.digest = *digest;
          live[object_id] = k;
        } else if (store.Delete(Name(object_id)).ok()) {  // As the data layer does.
          deleted.insert(object_id);
        }
      } else if (pick == live.end()) {
        continue;
      } else if (chance(25)) {
        std::vector<ObjectName> names;
        for (auto& [object_id, k] : live) {
          if (chance(50) && !k.maybe_gone) names.push_back(Name(object_id));
        }
        if (store.Sync(names).ok()) {
          for (const auto& name : names) live[name.object_id.value].synced = true;
        }
      } else if (chance(25)) {
        if (store.Delete(Name(pick->first)).ok()) {
          deleted.insert(pick->first);
          live.erase(pick);
        } else {
          pick->second.maybe_gone = true;
        }
      } else if (chance(10)) {
        store.Evict(Name(pick->first));
      } else {
        const Known& k = pick->second;
        const size_t at = random() % k.bytes.size();
        std::string out(k.bytes.size() - at, '?');
        Status s = store.Read(Name(pick->first), k.digest, chance(50) ? 0 : at, out.data(), out.size());
        if (s.ok() && out != k.bytes.substr(at) && out != k.bytes.substr(0, out.size()))
          wrong.push_back("wrong bytes");
        if (s.code() == Code::kNotFound && !k.maybe_gone) wrong.push_back("not found while running");
      }
    }
    if (opened) opened->reset();
    disk.SetHook({});
    disk.ClearFaults();
    if (lies) disk.SetIgnoreSyncs(true);
    disk.Crash(random());
    if (chance(50)) {  // Damage files of the read cache, except links to pending uploads.
      for (const auto& [path, content] : disk.Files()) {
        if (path.find("/read/") == path.npos || content.empty() || !chance(10)) continue;
        std::string other = path;
        other.replace(other.find("/read/"), 6, "/write/");
        if (disk.Files().contains(other)) continue;
        std::string damaged = content;
        damaged[random() % damaged.size()] ^= 4;
        disk.SetContent(path, damaged);
      }
    }
    // All synced objects must exist. Unreferenced ones are deleted, as a mount does.
    auto again = DiskCacheStore::Open(disk, std::make_unique<test::FaultObjectStore>(*base, 1), options);
    if (!again) return {"cannot be opened: " + again.error().ToString()};
    for (auto it = live.begin(); it != live.end();) {
      const auto& [object_id, k] = *it;
      std::string out(k.bytes.size(), '?');
      Status s = (*again)->Read(Name(object_id), k.digest, 0, out.data(), out.size());
      if (s.ok() && out != k.bytes) wrong.push_back("wrong bytes of " + std::to_string(object_id));
      if (!s.ok() && k.synced && !k.maybe_gone)
        wrong.push_back("lost " + std::to_string(object_id) + ": " + s.ToString());
      it = s.ok() && k.synced && !k.maybe_gone ? std::next(it) : live.erase(it);
    }
    std::vector<ObjectName> unknown;
    (void)(*again)->List(
        ObjectId(0),
        [&](const ObjectName& n) {
          if (!live.contains(n.object_id.value)) unknown.push_back(n);
          if (deleted.contains(n.object_id.value)) wrong.push_back("came back: " + n.ToString());
          return true;
        },
        nullptr);
    if (!(*again)->DeleteMany(unknown).ok()) wrong.push_back("cannot delete");
    for (const auto& n : unknown) deleted.insert(n.object_id.value);
    if (chance(50) && !(*again)->Drain({}).ok()) wrong.push_back("does not drain");
    if ((*again)->stats().waiting_objects == 0) {
      std::set<uint64_t> in_store;
      (void)base->List(ObjectId(0),
                       [&](const ObjectName& n) { return in_store.insert(n.object_id.value).second; });
      for (const auto& [object_id, k] : live) {
        if (!in_store.contains(object_id)) wrong.push_back("not uploaded: " + std::to_string(object_id));
      }
      if (in_store.size() > live.size()) wrong.push_back("leaked objects");
    }
    for (auto& [object_id, k] : live) {
      k.synced = (*again)->Sync(std::vector{Name(object_id)}).ok();
    }
  }
  return wrong;
}

TEST(DiskCacheModel, WritebackSurvivesCrashes) {
  for (uint64_t seed = 1; seed <= 60; ++seed) {
    auto wrong = RunModel(seed, false, true);
    ASSERT_TRUE(wrong.empty()) << "seed " << seed << ": " << wrong[0];
  }
}

TEST(DiskCacheModel, ReadCacheSurvivesCrashes) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    auto wrong = RunModel(seed, false, false);
    ASSERT_TRUE(wrong.empty()) << "seed " << seed << ": " << wrong[0];
  }
}

TEST(DiskCacheModel, DetectsDiskThatIgnoresSyncs) {
  size_t noticed = 0;
  for (uint64_t seed = 1; seed <= 10; ++seed) noticed += !RunModel(seed, true, true).empty();
  EXPECT_GT(noticed, 0u);
}

// ---- The LRU order file

TEST(CacheOrder, RoundTripsAndRejectsDamage) {
  std::vector<CachedObject> objects;
  for (uint64_t i = 1; i <= 50; ++i)
    objects.push_back({{ObjectId(i), 1, 2, FsId(3), InodeId(i * 7)}, i * 1000});
  const std::string bytes = EncodeCacheOrder(objects);
  EXPECT_EQ(*DecodeCacheOrder(bytes), objects);
  EXPECT_TRUE(DecodeCacheOrder(EncodeCacheOrder({}))->empty());
  for (size_t at = 0; at < bytes.size(); ++at) {
    std::string damaged = bytes;
    damaged[at] ^= 0x10;
    EXPECT_FALSE(DecodeCacheOrder(damaged)) << at;
    EXPECT_FALSE(DecodeCacheOrder(bytes.substr(0, at))) << at;
  }
}

}  // namespace
}  // namespace curvefs::store
