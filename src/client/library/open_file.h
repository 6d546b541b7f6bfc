// OpenFile is what POSIX calls an open file description: a Vfs handle with its flags and its offset. The
// methods check their arguments as the Linux system calls of the same names do. Thread-safe.
#pragma once

#include <atomic>
#include <memory>
#include <span>
#include <string_view>

#include "client/library/context.h"
#include "curvefs/curvefs.h"

namespace curvefs::library {

class OpenFile {
 public:
  // Implements open(2). `context` must outlive the result.
  static Result<std::shared_ptr<OpenFile>> Open(Context& context, std::string_view path, int flags,
                                                uint32_t mode);
  // In a child process, opens the file that the parent had open as `inherited`, at the same offset. Returns
  // kBadHandle if that is writable.
  static Result<std::shared_ptr<OpenFile>> Reopen(Context& context, const OpenFile& inherited);

  // Takes over `handle`.
  OpenFile(Context& context, InodeId inode, bool is_dir, vfs::HandleId handle, int flags)
      : context_(context), inode_(inode), is_dir_(is_dir), handle_(handle), flags_(flags) {}
  // Releases the handle and its locks.
  ~OpenFile();

  vfs::HandleId handle() const { return handle_; }
  bool readable() const { return (flags_ & O_ACCMODE) != O_WRONLY; }
  bool writable() const { return (flags_ & O_ACCMODE) != O_RDONLY; }

  Result<meta::Inode> GetAttributes() { return context_.vfs.GetAttr(inode_); }
  Result<size_t> Read(std::span<char> out);
  Result<size_t> ReadAt(int64_t offset, std::span<char> out);
  Result<size_t> Write(std::string_view data);
  Result<size_t> WriteAt(int64_t offset, std::string_view data);
  Result<int64_t> Seek(int64_t offset, int whence);
  Result<size_t> ReadEntries(std::span<curvefs_dirent> out, bool with_attributes);
  Status Fallocate(int mode, int64_t offset, int64_t length);
  Result<size_t> CopyFrom(OpenFile& source, int64_t source_offset, int64_t offset, size_t size);
  Status AddName(std::string_view path);
  Status Sync();
  // Does the part of close(2) that can fail.
  Status Flush();

  Status LockWholeFile(int operation);
  Status LockRange(int command, struct flock* request);

 private:
  // Converts an offset relative to SEEK_SET, SEEK_CUR or SEEK_END into a non-negative absolute one.
  Result<int64_t> AbsoluteOffset(int64_t offset, int whence);

  Context& context_;
  const InodeId inode_;
  const bool is_dir_;
  const vfs::HandleId handle_;
  const int flags_;
  Mutex offset_mu_;  // Held during the calls that move offset_. Acquired before Context::InodeMutex.
  std::atomic<int64_t> offset_{0};  // For a directory, the cookie of the last entry that was returned.
  std::atomic<bool> was_named_{false};
};

}  // namespace curvefs::library
