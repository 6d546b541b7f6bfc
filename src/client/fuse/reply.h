// Encodes and sends FUSE replies and notifications.
#pragma once

#include <sys/uio.h>

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <functional>
#include <span>
#include <string>
#include <string_view>

#include "client/fuse/abi.h"
#include "client/vfs/vfs.h"
#include "common/base/ids.h"
#include "common/base/status.h"

namespace curvefs::fuse {

// The cache timeout for state that only this mount can change. One year is effectively unlimited.
inline constexpr std::chrono::nanoseconds kForever = std::chrono::hours(365 * 24);

// How long the kernel may cache a dentry and the attributes.
struct CacheTimes {
  std::chrono::nanoseconds entry = kForever, attr = kForever;
};

fuse_attr EncodeAttr(const meta::Inode& inode);
fuse_attr_out EncodeAttrOut(const meta::Inode& inode, const CacheTimes& times);
StatxOut EncodeStatxOut(const meta::Inode& inode, const CacheTimes& times);
fuse_entry_out EncodeEntry(const vfs::Entry& entry, const CacheTimes& times, uint64_t generation = 0);
// Encodes a cacheable "no such name".
fuse_entry_out EncodeNegativeEntry(const CacheTimes& times);
fuse_open_out EncodeOpen(const vfs::Opened& opened);
fuse_statfs_out EncodeStatFs(const vfs::StatFs& stat);

// Collects directory entries for READDIR or READDIRPLUS in at most `limit` bytes.
class DirectoryWriter {
 public:
  // `out` is cleared, and holds the reply afterwards.
  DirectoryWriter(std::string* out, size_t limit, bool plus) : out_(*out), limit_(limit), plus_(plus) {
    out_.clear();
  }

  // Returns false if the entry does not fit. `times` applies only to READDIRPLUS.
  bool Add(const vfs::DirEntry& entry, const CacheTimes& times = {}, uint64_t generation = 0);

 private:
  std::string& out_;
  size_t limit_;
  bool plus_;
};

// Calls visit(InodeId) for each entry of a READDIRPLUS reply that gives the kernel a reference.
template <typename F>
void ForEachReference(std::string_view direntplus, F&& visit) {
  while (direntplus.size() >= FUSE_NAME_OFFSET_DIRENTPLUS) {
    fuse_direntplus entry;
    std::memcpy(&entry, direntplus.data(), FUSE_NAME_OFFSET_DIRENTPLUS);
    if (entry.entry_out.nodeid != 0) visit(InodeId(entry.entry_out.nodeid));
    direntplus.remove_prefix(FUSE_DIRENTPLUS_SIZE(&entry));
  }
}

// Sends the reply to one request. `fd` must be the descriptor that the request was read from, because each
// clone of /dev/fuse tracks its own requests.
//
// The send functions return false if the request was aborted. The handler must then release any inode
// reference or handle that the reply contained.
class Responder {
 public:
  Responder(int fd, uint64_t unique) : fd_(fd), unique_(unique) {}

  bool Ok() const { return Send(0, {}); }
  void Error(int error) const { Send(error, {}); }
  bool Bytes(std::string_view bytes) const;
  bool Pieces(const BufferList& list) const;
  // Replies to GETATTR, or with `statx` to STATX.
  bool Attributes(const meta::Inode& inode, const CacheTimes& times, bool statx) const;
  template <typename... T>
  bool Structs(const T&... parts) const {
    iovec iov[] = {{const_cast<T*>(&parts), sizeof parts}...};
    return Send(0, iov);
  }

  int fd() const { return fd_; }
  uint64_t unique() const { return unique_; }

 private:
  bool Send(int error, std::span<const iovec> body) const;

  int fd_;
  uint64_t unique_;
};

// The reply that the calling thread has sent last, for monitoring.
struct SentReply {
  uint64_t unique = 0;
  int error = 0;
  uint32_t body_bytes = 0;
  uint64_t first_word = 0;  // The first eight bytes of the body, or 0.
};
const SentReply& LastReplyOfThread();

// Calls a function that waits for kernel locks, and thus for replies to requests, and returns its result. The
// function must not allocate memory, and can use no descriptor of this process but `keep_fd`, which may be
// -1.
int WaitForKernel(int keep_fd, const std::function<int()>& function);

// WaitForKernel waits in a child process with this name, which can outlive a killed mount.
inline constexpr char kWaitingChildName[] = "curvefs-wait";
// Makes those children retain `fd`, by which other processes can tell to which mount they belong. Call it
// before any thread is started.
void IdentifyWaitingChildrenBy(int fd);

// Invalidates the cached attributes of an inode. Returns false if the kernel does not have the inode.
bool InvalidateAttributes(int fd, InodeId inode);
// Invalidates the cached attributes and listing of a directory.
void InvalidateDirectory(int fd, InodeId inode);

// Invalidates a cached dentry. Blocks until the kernel's lock on `parent` is free. With `expire_only`, a
// kernel since Linux 6.2 keeps the dentry, but looks it up again before its next use.
void InvalidateName(int fd, InodeId parent, std::string_view name, bool expire_only = false);
// Costs little more than for one name.
void InvalidateNames(int fd, InodeId parent, std::span<const std::string_view> names,
                     bool expire_only = false);
// Returns when it has held the kernel's lock on `dir`.
void AwaitUnlocked(int fd, InodeId dir);

// Invalidates all dentries without blocking. Returns false before Linux 6.16.
bool InvalidateEveryName(int fd);
// Makes the kernel queue all requests again that were read but have no reply. Returns false before Linux 6.9.
bool ResendRequests(int fd);

// Makes the kernel write back and drop the pages in a range; `bytes` = 0 means to the end of the file. Blocks
// until other threads have served the WRITEs, so call it within WaitForKernel.
void FlushPages(int fd, InodeId inode, uint64_t offset = 0, uint64_t bytes = 0);

// Raises the kernel's cached length of the file to at least `length`. A reply is not enough, because the
// kernel ignores its length if the inode changed after the request was sent. Blocks like FlushPages(). If the
// last page was not cached, leaves an empty one, which read-ahead skips.
void RaiseLength(int fd, InodeId inode, uint64_t length);

}  // namespace curvefs::fuse
