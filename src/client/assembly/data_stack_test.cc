// Tests of codecs and the write-back cache in a complete file system, across restarts and crashes.
#include "client/assembly/data_stack.h"

#include <fcntl.h>
#include <gtest/gtest.h>

#include <sstream>
#include <thread>

#include "client/assembly/file_system.h"
#include "client/assembly/support_test.h"
#include "test/support/eventually.h"
#include "test/support/fault_object_store.h"
#include "test/support/memory_object_store.h"
#include "test/support/sim_disk.h"
#include "tools/backup/dump.h"
#include "tools/fsck/fsck.h"

namespace curvefs::fs {
namespace {

using test::SimDisk;

// A file system on a simulated disk, with a store that can be made to fail.
class DataStackTest : public testing::Test {
 protected:
  DataStackTest() : base_(store::MakeMemoryObjectStore()) {
    options_.standalone.seed = 1;
    options_.standalone.copyset.background = false;
    options_.standalone.copyset.journal.segment_bytes = 256 << 10;
    options_.data.inline_max = 0;
    options_.data.staged_max = 0;
    options_.stack.free_space_ratio = 0;
    options_.stack.upload_threads = 2;
  }
  Status TryOpen() {
    fs_.reset();
    auto inner = std::make_unique<test::FaultObjectStore>(*base_, 1);
    inner_ = inner.get();
    if (store_down_) inner_->SetFaults({.put_fails = 1});
    ASSIGN_OR_RETURN(fs_, FileSystem::Open(disk_, Clock::System(), "/fs", options_, std::move(inner)));
    return {};
  }
  void Open() {
    Status s = TryOpen();
    ASSERT_TRUE(s.ok()) << s.ToString();
  }
  void Write(const std::string& name, const std::string& content) {
    auto file = fs_->vfs().Create(kRoot, kRootInode, name, 0644, O_RDWR);
    ASSERT_TRUE(file) << file.error().ToString();
    auto n = fs_->vfs().Write(file->entry.inode.id, file->opened.handle, 0, BufferSlice::CopyOf(content), {});
    ASSERT_TRUE(n) << n.error().ToString();
    fs_->vfs().Release(file->entry.inode.id, file->opened.handle);
    Status s = fs_->vfs().SyncFs();
    ASSERT_TRUE(s.ok()) << s.ToString();
  }
  std::string Read(const std::string& name) { return ReadTopFile(*fs_, name); }
  void Close() {
    Status s = fs_->Shutdown();
    ASSERT_TRUE(s.ok()) << s.ToString();
    fs_.reset();
  }
  size_t CountStoredObjects() {
    size_t n = 0;
    EXPECT_TRUE(base_->List(ObjectId(0), [&](const auto&) { return ++n > 0; }).ok());
    return n;
  }
  bool Marked() { return disk_.Files().contains("/fs/writeback"); }

  SimDisk disk_;
  std::unique_ptr<store::ObjectStore> base_;
  test::FaultObjectStore* inner_ = nullptr;
  bool store_down_ = false;
  FileSystemOptions options_;
  std::unique_ptr<FileSystem> fs_;
  const std::string large_ = std::string(3 << 20, 'x');
};

TEST_F(DataStackTest, WriteBackSurvivesCrashWhileStoreIsDown) {
  options_.stack.cache_dirs = {"/cache"};
  options_.stack.writeback = true;
  store_down_ = true;
  Open();
  Write("file", large_);
  EXPECT_EQ(CountStoredObjects(), 0u);
  EXPECT_TRUE(Marked());
  EXPECT_NE(fs_->vfs().admin().StatsText().find("\ncache_waiting_objects 1\n"), std::string::npos)
      << fs_->vfs().admin().StatsText();
  fs_.reset();
  disk_.Crash(1, SimDisk::Keep::kNothing);
  // A mount without the cache must be refused, because the file would appear to be lost.
  options_.stack.cache_dirs = {};
  options_.stack.writeback = false;
  Status refused = TryOpen();
  EXPECT_EQ(refused.code(), Code::kInvalid);
  EXPECT_NE(refused.message().find("--cache-dir /cache"), std::string::npos) << refused.message();
  options_.stack.cache_dirs = {"/other"};
  EXPECT_EQ(TryOpen().code(), Code::kInvalid);
  options_.stack.cache_dirs = {"/cache", "/other"};
  options_.on_pending_uploads = [](uint64_t objects, uint64_t) { return objects != 1; };
  Open();
  EXPECT_EQ(Read("file"), large_);
  Close();  // Like 'umount --no-wait'.
  EXPECT_TRUE(Marked());
  store_down_ = false;
  options_.on_pending_uploads = nullptr;
  Open();
  Close();
  EXPECT_FALSE(Marked());
  EXPECT_EQ(CountStoredObjects(), 1u);
  options_.stack.cache_dirs = {};
  Open();
  EXPECT_EQ(Read("file"), large_);
}

TEST_F(DataStackTest, LateUploadDoesNotOverwriteObjectsOfRestoredDirectory) {
  Open();
  Close();
  const auto backup = disk_.Files();
  options_.stack.cache_dirs = {"/cache"};
  options_.stack.writeback = store_down_ = true;
  Open();
  Write("file", std::string(large_.size(), 'o'));
  fs_.reset();
  for (const auto& [path, content] : disk_.Files()) {
    if (path.starts_with("/fs/")) disk_.RemoveDurably(path);
  }
  for (const auto& [path, content] : backup) disk_.SetContent(path, content);
  options_.stack.writeback = store_down_ = false;
  for (const bool cached : {false, true, false}) {
    options_.stack.cache_dirs = cached ? std::vector<std::string>{"/cache"} : std::vector<std::string>();
    Open();
    if (CountStoredObjects() == 0) Write("file", large_);
    EXPECT_TRUE(Read("file") == large_);
    Close();
  }
}

TEST_F(DataStackTest, RefusesMountWhenMarkedCacheIsGone) {
  options_.stack.cache_dirs = {"/cache"};
  options_.stack.writeback = true;
  store_down_ = true;
  Open();
  Write("file", large_);
  fs_.reset();
  for (const auto& [path, content] : disk_.Files()) {
    if (path.starts_with("/cache/")) disk_.RemoveDurably(path);
  }
  auto uuid = disk_.List("/cache");
  ASSERT_TRUE(uuid && uuid->size() == 1);
  const std::string write = "/cache/" + uuid->front() + "/write";
  ASSERT_TRUE(disk_.RemoveDir(write + "/" + disk_.List(write).value().at(0)).ok());
  ASSERT_TRUE(disk_.RemoveDir(write).ok());
  Status s = TryOpen();
  EXPECT_EQ(s.code(), Code::kNotFound);
  EXPECT_NE(s.message().find("mount the cache disk"), std::string::npos) << s.message();
}

TEST_F(DataStackTest, CompactionFreesPunchedAndTruncatedData) {
  Open();
  const std::string content(kBlockSize, 'x');
  for (const char* name : {"holed", "cut"}) Write(name, content);
  vfs::Vfs& vfs = fs_->vfs();
  const InodeId holed = vfs.Lookup(kRoot, kRootInode, "holed")->inode.id,
                cut = vfs.Lookup(kRoot, kRootInode, "cut")->inode.id;
  ASSERT_TRUE(
      vfs.Fallocate(kRoot, holed, 0, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 10, kBlockSize - 20).ok());
  ASSERT_TRUE(vfs.SetAttributes(kRoot, cut, {.what = vfs::SetAttr::kSize, .size = 5}));
  for (const InodeId inode : {holed, cut}) ASSERT_TRUE(vfs.admin().Compact(inode, nullptr).ok());
  EXPECT_TRUE(Read("holed") ==
              content.substr(0, 10) + std::string(kBlockSize - 20, '\0') + content.substr(0, 10));
  EXPECT_EQ(Read("cut"), "xxxxx");
  Close();
  uint64_t bytes = 0;
  ASSERT_TRUE(
      base_->List(ObjectId(0), [&](const auto& name) { return bytes += *base_->Size(name), true; }).ok());
  EXPECT_EQ(bytes, 25u);
}

TEST_F(DataStackTest, EncryptedFileSystemHasNoFileDataInMetadata) {
  options_.data = {};
  options_.stack.secret.passphrase = "correct horse";
  Open();
  const std::string secret = "confidential payload";
  Write("small", secret);
  auto file = fs_->vfs().Create(kRoot, kRootInode, "synced", 0644, O_RDWR);
  ASSERT_TRUE(file);
  ASSERT_TRUE(fs_->vfs().Write(file->entry.inode.id, file->opened.handle, 50'000, BufferSlice::CopyOf(secret),
                               {.sync = true}));
  fs_->vfs().Release(file->entry.inode.id, file->opened.handle);
  for (const auto& [path, content] : disk_.Files()) EXPECT_FALSE(content.contains(secret)) << path;
  EXPECT_EQ(Read("small"), secret);
}

// The object is already durable on the cache disk, so fsync itself has nothing to flush.
TEST_F(DataStackTest, FsyncReportsObjectLostBeforeUpload) {
  options_.stack.cache_dirs = {"/cache"};
  options_.stack.writeback = true;
  store_down_ = true;
  Open();
  auto file = fs_->vfs().Create(kRoot, kRootInode, "file", 0644, O_RDWR);
  ASSERT_TRUE(file);
  const InodeId inode = file->entry.inode.id;
  ASSERT_TRUE(fs_->vfs().Write(inode, file->opened.handle, 0, BufferSlice::CopyOf(large_), {}));
  ASSERT_TRUE(fs_->vfs().Fsync(inode, file->opened.handle, false).ok());
  for (const auto& [path, content] : disk_.Files()) {
    if (path.starts_with("/cache/") && path.find("/write/") != path.npos) disk_.SetContent(path, "damaged");
  }
  while (fs_->cache()->stats().waiting_objects > 0) std::this_thread::yield();
  EXPECT_EQ(fs_->vfs().Fsync(inode, file->opened.handle, false).code(), Code::kIo);
  EXPECT_TRUE(fs_->vfs().Fsync(inode, file->opened.handle, false).ok()) << "the error is reported only once";
  fs_->vfs().Release(inode, file->opened.handle);
}

TEST_F(DataStackTest, FsckReadsFromStoreEvenIfObjectIsCached) {
  options_.stack.cache_dirs = {"/cache"};
  options_.stack.writeback = true;
  Open();
  Write("file", large_);
  ASSERT_TRUE(
      test::Eventually([&] { return fs_->vfs().admin().StatsText().contains("\ncache_uploads 1\n"); }));
  fs_.reset();
  store::ObjectName name;
  ASSERT_TRUE(base_->List(ObjectId(0), [&](const auto& n) { return name = n, true; }).ok());
  ASSERT_TRUE(store::MakeDirectoryStore(disk_, "/fs/objects")->Put(name, {BufferSlice::CopyOf(large_)}));
  const std::string path = "/fs/objects/" + store::DirectoryStorePath(name);
  std::string damaged = disk_.Files().at(path);
  damaged[100'000] = 'y';
  ASSERT_TRUE(disk_.WriteFileAtomically(path, damaged).ok());
  auto report = tools::Fsck(disk_, "/fs", {.deep = true});
  ASSERT_TRUE(report) << report.error().ToString();
  EXPECT_EQ(report->errors, 1u);
}

TEST_F(DataStackTest, MountSucceedsWhenCrashLeftoversCannotBeDeleted) {
  Open();
  fs_.reset();
  ASSERT_TRUE(base_->Put({ObjectId(5), 0, 0, FsId(1), InodeId(9)}, {BufferSlice::CopyOf("left")}));
  auto busy = std::make_unique<test::FaultObjectStore>(*base_, 1, test::ObjectFaults{.delete_fails = 1});
  EXPECT_TRUE(FileSystem::Open(disk_, Clock::System(), "/fs", options_, std::move(busy)));
  Open();
  EXPECT_EQ(CountStoredObjects(), 0u);
}

TEST_F(DataStackTest, FsckFindsPendingUploadsInCache) {
  options_.stack.cache_dirs = {"/cache"};
  options_.stack.writeback = true;
  Open();
  inner_->SetFaults({.put_fails = 1});
  Write("file", large_);
  fs_.reset();
  base_ = store::MakeMemoryObjectStore();
  // The object directory is empty, and fsck must locate the cache through DIR/writeback.
  auto report = tools::Fsck(disk_, "/fs", {.deep = true});
  ASSERT_TRUE(report) << report.error().ToString();
  EXPECT_EQ(report->errors, 0u);
  EXPECT_EQ(report->verified, 1u);
  EXPECT_EQ(report->leaked, 0u);
  auto repaired = tools::Fsck(disk_, "/fs", {.repair = true});
  ASSERT_TRUE(repaired) << repaired.error().ToString();
  EXPECT_EQ(repaired->errors, 0u);
  // Without the mark, fsck must report the object as missing.
  disk_.RemoveDurably("/fs/writeback");
  auto blind = tools::Fsck(disk_, "/fs", {});
  ASSERT_TRUE(blind) << blind.error().ToString();
  EXPECT_EQ(blind->counts["missing-object"], 1u);
}

TEST_F(DataStackTest, CodecsAreFixedAtCreationAndNeedTheSecret) {
  options_.stack.compress = store::Compression::kZstd;
  options_.stack.secret.passphrase = "correct horse";
  Open();
  Write("file", large_);
  EXPECT_EQ(fs_->dir()->description().format, 2u);
  Close();
  EXPECT_LT(*base_->Size([&] {
    store::ObjectName name;
    (void)base_->List(ObjectId(0), [&](const auto& n) { return name = n, false; });
    return name;
  }()),
            large_.size() / 100);
  options_.stack.compress = std::nullopt;
  Open();
  EXPECT_EQ(Read("file"), large_);
  Close();
  options_.stack.secret.passphrase = "wrong horse";
  EXPECT_EQ(TryOpen().code(), Code::kAccessDenied);
  options_.stack.secret.passphrase = "";
  Status s = TryOpen();
  EXPECT_EQ(s.code(), Code::kAccessDenied);
  EXPECT_NE(s.message().find("--encrypt-passphrase-file"), std::string::npos) << s.message();
  options_.stack.secret.passphrase = "correct horse";
  options_.stack.compress = store::Compression::kLz4;
  EXPECT_EQ(TryOpen().code(), Code::kInvalid);
}

TEST_F(DataStackTest, UnencryptedFileSystemRejectsSecret) {
  Open();
  EXPECT_EQ(fs_->dir()->description().format, kDirFormat);
  Close();
  options_.stack.secret.passphrase = "x";
  EXPECT_EQ(TryOpen().code(), Code::kInvalid);
}

TEST_F(DataStackTest, DumpAndLoadPreserveCodecs) {
  options_.stack.compress = store::Compression::kLz4;
  options_.stack.secret.passphrase = "correct horse";
  Open();
  Write("file", large_);
  const FsDescription before = fs_->dir()->description();
  Close();
  std::stringstream dump;
  ASSERT_TRUE(tools::Dump(disk_, "/fs", dump).ok());
  const Status loaded = tools::ImportStandalone(disk_, "/loaded", tools::OpenDump(dump).value());
  ASSERT_TRUE(loaded.ok()) << loaded.ToString();
  auto text = disk_.ReadWholeFile("/loaded/curvefs.toml");
  ASSERT_TRUE(text);
  auto after = ParseDescription(*text, "x");
  ASSERT_TRUE(after) << after.error().ToString();
  EXPECT_EQ(after->wrapped_key, before.wrapped_key);
  EXPECT_EQ(after->compress, before.compress);
  fs_.reset();
  auto fs = FileSystem::Open(disk_, Clock::System(), "/loaded", options_,
                             std::make_unique<test::FaultObjectStore>(*base_, 1));
  ASSERT_TRUE(fs) << fs.error().ToString();
  fs_ = *std::move(fs);
  EXPECT_EQ(Read("file"), large_);
}

TEST_F(DataStackTest, CacheServesReadsAfterRestart) {
  options_.stack.cache_dirs = {"/cache"};
  Open();
  Write("file", large_);
  Close();
  Open();
  inner_->SetFaults({.read_fails = 1});
  EXPECT_EQ(Read("file"), large_);
  EXPECT_NE(fs_->vfs().admin().StatsText().find("\ncache_hits 1\n"), std::string::npos)
      << fs_->vfs().admin().StatsText();
}

TEST(WritebackMark, RoundTripsAndRejectsMalformedText) {
  const std::vector<std::string> dirs{"/a b", "/c"};
  EXPECT_EQ(*ParseWritebackMark(FormatWritebackMark(dirs)), dirs);
  for (const char* bad : {"cache_dir", "cache_dir \n", "x\n", "cache_dir /a"})
    EXPECT_FALSE(ParseWritebackMark(bad)) << bad;
}

TEST(Secrets, ReadsFromFileOrEnvironment) {
  SimDisk disk;
  disk.SetContent("/pass", "correct horse\r\n");
  disk.SetContent("/empty", "\n");
  EXPECT_EQ(ReadSecret(disk, "/pass", "", "from outside")->passphrase, "correct horse");
  EXPECT_EQ(ReadSecret(disk, "", "", "from outside")->passphrase, "from outside");
  EXPECT_FALSE(ReadSecret(disk, "", "", nullptr)->given());
  EXPECT_EQ(ReadSecret(disk, "/pass", "/pass", nullptr).error().code(), Code::kInvalid);
  EXPECT_EQ(ReadSecret(disk, "/empty", "", nullptr).error().code(), Code::kInvalid);
  EXPECT_EQ(ReadSecret(disk, "/none", "", nullptr).error().code(), Code::kNotFound);
}

}  // namespace
}  // namespace curvefs::fs
