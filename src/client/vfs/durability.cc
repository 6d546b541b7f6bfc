// VfsImpl: storing and syncing changes, the causes of their loss, and restarts of the mount process.
#include <algorithm>

#include "client/cluster/request_context.h"
#include "client/vfs/vfs_core.h"
#include "common/base/injected_bug.h"
#include "common/base/log.h"

namespace curvefs::vfs {
namespace {

// With more dirty bytes than this, no data is deferred, which bounds what a recall has to wait for.
constexpr uint64_t kMaxDeferredBytes = 32 << 20;

}  // namespace

// ---- Storing

Status VfsCore::Flush(Node& node, bool durable_soon, bool for_writer) {
  Status s = data.Flush(node.id, durable_soon);
  if (s.code() == Code::kBusy) s = data.Flush(node.id, durable_soon);
  if (!s.ok() && for_writer) NoteFailureReported(node);
  nodes.CollectRefusal(node);
  return s;
}

// The application may repeat its work on another mount, and the old data must not overwrite that.
void VfsCore::NoteFailureReported(Node& node) {
  if (!meta.shared() || node.GetUncommitted().end == 0 || InjectedBug("failed_write_overtakes")) return;
  node.buffer()->RequireUnchanged();
  node.NoteFailureReported();
}

// On a shared file system, data that fails for lack of space is discarded, because it would fill the write
// cache.
Status VfsCore::Store(Node& node, bool for_writer) {
  const Status appended = appender.Store(node);
  Status s = Flush(node, true, for_writer);
  if (s.ok()) s = CommitDeferredLength(node);
  CommitDeferredAttributes(node);
  if (s.ok() && node.buffer() != nullptr) meta.AwaitWatchers(node.id);
  if (meta.shared() && IsOutOfSpace(s.code()))
    nodes.RecordLoss(node, {Loss::Kind::kData, "there was no space for the data", s.code()});
  return s.ok() ? appended : s;
}

Status VfsCore::StoreForNextHolder(Node& node) {
  client::LetKilledCallerWait();
  const Status s = Store(node);
  if (!s.ok() && meta.shared() && node.GetUncommitted().end > 0)
    nodes.RecordLoss(node,
                     {Loss::Kind::kData, "the data could not be stored before its file lock was released"});
  return s;
}

bool VfsCore::HasSpaceToDefer() const {
  return data.unstored_bytes() <= kMaxDeferredBytes && !data.LacksReservedSpace();
}

bool VfsCore::TryDefer(InodeId id) {
  return meta.IsDelegated(id) && HasSpaceToDefer() &&
         data.RunBetweenFlushes(id, [&] { return meta.DeferData(id, std::nullopt); });
}

// ---- Syncing

Status VfsImpl::Fsync(InodeId inode, HandleId handle, bool) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kFsync);
  if (c.options.read_only || VirtualFiles::IsVirtual(inode)) return Status();
  RETURN_IF_ERROR(CheckHandle(inode, handle));
  const NodeRef node = c.nodes.Activate(inode);
  Status synced = c.Store(*node);
  if (synced.ok()) synced = c.syncer.SyncNode(*node);
  if (c.nodes.has_losses() && InjectedBug("other_fsync_takes_error")) {
    for (const NodeRef& lost : c.nodes.ListLost()) (void)lost->ReportToSync(/*handle=*/0);
  }
  RETURN_IF_ERROR(node->ReportToSync(handle));
  return synced;
}

Status VfsImpl::FsyncDir(InodeId inode, HandleId handle) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kFsync);
  if (c.options.read_only) return Status();
  RETURN_IF_ERROR(CheckHandle(inode, handle));
  const NodeRef node = c.nodes.Activate(inode);
  if (inode != c.meta.root()) {
    const Status synced = c.syncer.SyncNode(*node);
    RETURN_IF_ERROR(node->ReportToSync(handle));
    return synced;
  }
  // Most kernels do not forward syncfs(2) to FUSE, so an fsync of the root serves that purpose.
  const Status synced = SyncFs();
  if (!synced.ok()) {
    for (const NodeRef& file : c.nodes.ListActive()) c.NoteFailureReported(*file);
  }
  if (!node->GetLoss()) return synced;
  const std::vector<NodeRef> lost = c.nodes.ListLost();
  const Status reported = node->ReportToSync(handle);
  if (reported.ok()) return synced;
  for (const NodeRef& each : lost) each->MarkReported();
  return reported;
}

Status VfsImpl::SyncFs() {
  VfsCore& c = *core_;
  if (c.options.read_only) return Status();
  Status flushed = c.FlushAll();
  for (const NodeRef& node : c.nodes.ListActive()) {
    if (flushed.ok()) flushed = c.CommitDeferredLength(*node);
    c.CommitDeferredAttributes(*node);
  }
  const Status synced = c.syncer.SyncAll();
  return flushed.ok() ? synced : flushed;
}

uint64_t VfsImpl::CountLosses() {
  return core_->nodes.loss_count();
}

Status VfsImpl::SyncMetadata(uint64_t losses) {
  VfsCore& c = *core_;
  if (c.options.read_only) return {};
  RETURN_IF_ERROR(c.meta.Sync());
  if (c.nodes.loss_count() == losses) return {};
  return {Code::kIo, "acknowledged writes or metadata changes were lost; see the mount's log"};
}

Status VfsImpl::Shutdown() {
  constexpr Duration kTidying = std::chrono::seconds(5);
  VfsCore& c = *core_;
  c.control.Stop();
  if (!c.options.read_only) {
    const Status appended = c.appender.StoreAll(), flushed = c.data.FlushForShutdown();
    // After a failure, commit what was stored, without waiting for the object store again.
    const Status synced = flushed.ok() ? SyncFs() : c.syncer.SyncAll();
    const Status stored = !flushed.ok() ? flushed : !synced.ok() ? synced : appended;
    for (const NodeRef& node : stored.ok() ? std::vector<NodeRef>() : c.nodes.ListActive()) {
      if (!node->IsUnsynced() || c.nodes.IsOrphan(node->id)) continue;
      c.nodes.RecordLoss(*node, {node->HasDataAtRisk() ? Loss::Kind::kWrite : Loss::Kind::kMetadata,
                                 "the client exited before they were known to be stored"});
    }
    c.syncer.LogLosses();
    if (!stored.ok()) {
      const Status lost = CheckLossesReported();
      return lost.ok() ? stored : Status(stored.code(), lost.message() + ": " + stored.ToString());
    }
  }
  c.syncer.Stop();
  c.data.FinishCompaction(kTidying);
  return {};
}

// ---- Losses

void VfsCore::RecordSessionLoss(const client::SessionLoss& loss) {
  const NodeRef node = nodes.Activate(loss.inode);
  if (loss.write_lock) {
    node->WithPages(std::mem_fn(&KernelPages::Invalidate));
    if (node->pending_writes > 0 || node->GetUncommitted().end > 0)
      nodes.RecordLoss(*node, {Loss::Kind::kData, "the file lock expired with the metaserver session"});
    return;
  }
  const bool open = nodes.IsOpen(*node);
  const bool lacks_data = loss.data || (loss.deleted && node->HasDataAtRisk());
  if (loss.deleted && !loss.creation) (void)nodes.SetOrphan(loss.inode, false);
  // The directory reports a lost deletion. The file matters only if it comes back without its data.
  if (loss.deleted && !open && (loss.creation || !lacks_data)) return;
  if (lacks_data && !open && InjectedBug("fence_forgets_closed_file")) {
    if (node->buffer() != nullptr) node->buffer()->Discard();
    return nodes.RecordLoss(*nodes.Activate(meta.root()), {Loss::Kind::kSyncOnly});
  }
  const bool of_data = lacks_data || (loss.creation && (node->HasWriters() || node->buffer() != nullptr));
  nodes.RecordLoss(*node,
                   {of_data ? Loss::Kind::kData : Loss::Kind::kMetadata, "the mount was fenced or evicted"});
}

Status VfsImpl::CheckLossesReported() {
  constexpr size_t kMaxNamed = 3;
  std::vector<std::string> paths;
  for (LostPath& lost : core_->syncer.ListLosses()) {
    if (!lost.reported) paths.push_back(std::move(lost.path));
  }
  if (paths.empty() || InjectedBug("umount_hides_loss")) return {};
  const size_t named = std::min(paths.size(), kMaxNamed);
  return {Code::kIo,
          fmt::format("unsynced changes to {}{} were lost, and no call has reported that",
                      fmt::join(std::span(paths).first(named), ", "),
                      named < paths.size() ? fmt::format(" and {} more", paths.size() - named) : "")};
}

// ---- Restarts

void VfsImpl::Recover(bool crashed, const std::function<void(InodeId, uint64_t length)>& visit) {
  const std::string_view cause = crashed ? "the mount process crashed" : "the mount was upgraded";
  VfsCore& c = *core_;
  RecoveryTable& table = *c.options.recovery;
  c.next_handle = c.first_own_handle = table.next_handle();
  const std::vector<RecoveryTable::NodeSlot*> slots = table.Nodes();
  for (const RecoveryTable::NodeSlot* slot : slots) visit(InodeId(slot->inode.get()), slot->length.get());

  size_t revoked = 0;
  for (RecoveryTable::HandleSlot* slot : table.Handles()) {
    if (Node::IsRevoked(*slot)) {
      c.revoked_handles.Add(slot);
      continue;
    }
    const InodeId id(slot->inode.get());
    const bool is_virtual = VirtualFiles::IsVirtual(id);
    // A command ends with its process.
    const Result<meta::Inode> inode = VirtualFiles::IsControl(id) ? Fail(Code::kStale)
                                      : is_virtual                ? c.virtuals.Get(id)
                                                                  : c.meta.OpenInode(id);
    if (!is_virtual) visit(id, 0);
    if (!inode) {
      table.Remove(slot);
      if (!is_virtual) ++revoked;
      continue;
    }
    Handle handle{.id = slot->id.get(), .flags = static_cast<int>(slot->flags.get()), .slot = slot};
    const bool stats = id == VirtualFiles::IdOf(VirtualFile::kStats);
    if (is_virtual) handle.content = BufferSlice::CopyOf(stats ? c.admin.StatsText() : c.options.config_text);
    const NodeRef node = c.nodes.Activate(id);
    const bool has_pages = inode->is_file() && c.meta.shared() && !is_virtual;
    if (has_pages && (handle.flags & kOpenForExec) != 0) handle.program_version = inode->version;
    node->version = inode->version;
    if (handle.writes()) c.quotas.Examine(*node);
    c.open_writers += handle.writes();
    c.nodes.AddHandle(*node, handle);
    if (has_pages) {
      Opened opened{.handle = handle.id, .direct = c.options.direct_io || (handle.flags & O_APPEND) != 0};
      node->WithPages([&](KernelPages& pages) {
        pages.Open(*inode, handle.id);
        pages.ConfirmOpen(handle.id);
        pages.ForgetLength();  // The kernel's length and the version of its pages are unknown.
      });
      c.TrackPages(*node, *inode, handle, &opened);
      // If another mount has changed the file meanwhile, a dirty page must not be committed whole.
      const std::optional<uint64_t> mapped = node->FindHandle(handle.id)->mapped_version;
      if (mapped && *mapped != inode->version && !InjectedBug("restart_stores_whole_pages"))
        node->origins()->NoteCommittedVersion(*mapped);
    }
    if (inode->nlink == 0 && !IsSnapshotInode(id)) {
      CURVEFS_CHECK(!c.nodes.SetOrphan(id, true));
      c.deletions.NoteOrphan(*inode);
      c.ChargeOrphan(id);
    }
  }

  // Each old slot is removed last, so that another crash at any point has the same result.
  for (RecoveryTable::NodeSlot* slot : slots) {
    const NodeRef node = c.nodes.Activate(InodeId(slot->inode.get()));
    const Node::Restored restored = c.nodes.Restore(*node, *slot);
    const bool forgotten =
        restored.lost_data && !node->HasWriters() && InjectedBug("crash_forgets_closed_file");
    if ((restored.lost_data || restored.lost_metadata) && !forgotten)
      c.nodes.RecordLoss(*node, {restored.lost_data ? Loss::Kind::kData : Loss::Kind::kMetadata, cause});
    if (restored.deleted && !c.nodes.IsOpen(*node)) {
      if (const Node::Fate fate = FateOf(c.meta.GetInode(node->id)); fate != Node::Fate::kLives)
        node->Supersede(fate);
    }
    // The writers would go on under a lock that another mount may have by now.
    if (restored.locked && crashed) {
      node->RevokeWriters();
      for (const HandleId writer : node->ListWriters()) {
        node->WithHandle(writer, [&](Handle& h) { c.revoked_handles.Add(std::exchange(h.slot, nullptr)); });
        Release(node->id, writer);
        ++revoked;
      }
    }
    if (restored.locked) c.NoteLocks(*node);
    table.Remove(slot);
  }
  if (table.TakeOverflow() && crashed)
    c.nodes.RecordLoss(*c.nodes.Activate(c.meta.root()), {Loss::Kind::kMetadata, cause});
  if (revoked > 0) {
    LogWarning("some open files no longer exist or have lost a lock, and fail with EIO until they are closed",
               {{"handles", revoked}});
  }
}

Status VfsImpl::CheckHandle(InodeId inode, HandleId handle) {
  if (handle == 0 || handle >= core_->first_own_handle) return {};
  const NodeRef node = core_->nodes.Activate(inode);
  if (node->FindHandle(handle)) return {};
  node->MarkReported();
  return {Code::kIo,
          "the file or a lock on it was lost in a restart of the mount process; open the file again"};
}

bool VfsImpl::HasCommands(bool of_all_users) {
  return core_->control.HasCommands(of_all_users);
}

}  // namespace curvefs::vfs
