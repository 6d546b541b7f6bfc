// Tests that a backup with a manifest always has its parts and its snapshot.
#include "client/features/backup/backup.h"

#include <gtest/gtest.h>

#include "client/assembly/file_system.h"
#include "client/features/snapshots/snapshot_service.h"
#include "store/forwarding_store.h"
#include "test/support/memory_object_store.h"
#include "test/support/sim_disk.h"

namespace curvefs::fs {
namespace {

class ManifestStore final : public store::ForwardingStore {
 public:
  ManifestStore() : ForwardingStore(store::MakeMemoryObjectStore()) {}

  Result<uint32_t> Put(const store::ObjectName& name, const BufferList& data) override {
    if (name.block != 0 || !on_manifest) return inner_->Put(name, data);
    RETURN_IF_ERROR(
        std::exchange(on_manifest, nullptr)([this, name, data] { EXPECT_TRUE(inner_->Put(name, data)); }));
    return inner_->Put(name, data);
  }
  Status DeleteMany(std::span<const store::ObjectName> names) override {
    return deletes ? inner_->DeleteMany(names) : Status(Code::kIo);
  }

  // Runs once, before the next manifest is stored. An error fails the request; `put` still stores it.
  std::function<Status(std::function<void()> put)> on_manifest;
  bool deletes = true;
};

class BackupTest : public testing::Test {
 protected:
  using Ids = std::vector<uint64_t>;

  void TearDown() override { EXPECT_TRUE(fs_->Shutdown().ok()); }

  Result<uint64_t> Create(Status progress = {}) {
    const BackupProgress report = [&](uint64_t) { return progress; };
    ASSIGN_OR_RETURN(const auto manifest, CreateBackup(site_, report, nullptr));
    return manifest.id();
  }
  void ReleaseInterrupted(Timestamp before = {INT64_MAX}) {
    EXPECT_TRUE(ReleaseInterruptedBackups(site_, client::ReadCatalog(site_.client).value(), before).ok());
  }
  Ids WithSnapshot() {
    Ids ids;
    const proto::SnapshotCatalog catalog = client::ReadCatalog(site_.client).value();
    for (const proto::Snapshot& snapshot : catalog.snapshot()) {
      if (snapshot.state() == proto::Snapshot::READY) ids.push_back(snapshot.backup_id());
    }
    return ids;
  }
  // Also checks that these backups are readable.
  Ids WithManifest() {
    Ids ids;
    const auto backups = ListBackups(store_).value();
    for (const ListedBackup& backup : backups) {
      if (!backup.manifest) continue;
      EXPECT_TRUE(ReadBackup(store_, *backup.manifest, {}, [](auto, auto) { return Status(); }).ok());
      ids.push_back(backup.id);
    }
    return ids;
  }

  test::SimDisk disk_;
  ManifestStore store_;
  const std::unique_ptr<FileSystem> fs_ = FileSystem::Open(disk_, Clock::System(), "/fs", {}).value();
  const BackupSite site_{fs_->snapshots().client(), store_};
};

TEST_F(BackupTest, StaysRestorableWhenReplyForManifestIsLost) {
  store_.deletes = false;
  store_.on_manifest = [](auto put) {
    put();
    return Code::kIo;
  };
  ASSERT_FALSE(Create());
  ASSERT_EQ(WithManifest().size(), 1u);
  EXPECT_EQ(WithSnapshot(), WithManifest());
  ReleaseInterrupted();
  EXPECT_EQ(WithSnapshot(), WithManifest());

  store_.deletes = true;
  const Ids next{Create().value()};
  ASSERT_TRUE(ExpireBackups(site_).ok());
  EXPECT_EQ(WithManifest(), next);
  EXPECT_EQ(WithSnapshot(), next);
}

TEST_F(BackupTest, IsRestorableWhenManifestArrivesLate) {
  std::function<void()> arrive;
  store_.on_manifest = [&](auto put) {
    arrive = put;
    return Code::kTimedOut;
  };
  ASSERT_FALSE(Create());
  ReleaseInterrupted(Timestamp{1});
  arrive();
  ASSERT_EQ(WithManifest().size(), 1u);
  EXPECT_EQ(WithSnapshot(), WithManifest());
}

TEST_F(BackupTest, ReleasesSnapshotWhenThereIsNoManifest) {
  ASSERT_FALSE(Create(Code::kInterrupted));
  EXPECT_EQ(WithSnapshot(), Ids());
  store_.on_manifest = [](auto) { return Code::kIo; };
  ASSERT_FALSE(Create());
  ReleaseInterrupted();
  EXPECT_EQ(WithSnapshot(), Ids());
}

TEST_F(BackupTest, SortsAfterABackupFromTheFuture) {
  constexpr uint64_t kFuture = 2200'01'01'00'00'00;
  proto::Snapshot entry;
  entry.set_kind(proto::Snapshot::BACKUP);
  entry.set_backup_id(kFuture);
  ASSERT_TRUE(client::CreateSnapshot(site_.client, entry));
  EXPECT_EQ(Create().value(), kFuture + 1);

  // A restored file system does not have the later backups in its catalog.
  ASSERT_TRUE(fs_->snapshots().Delete([](const auto&) { return true; }).ok());
  EXPECT_EQ(Create().value(), kFuture + 2);
}

TEST_F(BackupTest, FailsWhenOvertakenWhileStoringManifest) {
  Ids later;
  for (const bool expire : {true, false}) {
    store_.on_manifest = [&](auto) {
      later.push_back(Create().value());
      return expire ? ExpireBackups(site_) : Status();
    };
    EXPECT_EQ(StatusOnly(Create()).code(), Code::kStale);
    EXPECT_EQ(WithManifest(), later);
    EXPECT_EQ(WithSnapshot(), later);
  }
}

}  // namespace
}  // namespace curvefs::fs
