// The local file system, as an interface that the journal, checkpoints and the directory object store use.
//
// Disk::Posix() is the real implementation. test/support/sim_disk.h stores files in memory, injects errors,
// and loses unsynced data in a simulated crash. Durability follows fsync(2): written data is durable after
// File::Sync, and a created, renamed or removed name is durable after Disk::SyncDir on its directory.
#pragma once

#include <sys/uio.h>

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs {

// An open file. Thread-safe, because every call takes an explicit offset. The destructor closes the file.
class File {
 public:
  virtual ~File() = default;

  // Reads up to `n` bytes at `offset` into `out`. Returns fewer only at the end of the file.
  virtual Result<size_t> Read(uint64_t offset, char* out, size_t n) = 0;

  // Writes the pieces consecutively at `offset`. After a failure, any part of them may have been written.
  virtual Status Write(uint64_t offset, std::span<const iovec> pieces) = 0;
  Status Write(uint64_t offset, std::string_view bytes) {
    iovec v{const_cast<char*>(bytes.data()), bytes.size()};
    return Write(offset, std::span(&v, 1));
  }

  // Like Read and Write, for large transfers that will not be needed again soon. They bypass the page cache
  // if offsets, sizes and addresses are multiples of kDirectUnit and the file system supports direct I/O. No
  // other thread may use the file during WriteDirect.
  static constexpr size_t kDirectUnit = 4096;
  virtual Result<size_t> ReadDirect(uint64_t offset, char* out, size_t n) { return Read(offset, out, n); }
  virtual Status WriteDirect(uint64_t offset, std::span<const iovec> pieces) { return Write(offset, pieces); }
  // Like WriteDirect. `owner` keeps the memory of `piece` alive, which saves a TimedDisk a copy.
  virtual Status WriteOwned(uint64_t offset, iovec piece, std::shared_ptr<const void> /*owner*/) {
    return WriteDirect(offset, std::span(&piece, 1));
  }
  // Reads exactly `n` bytes if the page cache has them. Otherwise returns false without waiting for the disk.
  virtual bool ReadFromPageCache(uint64_t /*offset*/, char* /*out*/, size_t /*n*/) { return false; }

  // Makes the data and the size durable (fdatasync). After a failure, everything written since the last
  // successful Sync may be lost, even if a retry succeeds. The caller must write that data to another file.
  virtual Status Sync() = 0;
  // Makes the whole file system that contains this file or directory durable (syncfs). The kernel reports
  // only write errors that occurred after the descriptor was opened, so open it before the first write.
  virtual Status SyncFileSystem() = 0;

  // Extends the file to at least `size` bytes and reserves the space, so that writes below `size` cannot fail
  // with kNoSpace. The new part reads as zeros.
  virtual Status Allocate(uint64_t size) = 0;
  virtual Status Truncate(uint64_t size) = 0;
  virtual Result<uint64_t> Size() = 0;
};

struct DiskSpace {
  uint64_t total_bytes = 0;
  uint64_t free_bytes = 0;  // Excludes the space that is reserved for the superuser.
};

// Thread-safe.
class Disk {
 public:
  enum class Mode {
    kRead,
    kReadWrite,
    kCreate,     // Opens the file for reading and writing, and creates it if it does not exist.
    kCreateNew,  // Like kCreate, but fails with kExists if the file exists.
  };

  virtual ~Disk() = default;
  virtual Result<std::unique_ptr<File>> Open(const std::string& path, Mode mode) = 0;
  virtual Status MakeDir(const std::string& path) = 0;  // Succeeds if the directory already exists.
  virtual Status Remove(const std::string& path) = 0;   // Removes a file; kNotFound if it is missing.
  virtual Status RemoveDir(const std::string& path) = 0;
  virtual Status Rename(const std::string& from, const std::string& to) = 0;
  // Creates a hard link. Returns kExists if `to` exists.
  virtual Status Link(const std::string& from, const std::string& to) = 0;
  virtual Status SyncDir(const std::string& path) = 0;
  // Returns the sorted names in a directory, without "." and "..".
  virtual Result<std::vector<std::string>> List(const std::string& path) = 0;
  virtual Result<bool> Exists(const std::string& path) = 0;
  virtual Result<DiskSpace> Space(const std::string& path) = 0;
  // Returns the file's modification time, kNotFound, or kNotSupported if this Disk does not record times.
  virtual Result<Timestamp> ModifiedAt(const std::string& path) {
    return Fail(Code::kNotSupported, "this disk does not record the modification time of " + path);
  }

  // Takes an exclusive lock on a file, which is created if it is missing. The lock is held until the returned
  // object is destroyed or the process exits. Returns kBusy if any process, including this one, holds the
  // lock. If the holder has been killed but has not exited yet, waits for up to 10 s.
  virtual Result<std::unique_ptr<File>> Lock(const std::string& path) = 0;
  // Takes a shared lock, which needs no write access and conflicts only with Lock. Returns kNotFound if the
  // file does not exist, in which case no process holds the lock.
  virtual Result<std::unique_ptr<File>> LockShared(const std::string& path) = 0;

  // Returns the real file system.
  static Disk& Posix();

  // Replaces a small file atomically and durably: writes and syncs a temporary file, renames it to `path`,
  // and syncs the directory.
  Status WriteFileAtomically(const std::string& path, std::string_view content);
  // Returns kTooBig if the file is larger than `limit` bytes.
  Result<std::string> ReadWholeFile(const std::string& path, size_t limit = size_t{1} << 30);
};

// Returns `path` without its last component, or "." if it has only one.
std::string ParentDirectory(const std::string& path);

}  // namespace curvefs
