// Rolls randomly changed trees back, with interruptions, and compares them with the snapshot.
#include <gtest/gtest.h>

#include <random>

#include "client/assembly/support_test.h"
#include "client/commands/control_commands.h"
#include "client/features/snapshots/snapshot_meta.h"
#include "client/meta/walk_tree.h"
#include "common/base/format.h"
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
    fs_ = FileSystem::Open(disk_, Clock::System(), "/fs", options).value();
    top_ = fs_->vfs().MkDir(kRoot, kRootInode, "top", 0755).value().inode.id;
    outside_ = fs_->vfs().MkDir(kRoot, kRootInode, "outside", 0755).value().inode.id;
  }
  void TearDown() override { EXPECT_TRUE(fs_->Shutdown().ok()); }

  Result<ControlFields> Send(const ControlRequest& request, ImpatientSender sender = {}) {
    ControlProgress progress(sender);
    return RunControlCommand(*fs_, request, progress);
  }
  void TakeSnapshot(const std::string& name) {
    ASSERT_TRUE(Send({"snapshot_create", {{"name", Base64Encode(name)}}}));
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
      for (const BufferSlice& slice : bytes) text += slice.view();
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
    TakeSnapshot(name);
    const auto expected = Describe(top_);
    ChangeRandomly(5 + round % 3 * 30);
    const auto changed = Describe(top_), outside = Describe(outside_);
    TakeSnapshot(name + "-changed");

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

}  // namespace
}  // namespace curvefs::fs
