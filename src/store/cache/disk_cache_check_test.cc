// Another process deletes or replaces cache directories while the cache is open. These tests use the real
// disk because they depend on inode numbers, locks and open descriptors.
#include <gtest/gtest.h>
#include <stdlib.h>

#include <filesystem>

#include "common/base/log.h"
#include "store/cache/disk_cache_store.h"
#include "test/support/fault_object_store.h"
#include "test/support/memory_object_store.h"

namespace curvefs::store {
namespace {

namespace fs = std::filesystem;

class CacheRecoveryTest : public testing::Test {
 protected:
  void SetUp() override {
    top_ = testing::TempDir() + "/curvefs-cache-XXXXXX";
    ASSERT_NE(::mkdtemp(top_.data()), nullptr);
    fs::create_directory(top_ + "/parent");
    dir_ = top_ + "/parent/cache";
    options_ = {.dirs = {dir_}, .uuid = "uuid", .free_space_ratio = 0, .check_interval = Duration(0)};
    SetLogSink([this](LogLevel level, const std::string& line) {
      MutexLock lock(log_mu_);
      log_ += (level == LogLevel::kError ? "ERROR " : "") + line + "\n";
    });
  }
  void TearDown() override {
    store_.reset();
    SetLogSink(nullptr);
    fs::remove_all(top_);
  }

  Result<std::unique_ptr<DiskCacheStore>> TryOpen() {
    return DiskCacheStore::Open(Disk::Posix(), std::make_unique<test::FaultObjectStore>(*remote_, 1),
                                options_);
  }
  void Open() {
    store_.reset();
    auto opened = TryOpen();
    ASSERT_TRUE(opened) << opened.error().ToString();
    store_ = *std::move(opened);
  }
  void OpenWithoutUploads() {
    options_.writeback = true;
    options_.upload_threads = 0;
    Open();
  }
  static ObjectName Name(uint64_t object_id) { return {ObjectId(object_id), 0, 0, FsId(1), InodeId(77)}; }
  uint32_t Put(uint64_t object_id) {
    const auto digest = store_->Put(Name(object_id), {BufferSlice::CopyOf("content")});
    EXPECT_TRUE(digest);
    store_->AwaitFills();
    return digest.value_or(0);
  }
  std::string File(const std::string& area, uint64_t object_id) {
    return dir_ + "/uuid/" + area + "/" + DirectoryStorePath(Name(object_id));
  }
  bool Logged(std::string_view text) {
    MutexLock lock(log_mu_);
    return log_.contains(text);
  }

  std::string top_, dir_;
  Mutex log_mu_;
  std::string log_;
  DiskCacheOptions options_;
  std::unique_ptr<ObjectStore> remote_ = MakeMemoryObjectStore();
  std::unique_ptr<DiskCacheStore> store_;
};

TEST_F(CacheRecoveryTest, CachesAgainAfterAnyDirectoryIsDeleted) {
  Open();
  const uint32_t digest = Put(1);
  for (const std::string& victim : {dir_ + "/uuid/read", dir_ + "/uuid", dir_, top_ + "/parent"}) {
    SCOPED_TRACE(victim);
    fs::remove_all(victim);
    store_->CheckDisks();
    EXPECT_EQ(store_->stats().objects, 0u);
    EXPECT_EQ(store_->stats().bytes, 0u);
    EXPECT_TRUE(store_->Warm(Name(1), digest).ok());
    EXPECT_TRUE(fs::exists(File("read", 1)));
    EXPECT_EQ(TryOpen().error().code(), Code::kBusy) << "the directory is locked again";
  }
  EXPECT_TRUE(Logged("recreated a cache directory"));
  EXPECT_EQ(store_->stats().vanished, 4u);
}

TEST_F(CacheRecoveryTest, DeletedFileIsNotReportedAsCached) {
  Open();
  Put(1);
  Put(2);
  fs::remove(File("read", 1));
  EXPECT_FALSE(store_->IsCached(Name(1)));
  EXPECT_TRUE(store_->IsCached(Name(2)));
  store_->CheckDisks();
  EXPECT_TRUE(Logged("cached_objects_dropped=1"));
}

TEST_F(CacheRecoveryTest, LocksACopyThatReplacesTheDirectory) {
  Open();
  Put(1);
  fs::rename(dir_, top_ + "/old");
  fs::copy(top_ + "/old", dir_, fs::copy_options::recursive);
  EXPECT_TRUE(store_->IsCached(Name(1)));
  EXPECT_EQ(TryOpen().error().code(), Code::kBusy);
}

TEST_F(CacheRecoveryTest, StaysOutOfADirectoryThatAnotherMountHasTaken) {
  Open();
  Put(1);
  fs::remove_all(dir_);
  auto other = TryOpen();
  ASSERT_TRUE(other);
  Put(2);
  EXPECT_FALSE(fs::exists(File("read", 2)));
  EXPECT_EQ(store_->stats().disks_out, 1u);
  EXPECT_TRUE(Logged("ERROR a cache directory was emptied"));
  other->reset();
  store_->CheckDisks();
  Put(3);
  EXPECT_TRUE(fs::exists(File("read", 3)));
}

TEST_F(CacheRecoveryTest, SyncRestoresAPendingObjectFromItsDescriptor) {
  OpenWithoutUploads();
  const uint32_t digest = Put(1);
  fs::remove_all(dir_);
  EXPECT_TRUE(store_->Sync(std::vector{Name(1)}).ok());
  EXPECT_EQ(store_->lost(), 0u);
  options_.upload_threads = 1;
  Open();
  ASSERT_TRUE(store_->Drain(nullptr).ok());
  EXPECT_TRUE(remote_->ReadWhole(Name(1), digest));
}

TEST_F(CacheRecoveryTest, ReportsAPendingObjectThatIsGone) {
  OpenWithoutUploads();
  const uint32_t digest = Put(1);
  for (uint64_t object_id = 2; object_id < 300; ++object_id)
    Put(object_id);  // Closes the descriptor of the first object.
  fs::remove(File("write", 1));
  fs::remove(File("read", 1));
  for (int i = 0; i < 4; ++i) store_->CheckDisks();  // Each call checks a sample.
  EXPECT_TRUE(Logged("ERROR data lost"));
  EXPECT_TRUE(Logged("object=" + Name(1).ToString() + " inode=77"));
  EXPECT_EQ(store_->lost(), 1u);
  EXPECT_EQ(store_->stats().lost_objects, 1u);
  EXPECT_FALSE(store_->IsCached(Name(1)));
  EXPECT_FALSE(store_->ReadWhole(Name(1), digest));
  EXPECT_EQ(store_->Sync(std::vector{Name(1)}).code(), Code::kIo);
}

}  // namespace
}  // namespace curvefs::store
