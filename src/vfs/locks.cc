// What holds between mounts that share a file system: advisory locks, and appending.
#include <algorithm>

#include "base/blocking.h"
#include "base/log.h"
#include "client/request_context.h"
#include "vfs/vfs_core.h"

namespace curvefs::vfs {

Status Vfs::SetLock(InodeId inode, HandleId handle, meta::FileLock lock) {
  Core& c = *core_;
  if (VirtualFiles::IsVirtual(inode)) return Code::kNotSupported;
  // A flock belongs to the open file. The kernel reuses its owner token for it; handles are never reused.
  if (lock.kind == meta::LockKind::kWhole) lock.owner = handle;
  // Who gets the lock next, anywhere, or a shared one beside it, reads what was written under it. It is given
  // back even so: nobody looks at the error of an unlock to try again.
  const bool wrote =
      lock.type != meta::LockType::kWrite && c.meta.HoldsLock(inode, [&](const meta::FileLock& held) {
        return held.type == meta::LockType::kWrite && held.kind == lock.kind && held.owner == lock.owner &&
               held.Overlaps(lock);
      });
  Status stored;
  if (lock.type == meta::LockType::kUnlock) {
    stored = wrote ? c.StoreForNextHolder(inode) : c.Store(inode);
    // It may have been dropped with another process's.
    if (const auto file = c.files.Find(handle); wrote && file && stored.ok()) stored = file->refused.load();
  } else if (wrote) {
    RETURN_IF_ERROR(c.Store(inode));
  }
  lock.handle = handle;
  Status set = c.meta.SetLock(inode, lock);
  return set.ok() ? stored : set;
}

Status Vfs::Core::Flush(InodeId id, bool durable_soon) {
  Status s = data.Flush(id, durable_soon);
  return s.code() == Code::kBusy ? data.Flush(id, durable_soon) : s;
}

// Stores what was written. What others may write to, too, and is refused for lack of room, is let go of:
// later it might come over theirs, and until then it would take everybody's memory. Each open file will say
// so.
Status Vfs::Core::Store(InodeId id) {
  const Status appended = appender.Store(id);
  Status s = Flush(id, true);
  SetWaiting(id);
  if (meta.shared() && IsOutOfSpace(s.code())) DiscardDirty(id, s.code());
  return s.ok() ? appended : s;
}

Status Vfs::Core::StoreForNextHolder(InodeId id) {
  client::LetKilledCallerWait();
  const Status s = Store(id);
  if (s.ok() || !meta.shared() || data.DirtyEnd(id) == 0) return s;
  Log(LogLevel::kError, "what was written last to inode " + std::to_string(id.value) +
                            " is dropped: its lock is given back, and it cannot be stored: " + s.ToString());
  DiscardDirty(id, Code::kIo);
  return s;
}

bool Vfs::Core::ReleaseLocks(InodeId id, const std::function<bool(const meta::FileLock&)>& which) {
  const auto writes = [&](const meta::FileLock& held) {
    return held.type == meta::LockType::kWrite && which(held);
  };
  if (data.DirtyEnd(id) > 0 && meta.HoldsLock(id, writes)) {
    AboutToBlock();
    (void)StoreForNextHolder(id);
  }
  return meta.ReleaseLocks(id, which);
}

std::optional<Vfs::Content> Vfs::NewerContent(const meta::Inode& now) {
  Core& c = *core_;
  c.pages.NoteLost(c.meta.Lost());
  const auto first = c.pages.Newer(now);
  if (!first || (!first->only.empty() && first->cut_from == 0)) return first;
  // It may just look so, by what this mount has written or stored meanwhile.
  c.pages.AwaitStored(now.id);
  auto newer = c.pages.Newer(c.Attributes(now.id).value_or(now));
  if (newer && newer->length >= first->cut_from) newer->cut_from = 0;
  return newer;
}

bool Vfs::CutSince(const Content& content) {
  return core_->pages.CutSince(content);
}

std::optional<Timestamp> Vfs::TimeForReader(const meta::Inode& now) {
  return core_->pages.TimeForReader(now);
}

void Vfs::KernelHas(const Content& content) {
  core_->pages.Reached(content);
}

void Vfs::Core::DiscardDirty(InodeId id, Code why) {
  const CancellationScope uninterruptible(nullptr);  // the data must not reach the store later
  files.Refuse(id, why);
  (void)data.Change(id, 0, ~uint64_t{0}, [&] {
    if (options.kept_back != nullptr) options.kept_back->Stored(id);  // nothing is kept back any more
    return Status();
  });
  Dropped(id);
  pages.Spoil(id);
}

void Vfs::Core::LostLock(InodeId id) {
  if (data.DirtyEnd(id) == 0) return pages.Spoil(id);
  Log(LogLevel::kError, "what was written last to inode " + std::to_string(id.value) +
                            " is dropped: the lock on it was lost, since this mount was silent for too long");
  DiscardDirty(id, Code::kIo);
}

Result<std::optional<meta::FileLock>> Vfs::LockConflict(InodeId inode, const meta::FileLock& wanted) {
  if (VirtualFiles::IsVirtual(inode)) return Fail(Code::kNotSupported);
  return core_->meta.LockConflict(inode, wanted);
}

bool Vfs::ReleaseLocks(InodeId inode, uint64_t owner) {
  if (VirtualFiles::IsVirtual(inode)) return false;
  return core_->ReleaseLocks(inode, [owner](const meta::FileLock& held) {
    return held.kind == meta::LockKind::kRange && held.owner == owner;
  });
}

// Appends are gathered only in a burst, never under a lock (they must not outlive it), and only where the
// object store cannot make them fail. The burst is the file's: writers who wait for each other in the kernel
// would each seem to pause.
Status Vfs::Core::AppendShared(InodeId id, OpenFile* file, const BufferSlice& bytes, bool synced) {
  constexpr Duration kInARow = std::chrono::milliseconds(2);  // from the end of one to the next
  constexpr uint64_t kGatheredFrom = 16;
  if (file == nullptr || !options.gather_appends)
    return appender.Append(id, bytes, /*gather=*/false, nullptr);
  const auto burst = refs.BurstOf(id);
  const uint64_t in_a_row = clock.Steady() - burst.ended > kInARow ? 1 : burst.appends + 1;
  const bool gather =
      ++file->appends > kGatheredFrom && in_a_row > kGatheredFrom && !synced && file->refused == Code::kOk &&
      data.MayStage(Appender::kMostGathered) &&
      !meta.HoldsLock(id, [](const meta::FileLock& held) { return held.kind != meta::LockKind::kAppend; });
  const Status s = appender.Append(id, bytes, gather, &file->gap);
  refs.SetBurst(id, {.appends = s.ok() ? in_a_row : 0, .ended = clock.Steady()});
  return s;
}

Status Vfs::Core::LockEnd(InodeId id, bool locked) {
  return meta.SetLock(id, {.kind = meta::LockKind::kAppend,
                           .type = locked ? meta::LockType::kWrite : meta::LockType::kUnlock});
}

Status Vfs::Core::StoreAtEnd(InodeId id, const BufferSlice& bytes) {
  const uint64_t dirty_end = data.DirtyEnd(id);
  ASSIGN_OR_RETURN(const meta::Inode stored, meta.GetInode(id));
  const uint64_t end = std::max(stored.length, dirty_end);
  index.Follow(id, stored.length);
  Status s = Take(id, end, bytes, /*timed=*/true);
  pages.Spoil(id);
  if (s.ok()) s = data.Flush(id, true);
  // The next one appends at the same place: this must not come there later.
  if (!s.ok()) {
    const CancellationScope uninterruptible(nullptr);
    (void)data.Change(id, end, ~uint64_t{0}, [] { return Status(); });
    Dropped(id);
    pages.Spoil(id);
  }
  index.Follow(id, std::nullopt);
  return s;
}

void Vfs::Core::DroppedAppends(InodeId id, const Status& why) {
  Log(LogLevel::kError,
      "what was appended last to inode " + std::to_string(id.value) + " is dropped: " + why.ToString());
  files.Refuse(id, IsOutOfSpace(why.code()) ? why.code() : Code::kIo, /*gap=*/true);
}

}  // namespace curvefs::vfs
