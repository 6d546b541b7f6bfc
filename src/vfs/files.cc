// Open files and their content.
#include <fcntl.h>

#include <algorithm>
#include <atomic>
#include <optional>
#include <thread>

#include "base/blocking.h"
#include "vfs/vfs_core.h"

namespace curvefs::vfs {
namespace {

// A long range is changed in steps, so that no single change of the metadata grows with it.
constexpr uint64_t kChangeStep = kChunkSize;
// Of a range with a hole, in a file that changes all the time; a hole alone costs no request to the store.
constexpr int kMostReads = 8, kMostReadsOfHole = 100;
constexpr uint64_t kMaxCopy = uint64_t{1} << 30;                    // bytes in one CopyFileRange
constexpr Duration kStoredWithin = std::chrono::milliseconds(100);  // of closing, if nobody looks before
constexpr uint64_t kMostKeptBack = 64 << 20;  // bytes of closed files that others do not look at yet
// With its writeback cache the kernel refreshes the block count only at close. We invalidate it whenever
// writeback passes a multiple of this many bytes.
constexpr uint64_t kBlockCountStep = 64 << 10;
// SEEK_DATA and SEEK_HOLE report whole blocks, as ext4 does. Sparse tar formats cannot represent extents
// that are not multiples of 512 bytes.
constexpr uint64_t kSeekUnitBytes = 4096;

bool Writes(int flags) {
  return (flags & O_ACCMODE) != O_RDONLY;
}

}  // namespace

Result<Vfs::Created> Vfs::Create(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode,
                                 int flags) {
  Core& c = *core_;
  c.Count(Call::kCreate);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.CreateOpen({.parent = parent,
                                                         .name = name,
                                                         .mode = S_IFREG | (mode & 07777),
                                                         .uid = caller.uid,
                                                         .gid = caller.gid,
                                                         .umask = caller.umask}));
  ASSIGN_OR_RETURN(Opened opened, c.MakeOpenedFile(inode, flags));
  return Created{c.MakeEntry(std::move(inode), false), opened};
}

Result<Vfs::Created> Vfs::TmpFile(const Caller& caller, InodeId parent, uint32_t mode, int flags) {
  Core& c = *core_;
  c.Count(Call::kTmpFile);
  RETURN_IF_ERROR(c.CheckWritable(parent));
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.CreateOpen({.parent = parent,
                                                         .mode = S_IFREG | (mode & 07777),
                                                         .uid = caller.uid,
                                                         .gid = caller.gid,
                                                         .umask = caller.umask}));
  ASSIGN_OR_RETURN(Opened opened, c.MakeOpenedFile(inode, flags));
  Entry entry = c.MakeEntry(std::move(inode), false);
  CURVEFS_CHECK(!c.refs.MarkOrphan(entry.inode.id));  // it has just been opened
  return Created{std::move(entry), opened};
}

Result<Opened> Vfs::Open(const Caller& caller, InodeId id, int flags, bool kill_suid_gid) {
  Core& c = *core_;
  c.Count(Call::kOpen);
  if (c.virtuals.IsControl(id)) {
    if (caller.uid != 0 && caller.uid != c.options.control_uid) return Fail(Code::kAccessDenied);
    if ((flags & O_ACCMODE) == O_WRONLY)
      return Fail(Code::kInvalid, "the control file is opened for reading and writing");
    ASSIGN_OR_RETURN(Opened opened, c.MakeOpened(id, flags));
    if (Status s = c.control.Open(opened.handle); !s.ok()) {
      Release(id, opened.handle);
      return Fail(s);
    }
    opened.keep_cache = false;
    opened.direct = true;
    return opened;
  }
  if (VirtualFiles::IsVirtual(id)) {
    if (Writes(flags) || (flags & O_TRUNC) != 0) return Fail(Code::kAccessDenied);
    if (auto inode = c.virtuals.Get(id); !inode) return Fail(inode.error());
    ASSIGN_OR_RETURN(Opened opened, c.MakeOpened(id, flags));
    const bool stats = id == VirtualFiles::IdOf(VirtualFile::kStats);
    c.files.Find(opened.handle)->content = BufferSlice::CopyOf(stats ? StatsText() : c.options.config_text);
    opened.keep_cache = false;
    opened.direct = true;
    return opened;
  }
  if (c.options.read_only && (Writes(flags) || (flags & O_TRUNC) != 0)) return Fail(Code::kReadOnly);
  // An access comes after times that were set before, and wait for content to go with.
  if (c.late.Get(id)) c.Settle(id);
  const Core::Dirty dirty = c.DirtyOf(id);
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.OpenInode(id));
  bool changed = false;
  auto prepare = [&]() -> Result<Opened> {
    if (inode.is_dir() && Writes(flags)) return Fail(Code::kIsDirectory);
    if ((flags & O_TRUNC) != 0 && inode.is_file()) {
      Timestamp now = c.clock.Wall();
      ASSIGN_OR_RETURN(inode,
                       c.Truncate({.inode = id, .size = 0, .mtime = now, .kill_suid_gid = kill_suid_gid}));
      if (kill_suid_gid) {
        ASSIGN_OR_RETURN(inode, c.DropForeignSetgid(caller, std::move(inode)));
      }
      changed = true;
    }
    ASSIGN_OR_RETURN(Opened made, c.MakeOpenedFile(inode, flags));
    if (changed) c.files.Find(made.handle)->cut = true;
    return made;
  };
  Result<Opened> prepared = prepare();
  if (!prepared) {
    c.meta.NoteClosed(id);
    return prepared;
  }
  Opened opened = *prepared;
  // From now on the file can have dirty pages in the kernel, which a cached block count of 0 would deny.
  if (Writes(flags) && inode.bytes == 0 && (c.options.kernel_times || inode.length > 0)) changed = true;
  // Pages that the kernel has are read without asking us, so opening only for reading counts as the access.
  // One that may also write is taken at its word when a read comes.
  c.ApplyDirty(&inode, dirty);
  if ((flags & (O_ACCMODE | O_NOATIME)) == O_RDONLY && c.Accessed(inode)) changed = true;
  opened.attributes_changed = changed;
  return opened;
}

Result<BufferList> Vfs::Read(InodeId id, HandleId handle, uint64_t offset, size_t n) {
  Core& c = *core_;
  c.Count(Call::kRead);
  if (VirtualFiles::IsVirtual(id)) {
    if (!c.virtuals.IsControl(id)) {
      const auto file = c.files.Find(handle);
      if (!file) return Fail(Code::kBadHandle);
      if (offset >= file->content.size) return BufferList();
      return BufferList{file->content.Sub(offset, std::min<size_t>(n, file->content.size - offset))};
    }
    ASSIGN_OR_RETURN(std::string part, c.control.Read(handle, n));
    return part.empty() ? BufferList() : BufferList{BufferSlice::CopyOf(part)};
  }
  if (c.meta.shared()) c.pages.Fetched(id, n);
  const auto file = c.files.Find(handle);
  for (int attempt = 1;; ++attempt) {
    const uint64_t cuts = c.CutsOf(id);
    const Core::Dirty dirty = c.DirtyOf(id);
    ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(id));
    if (inode.is_dir()) return Fail(Code::kIsDirectory);
    c.ApplyDirty(&inode, dirty);
    if (file && (file->flags & (O_ACCMODE | O_NOATIME)) == O_RDWR) c.Accessed(inode);  // see Open
    ASSIGN_OR_RETURN(BufferList data, c.data.Read(id, offset, n, inode.length, c.refs.StreamOf(id).get()));
    // Length and content are looked up one after the other: what was cut off in between looks like a hole.
    if (std::ranges::any_of(data, &BufferSlice::is_zero)) {
      ASSIGN_OR_RETURN(const meta::Inode now, c.meta.GetInode(id));
      const bool cut_here = c.CutsOf(id) != cuts;
      const bool perhaps_elsewhere = now.version != inode.version && data.back().is_zero();
      const bool cheap = cut_here && std::ranges::all_of(data, &BufferSlice::is_zero);
      if ((cut_here || perhaps_elsewhere) && attempt < (cheap ? kMostReadsOfHole : kMostReads)) continue;
    }
    c.bytes_read.fetch_add(TotalSize(data), std::memory_order_relaxed);
    return data;
  }
}

Status Vfs::Control(InodeId id, HandleId handle, std::string_view part) {
  return core_->virtuals.IsControl(id) ? core_->control.Write(handle, part) : Status(Code::kNotSupported);
}

Status Vfs::Core::Take(InodeId id, uint64_t at, BufferSlice bytes, bool timed, bool from_page_cache) {
  const size_t n = bytes.size;
  if (at > layout.max_file_size() || n > layout.max_file_size() - at) return Code::kFileTooBig;
  if (const bool tracks = meta.tracks_usage(); tracks && at + n > data.DirtyEnd(id)) {
    RETURN_IF_ERROR(meta.AnnounceLength(id, at + n, /*exactly=*/false));
  }
  if (timed) late.Wrote(id);
  // Each write has a time of its own: the kernel reads again what it has only where the time is another.
  const Timestamp now = timed ? written.Next(id, clock.Wall()) : Timestamp();
  const auto before = timed ? written.Note(id, now) : std::nullopt;
  Status s = from_page_cache ? data.WriteFromPageCache(id, at, std::move(bytes))
                             : data.Write(id, at, std::move(bytes));
  // If this is stored as well by now, the time has nothing to go with.
  if (s.ok() && timed && !written.Taken(id, now) && data.DirtyEnd(id) == 0 && written.Forget(id))
    RETURN_IF_ERROR(TouchWritten(id, false));
  if (!s.ok() && timed) written.Restore(id, before);
  if (!s.ok() && meta.tracks_usage()) (void)meta.AnnounceLength(id, data.DirtyEnd(id), /*exactly=*/true);
  return s;
}

Result<size_t> Vfs::Write(InodeId id, HandleId handle, uint64_t offset, BufferSlice data, WriteFlags flags) {
  Core& c = *core_;
  c.Count(Call::kWrite);
  if (c.virtuals.IsControl(id)) {
    RETURN_IF_ERROR(c.control.Write(handle, data.view()));
    return data.size;
  }
  RETURN_IF_ERROR(c.CheckWritable(id));
  const auto file = c.files.Find(handle);
  if (file && !Writes(file->flags) && !flags.from_page_cache) return Fail(Code::kBadHandle);
  RETURN_IF_ERROR(c.meta.CheckLocks(id));
  const size_t n = data.size;
  if (n == 0) return size_t{0};
  const bool touch = !flags.from_page_cache || !c.options.kernel_times || flags.kill_suid_gid;
  // Others see the time of a write with what was written, not before: they would keep the old bytes as new.
  const bool later = touch && c.meta.shared();
  // The kernel says so of each write by an ordinary user; few files have anything to lose.
  bool privileged = false;
  bool first = flags.from_page_cache && c.data.DirtyEnd(id) == 0;
  // Writeback cannot be interrupted, so it must not wait for a metaserver merely to refine `first`.
  if (flags.kill_suid_gid || (first && !c.meta.shared()) || !flags.from_page_cache) {
    ASSIGN_OR_RETURN(const meta::Inode inode, c.meta.GetInode(id));
    first = first && inode.bytes == 0;
    privileged = flags.kill_suid_gid && (inode.mode & (S_ISUID | S_ISGID)) != 0;
    // Capabilities go whoever writes, also the superuser, who keeps set-id bits.
    if (!privileged && (flags.kill_suid_gid || !flags.from_page_cache) && c.HasCapabilities(inode, handle)) {
      privileged = flags.kill_suid_gid;
      if (!privileged) {
        auto plain = c.meta.RemoveXattr(id, "security.capability");
        if (!plain && plain.error().code() != Code::kNoAttribute) return Fail(plain.error());
      }
    }
  }
  const bool count_is_stale = flags.from_page_cache && c.options.kernel_times &&
                              offset / kBlockCountStep != (offset + n) / kBlockCountStep;
  if (flags.changes_attributes != nullptr) *flags.changes_attributes = privileged || first || count_is_stale;
  const bool at_end = c.meta.shared() && offset >= c.pages.Length(id);
  if (flags.append && c.meta.shared()) {
    RETURN_IF_ERROR(c.AppendShared(id, file.get(), data, flags.sync));
    // With O_APPEND from fcntl(2) the kernel writes by its pages, and may hold their locks.
    if (file && flags.past_pages != nullptr)
      *flags.past_pages = (file->flags & O_APPEND) != 0 && c.pages.IsRead(id);
  } else if (flags.append) {
    BlockingLock appending(c.append_mu[id.value % c.append_mu.size()]);
    ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
    RETURN_IF_ERROR(c.Take(id, inode.length, std::move(data), later));
  } else {
    RETURN_IF_ERROR(c.appender.Store(id));
    RETURN_IF_ERROR(c.Take(id, offset, std::move(data), later, flags.from_page_cache));
  }
  if (c.meta.shared() && !flags.from_page_cache) c.pages.Wrote(id, {offset, offset + n}, at_end);
  if (touch && (!later || privileged)) RETURN_IF_ERROR(c.TouchWritten(id, flags.kill_suid_gid));
  if (privileged) {
    ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(id));
    ASSIGN_OR_RETURN(inode, c.DropForeignSetgid(flags.caller, std::move(inode)));
  }
  c.bytes_written.fetch_add(n, std::memory_order_relaxed);
  if (flags.sync) RETURN_IF_ERROR(Fsync(id, handle, true));
  return n;
}

bool Vfs::WritersMustWait() {
  return core_->data.IsOverdrawn();
}

Status Vfs::ThrottleWriter() {
  return core_->data.WaitUntilWithinLimit();
}

Status Vfs::Flush(InodeId inode, HandleId handle) {
  Core& c = *core_;
  if (c.meta.shared()) c.pages.Seen(inode, handle);
  if (c.options.read_only || VirtualFiles::IsVirtual(inode)) return Status();
  RETURN_IF_ERROR(c.appender.Store(inode));
  auto may_wait = [&] {
    if (c.options.kept_back == nullptr) return false;
    // It is stored before its lock goes, and who closes it must hear of a failure.
    if (c.meta.HoldsLock(inode,
                         [](const meta::FileLock& held) { return held.type == meta::LockType::kWrite; }))
      return false;
    // Its old content is gone: the new one must not be lost for long.
    if (const auto file = c.files.Find(handle); file && file->cut.exchange(false)) return false;
    const auto known = c.meta.GetInode(inode);
    return known && c.KeepBack(*known);
  };
  const bool store =
      !c.options.sync_close && c.options.store_close && c.data.DirtyEnd(inode) > 0 && !may_wait();
  if (c.options.sync_close || store) AboutToBlock();
  if (c.options.sync_close) return Fsync(inode, handle, false);
  if (store) RETURN_IF_ERROR(c.Store(inode));
  // The handle may be another process's, too, which is told as well.
  const auto file = c.files.Find(handle);
  return file ? file->refused.load() : Code::kOk;
}

// Small content goes first, and into the metadata, so that it need not wait for the store; several files at
// once. What fails stays dirty: nobody has it open who could be told.
Status Vfs::Store(std::vector<InodeId> inodes) {
  constexpr size_t kAtOnce = 8;
  std::ranges::partition(inodes, [&](InodeId id) { return core_->data.DirtyBytes(id) <= kStagedInlineMax; });
  std::atomic<size_t> next = 0;
  std::atomic<Code> failure = Code::kOk;
  auto work = [&] {
    for (size_t i = next++; i < inodes.size(); i = next++) {
      const Status s = failure == Code::kOk ? core_->Flush(inodes[i], true) : Status();
      if (!s.ok()) failure = s.code();
      core_->SetWaiting(inodes[i]);
    }
  };
  std::vector<std::thread> others;
  for (size_t i = 1; i < std::min(kAtOnce, inodes.size()); ++i) others.emplace_back(work);
  work();
  for (std::thread& other : others) other.join();
  return failure.load();
}

bool Vfs::Core::KeepBack(const meta::Inode& inode) {
  if (data.stats().dirty_bytes > kMostKeptBack || !options.kept_back->Keep(inode.id, inode.version))
    return false;
  data.FlushWithin(inode.id, kStoredWithin);
  return true;
}

Status Vfs::Fsync(InodeId inode, HandleId handle, bool) {
  Core& c = *core_;
  c.Count(Call::kFsync);
  if (c.options.read_only || VirtualFiles::IsVirtual(inode)) return Status();
  Status stored = c.Store(inode);
  const auto file = c.files.Find(handle);
  const Code refused = file ? file->refused.exchange(Code::kOk) : Code::kOk;
  if (refused != Code::kOk) file->gap = Code::kOk;
  if (stored.ok() && refused != Code::kOk) stored = {refused, "what was written before has been refused"};
  RETURN_IF_ERROR(stored);
  RETURN_IF_ERROR(c.SyncMeta(handle));
  // What was written to a file that is lost itself has been dropped like that of a deleted one.
  if (c.meta.Lost() == 0) return {};
  const auto there = c.meta.GetInode(inode);
  if (there || there.error().code() != Code::kNotFound) return {};
  return {Code::kIo, "the file is lost, see the log"};
}

bool Vfs::Release(InodeId inode, HandleId handle) {
  Core& c = *core_;
  auto file = c.files.Remove(handle);
  if (!file) return false;
  if (VirtualFiles::IsVirtual(inode)) c.control.Close(handle);
  if (c.meta.shared() && !VirtualFiles::IsVirtual(inode))
    c.ReleaseLocks(inode, [handle](const meta::FileLock& held) { return held.handle == handle; });
  const bool reclaim = c.refs.DropOpen(inode, Writes(file->flags));
  if (VirtualFiles::IsVirtual(inode)) return false;
  c.meta.NoteClosed(inode);
  if (reclaim) c.Reclaim(inode);
  if (c.meta.shared()) c.pages.Close(inode);
  if (reclaim || !c.options.kernel_times || !Writes(file->flags)) return false;
  const auto left = c.Attributes(inode);
  return left && left->bytes == 0;
}

Status Vfs::Fallocate(const Caller& caller, InodeId id, uint32_t mode, uint64_t offset, uint64_t len) {
  Core& c = *core_;
  c.Count(Call::kFallocate);
  RETURN_IF_ERROR(c.CheckWritable(id));
  if (len == 0) return Code::kInvalid;
  if (offset > c.layout.max_file_size() || len > c.layout.max_file_size() - offset) return Code::kFileTooBig;
  const bool keep_size = (mode & kFallocKeepSize) != 0;
  const bool zero = (mode & (kFallocPunchHole | kFallocZeroRange)) != 0;
  if ((mode & kFallocPunchHole) != 0 && !keep_size) return Code::kNotSupported;
  const bool kill = caller.uid != 0;
  // The length in the metadata must be the true one before dirty bytes are dropped, and before it is raised.
  RETURN_IF_ERROR(c.FlushFirst(id));
  if (!zero) {
    ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
    uint64_t grown = offset + len > inode.length ? offset + len - std::max(offset, inode.length) : 0;
    ASSIGN_OR_RETURN(const uint64_t free_bytes, c.FreeBytes());
    if (grown > free_bytes) return Code::kNoSpace;
    auto r = c.meta.Allocate(id, offset + len, !keep_size, kill);
    if (r && !keep_size) c.pages.Grown(id, offset + len);
    if (r && kill) r = c.DropForeignSetgid(caller, *std::move(r));
    return r ? Status() : r.error();
  }
  RETURN_IF_ERROR(c.data.Change(id, offset, len, [&]() -> Status {
    for (uint64_t at = offset; at < offset + len;) {
      uint64_t to = std::min(offset + len, (at / kChangeStep + 1) * kChangeStep);
      auto inode = c.meta.ZeroRange(id, at, to - at, kill);
      if (!inode) return inode.error();
      // Holes are passed over: a disk image that is discarded has thousands of steps.
      const auto next = c.data.SeekData(id, to, std::min(offset + len, inode->length));
      if (!next) return next.error().code() == Code::kNoSuchExtent ? Status() : next.error();
      at = std::max(to, *next / kChangeStep * kChangeStep);
    }
    return Status();
  }));
  auto r = keep_size ? c.meta.GetInode(id) : c.meta.Allocate(id, offset + len, true, kill);
  if (r && !keep_size) c.pages.Grown(id, offset + len);
  if (r && kill) r = c.DropForeignSetgid(caller, *std::move(r));
  return r ? Status() : r.error();
}

// Records cost a source that is not stored an object of its own, and a cluster a commit that nothing joins.
bool Vfs::Core::CopiesByWriting(const meta::Inode& source) const {
  if (!source.is_file() || source.length > kStagedInlineMax) return false;
  return data.IsDirty(source.id) || (meta.shared() && (!far_objects || source.length <= inline_max));
}

Result<size_t> Vfs::CopyFileRange(const Caller& caller, InodeId from, uint64_t from_offset, InodeId to,
                                  uint64_t to_offset, uint64_t len) {
  Core& c = *core_;
  c.Count(Call::kCopyFileRange);
  RETURN_IF_ERROR(c.CheckWritable(to));
  if (VirtualFiles::IsVirtual(from)) return Fail(Code::kNotSupported);
  len = std::min(len, kMaxCopy);
  if (to_offset > c.layout.max_file_size() || len > c.layout.max_file_size() - to_offset)
    return Fail(Code::kFileTooBig);
  ASSIGN_OR_RETURN(const meta::Inode seen, c.Attributes(from));
  if (from != to && c.CopiesByWriting(seen)) {
    ASSIGN_OR_RETURN(const BufferList read, c.data.Read(from, from_offset, len, seen.length, nullptr));
    const size_t n = TotalSize(read);
    BufferSlice bytes{Buffer::Make(n), 0, n};
    CopyOut(read, bytes.buffer->data());
    return Write(to, 0, to_offset, std::move(bytes), {.kill_suid_gid = caller.uid != 0, .caller = caller});
  }
  RETURN_IF_ERROR(c.Flush(from, false));
  RETURN_IF_ERROR(c.FlushFirst(to));
  ASSIGN_OR_RETURN(meta::Inode source, c.meta.GetInode(from));
  if (source.is_dir()) return Fail(Code::kIsDirectory);
  if (from_offset >= source.length) return size_t{0};
  len = std::min(len, source.length - from_offset);
  if (from == to && from_offset < to_offset + len && to_offset < from_offset + len)
    return Fail(Code::kInvalid);
  uint64_t copied = 0;
  Status status = c.data.Change(to, to_offset, len, [&]() -> Status {
    while (copied < len) {
      meta::CloneRequest request{.from = from,
                                 .from_offset = from_offset + copied,
                                 .to = to,
                                 .to_offset = to_offset + copied,
                                 .len = len - copied,
                                 .kill_suid_gid = caller.uid != 0};
      auto reply = c.meta.CloneRange(request);
      if (!reply) return reply.error();
      copied += reply->bytes;
      c.pages.Grown(to, to_offset + copied);
    }
    return Status();
  });
  if (copied > 0 && caller.uid != 0) {
    ASSIGN_OR_RETURN(meta::Inode target, c.meta.GetInode(to));
    ASSIGN_OR_RETURN(target, c.DropForeignSetgid(caller, std::move(target)));
  }
  // The source may have been shortened meanwhile: then what was copied counts.
  if (!status.ok() && copied == 0) return Fail(status);
  return static_cast<size_t>(copied);
}

Result<uint64_t> Vfs::Seek(InodeId id, uint64_t offset, bool data) {
  Core& c = *core_;
  c.Count(Call::kSeek);
  ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
  if (!inode.is_file()) return Fail(Code::kInvalid);
  if (offset >= inode.length) return Fail(Code::kNoSuchExtent);
  if (VirtualFiles::IsVirtual(id)) return data ? offset : inode.length;
  return data ? c.data.SeekData(id, offset, inode.length, kSeekUnitBytes)
              : c.data.SeekHole(id, offset, inode.length, kSeekUnitBytes);
}

bool Vfs::SyncsWrites(HandleId handle) {
  const auto file = core_->files.Find(handle);
  return file && (file->flags & O_DSYNC) != 0;
}

bool Vfs::HasWriters(InodeId inode) {
  return core_->refs.HasWriters(inode);
}

}  // namespace curvefs::vfs
