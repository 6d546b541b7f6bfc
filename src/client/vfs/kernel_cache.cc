#include "client/vfs/kernel_cache.h"

#include "client/meta/request_context.h"
#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/log.h"
#include "meta/model/ops/protection.h"

namespace curvefs::vfs {
namespace {

void WarnOfResize(InodeId file) {
  LogWarning(
      "the size of a shared file has changed while it was open for reading; in rare cases, a concurrent read "
      "returns zeros or ends early unless it uses a lock or O_DIRECT",
      {{"inode", file}});
}

std::optional<StalePages> WarnIfResized(Node& node, std::optional<StalePages> stale) {
  if (stale && node.WithPages([&](KernelPages& pages) { return pages.TakeResizeWarning(*stale); }))
    WarnOfResize(node.id);
  return stale;
}

}  // namespace

void KernelCacheImpl::Attach(Kernel kernel) {
  const MutexLock lock(kernel_mu_);
  kernel_ = std::move(kernel);
  attached_ = kernel_.write_back_pages != nullptr;
  maps_direct_files_ = kernel_.maps_direct_files;
}

bool KernelCacheImpl::MayHaveDirtyPages(Node& node) const {
  return attached_ && node.HasWriters() && (state_.options.kernel_times || node.MayBeMappedWritable());
}

void KernelCacheImpl::Watch(Node& node) {
  if (InjectedBug("no_file_watch")) return;
  node.WithPages(std::mem_fn(&KernelPages::NoteWatched));
  meta_.WatchData(node.id);
}

bool KernelCacheImpl::AwaitTruncation(Node& node, uint64_t length) {
  const SteadyTime deadline = clock_.Steady() + 4 * KernelPages::kResumeTime;
  for (SteadyTime now = clock_.Steady();
       node.WithPages([&](KernelPages& pages) { return pages.IsTruncatingBelow(length, now); });
       now = clock_.Steady()) {
    if (now >= deadline) return false;
    AboutToBlock();
    SleepFor(std::chrono::milliseconds(1));
  }
  return true;
}

void KernelCacheImpl::BeginTruncation(Node& node, uint64_t length) {
  WarnIfReadIsDisturbed(node);
  node.WithPages([&](KernelPages& pages) { pages.BeginTruncation(length); });
}

void KernelCacheImpl::EndTruncation(Node& node) {
  if (node.WithPages([&](KernelPages& pages) { return pages.EndTruncation(clock_.Steady()); }))
    WarnOfResize(node.id);
}

void KernelCacheImpl::NoteAppended(Node& node, uint64_t kernel_end) {
  if (node.appends.gathering || !node.WithPages(std::mem_fn(&KernelPages::was_read))) return;
  if (const Result<meta::Inode> now = attributes_.Get(node); !now || kernel_end <= now->length) return;
  node.WithPages([&](KernelPages& pages) { pages.NoteOvershoot(clock_.Steady()); });
  AboutToBlock();
  SleepFor(std::chrono::milliseconds(2));  // For the readers that have already started.
}

void KernelCacheImpl::AwaitAppliedAppends(InodeId inode) {
  const NodeRef node = nodes_.Find(inode);
  const SteadyTime deadline = clock_.Steady() + 4 * KernelPages::kResumeTime;
  while (node && node->WithPages([&](KernelPages& pages) { return pages.Overshoots(clock_.Steady()); })) {
    if (clock_.Steady() >= deadline) return WarnOfResize(inode);
    AboutToBlock();
    SleepFor(std::chrono::milliseconds(1));
  }
}

void KernelCacheImpl::WriteBackPages(InodeId file, uint64_t offset, std::function<void()> then) {
  const MutexLock lock(kernel_mu_);
  if (kernel_.write_back_pages) kernel_.write_back_pages(file, offset, std::move(then));
}

Status KernelCacheImpl::WriteBackPagesAndWait(std::span<const InodeId> files, uint64_t offset) {
  struct Progress {
    Mutex mu;
    CondVar changed;
    size_t written CURVEFS_GUARDED_BY(mu) = 0;
    bool ended CURVEFS_GUARDED_BY(mu) = false;
  };
  if (files.empty()) return {};
  AboutToBlock();
  const auto progress = std::make_shared<Progress>();
  {
    // The deleter runs when all callbacks are gone, whether they have been called or not.
    const std::shared_ptr<Progress> pending(progress.get(), [progress](Progress*) {
      const MutexLock lock(progress->mu);
      progress->ended = true;
      progress->changed.NotifyAll();
    });
    for (const InodeId file : files) {
      WriteBackPages(file, offset, [pending] {
        const MutexLock lock(pending->mu);
        ++pending->written;
      });
    }
  }
  const MutexLock lock(progress->mu);
  while (!progress->ended) {
    if (!WaitUnlessCancelled(progress->changed, progress->mu)) return CancelledError();
  }
  return progress->written == files.size() ? Status() : Status(Code::kUnavailable, "the mount is stopping");
}

bool KernelCacheImpl::MayAppearExternally(InodeId parent, std::string_view name) {
  return name == client::kSnapshotsName ||
         (IsSnapshotInode(parent) && (client::IsTrashInode(parent) || meta_.IsView(parent)));
}

bool KernelCacheImpl::WritersMustWait() {
  return state_.data.IsOverdrawn();
}

bool KernelCacheImpl::NeedsAdmission(InodeId inode) {
  const NodeRef node = nodes_.Find(inode);
  return node && node->HasWriters() && (node->quota.near || node->RefusesWrites() || WritersMustWait());
}

Result<bool> KernelCacheImpl::AdmitWrite(InodeId id, HandleId handle) {
  const NodeRef node = nodes_.Find(id);
  const std::optional<Handle> file = node ? node->FindHandle(handle) : std::nullopt;
  if (!file || !file->writes() || VirtualFiles::IsVirtual(id)) return false;
  RETURN_IF_ERROR(state_.data.WaitUntilWithinLimit());
  if (const Result<uint64_t> begun = node->BeginWrite(handle); !begun) return Fail(begun.error());
  ASSIGN_OR_RETURN(const meta::Inode inode, attributes_.Get(*node));
  // The kernel does not know the immutable flag. It would accept the write, and fail only close(2). With
  // O_RDWR, the request may be for a read.
  if ((file->flags & O_ACCMODE) == O_WRONLY) RETURN_IF_ERROR(meta::CheckNotImmutable(inode));
  RETURN_IF_ERROR(
      state_.quotas.AdmitWrite(*node, /*extends=*/(file->flags & O_APPEND) != 0 || inode.length == 0));
  return node->quota.near.load();
}

bool KernelCacheImpl::HasWriters(InodeId inode) {
  const NodeRef node = nodes_.Find(inode);
  return node && node->HasWriters();
}

bool KernelCacheImpl::AclChangedWhileWritten(InodeId inode) {
  const NodeRef node = nodes_.Find(inode);
  return node && node->acl_changed;
}

std::optional<StalePages> KernelCacheImpl::FindStalePages(const meta::Inode& now) {
  const NodeRef node = nodes_.Find(now.id);
  if (!node) return std::nullopt;
  const auto find = [&](const meta::Inode& inode) {
    return node->WithPages([&](KernelPages& pages) {
      pages.ExpectLength(inode.length);
      return pages.FindStalePages(inode);
    });
  };
  const auto first = find(now);
  if (!first || (!first->ranges.empty() && first->truncated_from == 0)) return first;
  // This mount's own concurrent write or commit can make the pages look stale, so check again.
  if (node->buffer() != nullptr)
    node->buffer()->AwaitCommit(Clock::System().Steady() + std::chrono::milliseconds(20));
  auto newer = find(attributes_.Get(*node).value_or(now));
  if (newer && newer->length >= first->truncated_from) newer->truncated_from = 0;
  return WarnIfResized(*node, std::move(newer));
}

std::optional<StalePages> KernelCacheImpl::FindStalePages(const client::FileVersion& file) {
  const NodeRef node = nodes_.Find(file.inode);
  if (!node) return std::nullopt;
  meta::Inode now;
  now.id = file.inode;
  now.version = file.version;
  // An outdated length must not be sent to the kernel.
  if (file.version >= node->version) now.length = std::max(file.length, node->GetUncommitted().visible_end);
  const auto find = [&](KernelPages& pages) -> std::optional<StalePages> {
    if (pages.Includes(file.version)) return std::nullopt;
    pages.ExpectLength(now.length);
    auto stale = pages.FindStalePages(now);
    // Until the kernel has the new length, a writeback can clear the new bytes in its last page.
    if (now.length < file.length && pages.length() < file.length) pages.Invalidate();
    return stale;
  };
  return WarnIfResized(*node, node->WithPages(find));
}

bool KernelCacheImpl::GrowsOverStalePages(const meta::Inode& now) {
  const NodeRef node = now.is_file() ? nodes_.Find(now.id) : NodeRef();
  return node && !InjectedBug("grow_over_stale_pages") &&
         node->WithPages([&](KernelPages& pages) { return pages.GrowsOverStalePages(now); });
}

void KernelCacheImpl::WarnIfReadIsDisturbed(Node& node) {
  if (!meta_.shared() || !node.WithPages([&](KernelPages& pages) {
        return !pages.awaits_retry() && pages.QuietTime(client::CallerThread(), clock_.Steady()) > Duration();
      }))
    return;
  WarnOfResize(node.id);
}

void KernelCacheImpl::AwaitQuiet(InodeId inode, bool begins_invalidation) {
  constexpr int kMaxWaits = 4;  // A short read and its retry cause one each.
  const NodeRef node = meta_.shared() ? nodes_.Find(inode) : NodeRef();
  for (int waits = 0; node; ++waits) {
    if (waits == kMaxWaits) WarnIfReadIsDisturbed(*node);
    const Duration wait = node->WithPages([&](KernelPages& pages) {
      const Duration quiet =
          waits < kMaxWaits ? pages.QuietTime(client::CallerThread(), clock_.Steady()) : Duration();
      if (quiet == Duration() && begins_invalidation) pages.BeginInvalidation();
      return quiet;
    });
    if (wait == Duration()) return;
    AboutToBlock();
    SleepFor(wait);
  }
}

bool KernelCacheImpl::WasJustRecalled(InodeId file) const {
  const SteadyTime at = recalled_at_[file.value % recalled_at_.size()];
  return at != SteadyTime() && clock_.Steady() < at + 4 * KernelPages::kResumeTime;
}

void KernelCacheImpl::NoteRecalled(InodeId inode) {
  recalled_at_[inode.value % recalled_at_.size()] = clock_.Steady();
  const NodeRef node = nodes_.Find(inode);
  if (!node) return;
  WarnIfReadIsDisturbed(*node);
  node->WithPages([&](KernelPages& pages) { pages.NoteDisturbance(clock_.Steady()); });
}

bool KernelCacheImpl::HasRemoved(InodeId inode) {
  return nodes_.IsOrphan(inode);
}

void KernelCacheImpl::EndInvalidation(InodeId inode, bool spares_reads) {
  if (const NodeRef node = nodes_.Find(inode))
    node->WithPages([&](KernelPages& pages) { pages.EndInvalidation(spares_reads, clock_.Steady()); });
}

void KernelCacheImpl::BeginExtension(InodeId inode) {
  if (const NodeRef node = nodes_.Find(inode)) node->WithPages(std::mem_fn(&KernelPages::BeginExtension));
}

void KernelCacheImpl::EndExtension(InodeId inode) {
  if (const NodeRef node = nodes_.Find(inode)) node->WithPages(std::mem_fn(&KernelPages::EndExtension));
}

bool KernelCacheImpl::BeginGrowth(const StalePages& stale) {
  // A reader takes its pages before it checks the length, and the old last page ends in zeros.
  constexpr Duration kReaderDelay = std::chrono::milliseconds(1);
  if (stale.grows) SleepFor(kReaderDelay);
  const bool raises = stale.truncated_from == 0 && stale.length > 0;
  const NodeRef node = stale.ranges.empty() ? nodes_.Find(stale.inode) : NodeRef();
  if (!node) return raises;
  AwaitTruncation(*node, stale.length);
  const bool has_become_growth = node->WithPages([&](KernelPages& pages) {
    if (!pages.TruncatedSince(stale)) pages.ExpectLength(stale.length);
    return pages.HasBecomeGrowth(stale);
  });
  if (has_become_growth) SleepFor(kReaderDelay);
  return raises || has_become_growth;
}

bool KernelCacheImpl::TakeOverwrittenProgram(const meta::Inode& now) {
  const NodeRef node = now.is_file() ? nodes_.Find(now.id) : NodeRef();
  if (!node || !node->IsProgramOverwritten(now.version, /*take=*/true)) return false;
  LogWarning(
      "another mount has overwritten a running program, which stops when it needs a page that is not cached",
      {{"inode", now.id}});
  return true;
}

bool KernelCacheImpl::TruncatedSince(const StalePages& stale) {
  const NodeRef node = nodes_.Find(stale.inode);
  return node && node->WithPages([&](KernelPages& pages) { return pages.TruncatedSince(stale); });
}

void KernelCacheImpl::NotePagesInvalidated(const StalePages& stale) {
  if (const NodeRef node = nodes_.Find(stale.inode)) node->NotePagesInvalidated(stale);
}

std::optional<Timestamp> KernelCacheImpl::MtimeForReader(const meta::Inode& now) {
  const NodeRef node = nodes_.Find(now.id);
  return node ? node->WithPages([&](KernelPages& pages) { return pages.MtimeForReader(now); }) : std::nullopt;
}

Duration KernelCacheImpl::AttrTtl(const meta::Inode& inode) {
  if (inode.id == meta_.root()) state_.root.Update(inode);
  if (const NodeRef node = inode.is_file() ? nodes_.FindOrExpectLength(inode.id, inode.length) : NodeRef()) {
    const bool uncacheable = node->WithPages([&](KernelPages& pages) {
      pages.NoteAttributes(inode);
      const auto stale = pages.FindStalePages(inode);
      const SteadyTime now = clock_.Steady();
      return pages.AwaitsShortRead(inode, now) || (stale && !stale->only_appended) ||
             pages.QuietTime(0, now) > Duration();
    });
    if (uncacheable) return {};  // Forces a GETATTR before the next read.
  }
  // An attribute invalidation blocks on an inode that the kernel is evicting. Inodes that can be evicted at
  // any moment are therefore never cached, and never need one.
  if (VirtualFiles::IsVirtual(inode.id) || inode.nlink == 0) return {};
  return meta_.AttrTtl(inode);
}

Duration KernelCacheImpl::NameTtl(InodeId dir, std::string_view name, InodeId inode) {
  return meta_.NameTtl(dir, name, inode);
}

void KernelCacheImpl::WatchAttributes(client::AttributeWatcher watcher) {
  meta_.WatchAttributes(std::move(watcher));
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
