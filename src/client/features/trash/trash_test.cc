// Tests of the trash: deleting into it, restoring from it, and expiry.
#include <fcntl.h>
#include <gtest/gtest.h>

#include <set>
#include <string>

#include "client/assembly/file_system.h"
#include "client/assembly/support_test.h"
#include "client/features/trash/trash_expiry.h"
#include "client/features/trash/trash_index.h"
#include "meta/model/owner_subject.h"
#include "test/support/sim_disk.h"

namespace curvefs::fs {
namespace {

class DayClock final : public Clock {
 public:
  Timestamp Wall() const override { return {now}; }
  SteadyTime Steady() const override { return SteadyTime(Duration(now)); }
  int64_t now = 1'700'000'000'000'000'000;  // 2023-11-14 22:13:20
};

class TrashTest : public testing::Test {
 protected:
  void SetUp() override { Open(std::chrono::hours(24)); }
  void TearDown() override { EXPECT_TRUE(fs_->Shutdown().ok()); }
  void Open(Duration keep) {
    if (fs_) {
      ASSERT_TRUE(fs_->Shutdown().ok());
    }
    fs_.reset();
    FileSystemOptions options;
    options.standalone.seed = 1;
    options.standalone.copyset.background = false;
    options.vfs.trash = keep;
    options.data.inline_max = 0;
    auto fs = FileSystem::Open(disk_, clock_, "/fs", options);
    ASSERT_TRUE(fs) << fs.error().ToString();
    fs_ = *std::move(fs);
  }
  vfs::Vfs& vfs() { return fs_->vfs(); }
  InodeId MkDir(InodeId parent, const std::string& name) {
    auto made = vfs().MkDir(kRoot, parent, name, 0755);
    EXPECT_TRUE(made) << made.error().ToString();
    vfs().Forget(made->inode.id, 1);
    return made->inode.id;
  }
  InodeId Write(InodeId parent, const std::string& name, const std::string& content) {
    auto file = vfs().Create(kRoot, parent, name, 0644, O_RDWR);
    EXPECT_TRUE(file) << file.error().ToString();
    EXPECT_TRUE(vfs().Write(file->entry.inode.id, file->opened.handle, 0, BufferSlice::CopyOf(content), {}));
    vfs().Release(file->entry.inode.id, file->opened.handle);
    vfs().Forget(file->entry.inode.id, 1);
    return file->entry.inode.id;
  }
  std::string Read(InodeId id) {
    auto bytes = vfs().Read(id, 0, 0, 1 << 20);
    if (!bytes) return bytes.error().ToString();
    std::string out(TotalSize(*bytes), '\0');
    CopyOut(*bytes, out.data());
    return out;
  }
  std::set<std::string> Names(InodeId dir) {
    std::set<std::string> names;
    EXPECT_TRUE(vfs()
                    .ReadDir(dir, 2, false,
                             [&](const vfs::DirEntry& e) {
                               names.emplace(e.name);
                               return true;
                             })
                    .ok());
    return names;
  }
  InodeId Find(InodeId parent, const std::string& name) {
    auto found = vfs().Lookup(kRoot, parent, name);
    if (!found) return InodeId();
    vfs().Forget(found->inode.id, 1);
    return found->inode.id;
  }
  using Paths = std::vector<std::string>;
  TrashIndex Index(const std::string& path) {
    TrashIndex index(fs_->meta(), std::nullopt, path);
    EXPECT_TRUE(index.Load([] { return false; }).ok());
    return index;
  }
  Paths Deleted() {
    Paths paths;
    for (const TrashIndex index = Index(""); const auto& entry : index.entries()) paths.push_back(entry.path);
    return paths;
  }
  TrashIndex::Restored Restore(const std::string& path) {
    return Index(path).Restore(std::nullopt, [](InodeId, std::string_view) { return Status(); }).value();
  }
  void Expire(Timestamp cutoff) {
    for (TrashExpiry pass(fs_->meta(), cutoff); !pass.done();) ASSERT_TRUE(pass.Step());
  }
  void Unlink(InodeId dir, const std::string& name) { ASSERT_TRUE(vfs().Unlink(kRoot, dir, name).ok()); }
  void RemoveTree(const std::string& name) {
    const InodeId dir = Find(kRootInode, name);
    vfs().NoteListing(kRoot, dir);
    for (const std::string& entry : Names(dir)) Unlink(dir, entry);
    ASSERT_TRUE(vfs().RmDir(kRoot, kRootInode, name).ok());
  }

  test::SimDisk disk_;
  DayClock clock_;
  std::unique_ptr<FileSystem> fs_;
};

TEST_F(TrashTest, RetainsDirtyDataAcrossARemount) {
  const InodeId dir = MkDir(kRootInode, "d"), file = Write(dir, "f", "precious");
  RemoveTree("d");
  EXPECT_EQ(vfs().Link(kRoot, file, kRootInode, "back").error().code(), Code::kNotFound);
  EXPECT_EQ(vfs().MkDir(kRoot, dir, "new", 0755).error().code(), Code::kNotFound);
  Open(Duration());
  EXPECT_EQ(Restore("/d/f").entries, 2u);
  EXPECT_EQ(Read(Find(Find(kRootInode, "d"), "f")), "precious");
}

TEST_F(TrashTest, RestoreSkipsEarlierDeletionsOfTheSameProcess) {
  Write(MkDir(kRootInode, "d"), "in the first directory", "");
  RemoveTree("d");
  const InodeId dir = MkDir(kRootInode, "d");
  for (const char* name : {"database", "journal"}) Write(dir, name, "");
  vfs().NoteListing(kRoot, dir);
  Unlink(dir, "journal");
  RemoveTree("d");
  EXPECT_EQ(Restore("/d").older, 3u);
  EXPECT_EQ(Names(dir), std::set<std::string>{"database"});
  EXPECT_FALSE(Index("/d").Restore(std::nullopt, nullptr));
  EXPECT_EQ(Restore("/d/journal").entries, 1u);
  EXPECT_FALSE(Index("/d").Restore(std::nullopt, nullptr));
}

TEST_F(TrashTest, TemporaryFileIsRestoredOnlyByName) {
  Write(MkDir(kRootInode, "d"), "f", "");
  RemoveTree("d");
  Write(kRootInode, "journal", "");
  Unlink(kRootInode, "journal");
  EXPECT_EQ(Restore("").entries, 2u);
  EXPECT_FALSE(Index("").Restore(std::nullopt, nullptr));
  EXPECT_EQ(Restore("/journal").entries, 1u);
}

TEST_F(TrashTest, RemovalContinuesWhenItListsAgainAfterABatchOrAtTheEnd) {
  const InodeId dir = MkDir(kRootInode, "d");
  for (int i = 0; i < 1'100; ++i) Write(dir, std::to_string(i), "");
  for (int i = 0; i < 1'100; ++i) {
    if (i % 1'024 == 0) vfs().NoteListing(kRoot, dir);
    Unlink(dir, std::to_string(i));
  }
  RemoveTree("d");
  EXPECT_EQ(Restore("/d").entries, 1'101u);
}

TEST_F(TrashTest, RestoreCountsTheEntriesThatHaveExpired) {
  const InodeId dir = MkDir(kRootInode, "d");
  for (const char* name : {"a", "b", "c"}) Write(dir, name, "");
  RemoveTree("d");
  Expire(Index("/d/c").entries().at(0).id().time);
  EXPECT_EQ(Restore("/d").missing, 2u);
}

TEST_F(TrashTest, LongPauseEndsARemoval) {
  for (const char* name : {"a", "b", "c"}) Write(kRootInode, name, "");
  vfs().NoteListing(kRoot, kRootInode);
  Unlink(kRootInode, "a");
  clock_.now += 61'000'000'000;
  for (const char* name : {"b", "c"}) Unlink(kRootInode, name);
  EXPECT_EQ(Restore("").nearby, 0u);
  EXPECT_EQ(Deleted(), Paths{"/a"});
}

TEST_F(TrashTest, LastTombstoneOrHandleFreesTheInode) {
  const InodeId file = Write(kRootInode, "a", "data"), open = Write(kRootInode, "open", "data");
  ASSERT_TRUE(vfs().Link(kRoot, file, kRootInode, "b"));
  vfs().Forget(file, 1);
  const auto handle = vfs().Open(kRoot, open, O_RDONLY, false).value().handle;
  for (const char* name : {"a", "open"}) Unlink(kRootInode, name);
  clock_.now += 1'000;
  Unlink(kRootInode, "b");
  Expire(clock_.Wall());
  EXPECT_EQ(Deleted(), Paths{"/b"});
  for (const InodeId inode : {file, open}) EXPECT_EQ(Read(inode), "data");
  Expire({INT64_MAX});
  vfs().Release(open, handle);
  EXPECT_EQ(fs_->meta().quotas().Usage()->inodes, 0u);
}

TEST_F(TrashTest, OldestEntriesOfAFullQuotaGoFirst) {
  const InodeId limited = MkDir(kRootInode, "q"), dir = MkDir(limited, "d");
  ASSERT_TRUE(fs_->meta().quotas().SetQuota(limited, {.bytes = 25}).ok());
  for (const auto& [parent, name] : {std::pair(kRootInode, "other"), {dir, "1"}, {dir, "2"}, {dir, "3"}}) {
    Write(parent, name, "ten bytes.");
    Unlink(parent, name);
  }
  ASSERT_TRUE(vfs().RmDir(kRoot, limited, "d").ok());
  Write(limited, "live", "ten bytes.");
  ASSERT_TRUE(vfs().SyncFs().ok());
  Expire({});
  EXPECT_EQ(Deleted(), (Paths{"/other", "/q/d/3", "/q/d"}));
  ASSERT_TRUE(fs_->meta().quotas().SetQuota(meta::UserSubject(0), {.bytes = 25}).ok());
  Expire({});
  EXPECT_EQ(Deleted(), (Paths{"/q/d/3", "/q/d"}));
}

TEST_F(TrashTest, EntryCannotEscapeItsQuotaByLosingItsParent) {
  const InodeId limited = MkDir(kRootInode, "q"), dir = MkDir(limited, "d"), file = Write(dir, "f", "data");
  Unlink(dir, "f");
  Open(Duration());
  ASSERT_TRUE(fs_->meta().quotas().SetQuota(limited, {.bytes = 1}).ok());
  ASSERT_TRUE(vfs().RmDir(kRoot, limited, "d").ok());
  Expire({});
  EXPECT_EQ(fs_->meta().GetInode(file).value_or(meta::Inode()).tombstones, 0u);
}

TEST_F(TrashTest, ViewAndExpirySpanHoursAndPages) {
  for (int i = 0; i < 900; ++i) {
    if (i == 450) clock_.now += 7'200'000'000'000;
    Write(kRootInode, std::string(kMaxName, 'n'), "x");
    Unlink(kRootInode, std::string(kMaxName, 'n'));
  }
  const InodeId top = Find(kRootInode, ".trash"), hour = Find(top, "2023-11-14-22");
  EXPECT_EQ(Names(top), (std::set<std::string>{"2023-11-14-22", "2023-11-15-00"}));
  EXPECT_FALSE(Find(top, "2023-11-14-23"));
  EXPECT_EQ(Names(hour).size(), 450u);
  EXPECT_EQ(Read(Find(hour, *Names(hour).rbegin())), "x");
  Expire(clock_.Wall());
  EXPECT_EQ(Names(top), std::set<std::string>{"2023-11-15-00"});
  EXPECT_EQ(Deleted().size(), 450u);
}

}  // namespace
}  // namespace curvefs::fs
