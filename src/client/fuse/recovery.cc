#include "client/fuse/recovery.h"

#include <fcntl.h>

#include <algorithm>
#include <cerrno>
#include <string>
#include <vector>

#include "client/fuse/abi.h"
#include "client/fuse/reply.h"

namespace curvefs::fuse {
namespace {

// Returns whether the request has the same effect if it is served a second time.
bool IsRepeatable(const Request& request) {
  if (const auto* open = std::get_if<Open>(&request.operation)) return (open->flags & O_TRUNC) == 0;
  // The kernel orders all other changes of the file after its writeback.
  if (const auto* write = std::get_if<Write>(&request.operation)) return write->flags.from_page_cache;
  return IsOneOf<Lookup, GetAttr, ReadLink, Read, StatFs, Release, Flush, Fsync, GetXattr, ListXattr, OpenDir,
                 ReadDir, ReleaseDir, FsyncDir, Seek, SyncFs, GetLock, SetLock, GetFlags, Access, Destroy,
                 Refused>(request);
}

// Returns the handle that the request uses, or 0 if it has none or the Vfs checks it itself.
vfs::HandleId HandleUsedBy(const Request& request) {
  if (IsOneOf<Release, ReleaseDir, Flush, Write>(request)) return 0;
  if (const auto* copy = std::get_if<CopyFileRange>(&request.operation)) return copy->to_handle;
  if (const auto* set = std::get_if<SetAttributes>(&request.operation))
    return (set->change.what & vfs::SetAttr::kSize) != 0 ? set->change.handle : 0;
  return std::visit(
      [](const auto& op) -> vfs::HandleId {
        if constexpr (requires { op.handle; }) return op.handle;
        return 0;
      },
      request.operation);
}

// Returns whether the request may have come by path, and lets the kernel use the length that it has cached.
bool MayExposeOldLength(const Request& request) {
  if (const auto* get = std::get_if<GetAttr>(&request.operation)) return !get->by_handle;
  if (const auto* set = std::get_if<SetAttributes>(&request.operation)) return !set->change.by_handle;
  return IsOneOf<Open>(request);
}

}  // namespace

void Recovery::Resume(bool crashed) {
  resumed_ = true;
  for (const InodeId inode : table_->Generations()) {
    const MutexLock lock(mu_);
    ++generations_[inode].number;
  }
  // A cluster mount needs no repair, because its kernel caches expire and are revalidated.
  const bool repair = crashed && !options_.shared;
  std::vector<InodeId> stale;
  vfs_.Recover(crashed, [&](InodeId inode, uint64_t kernel_length) {
    if (!repair) return;
    stale.push_back(inode);
    ReplaceIfShorter(inode, kernel_length);
  });
  if (!repair) return;
  InvalidateAllNames();
  for (const InodeId id : stale) {
    const InodeId node = options_.ToKernelInode(id);
    if (!InvalidateAttributes(fd_, node)) continue;
    pages_.Post(node, [this, id] {
      // The crash may have undone a truncation.
      const auto inode = vfs_.GetAttr(id);
      if (inode && inode->is_file())
        WaitForKernel(fd_, [&] { return RaiseLength(fd_, id, inode->length), 0; });
    });
  }
}

// With its writeback cache, the kernel never accepts a smaller length for an inode.
bool Recovery::ReplaceIfShorter(InodeId id, uint64_t kernel_length) {
  if (kernel_length == 0) return false;
  if (const auto inode = vfs_.GetAttr(id); !inode || inode->length >= kernel_length) return false;
  const MutexLock lock(mu_);
  Generation& generation = generations_[id];
  if (generation.replaced) return false;
  generation = {.number = generation.number + 1, .replaced = true, .awaiting_lookup = true};
  table_->AddGeneration(id);
  return true;
}

void Recovery::InvalidateAllNames() {
  if (InvalidateEveryName(fd_)) return;
  // Before Linux 6.16, invalidating a name also drops the unused dentries below it.
  pages_.Post([this] {
    std::vector<std::string> names;
    const auto collect = [&](const vfs::DirEntry& entry) {
      if (entry.name != "." && entry.name != "..") names.emplace_back(entry.name);
      return true;
    };
    (void)vfs_.ReadDir(options_.root, 0, /*attributes=*/false, collect, /*accessed=*/false);
    for (const std::string& name : names) InvalidateName(fd_, kRootInode, name);
  });
}

int Recovery::Admit(const Request& request) {
  if (!resumed_) return 0;
  if (MayExposeOldLength(request)) {
    // The kernel resolved the path before the restart. ESTALE makes it look the path up again.
    const MutexLock lock(mu_);
    if (const auto found = generations_.find(request.inode);
        found != generations_.end() && found->second.awaiting_lookup)
      return ESTALE;
  }
  const auto* copy = std::get_if<CopyFileRange>(&request.operation);
  if (!vfs_.CheckHandle(copy != nullptr ? copy->to : request.inode, HandleUsedBy(request)).ok()) return EIO;
  // The previous process may have served a resent request, but failed to reply.
  const bool is_resent = (request.unique & kUniqueResend) != 0;
  return is_resent && !IsOneOf<Interrupt>(request) && !IsRepeatable(request) ? EIO : 0;
}

uint64_t Recovery::GenerationFor(const meta::Inode& inode) {
  // Each mount numbers the inodes of snapshots differently. An NFS file handle includes the generation, so a
  // handle from an earlier mount becomes stale instead of naming another file.
  if (table_ != nullptr && IsSnapshotInode(inode.id)) return table_->snapshot_generation();
  if (!resumed_ && !options_.shared) return 0;
  const MutexLock lock(mu_);
  if (options_.shared && vfs_.kernel_cache().TakeOverwrittenProgram(inode)) RaiseGenerationLocked(inode.id);
  const auto found = generations_.find(inode.id);
  if (found == generations_.end()) return 0;
  found->second.awaiting_lookup = false;
  return found->second.number;
}

void Recovery::RaiseGeneration(InodeId inode) {
  const MutexLock lock(mu_);
  RaiseGenerationLocked(inode);
}

void Recovery::RaiseGenerationLocked(InodeId inode) {
  ++generations_[inode].number;
  if (table_ != nullptr) table_->AddGeneration(inode);
}

void Recovery::NoteFailedPageFlush(InodeId inode, uint64_t end) {
  if (resumed_ && !options_.shared && ReplaceIfShorter(inode, end)) InvalidateAllNames();
}

}  // namespace curvefs::fuse
