// Runs the same random calls, as random users, through the library and on a local file system. The results,
// modes, owners and ACLs must agree. The test needs root, and a temporary directory that supports ACLs.
#include <gtest/gtest.h>
#include <sched.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

#include <filesystem>
#include <random>
#include <thread>

#include "client/library/client_registry.h"
#include "common/base/format.h"
#include "test/support/sim_disk.h"

namespace curvefs::library {
namespace {

const vfs::Identity kUsers[] = {{0, 0, {}}, {1, 1, {}}, {2, 1, {2}}, {3, 3, {0, 2}}};
constexpr mode_t kComparedUmask = 002;

struct Outcomes {
  std::string call;
  ssize_t kernel, library;
};

ssize_t OrErrno(ssize_t result) {
  return result < 0 ? -errno : result;
}

// Calls a system call, and the function of the library that has the same name.
#define CALL_BOTH(name, ...)                                                  \
  Outcomes {                                                                  \
    #name, OrErrno(::name(__VA_ARGS__)), curvefs_##name(client_, __VA_ARGS__) \
  }

// Must run on a thread whose root is the local directory.
class Comparison {
 public:
  Comparison(uint64_t seed, std::vector<curvefs_t*> clients) : random_(seed), clients_(std::move(clients)) {}

  void Run(int steps, std::map<ssize_t, int>* counts) {
    std::string tree;
    for (int step = 0; step < steps; ++step) {
      const std::string path = RandomPath(), other = RandomPath();
      const size_t user = Below(3) == 0 ? 0 : Below(std::size(kUsers));
      BecomeUser(user);
      const Outcomes result = RandomCall(path.c_str(), other.c_str());
      BecomeUser(0);
      SCOPED_TRACE(fmt::format("step {}: user {}: {} {} {}\n{}", step, user, result.call, path, other, tree));
      ASSERT_EQ(result.library, result.kernel);
      tree = DescribeTree(/*library=*/false, "");
      ASSERT_EQ(DescribeTree(/*library=*/true, ""), tree);
      ++(*counts)[std::min<ssize_t>(result.kernel, 0)];
    }
  }

 private:
  uint32_t Below(size_t limit) { return static_cast<uint32_t>(random_() % limit); }
  template <typename T>
  T OneOf(std::initializer_list<T> values) {
    return values.begin()[Below(values.size())];
  }

  // The raw system calls affect only the calling thread.
  void BecomeUser(size_t index) {
    const vfs::Identity& user = kUsers[index];
    CURVEFS_CHECK(::syscall(SYS_setresuid, 0, 0, 0) == 0 &&
                  ::syscall(SYS_setgroups, user.groups.size(), user.groups.data()) == 0 &&
                  ::syscall(SYS_setresgid, user.gid, user.gid, 0) == 0 &&
                  ::syscall(SYS_setresuid, user.uid, user.uid, 0) == 0);
    client_ = clients_[index];
  }

  std::string RandomPath() {
    std::string path = Below(4) == 0 ? "/" : "";
    for (int depth = OneOf({1, 1, 1, 2, 2, 3}); depth > 0; --depth)
      path += std::string(Below(12) == 0 ? OneOf({".", ".."}) : OneOf({"a", "b", "c"})) + "/";
    if (Below(12) != 0) path.pop_back();
    return path;
  }

  std::string RandomAcl() {
    using meta::AclEntry;
    meta::Acl acl;
    const auto add = [&](uint16_t tag, uint32_t id = ~0U) {
      acl.push_back({tag, static_cast<uint16_t>(Below(8) | Below(8)), id});
    };
    for (const auto& [owner, named] :
         {std::pair(AclEntry::kUserObj, AclEntry::kUser), {AclEntry::kGroupObj, AclEntry::kGroup}}) {
      add(owner);
      for (uint32_t id = 0; id < 4; ++id) {
        if (Below(3) == 0) add(named, id);
      }
    }
    if (acl.size() > 2) add(AclEntry::kMask);
    add(AclEntry::kOther);
    return meta::FormatAcl(acl);
  }

  Outcomes OpenAndWrite(const char* path, mode_t mode) {
    const int flags = OneOf({O_RDONLY, O_WRONLY, O_RDWR}) |
                      OneOf({0, 0, O_CREAT, O_CREAT, O_CREAT | O_EXCL, O_DIRECTORY}) |
                      OneOf({0, 0, O_TRUNC, O_NOFOLLOW, O_NOATIME, O_APPEND});
    Outcomes result = CALL_BOTH(open, path, flags, mode);
    result.call += fmt::format(" flags={:#o} mode={:#o}", flags, mode);
    if (result.kernel < 0 || result.library < 0) return result;
    const int local = static_cast<int>(result.kernel), fd = static_cast<int>(result.library);
    const size_t size = Below(2);
    result.kernel = OrErrno(::write(local, "x", size));
    result.library = curvefs_write(client_, fd, "x", size);
    EXPECT_EQ(::close(local), curvefs_close(client_, fd));
    return result;
  }

  Outcomes Rename(const char* path, const char* other) {
    const unsigned flags = OneOf({0, 0, RENAME_NOREPLACE, RENAME_EXCHANGE});
    Outcomes result{fmt::format("rename flags={}", flags),
                    OrErrno(::renameat2(AT_FDCWD, path, AT_FDCWD, other, flags)),
                    curvefs_rename(client_, path, other, flags)};
    // Versions of Linux differ in whether they report a misplaced slash or an ancestor first.
    const bool slash = std::string_view(path).ends_with('/') || std::string_view(other).ends_with('/');
    if (slash && result.library == -ENOTDIR && (result.kernel == -EINVAL || result.kernel == -ENOTEMPTY))
      result.kernel = -ENOTDIR;
    return result;
  }

  Outcomes RandomCall(const char* path, const char* other) {
    const mode_t mode = Below(010000) | Below(01000);
    const uint32_t uid = Below(5) - 1, gid = Below(5) - 1, number = Below(8);
    const char* xattr = OneOf({"user.x", "user.x", "trusted.x", "security.x"});
    const char* acl_name = OneOf({meta::kAclAccess, meta::kAclAccess, meta::kAclDefault}).data();
    const std::string acl = RandomAcl();
    const timespec times[] = {{1, OneOf({0L, UTIME_NOW})}, {1, OneOf({0L, UTIME_NOW, UTIME_OMIT})}};
    char buffer[256];
    struct stat st;
    const std::function<Outcomes()> calls[] = {
        [&] { return OpenAndWrite(path, mode); },
        [&] { return OpenAndWrite(path, mode); },
        [&] { return CALL_BOTH(mkdir, path, mode); },
        [&] { return CALL_BOTH(mkdir, path, mode); },
        [&] { return number < 3 ? CALL_BOTH(mknod, path, S_IFREG | mode, 0) : CALL_BOTH(stat, path, &st); },
        [&] { return number < 3 ? CALL_BOTH(symlink, other, path) : CALL_BOTH(lstat, path, &st); },
        [&] { return CALL_BOTH(readlink, path, buffer, sizeof buffer); },
        [&] { return CALL_BOTH(link, path, other); },
        [&] { return CALL_BOTH(unlink, path); },
        [&] { return CALL_BOTH(rmdir, path); },
        [&] { return CALL_BOTH(access, path, static_cast<int>(number)); },
        [&] { return CALL_BOTH(chmod, path, mode); },
        [&] { return CALL_BOTH(chown, path, uid, gid); },
        [&] { return CALL_BOTH(lchown, path, uid, gid); },
        [&] { return CALL_BOTH(truncate, path, number); },
        [&] { return CALL_BOTH(lsetxattr, path, xattr, "v", 1, static_cast<int>(number % 3)); },
        [&] { return CALL_BOTH(lgetxattr, path, xattr, buffer, sizeof buffer); },
        [&] { return CALL_BOTH(removexattr, path, number < 2 ? acl_name : xattr); },
        [&] { return CALL_BOTH(setxattr, path, acl_name, acl.data(), acl.size(), 0); },
        [&] {
          return Outcomes{"utimens", OrErrno(::utimensat(AT_FDCWD, path, times, 0)),
                          curvefs_utimens(client_, path, times)};
        },
        [&] { return Rename(path, other); }};
    return calls[Below(std::size(calls))]();
  }

  std::string DescribeTree(bool library, const std::string& name) {
    const char* path = name.empty() ? "/" : name.c_str();
    struct stat st;
    if ((library ? curvefs_lstat(client_, path, &st) : ::lstat(path, &st)) != 0) return {};
    std::string text = fmt::format("{} {:o} {}:{}", path, st.st_mode, st.st_uid, st.st_gid);
    if (!S_ISDIR(st.st_mode)) text += fmt::format(" size={} links={}", st.st_size, st.st_nlink);
    for (const char* kind : {meta::kAclAccess.data(), meta::kAclDefault.data()}) {
      char value[256];
      const ssize_t size = library ? curvefs_lgetxattr(client_, path, kind, value, sizeof value)
                                   : ::lgetxattr(path, kind, value, sizeof value);
      const auto acl = size > 0 ? meta::ParseAcl({value, static_cast<size_t>(size)}) : meta::Acl();
      text += " |";
      for (const meta::AclEntry& entry : *acl)
        text += fmt::format(" {}:{}:{}", entry.tag, static_cast<int>(entry.id), entry.perm);
    }
    text += "\n";
    for (const char* child : {"/a", "/b", "/c"})
      text += S_ISDIR(st.st_mode) ? DescribeTree(library, name + child) : "";
    return text;
  }

  std::mt19937_64 random_;
  const std::vector<curvefs_t*> clients_;  // One for each of kUsers.
  curvefs_t* client_ = nullptr;
};

void CompareWithKernel(uint64_t seed, std::map<ssize_t, int>* counts) {
  std::string local = testing::TempDir() + "/curvefs-kernel-XXXXXX";
  ASSERT_NE(::mkdtemp(local.data()), nullptr);
  test::SimDisk disk;
  fs::FileSystemOptions options;
  options.vfs.kernel_times = false;
  options.standalone.copyset.background = false;
  options.standalone.copyset.journal.segment_bytes = 1 << 20;
  const auto file_system = fs::FileSystem::Open(disk, Clock::System(), "/fs", options);
  ASSERT_TRUE(file_system.has_value());
  std::vector<curvefs_t*> clients;
  for (const vfs::Identity& user : kUsers) {
    const ContextOptions context{
        .user = user, .umask = kComparedUmask, .protections = Protections::OfThisMachine()};
    clients.push_back(
        RegisterClient(std::make_shared<Client>(nullptr, Session::Wrap(**file_system, context))));
  }
  std::thread([&] {
    SCOPED_TRACE(fmt::format("seed {}", seed));
    ASSERT_TRUE(::unshare(CLONE_FS) == 0 && ::chroot(local.c_str()) == 0 && ::chdir("/") == 0);
    ::umask(kComparedUmask);
    ASSERT_EQ(::chmod("/", 01777), curvefs_chmod(clients[0], "/", 01777));
    Comparison(seed, clients).Run(1'500, counts);
  }).join();
  for (curvefs_t* client : clients) EXPECT_EQ(curvefs_disconnect(client), 0);
  std::filesystem::remove_all(local);
}

// CURVEFS_COMPARISON_SEEDS selects a longer run.
TEST(Library, DecidesLikeKernelOnRandomModesOwnersAndAcls) {
  if (::geteuid() != 0) GTEST_SKIP() << "acting as other users needs root";
  const char* seeds = std::getenv("CURVEFS_COMPARISON_SEEDS");
  std::map<ssize_t, int> counts;
  for (int seed = 1; seed <= (seeds != nullptr ? std::atoi(seeds) : 30) && !HasFailure(); ++seed)
    CompareWithKernel(seed, &counts);
  if (HasFailure()) return;
  for (const int error : {0, EACCES, EPERM, ELOOP, ENOTDIR, EISDIR, ENOTEMPTY})
    EXPECT_GE(counts[-error], 50) << "too few calls ended with errno " << error;
}

}  // namespace
}  // namespace curvefs::library
