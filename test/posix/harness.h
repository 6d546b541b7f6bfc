// The test harness of the conformance suite. Tests register themselves, and each runs in its own process. The
// harness counts individual checks. A failed check prints one line, and the test continues.
//
//   POSIX_TEST(unlink, missing_file) { EXPECT_ERRNO(ENOENT, unlink("nothing")); }
//
// A test starts in an empty working directory (mode 0777) with umask 0. A test that acts as other users (see
// As) is declared with POSIX_ROOT_TEST, and is skipped unless the suite runs as root.
#pragma once

#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/types.h>
#include <time.h>
#include <unistd.h>

#include <functional>
#include <initializer_list>
#include <string>
#include <string_view>
#include <vector>

namespace posix {

// ---- Registration

struct TestCase {
  const char* area;
  const char* name;
  void (*run)();
  bool needs_root;
};
std::vector<TestCase>& AllTests();
struct Registrar {
  Registrar(const char* area, const char* name, void (*run)(), bool needs_root = false);
};

#define POSIX_TEST(area, name)                                                             \
  static void Test_##area##_##name();                                                      \
  static const ::posix::Registrar reg_##area##_##name(#area, #name, Test_##area##_##name); \
  static void Test_##area##_##name()
#define POSIX_ROOT_TEST(area, name)                                                              \
  static void Test_##area##_##name();                                                            \
  static const ::posix::Registrar reg_##area##_##name(#area, #name, Test_##area##_##name, true); \
  static void Test_##area##_##name()

// ---- Checks

// Each call counts as one check and returns true if it passed. `error` is errno after the expression.
bool CheckResult(long rc, int error, int expected, const char* text, const char* file, int line);
bool CheckTrue(bool ok, const std::string& detail, const char* text, const char* file, int line);

#define EXPECT_ERRNO(code, expr)                                                \
  ([&] {                                                                        \
    errno = 0;                                                                  \
    const long rc_ = static_cast<long>(expr);                                   \
    return ::posix::CheckResult(rc_, errno, (code), #expr, __FILE__, __LINE__); \
  }())
#define EXPECT_OK(expr) EXPECT_ERRNO(0, expr)
#define EXPECT_TRUE(cond) ::posix::CheckTrue(static_cast<bool>(cond), {}, #cond, __FILE__, __LINE__)
#define EXPECT_EQ(want, got)                                                                                \
  ([&] {                                                                                                    \
    const auto want_ = (want);                                                                              \
    const auto got_ = (got);                                                                                \
    return ::posix::CheckTrue(static_cast<std::decay_t<decltype(got_)>>(want_) == got_,                     \
                              ::posix::Describe(want_) + " expected, got " + ::posix::Describe(got_), #got, \
                              __FILE__, __LINE__);                                                          \
  }())
// Like EXPECT_OK, but returns from the test on failure.
#define REQUIRE_OK(expr)          \
  do {                            \
    if (!EXPECT_OK(expr)) return; \
  } while (0)

std::string Describe(const std::string& s);
inline std::string Describe(std::string_view s) {
  return Describe(std::string(s));
}
inline std::string Describe(const char* s) {
  return Describe(std::string(s));
}
template <typename T>
  requires(std::is_arithmetic_v<T> || std::is_enum_v<T>)
std::string Describe(T v) {
  return std::to_string(static_cast<long long>(v));
}

// While a Scope exists, its label is appended to every failure message. Use it to identify a loop iteration.
class Scope {
 public:
  explicit Scope(const std::string& what);
  ~Scope();
  Scope(const Scope&) = delete;

 private:
  size_t length_;
};
std::string Fmt(const char* format, ...) __attribute__((format(printf, 1, 2)));

// Returns from the test and reports it as skipped.
#define SKIP_TEST(reason)      \
  do {                         \
    ::posix::NoteSkip(reason); \
    return;                    \
  } while (0)
void NoteSkip(const std::string& reason);

// ---- Other users

struct User {
  uid_t uid;
  gid_t gid;
  std::vector<gid_t> groups = {};  // Supplementary groups.
};
inline const User kAlice{65531, 65531};
inline const User kBob{65532, 65532};

// Runs `body` in a child process as `user`, in the same directory, and waits for it. Its checks are counted.
void As(const User& user, const std::function<void()>& body);
// Like As, but does not change the user.
void InChild(const std::function<void()>& body);

// ---- Files

enum class Type { kFile, kDir, kFifo, kSocket, kChar, kBlock, kSymlink };
inline constexpr Type kAllTypes[] = {Type::kFile, Type::kDir,   Type::kFifo,   Type::kSocket,
                                     Type::kChar, Type::kBlock, Type::kSymlink};
inline constexpr Type kNotDirs[] = {Type::kFile, Type::kFifo,  Type::kSocket,
                                    Type::kChar, Type::kBlock, Type::kSymlink};
const char* TypeName(Type type);
// Returns all file types that the current user can create, optionally without directories or symlinks.
std::vector<Type> Types(bool dirs = true, bool symlinks = true);
// Creates a file of the given type with mode 0644, or 0755 for a directory. A symlink is dangling.
bool Make(Type type, const std::string& path);
bool Make(Type type, const std::string& path, mode_t mode, uid_t uid, gid_t gid);
// Calls rmdir for a directory and unlink for anything else.
int RemoveAny(const std::string& path);

struct stat Lstat(const std::string& path);  // On error, fails a check and returns zeros.
struct stat Fstat(int fd);
inline mode_t ModeOf(const std::string& path) {
  return Lstat(path).st_mode & 07777;
}
bool Exists(const std::string& path);

bool WriteFile(const std::string& path, std::string_view content);  // Creates or truncates the file.
std::string ReadAll(const std::string& path);
std::string ReadAllFd(int fd);  // Reads from offset 0.
// Returns `n` pseudo-random nonzero bytes that depend only on `seed`.
std::string Pattern(size_t n, uint32_t seed = 1);
std::vector<std::string> List(const std::string& dir);  // Sorted, without "." and "..".

// Owns a file descriptor.
class Fd {
 public:
  Fd(int fd = -1) : fd_(fd) {}  // NOLINT
  Fd(const char* path, int flags, mode_t mode = 0644) : fd_(open(path, flags | O_CLOEXEC, mode)) {}
  ~Fd() { Close(); }
  Fd(const Fd&) = delete;
  Fd& operator=(Fd&& o) noexcept {
    Close();
    fd_ = o.fd_;
    o.fd_ = -1;
    return *this;
  }
  Fd(Fd&& o) noexcept : fd_(o.fd_) { o.fd_ = -1; }
  operator int() const { return fd_; }  // NOLINT
  int Close() {
    const int rc = fd_ >= 0 ? close(fd_) : 0;
    fd_ = -1;
    return rc;
  }

 private:
  int fd_;
};

// ---- Timestamps

enum : int { kNone = 0, kAtime = 1, kMtime = 2, kCtime = 4, kData = kMtime | kCtime };
struct Touch {
  std::string path;
  int changed;  // The timestamps that must advance. Any other mtime or ctime must not change; atime may.
};
// Waits until the clock is past the timestamps of all `paths`, runs `op`, and checks which of them changed.
void ExpectTimes(std::initializer_list<Touch> paths, const std::function<void()>& op, const char* file,
                 int line);
#define EXPECT_TIMES(op, ...) ::posix::ExpectTimes({__VA_ARGS__}, op, __FILE__, __LINE__)

inline bool operator<(const timespec& a, const timespec& b) {
  return a.tv_sec != b.tv_sec ? a.tv_sec < b.tv_sec : a.tv_nsec < b.tv_nsec;
}
inline bool Same(const timespec& a, const timespec& b) {
  return a.tv_sec == b.tv_sec && a.tv_nsec == b.tv_nsec;
}
void WaitClockPast(const timespec& t);
// Sets atime and mtime to whole seconds, without following symlinks.
int SetTimes(const char* path, time_t atime, time_t mtime);

// ---- The mount under test

bool IsRoot();
bool AllowsDevices();  // True unless mounted with nodev.
bool AllowsSetid();    // True unless mounted with nosuid.
const std::string& TopDirectory();
// Returns a writable directory on another file system, or an empty string if there is none.
std::string OtherFileSystem();

}  // namespace posix
