// Rolls randomly changed trees back, with interruptions, and compares them with the snapshot. Also checks
// what the sweeps leave of the snapshots of directories.
#include <gtest/gtest.h>

#include <atomic>
#include <random>

#include "client/assembly/support_test.h"
#include "client/commands/control_commands.h"
#include "client/features/backup/support_test.h"
#include "client/features/maintenance/maintainer.h"
#include "client/features/snapshots/snapshot_meta.h"
#include "client/meta/walk_tree.h"
#include "common/base/format.h"
#include "meta/model/delegation.h"
#include "test/support/sim_disk.h"

namespace curvefs::fs {
namespace {

// Disconnects at its `limit`-th check, after calling `on_check` at each.
class ImpatientSender final : public vfs::ControlReply {
 public:
  bool Send(std::string_view) override { return true; }
  bool cancelled() const override {
    on_check();
    return ++checks > limit;
  }
  bool opened_for_writing() const override { return true; }
  std::optional<vfs::ControlUser> user() const override { return std::nullopt; }

  uint64_t limit = UINT64_MAX;
  std::function<void()> on_check = [] {};
  mutable uint64_t checks = 0;
};

class RollbackTest : public testing::Test {
 protected:
  using Tree = std::map<std::string, meta::Inode>;

  void SetUp() override {
    FileSystemOptions options;
    options.standalone.seed = 1;
    options.standalone.copyset.background = false;
    options.data.inline_max = 1;  // Some of the files then have objects.
    // SweepTest compares raw records. A compaction changes no inode record, so after a sweep, a cut has the
    // compacted extents of a file that is outside the snapshot's directory.
    options.data.idle = std::chrono::hours(1);
    fs_ = FileSystem::Open(disk_, Clock::System(), "/fs", options).value();
    top_ = fs_->vfs().MkDir(kRoot, kRootInode, "top", 0755).value().inode.id;
    outside_ = fs_->vfs().MkDir(kRoot, kRootInode, "outside", 0755).value().inode.id;
  }
  void TearDown() override { EXPECT_TRUE(fs_->Shutdown().ok()); }

  Result<ControlFields> Send(const ControlRequest& request, ImpatientSender sender = {}) {
    ControlProgress progress(sender);
    return RunControlCommand(*fs_, request, progress);
  }
  void TakeSnapshot(const std::string& name, InodeId dir = kRootInode) {
    ASSERT_TRUE(Send({"snapshot_create", {{"inode", dir.value}, {"name", Base64Encode(name)}}}));
  }
  SnapshotService& service() { return fs_->maintainer().snapshots(); }
  void Sweep() {
    ASSERT_TRUE(fs_->vfs().SyncFs().ok());
    const Status s = client::Sweep(service().client(), [] { return Status(); });
    ASSERT_TRUE(s.ok()) << s.ToString();
  }
  Result<ControlFields> RollBackTo(const std::string& name, ImpatientSender sender = {}) {
    return Send({"snapshot_rollback", {{"inode", top_.value}, {"name", Base64Encode(name)}}},
                std::move(sender));
  }

  void WriteFile(InodeId dir, const std::string& name, const std::string& bytes, uint64_t offset = 0) {
    vfs::Vfs& vfs = fs_->vfs();
    (void)vfs.MkNod(kRoot, dir, name, 0644, 0);
    const meta::Inode file = fs_->meta().Lookup(dir, name).value();
    if (!file.is_file()) return;
    const vfs::HandleId handle = vfs.Open(kRoot, file.id, O_RDWR).value().handle;
    EXPECT_TRUE(vfs.Write(file.id, handle, offset, BufferSlice::CopyOf(bytes), {}));
    EXPECT_TRUE(vfs.Fsync(file.id, handle, false).ok());
    vfs.Release(file.id, handle);
  }

  Tree List(InodeId top) {
    Tree tree;
    EXPECT_TRUE(
        WalkTree(fs_->meta(), fs_->meta().GetInode(top).value(), [&](const auto& path, const auto& inode) {
          tree[path] = inode;
          return Status();
        }).ok());
    return tree;
  }

  // Describes each path by its data, its attributes, and the first name of its inode.
  std::map<std::string, std::string> Describe(InodeId top) {
    std::map<std::string, std::string> described;
    std::map<InodeId, std::string> first_names;
    for (const auto& [path, inode] : List(top)) {
      std::string& text = described[path] =
          fmt::format("{:o} {} {} {} {} {} ", inode.mode, inode.uid, inode.mtime.ns, inode.symlink,
                      fs_->vfs().GetXattr(inode.id, "user.a").value_or("-"),
                      first_names.try_emplace(inode.id, path).first->second);
      if (!inode.is_file()) continue;
      const BufferList bytes =
          fs_->vfs().admin().data().Read(inode.id, 0, inode.length, inode.length, nullptr).value();
      ForEachPiece(bytes, [&](const char* data, size_t size) { text.append(data, size); });
    }
    return described;
  }

  // Many of the calls are invalid. Half of the others cross the boundary of `top_`.
  void ChangeRandomly(int calls) {
    vfs::Vfs& vfs = fs_->vfs();
    for (int i = 0; i < calls; ++i) {
      const auto pick = [&] {
        std::vector<InodeId> directories;
        for (const auto& [path, inode] : List(random_() % 4 == 0 ? outside_ : top_)) {
          if (inode.is_dir()) directories.push_back(inode.id);
        }
        return std::pair(directories[random_() % directories.size()], std::string(1, "abc"[random_() % 3]));
      };
      const auto [dir, name] = pick();
      const auto [other_dir, other_name] = pick();
      const InodeId inode = fs_->meta().Lookup(dir, name).value_or(meta::Inode{.id = top_}).id;
      const auto value = static_cast<uint32_t>(random_() % 3);
      switch (random_() % 14) {
        case 0:
        case 1:
          (void)vfs.MkDir(kRoot, dir, name, 0755);
          break;
        case 2:
        case 3:
          WriteFile(dir, name, std::to_string(value), value);
          break;
        case 4:
        case 5:
          (void)vfs.Link(kRoot, inode, other_dir, other_name);
          break;
        case 6:
        case 7:
          (void)vfs.Rename(kRoot, dir, name, other_dir, other_name, meta::RenameKind::kReplace);
          break;
        case 8:
          (void)vfs.Rename(kRoot, dir, name, other_dir, other_name, meta::RenameKind::kExchange);
          break;
        case 9:
          (void)vfs.Unlink(kRoot, dir, name);
          (void)vfs.RmDir(kRoot, dir, name);
          break;
        case 10:
          (void)vfs.Symlink(kRoot, dir, name, other_name);
          break;
        case 11:
          (void)fs_->meta().Execute(meta::SetAttrOp{.inode = inode, .uid = value});
          break;
        case 12:  // Different files can then be equal.
          (void)fs_->meta().Execute(meta::SetAttrOp{.inode = inode, .mtime = Timestamp{1}});
          break;
        default:
          (void)(value == 0 ? vfs.RemoveXattr(kRoot, inode, "user.a")
                            : vfs.SetXattr(kRoot, inode, "user.a", other_name, false, false, false));
      }
    }
  }

  test::SimDisk disk_;
  std::unique_ptr<FileSystem> fs_;
  InodeId top_, outside_;
  std::mt19937_64 random_{1};
};

TEST_F(RollbackTest, EqualsTheSnapshotAndSparesTheOutsideDespiteInterruptions) {
  uint64_t interruptions = 0;
  for (int round = 0; round < 40; ++round) {
    SCOPED_TRACE(round);
    ChangeRandomly(25);
    const std::string name = std::to_string(round);
    const InodeId owner = round % 4 < 2 ? kRootInode : top_;
    TakeSnapshot(name, owner);
    const auto expected = Describe(top_);
    ChangeRandomly(5 + round % 3 * 30);
    const auto changed = Describe(top_), outside = Describe(outside_);
    TakeSnapshot(name + "-changed", owner);
    Sweep();

    ImpatientSender sender;
    for (sender.limit = 0;; sender.limit += random_() % 16) {
      const auto result = RollBackTo(name, sender);
      if (result) break;
      ASSERT_EQ(result.error().code(), Code::kInterrupted) << result.error().ToString();
      interruptions += result.error().message().contains("incomplete");
    }
    ASSERT_EQ(Describe(top_), expected);
    ASSERT_EQ(Describe(outside_), outside);
    ASSERT_EQ(RollBackTo(name).value(), (ControlFields{{"changes", uint64_t{0}}}));
    if (round % 2 == 0) continue;
    ASSERT_TRUE(RollBackTo(name + "-changed"));
    ASSERT_EQ(Describe(top_), changed);
  }
  EXPECT_GT(interruptions, 40u);
}

TEST_F(RollbackTest, DoesNotRemoveDataThatIsWrittenMeanwhile) {
  WriteFile(top_, "file", "old");
  TakeSnapshot("s");
  WriteFile(top_, "file", "new");
  ImpatientSender sender;
  sender.on_check = [&] { WriteFile(top_, "file", "newer"); };
  const auto result = RollBackTo("s", sender);
  ASSERT_EQ(StatusOnly(result).code(), Code::kBusy);
  EXPECT_TRUE(result.error().message().starts_with("/file was modified during the rollback"));
  EXPECT_TRUE(Describe(top_)["file"].ends_with("newer"));
}

TEST_F(RollbackTest, WorksAfterViewsHaveUsedAllOfTheirInodeNumbers) {
  WriteFile(top_, "file", "old");
  TakeSnapshot("s");
  WriteFile(top_, "file", "new");
  client::SnapshotMeta& meta = fs_->snapshot_meta();
  const InodeId view = meta.FindView(top_).value().id;
  for (uint64_t dir = 1; dir <= 1 << 19; ++dir) (void)meta.Present(SnapshotId(1'000), top_, InodeId(dir));

  EXPECT_EQ(StatusOnly(meta.Lookup(view, "s")).code(), Code::kNoMemory);
  const auto root = meta.Lookup(kSnapshotsDirectory, "s");
  ASSERT_TRUE(root) << root.error().ToString();
  EXPECT_TRUE(meta.Lookup(root->id, "top"));
  EXPECT_TRUE(Send({"snapshot_rollback",
                    {{"inode", top_.value}, {"name", Base64Encode("s")}, {"entry", Base64Encode("file")}}}));
  EXPECT_TRUE(Describe(top_)["file"].ends_with("old"));
}

TEST_F(RollbackTest, RemovalSparesADirectoryThatHasMovedOutOfTheTree) {
  vfs::Vfs& vfs = fs_->vfs();
  const InodeId moved = vfs.MkDir(kRoot, top_, "moved", 0755).value().inode.id;
  WriteFile(vfs.MkDir(kRoot, moved, "inner", 0755).value().inode.id, "file", "data");
  const auto expected = Describe(moved);
  const auto move_out = [&](uint64_t) {
    (void)vfs.Rename(kRoot, top_, "moved", outside_, "moved", meta::RenameKind::kReplace);
    return Status();
  };
  ASSERT_TRUE(EmptyTree(fs_->meta(), service().client(), top_, {.progress = move_out}));
  EXPECT_EQ(Describe(moved), expected);
}

// ---- Sweeps

class SweepTest : public RollbackTest {
 protected:
  using ByInode = std::map<InodeId, Records>;
  struct Taken {
    InodeId dir;
    proto::Snapshot snapshot;
    ByInode all;               // What the cut had before any sweep.
    std::set<InodeId> inside;  // The inodes below `dir`.
  };

  Records ReadLive(std::initializer_list<meta::KeyKind> kinds) {
    Records records;
    for (const meta::KeyKind kind : kinds) {
      EXPECT_TRUE(
          client::ForEachRecord(service().client(), SnapshotId(), PartitionId(0), kind,
                                [&](auto key, auto value) { return records.emplace(key, value), Status(); })
              .ok());
    }
    return records;
  }
  ByInode ReadCut(SnapshotId id) {
    ByInode inodes;
    for (const meta::KeyKind kind : kKinds) {
      EXPECT_TRUE(
          client::ForEachRecord(service().client(), id, PartitionId(0), kind, [&](auto key, auto value) {
            return inodes[meta::SnapshotOwnerOf(key)].emplace(key, value), Status();
          }).ok());
    }
    return inodes;
  }
  static ByInode ReadRestoredCut(const Records& restored, SnapshotId id) {
    const auto empty = kv::MakeScratchStore();
    kv::Overlay state(*empty);
    for (const auto& [key, value] : restored) state.Set(key, value);
    const meta::SnapshotView view(state, PartitionId(0),
                                  meta::GetMarker({state, {}}, PartitionId(0), id).value());
    ByInode inodes;
    for (const meta::KeyKind kind : kKinds) {
      EXPECT_TRUE(view.ScanPrefix(meta::KindPrefix(FsId(1), PartitionId(0), kind),
                                  [&](auto key, auto value) {
                                    return inodes[meta::SnapshotOwnerOf(key)].emplace(key, value), true;
                                  })
                      .ok());
    }
    return inodes;
  }
  // Returns the number of inodes that have become absent.
  static size_t CheckIntact(const Taken& taken, ByInode now) {
    size_t absent = 0;
    for (const auto& [inode, records] : taken.all) {
      if (taken.inside.contains(inode) || now[inode].contains(meta::InodeKey(FsId(1), inode))) {
        EXPECT_EQ(now[inode], records) << "inode " << inode.value << " in cut " << taken.snapshot.id();
      } else {
        ++absent;
      }
      now.erase(inode);
    }
    for (const auto& [inode, records] : now) EXPECT_FALSE(records.contains(meta::InodeKey(FsId(1), inode)));
    return absent;
  }

  Taken Take(InodeId dir) {
    Taken taken{dir, service().Create(std::to_string(++names_), proto::Snapshot::MANUAL, dir).value()};
    taken.all = ReadCut(SnapshotId(taken.snapshot.id()));
    for (const auto& [path, inode] : List(dir)) taken.inside.insert(inode.id);
    return taken;
  }
  InodeId AnyDirectory() {
    std::vector<InodeId> directories;
    for (const auto& [path, inode] : List(random_() % 3 == 0 ? outside_ : top_)) {
      if (inode.is_dir()) directories.push_back(inode.id);
    }
    return directories[random_() % directories.size()];
  }
  void Remove(InodeId dir, const std::string& name) { ASSERT_TRUE(fs_->vfs().Unlink(kRoot, dir, name).ok()); }
  void Create(InodeId dir, const std::string& name, size_t bytes) {
    WriteFile(dir, name, std::string(bytes, 'x'));
    fs_->vfs().Forget(fs_->meta().Lookup(dir, name).value().id, 1);
  }
  uint64_t ChargedTo(InodeId dir) { return fs_->meta().GetInode(dir).value().snapshot_bytes; }

  static constexpr meta::KeyKind kKinds[] = {meta::KeyKind::kInode, meta::KeyKind::kDentry,
                                             meta::KeyKind::kChunk, meta::KeyKind::kXattr,
                                             meta::KeyKind::kLink};
  int names_ = 0;
};

TEST_F(SweepTest, SnapshotsStayIntactInTheFileSystemAndInItsBackups) {
  BackupService& backups = fs_->maintainer().backups();
  ASSERT_TRUE(service().UpdateSchedule([](auto& s) { s.set_backups(2); }).ok());
  std::vector<Taken> taken;
  size_t absent = 0, restored = 0;
  for (int round = 0; round < 250 && !HasFailure(); ++round) {
    SCOPED_TRACE(round);
    ChangeRandomly(8);
    if (taken.size() < 8 && random_() % 2 == 0) taken.push_back(Take(AnyDirectory()));
    if (!taken.empty() && random_() % 3 == 0) {
      const auto deleted = taken.begin() + static_cast<ptrdiff_t>(random_() % taken.size());
      ASSERT_TRUE(service().Delete(deleted->snapshot, deleted->dir).ok());
      taken.erase(deleted);
    }
    if (random_() % 10 == 0) TakeSnapshot(std::to_string(++names_));
    if (random_() % 5 == 0) {
      ASSERT_TRUE(service().Delete(&client::IsVisible).ok());
    }
    // An interrupted sweep must leave a valid state too.
    if (random_() % 2 == 0) {
      std::atomic<int64_t> checks = random_() % 2 == 0 ? INT64_MAX : static_cast<int64_t>(random_() % 600);
      const Status s =
          client::Sweep(service().client(), [&] { return checks-- > 0 ? Code::kOk : Code::kInterrupted; });
      ASSERT_TRUE(s.ok() || s == Code::kInterrupted) << s.ToString();
    }
    for (const Taken& t : taken) absent += CheckIntact(t, ReadCut(SnapshotId(t.snapshot.id())));
    if (random_() % 6 != 0) continue;
    const uint64_t id = backups.BackUp(BackupService::kDataStore, nullptr).value().id();
    ASSERT_TRUE(client::PurgeSnapshots(service().client()).ok());
    const BackupSite site = backups.Site(client::ReadCatalog(service().client()).value()).value();
    Records records = RestoredRecords(site.store, site.keys, id).value();
    for (const Taken& t : taken) CheckIntact(t, ReadRestoredCut(records, SnapshotId(t.snapshot.id())));
    restored += taken.size();
    // The restore must refer only to objects that the file system still has.
    const Records pins = ReadLive({meta::KeyKind::kVersion});
    for (const auto& [key, value] : records) {
      if (meta::KindOfKey(key) == meta::KeyKind::kVersion && meta::ExtentInRecord(key, value)) {
        EXPECT_TRUE(pins.contains(key));
      }
    }
  }
  EXPECT_GT(absent, 1'000u);
  EXPECT_GT(restored, 50u);

  for (const Taken& t : taken) ASSERT_TRUE(service().Delete(t.snapshot, t.dir).ok());
  for (int pass = 0; pass < 2; ++pass) ASSERT_TRUE(service().Delete([](const auto&) { return true; }).ok());
  Sweep();
  using enum meta::KeyKind;
  EXPECT_EQ(ReadLive({kVersion, kRetained, kDirectoryCatalog}), Records());
  EXPECT_EQ(ReadLive({kMarker}).size(), 1u);
  EXPECT_EQ(client::ReadCatalog(service().client()).value().last_cut_id(), 0u);
}

TEST_F(SweepTest, FreesWhatLiesElsewhereAndChargesTheInnermostDirectory) {
  const InodeId inner = fs_->vfs().MkDir(kRoot, top_, "inner", 0755).value().inode.id;
  Create(outside_, "file", 1'000'000);
  Create(top_, "file", 2'000'000);
  Create(inner, "file", 3'000'000);
  const Taken outer = Take(top_), first = Take(inner);
  Take(inner);
  for (const InodeId dir : {outside_, top_, inner}) Remove(dir, "file");
  ASSERT_TRUE(fs_->vfs().SyncFs().ok());
  ASSERT_EQ(ReadLive({meta::KeyKind::kRetained}).size(), 3u);
  Sweep();
  EXPECT_EQ(ReadLive({meta::KeyKind::kRetained}).size(), 2u);
  EXPECT_EQ(std::pair(ChargedTo(top_), ChargedTo(inner)), std::pair(2'000'000ul, 3'000'000ul));
  EXPECT_EQ(fs_->vfs().admin().DirectoryUsage(top_).value().bytes, 5'000'000u);
  EXPECT_EQ(client::ReadCatalog(service().client(), top_).value().snapshot(0).unique_bytes(), 5'000'000u);
  EXPECT_EQ(client::ReadCatalog(service().client(), inner).value().snapshot(0).unique_bytes(), 0u);

  ASSERT_TRUE(service().Delete(first.snapshot, inner).ok());
  ASSERT_TRUE(service().Delete(outer.snapshot, top_).ok());
  Sweep();
  EXPECT_EQ(client::ReadCatalog(service().client(), inner).value().snapshot(0).unique_bytes(), 3'000'000u);
  EXPECT_EQ(fs_->vfs().admin().DirectoryUsage(top_).value().bytes, 3'000'000u);
  EXPECT_TRUE(fs_->meta().quotas().CheckUsage(false).value().empty());
}

TEST_F(SweepTest, ReaderOfADeletedSnapshotGetsAnErrorWhileItsCutIsShared) {
  Create(top_, "file", 100'000);
  const InodeId file = fs_->meta().Lookup(top_, "file").value().id;
  const Taken taken = Take(top_);
  proto::UpdateDirectoryCatalogRequest share;
  share.set_inode_id(outside_.value);
  *share.add_add() = taken.snapshot;
  ASSERT_TRUE(service().client().UpdateDirectoryCatalog(share).ok());
  Remove(top_, "file");
  ASSERT_TRUE(service().Delete(taken.snapshot, top_).ok());
  Sweep();
  const InodeId presented = fs_->snapshot_meta().Present(SnapshotId(taken.snapshot.id()), file);
  EXPECT_EQ(StatusOnly(fs_->snapshot_meta().GetChunkRecords(presented, 0, 100'000)).code(), Code::kStale);
  share.set_inode_id(top_.value);
  EXPECT_EQ(service().client().UpdateDirectoryCatalog(share).code(), Code::kStale);
}

TEST_F(SweepTest, DirectoryHasALimitedNumberOfSnapshots) {
  for (int i = 0; i < proto::kMaxDirectorySnapshots; ++i) TakeSnapshot(std::to_string(i), top_);
  EXPECT_EQ(StatusOnly(service().Create("more", proto::Snapshot::MANUAL, top_)).code(), Code::kNoSpace);
  EXPECT_EQ(StatusOnly(service().Create("0", proto::Snapshot::MANUAL, top_)).code(), Code::kExists);
  WriteFile(top_, "file", "new");
  EXPECT_TRUE(RollBackTo("0"));
  TakeSnapshot("0", outside_);
  EXPECT_EQ(fs_->vfs().RmDir(kRoot, kRootInode, "outside").code(), Code::kNotEmpty);
}

}  // namespace
}  // namespace curvefs::fs
