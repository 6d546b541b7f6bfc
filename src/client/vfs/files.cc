// VfsImpl: open files and file data.
#include <fcntl.h>

#include <algorithm>
#include <atomic>
#include <functional>
#include <optional>

#include "client/vfs/vfs_core.h"
#include "common/base/blocking.h"
#include "meta/model/ops/protection.h"

namespace curvefs::vfs {
namespace {

// A long range is zeroed in steps of this size, to bound the size of each mutation.
constexpr uint64_t kChangeStep = kChunkSize;
// Limits on attempts to read a range with a hole while the file keeps changing. Rereading a pure hole is
// cheap, because it needs no object.
constexpr int kMaxReadAttempts = 8, kMaxHoleReadAttempts = 100;
constexpr uint64_t kMaxCopy = uint64_t{1} << 30;  // Bytes per CopyFileRange call.
// With its writeback cache the kernel refreshes the block count only at close. We invalidate it whenever
// writeback passes a multiple of this many bytes.
constexpr uint64_t kBlockCountStep = 64 << 10;
// SEEK_DATA and SEEK_HOLE report whole blocks, as ext4 does. Sparse tar formats cannot represent extents
// that are not multiples of 512 bytes.
constexpr uint64_t kSeekUnitBytes = 4096;

bool Writes(int flags) {
  return (flags & O_ACCMODE) != O_RDONLY;
}

// Returns kNotPermitted if the flags of `inode` forbid a write through `handle`, which may be null.
Status CheckWriteProtection(Node& node, const meta::Inode& inode, const Handle* handle,
                            const Vfs::WriteFlags& flags) {
  RETURN_IF_ERROR(meta::CheckNotImmutable(inode));
  // As on local file systems, the append-only flag does not affect handles that were open before it was set.
  if ((inode.flags & meta::kAppendOnly) == 0 || handle == nullptr || !handle->append_only || flags.at_end)
    return {};
  // The kernel writes pages back through any handle of the file.
  return flags.from_page_cache && node.HasUnrestrictedWriter() ? Code::kOk : Code::kNotPermitted;
}

bool Overlap(uint64_t a, uint64_t b, uint64_t len) {
  return a < b + len && b < a + len;
}

// Call after a read, so that the data cannot be newer than the version.
Status CheckNotOverwritten(client::MetaClient& meta, Node& node, HandleId handle) {
  ASSIGN_OR_RETURN(const meta::Inode now, meta.GetInode(node.id));
  if (!node.IsProgramOverwritten(now.version) && !node.FindHandle(handle).value_or(Handle()).detached)
    return {};
  return {Code::kIo,
          "another mount has overwritten the file while it was running as a program; open it again"};
}

}  // namespace

Result<Vfs::Created> VfsImpl::Create(const Caller& caller, InodeId parent, std::string_view name,
                                     uint32_t mode, int flags) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kCreate);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  RETURN_IF_ERROR(c.lost_names.Resolve(parent));
  ASSIGN_OR_RETURN(meta::Inode inode,
                   c.meta.CreateOpen(NewInode(caller, parent, name, S_IFREG | (mode & 07777))));
  const Opened opened = c.OpenFile(*c.NoteCreated(caller, inode, parent, name, flags), inode, flags);
  return Created{c.MakeEntry(std::move(inode), false), opened};
}

Result<Vfs::Created> VfsImpl::TmpFile(const Caller& caller, InodeId parent, uint32_t mode, int flags) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kCreate);
  RETURN_IF_ERROR(c.CheckWritable(parent));
  ASSIGN_OR_RETURN(meta::Inode inode,
                   c.meta.CreateOpen(NewInode(caller, parent, /*name=*/{}, S_IFREG | (mode & 07777))));
  const Opened opened = c.OpenFile(*c.nodes.Activate(inode.id), inode, flags);
  Entry entry = c.MakeEntry(std::move(inode), false);
  CURVEFS_CHECK(!c.nodes.SetOrphan(entry.inode.id, true));  // The new handle holds a reference.
  return Created{std::move(entry), opened};
}

Result<Opened> VfsImpl::Open(const Caller& caller, InodeId id, int flags, bool kill_suid_gid) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kOpen);
  const NodeRef node = c.nodes.Activate(id);
  if (c.virtuals.IsControl(id)) {
    std::optional<ControlUser> user;
    if (caller.uid != 0 && caller.uid != c.options.control_uid) user = {caller.uid, GroupsOf(caller)};
    if (user && id != VirtualFiles::IdOf(VirtualFile::kUserControl)) return Fail(Code::kAccessDenied);
    if ((flags & O_ACCMODE) == O_WRONLY)
      return Fail(Code::kInvalid,
                  ".curvefs.control cannot be opened write-only; open it for reading and writing");
    Opened opened = c.AddHandle(*node, {.flags = flags});
    if (Status s = c.control.Open(opened.handle, user, (flags & O_ACCMODE) == O_RDWR); !s.ok()) {
      Release(id, opened.handle);
      return Fail(s);
    }
    return Opened{.handle = opened.handle, .keep_cache = false, .direct = true};
  }
  if (VirtualFiles::IsVirtual(id)) {
    if (Writes(flags) || (flags & O_TRUNC) != 0) return Fail(Code::kAccessDenied);
    if (auto inode = c.virtuals.Get(id); !inode) return Fail(inode.error());
    const bool stats = id == VirtualFiles::IdOf(VirtualFile::kStats);
    Opened opened = c.AddHandle(
        *node, {.flags = flags,
                .content = BufferSlice::CopyOf(stats ? c.admin.StatsText() : c.options.config_text)});
    return Opened{.handle = opened.handle, .keep_cache = false, .direct = true};
  }
  if ((c.options.read_only || IsSnapshotInode(id)) && (Writes(flags) || (flags & O_TRUNC) != 0))
    return Fail(Code::kReadOnly);
  // Commit deferred timestamps first, so that they cannot overwrite the access time of this open.
  if (node->GetUncommitted().attributes) c.FlushAttributes(*node);
  ASSIGN_OR_RETURN(meta::Inode inode, c.View(*node, [&] { return c.meta.OpenInode(id); }));
  const bool truncates = (flags & O_TRUNC) != 0 && inode.is_file();
  const auto prepare = [&]() -> Status {
    if (inode.is_dir() && Writes(flags)) return Code::kIsDirectory;
    if (node->IsProgramOverwritten(inode.version))
      return Code::kStale;  // The kernel looks the name up again.
    if (Writes(flags)) RETURN_IF_ERROR(c.import_claims.Claim(&inode));
    if (Writes(flags))
      RETURN_IF_ERROR((flags & O_APPEND) != 0 ? meta::CheckNotImmutable(inode)
                                              : meta::CheckUnprotected(inode));
    if (inode.is_file()) RETURN_IF_ERROR(c.lost_names.Resolve(inode));
    if (!truncates) return {};
    ASSIGN_OR_RETURN(
        inode,
        c.Truncate(*node, {.inode = id, .size = 0, .mtime = c.clock.Wall(), .kill_suid_gid = kill_suid_gid}));
    if (kill_suid_gid) {
      ASSIGN_OR_RETURN(inode, c.DropForeignSetgid(caller, std::move(inode)));
    }
    return {};
  };
  if (const Status prepared = prepare(); !prepared.ok()) {
    c.meta.NoteClosed(id);
    return Fail(prepared);
  }
  Opened opened = c.OpenFile(*node, inode, flags);
  if (truncates) node->WithHandle(opened.handle, [](Handle& handle) { handle.truncated = true; });
  // No notice reports a change between the reading of `inode` and the start of the watch.
  if (c.meta.shared() && inode.is_file() && c.kernel_cache.attached() && (flags & O_ACCMODE) != O_WRONLY &&
      !node->runs_program()) {
    c.meta.ConfirmWatch(id);
    if (const auto now = c.meta.GetInode(id); now && now->version > inode.version) opened.has_grown = true;
  }
  // From now on the file can have dirty pages in the kernel, which a cached block count of 0 would deny.
  opened.attributes_changed =
      truncates || (Writes(flags) && inode.bytes == 0 && (c.options.kernel_times || inode.length > 0));
  // The kernel serves cached pages without a request, so a read-only open counts as the access. A read-write
  // handle updates the access time when a read arrives.
  if ((flags & (O_ACCMODE | O_NOATIME)) == O_RDONLY && c.UpdateAtime(inode)) opened.attributes_changed = true;
  return opened;
}

Result<BufferList> VfsImpl::Read(InodeId id, HandleId handle, uint64_t offset, size_t n, bool fills_pages) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kRead);
  const NodeRef node = c.nodes.Activate(id);
  const std::optional<Handle> file = node->FindHandle(handle);
  if (VirtualFiles::IsVirtual(id)) {
    if (!c.virtuals.IsControl(id)) {
      if (!file) return Fail(Code::kBadHandle);
      if (offset >= file->content.size) return BufferList();
      return BufferList{file->content.Sub(offset, std::min<size_t>(n, file->content.size - offset))};
    }
    ASSIGN_OR_RETURN(std::string part, c.control.Read(handle, n));
    return part.empty() ? BufferList() : BufferList{BufferSlice::CopyOf(part)};
  }
  KernelPages::ShortRead short_read{.range = {offset, offset + n}, .thread = client::CallerThread()};
  if (c.meta.shared()) {
    node->WithPages([&](KernelPages& pages) {
      pages.NoteRead(n, fills_pages);
      if (fills_pages) pages.NoteFilled(short_read.range, short_read.thread, c.clock.Steady());
      pages.BeginShortRead(&short_read);
    });
  }
  const std::shared_ptr<data::PageOrigins> origins = node->origins();
  if (fills_pages && origins) node->arriving_write.AwaitOutside(short_read.range);
  for (int attempt = 1;; ++attempt) {
    const uint64_t truncations = node->truncations, writebacks = origins ? origins->writebacks() : 0;
    ASSIGN_OR_RETURN(const meta::Inode inode, c.Attributes(*node));
    if (inode.is_dir()) return Fail(Code::kIsDirectory);
    if (file && (file->flags & (O_ACCMODE | O_NOATIME)) == O_RDWR) c.UpdateAtime(inode);  // See Open().
    if (offset == 0 && c.high_latency_store) c.scans.NoteRead(inode);
    // Until they are merged, mapped pages in the write buffer hide the changes of other mounts.
    const bool merges = origins && origins->unshared_version() != inode.version;
    if (merges && origins->HasMappedPages())
      RETURN_IF_ERROR(c.Flush(*node, /*durable_soon=*/true, /*for_writer=*/false));
    ASSIGN_OR_RETURN(BufferList data,
                     c.data.Read(id, offset, n, inode.length, file ? &node->stream : nullptr));
    if (merges && !fills_pages && origins->writebacks() != writebacks && attempt < kMaxReadAttempts) continue;
    // The length and the data are read separately, so a truncation in between looks like a hole.
    if (std::ranges::any_of(data, &BufferSlice::is_zero)) {
      ASSIGN_OR_RETURN(const meta::Inode now, c.Attributes(*node));
      const bool truncated_here = node->truncations != truncations;
      const bool maybe_truncated_remotely =
          (now.version != inode.version || now.length < inode.length) && data.back().is_zero();
      const bool cheap = truncated_here && std::ranges::all_of(data, &BufferSlice::is_zero);
      if ((truncated_here || maybe_truncated_remotely) &&
          attempt < (cheap ? kMaxHoleReadAttempts : kMaxReadAttempts))
        continue;
    }
    if (node->runs_program()) RETURN_IF_ERROR(CheckNotOverwritten(c.meta, *node, handle));
    short_read.end = offset + TotalSize(data);
    if (fills_pages && c.meta.shared() && short_read.end < offset + n &&
        node->WithPages([&](KernelPages& pages) { return pages.RacesWithTruncation(short_read); }) &&
        !c.kernel_cache.AwaitTruncation(*node, UINT64_MAX))
      return Fail(Code::kWouldBlock);
    short_read.version = inode.version;
    if (fills_pages && c.meta.shared() && short_read.end < offset + n &&
        !node->WithPages(
            [&](KernelPages& pages) { return pages.AdmitShortRead(short_read, c.clock.Steady()); }))
      return Fail(Code::kWouldBlock);
    if (fills_pages && origins) origins->NoteRead(short_read.range, data);
    c.bytes_read.fetch_add(TotalSize(data), std::memory_order_relaxed);
    return data;
  }
}

Status VfsImpl::Control(InodeId id, HandleId handle, std::string_view part) {
  return core_->virtuals.IsControl(id) ? core_->control.Write(handle, part) : Status(Code::kNotSupported);
}

Status VfsCore::BeginDataChange(Node& node, HandleId handle) {
  // A mount that was frozen notices that it is fenced when it next relies on a delegation.
  if (meta.shared()) (void)meta.GetInode(node.id);
  nodes.CollectRefusal(node);
  const Result<uint64_t> begun = node.BeginWrite(handle);
  return StatusOnly(begun);
}

Status VfsCore::BufferWrite(Node& node, uint64_t at, BufferSlice bytes, data::WriteOptions write) {
  const size_t n = bytes.size;
  if (at > layout.max_file_size() || n > layout.max_file_size() - at) return Code::kFileTooBig;
  RETURN_IF_ERROR(quotas.Charge(node, at + n, write.from_page_cache));
  write.version = node.version;
  write.previous_mtime = node.data_mtime;
  const Status s = data.Write(node.id, at, std::move(bytes), write);
  if (s.ok()) node.failure_reported = false;
  if (!s.ok() && meta.quotas().tracks_usage())
    (void)meta.quotas().AnnounceLength(node.id, node.GetUncommitted().end, /*exactly=*/true);
  return s;
}

Result<size_t> VfsImpl::Write(InodeId id, HandleId handle, uint64_t offset, BufferSlice data,
                              WriteFlags flags) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kWrite);
  if (c.virtuals.IsControl(id)) {
    RETURN_IF_ERROR(c.control.Write(handle, data.view()));
    return data.size;
  }
  RETURN_IF_ERROR(c.CheckWritable(id));
  const NodeRef node = c.nodes.Activate(id);
  const size_t n = data.size;
  std::optional<ArrivingWrite::Scope> arriving;
  if (c.meta.shared() && !flags.from_page_cache && !flags.append)
    arriving.emplace(node->arriving_write, data::Range{offset, offset + n});
  Status written = CheckHandle(id, handle);
  const auto is_write_lock = [](const meta::FileLock& held) {
    return held.type == meta::LockType::kWrite && held.kind != meta::LockKind::kAppend;
  };
  if (flags.from_page_cache && c.meta.shared() && c.revoked_handles.MayBeMappedWritable(id) &&
      !c.meta.HoldsLock(id, is_write_lock))
    written = {Code::kIo,
               "the pages may be from a mapping that lost its lock in a restart of the mount process"};
  if (written.ok() && n > 0) written = c.Write(*node, handle, offset, std::move(data), flags);
  arriving.reset();
  // The kernel drops the pages, and reports that only once, to whichever process closes the file first.
  if (!written.ok() && flags.from_page_cache) {
    c.nodes.RecordLoss(*node, {Loss::Kind::kWrite, "the kernel's writeback failed",
                               written.code() == Code::kFenced ? Code::kIo : written.code()});
    // That close(2) or fsync(2) sends no request. A mapping can outlast all descriptors, so none may follow.
    if (!c.meta.shared() && !node->MayBeMappedWritable()) node->MarkReported();
  }
  RETURN_IF_ERROR(written);
  c.bytes_written.fetch_add(n, std::memory_order_relaxed);
  if (flags.sync && n > 0) RETURN_IF_ERROR(Fsync(id, handle, true));
  return n;
}

// read(2) asks for the attributes first, which drops such pages. sendfile(2) and mappings do not.
static bool MayLackWrite(Node& node, data::Range write, SteadyTime now) {
  bool warns = false;
  const bool races = node.WithPages([&](KernelPages& pages) {
    if (!pages.TakeRacingFill(write, client::CallerThread(), now)) return false;
    warns = pages.TakeRacingFillWarning();
    return true;
  });
  if (warns) {
    LogWarning(
        "a page was read while another thread may have been writing it; in rare cases, sendfile and mappings "
        "on "
        "this mount show the old data for a moment after the write",
        {{"inode", node.id}});
  }
  return races;
}

Status VfsCore::Write(Node& node, HandleId handle, uint64_t offset, BufferSlice bytes,
                      const Vfs::WriteFlags& flags) {
  const std::optional<Handle> file = node.FindHandle(handle);
  if (file && !file->writes() && !flags.from_page_cache) return Code::kBadHandle;
  const size_t n = bytes.size;
  const bool touch = !flags.from_page_cache || !options.kernel_times || flags.kill_suid_gid;
  // Other mounts must not see the new mtime before the data, or they would cache the old data as current.
  const bool later = touch && meta.shared();
  // The kernel sets kill_suid_gid on every write by an unprivileged user, but few files have bits to clear.
  bool privileged = false;
  uint64_t length = node.GetUncommitted().end;
  bool first = flags.from_page_cache && length == 0;
  // Writeback cannot be interrupted, so it must not wait for a metaserver merely to refine `first`.
  // If the file has become immutable, the metaserver refuses the data later.
  if (flags.kill_suid_gid || !meta.shared() || !flags.from_page_cache || (file && file->append_only)) {
    const Result<meta::Inode> inode = meta.GetInode(node.id);
    if (!inode) {
      // If the creation of the file was lost, that is the error to report.
      const Result<uint64_t> begun = node.BeginWrite(handle, flags.from_page_cache);
      return begun ? inode.error() : begun.error();
    }
    RETURN_IF_ERROR(CheckWriteProtection(node, *inode, file ? &*file : nullptr, flags));
    node.version = inode->version;
    node.NoteMtime(*inode);
    length = std::max(length, inode->length);
    first = first && inode->bytes == 0;
    privileged = flags.kill_suid_gid && (inode->mode & (S_ISUID | S_ISGID)) != 0;
    // Any write removes file capabilities, even one by the superuser, who preserves set-id bits.
    if (!privileged && (flags.kill_suid_gid || !flags.from_page_cache) &&
        HasCapabilities(node, *inode, handle)) {
      privileged = flags.kill_suid_gid;
      if (!privileged) {
        auto plain = meta.Execute(meta::RemoveXattrOp{node.id, "security.capability"});
        if (!plain && plain.error().code() != Code::kNoAttribute) return plain.error();
      }
    }
  }
  const bool count_is_stale = flags.from_page_cache && options.kernel_times &&
                              offset / kBlockCountStep != (offset + n) / kBlockCountStep;
  if (flags.changes_attributes != nullptr) *flags.changes_attributes = privileged || first || count_is_stale;

  if (meta.shared() && !flags.from_page_cache) kernel_cache.AwaitQuiet(node.id);
  if (!flags.append) RETURN_IF_ERROR(appender.Store(node));
  const Status locks = meta.CheckLocks(node.id);
  nodes.CollectRefusal(node);
  ASSIGN_OR_RETURN(const uint64_t discards, node.BeginWrite(handle, flags.from_page_cache));
  RETURN_IF_ERROR(locks);
  const data::WriteOptions write{.from_page_cache = flags.from_page_cache,
                                 .direct = flags.direct,
                                 .time = later ? std::optional(clock.Wall()) : std::nullopt,
                                 .discards = discards};
  const bool at_end = meta.shared() && offset >= node.WithPages(std::mem_fn(&KernelPages::length));
  bool awaits_refresh = false;
  if (meta.shared() && flags.append) {
    RETURN_IF_ERROR(AppendShared(node, handle, bytes, length, flags.sync));
    meta.AwaitWatchers(node.id);
    if (kernel_cache.attached()) kernel_cache.NoteAppended(node, offset + n);
    // If O_APPEND was set with fcntl(2), the write came through the page cache, and its pages may be locked.
    if (file && (file->flags & O_APPEND) != 0 && flags.bypassed_pages != nullptr) {
      const bool may_be_mapped = node.MayBeMappedWritable();
      node.WithPages([&](KernelPages& pages) {
        *flags.bypassed_pages = pages.was_read();
        *flags.needs_refresh = awaits_refresh =
            pages.MisplacesAppend(offset) || (may_be_mapped && pages.was_filled());
        if (awaits_refresh) pages.Invalidate();
      });
    }
  } else if (meta.shared() && flags.from_page_cache && !bytes.is_zero()) {
    bool warns = false;
    const std::vector<data::Range> parts = node.WithPages([&](KernelPages& pages) {
      if (flags.needs_refresh != nullptr && (*flags.needs_refresh = pages.NoteWriteback(offset + n)))
        warns = pages.TakeClearingWarning();
      return pages.zeroed_tails().ListStoredParts(offset, bytes.view());
    });
    if (warns) {
      LogWarning(
          "the kernel has cleared the bytes of a write in a mapped page; the file retains them, but this "
          "mount can show zeros for a moment, and ignores a store of zeros to them until it has reloaded the "
          "page",
          {{"inode", node.id}, {"offset", offset + n}});
    }
    for (const data::Range& part : parts)
      RETURN_IF_ERROR(
          WriteShared(node, part.begin, bytes.Sub(part.begin - offset, part.size()), write, length));
  } else if (meta.shared()) {
    if (flags.extends_mapped_page != nullptr && !flags.direct) {
      *flags.extends_mapped_page = node.WithPages(
          [&](KernelPages& pages) { return pages.zeroed_tails().ExtendsMappedPage({offset, offset + n}); });
    }
    RETURN_IF_ERROR(WriteShared(node, offset, std::move(bytes), write, length));
    // A direct write that extends the file bypasses the last page, as an append does.
    if (flags.direct && !flags.from_page_cache && offset + n > length && flags.needs_refresh != nullptr &&
        node.MayBeMappedWritable()) {
      node.WithPages([&](KernelPages& pages) {
        if ((*flags.needs_refresh = awaits_refresh = pages.was_filled())) pages.Invalidate();
      });
    }
  } else if (flags.append) {
    BlockingLock appending(node.appends.mu);
    ASSIGN_OR_RETURN(const meta::Inode inode, Attributes(node));
    RETURN_IF_ERROR(BufferWrite(node, inode.length, std::move(bytes), write));
  } else {
    RETURN_IF_ERROR(BufferWrite(node, offset, std::move(bytes), write));
  }
  nodes.NoteChange(node, {.data = true, .length = offset + n});
  if (meta.shared() && !flags.from_page_cache)
    node.WithPages(
        [&](KernelPages& pages) { pages.NoteWrite({offset, offset + n}, at_end, awaits_refresh); });
  if (meta.shared() && !flags.from_page_cache && !flags.append && !flags.direct &&
      flags.needs_refresh != nullptr)
    *flags.needs_refresh = MayLackWrite(node, {offset, offset + n}, clock.Steady());
  if (touch && (!later || privileged)) {
    const Timestamp now = clock.Wall();
    const auto touched = meta.Execute(
        meta::SetAttrOp{.inode = node.id, .mtime = now, .ctime = now, .kill_suid_gid = flags.kill_suid_gid});
    if (!touched) return touched.error();
  }
  if (privileged) {
    ASSIGN_OR_RETURN(meta::Inode inode, meta.GetInode(node.id));
    ASSIGN_OR_RETURN(inode, DropForeignSetgid(flags.caller, std::move(inode)));
  }
  return {};
}

Status VfsImpl::Flush(InodeId inode, HandleId handle) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kFlush);
  RETURN_IF_ERROR(CheckHandle(inode, handle));
  const NodeRef node = c.nodes.Activate(inode);
  if (c.meta.shared()) node->WithPages([&](KernelPages& pages) { pages.ConfirmOpen(handle); });
  if (c.options.read_only || VirtualFiles::IsVirtual(inode)) return Status();
  RETURN_IF_ERROR(c.appender.Store(*node));
  auto may_wait = [&] {
    bool reader = false, truncated = false;
    node->WithHandle(handle, [&](Handle& open) {
      reader = !open.writes();
      truncated = std::exchange(open.truncated, false);
    });
    // A reader has nothing to store, and must not fail because the writer's data is waiting for the store.
    if (reader && c.meta.IsDataDeferred(inode)) return true;
    // The data must be stored before the lock is released, and close(2) must report a failure.
    if (c.meta.HoldsLock(inode,
                         [](const meta::FileLock& held) { return held.type == meta::LockType::kWrite; }))
      return false;
    // O_TRUNC has already destroyed the old data, so the new data must not stay volatile.
    return !truncated && c.TryDefer(inode);
  };
  // A truncation takes the data that it discards out of the buffer, before other mounts can see either
  // change.
  const auto has_data = [&] {
    return node->GetUncommitted().end > 0 ||
           (c.meta.shared() && node->buffer() != nullptr &&
            node->FindHandle(handle).value_or(Handle()).writes() &&
            (!c.data.RunBetweenFlushes(inode, [] { return true; }) || node->GetUncommitted().end > 0));
  };
  const bool store = !c.options.sync_close && c.options.store_close && has_data() && !may_wait();
  if (c.options.sync_close || store) AboutToBlock();
  // The close of a reader must not take an error away from the next fsync.
  if (c.options.sync_close && (node->FindHandle(handle).value_or(Handle()).writes() || !node->GetLoss()))
    return Fsync(inode, handle, false);
  const Status stored =
      store ? c.Store(*node, node->FindHandle(handle).value_or(Handle()).writes()) : Status();
  if (!store && node->buffer() != nullptr) c.meta.AwaitWatchers(inode);  // Another flush may have stored it.
  c.nodes.CollectRefusal(*node);
  RETURN_IF_ERROR(node->ReportToClose(handle));
  // This writer's close succeeds, and an earlier error may have gone to another program. If the dirty data is
  // dropped later, that loss must therefore be reported.
  if (stored.ok() && node->failure_reported && node->FindHandle(handle).value_or(Handle()).writes())
    node->failure_reported = false;
  return stored;
}

bool VfsImpl::Release(InodeId inode, HandleId handle) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kRelease);
  const NodeRef node = c.nodes.Find(inode);
  if (!node || !node->FindHandle(handle)) {
    if (auto* slot = c.revoked_handles.Take(inode, handle)) c.options.recovery->Remove(slot);
    return false;
  }
  const bool is_virtual = VirtualFiles::IsVirtual(inode);
  if (is_virtual) c.control.Close(handle);
  c.deletions.EndListing(handle);
  if (node->deferred_length > 0 && node->FindHandle(handle).value_or(Handle()).writes())
    (void)c.CommitDeferredLength(*node);
  if (c.meta.shared() && !is_virtual)
    c.ReleaseLocks(*node, [handle](const meta::FileLock& held) { return held.handle == handle; });
  const std::optional<Handle> file = node->RemoveHandle(handle);
  if (!file) return false;
  c.open_writers -= file->writes();
  const bool purge = c.nodes.NoteClosed(*node);
  if (is_virtual) return false;
  c.meta.NoteClosed(inode);
  if (purge) c.PurgeOrphan(inode);
  if (c.meta.shared()) node->WithPages(std::mem_fn(&KernelPages::Close));
  if (auto origins = node->origins(); origins && !purge) c.idle_origins.Put(inode, std::move(origins));
  if (purge || !c.options.kernel_times || !file->writes()) return false;
  const auto left = c.Attributes(*node);
  return left && left->bytes == 0;
}

Status VfsImpl::Fallocate(const Caller& caller, InodeId id, HandleId handle, uint32_t mode, uint64_t offset,
                          uint64_t len) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kFallocate);
  RETURN_IF_ERROR(c.CheckWritable(id));
  if (len == 0) return Code::kInvalid;
  if (offset > c.layout.max_file_size() || len > c.layout.max_file_size() - offset) return Code::kFileTooBig;
  const bool keep_size = (mode & FALLOC_FL_KEEP_SIZE) != 0;
  const bool zero = (mode & (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE)) != 0;
  if ((mode & FALLOC_FL_PUNCH_HOLE) != 0 && !keep_size) return Code::kNotSupported;
  const bool kill = caller.uid != 0;
  const NodeRef node = c.nodes.Activate(id);
  if (!keep_size) RETURN_IF_ERROR(c.CollectPagesBelow(*node, offset + len));
  // The committed length must be current before dirty bytes are dropped or the file is extended.
  RETURN_IF_ERROR(c.FlushFirst(*node));
  RETURN_IF_ERROR(c.BeginDataChange(*node, handle));
  if (zero) {
    RETURN_IF_ERROR(c.data.MutateRange(id, offset, len, [&]() -> Status {
      for (uint64_t at = offset; at < offset + len;) {
        uint64_t to = std::min(offset + len, (at / kChangeStep + 1) * kChangeStep);
        auto inode = c.meta.Execute(meta::ZeroRangeOp{id, at, to - at, kill});
        if (!inode) return inode.error();
        node->buffer()->NoteOwnVersion(inode->version);
        // Skip holes. Discarding a sparse disk image would otherwise take thousands of steps.
        const auto next = c.data.SeekData(id, to, std::min(offset + len, inode->length));
        if (!next) return next.error().code() == Code::kNoSuchExtent ? Status() : next.error();
        at = std::max(to, *next / kChangeStep * kChangeStep);
      }
      return Status();
    }));
  } else {
    ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(*node));
    uint64_t grown = offset + len > inode.length ? offset + len - std::max(offset, inode.length) : 0;
    ASSIGN_OR_RETURN(const DiskSpace space, c.objects.Space());
    if (grown > 0 && grown + c.data.unstored_bytes() > space.free_bytes) return Code::kNoSpace;
  }
  Result<meta::Inode> r = Fail(Code::kInvalid);
  RETURN_IF_ERROR(c.data.MutateRange(id, 0, 0, [&]() -> Status {
    r = zero && keep_size ? c.meta.GetInode(id)
                          : c.meta.Execute(meta::AllocateOp{id, offset + len, !keep_size, kill});
    if (r && !(zero && keep_size)) node->buffer()->NoteOwnVersion(r->version);
    return {};
  }));
  node->WithPages([](KernelPages& pages) { pages.NoteOwnChange(); });
  if (r && !keep_size) node->WithPages([&](KernelPages& pages) { pages.NoteGrowth(offset + len); });
  if (r) node->NoteMtime(*r);
  if (r) node->version = r->version;
  if (r && kill) r = c.DropForeignSetgid(caller, *std::move(r));
  if (r) c.nodes.NoteChange(*node, {.data = true, .length = keep_size ? 0 : offset + len});
  return StatusOnly(r);
}

// Cloning would force a dirty source into an object of its own. In a cluster it also costs a commit that
// cannot be batched.
bool VfsCore::CopiesByWriting(const meta::Inode& source) const {
  if (!source.is_file() || source.length > kStagedInlineMax) return false;
  return data.IsDirty(source.id) || (meta.shared() && (!high_latency_store || source.length <= inline_max));
}

Result<size_t> VfsImpl::CopyFileRange(const Caller& caller, InodeId from, uint64_t from_offset, InodeId to,
                                      HandleId to_handle, uint64_t to_offset, uint64_t len) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kCopyFileRange);
  RETURN_IF_ERROR(c.CheckWritable(to));
  if (VirtualFiles::IsVirtual(from)) return Fail(Code::kNotSupported);
  len = std::min(len, kMaxCopy);
  if (to_offset > c.layout.max_file_size() || len > c.layout.max_file_size() - to_offset)
    return Fail(Code::kFileTooBig);
  ASSIGN_OR_RETURN(const meta::Inode seen, c.Attributes(from));
  ASSIGN_OR_RETURN(const meta::Inode destination, c.meta.GetInode(to));
  RETURN_IF_ERROR(meta::CheckUnprotected(destination));
  RETURN_IF_ERROR(c.CollectPagesBelow(*c.nodes.Activate(to), to_offset));
  if (from != to && c.CopiesByWriting(seen)) {
    ASSIGN_OR_RETURN(const BufferList read, c.data.Read(from, from_offset, len, seen.length, nullptr));
    const size_t n = TotalSize(read);
    BufferSlice bytes{Buffer::Make(n), 0, n};
    CopyOut(read, bytes.buffer->data());
    return Write(to, to_handle, to_offset, std::move(bytes),
                 {.kill_suid_gid = caller.uid != 0, .caller = caller});
  }
  // The owner of an imported object can delete it, so a copy must not share it. After this error, the kernel
  // and the library read and write the bytes.
  if (const uint64_t n = std::min(len, seen.length - std::min(from_offset, seen.length));
      seen.is_file() && n > 0 && !(from == to && Overlap(from_offset, to_offset, n))) {
    ASSIGN_OR_RETURN(const auto extents, c.meta.GetChunkRecords(from, from_offset, n));
    if (std::ranges::any_of(extents, &meta::ChunkRecord::is_foreign)) return Fail(Code::kNotSupported);
  }
  const NodeRef node = c.nodes.Activate(to);
  RETURN_IF_ERROR(c.Flush(*c.nodes.Activate(from), false, /*for_writer=*/from == to));
  RETURN_IF_ERROR(c.CommitDeferredLength(*c.nodes.Activate(from)));
  RETURN_IF_ERROR(c.FlushFirst(*node));
  RETURN_IF_ERROR(c.BeginDataChange(*node, to_handle));
  ASSIGN_OR_RETURN(meta::Inode source, c.meta.GetInode(from));
  if (source.is_dir()) return Fail(Code::kIsDirectory);
  if (from_offset >= source.length) return size_t{0};
  len = std::min(len, source.length - from_offset);
  if (from == to && Overlap(from_offset, to_offset, len)) return Fail(Code::kInvalid);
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
      node->NoteMtime(reply->to);
      node->version = reply->to.version;
      node->buffer()->NoteOwnVersion(reply->to.version);
      node->WithPages([&](KernelPages& pages) {
        pages.NoteGrowth(to_offset + copied);
        pages.NoteOwnChange();
      });
    }
    return Status();
  });
  if (copied > 0 && caller.uid != 0) {
    ASSIGN_OR_RETURN(meta::Inode target, c.meta.GetInode(to));
    ASSIGN_OR_RETURN(target, c.DropForeignSetgid(caller, std::move(target)));
  }
  if (copied > 0) c.nodes.NoteChange(*node, {.data = true, .length = to_offset + copied});
  // If the source was truncated during the copy, report a short copy.
  if (!status.ok() && copied == 0) return Fail(status);
  return static_cast<size_t>(copied);
}

Result<uint64_t> VfsImpl::Seek(InodeId id, uint64_t offset, bool data) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kSeek);
  ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
  if (!inode.is_file()) return Fail(Code::kInvalid);
  if (offset >= inode.length) return Fail(Code::kNoSuchExtent);
  if (VirtualFiles::IsVirtual(id)) return data ? offset : inode.length;
  return data ? c.data.SeekData(id, offset, inode.length, kSeekUnitBytes)
              : c.data.SeekHole(id, offset, inode.length, kSeekUnitBytes);
}

bool VfsImpl::SyncsWrites(InodeId inode, HandleId handle) {
  return (core_->nodes.Activate(inode)->FindHandle(handle).value_or(Handle()).flags & O_DSYNC) != 0;
}

}  // namespace curvefs::vfs
