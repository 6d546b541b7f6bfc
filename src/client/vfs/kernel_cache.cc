#include "client/vfs/vfs_core.h"
#include "meta/model/ops/protection.h"

namespace curvefs::vfs {

bool KernelCacheImpl::MayAppearExternally(InodeId parent, std::string_view) {
  return client::IsTrashInode(parent);
}

bool KernelCacheImpl::WritersMustWait() {
  return core_->data.IsOverdrawn();
}

bool KernelCacheImpl::NeedsAdmission(InodeId inode) {
  const NodeRef node = core_->nodes.Find(inode);
  return node && node->HasWriters() && (node->quota.near || node->RefusesWrites() || WritersMustWait());
}

Result<bool> KernelCacheImpl::AdmitWrite(InodeId id, HandleId handle) {
  VfsCore& c = *core_;
  const NodeRef node = c.nodes.Find(id);
  const std::optional<Handle> file = node ? node->FindHandle(handle) : std::nullopt;
  if (!file || !file->writes() || VirtualFiles::IsVirtual(id)) return false;
  RETURN_IF_ERROR(c.data.WaitUntilWithinLimit());
  if (const Result<uint64_t> begun = node->BeginWrite(handle); !begun) return Fail(begun.error());
  ASSIGN_OR_RETURN(const meta::Inode inode, c.Attributes(*node));
  // The kernel does not know the immutable flag. It would accept the write, and fail only close(2). With
  // O_RDWR, the request may be for a read.
  if ((file->flags & O_ACCMODE) == O_WRONLY) RETURN_IF_ERROR(meta::CheckNotImmutable(inode));
  RETURN_IF_ERROR(c.quotas.AdmitWrite(*node, /*extends=*/(file->flags & O_APPEND) != 0 || inode.length == 0));
  return node->quota.near.load();
}

bool KernelCacheImpl::HasWriters(InodeId inode) {
  const NodeRef node = core_->nodes.Find(inode);
  return node && node->HasWriters();
}

bool KernelCacheImpl::AclChangedWhileWritten(InodeId inode) {
  const NodeRef node = core_->nodes.Find(inode);
  return node && node->acl_changed;
}

std::optional<StalePages> KernelCacheImpl::FindStalePages(const meta::Inode& now) {
  VfsCore& c = *core_;
  const NodeRef node = c.nodes.Find(now.id);
  if (!node) return std::nullopt;
  const auto find = [&](const meta::Inode& inode) {
    return node->WithPages([&](KernelPages& pages) { return pages.FindStalePages(inode); });
  };
  const auto first = find(now);
  if (!first || (!first->ranges.empty() && first->truncated_from == 0)) return first;
  // This mount's own concurrent write or commit can make the pages look stale, so check again.
  if (node->buffer() != nullptr)
    node->buffer()->AwaitCommit(Clock::System().Steady() + std::chrono::milliseconds(20));
  auto newer = find(c.Attributes(*node).value_or(now));
  if (newer && newer->length >= first->truncated_from) newer->truncated_from = 0;
  return newer;
}

bool KernelCacheImpl::TruncatedSince(const StalePages& stale) {
  const NodeRef node = core_->nodes.Find(stale.inode);
  return node && node->WithPages([&](KernelPages& pages) { return pages.TruncatedSince(stale); });
}

void KernelCacheImpl::NotePagesInvalidated(const StalePages& stale) {
  if (const NodeRef node = core_->nodes.Find(stale.inode))
    node->WithPages([&](KernelPages& pages) { pages.NotePagesInvalidated(stale); });
}

std::optional<Timestamp> KernelCacheImpl::MtimeForReader(const meta::Inode& now) {
  const NodeRef node = core_->nodes.Find(now.id);
  return node ? node->WithPages([&](KernelPages& pages) { return pages.MtimeForReader(now); }) : std::nullopt;
}

Duration KernelCacheImpl::AttrTtl(const meta::Inode& inode) {
  if (inode.id == core_->meta.root()) core_->root.Update(inode);
  if (const NodeRef node = inode.is_file() ? core_->nodes.Find(inode.id) : NodeRef()) {
    const auto newer = node->WithPages([&](KernelPages& pages) {
      pages.NoteAttributes(inode);
      return pages.FindStalePages(inode);
    });
    if (newer && !newer->only_appended) return {};  // Forces a GETATTR before the next read.
  }
  // An attribute invalidation blocks on an inode that the kernel is evicting. Inodes that can be evicted at
  // any moment are therefore never cached, and never need one.
  if (VirtualFiles::IsVirtual(inode.id) || inode.nlink == 0) return {};
  return core_->meta.AttrTtl(inode);
}

Duration KernelCacheImpl::NameTtl(InodeId dir, std::string_view name, InodeId inode) {
  return core_->meta.NameTtl(dir, name, inode);
}

void KernelCacheImpl::WatchAttributes(client::AttributeWatcher watcher) {
  core_->meta.WatchAttributes(std::move(watcher));
}

void KernelCacheImpl::WatchExternalChanges(ExternalWatcher watcher) {
  MutexLock lock(watcher_mu_);
  watcher_ = std::move(watcher);
}

void KernelCacheImpl::NoteExternalChanges(InodeId dir, std::span<const std::string_view> names) {
  MutexLock lock(watcher_mu_);
  if (watcher_) watcher_(dir, names);
}

}  // namespace curvefs::vfs
