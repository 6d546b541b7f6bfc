#include "client/vfs/vfs_core.h"

#include <absl/cleanup/cleanup.h>
#include <fcntl.h>

#include <algorithm>

#include "common/base/blocking.h"
#include "common/base/injected_bug.h"
#include "meta/model/acl.h"
#include "meta/model/ops/protection.h"

namespace curvefs::vfs {

Result<meta::Inode> VirtualFiles::Get(InodeId id) const {
  const bool config = id == IdOf(VirtualFile::kConfig);
  if (!config && !IsControl(id) && id != IdOf(VirtualFile::kStats)) return Fail(Code::kStale);
  meta::Inode inode;
  inode.id = id;
  inode.mode = S_IFREG | (id == IdOf(VirtualFile::kUserControl) ? 0666 : IsControl(id) ? 0600 : 0444);
  inode.uid = IsControl(id) ? control_uid_ : 0;
  inode.nlink = 1;
  inode.length = config ? config_bytes_ : 0;
  inode.atime = inode.mtime = inode.ctime = created_;
  return inode;
}

VfsCore::VfsCore(client::MetaClient& m, object::ObjectStore& o, data::DataOptions d, VfsOptions v,
                 const Clock& c)
    : meta(m),
      objects(o),
      options(std::move(v)),
      layout(d.layout),
      high_latency_store(d.high_latency_store),
      inline_max(d.inline_max),
      clock(c),
      data(index, o,
           [&] {
             d.scans_directory = [this] { return scans.IsScanning(); };
             return d;
           }()),
      nodes(data, options.recovery, m.root(), [this] { syncer.Schedule(); }),
      syncer(nodes, m, options,
             [this](Node& node) {
               CommitDeferredAttributes(node);
               if (!node.HasWriters()) (void)CommitDeferredLength(node);
             }),
      deletions(m.SharedClock(c), options.read_only ? Duration() : options.trash),
      control(options.control) {
  meta.WatchLosses([this](const client::SessionLoss& loss) { RecordSessionLoss(loss); });
  meta.HandleDeferredData(
      [this](std::span<const InodeId> ids, bool urgent) { return data.FlushFiles(ids, urgent); });
}

VfsCore::~VfsCore() {
  syncer.Stop();
  meta.HandleDeferredData(nullptr);
  meta.WatchLosses(nullptr);
}

// ---- Attributes

Result<meta::Inode> VfsCore::View(Node& node, absl::FunctionRef<Result<meta::Inode>()> read) {
  (void)appender.Store(node);
  // This is read before the inode, so data that is committed in between appears in at least one of the two.
  data::Uncommitted dirty = node.GetUncommitted();
  const uint64_t deferred_length = node.deferred_length;
  ASSIGN_OR_RETURN(meta::Inode inode, read());
  // Another mount may have changed the file after a commit of that data.
  for (int attempt = 0;
       attempt < 4 && dirty.end > 0 && meta.shared() && node.buffer()->IsOvertaken(inode.version);
       ++attempt) {
    node.buffer()->AwaitCommit(clock.Steady() + std::chrono::milliseconds(200));
    const data::Uncommitted before = std::exchange(dirty, node.GetUncommitted());
    ASSIGN_OR_RETURN(inode, meta.GetInode(node.id));
    if (dirty.visible_end >= before.visible_end) break;
  }
  if (dirty.end > 0 && meta.shared()) {
    // A mount that was frozen or cut off may only now find out that the dirty data is lost.
    (void)meta.CheckLocks(node.id);
    node.buffer()->CheckUnchanged(inode.version);
    nodes.CollectRefusal(node);
    if (node.GetUncommitted().discards != dirty.discards) dirty = {};
  }
  if (!inode.is_file()) return inode;
  node.NoteMtime(inode);
  node.version = inode.version;  // Writeback of a mapping does not read the inode.
  if (dirty.written) {           // The commit of the data will have the same result.
    inode.mtime = *dirty.written >= inode.ctime ? *dirty.written : std::max(inode.mtime, *dirty.written);
    inode.ctime = std::max(inode.ctime, *dirty.written);
  }
  if (const auto& set = dirty.attributes) {
    inode.atime = set->atime.value_or(inode.atime);
    inode.mtime = set->mtime.value_or(inode.mtime);
    inode.ctime = std::max(inode.ctime, set->ctime.value_or(inode.ctime));
    inode.mode = (inode.mode & ~07777u) | set->mode.value_or(inode.mode & 07777);
    inode.uid = set->uid.value_or(inode.uid);
    inode.gid = set->gid.value_or(inode.gid);
  }
  inode.length = std::max({inode.length, dirty.visible_end, deferred_length});
  inode.bytes = std::max(inode.bytes, std::min(inode.bytes + dirty.bytes, inode.length));
  return inode;
}

Result<meta::Inode> VfsCore::Attributes(InodeId id) {
  if (VirtualFiles::IsVirtual(id)) return virtuals.Get(id);
  const NodeRef node = nodes.Find(id);
  return node ? Attributes(*node) : meta.GetInode(id);
}

namespace {

// Returns whether the inode has no set-id bits, capabilities or ACLs, which chown and chmod can affect.
bool IsPlain(const meta::Inode& inode) {
  return (inode.mode & (S_ISUID | S_ISGID)) == 0 && (inode.flags & meta::kHasXattrs) == 0;
}

// Copies from `earlier` the fields that `change` does not set.
void MergeEarlier(const meta::SetAttrOp& earlier, meta::SetAttrOp* change) {
  if (!change->mode) change->mode = earlier.mode;
  if (!change->uid) change->uid = earlier.uid;
  if (!change->gid) change->gid = earlier.gid;
  if (!change->atime) change->atime = earlier.atime;
  if (!change->mtime) change->mtime = earlier.mtime;
}

}  // namespace

std::optional<uint32_t> VfsCore::ModeInsteadOfAcl(Node& node, std::string_view value) {
  if (!meta.shared() || node.GetUncommitted().end == 0) return std::nullopt;
  const auto acl = meta::ParseAcl(value);
  const auto inode = Attributes(node);
  if (!acl || !meta::IsMinimal(*acl) || !inode || !IsPlain(*inode)) return std::nullopt;
  return (inode->mode & S_ISVTX) | meta::ModeOf(*acl);
}

Result<bool> VfsCore::SetAttributesWithData(Node& node, meta::SetAttrOp* request) {
  // Under a delegation, a mutation of its own costs less than a flush. An mtime must follow the data anyway.
  if (!request->mtime && !request->atime && meta.IsDelegated(node.id)) return false;
  const data::Uncommitted dirty = node.GetUncommitted();
  if (!dirty.written || dirty.end == 0) return false;
  ASSIGN_OR_RETURN(const meta::Inode inode, meta.GetInode(node.id));
  meta::SetAttrOp set = *request;
  if (dirty.attributes) MergeEarlier(*dirty.attributes, &set);
  // If owner and mode do not change, only the timestamps are new, and those can be deferred. A chown still
  // clears set-id bits and capabilities, even if the owner stays the same.
  const bool same = set.mode.value_or(inode.mode & 07777) == (inode.mode & 07777) &&
                    set.uid.value_or(inode.uid) == inode.uid && set.gid.value_or(inode.gid) == inode.gid;
  const bool times_only = same && (IsPlain(inode) || !(set.uid || set.gid || set.kill_suid_gid));
  if (times_only) set = {.inode = node.id, .atime = set.atime, .mtime = set.mtime};
  if (!set.ctime) set.ctime = clock.Wall();
  const bool attached = node.buffer()->SetAttributes(set);
  if (attached && (times_only || InjectedBug("owner_waits_for_data"))) return true;
  (void)data.Flush(node.id, true);
  const data::Uncommitted left = node.GetUncommitted();
  if (attached && !left.attributes && left.discards == dirty.discards) return true;
  // Only the earlier attributes have been acknowledged.
  if (attached) node.buffer()->ClearAttributes(set);
  if (attached && dirty.attributes) node.buffer()->SetAttributes(*dirty.attributes);
  return false;
}

Result<meta::Inode> VfsCore::ExecuteSetAttr(Node& node, meta::SetAttrOp request) {
  const std::optional<meta::SetAttrOp> deferred = node.GetUncommitted().attributes;
  // A truncation or an explicit mtime overrides the time of writes that are not stored yet.
  const bool sets_mtime = request.mtime || request.size;
  // Any other mutation leaves the deferred times with the data, which would otherwise override them.
  if (deferred && (sets_mtime || request.atime)) {
    const auto mtime = request.mtime;
    MergeEarlier(*deferred, &request);
    if (request.size) request.mtime = mtime;
  }
  if (node.buffer() != nullptr && (sets_mtime || request.mtime)) node.buffer()->ClearWriteTime();
  ASSIGN_OR_RETURN(meta::Inode inode, meta.Execute(request));
  node.NoteMtime(inode);
  if (deferred && (sets_mtime || request.atime)) node.buffer()->ClearAttributes(*deferred);
  return inode;
}

void VfsCore::CommitDeferredAttributes(Node& node) {
  if (const data::Uncommitted dirty = node.GetUncommitted(); !dirty.attributes || dirty.end > 0) return;
  // Serialize with flushes, which may commit the attributes first.
  (void)data.MutateRange(node.id, 0, 0, [&]() -> Status {
    const auto left = node.GetUncommitted().attributes;
    if (!left) return {};
    const auto set = ExecuteSetAttr(node, *left);
    // They stay deferred, unless the file is gone or has become immutable or append-only.
    if (set || set.error().code() == Code::kNotFound || set.error().code() == Code::kNotPermitted)
      node.buffer()->ClearAttributes(*left);
    return {};
  });
}

void VfsCore::FlushAttributes(Node& node) {
  (void)data.Flush(node.id, true);
  CommitDeferredAttributes(node);
}

Entry VfsCore::MakeEntry(meta::Inode inode, bool maybe_dirty) {
  nodes.AddLookup(inode.id);
  if (inode.is_file() && maybe_dirty) inode = Attributes(inode.id).value_or(inode);
  return {std::move(inode), true};
}

void VfsCore::AfterUnlink(const meta::Inode& inode) {
  if (const NodeRef node = nodes.Find(inode.id); node && FateOf(inode) != Node::Fate::kLives) {
    // The deletion may have been lost already.
    if (node->GetLoss() && FateOf(meta.GetInode(inode.id)) == Node::Fate::kLives) return;
    nodes.NoteDeleted(*node, FateOf(inode));
    if (nodes.IsOpen(*node)) ChargeOrphan(inode.id);
  }
  if (inode.nlink > 0) return;
  deletions.NoteOrphan(inode);
  if (nodes.SetOrphan(inode.id, true)) return PurgeOrphan(inode.id);
  for (const InodeId earlier : quotas.NoteOrphan(inode)) {
    if (nodes.IsOrphan(earlier)) ChargeOrphan(earlier);
  }
}

void VfsCore::ChargeOrphan(InodeId file) {
  if (meta.quotas().tracks_usage())
    (void)meta.quotas().AnnounceLength(file, data.DirtyEnd(file), /*exactly=*/true);
}

void VfsCore::PurgeOrphan(InodeId inode) {
  const NodeRef node = nodes.Find(inode);
  // A file in the trash needs its dirty data, and any mount may have restored it by now.
  const bool matters = node && (data.IsDirty(inode) || node->GetLoss() || node->HasDataAtRisk());
  if (!deletions.has_trashed() || (matters && FateOf(meta.GetInode(inode)) == Node::Fate::kDeleted)) {
    data.Forget(inode);
    if (node && node->buffer() != nullptr) node->buffer()->Discard();
    if (node) nodes.NoteDeleted(*node, Node::Fate::kDeleted);
  }
  meta.ReleaseOrphan(inode);
}

bool VfsCore::UpdateAtime(const meta::Inode& inode) {
  if (options.read_only || admin.remounted_read_only() || options.atime == VfsOptions::Atime::kNoatime)
    return false;
  Timestamp now = clock.Wall();
  if (options.atime == VfsOptions::Atime::kRelatime) {
    // As the kernel does for local file systems: once after each change, and once a day.
    constexpr int64_t kDay = 86'400'000'000'000;
    bool due = inode.atime <= inode.mtime || inode.atime <= inode.ctime || now.ns - inode.atime.ns >= kDay;
    if (!due) return false;
  }
  if (now == inode.atime) return false;
  return meta.NoteAccess(inode.id, now).ok();
}

Status VfsCore::CheckWritable(InodeId inode) const {
  if (options.read_only || IsSnapshotInode(inode)) return Code::kReadOnly;
  if (VirtualFiles::IsVirtual(inode)) return Code::kNotPermitted;
  return Status();
}

std::optional<VirtualFile> VfsCore::VirtualFileOf(InodeId parent, std::string_view name, bool bounded) {
  if (parent != meta.root()) return std::nullopt;
  const auto named = ParseVirtualName(name);
  if (!named) return std::nullopt;
  // A real entry takes precedence. It can exist if this mount's root is a subdirectory for other mounts.
  if (bounded ? root.HasEntry(name) : meta.Lookup(parent, name).has_value()) return std::nullopt;
  return named;
}

Status VfsCore::CheckNotVirtualName(InodeId parent, std::string_view name) {
  if (options.read_only || IsSnapshotInode(parent)) return Code::kReadOnly;
  if (VirtualFileOf(parent, name, /*bounded=*/false)) return Code::kNotPermitted;
  return Status();
}

Result<meta::Inode> VfsCore::Truncate(Node& node, meta::SetAttrOp request, HandleId handle) {
  Result<meta::Inode> reply = Fail(Code::kInvalid);
  const uint64_t size = *request.size;
  kernel_cache.BeginTruncation(node, size);
  const absl::Cleanup end = [&] { kernel_cache.EndTruncation(node); };
  RETURN_IF_ERROR(appender.Store(node));
  // Store the data that survives the truncation first. Otherwise a crash could leave zeros in its place.
  const Status stored = size > 0 && node.GetUncommitted().end > 0
                            ? Flush(node, high_latency_store || meta.shared(), /*for_writer=*/false)
                            : Status();
  if (size > 0) {  // Shrinking builds on nothing that was lost, and must work on a full disk.
    ASSIGN_OR_RETURN(const meta::Inode before, Attributes(node));
    if (size > before.length) RETURN_IF_ERROR(BeginDataChange(node, handle));
  }
  if (size > 0 && stored.ok() && options.kernel_times && kernel_cache.MayHaveDirtyPages(node)) {
    ASSIGN_OR_RETURN(std::optional<meta::Inode> deferred, DeferLength(node, request));
    if (deferred) return *std::move(deferred);
  }
  const BlockingLock without_writeback(node.truncation_mu);
  const Status truncated = data.MutateRange(node.id, size, ~uint64_t{0}, [&]() -> Status {
    ++node.truncations;
    if (const uint64_t unstored_end = stored.ok() ? 0 : node.GetUncommitted().end; unstored_end > 0) {
      ASSIGN_OR_RETURN(const meta::Inode committed, meta.GetInode(node.id));
      if (committed.length < size) {  // Only the commit of the data may raise the length.
        if (unstored_end < size) return stored;
        RETURN_IF_ERROR(meta::CheckUnprotected(committed));
        RETURN_IF_ERROR(meta.CheckLocks(node.id));
        request.size.reset();
        request.mtime = request.mtime.value_or(clock.Wall());
        reply = ExecuteSetAttr(node, request);
        if (!reply) return reply.error();
        reply->length = size;
        node.deferred_length = 0;
        node.WithPages([&](KernelPages& pages) { pages.NoteAttributes(*reply); });
        return Status();
      }
    }
    do {  // A file with very many records is truncated in several steps.
      data::DirtyFile* const buffer = node.buffer();
      if (buffer != nullptr) buffer->BeginTruncation();
      reply = ExecuteSetAttr(node, request);
      if (buffer != nullptr) buffer->EndTruncation(reply ? reply->version : 0);
      if (!reply) return reply.error();
      node.WithPages([&](KernelPages& pages) { pages.NoteAttributes(*reply); });
    } while (reply->length > size);
    node.deferred_length = 0;
    return Status();
  });
  if (!truncated.ok() && !stored.ok()) NoteFailureReported(node);
  RETURN_IF_ERROR(truncated);
  node.WithPages([&](KernelPages& pages) { pages.NoteTruncated(size); });
  node.version = reply->version;
  node.quota.admitted_end = 0;
  nodes.CollectRefusal(node);
  if (size > 0 || !InjectedBug("crash_forgets_truncation"))
    nodes.NoteChange(node, {.data = true, .length = size, .truncates = true});
  if (size == 0) node.Supersede();
  // Dirty data beyond `size` no longer counts toward quotas.
  if (meta.quotas().tracks_usage()) (void)meta.quotas().AnnounceLength(node.id, size, /*exactly=*/true);
  return reply;
}

Result<std::optional<meta::Inode>> VfsCore::DeferLength(Node& node, meta::SetAttrOp request) {
  const uint64_t size = *std::exchange(request.size, std::nullopt);
  std::optional<meta::Inode> reply;
  RETURN_IF_ERROR(data.MutateRange(node.id, 0, 0, [&]() -> Status {
    ASSIGN_OR_RETURN(const meta::Inode committed, meta.GetInode(node.id));
    if (size <= std::max(committed.length, node.GetUncommitted().end) || size > layout.max_file_size() ||
        !meta::CheckUnprotected(committed).ok() || InjectedBug("length_overtakes_pages"))
      return {};
    if (meta.quotas().tracks_usage() && !InjectedBug("deferred_length_ignores_quota"))
      RETURN_IF_ERROR(meta.quotas().AnnounceLength(node.id, size, /*exactly=*/size < node.deferred_length));
    request.mtime = request.mtime.value_or(clock.Wall());
    ASSIGN_OR_RETURN(reply, ExecuteSetAttr(node, request));
    node.deferred_length = reply->length = size;
    return {};
  }));
  if (!reply) return reply;
  node.quota.admitted_end = 0;
  nodes.NoteChange(node, {.data = true, .length = size, .truncates = true});
  kernel_cache.WriteBackPages(node.id, /*offset=*/0, [this, id = node.id, size] {
    if (const NodeRef written = nodes.Find(id)) (void)CommitDeferredLength(*written, size);
  });
  return reply;
}

Status VfsCore::CommitDeferredLength(Node& node, uint64_t only) {
  if (node.deferred_length == 0) return {};
  RETURN_IF_ERROR(Flush(node, high_latency_store, /*for_writer=*/false));
  return data.MutateRange(node.id, 0, 0, [&]() -> Status {
    const uint64_t size = node.deferred_length;
    if (size == 0 || (only != 0 && only != size)) return {};
    Result<meta::Inode> inode = meta.GetInode(node.id);
    if (inode && inode->length < size)
      inode = meta.Execute(
          meta::SetAttrOp{.inode = node.id, .size = size, .mtime = inode->mtime, .ctime = inode->ctime});
    if (!inode && inode.error().code() != Code::kNotFound)
      nodes.RecordLoss(node,
                       {Loss::Kind::kWrite, "a truncation could not be committed", inode.error().code()});
    node.deferred_length = 0;
    return {};
  });
}

Status VfsCore::CollectPagesBelow(Node& node, uint64_t hole_end) {
  if (!options.kernel_times || !kernel_cache.MayHaveDirtyPages(node)) return {};
  ASSIGN_OR_RETURN(const meta::Inode inode, meta.GetInode(node.id));
  // The write buffer can have holes too, because the kernel has just sent the pages of the range itself.
  if (hole_end <= inode.length || InjectedBug("allocation_overtakes_pages")) return {};
  return kernel_cache.WriteBackPagesAndWait({&node.id, 1}, inode.length);
}

bool VfsCore::HasCapabilities(Node& node, const meta::Inode& inode, HandleId handle) {
  constexpr Duration kCacheTime = std::chrono::seconds(1);
  if ((inode.flags & meta::kHasXattrs) == 0) return false;
  const SteadyTime now = clock.Steady();
  if (node.FindHandle(handle).value_or(Handle()).no_capabilities_until > now) return false;
  const auto value = meta.Execute(meta::GetXattrOp{inode.id, "security.capability"});
  const bool none = !value && value.error().code() == Code::kNoAttribute;
  if (none) node.WithHandle(handle, [&](Handle& open) { open.no_capabilities_until = now + kCacheTime; });
  return !none;
}

Result<meta::Inode> VfsCore::DropForeignSetgid(const Caller& caller, meta::Inode inode) {
  if (!inode.is_file() || (inode.mode & (S_ISGID | S_IXGRP)) != S_ISGID ||
      !meta::CheckUnprotected(inode).ok() || InGroup(caller, inode.gid))
    return inode;
  return meta.Execute(meta::SetAttrOp{.inode = inode.id, .mode = inode.mode & 07777 & ~uint32_t{S_ISGID}});
}

Opened VfsCore::AddHandle(Node& node, Handle handle) {
  syncer.CheckLostObjects();  // The new handle has no part in an earlier loss.
  const Opened opened{.handle = handle.id = next_handle.fetch_add(1, std::memory_order_relaxed)};
  open_writers += handle.writes();
  nodes.AddHandle(node, std::move(handle));
  return opened;
}

Opened VfsCore::OpenFile(Node& node, const meta::Inode& inode, int flags) {
  if (inode.nlink == 0) ChargeOrphan(inode.id);
  Handle handle{.flags = flags};
  handle.append_only = (inode.flags & meta::kAppendOnly) != 0 && handle.writes();
  // The offset of an append is known only here, so the kernel must not cache the data at its own offset. And
  // a page does not show whether it was written at the end of an append-only file.
  const bool direct = handle.append_only || (meta.shared() && (options.direct_io || (flags & O_APPEND) != 0));
  if (handle.writes()) quotas.Examine(node);
  node.version = inode.version;
  if (meta.shared() && (flags & kOpenForExec) != 0 && kernel_cache.attached())
    handle.program_version = inode.version;
  if (meta.shared() && (flags & O_ACCMODE) == O_RDWR) handle.mapped_version = inode.version;
  Opened opened = AddHandle(node, handle);
  opened.direct = direct;
  if (!meta.shared()) return opened;
  // The writeback of a mapping could undo a concurrent write that has bypassed its page.
  const bool may_bypass = kernel_cache.maps_direct_files() && !handle.program_version && !handle.writes();
  node.WithPages([&](KernelPages& pages) {
    // sendfile(2) and mappings use the length from before the open.
    const uint64_t known_length = kernel_cache.WasJustRecalled(node.id) ? 0 : pages.length();
    opened.has_grown = known_length < inode.length && kernel_cache.attached() &&
                       (flags & O_ACCMODE) != O_WRONLY && !handle.program_version;
    opened.keep_cache = pages.Open(inode, opened.handle);
    opened.has_grown = opened.has_grown && !opened.keep_cache && !InjectedBug("open_keeps_old_length");
    if (opened.has_grown) pages.ForgetLength();
    opened.direct |= pages.IsContended(inode, clock.Wall()) && may_bypass;
  });
  if (inode.is_file() && kernel_cache.attached()) TrackPages(node, inode, handle, &opened);
  return opened;
}

void VfsCore::TrackPages(Node& node, const meta::Inode& inode, const Handle& handle, Opened* opened) {
  opened->keep_cache = node.TrackOrigins(idle_origins, handle, inode.version, opened->keep_cache);
  // Even a handle that bypasses the page cache uses it for mappings and for sendfile(2).
  if ((handle.flags & O_ACCMODE) != O_WRONLY && !handle.program_version) kernel_cache.Watch(node);
}

}  // namespace curvefs::vfs
