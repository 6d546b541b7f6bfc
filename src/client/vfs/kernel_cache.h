// KernelCacheImpl implements KernelCache, and coordinates the other parts of the Vfs with the pages that the
// kernel caches. Thread-safe.
#pragma once

#include "client/vfs/attribute_view.h"

namespace curvefs::vfs {

class KernelCacheImpl final : public KernelCache {
 public:
  KernelCacheImpl(VfsState& state, AttributeView& attributes) : state_(state), attributes_(attributes) {}

  bool attached() const { return attached_; }
  bool maps_direct_files() const { return maps_direct_files_; }
  // Returns whether the kernel can have pages of the file that it has not written back.
  bool MayHaveDirtyPages(Node& node) const;
  // Has the changes of other mounts reported while the file is open.
  void Watch(Node& node);
  // Returns whether a recent recall may have made the kernel ignore a reply with the file's length.
  bool WasJustRecalled(InodeId file) const;
  // Call around a truncation by this mount.
  void BeginTruncation(Node& node, uint64_t length);
  void EndTruncation(Node& node);
  // Waits briefly while KernelPages::IsTruncatingBelow holds. Returns false if it still does.
  bool AwaitTruncation(Node& node, uint64_t length);
  // Call before an action that would make the kernel ignore a short read, and that cannot wait.
  void WarnIfReadIsDisturbed(Node& node);
  // Call before the reply to an append that ends at `kernel_end` in the kernel's view.
  void NoteAppended(Node& node, uint64_t kernel_end);
  // Calls Kernel::write_back_pages.
  void WriteBackPages(InodeId file, uint64_t offset, std::function<void()> then);
  // The same for several files. Waits until it has finished, or the mount has stopped.
  Status WriteBackPagesAndWait(std::span<const InodeId> files, uint64_t offset = 0);

  void Attach(Kernel kernel) override;
  void AwaitAppliedAppends(InodeId inode) override;
  bool MayAppearExternally(InodeId parent, std::string_view name) override;
  bool WritersMustWait() override;
  bool NeedsAdmission(InodeId inode) override;
  Result<bool> AdmitWrite(InodeId inode, HandleId handle) override;
  bool HasWriters(InodeId inode) override;
  bool AclChangedWhileWritten(InodeId inode) override;
  std::optional<StalePages> FindStalePages(const meta::Inode& now) override;
  std::optional<StalePages> FindStalePages(const client::FileVersion& file) override;
  bool GrowsOverStalePages(const meta::Inode& now) override;
  void AwaitQuiet(InodeId inode) override { AwaitQuiet(inode, /*begins_invalidation=*/false); }
  void BeginInvalidation(InodeId inode) override { AwaitQuiet(inode, /*begins_invalidation=*/true); }
  void EndInvalidation(InodeId inode, bool spares_reads) override;
  void NoteRecalled(InodeId inode) override;
  bool HasRemoved(InodeId inode) override;
  void BeginExtension(InodeId inode) override;
  void EndExtension(InodeId inode) override;
  bool BeginGrowth(const StalePages& stale) override;
  bool TakeOverwrittenProgram(const meta::Inode& now) override;
  bool TruncatedSince(const StalePages& stale) override;
  void NotePagesInvalidated(const StalePages& stale) override;
  std::optional<Timestamp> MtimeForReader(const meta::Inode& now) override;
  Duration AttrTtl(const meta::Inode& inode) override;
  Duration NameTtl(InodeId dir, std::string_view name, InodeId inode) override;
  void WatchAttributes(client::AttributeWatcher watcher) override;
  void WatchExternalChanges(ExternalWatcher watcher) override;
  void NoteExternalChanges(InodeId dir, std::span<const std::string_view> names) override;

 private:
  void AwaitQuiet(InodeId inode, bool begins_invalidation);

  VfsState& state_;
  AttributeView& attributes_;
  client::MetaClient& meta_ = state_.meta;
  NodeTable& nodes_ = state_.nodes;
  const Clock& clock_ = state_.clock;
  Mutex watcher_mu_;  // Held while `watcher_` runs, so that replacing it waits for a running call.
  ExternalWatcher watcher_ CURVEFS_GUARDED_BY(watcher_mu_);
  Mutex kernel_mu_;
  Kernel kernel_ CURVEFS_GUARDED_BY(kernel_mu_);
  std::atomic<bool> attached_ = false, maps_direct_files_ = false;
  // The time of the last recall, by inode number modulo the size. An idle inode has no Node that could hold
  // it.
  std::array<std::atomic<SteadyTime>, 251> recalled_at_{};
};

}  // namespace curvefs::vfs
