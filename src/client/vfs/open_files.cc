#include "client/vfs/open_files.h"

#include <algorithm>

#include "client/meta/request_context.h"
#include "client/vfs/process_info.h"
#include "common/base/blocking.h"
#include "common/base/log.h"
#include "meta/model/ops/protection.h"

namespace curvefs::vfs {
namespace {

// Limits on attempts to read a range with a hole while the file keeps changing. Rereading a pure hole is
// cheap, because it needs no object.
constexpr int kMaxReadAttempts = 8, kMaxHoleReadAttempts = 100;
// SEEK_DATA and SEEK_HOLE report whole blocks, as ext4 does. Sparse tar formats cannot represent extents
// that are not multiples of 512 bytes.
constexpr uint64_t kSeekUnitBytes = 4096;

bool Writes(int flags) {
  return (flags & O_ACCMODE) != O_RDONLY;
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

Result<Vfs::Created> OpenFiles::Create(const Caller& caller, InodeId parent, std::string_view name,
                                       uint32_t mode, int flags) {
  state_.Count(OperationKind::kCreate);
  RETURN_IF_ERROR(names_.CheckNotVirtualName(parent, name));
  RETURN_IF_ERROR(state_.lost_names.Resolve(parent));
  ASSIGN_OR_RETURN(meta::Inode inode,
                   meta_.CreateOpen(NewInode(caller, parent, name, S_IFREG | (mode & 07777))));
  const Opened opened = OpenFile(*names_.NoteCreated(caller, inode, parent, name, flags), inode, flags);
  return Vfs::Created{attributes_.MakeEntry(std::move(inode), false), opened};
}

Result<Vfs::Created> OpenFiles::TmpFile(const Caller& caller, InodeId parent, uint32_t mode, int flags) {
  state_.Count(OperationKind::kCreate);
  RETURN_IF_ERROR(state_.CheckWritable(parent));
  ASSIGN_OR_RETURN(meta::Inode inode,
                   meta_.CreateOpen(NewInode(caller, parent, /*name=*/{}, S_IFREG | (mode & 07777))));
  const Opened opened = OpenFile(*nodes_.Activate(inode.id), inode, flags);
  Entry entry = attributes_.MakeEntry(std::move(inode), false);
  CURVEFS_CHECK(!nodes_.SetOrphan(entry.inode.id, true));  // The new handle holds a reference.
  return Vfs::Created{std::move(entry), opened};
}

Result<Opened> OpenFiles::Open(const Caller& caller, InodeId id, int flags, bool kill_suid_gid) {
  state_.Count(OperationKind::kOpen);
  const NodeRef node = nodes_.Activate(id);
  if (state_.virtuals.IsControl(id)) {
    std::optional<ControlUser> user;
    const Caller sender = Identify(caller);
    if (sender.uid == kUnknownId) return Fail(Code::kAccessDenied);
    if (sender.uid != 0 && sender.uid != options_.control_uid) user = {sender.uid, GroupsOf(sender)};
    if (user && id != VirtualFiles::IdOf(VirtualFile::kUserControl)) return Fail(Code::kAccessDenied);
    if ((flags & O_ACCMODE) == O_WRONLY)
      return Fail(Code::kInvalid,
                  ".curvefs.control cannot be opened write-only; open it for reading and writing");
    Opened opened = AddHandle(*node, {.flags = flags});
    if (Status s =
            state_.control.Open(opened.handle, user, (flags & O_ACCMODE) == O_RDWR, IsInContainer(caller));
        !s.ok()) {
      Release(id, opened.handle);
      return Fail(s);
    }
    return Opened{.handle = opened.handle, .keep_cache = false, .direct = true};
  }
  if (VirtualFiles::IsVirtual(id)) {
    if (Writes(flags) || (flags & O_TRUNC) != 0) return Fail(Code::kAccessDenied);
    if (auto inode = state_.virtuals.Get(id); !inode) return Fail(inode.error());
    const bool stats = id == VirtualFiles::IdOf(VirtualFile::kStats);
    Opened opened = AddHandle(
        *node, {.flags = flags,
                .content = BufferSlice::CopyOf(stats ? state_.admin.StatsText() : options_.config_text)});
    return Opened{.handle = opened.handle, .keep_cache = false, .direct = true};
  }
  if (Writes(flags) || (flags & O_TRUNC) != 0) RETURN_IF_ERROR(state_.CheckNotReadOnly(id));
  // Commit deferred timestamps first, so that they cannot overwrite the access time of this open.
  if (node->GetUncommitted().attributes) attributes_.FlushAttributes(*node);
  ASSIGN_OR_RETURN(meta::Inode inode, attributes_.View(*node, [&] { return meta_.OpenInode(id); }));
  const bool truncates = (flags & O_TRUNC) != 0 && inode.is_file();
  const auto prepare = [&]() -> Status {
    if (inode.is_dir() && Writes(flags)) return Code::kIsDirectory;
    if (node->IsProgramOverwritten(inode.version))
      return Code::kStale;  // The kernel looks the name up again.
    if (Writes(flags)) RETURN_IF_ERROR(state_.import_claims.Claim(&inode));
    if (Writes(flags))
      RETURN_IF_ERROR((flags & O_APPEND) != 0 ? meta::CheckNotImmutable(inode)
                                              : meta::CheckUnprotected(inode));
    if (inode.is_file()) RETURN_IF_ERROR(state_.lost_names.Resolve(inode));
    if (!truncates) return {};
    ASSIGN_OR_RETURN(
        inode, extents_.Truncate(
                   *node, {.inode = id, .size = 0, .mtime = clock_.Wall(), .kill_suid_gid = kill_suid_gid}));
    if (kill_suid_gid) {
      ASSIGN_OR_RETURN(inode, attributes_.DropForeignSetgid(caller, std::move(inode)));
    }
    return {};
  };
  if (const Status prepared = prepare(); !prepared.ok()) {
    meta_.NoteClosed(id);
    return Fail(prepared);
  }
  Opened opened = OpenFile(*node, inode, flags);
  if (truncates) node->WithHandle(opened.handle, [](Handle& handle) { handle.truncated = true; });
  // No notice reports a change between the reading of `inode` and the start of the watch.
  if (meta_.shared() && inode.is_file() && kernel_cache_.attached() && (flags & O_ACCMODE) != O_WRONLY &&
      !node->runs_program()) {
    meta_.ConfirmWatch(id);
    if (const auto now = meta_.GetInode(id); now && now->version > inode.version) opened.has_grown = true;
  }
  // From now on the file can have dirty pages in the kernel, which a cached block count of 0 would deny.
  opened.attributes_changed =
      truncates || (Writes(flags) && inode.bytes == 0 && (options_.kernel_times || inode.length > 0));
  // The kernel serves cached pages without a request, so a read-only open counts as the access. A read-write
  // handle updates the access time when a read arrives.
  if ((flags & (O_ACCMODE | O_NOATIME)) == O_RDONLY && attributes_.UpdateAtime(inode))
    opened.attributes_changed = true;
  return opened;
}

Result<Opened> OpenFiles::OpenDir(InodeId id) {
  state_.Count(OperationKind::kOpenDir);
  ASSIGN_OR_RETURN(const meta::Inode inode, meta_.OpenInode(id));
  if (!inode.is_dir()) {
    meta_.NoteClosed(id);
    return Fail(Code::kNotDirectory);
  }
  Opened opened = AddHandle(*nodes_.Activate(id), {.flags = O_RDONLY});
  opened.keep_cache = !IsSnapshotInode(id) || !meta_.IsView(id);
  return opened;
}

Result<BufferList> OpenFiles::Read(InodeId id, HandleId handle, uint64_t offset, size_t n, bool fills_pages) {
  state_.Count(OperationKind::kRead);
  const NodeRef node = nodes_.Activate(id);
  const std::optional<Handle> file = node->FindHandle(handle);
  if (VirtualFiles::IsVirtual(id)) {
    if (!state_.virtuals.IsControl(id)) {
      if (!file) return Fail(Code::kBadHandle);
      if (offset >= file->content.size) return BufferList();
      return BufferList{file->content.Sub(offset, std::min<size_t>(n, file->content.size - offset))};
    }
    ASSIGN_OR_RETURN(std::string part, state_.control.Read(handle, n));
    return part.empty() ? BufferList() : BufferList{BufferSlice::CopyOf(part)};
  }
  KernelPages::ShortRead short_read{.range = {offset, offset + n}, .thread = client::CallerThread()};
  if (meta_.shared()) {
    node->WithPages([&](KernelPages& pages) {
      pages.NoteRead(n, fills_pages);
      if (fills_pages) pages.NoteFilled(short_read.range, short_read.thread, clock_.Steady());
      pages.BeginShortRead(&short_read);
    });
  }
  const std::shared_ptr<data::PageOrigins> origins = node->origins();
  if (fills_pages && origins) node->arriving_write.AwaitOutside(short_read.range);
  for (int attempt = 1;; ++attempt) {
    const uint64_t truncations = node->truncations, writebacks = origins ? origins->writebacks() : 0;
    ASSIGN_OR_RETURN(const meta::Inode inode, attributes_.Get(*node));
    if (inode.is_dir()) return Fail(Code::kIsDirectory);
    if (file && (file->flags & (O_ACCMODE | O_NOATIME)) == O_RDWR)
      attributes_.UpdateAtime(inode);  // See Open().
    if (offset == 0 && state_.high_latency_store) state_.scans.NoteRead(inode);
    // Until they are merged, mapped pages in the write buffer hide the changes of other mounts.
    const bool merges = origins && origins->unshared_version() != inode.version;
    if (merges && origins->HasMappedPages())
      RETURN_IF_ERROR(durability_.Flush(*node, /*durable_soon=*/true, /*for_writer=*/false));
    ASSIGN_OR_RETURN(BufferList data,
                     data_.Read(id, offset, n, inode.length, file ? &node->stream : nullptr));
    if (merges && !fills_pages && origins->writebacks() != writebacks && attempt < kMaxReadAttempts) continue;
    // The length and the data are read separately, so a truncation in between looks like a hole.
    if (std::ranges::any_of(data, &BufferSlice::is_zero)) {
      ASSIGN_OR_RETURN(const meta::Inode now, attributes_.Get(*node));
      const bool truncated_here = node->truncations != truncations;
      const bool maybe_truncated_remotely =
          (now.version != inode.version || now.length < inode.length) && data.back().is_zero();
      const bool cheap = truncated_here && std::ranges::all_of(data, &BufferSlice::is_zero);
      if ((truncated_here || maybe_truncated_remotely) &&
          attempt < (cheap ? kMaxHoleReadAttempts : kMaxReadAttempts))
        continue;
    }
    if (node->runs_program()) RETURN_IF_ERROR(CheckNotOverwritten(meta_, *node, handle));
    short_read.end = offset + TotalSize(data);
    if (fills_pages && meta_.shared() && short_read.end < offset + n &&
        node->WithPages([&](KernelPages& pages) { return pages.RacesWithTruncation(short_read); }) &&
        !kernel_cache_.AwaitTruncation(*node, UINT64_MAX))
      return Fail(Code::kWouldBlock);
    short_read.version = inode.version;
    if (fills_pages && meta_.shared() && short_read.end < offset + n &&
        !node->WithPages(
            [&](KernelPages& pages) { return pages.AdmitShortRead(short_read, clock_.Steady()); }))
      return Fail(Code::kWouldBlock);
    if (fills_pages && origins) origins->NoteRead(short_read.range, data);
    state_.bytes_read.fetch_add(TotalSize(data), std::memory_order_relaxed);
    return data;
  }
}

Result<uint64_t> OpenFiles::Seek(InodeId id, uint64_t offset, bool data) {
  state_.Count(OperationKind::kSeek);
  ASSIGN_OR_RETURN(meta::Inode inode, attributes_.Get(id));
  if (!inode.is_file()) return Fail(Code::kInvalid);
  if (offset >= inode.length) return Fail(Code::kNoSuchExtent);
  if (VirtualFiles::IsVirtual(id)) return data ? offset : inode.length;
  return data ? data_.SeekData(id, offset, inode.length, kSeekUnitBytes)
              : data_.SeekHole(id, offset, inode.length, kSeekUnitBytes);
}

Status OpenFiles::Flush(InodeId inode, HandleId handle) {
  state_.Count(OperationKind::kFlush);
  RETURN_IF_ERROR(durability_.CheckHandle(inode, handle));
  const NodeRef node = nodes_.Activate(inode);
  if (meta_.shared()) node->WithPages([&](KernelPages& pages) { pages.ConfirmOpen(handle); });
  if (options_.read_only || VirtualFiles::IsVirtual(inode)) return Status();
  RETURN_IF_ERROR(state_.appender.Store(*node));
  auto may_wait = [&] {
    bool reader = false, truncated = false;
    node->WithHandle(handle, [&](Handle& open) {
      reader = !open.writes();
      truncated = std::exchange(open.truncated, false);
    });
    // A reader has nothing to store, and must not fail because the writer's data is waiting for the store.
    if (reader && meta_.IsDataDeferred(inode)) return true;
    // The data must be stored before the lock is released, and close(2) must report a failure.
    if (meta_.HoldsLock(inode,
                        [](const meta::FileLock& held) { return held.type == meta::LockType::kWrite; }))
      return false;
    // O_TRUNC has already destroyed the old data, so the new data must not stay volatile.
    return !truncated && durability_.TryDefer(inode);
  };
  // A truncation takes the data that it discards out of the buffer, before other mounts can see either
  // change.
  const auto has_data = [&] {
    return node->GetUncommitted().end > 0 ||
           (meta_.shared() && node->buffer() != nullptr &&
            node->FindHandle(handle).value_or(Handle()).writes() &&
            (!data_.RunBetweenFlushes(inode, [] { return true; }) || node->GetUncommitted().end > 0));
  };
  const bool store = !options_.sync_close && options_.store_close && has_data() && !may_wait();
  if (options_.sync_close || store) AboutToBlock();
  // The close of a reader must not take an error away from the next fsync.
  if (options_.sync_close && (node->FindHandle(handle).value_or(Handle()).writes() || !node->GetLoss()))
    return durability_.Fsync(inode, handle, false);
  const Status stored =
      store ? durability_.Store(*node, node->FindHandle(handle).value_or(Handle()).writes()) : Status();
  if (!store && node->buffer() != nullptr) meta_.AwaitWatchers(inode);  // Another flush may have stored it.
  nodes_.CollectRefusal(*node);
  RETURN_IF_ERROR(node->ReportToClose(handle));
  // This writer's close succeeds, and an earlier error may have gone to another program. If the dirty data is
  // dropped later, that loss must therefore be reported.
  if (stored.ok() && node->failure_reported && node->FindHandle(handle).value_or(Handle()).writes())
    node->failure_reported = false;
  return stored;
}

bool OpenFiles::Release(InodeId inode, HandleId handle) {
  state_.Count(OperationKind::kRelease);
  const NodeRef node = nodes_.Find(inode);
  if (!node || !node->FindHandle(handle)) {
    if (auto* slot = state_.revoked_handles.Take(inode, handle)) options_.recovery->Remove(slot);
    return false;
  }
  const bool is_virtual = VirtualFiles::IsVirtual(inode);
  if (is_virtual) state_.control.Close(handle);
  state_.deletions.EndListing(handle);
  if (node->deferred_length > 0 && node->FindHandle(handle).value_or(Handle()).writes())
    (void)durability_.CommitDeferredLength(*node);
  if (meta_.shared() && !is_virtual)
    locks_.ReleaseLocks(*node, [handle](const meta::FileLock& held) { return held.handle == handle; });
  const std::optional<Handle> file = node->RemoveHandle(handle);
  if (!file) return false;
  state_.open_writers -= file->writes();
  const bool purge = nodes_.NoteClosed(*node);
  if (is_virtual) return false;
  meta_.NoteClosed(inode);
  if (purge) names_.PurgeOrphan(inode);
  if (meta_.shared()) node->WithPages(std::mem_fn(&KernelPages::Close));
  if (auto origins = node->origins(); origins && !purge) state_.idle_origins.Put(inode, std::move(origins));
  if (purge || !options_.kernel_times || !file->writes()) return false;
  const auto left = attributes_.Get(*node);
  return left && left->bytes == 0;
}

bool OpenFiles::SyncsWrites(InodeId inode, HandleId handle) {
  return (nodes_.Activate(inode)->FindHandle(handle).value_or(Handle()).flags & O_DSYNC) != 0;
}

Status OpenFiles::Control(InodeId id, HandleId handle, std::string_view part) {
  return state_.virtuals.IsControl(id) ? state_.control.Write(handle, part) : Status(Code::kNotSupported);
}

void OpenFiles::Recover(bool crashed, const std::function<void(InodeId, uint64_t length)>& visit) {
  const std::string_view cause = crashed ? "the mount process crashed" : "the mount was upgraded";
  RecoveryTable& table = *options_.recovery;
  next_handle_ = state_.first_own_handle = table.next_handle();
  const std::vector<RecoveryTable::NodeSlot*> slots = table.Nodes();
  for (const RecoveryTable::NodeSlot* slot : slots) visit(InodeId(slot->inode.get()), slot->length.get());

  size_t revoked = 0;
  for (RecoveryTable::HandleSlot* slot : table.Handles()) {
    if (Node::IsRevoked(*slot)) {
      state_.revoked_handles.Add(slot);
      continue;
    }
    const InodeId id(slot->inode.get());
    const bool is_virtual = VirtualFiles::IsVirtual(id);
    // A command ends with its process.
    const Result<meta::Inode> inode = VirtualFiles::IsControl(id) ? Fail(Code::kStale)
                                      : is_virtual                ? state_.virtuals.Get(id)
                                                                  : meta_.OpenInode(id);
    if (!is_virtual) visit(id, 0);
    if (!inode) {
      table.Remove(slot);
      if (!is_virtual) ++revoked;
      continue;
    }
    Handle handle{.id = slot->id.get(), .flags = static_cast<int>(slot->flags.get()), .slot = slot};
    const bool stats = id == VirtualFiles::IdOf(VirtualFile::kStats);
    if (is_virtual)
      handle.content = BufferSlice::CopyOf(stats ? state_.admin.StatsText() : options_.config_text);
    const NodeRef node = nodes_.Activate(id);
    const bool has_pages = inode->is_file() && meta_.shared() && !is_virtual;
    if (has_pages && (handle.flags & kOpenForExec) != 0) handle.program_version = inode->version;
    node->version = inode->version;
    if (handle.writes()) state_.quotas.Examine(*node);
    state_.open_writers += handle.writes();
    nodes_.AddHandle(*node, handle);
    if (has_pages) {
      Opened opened{.handle = handle.id, .direct = options_.direct_io || (handle.flags & O_APPEND) != 0};
      node->WithPages([&](KernelPages& pages) {
        pages.Open(*inode, handle.id);
        pages.ConfirmOpen(handle.id);
        pages.ForgetLength();  // The kernel's length and the version of its pages are unknown.
      });
      TrackPages(*node, *inode, handle, &opened);
      // If another mount has changed the file meanwhile, a dirty page must not be committed whole.
      const std::optional<uint64_t> mapped = node->FindHandle(handle.id)->mapped_version;
      if (mapped && *mapped != inode->version && !InjectedBug("restart_stores_whole_pages"))
        node->origins()->NoteCommittedVersion(*mapped);
    }
    if (inode->nlink == 0 && !IsSnapshotInode(id)) {
      CURVEFS_CHECK(!nodes_.SetOrphan(id, true));
      state_.deletions.NoteOrphan(*inode);
      names_.ChargeOrphan(id);
    }
  }

  // Each old slot is removed last, so that another crash at any point has the same result.
  for (RecoveryTable::NodeSlot* slot : slots) {
    const NodeRef node = nodes_.Activate(InodeId(slot->inode.get()));
    const Node::Restored restored = nodes_.Restore(*node, *slot);
    const bool forgotten =
        restored.lost_data && !node->HasWriters() && InjectedBug("crash_forgets_closed_file");
    if ((restored.lost_data || restored.lost_metadata) && !forgotten)
      nodes_.RecordLoss(*node, {restored.lost_data ? Loss::Kind::kData : Loss::Kind::kMetadata, cause});
    if (restored.deleted && !nodes_.IsOpen(*node)) {
      if (const Node::Fate fate = FateOf(meta_.GetInode(node->id)); fate != Node::Fate::kLives)
        node->Supersede(fate);
    }
    // The writers would go on under a lock that another mount may have by now.
    if (restored.locked && crashed) {
      node->RevokeWriters();
      for (const HandleId writer : node->ListWriters()) {
        node->WithHandle(writer,
                         [&](Handle& h) { state_.revoked_handles.Add(std::exchange(h.slot, nullptr)); });
        Release(node->id, writer);
        ++revoked;
      }
    }
    if (restored.locked) locks_.NoteLocks(*node);
    table.Remove(slot);
  }
  if (table.TakeOverflow() && crashed)
    nodes_.RecordLoss(*nodes_.Activate(meta_.root()), {Loss::Kind::kMetadata, cause});
  if (revoked > 0) {
    LogWarning("some open files no longer exist or have lost a lock, and fail with EIO until they are closed",
               {{"handles", revoked}});
  }
}

Opened OpenFiles::AddHandle(Node& node, Handle handle) {
  state_.syncer.CheckLostObjects();  // The new handle has no part in an earlier loss.
  const Opened opened{.handle = handle.id = next_handle_.fetch_add(1, std::memory_order_relaxed)};
  state_.open_writers += handle.writes();
  nodes_.AddHandle(node, std::move(handle));
  return opened;
}

Opened OpenFiles::OpenFile(Node& node, const meta::Inode& inode, int flags) {
  if (inode.nlink == 0) names_.ChargeOrphan(inode.id);
  Handle handle{.flags = flags};
  handle.append_only = (inode.flags & meta::kAppendOnly) != 0 && handle.writes();
  // The offset of an append is known only here, so the kernel must not cache the data at its own offset. And
  // a page does not show whether it was written at the end of an append-only file.
  const bool direct =
      handle.append_only || (meta_.shared() && (options_.direct_io || (flags & O_APPEND) != 0));
  if (handle.writes()) state_.quotas.Examine(node);
  node.version = inode.version;
  if (meta_.shared() && (flags & kOpenForExec) != 0 && kernel_cache_.attached())
    handle.program_version = inode.version;
  if (meta_.shared() && (flags & O_ACCMODE) == O_RDWR) handle.mapped_version = inode.version;
  Opened opened = AddHandle(node, handle);
  opened.direct = direct;
  if (!meta_.shared()) return opened;
  // The writeback of a mapping could undo a concurrent write that has bypassed its page.
  const bool may_bypass = kernel_cache_.maps_direct_files() && !handle.program_version && !handle.writes();
  node.WithPages([&](KernelPages& pages) {
    // sendfile(2) and mappings use the length from before the open.
    const uint64_t known_length = kernel_cache_.WasJustRecalled(node.id) ? 0 : pages.length();
    opened.has_grown = known_length < inode.length && kernel_cache_.attached() &&
                       (flags & O_ACCMODE) != O_WRONLY && !handle.program_version;
    opened.keep_cache = pages.Open(inode, opened.handle);
    opened.has_grown = opened.has_grown && !opened.keep_cache && !InjectedBug("open_keeps_old_length");
    if (opened.has_grown) pages.ForgetLength();
    opened.direct |= pages.IsContended(inode, clock_.Wall()) && may_bypass;
  });
  if (inode.is_file() && kernel_cache_.attached()) TrackPages(node, inode, handle, &opened);
  return opened;
}

void OpenFiles::TrackPages(Node& node, const meta::Inode& inode, const Handle& handle, Opened* opened) {
  opened->keep_cache = node.TrackOrigins(state_.idle_origins, handle, inode.version, opened->keep_cache);
  // Even a handle that bypasses the page cache uses it for mappings and for sendfile(2).
  if ((handle.flags & O_ACCMODE) != O_WRONLY && !handle.program_version) kernel_cache_.Watch(node);
}

}  // namespace curvefs::vfs
