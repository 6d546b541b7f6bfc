#include "tools/gc/gc.h"

#include <fcntl.h>
#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "client/assembly/file_system.h"
#include "client/local_state/fs_dir.h"
#include "meta/model/keys.h"
#include "test/support/fault_object_store.h"
#include "test/support/memory_object_store.h"
#include "test/support/sim_disk.h"
#include "tools/fsck/offline.h"

namespace curvefs::tools {
namespace {

class GcTest : public testing::Test {
 protected:
  void SetUp() override {
    fs::FileSystemOptions options;
    options.standalone.seed = 1;
    options.standalone.copyset.background = false;
    options.data.inline_max = 0;
    auto fs = fs::FileSystem::Open(disk_, clock_, "/fs", options, std::make_unique<Shared>(*store_));
    ASSERT_TRUE(fs) << fs.error().ToString();
    for (const char* name : {"a", "b"}) {
      auto file = (*fs)->vfs().Create({}, kRootInode, name, 0644, O_RDWR);
      ASSERT_TRUE(file);
      file_ = file->entry.inode.id;
      ASSERT_TRUE((*fs)->vfs().Write(file_, file->opened.handle, 0,
                                     BufferSlice::CopyOf(std::string(200'000, 'x')), {}));
      ASSERT_TRUE((*fs)->vfs().Fsync(file_, 0, false).ok());
    }
    ASSERT_TRUE((*fs)->Shutdown().ok());
    store_->SetWrittenAt([now = clock_.Wall().ns](const store::ObjectName& name) {
      // The object without an id is the probe that reads the store's clock.
      const int64_t age_s = !name.object_id ? 0 : name.object_id == ObjectId(90'000) ? 60 : 7200;
      return Timestamp{now - age_s * 1'000'000'000};
    });
    // Two unreferenced objects: one is two hours old and one a minute.
    for (uint64_t object_id : {80'000, 90'000})
      ASSERT_TRUE(
          store_->Put({ObjectId(object_id), 0, 0, FsId(1), InodeId(9)}, {BufferSlice::CopyOf("stray")}));
  }
  // Forwards to a store that outlives the file system.
  class Shared final : public store::ObjectStore {
   public:
    explicit Shared(store::ObjectStore& base) : base_(base) {}
    Result<uint32_t> Put(const store::ObjectName& n, const BufferList& d) override { return base_.Put(n, d); }
    Status Sync(std::span<const store::ObjectName> names) override { return base_.Sync(names); }
    Status Read(const store::ObjectName& n, uint32_t d, uint64_t o, char* out, size_t s) override {
      return base_.Read(n, d, o, out, s);
    }
    Status Delete(const store::ObjectName& n) override { return base_.Delete(n); }
    Result<store::ObjectStat> Stat(const store::ObjectName& n) override { return base_.Stat(n); }
    Status ListDetails(ObjectId from, const store::ObjectVisitor& visit, uint64_t* foreign) override {
      return base_.ListDetails(from, visit, foreign);
    }
    Result<DiskSpace> Space() override { return base_.Space(); }

   private:
    store::ObjectStore& base_;
  };
  uint64_t Count() {
    uint64_t n = 0;
    EXPECT_TRUE(store_->List(ObjectId(0), [&](const store::ObjectName&) { return ++n; }, nullptr).ok());
    return n;
  }
  Result<GcReport> Run(GcOptions options) { return Gc(disk_, clock_, "/fs", options, store_.get()); }

  test::SimDisk disk_;
  ManualLoop clock_;
  std::unique_ptr<store::ObjectStore> memory_ = store::MakeMemoryObjectStore();
  std::unique_ptr<test::FaultObjectStore> store_ = std::make_unique<test::FaultObjectStore>(*memory_, 1);
  InodeId file_;
};

TEST_F(GcTest, ListsUnreferencedObjectsAndDeletesOnlyOnRequest) {
  const uint64_t all = Count();
  auto disk = disk_.Files();
  auto report = Run({});
  ASSERT_TRUE(report) << report.error().ToString();
  EXPECT_EQ(report->found, 1u);
  EXPECT_EQ(report->bytes, 5u);
  EXPECT_EQ(report->kept_young, 1u);
  EXPECT_EQ(report->in_use, all - 2);
  ASSERT_EQ(report->objects.size(), 1u);
  EXPECT_EQ(report->objects[0].name.object_id, ObjectId(80'000));
  EXPECT_EQ(Count(), all);
  EXPECT_EQ(disk_.Files(), disk) << "a dry run has changed something";
  report = Run({.remove = true});
  ASSERT_TRUE(report);
  EXPECT_EQ(report->deleted, 1u);
  EXPECT_EQ(Count(), all - 1);
  report = Run({.remove = true, .older_than = Duration()});
  ASSERT_TRUE(report);
  EXPECT_EQ(report->deleted, 1u);
  report = Run({});
  EXPECT_EQ(report->found + report->kept_young, 0u);
}

TEST_F(GcTest, DeletionIgnoresFastLocalClock) {
  const uint64_t all = Count();
  clock_.Advance(std::chrono::hours(2));
  auto report = Run({.remove = true});
  ASSERT_TRUE(report) << report.error().ToString();
  EXPECT_EQ(report->kept_young, 1u);
  EXPECT_EQ(report->deleted, 1u);
  EXPECT_EQ(Count(), all - 1);
}

TEST_F(GcTest, StoreWithoutAgesNeedsZeroAge) {
  store_->SetWrittenAt(nullptr);
  auto report = Run({.remove = true});
  ASSERT_FALSE(report);
  EXPECT_EQ(report.error().code(), Code::kNotSupported);
  EXPECT_NE(report.error().message().find("--older-than 0s"), std::string::npos);
  report = Run({.older_than = Duration()});
  ASSERT_TRUE(report);
  EXPECT_EQ(report->found, 2u);
}

TEST_F(GcTest, DeletesNothingWhenMetadataIsDamaged) {
  const uint64_t all = Count();
  {
    auto dir = fs::FsDir::Open(disk_, "/fs", fs::FsDir::Create::kNo, {}, {}, false);
    ASSERT_TRUE(dir);
    auto store = OfflineStore::Open(disk_, **dir, {.write = true});
    ASSERT_TRUE(store);
    kv::WriteBatch batch;
    batch.Set(meta::InodeKey(FsId(1), file_), "nonsense");  // Its extents now have no inode.
    ASSERT_TRUE((*store)->Commit(batch).ok());
    ASSERT_TRUE((*store)->Finish().ok());
    ASSERT_TRUE((*dir)->MarkClean().ok());
  }
  auto report = Run({.remove = true, .older_than = Duration()});
  ASSERT_FALSE(report);
  EXPECT_EQ(report.error().code(), Code::kCorrupt);
  EXPECT_EQ(Count(), all);
}

TEST_F(GcTest, MissingObjectDoesNotBlockDeletion) {
  store::ObjectName first;
  ASSERT_TRUE(
      store_->List(ObjectId(0), [&](const store::ObjectName& n) { return first = n, false; }, nullptr).ok());
  ASSERT_TRUE(store_->Delete(first).ok());
  auto report = Run({.remove = true});
  ASSERT_TRUE(report) << report.error().ToString();
  EXPECT_EQ(report->deleted, 1u);
}

}  // namespace
}  // namespace curvefs::tools
