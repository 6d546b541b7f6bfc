#include "common/base/disk.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/xattr.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <fstream>
#include <optional>
#include <sstream>
#include <string_view>
#include <thread>

#include "common/base/fork_guard.h"
#include "common/base/format.h"
#include "common/base/timed_calls.h"

namespace curvefs {
namespace {

// Retries a system call that a signal interrupts.
template <typename F>
auto Retry(F&& call) {
  decltype(call()) r;
  do {
    r = call();
  } while (r == -1 && errno == EINTR);
  return r;
}

Status Error(std::string_view what, const std::string& path) {
  int error = errno;
  return FromErrno(error, std::string(what) + " " + path);
}

// Returns `mode` as a umask of 077 would restrict it, because a library cannot set the umask of its process.
// A default ACL overrides the umask; a shared data directory relies on that (docs/design/client.md).
mode_t PrivateMode(const std::string& path, mode_t mode) {
  return ::getxattr(ParentDirectory(path).c_str(), "system.posix_acl_default", nullptr, 0) > 0 ? mode
                                                                                               : mode & 0700;
}

// A descriptor that is closed at the end of the scope.
struct Fd {
  explicit Fd(int fd) : fd(fd) {}
  ~Fd() {
    if (fd >= 0) ::close(fd);
  }
  Fd(const Fd&) = delete;
  Fd& operator=(const Fd&) = delete;
  int fd;
};

// Returns the pid of the process that holds a flock(2) lock on the file, or "" if there is none or it is in
// another PID namespace. A line of proc_locks(5) reads "1: FLOCK ADVISORY WRITE PID MAJOR:MINOR:INODE 0 EOF".
std::string LockHolder(int fd) {
  struct stat st;
  if (::fstat(fd, &st) != 0) return {};
  const std::string inode = ":" + std::to_string(st.st_ino);
  std::ifstream locks("/proc/locks");
  for (std::string line; std::getline(locks, line);) {
    std::istringstream words(line);
    std::string number, kind, sort, access, pid, file;
    words >> number >> kind >> sort >> access >> pid >> file;
    if (kind == "FLOCK" && file.ends_with(inode)) return pid;
  }
  return {};
}

// Returns true if the process is exiting or has a pending SIGKILL. Its files stay open until its last thread
// exits.
bool IsExiting(const std::string& pid) {
  std::ifstream in("/proc/" + pid + "/stat");
  std::string line;
  if (!std::getline(in, line)) return true;
  std::istringstream words(line.substr(line.rfind(')') + 1));
  std::vector<std::string> fields(3);  // numbered as in proc_pid_stat(5)
  for (std::string word; words >> word;) fields.push_back(std::move(word));
  if (fields.size() <= 31) return false;
  constexpr unsigned long kExiting = 0x4, kKilled = 1ul << (SIGKILL - 1);
  return fields[3] == "Z" || fields[3] == "X" || (std::stoul(fields[9]) & kExiting) != 0 ||
         (std::stoul(fields[31]) & kKilled) != 0;
}

// Takes the lock without blocking, except that it waits for a holder that is exiting. On failure, returns
// false and sets errno.
bool LockAfterKilledHolderExits(int fd, int how) {
  constexpr auto kPause = std::chrono::milliseconds(2);
  // A killed process briefly looks alive between taking the signal and being marked as exiting.
  int alive = 0;  // Consecutive checks that found the holder alive.
  for (int i = 0; i < 5000; i++) {
    if (Retry([&] { return ::flock(fd, how | LOCK_NB); }) == 0) return true;
    if (errno != EWOULDBLOCK) return false;
    const std::string holder = LockHolder(fd);
    alive = holder.empty() || !IsExiting(holder) ? alive + 1 : 0;
    if (alive == 3) break;
    TimedCalls::NoteProgress();
    std::this_thread::sleep_for(kPause);
  }
  errno = EWOULDBLOCK;
  return false;
}

bool IsAligned(uint64_t offset, const void* memory, size_t n) {
  return (offset | reinterpret_cast<uintptr_t>(memory) | n) % File::kDirectUnit == 0;
}

class PosixFile final : public File {
 public:
  PosixFile(int fd, std::string path) : fd_(fd), path_(std::move(path)) {}
  ~PosixFile() override {
    std::optional<ForkGuard> guard;  // Only if necessary, because close(2) can hang with the disk.
    if (close_on_fork_) guard.emplace();
    close_on_fork_.reset();
    ::close(fd_);
  }

  // Opens a second descriptor, because other threads may be reading through fd_ into unaligned memory.
  Result<size_t> ReadDirect(uint64_t offset, char* out, size_t n) override {
    if (!IsAligned(offset, out, n)) return Read(offset, out, n);
    const std::string self = "/proc/self/fd/" + std::to_string(fd_);
    Fd direct(Retry([&] { return ::open(self.c_str(), O_RDONLY | O_DIRECT | O_CLOEXEC); }));
    if (direct.fd < 0) return Read(offset, out, n);
    ssize_t r = Retry([&] { return ::pread(direct.fd, out, n, static_cast<off_t>(offset)); });
    // After a short or failed direct read, a buffered read returns the rest or reports the error.
    const size_t got = r > 0 ? static_cast<size_t>(r) : 0;
    if (got == n) return n;
    ASSIGN_OR_RETURN(const size_t rest, Read(offset + got, out + got, n - got));
    return got + rest;
  }

  Status WriteDirect(uint64_t offset, std::span<const iovec> pieces) override {
    bool aligned = offset % kDirectUnit == 0;
    for (const iovec& piece : pieces) aligned = aligned && IsAligned(0, piece.iov_base, piece.iov_len);
    const int flags = aligned ? ::fcntl(fd_, F_GETFL) : -1;
    if (flags < 0 || ::fcntl(fd_, F_SETFL, flags | O_DIRECT) != 0) return Write(offset, pieces);
    Status s = Write(offset, pieces);
    ::fcntl(fd_, F_SETFL, flags);
    // EINVAL means that this file system does not support direct I/O with this alignment.
    return s.code() == Code::kInvalid ? Write(offset, pieces) : s;
  }

  bool ReadFromPageCache(uint64_t offset, char* out, size_t n) override {
    const iovec all{out, n};
    return ::preadv2(fd_, &all, 1, static_cast<off_t>(offset), RWF_NOWAIT) == static_cast<ssize_t>(n);
  }

  Result<size_t> Read(uint64_t offset, char* out, size_t n) override {
    size_t done = 0;
    while (done < n) {
      ssize_t r =
          Retry([&] { return ::pread(fd_, out + done, n - done, static_cast<off_t>(offset + done)); });
      if (r < 0)
        return std::unexpected(Error(fmt::format("read {} bytes at offset {} of", n, offset), path_));
      if (r == 0) break;
      done += static_cast<size_t>(r);
    }
    return done;
  }

  Status Write(uint64_t offset, std::span<const iovec> pieces) override {
    std::vector<iovec> left(pieces.begin(), pieces.end());
    size_t i = 0;
    while (i < left.size()) {
      int n = static_cast<int>(std::min<size_t>(left.size() - i, IOV_MAX));
      ssize_t r = Retry([&] { return ::pwritev(fd_, &left[i], n, static_cast<off_t>(offset)); });
      if (r < 0) return Error(fmt::format("write at offset {} of", offset), path_);
      offset += static_cast<uint64_t>(r);
      auto done = static_cast<size_t>(r);
      while (i < left.size() && done >= left[i].iov_len) done -= left[i++].iov_len;
      if (done == 0) continue;
      left[i].iov_base = static_cast<char*>(left[i].iov_base) + done;
      left[i].iov_len -= done;
    }
    return {};
  }

  Status Sync() override {
    if (Retry([&] { return ::fdatasync(fd_); }) != 0) return Error("sync", path_);
    return {};
  }

  Status SyncFileSystem() override {
    if (Retry([&] { return ::syncfs(fd_); }) != 0) return Error("sync file system of", path_);
    // After an error the kernel may remount the file system read-only, and syncfs then reports success.
    struct statvfs fs;
    if (::fstatvfs(fd_, &fs) != 0) return Error("sync file system of", path_);
    if ((fs.f_flag & ST_RDONLY) != 0)
      return {Code::kReadOnly, "the file system of " + path_ + " is read-only"};
    return {};
  }

  // Writes the zeros instead of only reserving blocks. Overwriting written blocks changes no file metadata,
  // so a later fdatasync needs one device write and no commit of the local file system's journal.
  Status Allocate(uint64_t size) override {
    ASSIGN_OR_RETURN(uint64_t old_size, Size());
    if (Retry([&] { return ::fallocate(fd_, 0, 0, static_cast<off_t>(size)); }) != 0 && errno != EOPNOTSUPP &&
        errno != ENOSYS) {
      return Error(fmt::format("reserve {} bytes for", size), path_);
    }
    static constexpr size_t kZeros = 64 << 10;  // Larger writes use huge pages and slow down later commits.
    static char zeros[kZeros];                  // Never written.
    for (uint64_t at = old_size; at < size;) {
      size_t n = static_cast<size_t>(std::min<uint64_t>(kZeros, size - at));
      RETURN_IF_ERROR(File::Write(at, std::string_view(zeros, n)));
      at += n;
    }
    return {};
  }

  Status Truncate(uint64_t size) override {
    if (Retry([&] { return ::ftruncate(fd_, static_cast<off_t>(size)); }) != 0)
      return Error("truncate", path_);
    return {};
  }

  Result<uint64_t> Size() override {
    struct stat st;
    if (::fstat(fd_, &st) != 0) return std::unexpected(Error("stat", path_));
    return static_cast<uint64_t>(st.st_size);
  }

  int fd() const { return fd_; }
  void SetCloseOnFork() { close_on_fork_.emplace(fd_); }

 private:
  const int fd_;
  const std::string path_;
  std::optional<CloseOnFork> close_on_fork_;
};

class PosixDisk final : public Disk {
 public:
  Result<std::unique_ptr<File>> Open(const std::string& path, Mode mode) override {
    // Files that are only read include keys and tokens, which are often symbolic links.
    ASSIGN_OR_RETURN(auto file, OpenPosix(path, mode, mode == Mode::kRead ? 0 : O_NOFOLLOW));
    return file;
  }

  Status MakeDir(const std::string& path) override {
    if (::mkdir(path.c_str(), PrivateMode(path, 0777)) == 0) return {};
    int error = errno;
    struct stat st;
    if (error == EEXIST && ::stat(path.c_str(), &st) == 0 && S_ISDIR(st.st_mode)) return {};
    return FromErrno(error, "create directory " + path);
  }

  Status Remove(const std::string& path) override {
    if (::unlink(path.c_str()) != 0) return Error("remove", path);
    return {};
  }

  Status RemoveDir(const std::string& path) override {
    if (::rmdir(path.c_str()) != 0) return Error("remove directory", path);
    return {};
  }

  Status Rename(const std::string& from, const std::string& to) override {
    if (::rename(from.c_str(), to.c_str()) != 0) return Error("rename " + from + " to", to);
    return {};
  }

  Status Link(const std::string& from, const std::string& to) override {
    if (::link(from.c_str(), to.c_str()) != 0) return Error("link " + from + " as", to);
    return {};
  }

  Status SyncDir(const std::string& path) override {
    Fd dir(Retry([&] { return ::open(path.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC); }));
    if (dir.fd < 0 || Retry([&] { return ::fsync(dir.fd); }) != 0) return Error("sync directory", path);
    return {};
  }

  Result<std::vector<std::string>> List(const std::string& path) override {
    DIR* dir = ::opendir(path.c_str());
    if (dir == nullptr) return std::unexpected(Error("list", path));
    std::vector<std::string> names;
    errno = 0;
    while (dirent* entry = ::readdir(dir)) {
      TimedCalls::NoteProgress();
      std::string_view name = entry->d_name;
      if (name != "." && name != "..") names.emplace_back(name);
      errno = 0;
    }
    int error = errno;
    ::closedir(dir);
    if (error != 0) return std::unexpected(FromErrno(error, "list " + path));
    std::sort(names.begin(), names.end());
    return names;
  }

  Result<bool> Exists(const std::string& path) override {
    struct stat st;
    if (::stat(path.c_str(), &st) == 0) return true;
    if (errno == ENOENT || errno == ENOTDIR) return false;
    return std::unexpected(Error("stat", path));
  }

  Result<Timestamp> ModifiedAt(const std::string& path) override {
    struct stat st;
    if (::stat(path.c_str(), &st) != 0) return std::unexpected(Error("stat", path));
    return Timestamp::From(st.st_mtim.tv_sec, st.st_mtim.tv_nsec);
  }

  Result<DiskSpace> Space(const std::string& path) override {
    struct statvfs st;
    if (Retry([&] { return ::statvfs(path.c_str(), &st); }) != 0)
      return std::unexpected(Error("get the free space of", path));
    return DiskSpace{.total_bytes = uint64_t{st.f_blocks} * st.f_frsize,
                     .free_bytes = uint64_t{st.f_bavail} * st.f_frsize};
  }

  // A flock belongs to the open file, so a second Lock call in the same process also fails.
  Result<std::unique_ptr<File>> Lock(const std::string& path) override {
    return OpenLocked(path, Mode::kCreate, LOCK_EX);
  }

  Result<std::unique_ptr<File>> LockShared(const std::string& path) override {
    return OpenLocked(path, Mode::kRead, LOCK_SH);
  }

 private:
  static Result<std::unique_ptr<File>> OpenLocked(const std::string& path, Mode mode, int how) {
    ASSIGN_OR_RETURN(auto file, OpenPosix(path, mode, O_NOFOLLOW));
    file->SetCloseOnFork();
    if (!LockAfterKilledHolderExits(file->fd(), how)) {
      if (errno == EWOULDBLOCK) return Fail(Code::kBusy, path + " is locked because it is in use");
      return std::unexpected(Error("lock", path));
    }
    return file;
  }

  static Result<std::unique_ptr<PosixFile>> OpenPosix(const std::string& path, Mode mode, int flags) {
    flags |= O_CLOEXEC | (mode == Mode::kRead ? O_RDONLY : O_RDWR);
    if (mode == Mode::kCreate) flags |= O_CREAT;
    if (mode == Mode::kCreateNew) flags |= O_CREAT | O_EXCL;
    const mode_t permissions = (flags & O_CREAT) != 0 ? PrivateMode(path, 0666) : 0;
    int fd = Retry([&] { return ::open(path.c_str(), flags, permissions); });
    if (fd < 0) return std::unexpected(Error("open", path));
    return std::make_unique<PosixFile>(fd, path);
  }
};

}  // namespace

std::string ParentDirectory(const std::string& path) {
  size_t slash = path.rfind('/');
  if (slash == std::string::npos) return ".";
  return slash == 0 ? "/" : path.substr(0, slash);
}

Disk& Disk::Posix() {
  static PosixDisk& disk = *new PosixDisk;  // Never destroyed, because threads use it during exit.
  return disk;
}

Status Disk::WriteFileAtomically(const std::string& path, std::string_view content) {
  std::string temporary = path + ".tmp";
  Status written = [&]() -> Status {
    ASSIGN_OR_RETURN(auto file, Open(temporary, Mode::kCreate));
    RETURN_IF_ERROR(file->Truncate(0));  // A crash may have left an old temporary file.
    RETURN_IF_ERROR(file->Write(0, content));
    RETURN_IF_ERROR(file->Sync());
    return Rename(temporary, path);
  }();
  if (!written.ok()) {
    (void)Remove(temporary);
    return written;
  }
  return SyncDir(ParentDirectory(path));
}

Result<std::string> Disk::ReadWholeFile(const std::string& path, size_t limit) {
  ASSIGN_OR_RETURN(auto file, Open(path, Mode::kRead));
  ASSIGN_OR_RETURN(uint64_t size, file->Size());
  if (size > limit) {
    return Fail(Code::kTooBig,
                fmt::format("{} has {} bytes, which exceeds the limit of {}", path, size, limit));
  }
  std::string content(size, '\0');
  ASSIGN_OR_RETURN(size_t n, file->Read(0, content.data(), content.size()));
  content.resize(n);
  return content;
}

}  // namespace curvefs
