// Tests of the disk cache on a disk that hangs or is slow.
#include <gtest/gtest.h>

#include <atomic>
#include <deque>

#include "store/cache/disk_cache_store.h"
#include "store/objects_test.h"
#include "test/support/eventually.h"
#include "test/support/fault_object_store.h"
#include "test/support/memory_object_store.h"
#include "test/support/sim_disk.h"

namespace curvefs::store {
namespace {

class HungCacheTest : public testing::Test {
 protected:
  using Op = test::SimDisk::Op;
  static constexpr Duration kBrief = std::chrono::milliseconds(200);

  // The disk is never destroyed, because abandoned calls may outlive the test.
  struct SlowDisk {
    SlowDisk() {
      disk.SetHook([this](Op op, const std::string&) {
        while (hangs || (syncs_hang && op == Op::kSync)) SleepFor(std::chrono::milliseconds(1));
        if (slow && op == Op::kRead) SleepFor(kBrief / 4);
      });
    }
    test::SimDisk disk;
    std::atomic<bool> hangs = false, syncs_hang = false, slow = false;
  };
  static SlowDisk& NewDisk() {
    static auto* const all = new std::deque<SlowDisk>;
    return all->emplace_back();
  }
  ~HungCacheTest() override { disk_.hangs = disk_.syncs_hang = false; }

  Status Open() {
    cache_.reset();
    auto inner = std::make_unique<test::FaultObjectStore>(*base_, 1);
    inner_ = inner.get();
    ASSIGN_OR_RETURN(cache_, DiskCacheStore::Open(disk_.disk, std::move(inner), options_));
    return {};
  }
  uint32_t Put(uint64_t id) {
    const uint32_t digest = cache_->Put(Name(id), One(data_)).value();
    cache_->AwaitFills();
    return digest;
  }
  Code Read(uint64_t id, uint32_t digest) {
    std::string out(data_.size(), '?');
    const Status s = cache_->Read(Name(id), digest, 0, out.data(), out.size());
    EXPECT_TRUE(!s.ok() || out == data_);
    return s.code();
  }
  Code Sync(uint64_t id) { return cache_->Sync(std::vector{Name(id)}).code(); }
  bool Recovers() {
    return test::Eventually([&] { return cache_->stats().disk_problem.empty(); });
  }

  SlowDisk& disk_ = NewDisk();
  const std::string data_ = std::string(10'000, 'x');
  const std::unique_ptr<ObjectStore> base_ = MakeMemoryObjectStore();
  test::FaultObjectStore* inner_ = nullptr;
  DiskCacheOptions options_{.dirs = {"/cache"},
                            .uuid = "uuid",
                            .free_space_ratio = 0,
                            .min_backoff = std::chrono::milliseconds(1),
                            .max_backoff = std::chrono::milliseconds(4),
                            .check_interval = {},
                            .timeouts = {.brief = kBrief, .full = std::chrono::minutes(10)}};
  std::unique_ptr<DiskCacheStore> cache_;
};

TEST_F(HungCacheTest, RequestsUseTheStoreUntilTheDiskRespondsAgain) {
  ASSERT_TRUE(Open().ok());
  const uint32_t digest = Put(1);
  Put(2);
  disk_.hangs = true;
  EXPECT_EQ(Read(1, digest), Code::kOk);
  EXPECT_NE(cache_->stats().disk_problem, "");
  EXPECT_FALSE(cache_->CanFill() || cache_->Contains(Name(1)));
  EXPECT_TRUE(cache_->ReadWhole(Name(1), digest));
  EXPECT_EQ(Read(3, Put(3)), Code::kOk);
  EXPECT_TRUE(cache_->Delete(Name(2)).ok());

  disk_.hangs = false;
  ASSERT_TRUE(Recovers());
  const uint64_t hits = cache_->stats().hits;
  EXPECT_EQ(Read(1, digest), Code::kOk);
  EXPECT_EQ(cache_->stats().hits, hits + 1);
  cache_->CheckDisks();
  EXPECT_FALSE(disk_.disk.Files().contains("/cache/uuid/read/" + DirectoryStorePath(Name(2))));
}

TEST_F(HungCacheTest, AbandonedReadDoesNotOverwriteTheResult) {
  ASSERT_TRUE(Open().ok());
  const uint32_t digest = Put(1);
  const std::string path = "/cache/uuid/read/" + DirectoryStorePath(Name(1));
  ASSERT_TRUE(disk_.disk.Open(path, Disk::Mode::kReadWrite).value()->Write(0, "damage").ok());
  disk_.hangs = true;
  const auto bytes = ReadIntoNewBuffer(
      data_.size(), [&](char* out) { return cache_->Read(Name(1), digest, 0, out, data_.size()); });
  disk_.hangs = false;
  ASSERT_TRUE(bytes && Recovers());
  EXPECT_EQ(std::string_view((*bytes)->data(), (*bytes)->size()), data_);
}

TEST_F(HungCacheTest, SlowDiskIsBypassed) {
  ASSERT_TRUE(Open().ok());
  const uint32_t digest = Put(1);
  disk_.slow = true;
  for (int i = 0; i < 10 && inner_->read_bytes() == 0; ++i) EXPECT_EQ(Read(1, digest), Code::kOk);
  EXPECT_GT(inner_->read_bytes(), 0u);
}

TEST_F(HungCacheTest, WriteBackFallsBackToTheStore) {
  options_.writeback = true;
  ASSERT_TRUE(Open().ok());
  disk_.hangs = true;
  const uint32_t digest = Put(1);
  EXPECT_EQ(Sync(1), Code::kOk);
  EXPECT_TRUE(base_->ReadWhole(Name(1), digest));
  EXPECT_TRUE(cache_->Drain(nullptr).ok());
  cache_->SaveOrder();
  cache_.reset();
}

TEST_F(HungCacheTest, UploadReplacesASyncThatHangs) {
  options_.writeback = true;
  ASSERT_TRUE(Open().ok());
  disk_.syncs_hang = true;
  const uint32_t digest = Put(1);
  EXPECT_EQ(Sync(1), Code::kOk);
  EXPECT_TRUE(base_->ReadWhole(Name(1), digest));
}

TEST_F(HungCacheTest, PendingUploadFailsItsUsersButIsNotLost) {
  options_.writeback = true;
  options_.timeouts.full = 2 * kBrief;
  ASSERT_TRUE(Open().ok());
  inner_->SetFaults({.put_fails = 1});
  const uint32_t digest = Put(1);
  disk_.hangs = true;
  EXPECT_EQ(Read(1, digest), Code::kUnavailable);
  EXPECT_EQ(Sync(1), Code::kUnavailable);
  EXPECT_EQ(cache_->Drain(nullptr).code(), Code::kUnavailable);

  disk_.hangs = false;
  inner_->SetFaults({});
  ASSERT_TRUE(Recovers());
  EXPECT_TRUE(cache_->Drain(nullptr).ok());
  EXPECT_TRUE(base_->ReadWhole(Name(1), digest));
  EXPECT_EQ(cache_->lost(), 0u);
}

TEST_F(HungCacheTest, StartFailsInsteadOfHanging) {
  options_.timeouts.full = kBrief;
  disk_.hangs = true;
  EXPECT_EQ(Open().code(), Code::kUnavailable);
}

}  // namespace
}  // namespace curvefs::store
