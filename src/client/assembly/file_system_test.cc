#include "client/assembly/file_system.h"

#include <fcntl.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <functional>
#include <string>
#include <thread>
#include <vector>

#include "client/assembly/support_test.h"
#include "common/base/log.h"
#include "common/base/mutex.h"
#include "test/support/sim_disk.h"

namespace curvefs::fs {
namespace {

using test::SimDisk;

FileSystemOptions Options() {
  FileSystemOptions options;
  options.standalone.seed = 1;
  options.standalone.copyset.background = false;
  options.standalone.copyset.journal.segment_bytes = 256 << 10;
  options.standalone.holder = {.pid = 42, .command = "mount", .mount_point = "/mnt"};
  return options;
}

Result<std::unique_ptr<FileSystem>> OpenFs(Disk& disk, FileSystemOptions options = Options()) {
  return FileSystem::Open(disk, Clock::System(), "/fs", std::move(options));
}

void Write(FileSystem& fs, const std::string& name, const std::string& content) {
  auto file = fs.vfs().Create(kRoot, kRootInode, name, 0644, O_RDWR);
  ASSERT_TRUE(file) << file.error().ToString();
  auto n = fs.vfs().Write(file->entry.inode.id, file->opened.handle, 0, BufferSlice::CopyOf(content), {});
  ASSERT_TRUE(n) << n.error().ToString();
  fs.vfs().Release(file->entry.inode.id, file->opened.handle);
}

// The kernel does not serialize reads and truncations of a file that is opened with O_DIRECT.
TEST(FileSystem, ReadDuringTruncateReturnsNoZeros) {
  SimDisk disk;
  const auto fs = OpenFs(disk).value();
  vfs::Vfs& vfs = fs->vfs();
  const auto file = vfs.Create(kRoot, kRootInode, "f", 0644, O_RDWR).value();
  const InodeId id = file.entry.inode.id;
  std::atomic<bool> done = false;
  std::jthread writer([&] {
    for (int i = 0; i < 20'000; ++i) {
      EXPECT_TRUE(vfs.Write(id, file.opened.handle, 0, BufferSlice::CopyOf("content"), {.sync = i % 2 == 0}));
      EXPECT_TRUE(vfs.SetAttributes(kRoot, id, {.what = vfs::SetAttr::kSize}));
    }
    done = true;
  });
  int zeros = 0;
  while (!done)
    zeros += std::ranges::any_of(vfs.Read(id, file.opened.handle, 0, 100).value(), &BufferSlice::is_zero);
  EXPECT_EQ(zeros, 0);
}

TEST(FileSystem, CreatesAndReopensStandaloneFileSystem) {
  SimDisk disk;
  const std::string large(10 << 20, 'x');
  std::string uuid;
  {
    auto fs = OpenFs(disk);
    ASSERT_TRUE(fs) << fs.error().ToString();
    Write(**fs, "small", "hello");
    Write(**fs, "large", large);
    uuid = (*fs)->dir()->description().uuid;
    ASSERT_TRUE((*fs)->Shutdown().ok());
  }
  auto fs = OpenFs(disk);
  ASSERT_TRUE(fs) << fs.error().ToString();
  EXPECT_EQ(ReadTopFile(**fs, "small"), "hello");
  EXPECT_EQ(ReadTopFile(**fs, "large"), large);
  EXPECT_EQ((*fs)->dir()->description().uuid, uuid);
  EXPECT_EQ((*fs)->dir()->description().name, "fs");
  EXPECT_EQ((*fs)->dir()->crashed_holder().pid, 0);
  EXPECT_TRUE((*fs)->Shutdown().ok());
}

TEST(FileSystem, SyncedDataSurvivesCrash) {
  for (uint64_t seed = 0; seed < 20; ++seed) {
    SimDisk disk;
    const std::string large(300 << 10, 'y');
    {
      auto fs = OpenFs(disk);
      ASSERT_TRUE(fs);
      Write(**fs, "kept", large);
      ASSERT_TRUE((*fs)->vfs().SyncFs().ok());
      Write(**fs, "perhaps", "gone");
    }
    disk.Crash(seed);
    auto fs = OpenFs(disk);
    ASSERT_TRUE(fs) << "seed " << seed << ": " << fs.error().ToString();
    EXPECT_EQ(ReadTopFile(**fs, "kept"), large) << "seed " << seed;
    EXPECT_TRUE((*fs)->Shutdown().ok());
  }
}

TEST(FileSystem, LogsBackgroundDeletionFailureAndRecoveryOnce) {
  Mutex mu;
  std::vector<std::string> logged;
  auto lines = [&](std::string_view what) {
    MutexLock lock(mu);
    return std::ranges::count_if(logged, [&](const std::string& line) { return line.contains(what); });
  };
  SetLogSink([&](LogLevel, const std::string& line) {
    MutexLock lock(mu);
    logged.push_back(line);
  });
  SimDisk disk;
  FileSystemOptions options = Options();
  options.standalone.copyset.background = true;
  options.standalone.copyset.commit_interval = std::chrono::milliseconds(5);
  auto fs = OpenFs(disk, options);
  ASSERT_TRUE(fs) << fs.error().ToString();
  auto soon = [&](const std::function<bool()>& is) {
    const auto until = std::chrono::steady_clock::now() + std::chrono::seconds(10);
    while (!is() && std::chrono::steady_clock::now() < until) std::this_thread::yield();
    return is();
  };
  for (int time = 1; time <= 2; ++time) {
    Write(**fs, "f", std::string(1 << 20, 'x'));
    ASSERT_TRUE((*fs)->vfs().SyncFs().ok());
    auto entry = (*fs)->vfs().Lookup(kRoot, kRootInode, "f");
    ASSERT_TRUE(entry);
    disk.FailNth(SimDisk::Op::kRemove, 1, Code::kIo, 1'000'000);
    ASSERT_TRUE((*fs)->vfs().Unlink(kRoot, kRootInode, "f").ok());
    (*fs)->vfs().Forget(entry->inode.id, 2);
    EXPECT_TRUE(soon([&] { return lines("failed to free the space of deleted files") == time; }));
    const uint64_t tried = disk.count(SimDisk::Op::kRemove);
    EXPECT_TRUE(soon([&] { return disk.count(SimDisk::Op::kRemove) >= tried + 10; }));
    EXPECT_EQ(lines("the space of deleted files"), 2 * time - 1);
    disk.ClearFaults();
    EXPECT_TRUE(soon([&] { return lines("freeing the space of deleted files works again") == time; }));
    EXPECT_EQ((*fs)->copyset()->stats().freed_objects_waiting, 0u);
  }
  EXPECT_TRUE((*fs)->Shutdown().ok());
  fs->reset();
  SetLogSink(nullptr);
  EXPECT_EQ(lines("delet"), 4);
}

TEST(FileSystem, RefusesSecondOpen) {
  SimDisk disk;
  auto first = OpenFs(disk);
  ASSERT_TRUE(first);
  auto second = OpenFs(disk);
  ASSERT_FALSE(second);
  EXPECT_EQ(second.error().code(), Code::kBusy);
  EXPECT_NE(second.error().message().find("process 42"), std::string::npos);
  EXPECT_TRUE((*first)->Shutdown().ok());
}

TEST(FileSystem, RefusesDifferentEngine) {
  SimDisk disk;
  ASSERT_TRUE((*OpenFs(disk))->Shutdown().ok());
  FileSystemOptions options = Options();
  options.standalone.engine = metaserver::MetaEngine::kRocksdb;
  auto fs = OpenFs(disk, options);
  ASSERT_FALSE(fs);
  EXPECT_EQ(fs.error().code(), Code::kInvalid);
}

TEST(FileSystem, ReadOnlyOpenModifiesNothing) {
  SimDisk disk;
  {
    auto fs = OpenFs(disk);
    Write(**fs, "file", "content");
    ASSERT_TRUE((*fs)->Shutdown().ok());
  }
  auto before = disk.Files();
  FileSystemOptions options = Options();
  options.vfs.read_only = true;
  {
    auto fs = OpenFs(disk, options);
    ASSERT_TRUE(fs) << fs.error().ToString();
    EXPECT_EQ(ReadTopFile(**fs, "file"), "content");
    EXPECT_EQ((*fs)->vfs().MkDir(kRoot, kRootInode, "d", 0755).error().code(), Code::kReadOnly);
    ASSERT_TRUE((*fs)->Shutdown().ok());
  }
  EXPECT_EQ(disk.Files(), before);
}

TEST(FileSystem, RefusesDescriptionOfAnotherFileSystem) {
  SimDisk disk;
  ASSERT_TRUE((*OpenFs(disk))->Shutdown().ok());
  std::string text = *disk.ReadWholeFile("/fs/curvefs.toml");
  size_t at = text.find("uuid = \"") + 8;
  text[at] = text[at] == '0' ? '1' : '0';
  disk.SetContent("/fs/curvefs.toml", text);
  auto fs = OpenFs(disk);
  ASSERT_FALSE(fs);
  EXPECT_EQ(fs.error().code(), Code::kCorrupt);
}

TEST(FileSystem, DoesNotReformatWhenMetadataIsLost) {
  SimDisk disk;
  {
    auto fs = OpenFs(disk);
    Write(**fs, "file", "content");
    ASSERT_TRUE((*fs)->Shutdown().ok());
  }
  for (const auto& [path, content] : disk.Files()) {
    if (path.starts_with("/fs/meta/")) disk.RemoveDurably(path);
  }
  auto fs = OpenFs(disk);
  ASSERT_FALSE(fs);
}

TEST(FileSystem, ConfigFileShowsSettings) {
  SimDisk disk;
  FileSystemOptions options = Options();
  options.vfs.config_text = "mount.answer = 42\n";
  auto fs = OpenFs(disk, options);
  ASSERT_TRUE(fs);
  const std::string text = [&] {
    auto entry = (*fs)->vfs().Lookup(kRoot, kRootInode, ".curvefs.config");
    EXPECT_TRUE(entry);
    auto opened = (*fs)->vfs().Open(kRoot, entry->inode.id, O_RDONLY);
    EXPECT_TRUE(opened);
    auto bytes = (*fs)->vfs().Read(entry->inode.id, opened->handle, 0, 1 << 20);
    std::string out(TotalSize(*bytes), '\0');
    CopyOut(*bytes, out.data());
    (*fs)->vfs().Release(entry->inode.id, opened->handle);
    return out;
  }();
  EXPECT_NE(text.find("fs.uuid = \"" + (*fs)->dir()->description().uuid), std::string::npos) << text;
  EXPECT_NE(text.find("mount.answer = 42"), std::string::npos);
  EXPECT_NE((*fs)->meta().StatsText().find("journal_durable "), std::string::npos);
  EXPECT_TRUE((*fs)->Shutdown().ok());
}

TEST(FileSystem, ReservesOnlyPrefixedNamesForVirtualFiles) {
  SimDisk disk;
  auto fs = OpenFs(disk);
  ASSERT_TRUE(fs);
  vfs::Vfs& vfs = (*fs)->vfs();
  for (const std::string name : {".stats", ".config", ".control"}) {
    EXPECT_TRUE(vfs.MkDir(kRoot, kRootInode, name, 0755)) << name;
    EXPECT_EQ(vfs.MkDir(kRoot, kRootInode, ".curvefs" + name, 0755).error().code(), Code::kNotPermitted);
  }
  EXPECT_TRUE((*fs)->Shutdown().ok());
}

// Fails each disk operation of the creation in turn, then crashes. The next attempt must succeed.
TEST(FileSystem, CreationSurvivesFailuresAndCrashes) {
  for (auto op : {SimDisk::Op::kOpen, SimDisk::Op::kWrite, SimDisk::Op::kSync, SimDisk::Op::kAllocate,
                  SimDisk::Op::kRename, SimDisk::Op::kMakeDir, SimDisk::Op::kSyncDir}) {
    for (uint64_t nth = 1; nth < 40; ++nth) {
      SimDisk disk;
      disk.FailNth(op, nth, Code::kIo);
      bool made = false;
      if (auto fs = OpenFs(disk)) made = (*fs)->Shutdown().ok();
      disk.ClearFaults();
      disk.Crash(nth);
      auto fs = OpenFs(disk);
      ASSERT_TRUE(fs) << "op " << static_cast<int>(op) << " nth " << nth << ": " << fs.error().ToString();
      ASSERT_TRUE((*fs)->Shutdown().ok());
      if (made && disk.count(op) < nth) break;
    }
  }
}

}  // namespace
}  // namespace curvefs::fs
