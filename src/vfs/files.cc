// VfsImpl: open files and file data.
#include <fcntl.h>

#include <algorithm>
#include <atomic>
#include <optional>

#include "base/blocking.h"
#include "meta/ops/protection.h"
#include "vfs/vfs_core.h"

namespace curvefs::vfs {
namespace {

// A long range is zeroed in steps of this size, to bound the size of each mutation.
constexpr uint64_t kChangeStep = kChunkSize;
// Limits on attempts to read a range with a hole while the file keeps changing. Rereading a pure hole is
// cheap, because it needs no object.
constexpr int kMaxReadAttempts = 8, kMaxHoleReadAttempts = 100;
constexpr uint64_t kMaxCopy = uint64_t{1} << 30;  // Bytes per CopyFileRange call.
// With more dirty bytes than this, no data is deferred, which bounds what a recall has to wait for.
constexpr uint64_t kMaxDeferredBytes = 32 << 20;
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

Result<Vfs::Created> VfsImpl::Create(const Caller& caller, InodeId parent, std::string_view name,
                                     uint32_t mode, int flags) {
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

Result<Vfs::Created> VfsImpl::TmpFile(const Caller& caller, InodeId parent, uint32_t mode, int flags) {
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
  CURVEFS_CHECK(!c.refs.MarkOrphan(entry.inode.id));  // The new handle holds a reference.
  return Created{std::move(entry), opened};
}

Result<Opened> VfsImpl::Open(const Caller& caller, InodeId id, int flags, bool kill_suid_gid) {
  Core& c = *core_;
  c.Count(Call::kOpen);
  if (c.virtuals.IsControl(id)) {
    std::optional<ControlUser> user;
    if (caller.uid != 0 && caller.uid != c.options.control_uid) user = {caller.uid, GroupsOf(caller)};
    if (user && id != VirtualFiles::IdOf(VirtualFile::kUserControl)) return Fail(Code::kAccessDenied);
    if ((flags & O_ACCMODE) == O_WRONLY)
      return Fail(Code::kInvalid, ".control cannot be opened write-only; open it for reading and writing");
    ASSIGN_OR_RETURN(Opened opened, c.MakeOpened(id, flags));
    if (Status s = c.control.Open(opened.handle, user); !s.ok()) {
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
  if ((c.options.read_only || IsSnapshotInode(id)) && (Writes(flags) || (flags & O_TRUNC) != 0))
    return Fail(Code::kReadOnly);
  RETURN_IF_ERROR(c.AwaitDiscard(id));
  // Commit deferred timestamps first, so that they cannot overwrite the access time of this open.
  if (c.dirty_attrs.Get(id)) c.FlushAttributes(id);
  const Core::Dirty dirty = c.DirtyOf(id);
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.OpenInode(id));
  bool changed = false;
  auto prepare = [&]() -> Result<Opened> {
    if (inode.is_dir() && Writes(flags)) return Fail(Code::kIsDirectory);
    if (Writes(flags))
      RETURN_IF_ERROR((flags & O_APPEND) != 0 ? meta::CheckNotImmutable(inode)
                                              : meta::CheckUnprotected(inode));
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
    if (changed) c.files.Find(made.handle)->truncated = true;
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
  // The kernel serves cached pages without a request, so a read-only open counts as the access. A read-write
  // handle updates the access time when a read arrives.
  c.ApplyDirty(&inode, dirty);
  if ((flags & (O_ACCMODE | O_NOATIME)) == O_RDONLY && c.UpdateAtime(inode)) changed = true;
  opened.attributes_changed = changed;
  return opened;
}

Result<BufferList> VfsImpl::Read(InodeId id, HandleId handle, uint64_t offset, size_t n) {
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
  if (c.meta.shared()) c.pages.NoteRead(id, n);
  const auto file = c.files.Find(handle);
  RETURN_IF_ERROR(c.AwaitDiscard(id));
  for (int attempt = 1;; ++attempt) {
    const uint64_t truncations = c.TruncationsOf(id);
    const Core::Dirty dirty = c.DirtyOf(id);
    ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(id));
    if (inode.is_dir()) return Fail(Code::kIsDirectory);
    c.ApplyDirty(&inode, dirty);
    if (file && (file->flags & (O_ACCMODE | O_NOATIME)) == O_RDWR) c.UpdateAtime(inode);  // See Open().
    ASSIGN_OR_RETURN(BufferList data, c.data.Read(id, offset, n, inode.length, c.refs.StreamOf(id).get()));
    // The length and the data are read separately, so a truncation in between looks like a hole.
    if (std::ranges::any_of(data, &BufferSlice::is_zero)) {
      ASSIGN_OR_RETURN(const meta::Inode now, c.meta.GetInode(id));
      const bool truncated_here = c.TruncationsOf(id) != truncations;
      const bool maybe_truncated_remotely = now.version != inode.version && data.back().is_zero();
      const bool cheap = truncated_here && std::ranges::all_of(data, &BufferSlice::is_zero);
      if ((truncated_here || maybe_truncated_remotely) &&
          attempt < (cheap ? kMaxHoleReadAttempts : kMaxReadAttempts))
        continue;
    }
    c.bytes_read.fetch_add(TotalSize(data), std::memory_order_relaxed);
    return data;
  }
}

Status VfsImpl::Control(InodeId id, HandleId handle, std::string_view part) {
  return core_->virtuals.IsControl(id) ? core_->control.Write(handle, part) : Status(Code::kNotSupported);
}

Status VfsImpl::Core::BufferWrite(InodeId id, uint64_t at, BufferSlice bytes, bool timed,
                                  bool from_page_cache) {
  const size_t n = bytes.size;
  if (at > layout.max_file_size() || n > layout.max_file_size() - at) return Code::kFileTooBig;
  if (const bool tracks = meta.tracks_usage(); tracks && at + n > data.DirtyEnd(id)) {
    RETURN_IF_ERROR(meta.AnnounceLength(id, at + n, /*exactly=*/false));
  }
  if (timed) dirty_attrs.NoteWrite(id);
  // Give each write a distinct mtime, because the kernel drops cached pages only when the mtime changes.
  const Timestamp now = timed ? written.Next(id, clock.Wall()) : Timestamp();
  const auto before = timed ? written.Record(id, now) : std::nullopt;
  Status s = from_page_cache ? data.WriteFromPageCache(id, at, std::move(bytes))
                             : data.Write(id, at, std::move(bytes));
  // If a concurrent flush has already stored this write, no later commit would carry its mtime.
  if (s.ok() && timed && !written.Publish(id, now) && data.DirtyEnd(id) == 0 && written.Forget(id))
    RETURN_IF_ERROR(TouchWritten(id, false));
  if (!s.ok() && timed) written.Restore(id, before);
  if (!s.ok() && meta.tracks_usage()) (void)meta.AnnounceLength(id, data.DirtyEnd(id), /*exactly=*/true);
  return s;
}

Result<size_t> VfsImpl::Write(InodeId id, HandleId handle, uint64_t offset, BufferSlice data,
                              WriteFlags flags) {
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
  // Other mounts must not see the new mtime before the data, or they would cache the old data as current.
  const bool later = touch && c.meta.shared();
  // The kernel sets kill_suid_gid on every write by an unprivileged user, but few files have bits to clear.
  bool privileged = false;
  bool first = flags.from_page_cache && c.data.DirtyEnd(id) == 0;
  // Writeback cannot be interrupted, so it must not wait for a metaserver merely to refine `first`.
  // If the file has become immutable, the metaserver refuses the data later.
  if (flags.kill_suid_gid || !c.meta.shared() || !flags.from_page_cache || (file && file->append_only)) {
    ASSIGN_OR_RETURN(const meta::Inode inode, c.meta.GetInode(id));
    if (const Status s = c.CheckWriteProtection(inode, file.get(), flags); !s.ok()) {
      if (flags.from_page_cache) c.files.SetWriteError(id, s.code());
      return Fail(s);
    }
    first = first && inode.bytes == 0;
    privileged = flags.kill_suid_gid && (inode.mode & (S_ISUID | S_ISGID)) != 0;
    // Any write removes file capabilities, even one by the superuser, who preserves set-id bits.
    if (!privileged && (flags.kill_suid_gid || !flags.from_page_cache) && c.HasCapabilities(inode, handle)) {
      privileged = flags.kill_suid_gid;
      if (!privileged) {
        auto plain = c.meta.Execute(meta::RemoveXattrOp{id, "security.capability"});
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
    // If O_APPEND was set with fcntl(2), the write came through the page cache, and its pages may be locked.
    if (file && flags.bypassed_pages != nullptr)
      *flags.bypassed_pages = (file->flags & O_APPEND) != 0 && c.pages.WasRead(id);
  } else if (flags.append) {
    BlockingLock appending(c.append_mu[id.value % c.append_mu.size()]);
    ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
    RETURN_IF_ERROR(c.BufferWrite(id, inode.length, std::move(data), later));
  } else {
    RETURN_IF_ERROR(c.appender.Store(id));
    const Status buffered = c.BufferWrite(id, offset, std::move(data), later, flags.from_page_cache);
    // The kernel reports a failed writeback only once, to whichever process closes the file first.
    if (!buffered.ok() && flags.from_page_cache) c.files.SetWriteError(id, buffered.code());
    RETURN_IF_ERROR(buffered);
  }
  if (c.meta.shared() && !flags.from_page_cache) c.pages.NoteWrite(id, {offset, offset + n}, at_end);
  if (touch && (!later || privileged)) RETURN_IF_ERROR(c.TouchWritten(id, flags.kill_suid_gid));
  if (privileged) {
    ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(id));
    ASSIGN_OR_RETURN(inode, c.DropForeignSetgid(flags.caller, std::move(inode)));
  }
  c.bytes_written.fetch_add(n, std::memory_order_relaxed);
  if (flags.sync) RETURN_IF_ERROR(Fsync(id, handle, true));
  return n;
}

bool VfsImpl::WritersMustWait() {
  return core_->data.IsOverdrawn();
}

Status VfsImpl::ThrottleWriter() {
  return core_->data.WaitUntilWithinLimit();
}

Status VfsImpl::Flush(InodeId inode, HandleId handle) {
  Core& c = *core_;
  if (c.meta.shared()) c.pages.ConfirmOpen(inode, handle);
  if (c.options.read_only || VirtualFiles::IsVirtual(inode)) return Status();
  RETURN_IF_ERROR(c.appender.Store(inode));
  auto may_wait = [&] {
    // A reader has nothing to store, and must not fail because the writer's data is waiting for the store.
    if (const auto file = c.files.Find(handle); file && !Writes(file->flags) && c.meta.IsDataDeferred(inode))
      return true;
    // The data must be stored before the lock is released, and close(2) must report a failure.
    if (c.meta.HoldsLock(inode,
                         [](const meta::FileLock& held) { return held.type == meta::LockType::kWrite; }))
      return false;
    // O_TRUNC has already destroyed the old data, so the new data must not stay volatile.
    if (const auto file = c.files.Find(handle); file && file->truncated.exchange(false)) return false;
    return c.TryDefer(inode);
  };
  const bool store =
      !c.options.sync_close && c.options.store_close && c.data.DirtyEnd(inode) > 0 && !may_wait();
  if (c.options.sync_close || store) AboutToBlock();
  if (c.options.sync_close) return Fsync(inode, handle, false);
  if (store) RETURN_IF_ERROR(c.Store(inode));
  // Do not clear the error: other processes may share the handle.
  const auto file = c.files.Find(handle);
  return file ? file->write_error.load() : Code::kOk;
}

bool VfsImpl::Core::HasSpaceToDefer() const {
  const data::DataStats stats = data.stats();
  return stats.dirty_bytes + stats.flushing_bytes <= kMaxDeferredBytes && !data.LacksReservedSpace();
}

bool VfsImpl::Core::TryDefer(InodeId id) {
  return meta.IsDelegated(id) && HasSpaceToDefer() &&
         data.RunBetweenFlushes(id, [&] { return meta.DeferData(id, std::nullopt); });
}

std::vector<InodeId> VfsImpl::Core::StoreDeferred(std::span<const InodeId> ids, bool urgent) {
  std::vector<InodeId> failed = data.FlushFiles(ids, urgent);
  for (const InodeId id : ids) {
    if (std::ranges::find(failed, id) == failed.end()) CommitDeferredAttributes(id);
  }
  return failed;
}

Status VfsImpl::Fsync(InodeId inode, HandleId handle, bool) {
  Core& c = *core_;
  c.Count(Call::kFsync);
  if (c.options.read_only || VirtualFiles::IsVirtual(inode)) return Status();
  Status stored = c.Store(inode);
  const auto file = c.files.Find(handle);
  const Code write_error = file ? file->write_error.exchange(Code::kOk) : Code::kOk;
  if (write_error != Code::kOk) file->append_error = Code::kOk;
  if (stored.ok() && write_error != Code::kOk)
    stored = {write_error, "earlier writes to this file could not be stored and were discarded"};
  RETURN_IF_ERROR(stored);
  RETURN_IF_ERROR(c.SyncMeta(handle));
  // If the file's creation was lost, its data was silently dropped, like that of a deleted file.
  if (c.meta.LostWriteCount() == 0) return {};
  const auto there = c.meta.GetInode(inode);
  if (there || there.error().code() != Code::kNotFound) return {};
  return {Code::kIo, "the file was lost before its creation was committed; see the mount's log"};
}

bool VfsImpl::Release(InodeId inode, HandleId handle) {
  Core& c = *core_;
  auto file = c.files.Remove(handle);
  if (!file) return false;
  if (VirtualFiles::IsVirtual(inode)) c.control.Close(handle);
  if (c.meta.shared() && !VirtualFiles::IsVirtual(inode))
    c.ReleaseLocks(inode, [handle](const meta::FileLock& held) { return held.handle == handle; });
  const bool purge = c.refs.DropOpen(inode, Writes(file->flags));
  if (VirtualFiles::IsVirtual(inode)) return false;
  c.meta.NoteClosed(inode);
  if (purge) c.PurgeOrphan(inode);
  if (c.meta.shared()) c.pages.Close(inode);
  if (purge || !c.options.kernel_times || !Writes(file->flags)) return false;
  const auto left = c.Attributes(inode);
  return left && left->bytes == 0;
}

Status VfsImpl::Fallocate(const Caller& caller, InodeId id, uint32_t mode, uint64_t offset, uint64_t len) {
  Core& c = *core_;
  c.Count(Call::kFallocate);
  RETURN_IF_ERROR(c.CheckWritable(id));
  if (len == 0) return Code::kInvalid;
  if (offset > c.layout.max_file_size() || len > c.layout.max_file_size() - offset) return Code::kFileTooBig;
  const bool keep_size = (mode & kFallocKeepSize) != 0;
  const bool zero = (mode & (kFallocPunchHole | kFallocZeroRange)) != 0;
  if ((mode & kFallocPunchHole) != 0 && !keep_size) return Code::kNotSupported;
  const bool kill = caller.uid != 0;
  // The committed length must be current before dirty bytes are dropped or the file is extended.
  RETURN_IF_ERROR(c.FlushFirst(id));
  if (!zero) {
    ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
    uint64_t grown = offset + len > inode.length ? offset + len - std::max(offset, inode.length) : 0;
    ASSIGN_OR_RETURN(const uint64_t free_bytes, c.FreeBytes());
    if (grown > free_bytes) return Code::kNoSpace;
    auto r = c.meta.Execute(meta::AllocateOp{id, offset + len, !keep_size, kill});
    if (r && !keep_size) c.pages.NoteGrowth(id, offset + len);
    if (r && kill) r = c.DropForeignSetgid(caller, *std::move(r));
    return r ? Status() : r.error();
  }
  RETURN_IF_ERROR(c.data.MutateRange(id, offset, len, [&]() -> Status {
    for (uint64_t at = offset; at < offset + len;) {
      uint64_t to = std::min(offset + len, (at / kChangeStep + 1) * kChangeStep);
      auto inode = c.meta.Execute(meta::ZeroRangeOp{id, at, to - at, kill});
      if (!inode) return inode.error();
      // Skip holes. Discarding a sparse disk image would otherwise take thousands of steps.
      const auto next = c.data.SeekData(id, to, std::min(offset + len, inode->length));
      if (!next) return next.error().code() == Code::kNoSuchExtent ? Status() : next.error();
      at = std::max(to, *next / kChangeStep * kChangeStep);
    }
    return Status();
  }));
  auto r = keep_size ? c.meta.GetInode(id) : c.meta.Execute(meta::AllocateOp{id, offset + len, true, kill});
  if (r && !keep_size) c.pages.NoteGrowth(id, offset + len);
  if (r && kill) r = c.DropForeignSetgid(caller, *std::move(r));
  return r ? Status() : r.error();
}

// Cloning would force a dirty source into an object of its own. In a cluster it also costs a commit that
// cannot be batched.
bool VfsImpl::Core::CopiesByWriting(const meta::Inode& source) const {
  if (!source.is_file() || source.length > kStagedInlineMax) return false;
  return data.IsDirty(source.id) || (meta.shared() && (!high_latency_store || source.length <= inline_max));
}

Result<size_t> VfsImpl::CopyFileRange(const Caller& caller, InodeId from, uint64_t from_offset, InodeId to,
                                      uint64_t to_offset, uint64_t len) {
  Core& c = *core_;
  c.Count(Call::kCopyFileRange);
  RETURN_IF_ERROR(c.CheckWritable(to));
  if (VirtualFiles::IsVirtual(from)) return Fail(Code::kNotSupported);
  len = std::min(len, kMaxCopy);
  if (to_offset > c.layout.max_file_size() || len > c.layout.max_file_size() - to_offset)
    return Fail(Code::kFileTooBig);
  ASSIGN_OR_RETURN(const meta::Inode seen, c.Attributes(from));
  ASSIGN_OR_RETURN(const meta::Inode destination, c.meta.GetInode(to));
  RETURN_IF_ERROR(meta::CheckUnprotected(destination));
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
  Status status = c.data.MutateRange(to, to_offset, len, [&]() -> Status {
    while (copied < len) {
      meta::CloneRangeOp request{.from = from,
                                 .from_offset = from_offset + copied,
                                 .to = to,
                                 .to_offset = to_offset + copied,
                                 .len = len - copied,
                                 .kill_suid_gid = caller.uid != 0};
      auto reply = c.meta.Execute(request);
      if (!reply) return reply.error();
      copied += reply->bytes;
      c.pages.NoteGrowth(to, to_offset + copied);
    }
    return Status();
  });
  if (copied > 0 && caller.uid != 0) {
    ASSIGN_OR_RETURN(meta::Inode target, c.meta.GetInode(to));
    ASSIGN_OR_RETURN(target, c.DropForeignSetgid(caller, std::move(target)));
  }
  // If the source was truncated during the copy, report a short copy.
  if (!status.ok() && copied == 0) return Fail(status);
  return static_cast<size_t>(copied);
}

Result<uint64_t> VfsImpl::Seek(InodeId id, uint64_t offset, bool data) {
  Core& c = *core_;
  c.Count(Call::kSeek);
  ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
  if (!inode.is_file()) return Fail(Code::kInvalid);
  if (offset >= inode.length) return Fail(Code::kNoSuchExtent);
  if (VirtualFiles::IsVirtual(id)) return data ? offset : inode.length;
  return data ? c.data.SeekData(id, offset, inode.length, kSeekUnitBytes)
              : c.data.SeekHole(id, offset, inode.length, kSeekUnitBytes);
}

bool VfsImpl::SyncsWrites(HandleId handle) {
  const auto file = core_->files.Find(handle);
  return file && (file->flags & O_DSYNC) != 0;
}

bool VfsImpl::IsWriteOnly(HandleId handle) {
  const auto file = core_->files.Find(handle);
  return file && (file->flags & O_ACCMODE) == O_WRONLY;
}

bool VfsImpl::HasWriters(InodeId inode) {
  return core_->refs.HasWriters(inode);
}

}  // namespace curvefs::vfs
