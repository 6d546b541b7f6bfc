// Tests of a standalone file system whose data is in S3.
#include "client/stores/objects.h"

#include <fcntl.h>
#include <gtest/gtest.h>

#include <cstdlib>
#include <sstream>
#include <thread>

#include "client/assembly/file_system.h"
#include "client/assembly/support_test.h"
#include "store/cloud/store.h"
#include "test/support/s3_server.h"
#include "test/support/sim_disk.h"
#include "tools/backup/dump.h"
#include "tools/fsck/fsck.h"
#include "tools/gc/gc.h"

namespace curvefs::fs {
namespace {

class ObjectsTest : public testing::Test {
 protected:
  ObjectsTest() {
    content_.resize((5 << 20) + 3, 'x');
    SetKeys("TESTACCESSKEY", "test/secret+key");
  }
  ~ObjectsTest() override {
    ::unsetenv("AWS_ACCESS_KEY_ID");
    ::unsetenv("AWS_SECRET_ACCESS_KEY");
  }
  static void SetKeys(const char* access_key, const char* secret_key) {
    ::setenv("AWS_EC2_METADATA_DISABLED", "true", 1);
    ::setenv("AWS_ACCESS_KEY_ID", access_key, 1);
    ::setenv("AWS_SECRET_ACCESS_KEY", secret_key, 1);
  }
  ObjectsOptions InS3(const std::string& data = "s3://bucket/fs") const {
    return {.data = data, .s3_endpoint = server_.endpoint(), .s3_region = "test-region-1"};
  }
  Result<std::unique_ptr<FileSystem>> Open(const ObjectsOptions& objects, const std::string& dir = "/fs",
                                           bool read_only = false) {
    FileSystemOptions options;
    options.standalone.copyset.background = false;
    options.standalone.copyset.journal.segment_bytes = 256 << 10;
    options.standalone.holder = {.pid = 42, .command = "mount", .mount_point = "/mnt"};
    options.objects = objects;
    options.vfs.read_only = read_only;
    return FileSystem::Open(disk_, Clock::System(), dir, std::move(options));
  }
  std::string OpenFails(const ObjectsOptions& objects, const std::string& dir = "/fs") {
    auto fs = Open(objects, dir);
    return fs ? "it opened" : fs.error().message();
  }
  void CreateFs() {
    auto fs = Open(InS3());
    ASSERT_TRUE(fs) << fs.error().ToString();
    auto file = (*fs)->vfs().Create(kRoot, kRootInode, "large", 0644, O_RDWR);
    ASSERT_TRUE(file);
    ASSERT_TRUE(
        (*fs)->vfs().Write(file->entry.inode.id, file->opened.handle, 0, BufferSlice::CopyOf(content_), {}));
    (*fs)->vfs().Release(file->entry.inode.id, file->opened.handle);
    Status s = (*fs)->Shutdown();
    ASSERT_TRUE(s.ok()) << s.ToString();
  }
  std::string ReadLarge(FileSystem& fs) { return ReadTopFile(fs, "large"); }
  void ExpectWorks(const ObjectsOptions& objects, const std::string& dir = "/fs") {
    auto fs = Open(objects, dir);
    ASSERT_TRUE(fs) << fs.error().ToString();
    EXPECT_TRUE(ReadLarge(**fs) == content_);
    EXPECT_TRUE((*fs)->Shutdown().ok());
  }
  void CopyDir(const std::string& to) {
    for (const auto& [path, content] : disk_.Files()) {
      if (!path.starts_with("/fs/")) continue;
      const std::string copy = to + path.substr(3);
      for (size_t end = copy.find('/', 1); end != copy.npos; end = copy.find('/', end + 1))
        ASSERT_TRUE(disk_.MakeDir(copy.substr(0, end)).ok());
      disk_.SetContent(copy, content);
    }
  }
  // A mount of `dir` can read, and neither it nor a tool changes the bucket.
  void ExpectNotOwner(const std::string& dir) {
    const uint64_t changes = server_.requests("PUT") + server_.requests("POST") + server_.requests("DELETE");
    {
      auto fs = Open({}, dir);
      ASSERT_TRUE(fs) << fs.error().ToString();
      EXPECT_TRUE((*fs)->store_writable().message().contains("curvefs takeover " + dir));
      EXPECT_TRUE(ReadLarge(**fs) == content_);
      EXPECT_EQ((*fs)->vfs().Unlink(kRoot, kRootInode, "large").code(), Code::kReadOnly);
      EXPECT_TRUE((*fs)->Shutdown().ok());
    }
    EXPECT_TRUE(tools::Fsck(disk_, dir, {}));
    const auto repair = tools::Fsck(disk_, dir, {.repair = true});
    EXPECT_TRUE(!repair && repair.error().code() == Code::kNotOwner);
    const auto gc = tools::Gc(disk_, Clock::System(), dir, {.remove = true, .older_than = Duration()});
    EXPECT_TRUE(!gc && gc.error().code() == Code::kNotOwner);
    EXPECT_EQ(server_.requests("PUT") + server_.requests("POST") + server_.requests("DELETE"), changes);
  }
  static std::string KeyOf(uint64_t chunk) {
    return store::cloud::ObjectKey({"bucket", "fs"}, {ObjectId(chunk), 0, 0, FsId(1), InodeId(77)});
  }
  std::string Toml() const { return disk_.Files().at("/fs/curvefs.toml"); }

  test::S3Server server_;
  test::SimDisk disk_;
  std::string content_ = "begin";
};

TEST_F(ObjectsTest, RemembersStoreButNotCredentials) {
  CreateFs();
  const auto objects = server_.Objects();
  EXPECT_EQ(objects.size(), 3u) << "two blocks and the marker";
  EXPECT_TRUE(objects.contains("fs/curvefs.json"));
  ExpectWorks({});
  ExpectWorks({.data = "s3://bucket/fs/"});
  EXPECT_NE(Toml().find("data = \"s3://bucket/fs\""), std::string::npos) << Toml();
  for (const auto& [path, content] : disk_.Files()) {
    EXPECT_EQ(content.find("TESTACCESSKEY"), std::string::npos) << path;
    EXPECT_EQ(content.find("test/secret+key"), std::string::npos) << path;
  }
  EXPECT_NE(Toml().find("format = 2"), std::string::npos);
}

TEST_F(ObjectsTest, MountsAFullBucketAndAdvancesTheGenerationLater) {
  CreateFs();
  const std::string marker = server_.Objects().at("fs/curvefs.json");
  server_.Inject({.kind = test::S3Fault::Kind::kFull, .method = "PUT", .count = 1'000'000});
  auto fs = Open({});
  ASSERT_TRUE(fs) << fs.error().ToString();
  vfs::Vfs& vfs = (*fs)->vfs();
  ASSERT_TRUE(vfs.Unlink(kRoot, kRootInode, "large").ok());
  server_.ClearFaults();
  auto file = vfs.Create(kRoot, kRootInode, "large", 0644, O_RDWR);
  ASSERT_TRUE(vfs.Write(file->entry.inode.id, file->opened.handle, 0, BufferSlice::CopyOf(content_), {}));
  EXPECT_TRUE((*fs)->Shutdown().ok());
  EXPECT_NE(server_.Objects().at("fs/curvefs.json"), marker);
}

TEST_F(ObjectsTest, RepairPreservesRecordOfCrash) {
  CreateFs();
  ASSERT_TRUE(Open({}));
  ASSERT_TRUE(tools::Fsck(disk_, "/fs", {.repair = true}));
  EXPECT_EQ((*Open({}))->dir()->crashed_holder().pid, 42) << "its uploads may still arrive";
}

TEST_F(ObjectsTest, RefusesConflictingStoreOptions) {
  CreateFs();
  std::string message = OpenFails({.data = "s3://bucket/other"});
  EXPECT_NE(message.find("stores its data in s3://bucket/fs, not in s3://bucket/other"), message.npos)
      << message;
  {
    ASSERT_TRUE((*Open({}, "/local"))->Shutdown().ok());
  }
  message = OpenFails(InS3("s3://bucket/local"), "/local");
  EXPECT_NE(message.find("stores its data in /local/objects"), message.npos) << message;
  message = OpenFails({.s3_endpoint = server_.endpoint()}, "/local");
  EXPECT_NE(message.find("--data s3://BUCKET/PREFIX"), message.npos) << message;
  message = OpenFails({.data = "/some/dir"}, "/new");
  EXPECT_NE(message.find("use s3://BUCKET/PREFIX"), message.npos) << message;
  ExpectWorks({});
}

TEST_F(ObjectsTest, PrefixBelongsToOneFileSystem) {
  CreateFs();
  std::string message = OpenFails(InS3(), "/second");
  EXPECT_NE(message.find("holds the data of another file system ('fs'"), message.npos) << message;
  auto fs = Open(InS3("s3://bucket/second"), "/second");
  ASSERT_TRUE(fs) << "a failed creation can be repeated: " << fs.error().ToString();
  EXPECT_TRUE((*fs)->Shutdown().ok());
  ExpectWorks({});
}

TEST_F(ObjectsTest, RestoredDirectoryOnlyReadsUntilItTakesOver) {
  CreateFs();
  const std::string backup = Toml();
  ExpectWorks({});
  server_.SetObject(KeyOf(900), "written after the backup");
  disk_.SetContent("/fs/curvefs.toml", backup);
  ExpectNotOwner("/fs");

  ASSERT_TRUE(TakeOverStore(disk_, "/fs").ok());
  {
    auto fs = Open({});
    ASSERT_TRUE(fs && (*fs)->store_writable().ok());
    EXPECT_GE((*fs)->meta().AllocateObjectIds(PartitionId(0), 1)->value, uint64_t{1} << 44)
        << "the ids of a new epoch";
    EXPECT_TRUE((*fs)->Shutdown().ok());
  }
  ASSERT_TRUE(tools::Fsck(disk_, "/fs", {.repair = true}));
  EXPECT_TRUE(server_.Objects().contains(KeyOf(900))) << "only gc deletes the former owner's objects";
  ASSERT_TRUE(tools::Gc(disk_, Clock::System(), "/fs", {.remove = true, .older_than = Duration()}));
  EXPECT_FALSE(server_.Objects().contains(KeyOf(900)));

  // A crash between the updates of the directory and of the marker needs no takeover.
  const std::string marker = server_.Objects().at("fs/curvefs.json");
  ExpectWorks({});
  server_.SetObject("fs/curvefs.json", marker);
  const std::string crashed = KeyOf((uint64_t{1} << 44) + 900'000);
  server_.SetObject(crashed, "x");
  ExpectWorks({});
  EXPECT_FALSE(server_.Objects().contains(crashed));
}

TEST_F(ObjectsTest, CopyOfACrashedDirectoryIsNotOwnerButTheOriginalIs) {
  CreateFs();
  ASSERT_TRUE(Open({}));  // Destroyed without Shutdown, as in a crash.
  server_.SetObject(KeyOf(900), "x");
  CopyDir("/copy");
  server_.Inject({.kind = test::S3Fault::Kind::kReset, .count = ~uint64_t{0}});
  {
    FileSystemOptions unreachable{.objects = {.s3_timeout = std::chrono::milliseconds(50)}};
    unreachable.stack.cache_dirs = {"/cache"};
    auto fs = FileSystem::Open(disk_, Clock::System(), "/copy", unreachable);
    ASSERT_TRUE(fs) << fs.error().ToString();
    EXPECT_EQ((*fs)->store_writable().code(), Code::kNotOwner);
    EXPECT_TRUE((*fs)->Shutdown().ok());
  }
  server_.ClearFaults();
  ExpectNotOwner("/copy");
  ASSERT_TRUE(Open({}));
  EXPECT_FALSE(server_.Objects().contains(KeyOf(900)));
}

TEST_F(ObjectsTest, CreationSucceedsAfterCredentialsAreFixed) {
  SetKeys("UNKNOWNKEY", "x");
  std::string message = OpenFails(InS3());
  EXPECT_NE(message.find("InvalidAccessKeyId"), message.npos) << message;
  ::unsetenv("AWS_ACCESS_KEY_ID");
  EXPECT_NE(OpenFails({}).find("only one of"), message.npos);
  SetKeys("TESTACCESSKEY", "test/secret+key");
  CreateFs();
  ExpectWorks({});
}

TEST_F(ObjectsTest, AcceptsNewEndpointOnlyIfItHasTheData) {
  CreateFs();
  test::S3Server moved, empty;
  for (const auto& [key, content] : server_.Objects()) moved.SetObject(key, content);
  std::string message = OpenFails({.s3_endpoint = empty.endpoint()});
  EXPECT_NE(message.find("curvefs.json is missing"), message.npos) << message;
  EXPECT_NE(Toml().find(server_.endpoint()), message.npos) << "not remembered";
  EXPECT_TRUE(empty.Objects().empty());
  ExpectWorks({.s3_endpoint = moved.endpoint()});
  const auto before = server_.requests("");
  ExpectWorks({});
  EXPECT_EQ(server_.requests(""), before);
  EXPECT_NE(Toml().find(moved.endpoint()), message.npos);
}

TEST_F(ObjectsTest, ReadOnlyMountDoesNotWriteToBucket) {
  CreateFs();
  const auto objects = server_.Objects();
  server_.Deny({"PUT", "POST", "DELETE"});
  auto fs = Open({}, "/fs", /*read_only=*/true);
  ASSERT_TRUE(fs) << fs.error().ToString();
  EXPECT_TRUE(ReadLarge(**fs) == content_);
  EXPECT_TRUE((*fs)->Shutdown().ok());
  fs->reset();
  EXPECT_EQ(server_.Objects(), objects);
  EXPECT_NE(OpenFails({}).find("s3:PutObject"), std::string::npos);
}

TEST_F(ObjectsTest, FsckChecksObjectsInBucket) {
  CreateFs();
  auto report = tools::Fsck(disk_, "/fs", {.deep = true});
  ASSERT_TRUE(report) << report.error().ToString();
  EXPECT_EQ(report->errors, 0u);
  EXPECT_EQ(report->verified, 2u);
  server_.SetObject("fs/objects/0000000000000/4000_0_0_1_9", "left by a crash");
  report = tools::Fsck(disk_, "/fs", {.repair = true});
  ASSERT_TRUE(report);
  EXPECT_EQ(report->leaked, 1u);
  EXPECT_FALSE(server_.Objects().contains("fs/objects/0000000000000/4000_0_0_1_9"));
  for (const auto& [key, content] : server_.Objects()) {
    if (key.starts_with("fs/objects/")) server_.SetObject(key, content.substr(0, 100));
  }
  report = tools::Fsck(disk_, "/fs", {});
  ASSERT_TRUE(report);
  EXPECT_GT(report->counts.at("damaged-object"), 0u);
}

TEST_F(ObjectsTest, DumpRecordsStore) {
  CreateFs();
  std::stringstream dump;
  ASSERT_TRUE(tools::Dump(disk_, "/fs", dump).ok());
  const Status loaded = tools::ImportStandalone(disk_, "/loaded", tools::OpenDump(dump).value());
  ASSERT_TRUE(loaded.ok()) << loaded.ToString();
  ExpectWorks({}, "/loaded");
  ExpectNotOwner("/loaded");
}

TEST_F(ObjectsTest, FsyncFailsDuringOutageAndLosesNothing) {
  auto fs = Open([&] {
    auto options = InS3();
    options.s3_timeout = std::chrono::seconds(1);  // Long enough for an upload on a busy machine.
    return options;
  }());
  ASSERT_TRUE(fs) << fs.error().ToString();
  auto file = (*fs)->vfs().Create(kRoot, kRootInode, "large", 0644, O_RDWR);
  ASSERT_TRUE(file);
  const InodeId inode = file->entry.inode.id;
  ASSERT_TRUE((*fs)->vfs().Write(inode, file->opened.handle, 0, BufferSlice::CopyOf(content_), {}));
  server_.Inject({.kind = test::S3Fault::Kind::kSlowDown, .method = "PUT", .count = 1'000'000});
  Status s = (*fs)->vfs().Fsync(inode, 0, /*data_only=*/false);
  EXPECT_EQ(s.code(), Code::kIo) << s.ToString();
  server_.ClearFaults();
  s = (*fs)->vfs().Fsync(inode, 0, /*data_only=*/false);
  EXPECT_TRUE(s.ok()) << s.ToString();
  (*fs)->vfs().Release(inode, file->opened.handle);
  EXPECT_TRUE((*fs)->Shutdown().ok());
  fs->reset();
  ExpectWorks({});
}

// Mounts with a write-back cache while the store can be made unreachable.
class StoreOutageTest : public ObjectsTest {
 protected:
  void SetUnreachable(bool unreachable) {
    s3_timeout_ = unreachable ? kOutageTimeout : kNormalTimeout;
    server_.ClearFaults();
    if (unreachable) server_.Inject({.kind = test::S3Fault::Kind::kReset, .count = ~uint64_t{0}});
  }
  Status TryOpen(bool with_cache = true) {
    fs_.reset();
    FileSystemOptions options;
    options.standalone.copyset.background = false;
    options.standalone.copyset.journal.segment_bytes = 256 << 10;
    options.data.inline_max = 0;
    options.objects = InS3();
    options.objects.s3_timeout = s3_timeout_;
    if (with_cache) options.stack.cache_dirs = {"/cache"};
    options.stack.free_space_ratio = 0;
    options.stack.writeback = with_cache;
    options.on_pending_uploads = [this](uint64_t, uint64_t) { return wait_; };
    ASSIGN_OR_RETURN(fs_, FileSystem::Open(disk_, Clock::System(), "/fs", std::move(options)));
    return {};
  }
  void Open() {
    Status s = TryOpen();
    ASSERT_TRUE(s.ok()) << s.ToString();
  }
  void Close() {
    Status s = fs_->Shutdown();
    ASSERT_TRUE(s.ok()) << s.ToString();
    fs_.reset();
  }
  InodeId Write(const char* name, const std::string& content) {
    auto file = fs_->vfs().Create(kRoot, kRootInode, name, 0644, O_RDWR);
    EXPECT_TRUE(file);
    const InodeId inode = file->entry.inode.id;
    EXPECT_TRUE(fs_->vfs().Write(inode, file->opened.handle, 0, BufferSlice::CopyOf(content), {}));
    Status s = fs_->vfs().Fsync(inode, 0, /*data_only=*/false);
    EXPECT_TRUE(s.ok()) << s.ToString();
    fs_->vfs().Release(inode, file->opened.handle);
    return inode;
  }
  std::string Stat(const std::string& name) {
    const std::string text = "\n" + fs_->vfs().admin().StatsText();
    const size_t at = text.find("\n" + name + " ");
    return at == text.npos
               ? "none"
               : text.substr(at + name.size() + 2, text.find('\n', at + 1) - at - name.size() - 2);
  }
  // A mount during an outage must give up quickly. Any other must not time out on a slow machine.
  static constexpr Duration kOutageTimeout = std::chrono::milliseconds(50);
  static constexpr Duration kNormalTimeout = std::chrono::seconds(30);
  Duration s3_timeout_ = kNormalTimeout;
  bool wait_ = true;
  std::unique_ptr<FileSystem> fs_;
};

TEST_F(StoreOutageTest, ServesCachedReadsAndQueuesWrites) {
  Open();
  Write("large", content_);
  Write("other", "o");
  Close();
  SetUnreachable(true);
  Open();
  EXPECT_TRUE(ReadLarge(*fs_) == content_);
  Write("new", std::string(3 << 20, 'n'));
  EXPECT_EQ(Stat("cache_waiting_objects"), "1");
  wait_ = false;
  Close();  // Like 'umount --no-wait'.
  EXPECT_TRUE(disk_.Files().contains("/fs/writeback"));
  s3_timeout_ = std::chrono::seconds(2);  // This mount also uploads, after the outage.
  Open();
  EXPECT_EQ(Stat("cache_waiting_objects"), "1");
  SetUnreachable(false);
  wait_ = true;
  Close();  // Waits until the store has received all uploads.
  EXPECT_FALSE(disk_.Files().contains("/fs/writeback"));
  auto report = tools::Fsck(disk_, "/fs", {.deep = true});
  ASSERT_TRUE(report) << report.error().ToString();
  EXPECT_EQ(report->errors, 0u);
  EXPECT_EQ(report->leaked, 0u);
  EXPECT_EQ(report->verified, 4u);  // The first Close moved the small file into an object.
}

TEST_F(StoreOutageTest, UncachedReadFailsUntilStoreIsBack) {
  CreateFs();
  SetUnreachable(true);
  Open();
  EXPECT_NE(ReadLarge(*fs_).find("has been unavailable since the file system was mounted"),
            std::string::npos);
  SetUnreachable(false);
  std::string read;
  while ((read = ReadLarge(*fs_)) != content_)
    ASSERT_NE(read.find("has been unavailable since the file system was mounted"), std::string::npos) << read;
  Close();
}

TEST_F(StoreOutageTest, MountNeedsCacheAndToleratesOnlyOutages) {
  CreateFs();
  SetUnreachable(true);
  Status s = TryOpen(/*with_cache=*/false);
  EXPECT_EQ(s.code(), Code::kUnavailable) << s.ToString();
  SetUnreachable(false);
  SetKeys("TESTACCESSKEY", "wrong");
  EXPECT_EQ(TryOpen().code(), Code::kAccessDenied) << "a refusal is not an outage";
  SetKeys("TESTACCESSKEY", "test/secret+key");
  SetUnreachable(true);
  ObjectsOptions fresh = InS3("s3://bucket/new");
  fresh.s3_timeout = std::chrono::milliseconds(50);
  EXPECT_NE(OpenFails(fresh, "/new").find("lost the connection"), std::string::npos)
      << "creation needs the store";
}

TEST_F(StoreOutageTest, RestoredDirectoryChangesNothingWhenTheStoreComesBack) {
  CreateFs();
  const std::string backup = Toml();
  ExpectWorks({});
  server_.SetObject(KeyOf(900), "x");
  const auto objects = server_.Objects();
  disk_.SetContent("/fs/curvefs.toml", backup);
  SetUnreachable(true);
  Open();
  Write("new", std::string(3 << 20, 'n'));
  SetUnreachable(false);
  while (ReadLarge(*fs_) != content_) std::this_thread::yield();
  (void)fs_->copyset()->DrainDeletions();
  EXPECT_FALSE(fs_->copyset()->swept());
  Close();  // Does not wait for an upload that is refused.
  EXPECT_TRUE(disk_.Files().contains("/fs/writeback"));
  EXPECT_TRUE(server_.Objects() == objects);
}

TEST_F(StoreOutageTest, FsckAndGcUseListingInsteadOfPerObjectRequests) {
  Open();
  constexpr uint64_t kFiles = 40;
  for (uint64_t i = 0; i < kFiles; ++i) Write(std::to_string(i).c_str(), std::string(300'000, 'a'));
  Close();
  for (uint64_t i = 0; i < 30; ++i)  // Unreferenced objects.
    server_.SetObject("fs/objects/0000000000000/" + std::to_string(1000 + i) + "_0_0_1_9",
                      std::string(37, 'x'));
  auto new_requests = [&, before = uint64_t{0}]() mutable {
    const uint64_t all = server_.requests("");
    return all - std::exchange(before, all);
  };
  (void)new_requests();
  auto report = tools::Fsck(disk_, "/fs", {});
  ASSERT_TRUE(report) << report.error().ToString();
  EXPECT_EQ(report->objects, kFiles);
  EXPECT_EQ(report->leaked, 30u);
  EXPECT_EQ(report->leaked_bytes, 30u * 5) << "32 of the 37 bytes are checksums and the footer";
  EXPECT_LE(new_requests(), 5u);
  auto gc = tools::Gc(disk_, Clock::System(), "/fs", {.older_than = std::chrono::nanoseconds(1)});
  ASSERT_TRUE(gc) << gc.error().ToString();
  EXPECT_EQ(gc->found, 30u);
  EXPECT_EQ(gc->bytes, 30u * 5);
  EXPECT_LE(new_requests(), 5u);
  report = tools::Fsck(disk_, "/fs", {.deep = true});
  ASSERT_TRUE(report);
  EXPECT_EQ(report->verified, kFiles);
  EXPECT_LE(new_requests(), kFiles + 5) << "one request per object";
  // The listing alone reveals a wrong size.
  const auto objects = server_.Objects();
  server_.SetObject(objects.rbegin()->first, "short");
  report = tools::Fsck(disk_, "/fs", {});
  ASSERT_TRUE(report);
  EXPECT_EQ(report->counts.at("damaged-object"), 1u);
}

TEST_F(StoreOutageTest, StatsCountStoreRequests) {
  Open();
  const uint64_t puts = std::stoull(Stat("s3_requests_put"));
  server_.Inject({.kind = test::S3Fault::Kind::kSlowDown, .method = "PUT", .count = 2});
  Write("large", content_);
  ASSERT_TRUE(fs_->cache()->Drain(nullptr).ok());
  EXPECT_EQ(Stat("s3_requests_put"), std::to_string(puts + 2 + 2)) << "two objects and two retries";
  EXPECT_EQ(Stat("s3_errors_throttled"), "2");
  EXPECT_EQ(Stat("s3_errors_network"), "0");
  EXPECT_EQ(Stat("s3_retries"), "2");
  EXPECT_GE(std::stoull(Stat("s3_sent_bytes")), content_.size());
  EXPECT_EQ(Stat("s3_in_flight"), "0");
  EXPECT_EQ(Stat("s3_waiting"), "0");
  for (const char* name :
       {"s3_requests_get", "s3_requests_head", "s3_requests_delete", "s3_requests_delete_many",
        "s3_requests_list", "s3_errors_timeout", "s3_errors_server", "s3_errors_denied", "s3_errors_other",
        "s3_given_up", "s3_connections", "s3_received_bytes"})
    EXPECT_NE(Stat(name), "none") << name;
  Close();
}

}  // namespace
}  // namespace curvefs::fs
