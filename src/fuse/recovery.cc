#include "fuse/recovery.h"

#include <fcntl.h>

#include <algorithm>
#include <cerrno>
#include <string>
#include <vector>

#include "client/request_context.h"
#include "fuse/abi.h"
#include "fuse/reply.h"
#include "vfs/virtual_names.h"

namespace curvefs::fuse {
namespace {

template <typename... Ops>
bool IsOneOf(const Request& request) {
  return (std::holds_alternative<Ops>(request.operation) || ...);
}

bool ChangesEntries(const Request& request) {
  return IsOneOf<Create, MkNod, MkDir, Symlink, Link, Unlink, RmDir, Rename>(request);
}

// Returns whether the request has the same effect if it is served a second time.
bool IsRepeatable(const Request& request) {
  if (const auto* open = std::get_if<Open>(&request.operation)) return (open->flags & O_TRUNC) == 0;
  return IsOneOf<Lookup, GetAttr, ReadLink, Read, StatFs, Release, Flush, Fsync, GetXattr, ListXattr, OpenDir,
                 ReadDir, ReleaseDir, FsyncDir, Seek, SyncFs, GetLock, SetLock, GetFlags, Access, Destroy,
                 Refused>(request);
}

// Returns the handle that the request uses, or 0. Requests that close a handle do not count.
vfs::HandleId HandleUsedBy(const Request& request) {
  if (IsOneOf<Release, ReleaseDir, Flush>(request)) return 0;
  if (const auto* copy = std::get_if<CopyFileRange>(&request.operation)) return copy->to_handle;
  return std::visit(
      [](const auto& op) -> vfs::HandleId {
        if constexpr (requires { op.handle; }) return op.handle;
        return 0;
      },
      request.operation);
}

}  // namespace

Recovery::Recovery(vfs::Vfs& vfs, PageDropper& pages, Kernel kernel, RecoveryOptions options,
                   const std::atomic<bool>& unmounted)
    : vfs_(vfs),
      pages_(pages),
      kernel_(kernel),
      table_(options.table),
      checkpoint_task_(options.sync_interval, [this, &unmounted] {
        const client::RequestContext context(0, &unmounted);
        checkpoint_scheduled_ = false;
        if (!Checkpoint().ok() || !table_->BeginSyncOfUnsynced().empty()) ScheduleCheckpoint();
      }) {}

size_t Recovery::Resume(bool crashed) {
  first_own_handle_ = table_->next_handle();
  vfs_.SkipHandles(first_own_handle_);
  // A cluster mount needs no repair, because its kernel caches expire and are revalidated.
  const bool repair_kernel = crashed && !kernel_.shared;
  const std::vector<RecoveryTable::Handle> handles = table_->Handles();
  std::set<InodeId> stale, shorter;
  std::vector<vfs::HandleId> lost;
  for (const RecoveryTable::Handle& handle : handles) {
    const Result<meta::Inode> inode = vfs_.Reopen(handle.inode, handle.id, handle.flags);
    const bool writable = (handle.flags & O_ACCMODE) != O_RDONLY;
    if (!inode || (writable && (handle.unsynced || (crashed && handle.locked)))) lost.push_back(handle.id);
    if (!repair_kernel || vfs::IsVirtualInode(handle.inode)) continue;
    stale.insert(handle.inode);
    if (inode && inode->is_file() && inode->length < handle.length) shorter.insert(handle.inode);
  }
  // Closed files count too, because a program may open a file again in order to sync it or to append.
  const std::vector<RecoveryTable::Ticket> unsynced = table_->BeginSyncOfUnsynced();
  for (const RecoveryTable::Ticket& file : unsynced) {
    if (vfs::IsVirtualInode(file.inode)) continue;
    if (repair_kernel) {
      const Result<meta::Inode> inode = vfs_.GetAttr(file.inode);
      if (!inode && inode.error().code() == Code::kNotFound) continue;
      stale.insert(file.inode);
      if (inode && inode->length < table_->LengthOf(file.inode)) shorter.insert(file.inode);
    }
    table_->MarkLoss(file.inode);
  }
  // These reports are in the table, because another restart may precede the fsync.
  for (const InodeId dir : table_->UnsyncedChanges(RecoveryTable::Change::kEntries)) table_->MarkLoss(dir);
  const std::vector<InodeId> changed = table_->UnsyncedChanges();
  // An fsync of the top directory syncs the whole mount.
  if (crashed && !(changed.empty() && unsynced.empty())) table_->MarkLoss(kernel_.root);
  // The marks are cleared last, so that another crash at any point loses the same handles.
  for (const InodeId inode : shorter) {
    ReplaceKernelInode(inode);
    table_->SetLength(inode, 0, /*exactly=*/true);
  }
  for (const vfs::HandleId id : lost) table_->RemoveHandle(id);
  for (const RecoveryTable::Handle& handle : handles) {
    if (!table_->HasHandle(handle.id)) vfs_.Release(handle.inode, handle.id);
    NoteLocks(handle.inode);
  }
  for (const RecoveryTable::Ticket& file : unsynced) table_->EndSync(file);
  {
    const MutexLock lock(mu_);
    maybe_undone_.insert(changed.begin(), changed.end());
  }
  stale.insert(changed.begin(), changed.end());
  if (repair_kernel) InvalidateKernelCaches(stale);
  return lost.size();
}

void Recovery::InvalidateKernelCaches(const std::set<InodeId>& inodes) {
  InvalidateAllNames();
  for (const InodeId id : inodes) {
    const InodeId node = id == kernel_.root ? kRootInode : id;
    if (!InvalidateAttributes(kernel_.fd, node)) continue;
    pages_.Post(node, [this, id] {
      // The crash may have undone a truncation.
      if (const auto inode = vfs_.GetAttr(id); inode && inode->is_file())
        RaiseLength(kernel_.fd, id, inode->length);
    });
  }
}

// With its writeback cache, the kernel never accepts a smaller length for an inode.
void Recovery::ReplaceKernelInode(InodeId inode) {
  const MutexLock lock(mu_);
  if (!replaced_.insert(inode).second) return;
  table_->NewGeneration(inode);
  awaiting_lookup_.insert(inode);
}

void Recovery::InvalidateAllNames() {
  if (InvalidateEveryName(kernel_.fd)) return;
  // Before Linux 6.16, invalidating a name also drops the unused dentries below it.
  pages_.Run([this] {
    std::vector<std::string> names;
    const auto collect = [&](const vfs::DirEntry& entry) {
      if (entry.name != "." && entry.name != "..") names.emplace_back(entry.name);
      return true;
    };
    (void)vfs_.ReadDir(kernel_.root, 0, /*attributes=*/false, collect, /*accessed=*/false);
    for (const std::string& name : names) InvalidateName(kernel_.fd, kRootInode, name);
  });
}

int Recovery::Admit(const Request& request) {
  if (first_own_handle_ == 0) return 0;
  if (IsOneOf<Open>(request) && GenerationOf(request.inode) != 0) {
    // The kernel resolved the path before the restart. ESTALE makes it look the path up again.
    const MutexLock lock(mu_);
    if (awaiting_lookup_.contains(request.inode)) return ESTALE;
  }
  if (!IsLost(HandleUsedBy(request))) {
    // The previous process may have served a resent request, but failed to reply.
    const bool is_resent = (request.unique & kUniqueResend) != 0;
    return is_resent && !IsOneOf<Interrupt>(request) && !IsRepeatable(request) ? EIO : 0;
  }
  // Rejected writeback leaves the kernel with a length that includes it.
  if (const auto* write = std::get_if<fuse::Write>(&request.operation); write && !kernel_.shared) {
    const uint64_t generation = GenerationOf(request.inode);
    const auto inode = vfs_.GetAttr(request.inode);
    if (inode && inode->length < write->offset + write->data.size()) ReplaceKernelInode(request.inode);
    if (GenerationOf(request.inode) != generation) InvalidateAllNames();
  }
  return EIO;
}

void Recovery::NoteLookup(InodeId inode) {
  if (GenerationOf(inode) == 0) return;
  const MutexLock lock(mu_);
  awaiting_lookup_.erase(inode);
}

void Recovery::NoteOpen(const vfs::Opened& opened, InodeId inode, int flags) {
  if (table_ == nullptr) return;
  // Only the writeback cache can make the kernel's length outlast a crash.
  const uint64_t length = kernel_.shared ? 0 : vfs_.CachedLength(inode);
  // Appends through the page cache arrive as ordinary writes. With O_APPEND, the next process would refuse
  // them if the file has become append-only in the meantime.
  table_->AddHandle(opened.handle, inode, opened.direct ? flags : flags & ~O_APPEND, length);
}

void Recovery::NoteRelease(vfs::HandleId handle, InodeId inode) {
  if (table_ == nullptr) return;
  table_->RemoveHandle(handle);
  NoteLocks(inode);
}

void Recovery::NoteLocks(InodeId inode) {
  if (table_ == nullptr || !kernel_.shared) return;
  const MutexLock lock(locks_mu_);
  table_->SetLocked(inode, vfs_.HoldsAdvisoryLock(inode));
}

void Recovery::NoteChanges(const Request& request) {
  if (table_ == nullptr) return;
  if (ChangesEntries(request)) {
    table_->NoteChange(request.inode, RecoveryTable::Change::kEntries);
    if (const auto* rename = std::get_if<Rename>(&request.operation))
      table_->NoteChange(rename->new_parent, RecoveryTable::Change::kEntries);
  } else if (IsOneOf<SetAttributes, SetXattr, RemoveXattr>(request)) {
    table_->NoteChange(request.inode, RecoveryTable::Change::kAttributes);
  } else {
    return;
  }
  ScheduleCheckpoint();
}

Status Recovery::Sync(InodeId inode, vfs::HandleId handle, const std::function<Status()>& run) {
  if (table_ == nullptr) return run();
  const uint64_t epoch = table_->BeginMetadataSync();
  const RecoveryTable::Ticket ticket = table_->BeginSync(inode);
  RETURN_IF_ERROR(run());
  if (vfs::IsVirtualInode(inode)) return {};
  table_->EndSync(ticket);
  table_->EndMetadataSync(epoch);
  const bool lost_writes = table_->TakeLoss(inode);
  const MutexLock lock(mu_);
  const bool undone = handle < first_own_handle_ && maybe_undone_.erase(inode) > 0;
  if (!lost_writes && !undone) return {};
  return {Code::kIo, "the mount process crashed before recent changes to this inode were durable"};
}

Status Recovery::Checkpoint() {
  if (table_ == nullptr) return {};
  const uint64_t epoch = table_->BeginMetadataSync();
  const std::vector<RecoveryTable::Ticket> tickets = table_->BeginSyncOfUnsynced();
  std::vector<InodeId> unstored = tickets.empty() ? std::vector<InodeId>() : vfs_.FilesWithUnstoredWrites();
  for (const RecoveryTable::Ticket& ticket : tickets) {
    if (vfs_.CachedLength(ticket.inode) > 0) unstored.push_back(ticket.inode);  // Covers the closed files.
  }
  std::ranges::sort(unstored);
  RETURN_IF_ERROR(vfs_.SyncMetadata());
  RETURN_IF_ERROR(vfs_.CheckLossesReported());  // After a crash, only the marks could report them.
  for (const RecoveryTable::Ticket& ticket : tickets) {
    if (!std::ranges::binary_search(unstored, ticket.inode)) table_->EndSync(ticket);
  }
  table_->EndMetadataSync(epoch);
  return {};
}

void Recovery::ScheduleCheckpoint() {
  if (!checkpoint_scheduled_ && !checkpoint_scheduled_.exchange(true)) checkpoint_task_.Schedule();
}

}  // namespace curvefs::fuse
