// VfsImpl: coherence between mounts that share a file system, including advisory locks and appends.
#include <absl/cleanup/cleanup.h>

#include <algorithm>
#include <functional>

#include "client/vfs/vfs_core.h"
#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/injected_bug.h"

namespace curvefs::vfs {

// ---- Advisory locks

Status VfsImpl::SetLock(InodeId inode, HandleId handle, meta::FileLock lock) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kSetLock);
  if (VirtualFiles::IsVirtual(inode)) return Code::kNotSupported;
  const NodeRef node = c.nodes.Activate(inode);
  // A flock belongs to the open file. The kernel reuses its owner token for it; handles are never reused.
  if (lock.kind == meta::LockKind::kWhole) lock.owner = handle;
  // The next holder, on any mount, must see what was written under a write lock, so store it before an unlock
  // or a downgrade. An unlock proceeds even if that fails, because applications do not retry unlocks.
  const bool wrote =
      lock.type != meta::LockType::kWrite && c.meta.HoldsLock(inode, [&](const meta::FileLock& held) {
        return held.type == meta::LockType::kWrite && held.kind == lock.kind && held.owner == lock.owner &&
               held.Overlaps(lock);
      });
  const bool unlocks = lock.type == meta::LockType::kUnlock;
  Status stored;
  if (unlocks) {
    stored = wrote ? c.StoreForNextHolder(*node)
                   : c.Store(*node, node->FindHandle(handle).value_or(Handle()).writes());
    // The data may already have been discarded by another process's flush.
    if (const Status lost = wrote ? node->ReportToClose(handle) : Status(); stored.ok()) stored = lost;
  } else if (wrote) {
    RETURN_IF_ERROR(c.Store(*node));
  }
  lock.handle = handle;
  const Status set = c.meta.SetLock(inode, lock);
  c.NoteLocks(*node, set.ok() && !unlocks ? handle : 0);
  return set.ok() ? stored : set;
}

void VfsCore::NoteLocks(Node& node, HandleId acquired_by) {
  const auto is_advisory = [](const meta::FileLock& held) {
    if (held.type == meta::LockType::kRead && InjectedBug("crash_forgets_read_lock")) return false;
    return held.kind != meta::LockKind::kAppend;
  };
  const MutexLock lock(locks_mu);
  node.NoteLocks(meta.HoldsLock(node.id, is_advisory) || meta.HasLostLock(node.id), acquired_by);
}

bool VfsCore::ReleaseLocks(Node& node, const std::function<bool(const meta::FileLock&)>& which) {
  const auto writes = [&](const meta::FileLock& held) {
    return held.type == meta::LockType::kWrite && which(held);
  };
  if (node.GetUncommitted().end > 0 && meta.HoldsLock(node.id, writes)) {
    AboutToBlock();
    (void)StoreForNextHolder(node);
  }
  const bool released = meta.ReleaseLocks(node.id, which);
  if (released) NoteLocks(node);
  return released;
}

Result<std::optional<meta::FileLock>> VfsImpl::LockConflict(InodeId inode, const meta::FileLock& wanted) {
  core_->Count(OperationKind::kGetLock);
  if (VirtualFiles::IsVirtual(inode)) return Fail(Code::kNotSupported);
  return core_->meta.LockConflict(inode, wanted);
}

bool VfsImpl::ReleaseLocks(InodeId inode, uint64_t owner) {
  if (VirtualFiles::IsVirtual(inode)) return false;
  return core_->ReleaseLocks(*core_->nodes.Activate(inode), [owner](const meta::FileLock& held) {
    return held.kind == meta::LockKind::kRange && held.owner == owner;
  });
}

// ---- Writes and appends

Status VfsCore::WriteShared(Node& node, uint64_t at, BufferSlice bytes, const data::WriteOptions& write,
                            uint64_t length) {
  if (at > layout.max_file_size() || bytes.size > layout.max_file_size() - at) return Code::kFileTooBig;
  // The write can wait for memory, space or a quota. If its lock is lost from now on, it counts as dirty
  // data.
  ++node.pending_writes;
  const absl::Cleanup finish = [&] { --node.pending_writes; };
  RETURN_IF_ERROR(meta.CheckLocks(node.id));
  if (write.from_page_cache) {
    // A mapping cannot extend the file. But the kernel keeps writing pages back during an open with O_TRUNC,
    // and they must not undo it.
    const BlockingLock without_truncation(node.truncation_mu);
    if (node.truncations > 0 && at + bytes.size > node.WithPages(std::mem_fn(&KernelPages::max_length))) {
      ASSIGN_OR_RETURN(const meta::Inode inode, Attributes(node));
      if (at >= inode.length) return {};
      bytes = bytes.Sub(0, std::min<uint64_t>(bytes.size, inode.length - at));
    }
    return BufferWrite(node, at, std::move(bytes), write);
  }
  ASSIGN_OR_RETURN(const bool buffered, quotas.MayBuffer(node, length, at + bytes.size));
  if (buffered) return BufferWrite(node, at, std::move(bytes), write);
  AboutToBlock();
  if (!LockUnlessCancelled(node.appends.mu)) return CancelledError();
  const AdoptedLock lock(node.appends.mu);
  RETURN_IF_ERROR(
      Flush(node, true));  // The earlier writes are acknowledged, so they must not share its fate.
  return StoreWrite(node, at, bytes, *write.discards, /*acknowledged=*/false);
}

// Appends are gathered only during a burst, only if the file has no advisory lock (they must not outlive it),
// and only if storing them depends neither on the object store nor on a quota. The burst is tracked per file,
// not per handle, because writers that queue in the kernel would each appear to pause.
Status VfsCore::AppendShared(Node& node, HandleId handle, const BufferSlice& bytes, uint64_t length,
                             bool synced) {
  constexpr Duration kMaxBurstPause = std::chrono::milliseconds(2);  // The longest pause within a burst.
  constexpr uint64_t kMinBurstLength = 16;
  // Under a delegation, the write cache gathers the appends.
  if (!options.gather_appends || meta.IsDelegated(node.id))
    return appender.Append(node, handle, bytes, /*gather=*/false);
  bool handle_qualifies = false;
  node.WithHandle(handle, [&](Handle& open) {
    handle_qualifies = ++open.appends > kMinBurstLength && open.sync_error == Code::kOk;
  });
  const uint64_t in_a_row =
      clock.Steady() - node.appends.burst_ended.load() > kMaxBurstPause ? 1 : node.appends.burst + 1;
  const bool gather =
      handle_qualifies && in_a_row > kMinBurstLength && !synced && data.MayStage(Appender::kMaxGathered) &&
      !meta.HoldsLock(node.id,
                      [](const meta::FileLock& held) { return held.kind != meta::LockKind::kAppend; }) &&
      quotas.MayBuffer(node, length, length + Appender::kMaxGathered).value_or(false);
  const Status s = appender.Append(node, handle, bytes, gather);
  node.appends.burst = s.ok() ? in_a_row : 0;
  node.appends.burst_ended = clock.Steady();
  return s;
}

Status VfsCore::LockEnd(InodeId id, bool locked) {
  return meta.SetLock(id, {.kind = meta::LockKind::kAppend,
                           .type = locked ? meta::LockType::kWrite : meta::LockType::kUnlock});
}

Status VfsCore::StoreWrite(Node& node, std::optional<uint64_t> at, const BufferSlice& bytes,
                           uint64_t discards, bool acknowledged) {
  // The write below may wait for memory while it blocks the file's flushes, so the file must hold little.
  constexpr uint64_t kMaxDirtyBytes = 1 << 20;
  if (node.GetUncommitted().bytes > kMaxDirtyBytes) RETURN_IF_ERROR(Flush(node, false));
  data::DirtyFile& buffer = *node.buffer();
  const bool appends = !at;
  bool buffered = false, deferred = false;
  const auto invalidate = [&] { node.WithPages(std::mem_fn(&KernelPages::Invalidate)); };
  // No other flush may see the bytes unless they are deferred. It would take their refusal for its own
  // failure.
  const Status s = data.MutateRange(node.id, 0, 0, [&]() -> Status {
    const uint64_t dirty_end = node.GetUncommitted().visible_end;
    ASSIGN_OR_RETURN(const meta::Inode stored, meta.GetInode(node.id));
    if (appends) {
      at = std::max(stored.length, dirty_end);
      // Another mount can append there first, if the append lock ends with a delegation or a session.
      if (!InjectedBug("pending_append_hides_data")) buffer.HideFrom(*at);
    }
    buffered = true;
    Status written = BufferWrite(node, *at, bytes, {.time = clock.Wall(), .discards = discards});
    deferred = appends && written.ok() && HasSpaceToDefer() && meta.DeferData(node.id, stored.version);
    if (deferred) buffer.ShowAll();
    if (appends) invalidate();
    if (deferred) return {};
    buffer.BeginSynchronousWrite(appends ? std::optional(stored.length) : std::nullopt, acknowledged);
    if (written.ok()) written = data.FlushDuringMutation(buffer);
    // A conflict with another mount's write to a small file is not a failure.
    while (!appends && written == Code::kBusy) written = data.FlushDuringMutation(buffer);
    // The next append uses the same offset, and a write that has failed must never be stored later.
    const bool withdraws = !written.ok() && node.GetUncommitted().discards == discards;
    buffer.EndSynchronousWrite({*at, *at + (withdraws ? bytes.size : 0)});
    if (withdraws && node.GetUncommitted().end == 0) buffer.ClearWriteTime();
    buffer.ShowAll();
    if (appends || withdraws) invalidate();
    return written;
  });
  if (deferred || !buffered) return s;
  nodes.CollectRefusal(node);
  if (node.GetUncommitted().discards == discards) return s;
  if (!acknowledged) node.MarkReported();
  return {Code::kIo, "the file has lost data; see the mount's log"};
}

}  // namespace curvefs::vfs
