#include "client/fuse/reply.h"

#include <limits.h>
#include <sched.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstddef>
#include <cstring>
#include <functional>
#include <vector>

#include "common/base/descriptors.h"
#include "common/base/inode_number.h"
#include "common/base/limits.h"

namespace curvefs::fuse {
namespace {

constexpr uint32_t kBlock = 4096;
constexpr size_t kMaxPieces = 1024;  // IOV_MAX on Linux.

char zeros[64 << 10];  // The source buffer for holes. Never written.

// Calls writev, and retries after EINTR. The device accepts a message entirely or not at all.
bool WriteMessage(int fd, std::span<const iovec> iov) {
  for (;;) {
    if (::writev(fd, iov.data(), static_cast<int>(iov.size())) >= 0) return true;
    if (errno != EINTR) return false;
  }
}

// Sends a notification. One that waits for kernel locks must be sent within WaitForKernel.
bool Notify(int fd, int32_t code, iovec body = {}, iovec payload = {}) {
  fuse_out_header header{.len = static_cast<uint32_t>(sizeof header + body.iov_len + payload.iov_len),
                         .error = code};
  const iovec iov[] = {{&header, sizeof header}, body, payload};
  return WriteMessage(fd, iov);
}

// Returns false if the kernel does not have the inode.
bool NotifyInvalInode(int fd, InodeId inode, int64_t offset, int64_t len) {
  fuse_notify_inval_inode_out body{.ino = inode.value, .off = offset, .len = len};
  return Notify(fd, FUSE_NOTIFY_INVAL_INODE, {&body, sizeof body}) || errno != ENOENT;
}

thread_local SentReply last_reply;

int identifying_fd = -1;  // See IdentifyWaitingChildrenBy.

}  // namespace

fuse_attr EncodeAttr(const meta::Inode& inode) {
  fuse_attr attr{};
  attr.ino = InodeNumberOf(inode.id);
  attr.size = inode.length;
  attr.blocks = (inode.bytes + 511) / 512;
  if (inode.is_dir()) {  // A directory's length counts its entries, but tools expect one block.
    attr.size = kBlock;
    attr.blocks = kBlock / 512;
  } else if (inode.is_symlink() && !inode.symlink.empty()) {
    attr.size = inode.symlink.size();
  }
  attr.atime = static_cast<uint64_t>(inode.atime.sec());
  attr.mtime = static_cast<uint64_t>(inode.mtime.sec());
  attr.ctime = static_cast<uint64_t>(inode.ctime.sec());
  attr.atimensec = static_cast<uint32_t>(inode.atime.nsec());
  attr.mtimensec = static_cast<uint32_t>(inode.mtime.nsec());
  attr.ctimensec = static_cast<uint32_t>(inode.ctime.nsec());
  attr.mode = inode.mode;
  attr.nlink = inode.nlink;
  attr.uid = inode.uid;
  attr.gid = inode.gid;
  attr.rdev = inode.rdev;
  attr.blksize = kBlock;
  return attr;
}

namespace {

void SetTime(std::chrono::nanoseconds time, uint64_t* seconds, uint32_t* nanoseconds) {
  *seconds = static_cast<uint64_t>(time / std::chrono::seconds(1));
  *nanoseconds = static_cast<uint32_t>((time % std::chrono::seconds(1)).count());
}

}  // namespace

fuse_attr_out EncodeAttrOut(const meta::Inode& inode, const CacheTimes& times) {
  fuse_attr_out out{};
  SetTime(times.attr, &out.attr_valid, &out.attr_valid_nsec);
  out.attr = EncodeAttr(inode);
  return out;
}

StatxOut EncodeStatxOut(const meta::Inode& inode, const CacheTimes& times) {
  const fuse_attr attr = EncodeAttr(inode);
  const auto encode = [](Timestamp time) {
    return StatxTime{time.sec(), static_cast<uint32_t>(time.nsec()), 0};
  };
  StatxOut out{.mask = STATX_BASIC_STATS | (inode.btime.ns != 0 ? STATX_BTIME : 0),
               .blksize = attr.blksize,
               .nlink = attr.nlink,
               .uid = attr.uid,
               .gid = attr.gid,
               .mode = static_cast<uint16_t>(attr.mode),
               .ino = attr.ino,
               .size = attr.size,
               .blocks = attr.blocks,
               .atime = encode(inode.atime),
               .btime = encode(inode.btime),
               .ctime = encode(inode.ctime),
               .mtime = encode(inode.mtime),
               .rdev_major = major(attr.rdev),
               .rdev_minor = minor(attr.rdev)};
  SetTime(times.attr, &out.attr_valid, &out.attr_valid_nsec);
  return out;
}

bool Responder::Attributes(const meta::Inode& inode, const CacheTimes& times, bool statx) const {
  return statx ? Structs(EncodeStatxOut(inode, times)) : Structs(EncodeAttrOut(inode, times));
}

fuse_entry_out EncodeEntry(const vfs::Entry& entry, const CacheTimes& times, uint64_t generation) {
  fuse_entry_out out{};
  out.nodeid = entry.inode.id.value;
  // The kernel never revives a directory that it has removed, so a restored one must look like another inode.
  out.generation = generation + entry.inode.generation;
  if (entry.cacheable) {
    SetTime(times.entry, &out.entry_valid, &out.entry_valid_nsec);
    SetTime(times.attr, &out.attr_valid, &out.attr_valid_nsec);
  }
  out.attr = EncodeAttr(entry.inode);
  return out;
}

fuse_entry_out EncodeNegativeEntry(const CacheTimes& times) {
  fuse_entry_out out{};
  SetTime(times.entry, &out.entry_valid, &out.entry_valid_nsec);
  return out;
}

fuse_open_out EncodeOpen(const vfs::Opened& opened) {
  fuse_open_out out{};
  out.fh = opened.handle;
  // Parallel direct writes apply only to direct files.
  if (opened.direct)
    out.open_flags |= FOPEN_DIRECT_IO | FOPEN_PARALLEL_DIRECT_WRITES;
  else if (opened.keep_cache)
    out.open_flags |= FOPEN_KEEP_CACHE;
  return out;
}

fuse_statfs_out EncodeStatFs(const vfs::StatFs& stat) {
  fuse_statfs_out out{};
  out.st.bsize = out.st.frsize = kBlock;
  out.st.blocks = stat.total_bytes / kBlock;
  out.st.bfree = out.st.bavail = stat.free_bytes / kBlock;
  out.st.files = stat.total_inodes;
  out.st.ffree = stat.free_inodes;
  out.st.namelen = kMaxName;
  return out;
}

bool DirectoryWriter::Add(const vfs::DirEntry& entry, const CacheTimes& times, uint64_t generation) {
  fuse_direntplus record{};
  record.dirent.ino = InodeNumberOf(entry.inode);
  record.dirent.off = entry.cookie;
  record.dirent.namelen = static_cast<uint32_t>(entry.name.size());
  record.dirent.type = entry.type;
  size_t at = out_.size();
  size_t fixed = plus_ ? FUSE_NAME_OFFSET_DIRENTPLUS : FUSE_NAME_OFFSET;
  size_t size = FUSE_DIRENT_ALIGN(fixed + entry.name.size());
  if (size > limit_ - at) return false;
  const char* from = reinterpret_cast<const char*>(&record.dirent);
  if (plus_) {
    if (entry.entry != nullptr) record.entry_out = EncodeEntry(*entry.entry, times, generation);
    from = reinterpret_cast<const char*>(&record);
  }
  out_.append(from, fixed);
  out_.append(entry.name);
  out_.resize(at + size);
  return true;
}

const SentReply& LastReplyOfThread() {
  return last_reply;
}

bool Responder::Send(int error, std::span<const iovec> body) const {
  iovec iov[kMaxPieces];
  fuse_out_header header{.len = sizeof header, .error = -error, .unique = unique_};
  iov[0] = {&header, sizeof header};
  for (size_t i = 0; i < body.size(); ++i) {
    iov[i + 1] = body[i];
    header.len += static_cast<uint32_t>(body[i].iov_len);
  }
  last_reply = {unique_, error, static_cast<uint32_t>(header.len - sizeof header)};
  if (!body.empty() && body[0].iov_len >= sizeof last_reply.first_word)
    std::memcpy(&last_reply.first_word, body[0].iov_base, sizeof last_reply.first_word);
  return WriteMessage(fd_, {iov, body.size() + 1});
}

bool Responder::Bytes(std::string_view bytes) const {
  iovec iov{const_cast<char*>(bytes.data()), bytes.size()};
  return Send(0, {&iov, 1});
}

bool Responder::Pieces(const BufferList& list) const {
  std::vector<iovec> iov;
  iov.reserve(list.size());
  for (const BufferSlice& slice : list) {
    if (!slice.is_zero()) {
      iov.push_back({const_cast<char*>(slice.data()), slice.size});
      continue;
    }
    for (size_t left = slice.size; left > 0;) {
      size_t n = std::min(left, sizeof zeros);
      iov.push_back({zeros, n});
      left -= n;
    }
  }
  if (iov.size() < kMaxPieces) return Send(0, iov);
  std::shared_ptr<Buffer> whole = Buffer::Make(TotalSize(list));
  CopyOut(list, whole->data());
  return Bytes({whole->data(), whole->size()});
}

// The wait cannot be interrupted. If the process crashed meanwhile, it could neither reply nor finish
// exiting, and its successor could not get its file locks. The function therefore runs in a child process
// that shares the memory, as after vfork(2).
int WaitForKernel([[maybe_unused]] int keep_fd, const std::function<int()>& function) {
#if defined(CURVEFS_ASAN) || defined(CURVEFS_TSAN)
  return function();  // The sanitizers do not support this use of clone(2).
#else
  struct Job {
    int fd;
    const std::function<int()>& function;
    int result = EIO;
  } job{keep_fd, function};
  const auto run = [](void* argument) {
    Job& own = *static_cast<Job*>(argument);
    ::prctl(PR_SET_NAME, kWaitingChildName);
    UnshareDescriptorsExcept(own.fd, identifying_fd);
    own.result = own.function();
    return 0;
  };
  alignas(64) char stack[64 << 10];
  const pid_t child = ::clone(run, stack + sizeof stack, CLONE_VM | CLONE_VFORK | CLONE_FILES, &job);
  if (child < 0) return function();
  while (::waitpid(child, nullptr, __WALL) < 0 && errno == EINTR) {
  }
  return job.result;
#endif
}

void IdentifyWaitingChildrenBy(int fd) {
  identifying_fd = fd;
}

bool InvalidateAttributes(int fd, InodeId inode) {
  return NotifyInvalInode(fd, inode, -1, 0);
}

void InvalidateDirectory(int fd, InodeId inode) {
  NotifyInvalInode(fd, inode, 0, 0);
}

void InvalidateName(int fd, InodeId parent, std::string_view name, bool expire_only) {
  InvalidateNames(fd, parent, {&name, 1}, expire_only);
}

void InvalidateNames(int fd, InodeId parent, std::span<const std::string_view> names, bool expire_only) {
  constexpr uint32_t kExpireOnly = 1;  // FUSE_EXPIRE_ONLY
  std::vector<std::string> terminated(names.begin(), names.end());
  if (names.empty()) return;
  WaitForKernel(fd, [&] {
    for (std::string& name : terminated) {
      fuse_notify_inval_entry_out body{.parent = parent.value,
                                       .namelen = static_cast<uint32_t>(name.size()),
                                       .flags = expire_only ? kExpireOnly : 0};
      // The message includes the zero byte, but `namelen` does not.
      Notify(fd, FUSE_NOTIFY_INVAL_ENTRY, {&body, sizeof body}, {name.data(), name.size() + 1});
    }
    return 0;
  });
}

void AwaitUnlocked(int fd, InodeId dir) {
  InvalidateName(fd, dir, ".");  // No dentry has this name.
}

bool InvalidateEveryName(int fd) {
  return Notify(fd, kNotifyIncEpoch);
}

bool ResendRequests(int fd) {
  return Notify(fd, kNotifyResend);
}

// FUSE has no message for this. FUSE_NOTIFY_STORE raises the length before it copies the payload
// (fs/fuse/dev.c), so send it one byte from an invalid address. A real byte could overwrite a concurrent
// write.
void RaiseLength(int fd, InodeId inode, uint64_t length) {
  if (length == 0) return;
  fuse_notify_store_out body{.nodeid = inode.value, .offset = length - 1, .size = 1};
  Notify(fd, FUSE_NOTIFY_STORE, {&body, sizeof body}, {nullptr, 1});
}

void FlushPages(int fd, InodeId inode, uint64_t offset, uint64_t bytes) {
  NotifyInvalInode(fd, inode, static_cast<int64_t>(offset), static_cast<int64_t>(bytes));
}

}  // namespace curvefs::fuse
