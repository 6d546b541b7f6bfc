// Tests backups and replicas of a standalone file system, with a clock that the test advances.
#include "client/features/backup/backup.h"

#include <gtest/gtest.h>

#include <random>

#include "client/assembly/support_test.h"
#include "client/features/backup/replica.h"
#include "client/features/backup/support_test.h"
#include "client/features/maintenance/maintainer.h"
#include "store/forwarding_store.h"
#include "test/support/fault_object_store.h"
#include "test/support/sim_disk.h"

namespace curvefs::fs {
namespace {

using namespace std::chrono_literals;
using Ids = std::vector<uint64_t>;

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
    if (deletions_left == 0) return Code::kUnavailable;
    --deletions_left;
    return inner_->DeleteMany(names);
  }

  uint64_t deletions_left = UINT64_MAX;
  // Runs once, before the next manifest is stored. An error fails the request; `put` still stores it.
  std::function<Status(std::function<void()> put)> on_manifest;
};

class ClientWithClock final : public client::SnapshotClient {
 public:
  explicit ClientWithClock(client::SnapshotClient& inner) : inner_(inner) {}
  meta::FsContext context() const override { return inner_.context(); }
  Timestamp Now() const override { return {now.count()}; }
  Result<std::vector<PartitionId>> ListPartitions() override { return inner_.ListPartitions(); }
  Result<proto::ReadSnapshotResponse> ReadSnapshot(PartitionId p, proto::ReadSnapshotRequest r) override {
    return inner_.ReadSnapshot(p, std::move(r));
  }
  Result<proto::UpdateSnapshotsResponse> UpdateSnapshots(PartitionId p,
                                                         proto::UpdateSnapshotsRequest r) override {
    return inner_.UpdateSnapshots(p, std::move(r));
  }
  Status Capture(SnapshotId id, const std::string& secret, client::Consistency consistency) override {
    return inner_.Capture(id, secret, consistency);
  }
  Result<SnapshotId> TakeCut() override { return inner_.TakeCut(); }
  Status UpdateDirectoryCatalog(proto::UpdateDirectoryCatalogRequest r) override {
    return inner_.UpdateDirectoryCatalog(std::move(r));
  }
  Result<proto::RemoveEntriesResponse> RemoveEntries(proto::RemoveEntriesRequest) override {
    return Fail(Code::kNotSupported);
  }
  Result<proto::CloneEntriesResponse> CloneEntries(proto::CloneEntriesRequest) override {
    return Fail(Code::kNotSupported);
  }
  Result<proto::ImportEntriesResponse> ImportEntries(proto::ImportEntriesRequest) override {
    return Fail(Code::kNotSupported);
  }

  Duration now = 1'800'000'000s;  // The start of an hour.

 private:
  client::SnapshotClient& inner_;
};

class BackupTest : public testing::Test {
 protected:
  BackupTest() { site_.settings.set_incremental(true); }
  void TearDown() override { EXPECT_TRUE(fs_->Shutdown().ok()); }

  std::unique_ptr<FileSystem> Open() {
    FileSystemOptions options;
    options.standalone.copyset.background = false;
    options.data.inline_max = 0;
    auto objects = std::make_unique<test::FaultObjectStore>(*objects_, /*seed=*/1);
    return FileSystem::Open(disk_, Clock::System(), "/fs", options, std::move(objects)).value();
  }
  void Write(const std::string& name, const std::string& content) {
    vfs::Vfs& vfs = fs_->vfs();
    (void)vfs.Unlink(kRoot, kRootInode, name);
    const auto file = vfs.Create(kRoot, kRootInode, name, 0644, O_RDWR).value();
    EXPECT_TRUE(vfs.Write(file.entry.inode.id, file.opened.handle, 0, BufferSlice::CopyOf(content), {}));
    vfs.Release(file.entry.inode.id, file.opened.handle);
    vfs.Forget(file.entry.inode.id, 1);
    EXPECT_TRUE(vfs.SyncFs().ok());
  }
  // Changes files, or takes or deletes a snapshot.
  void ChangeSomething() {
    const std::string name = std::to_string(random_() % 12), other = std::to_string(random_() % 12);
    const auto is_named = [&](const proto::Snapshot& s) { return s.name() == name; };
    SnapshotService& snapshots = fs_->maintainer().snapshots();
    const auto entry = fs_->vfs().Lookup(kRoot, kRootInode, name);
    const InodeId inode = entry ? entry->inode.id : kRootInode;
    switch (random_() % 9) {
      case 0:
        (void)fs_->vfs().Unlink(kRoot, kRootInode, name);
        break;
      case 1:
        (void)fs_->vfs().Rename(kRoot, kRootInode, name, kRootInode, other, {});
        break;
      case 2:
        (void)fs_->vfs().SetXattr(kRoot, inode, "user." + other, name, false, false, false);
        break;
      case 3:
        (void)snapshots.Create(name, proto::Snapshot::MANUAL);
        break;
      case 4:
        EXPECT_TRUE(snapshots.Delete(is_named).ok());
        break;
      case 5:
        if (fs_->vfs().Link(kRoot, inode, kRootInode, other)) fs_->vfs().Forget(inode, 1);
        break;
      default:
        Write(name, std::to_string(random_()));
    }
    if (entry) fs_->vfs().Forget(inode, 1);
    EXPECT_TRUE(fs_->vfs().SyncFs().ok());
  }

  Result<uint64_t> Create(Status progress = {}) {
    const BackupProgress report = [&](uint64_t) { return progress; };
    ASSIGN_OR_RETURN(const auto manifest, CreateBackup(site_, report));
    return manifest.id();
  }
  // Does what the Maintainer would do after `pause`.
  proto::BackupManifest BackUpAfter(Duration pause) {
    client_.now += pause;
    const proto::BackupManifest manifest = CreateBackup(site_, silent_).value();
    EXPECT_TRUE(MergeBackups(site_, silent_).ok());
    EXPECT_TRUE(ExpireBackups(site_).ok());
    EXPECT_TRUE(client::PurgeSnapshots(client_).ok());
    return manifest;
  }
  proto::SnapshotCatalog Catalog() { return client::ReadCatalog(client_).value(); }
  void RetainOnlyNewest() {
    EXPECT_TRUE(fs_->maintainer()
                    .snapshots()
                    .UpdateSchedule([](auto& s) {
                      s.set_backups(1);
                      s.set_backup_retention_s(1);
                    })
                    .ok());
  }
  Ids WithSnapshot() {
    Ids ids;
    for (const auto catalog = Catalog(); const proto::Snapshot& snapshot : catalog.snapshot()) {
      if (snapshot.state() == proto::Snapshot::CRASH_CONSISTENT) ids.push_back(snapshot.backup_id());
    }
    return ids;
  }
  // Also checks that these backups are readable.
  Ids WithManifest() {
    Ids ids;
    for (const auto backups = ListBackups(store_).value(); const ListedBackup& backup : backups) {
      if (!backup.manifest) continue;
      EXPECT_TRUE(RestoredRecords(store_, {}, backup.id));
      ids.push_back(backup.id);
    }
    return ids;
  }

  test::SimDisk disk_;
  const std::unique_ptr<store::ObjectStore> objects_ = store::MakeMemoryObjectStore();
  ManifestStore store_;
  const std::unique_ptr<FileSystem> fs_ = Open();
  ClientWithClock client_{fs_->maintainer().snapshots().client()};
  BackupSite site_{client_, store_};
  const BackupProgress silent_ = [](uint64_t) { return Status(); };
  std::mt19937_64 random_{1};
};

TEST_F(BackupTest, StaysRestorableWhenReplyForManifestIsLost) {
  RetainOnlyNewest();
  store_.on_manifest = [](auto put) {
    put();
    return Code::kIo;
  };
  ASSERT_FALSE(Create());
  ASSERT_TRUE(ExpireBackups(site_).ok());
  ASSERT_EQ(WithManifest().size(), 1u);
  EXPECT_EQ(WithSnapshot(), WithManifest());

  const Ids next{BackUpAfter(1min).id()};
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
  ASSERT_TRUE(ExpireBackups(site_).ok());
  arrive();
  ASSERT_EQ(WithManifest().size(), 1u);
  EXPECT_EQ(WithSnapshot(), WithManifest());
}

TEST_F(BackupTest, ReleasesSnapshotWhenThereIsNoManifest) {
  ASSERT_FALSE(Create(Code::kInterrupted));
  EXPECT_EQ(WithSnapshot(), Ids());
  store_.on_manifest = [](auto) { return Code::kIo; };
  ASSERT_FALSE(Create());
  client_.now += std::chrono::days(8);
  ASSERT_TRUE(ExpireBackups(site_).ok());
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
  ASSERT_TRUE(fs_->maintainer().snapshots().Delete([](const auto&) { return true; }).ok());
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

TEST_F(BackupTest, DeltaHasOnlyTheChanges) {
  for (int i = 0; i < 300; ++i) Write(std::to_string(i), "content");
  ASSERT_TRUE(fs_->maintainer().snapshots().Create("snapshot", proto::Snapshot::MANUAL));
  const proto::BackupManifest full = BackUpAfter(1min);
  EXPECT_FALSE(HasChangedSince(site_, Catalog(), *BackupsIn(Catalog(), 0).back()).value());
  Write("7", "changed");
  EXPECT_TRUE(HasChangedSince(site_, Catalog(), *BackupsIn(Catalog(), 0).back()).value());
  const proto::BackupManifest delta = BackUpAfter(1min);
  EXPECT_EQ(delta.base_id(), full.id());
  EXPECT_GT(full.records(), 900u);
  EXPECT_LT(delta.records(), 30u);
}

// The backups are 1 to 40 minutes apart, so they are merged and thinned, and become full now and then.
TEST_F(BackupTest, DeltasEqualFullArchiveForThreeDays) {
  std::map<uint64_t, Records> expected;
  for (const Duration end = client_.now + std::chrono::days(3); client_.now < end;) {
    for (uint64_t i = random_() % 6; i > 0; --i) ChangeSomething();
    const uint64_t id = BackUpAfter(1min * (1 + random_() % 40)).id();
    expected[id] = RecordsOfFullArchive(site_, *BackupsIn(Catalog(), 0).back()).value();
    const Ids retained = WithSnapshot();
    for (const uint64_t chosen : {id, retained[random_() % retained.size()]})
      ASSERT_TRUE(RestoredRecords(store_, {}, chosen).value() == expected[chosen]) << chosen << " at " << id;
  }
  EXPECT_EQ(WithManifest(), WithSnapshot());
  EXPECT_NEAR(WithSnapshot().size(), 27, 3);
  EXPECT_LT(ListArchives(store_).value().size(), 60u);
}

TEST_F(BackupTest, DetectsEveryMissingOrDamagedObjectOfAChain) {
  Ids ids;
  for (int i = 0; i < 3; ++i) {
    Write(std::to_string(i), "content");
    ids.push_back(BackUpAfter(1min).id());
  }
  for (const auto archives = ListArchives(store_).value(); const Archive& archive : archives) {
    for (const store::ObjectName& name : archive.objects) {
      const auto bytes = store_.ReadWhole(name, store_.Stat(name)->digest).value();
      const std::string_view intact(bytes->data(), bytes->size());
      for (const std::string_view content : {std::string_view(), intact.substr(0, 20), intact}) {
        ASSERT_TRUE(store_.Delete(name).ok());
        ASSERT_TRUE(content.empty() || store_.Put(name, {BufferSlice::CopyOf(content)}));
        for (const uint64_t id : ids)
          EXPECT_EQ(StatusOnly(RestoredRecords(store_, {}, id)).code(),
                    content == intact || id < archive.id ? Code::kOk : Code::kCorrupt);
      }
    }
  }
}

TEST_F(BackupTest, RetainsTheBackupsFromBeforeARestoreUntilTheyExpire) {
  const uint64_t earlier = BackUpAfter(1min).id(), restored = BackUpAfter(1h).id();
  ASSERT_TRUE(client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) {
                for (proto::Snapshot& backup : *catalog.mutable_snapshot()) {
                  if (backup.backup_id() == earlier) backup.set_state(proto::Snapshot::DELETING);
                  backup.set_restored(true);
                  backup.clear_chain();
                }
                return Status();
              }).ok());
  for (Duration age = 20min; age < 26h; age += 20min) {
    ChangeSomething();
    BackUpAfter(20min);
    const Ids listed = WithManifest(), own = WithSnapshot();
    ASSERT_EQ(ListArchives(store_)->front().id == earlier, age <= 24h) << age / 1min;
    for (const uint64_t id : listed) ASSERT_TRUE(id <= restored || std::ranges::count(own, id) == 1);
  }
}

TEST_F(BackupTest, InterruptedExpiryListsNoExpiredBackupAgain) {
  RetainOnlyNewest();
  for (int i = 0; i < 300; ++i) Write(std::to_string(i), "The full archive must outweigh the deltas.");
  for (int i = 0; i < 6; ++i) BackUpAfter(1min);
  ASSERT_EQ(ListArchives(store_)->size(), 6u);
  ASSERT_TRUE(client::UpdateCatalog(client_, [](proto::SnapshotCatalog& catalog) {
                MutableStatusIn(catalog, 0).set_needs_full(true);
                return Status();
              }).ok());
  client_.now += 1min;
  const uint64_t full = Create().value();
  int interruptions = 0;
  for (store_.deletions_left = 2; !ExpireBackups(site_).ok(); store_.deletions_left = 2) {
    ASSERT_LT(++interruptions, 10);
    ASSERT_EQ(WithManifest(), Ids{full});
  }
  EXPECT_GE(interruptions, 3);
  EXPECT_EQ(ListArchives(store_)->size(), 1u);
}

TEST_F(BackupTest, BecomesFullAfterAnArchiveIsLost) {
  BackUpAfter(1min);
  BackUpAfter(1min);
  ASSERT_TRUE(DeleteArchive(store_, ListArchives(store_)->front()).ok());
  BackUpAfter(1min);
  EXPECT_TRUE(HasChangedSince(site_, Catalog(), *BackupsIn(Catalog(), 0).back()).value());
  const proto::BackupManifest next = BackUpAfter(1min);
  EXPECT_EQ(next.base_id(), 0u);
  EXPECT_TRUE(RestoredRecords(store_, {}, next.id()));
}

class ReplicaTest : public BackupTest {
 protected:
  ReplicaTest() {
    site_.in_replica = true;
    site_.copier = &copier_;
    site_.settings.mutable_replica()->set_id(7);
    site_.settings.mutable_replica()->set_retention_s(3 * 3600);
  }
  uint64_t MissingExtents(uint64_t id) {
    const auto archives = ListArchives(store_).value();
    const auto reader = BackupReader::Open(store_, archives, id, {}).value();
    const MissingObjects missing = reader->Verify(silent_, [](auto, auto) { return Status(); }).value();
    return missing.extents + missing.snapshot_extents;
  }

  test::FaultObjectStore source_{*objects_, /*seed=*/1};
  ObjectCopier copier_{source_, store_, {.object_fs = FsId(1)}};
};

TEST_F(ReplicaTest, RetainsTheObjectsOfItsBackupsAndNoOthers) {
  uint64_t swept = 0;
  for (const Duration end = client_.now + 20h; client_.now < end;) {
    for (uint64_t i = random_() % 6; i > 0; --i) ChangeSomething();
    const uint64_t id = BackUpAfter(1min * (1 + random_() % 30)).id();
    ASSERT_TRUE(RestoredRecords(store_, {}, id).value() ==
                RecordsOfFullArchive(site_, *BackupsIn(Catalog(), 7).back()).value());
    EXPECT_LE(WithSnapshot().size(), 3u) << "the data store must not retain the replica's history";
    if (random_() % 4 != 0) continue;
    swept += SweepReplica(site_, silent_).value();
    for (const uint64_t retained : WithManifest()) ASSERT_EQ(MissingExtents(retained), 0u);
  }
  EXPECT_EQ(copier_.missing_objects(), 0u);
  EXPECT_GT(swept, 10u);
}

TEST_F(ReplicaTest, InterruptedExpiryLeavesNoDeltaWithoutItsBase) {
  uint64_t interruptions = 0;
  for (const Duration end = client_.now + 30h; client_.now < end;) {
    ChangeSomething();
    client_.now += 1min * (1 + random_() % 40);
    ASSERT_TRUE(Create());
    ASSERT_TRUE(MergeBackups(site_, silent_).ok());
    for (store_.deletions_left = 2; !ExpireBackups(site_).ok(); store_.deletions_left = 2) {
      ++interruptions;
      for (const auto backups = ListBackups(store_).value(); const ListedBackup& backup : backups)
        ASSERT_NE(StatusOnly(backup.manifest).code(), Code::kCorrupt) << backup.id;
    }
    store_.deletions_left = UINT64_MAX;
    ASSERT_TRUE(client::PurgeSnapshots(client_).ok());
  }
  EXPECT_GT(interruptions, 5u);
}

TEST_F(ReplicaTest, MergeThatIsOvertakenDamagesNoBackup) {
  // The names of the archives are random, and decide which of two equal ones a restore selects.
  int overtaken = 0;
  for (int round = 0; round < 24; ++round) {
    Write("file", std::to_string(round));
    client_.now += 1min;
    const uint64_t id = Create().value();
    client_.now += 1h;
    const int expiries = 1 + round % 2;  // The second one deletes the parts.
    store_.on_manifest = [&](auto) -> Status {
      Write("file", "later");
      EXPECT_TRUE(Create());
      client_.now += 1h;
      for (int i = 0; i < expiries; ++i) RETURN_IF_ERROR(ExpireBackups(site_));
      return Status();
    };
    ASSERT_TRUE(MergeBackups(site_, silent_).ok());
    overtaken += !std::exchange(store_.on_manifest, nullptr);  // Not every backup needs a merge.
    ASSERT_TRUE(expiries == 2 || RestoredRecords(store_, {}, id)) << round;
    ASSERT_TRUE(MergeBackups(site_, silent_).ok() && ExpireBackups(site_).ok());
    ASSERT_TRUE(RestoredRecords(store_, {}, id)) << round;
    ASSERT_TRUE(client::PurgeSnapshots(client_).ok());
  }
  EXPECT_GE(overtaken, 16);
}

TEST_F(ReplicaTest, ReportsMissingObjectsUntilADrillHasPassed) {
  Write("file", "pending");
  const auto without_uploads = store::MakeMemoryObjectStore();
  ObjectCopier early(*without_uploads, store_, {.object_fs = FsId(1)});
  site_.copier = &early;
  BackUpAfter(1min);
  site_.copier = &copier_;
  Write("other", "uploaded");
  EXPECT_EQ(MissingExtents(BackUpAfter(1min).id()), 1u);
  EXPECT_EQ(StatusIn(Catalog(), 7).drill_error(), "the data store lacked 1 of its objects");
}

TEST_F(ReplicaTest, ContinuesWithoutCopyingAnObjectTwice) {
  for (int i = 0; i < 40; ++i) Write(std::to_string(i), "content");
  source_.SetFaults({.read_fails = 0.1});
  int attempts = 1;
  while (!Create()) ++attempts;
  EXPECT_GT(attempts, 1);
  EXPECT_EQ(copier_.copied_bytes(), 40 * strlen("content"));
  ASSERT_EQ(WithManifest().size(), 1u);
  EXPECT_EQ(MissingExtents(WithManifest().front()), 0u);
}

}  // namespace
}  // namespace curvefs::fs
