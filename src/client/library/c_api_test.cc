// Tests of the C API on a standalone file system. The tests in test/e2e/python cover clusters.
#include <gtest/gtest.h>
#include <sys/file.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <climits>
#include <filesystem>
#include <future>
#include <set>
#include <thread>

#include "common/base/format.h"
#include "curvefs/curvefs.h"

namespace {

class LibraryTest : public testing::Test {
 protected:
  void SetUp() override {
    ASSERT_NE(::mkdtemp(top_.data()), nullptr);
    dir_ = top_ + "/fs";
    ASSERT_EQ(Reconnect(), 0) << curvefs_last_error();
  }
  void TearDown() override {
    curvefs_disconnect(fs_);
    std::filesystem::remove_all(top_);
  }

  int Reconnect(std::vector<const char*> options = {}, const curvefs_identity* identity = nullptr) {
    curvefs_disconnect(fs_);
    options.push_back(nullptr);
    return curvefs_connect(dir_.c_str(), options.data(), identity, &fs_);
  }
  int ReconnectWithoutSyncs() { return Reconnect({"sync-close=false", "sync-metadata=false"}); }
  int Open(const std::string& path, int flags = O_RDWR | O_CREAT) {
    return curvefs_open(fs_, path.c_str(), flags, 0666);
  }
  void Put(const std::string& path, const std::string& data) {
    const int fd = Open(path, O_WRONLY | O_CREAT | O_TRUNC);
    EXPECT_EQ(curvefs_write(fs_, fd, data.data(), data.size()), std::ssize(data));
    EXPECT_EQ(curvefs_close(fs_, fd), 0);
  }
  // Returns the contents, or the error message.
  std::string Get(const std::string& path) {
    curvefs_read_request request{.path = path.c_str(), .size = SIZE_MAX};
    if (curvefs_read_files(fs_, &request, 1) != 0) return curvefs_last_error();
    std::string data(static_cast<char*>(request.buffer), request.result);
    std::free(request.buffer);
    return data;
  }
  // Runs `body` in a child process, which then ends with `exit_function`.
  static void InChild(const std::function<void()>& body, void (*exit_function)(int) = &::_exit) {
    std::fflush(stdout);
    const pid_t child = ::fork();
    if (child == 0) {
      body();
      std::fflush(stdout);
      exit_function(HasFailure());
    }
    int status = -1;
    ::waitpid(child, &status, 0);
    EXPECT_EQ(status, 0);
  }

  std::string top_ = testing::TempDir() + "/curvefs-library-XXXXXX", dir_;
  curvefs_t* fs_ = nullptr;
  char buffer_[64] = {};
  struct stat st_{};
};

TEST_F(LibraryTest, RejectsNullPointers) {
  const int fd = Open("file");
  curvefs_t* other = nullptr;
  curvefs_read_request request{};
  const curvefs_identity identity{.group_count = 1};
  for (const ssize_t result : std::initializer_list<ssize_t>{
           curvefs_connect(nullptr, nullptr, nullptr, &other),
           curvefs_connect("x", nullptr, nullptr, nullptr), curvefs_connect("x", nullptr, &identity, &other),
           curvefs_open(fs_, nullptr, 0, 0), curvefs_read(fs_, fd, nullptr, 1),
           curvefs_pwrite(fs_, fd, nullptr, 1, 0), curvefs_fstat(fs_, fd, nullptr),
           curvefs_statvfs(fs_, "/", nullptr), curvefs_rename(fs_, "file", nullptr, 0),
           curvefs_link(fs_, "file", nullptr), curvefs_symlink(fs_, nullptr, "link"),
           curvefs_readlink(fs_, "link", nullptr, 1), curvefs_getxattr(fs_, "file", nullptr, nullptr, 0),
           curvefs_setxattr(fs_, "file", "user.x", nullptr, 1, 0), curvefs_readdir(fs_, fd, nullptr, 1, 0),
           curvefs_lock_range(fs_, fd, F_SETLK, nullptr), curvefs_read_files(fs_, nullptr, 1),
           curvefs_read_files(fs_, &request, 1)})
    EXPECT_EQ(result, -EFAULT);
}

TEST_F(LibraryTest, RejectsStaleAndInventedHandles) {
  const int fd = Open("file");
  ASSERT_EQ(curvefs_close(fs_, fd), 0);
  ASSERT_GE(Open("other"), 0);
  for (const int bad : {fd, -1, INT_MAX}) EXPECT_EQ(curvefs_fsync(fs_, bad), -EBADF);
  curvefs_t* stale = fs_;
  ASSERT_EQ(Reconnect(), 0);
  for (curvefs_t* bad : {stale, static_cast<curvefs_t*>(nullptr), reinterpret_cast<curvefs_t*>(buffer_)}) {
    EXPECT_EQ(curvefs_stat(bad, "/", &st_), -ENOTCONN);
    EXPECT_EQ(curvefs_disconnect(bad), -ENOTCONN);
  }
}

TEST_F(LibraryTest, RejectsOutOfRangeNumbers) {
  const int fd = Open("file"), dir = Open("/", O_RDONLY);
  EXPECT_EQ(curvefs_pread(fs_, fd, buffer_, 1, -1), -EINVAL);
  EXPECT_EQ(curvefs_pread(fs_, fd, buffer_, SIZE_MAX, 0), -EINVAL);
  EXPECT_EQ(curvefs_pread(fs_, fd, buffer_, 1, INT64_MAX - 1), 0);
  EXPECT_EQ(curvefs_pwrite(fs_, fd, buffer_, 1, INT64_MAX - 1), -EFBIG);
  EXPECT_EQ(curvefs_ftruncate(fs_, fd, INT64_MAX), -EFBIG);
  EXPECT_EQ(curvefs_ftruncate(fs_, fd, -1), -EINVAL);
  EXPECT_EQ(curvefs_fallocate(fs_, fd, 0, INT64_MAX, INT64_MAX), -EFBIG);
  EXPECT_EQ(curvefs_copy_file_range(fs_, fd, INT64_MAX, fd, INT64_MAX, SIZE_MAX), -EFBIG);
  EXPECT_EQ(curvefs_lseek(fs_, fd, INT64_MAX, SEEK_SET), INT64_MAX);
  EXPECT_EQ(curvefs_lseek(fs_, fd, 1, SEEK_CUR), -EINVAL);
  EXPECT_EQ(curvefs_lseek(fs_, fd, -1, SEEK_DATA), -ENXIO);
  EXPECT_EQ(curvefs_lseek(fs_, dir, INT64_MAX, SEEK_SET), INT64_MAX);
  curvefs_dirent entry;
  EXPECT_EQ(curvefs_readdir(fs_, dir, &entry, 1, 0), 0);
  EXPECT_EQ(Open("file", -1), -EINVAL);
  EXPECT_EQ(curvefs_rename(fs_, "file", "new", ~0U), -EINVAL);
  EXPECT_EQ(curvefs_flock(fs_, fd, -1), -EINVAL);
  EXPECT_EQ(curvefs_setxattr(fs_, "file", "user.x", buffer_, SIZE_MAX, 0), -E2BIG);
  EXPECT_EQ(curvefs_setxattr(fs_, "file", "system.posix_acl_access", buffer_, 12, 0), -EINVAL);
  EXPECT_EQ(Open(std::string(256, 'n')), -ENAMETOOLONG);
  EXPECT_EQ(Open(std::string(100'000, '/')), -ENAMETOOLONG);
  struct flock lock{.l_type = F_WRLCK, .l_start = 1, .l_len = INT64_MIN};
  EXPECT_EQ(curvefs_lock_range(fs_, fd, F_SETLK, &lock), -EINVAL);
}

TEST_F(LibraryTest, DescribesLastErrorOfEachThread) {
  EXPECT_EQ(Open("/missing", O_RDONLY), -ENOENT);
  std::thread([] { EXPECT_STREQ(curvefs_last_error(), ""); }).join();
  EXPECT_STREQ(curvefs_last_error(), "open /missing: No such file or directory");
}

TEST_F(LibraryTest, RejectsOptionsThatDoNotApply) {
  for (const auto& [option, message] : {std::pair{"read-onyl", "did you mean 'read-only'"},
                                        {"threads=4", "only to a mount"},
                                        {"cache-size", "needs a value"},
                                        {"cache-size=huge", "cache-size"},
                                        {"token-file=x", "only to a cluster"}}) {
    EXPECT_EQ(Reconnect({option}), -EINVAL);
    EXPECT_TRUE(std::string_view(curvefs_last_error()).contains(message)) << curvefs_last_error();
  }
}

TEST_F(LibraryTest, AppliesIdentityAndSquashing) {
  ASSERT_EQ(curvefs_chmod(fs_, "/", 0777), 0);
  const curvefs_identity root{.umask = 027};
  ASSERT_EQ(Reconnect({"root-squash", "anon-uid=7"}, &root), 0);
  ASSERT_EQ(curvefs_fstat(fs_, Open("file"), &st_), 0);
  EXPECT_EQ(st_.st_uid, 7U);
  EXPECT_EQ(st_.st_mode, S_IFREG | 0640U);
  EXPECT_EQ(curvefs_chown(fs_, "file", 0, 0), -EPERM);
  EXPECT_EQ(curvefs_mknod(fs_, "device", S_IFCHR, makedev(1, 3)), -EPERM);
}

TEST_F(LibraryTest, CreateDoesNotFollowLinkBeforeSlash) {
  ASSERT_EQ(curvefs_symlink(fs_, "link/", "link"), 0);
  EXPECT_EQ(Open("link"), -EISDIR);
}

TEST_F(LibraryTest, PathsCannotLeaveSubdirectory) {
  ASSERT_EQ(curvefs_mkdir(fs_, "sub", 0755), 0);
  Put("file", "outside");
  Put("sub/file", "inside");
  ASSERT_EQ(curvefs_symlink(fs_, "/../file", "sub/link"), 0);
  ASSERT_EQ(Reconnect({"subdir=sub"}), 0);
  EXPECT_EQ(Get("../file") + Get("link"), "insideinside");
}

TEST_F(LibraryTest, StateIsPrivateUnderAnyUmask) {
  const mode_t before = ::umask(0);
  dir_ = top_ + "/other";
  EXPECT_EQ(Reconnect(), 0);
  Put("file", std::string(1 << 20, 'x'));
  EXPECT_EQ(Reconnect(), 0) << curvefs_last_error();
  ::umask(before);
  ASSERT_EQ(curvefs_disconnect(fs_), 0);
  for (const auto& entry : std::filesystem::recursive_directory_iterator(dir_))
    EXPECT_EQ(static_cast<int>(entry.status().permissions()) & 077, 0) << entry.path();
}

TEST_F(LibraryTest, ReadFilesAttemptsAllRequests) {
  Put("file", "0123456789");
  curvefs_read_request requests[] = {
      {"missing", 0, 1}, {"file", 2, 3, buffer_}, {"/", 0, 1}, {"file", 20, SIZE_MAX}};
  EXPECT_EQ(curvefs_read_files(fs_, requests, 4), -ENOENT);
  EXPECT_STREQ(curvefs_last_error(), "read missing: No such file or directory");
  EXPECT_EQ(std::string(buffer_, requests[1].result), "234");
  EXPECT_EQ(requests[2].result, -EISDIR);
  EXPECT_EQ(requests[2].buffer, nullptr);
  EXPECT_EQ(requests[3].result, 0);
  std::free(requests[3].buffer);
}

TEST_F(LibraryTest, LocksBelongToDescriptors) {
  const int first = Open("file"), second = Open("file");
  struct flock held{.l_type = F_WRLCK, .l_start = 20, .l_len = -10}, wanted{.l_type = F_RDLCK};
  ASSERT_EQ(curvefs_lock_range(fs_, first, F_SETLK, &held), 0);
  EXPECT_EQ(curvefs_lock_range(fs_, second, F_SETLK, &wanted), -EAGAIN);
  ASSERT_EQ(curvefs_lock_range(fs_, second, F_GETLK, &wanted), 0);
  EXPECT_EQ(std::tuple(wanted.l_type, wanted.l_start, wanted.l_len), std::tuple(F_WRLCK, 10, 10));
  ASSERT_EQ(curvefs_flock(fs_, first, LOCK_EX), 0);
  EXPECT_EQ(curvefs_flock(fs_, second, LOCK_SH | LOCK_NB), -EAGAIN);
  auto waiter = std::async(std::launch::async, &curvefs_flock, fs_, second, LOCK_EX);
  ASSERT_EQ(curvefs_close(fs_, first), 0);
  EXPECT_EQ(waiter.get(), 0);
  EXPECT_EQ(curvefs_lock_range(fs_, second, F_SETLK, &held), 0);
}

TEST_F(LibraryTest, DisconnectEndsWaitForLock) {
  ASSERT_EQ(curvefs_flock(fs_, Open("file"), LOCK_EX), 0);
  auto waiter = std::async(std::launch::async, &curvefs_flock, fs_, Open("file"), LOCK_EX);
  EXPECT_EQ(waiter.wait_for(std::chrono::milliseconds(20)), std::future_status::timeout);
  EXPECT_EQ(curvefs_disconnect(fs_), 0);
  EXPECT_TRUE((std::set{-EINTR, -ENOTCONN}).contains(waiter.get()));
}

TEST_F(LibraryTest, ReadersSeeWholeFileWhileThreadsReplaceIt) {
  ASSERT_EQ(ReconnectWithoutSyncs(), 0);
  const std::string data(10'000, 'x');
  Put("file", data);
  const int log = Open("log");
  {
    std::vector<std::jthread> threads;
    for (int thread = 0; thread < 6; ++thread) {
      threads.emplace_back([&, name = std::to_string(thread)] {
        for (int i = 0; i < 200; ++i) {
          Put(name, data);
          ASSERT_EQ(curvefs_rename(fs_, name.c_str(), "file", 0), 0);
          for (int read = 0; read < 10; ++read) ASSERT_EQ(Get("file"), data);
          ASSERT_EQ(curvefs_chmod(fs_, "file", 0600), 0);
          ASSERT_EQ(curvefs_write(fs_, log, "x", 1), 1);
        }
      });
    }
  }
  EXPECT_EQ(Get("log"), std::string(1'200, 'x'));
}

// The sanitizers do not support new threads in the child of a process that has several.
#if !defined(CURVEFS_TSAN) && !defined(CURVEFS_ASAN)

TEST_F(LibraryTest, ClosedFilesSurviveAbruptExit) {
  ASSERT_EQ(curvefs_disconnect(fs_), 0);
  InChild([&] {
    ASSERT_EQ(Reconnect(), 0);
    Put("temporary", "data");
    EXPECT_EQ(curvefs_rename(fs_, "temporary", "file", 0), 0);
  });
  ASSERT_EQ(Reconnect(), 0);
  EXPECT_EQ(Get("file"), "data");
}

TEST_F(LibraryTest, ExitStoresOpenFiles) {
  ASSERT_EQ(curvefs_disconnect(fs_), 0);
  InChild(
      [&] {
        ASSERT_EQ(ReconnectWithoutSyncs(), 0);
        EXPECT_EQ(curvefs_write(fs_, Open("file"), "data", 4), 4);
      },
      &std::exit);
  ASSERT_EQ(Reconnect(), 0);
  EXPECT_EQ(Get("file"), "data");
}

TEST_F(LibraryTest, ChildInheritsReadOnlyClientAndDescriptors) {
  Put("file", "0123");
  ASSERT_EQ(Reconnect({"read-only"}), 0);
  const int fd = Open("file", O_RDONLY);
  const auto next = [&] { return curvefs_read(fs_, fd, buffer_, 1) == 1 ? buffer_[0] : '?'; };
  EXPECT_EQ(next(), '0');
  InChild(
      [&] {
        InChild([&] { EXPECT_EQ(next(), '1'); });
        EXPECT_EQ(next(), '1');
        InChild([&] { EXPECT_EQ(next(), '2'); });
        EXPECT_EQ(Open("new"), -EROFS);
      },
      &std::exit);
  EXPECT_EQ(next(), '1');
}

TEST_F(LibraryTest, ChildCannotUseWritableStandaloneFileSystem) {
  const int fd = Open("file");
  ASSERT_EQ(curvefs_write(fs_, fd, "data", 4), 4);
  InChild(
      [&] {
        EXPECT_EQ(curvefs_stat(fs_, "file", &st_), -EBUSY);
        EXPECT_TRUE(std::string_view(curvefs_last_error()).contains("read-only")) << curvefs_last_error();
      },
      &std::exit);
  ASSERT_EQ(Reconnect(), 0);
  EXPECT_EQ(Get("file"), "data");
}

TEST_F(LibraryTest, ChildDoesNotKeepDirectoryLocked) {
  const pid_t child = ::fork();
  if (child == 0) ::_exit(::raise(SIGSTOP));
  ::waitpid(child, nullptr, WUNTRACED);
  EXPECT_EQ(Reconnect(), 0) << curvefs_last_error();
  ::kill(child, SIGKILL);
  ::waitpid(child, nullptr, 0);
}

TEST_F(LibraryTest, ChildRefusesRocksDbThatParentHasUsed) {
  dir_ = top_ + "/rocksdb";
  InChild([&] {
    ASSERT_EQ(Reconnect({"meta-engine=rocksdb"}), 0);
    ASSERT_EQ(curvefs_disconnect(fs_), 0);
    InChild([&] { EXPECT_EQ(Reconnect(), -EOPNOTSUPP); });
  });
}

#endif

}  // namespace
