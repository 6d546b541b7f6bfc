#include "client/vfs/durability.h"

#include <algorithm>

#include "client/meta/request_context.h"
#include "common/base/log.h"
#include "common/base/wording.h"

namespace curvefs::vfs {
namespace {

// With more dirty bytes than this, no data is deferred, which bounds what a recall has to wait for.
constexpr uint64_t kMaxDeferredBytes = 32 << 20;

}  // namespace

Status Durability::Fsync(InodeId inode, HandleId handle, bool) {
  state_.Count(OperationKind::kFsync);
  if (options_.read_only || VirtualFiles::IsVirtual(inode)) return Status();
  RETURN_IF_ERROR(CheckHandle(inode, handle));
  const NodeRef node = nodes_.Activate(inode);
  Status synced = Store(*node);
  if (synced.ok()) synced = state_.syncer.SyncNode(*node);
  if (nodes_.has_losses() && InjectedBug("other_fsync_takes_error")) {
    for (const NodeRef& lost : nodes_.ListLost()) (void)lost->ReportToSync(/*handle=*/0);
  }
  RETURN_IF_ERROR(node->ReportToSync(handle));
  return synced;
}

Status Durability::FsyncDir(InodeId inode, HandleId handle) {
  state_.Count(OperationKind::kFsync);
  if (options_.read_only) return Status();
  RETURN_IF_ERROR(CheckHandle(inode, handle));
  const NodeRef node = nodes_.Activate(inode);
  if (inode != meta_.root()) {
    const Status synced = state_.syncer.SyncNode(*node);
    RETURN_IF_ERROR(node->ReportToSync(handle));
    return synced;
  }
  // Most kernels do not forward syncfs(2) to FUSE, so an fsync of the root serves that purpose.
  const Status synced = SyncFs();
  if (!synced.ok()) {
    for (const NodeRef& file : nodes_.ListActive()) NoteFailureReported(*file);
  }
  if (!node->GetLoss()) return synced;
  const std::vector<NodeRef> lost = nodes_.ListLost();
  const Status reported = node->ReportToSync(handle);
  if (reported.ok()) return synced;
  for (const NodeRef& each : lost) each->MarkReported();
  return reported;
}

Status Durability::SyncFs() {
  if (options_.read_only) return Status();
  Status flushed = FlushAll();
  for (const NodeRef& node : nodes_.ListActive()) {
    if (flushed.ok()) flushed = CommitDeferredLength(*node);
    attributes_.CommitDeferredAttributes(*node);
  }
  const Status synced = state_.syncer.SyncAll();
  return flushed.ok() ? synced : flushed;
}

Status Durability::SyncMetadata(uint64_t losses) {
  if (options_.read_only) return {};
  RETURN_IF_ERROR(meta_.Sync());
  if (nodes_.loss_count() == losses) return {};
  return {Code::kIo, "acknowledged writes or metadata changes were lost; see the mount's log"};
}

Status Durability::Shutdown() {
  constexpr Duration kTidying = std::chrono::seconds(5);
  state_.control.Stop();
  if (!options_.read_only) {
    const Status appended = state_.appender.StoreAll(), flushed = data_.FlushForShutdown();
    // After a failure, commit what was stored, without waiting for the object store again.
    const Status synced = flushed.ok() ? SyncFs() : state_.syncer.SyncAll();
    const Status stored = !flushed.ok() ? flushed : !synced.ok() ? synced : appended;
    for (const NodeRef& node : stored.ok() ? std::vector<NodeRef>() : nodes_.ListActive()) {
      if (!node->IsUnsynced() || nodes_.IsOrphan(node->id)) continue;
      nodes_.RecordLoss(*node, {node->HasDataAtRisk() ? Loss::Kind::kWrite : Loss::Kind::kMetadata,
                                "the client exited before they were known to be stored"});
    }
    state_.syncer.LogLosses();
    if (!stored.ok()) {
      const Status lost = CheckLossesReported();
      return lost.ok() ? stored : Status(stored.code(), lost.message() + ": " + ErrorText(stored));
    }
  }
  state_.syncer.Stop();
  data_.FinishCompaction(kTidying);
  return {};
}

Status Durability::CheckLossesReported() {
  constexpr size_t kMaxNamed = 3;
  std::vector<std::string> paths;
  for (LostPath& lost : state_.syncer.ListLosses()) {
    if (!lost.reported) paths.push_back(std::move(lost.path));
  }
  if (paths.empty() || InjectedBug("umount_hides_loss")) return {};
  const size_t named = std::min(paths.size(), kMaxNamed);
  return {Code::kIo,
          fmt::format("unsynced changes to {}{} were lost, and no call has reported that",
                      fmt::join(std::span(paths).first(named), ", "),
                      named < paths.size() ? fmt::format(" and {} more", paths.size() - named) : "")};
}

Status Durability::CheckHandle(InodeId inode, HandleId handle) {
  if (handle == 0 || handle >= state_.first_own_handle) return {};
  const NodeRef node = nodes_.Activate(inode);
  if (node->FindHandle(handle)) return {};
  node->MarkReported();
  return {Code::kIo,
          "the file or a lock on it was lost in a restart of the mount process; open the file again"};
}

Status Durability::Flush(Node& node, bool durable_soon, bool for_writer) {
  Status s = data_.Flush(node.id, durable_soon);
  if (s.code() == Code::kBusy) s = data_.Flush(node.id, durable_soon);
  if (!s.ok() && for_writer) NoteFailureReported(node);
  nodes_.CollectRefusal(node);
  return s;
}

// The application may repeat its work on another mount, and the old data must not overwrite that.
void Durability::NoteFailureReported(Node& node) {
  if (!meta_.shared() || node.GetUncommitted().end == 0 || InjectedBug("failed_write_overtakes")) return;
  node.buffer()->RequireUnchanged();
  node.NoteFailureReported();
}

// On a shared file system, data that fails for lack of space is discarded, because it would fill the write
// cache.
Status Durability::Store(Node& node, bool for_writer) {
  const Status appended = state_.appender.Store(node);
  Status s = Flush(node, true, for_writer);
  if (s.ok()) s = CommitDeferredLength(node);
  attributes_.CommitDeferredAttributes(node);
  if (s.ok() && node.buffer() != nullptr) meta_.AwaitWatchers(node.id);
  if (meta_.shared() && IsOutOfSpace(s.code()))
    nodes_.RecordLoss(node, {Loss::Kind::kData, "there was no space for the data", s.code()});
  return s.ok() ? appended : s;
}

Status Durability::StoreForNextHolder(Node& node) {
  client::LetKilledCallerWait();
  const Status s = Store(node);
  if (!s.ok() && meta_.shared() && node.GetUncommitted().end > 0)
    nodes_.RecordLoss(node,
                      {Loss::Kind::kData, "the data could not be stored before its file lock was released"});
  return s;
}

Status Durability::CommitDeferredLength(Node& node, uint64_t only) {
  if (node.deferred_length == 0) return {};
  RETURN_IF_ERROR(Flush(node, state_.high_latency_store, /*for_writer=*/false));
  return data_.MutateRange(node.id, 0, 0, [&]() -> Status {
    const uint64_t size = node.deferred_length;
    if (size == 0 || (only != 0 && only != size)) return {};
    Result<meta::Inode> inode = meta_.GetInode(node.id);
    if (inode && inode->length < size)
      inode = meta_.Execute(
          meta::SetAttrOp{.inode = node.id, .size = size, .mtime = inode->mtime, .ctime = inode->ctime});
    if (!inode && inode.error().code() != Code::kNotFound)
      nodes_.RecordLoss(node,
                        {Loss::Kind::kWrite, "a truncation could not be committed", inode.error().code()});
    node.deferred_length = 0;
    return {};
  });
}

bool Durability::TryDefer(InodeId id) {
  return meta_.IsDelegated(id) && HasSpaceToDefer() &&
         data_.RunBetweenFlushes(id, [&] { return meta_.DeferData(id, std::nullopt); });
}

bool Durability::HasSpaceToDefer() const {
  return data_.unstored_bytes() <= kMaxDeferredBytes && !data_.LacksReservedSpace();
}

void Durability::RecordSessionLoss(const client::SessionLoss& loss) {
  const NodeRef node = nodes_.Activate(loss.inode);
  if (loss.write_lock) {
    node->WithPages(std::mem_fn(&KernelPages::Invalidate));
    if (node->pending_writes > 0 || node->GetUncommitted().end > 0)
      nodes_.RecordLoss(*node, {Loss::Kind::kData, "the file lock expired with the metaserver session"});
    return;
  }
  const bool open = nodes_.IsOpen(*node);
  const bool lacks_data = loss.data || (loss.deleted && node->HasDataAtRisk());
  if (loss.deleted && !loss.creation) (void)nodes_.SetOrphan(loss.inode, false);
  // The directory reports a lost deletion. The file matters only if it comes back without its data.
  if (loss.deleted && !open && (loss.creation || !lacks_data)) return;
  if (lacks_data && !open && InjectedBug("fence_forgets_closed_file")) {
    if (node->buffer() != nullptr) node->buffer()->Discard();
    return nodes_.RecordLoss(*nodes_.Activate(meta_.root()), {Loss::Kind::kSyncOnly});
  }
  const bool of_data = lacks_data || (loss.creation && (node->HasWriters() || node->buffer() != nullptr));
  nodes_.RecordLoss(*node,
                    {of_data ? Loss::Kind::kData : Loss::Kind::kMetadata, "the mount was fenced or evicted"});
}

}  // namespace curvefs::vfs
