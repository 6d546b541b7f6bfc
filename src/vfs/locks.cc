// VfsImpl: coherence between mounts that share a file system, including advisory locks and appends.
#include <algorithm>

#include "base/blocking.h"
#include "base/log.h"
#include "client/request_context.h"
#include "vfs/vfs_core.h"

namespace curvefs::vfs {

Status VfsImpl::SetLock(InodeId inode, HandleId handle, meta::FileLock lock) {
  Core& c = *core_;
  if (VirtualFiles::IsVirtual(inode)) return Code::kNotSupported;
  // A flock belongs to the open file. The kernel reuses its owner token for it; handles are never reused.
  if (lock.kind == meta::LockKind::kWhole) lock.owner = handle;
  // The next holder, on any mount, must see what was written under a write lock, so store it before an unlock
  // or a downgrade. An unlock proceeds even if that fails, because applications do not retry unlocks.
  const bool wrote =
      lock.type != meta::LockType::kWrite && c.meta.HoldsLock(inode, [&](const meta::FileLock& held) {
        return held.type == meta::LockType::kWrite && held.kind == lock.kind && held.owner == lock.owner &&
               held.Overlaps(lock);
      });
  Status stored;
  if (lock.type == meta::LockType::kUnlock) {
    stored = wrote ? c.StoreForNextHolder(inode) : c.Store(inode);
    // The data may already have been discarded by another process's flush.
    if (const auto file = c.files.Find(handle); wrote && file && stored.ok())
      stored = file->write_error.load();
  } else if (wrote) {
    RETURN_IF_ERROR(c.Store(inode));
  }
  lock.handle = handle;
  Status set = c.meta.SetLock(inode, lock);
  return set.ok() ? stored : set;
}

Status VfsImpl::Core::Flush(InodeId id, bool durable_soon) {
  Status s = data.Flush(id, durable_soon);
  return s.code() == Code::kBusy ? data.Flush(id, durable_soon) : s;
}

// On a shared file system, data that fails for lack of space is discarded. Stored later, it could overwrite
// another mount's writes, and until then it would fill the write cache. Every handle reports the error.
Status VfsImpl::Core::Store(InodeId id) {
  const Status appended = appender.Store(id);
  Status s = Flush(id, true);
  CommitDeferredAttributes(id);
  if (meta.shared() && IsOutOfSpace(s.code())) DiscardDirty(id, s.code());
  return s.ok() ? appended : s;
}

Status VfsImpl::Core::StoreForNextHolder(InodeId id) {
  client::LetKilledCallerWait();
  const Status s = Store(id);
  if (s.ok() || !meta.shared() || data.DirtyEnd(id) == 0) return s;
  LogError("discarded dirty data that could not be stored before its file lock was released",
           {{"inode", id}, {"error", s}});
  DiscardDirty(id, Code::kIo);
  return s;
}

bool VfsImpl::Core::ReleaseLocks(InodeId id, const std::function<bool(const meta::FileLock&)>& which) {
  const auto writes = [&](const meta::FileLock& held) {
    return held.type == meta::LockType::kWrite && which(held);
  };
  if (data.DirtyEnd(id) > 0 && meta.HoldsLock(id, writes)) {
    AboutToBlock();
    (void)StoreForNextHolder(id);
  }
  return meta.ReleaseLocks(id, which);
}

std::optional<Vfs::StalePages> VfsImpl::FindStalePages(const meta::Inode& now) {
  Core& c = *core_;
  c.pages.NoteLost(c.meta.LostWriteCount());
  const auto first = c.pages.FindStalePages(now);
  if (!first || (!first->ranges.empty() && first->truncated_from == 0)) return first;
  // This mount's own concurrent write or commit can make the pages look stale, so check again.
  c.pages.AwaitCommit(now.id);
  auto newer = c.pages.FindStalePages(c.Attributes(now.id).value_or(now));
  if (newer && newer->length >= first->truncated_from) newer->truncated_from = 0;
  return newer;
}

bool VfsImpl::TruncatedSince(const StalePages& stale) {
  return core_->pages.TruncatedSince(stale);
}

std::optional<Timestamp> VfsImpl::MtimeForReader(const meta::Inode& now) {
  return core_->pages.MtimeForReader(now);
}

void VfsImpl::NotePagesInvalidated(const StalePages& stale) {
  core_->pages.NotePagesInvalidated(stale);
}

void VfsImpl::Core::DiscardDirty(InodeId id, Code why) {
  const CancellationScope uninterruptible(nullptr);  // The data must not reach the store later.
  files.SetWriteError(id, why);
  (void)data.MutateRange(id, 0, ~uint64_t{0}, [] { return Status(); });
  AfterDiscard(id);
  pages.Invalidate(id);
}

void VfsImpl::Core::HandleLostLock(InodeId id) {
  if (data.DirtyEnd(id) == 0) return pages.Invalidate(id);
  LogError("discarded dirty data because its file lock was lost when the session expired", {{"inode", id}});
  DiscardDirty(id, Code::kIo);
}

Result<std::optional<meta::FileLock>> VfsImpl::LockConflict(InodeId inode, const meta::FileLock& wanted) {
  if (VirtualFiles::IsVirtual(inode)) return Fail(Code::kNotSupported);
  return core_->meta.LockConflict(inode, wanted);
}

bool VfsImpl::ReleaseLocks(InodeId inode, uint64_t owner) {
  if (VirtualFiles::IsVirtual(inode)) return false;
  return core_->ReleaseLocks(inode, [owner](const meta::FileLock& held) {
    return held.kind == meta::LockKind::kRange && held.owner == owner;
  });
}

// Appends are gathered only during a burst, only if the file has no advisory lock (they must not outlive it),
// and only if storing them does not depend on the object store. The burst is tracked per file, not per
// handle, because writers that queue in the kernel would each appear to pause.
Status VfsImpl::Core::AppendShared(InodeId id, OpenFile* file, const BufferSlice& bytes, bool synced) {
  constexpr Duration kMaxBurstPause = std::chrono::milliseconds(2);  // The longest pause within a burst.
  constexpr uint64_t kMinBurstLength = 16;
  // Under a delegation, the write cache gathers the appends.
  if (file == nullptr || !options.gather_appends || meta.IsDelegated(id))
    return appender.Append(id, bytes, /*gather=*/false, file != nullptr ? &file->append_error : nullptr);
  const auto burst = refs.BurstOf(id);
  const uint64_t in_a_row = clock.Steady() - burst.ended > kMaxBurstPause ? 1 : burst.appends + 1;
  const bool gather =
      ++file->appends > kMinBurstLength && in_a_row > kMinBurstLength && !synced &&
      file->write_error == Code::kOk && data.MayStage(Appender::kMaxGathered) &&
      !meta.HoldsLock(id, [](const meta::FileLock& held) { return held.kind != meta::LockKind::kAppend; });
  const Status s = appender.Append(id, bytes, gather, &file->append_error);
  refs.SetBurst(id, {.appends = s.ok() ? in_a_row : 0, .ended = clock.Steady()});
  return s;
}

Status VfsImpl::Core::LockEnd(InodeId id, bool locked) {
  return meta.SetLock(id, {.kind = meta::LockKind::kAppend,
                           .type = locked ? meta::LockType::kWrite : meta::LockType::kUnlock});
}

Status VfsImpl::Core::StoreAtEnd(InodeId id, const BufferSlice& bytes) {
  // The write below may wait for memory while it blocks the file's flushes, so the file must hold little.
  constexpr uint64_t kMaxDirtyBytes = 1 << 20;
  if (data.DirtyBytes(id) > kMaxDirtyBytes) RETURN_IF_ERROR(Flush(id, false));
  uint64_t end = ~uint64_t{0};
  bool deferred = false;
  // No flush may commit the bytes before they are either deferred or conditional on the file's length.
  Status s = data.MutateRange(id, 0, 0, [&]() -> Status {
    const uint64_t dirty_end = data.DirtyEnd(id);
    ASSIGN_OR_RETURN(const meta::Inode stored, meta.GetInode(id));
    end = std::max(stored.length, dirty_end);
    const Status written = BufferWrite(id, end, bytes, /*timed=*/true);
    deferred = written.ok() && HasSpaceToDefer() && meta.DeferData(id, stored.version);
    if (!deferred) index.ExpectLength(id, stored.length);
    return written;
  });
  pages.Invalidate(id);
  if (deferred || end == ~uint64_t{0}) return s;
  if (s.ok()) s = data.Flush(id, true);
  // The next append uses the same offset, so these bytes must never be stored later.
  if (!s.ok()) {
    const CancellationScope uninterruptible(nullptr);
    (void)data.MutateRange(id, end, ~uint64_t{0}, [] { return Status(); });
    AfterDiscard(id);
    pages.Invalidate(id);
  }
  index.ExpectLength(id, std::nullopt);
  return s;
}

void VfsImpl::Core::OnAppendsDropped(InodeId id, const Status& why) {
  LogError("discarded acknowledged appends that could not be stored", {{"inode", id}, {"error", why}});
  files.SetWriteError(id, IsOutOfSpace(why.code()) ? why.code() : Code::kIo, /*in_append=*/true);
}

}  // namespace curvefs::vfs
