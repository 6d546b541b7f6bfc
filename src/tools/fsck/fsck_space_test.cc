// Damages the space allocator of a volume, and expects fsck to report and repair that.
#include <fcntl.h>
#include <gtest/gtest.h>

#include "client/assembly/file_system.h"
#include "meta/model/volume_space.h"
#include "test/support/memory_device.h"
#include "test/support/sim_disk.h"
#include "tools/fsck/fsck.h"
#include "tools/fsck/offline.h"

namespace curvefs::tools {
namespace {

class FsckSpaceTest : public testing::Test {
 protected:
  void SetUp() override {
    fs::FileSystemOptions options;
    options.objects.data = "volume:/device";
    options.objects.open_device = device_.Opener();
    options.standalone.copyset.background = false;
    options.standalone.copyset.journal.segment_bytes = 256 << 10;
    auto fs = fs::FileSystem::Open(disk_, Clock::System(), "/fs", options);
    ASSERT_TRUE(fs) << fs.error().ToString();
    vfs::Vfs& vfs = (*fs)->vfs();
    for (const char* name : {"a", "b"}) {
      const auto file = vfs.Create({}, kRootInode, name, 0644, O_RDWR);
      const InodeId inode = file->entry.inode.id;
      ASSERT_TRUE(
          vfs.Write(inode, file->opened.handle, 0, BufferSlice::CopyOf(std::string(200'000, *name)), {}));
      vfs.Release(inode, file->opened.handle);
      ASSERT_TRUE(vfs.SyncFs().ok());
      records_.push_back((*fs)->meta().GetChunkRecords(inode, 0, 1)->front());
    }
    volume_ =
        std::make_shared<store::Volume>(device_.Open(), "volume:/device", (*fs)->dir()->description().uuid);
    ASSERT_TRUE((*fs)->Shutdown().ok());
  }

  // Modifies the metadata directly, bypassing all checks.
  void Damage(const std::function<void(meta::Txn&)>& change) {
    auto dir = fs::FsDir::Open(disk_, "/fs", fs::FsDir::Create::kNo, {}, {}, false);
    auto store = OfflineStore::Open(disk_, **dir, {.write = true});
    meta::Txn txn((*store)->view(), context_, {});
    change(txn);
    ASSERT_TRUE((*store)->Commit(*txn.ToBatch()).ok() && (*store)->Finish().ok() && (*dir)->MarkClean().ok());
  }
  void SetAccount(uint64_t owner, const VolumeExtents& extents) {
    Damage([&](meta::Txn& txn) {
      txn.Set(meta::SpaceKey(context_.fs, PartitionId(0), owner, 0), meta::EncodeSpaceGroup(0, extents));
    });
  }
  FsckReport Check(const FsckOptions& options = {}) {
    store::VolumeStore store(volume_);
    return Fsck(disk_, "/fs", options, &store).value();
  }
  // After the repair, everything but the two objects must be in the pool.
  void ExpectRepaired(const std::string& kind) {
    EXPECT_TRUE(Check().counts.contains(kind));
    EXPECT_EQ(Check({.repair = true}).errors_left, 0u);
    EXPECT_EQ(Check({.deep = true}).errors, 0u);
    Damage([&](meta::Txn& txn) {
      const uint64_t end = records_[1].location.extents.back().end();
      EXPECT_EQ(meta::ReadSpaceAccount(txn, {}), (VolumeExtents{{end, kMinVolumeBytes - end}}));
      EXPECT_EQ(meta::GetVolume(txn), (meta::VolumeRecord{kMinVolumeBytes, kMinVolumeBytes - end}));
    });
  }

  test::SimDisk disk_;
  test::MemoryDisk device_{kMinVolumeBytes};
  std::shared_ptr<store::Volume> volume_;
  const meta::FsContext context_;
  std::vector<meta::ChunkRecord> records_;
};

TEST_F(FsckSpaceTest, FindsNothingAfterCleanUnmount) {
  const FsckReport report = Check({.deep = true});
  EXPECT_TRUE(report.findings.empty()) << report.findings[0].what;
  EXPECT_EQ(report.verified, 2u);
}

TEST_F(FsckSpaceTest, ReturnsLeakedSpaceToPool) {
  SetAccount(meta::kPoolOwner, {{32 << 20, 1 << 20}});
  ExpectRepaired("space-leak");
}

TEST_F(FsckSpaceTest, RemovesUsedSpaceFromPool) {
  SetAccount(meta::kPoolOwner, {{0, kMinVolumeBytes}});
  ExpectRepaired("space-overlap");
}

TEST_F(FsckSpaceTest, RemovesUsedSpaceFromReservation) {
  SetAccount(7, records_[0].location.extents);
  ExpectRepaired("space-overlap");
}

TEST_F(FsckSpaceTest, DropsFreedObjectThatOverlapsFile) {
  Damage([&](meta::Txn& txn) { txn.PutFreed({ObjectId(99), 0, 0, kRootInode, records_[0].location}); });
  ExpectRepaired("space-overlap");
}

TEST_F(FsckSpaceTest, RebuildsMissingVolumeRecord) {
  Damage([&](meta::Txn& txn) { txn.Del(meta::VolumeKey(context_.fs)); });
  ExpectRepaired("space-totals");
}

TEST_F(FsckSpaceTest, ReportsFilesThatOverlap) {
  Damage([&](meta::Txn& txn) {
    meta::ChunkRecord moved = records_[1];
    moved.location = records_[0].location;
    txn.Set(meta::ChunkKey(context_.fs, moved.object_inode, 0, moved.sequence),
            meta::EncodeChunk(moved.object_inode, moved));
  });
  const FsckReport report = Check({.deep = true});
  EXPECT_EQ(report.counts.at("space-overlap"), 1u);
  EXPECT_EQ(report.counts.at("damaged-object"), 1u);
  EXPECT_GT(Check({.repair = true}).errors_left, 0u);
}

}  // namespace
}  // namespace curvefs::tools
