// The internal state of VfsImpl, and the steps that its operations share. Private to src/client/vfs.
#pragma once

#include <absl/functional/function_ref.h>
#include <fcntl.h>

#include <array>
#include <atomic>
#include <memory>
#include <string>
#include <string_view>

#include "client/cluster/meta_chunk_index.h"
#include "client/cluster/snapshot/trash_view.h"
#include "client/vfs/appender.h"
#include "client/vfs/deletion_tracker.h"
#include "client/vfs/import_claims.h"
#include "client/vfs/lost_names.h"
#include "client/vfs/node_table.h"
#include "client/vfs/operation_monitor.h"
#include "client/vfs/process_info.h"
#include "client/vfs/quota_guard.h"
#include "client/vfs/revoked_handles.h"
#include "client/vfs/root_cache.h"
#include "client/vfs/scan_detector.h"
#include "client/vfs/syncer.h"
#include "client/vfs/vfs_impl.h"
#include "client/vfs/virtual_names.h"
#include "common/base/injected_bug.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

// Files of the root that exist in no directory (virtual_names.h). Each has one fixed inode, so that the
// kernel can revalidate its dentry without the lock of the root directory, which a stalled operation may
// hold. They bypass the page cache. The counters are rendered at open(2); like a file in /proc, their file
// has size 0. Immutable.
class VirtualFiles {
 public:
  VirtualFiles(Timestamp created, uint64_t config_bytes, uint32_t control_uid)
      : created_(created), config_bytes_(config_bytes), control_uid_(control_uid) {}

  static bool IsVirtual(InodeId inode) { return IsVirtualInode(inode); }
  static InodeId IdOf(VirtualFile file) {
    return MakeInodeId(kVirtualPartition, static_cast<uint64_t>(file) + 1);
  }
  static bool IsControl(InodeId inode) {
    return inode == IdOf(VirtualFile::kControl) || inode == IdOf(VirtualFile::kUserControl);
  }
  Result<meta::Inode> Get(InodeId inode) const;

 private:
  const Timestamp created_;
  const uint64_t config_bytes_;
  const uint32_t control_uid_;
};

inline meta::CreateOp NewInode(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode) {
  return {.parent = parent,
          .name = name,
          .mode = mode,
          .uid = caller.uid,
          .gid = caller.gid,
          .umask = caller.umask};
}

class KernelCacheImpl final : public KernelCache {
 public:
  explicit KernelCacheImpl(VfsCore* core) : core_(core) {}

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
  void BeginGrowth(const StalePages& stale) override;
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

  VfsCore* const core_;
  Mutex watcher_mu_;  // Held while `watcher_` runs, so that replacing it waits for a running call.
  ExternalWatcher watcher_ CURVEFS_GUARDED_BY(watcher_mu_);
  Mutex kernel_mu_;
  Kernel kernel_ CURVEFS_GUARDED_BY(kernel_mu_);
  std::atomic<bool> attached_ = false, maps_direct_files_ = false;
  // The time of the last recall, by inode number modulo the size. An idle inode has no Node that could hold
  // it.
  std::array<std::atomic<SteadyTime>, 251> recalled_at_{};
};

struct VfsCore final : Appender::Target {
  VfsCore(client::MetaClient& m, object::ObjectStore& o, data::DataOptions d, VfsOptions v, const Clock& c);
  ~VfsCore() override;

  client::MetaClient& meta;
  object::ObjectStore& objects;
  const VfsOptions options;
  const Layout layout;
  const bool high_latency_store;
  const uint64_t inline_max;
  const Clock& clock;
  client::MetaChunkIndex index{meta};
  ScanDetector scans{meta};
  IdleOrigins idle_origins;  // Declared before the owners of PageOrigins.
  data::DataCache data;
  NodeTable nodes;
  LostNames lost_names{meta, nodes};
  ImportClaims import_claims{meta, clock};
  RevokedHandles revoked_handles;
  QuotaGuard quotas{meta, data, clock};
  Syncer syncer;
  std::atomic<HandleId> next_handle{1};   // Ids are never reused.
  HandleId first_own_handle = 1;          // Lower ids come from earlier processes. Set by Recover.
  std::atomic<uint32_t> open_writers{0};  // The handles of all files that are open for writing.
  Mutex locks_mu;                         // Orders the calls of Node::NoteLocks.
  const VirtualFiles virtuals{clock.Wall(), options.config_text.size(), options.control_uid};
  RootCache root{meta};
  DeletionTracker deletions;
  Appender appender{*this, nodes, /*window=*/std::chrono::milliseconds(5)};  // For a shared file system.
  std::array<std::atomic<uint64_t>, kOperationNames.size()> calls{};
  std::atomic<uint64_t> bytes_read{0}, bytes_written{0};
  KernelCacheImpl kernel_cache{this};
  Admin admin{this};
  ControlFiles control;  // Declared last, because running commands use the other members.
  void Count(OperationKind call) { calls[static_cast<size_t>(call)].fetch_add(1, std::memory_order_relaxed); }

  // ---- Attributes

  // Returns the attributes that a program sees: those that `read` returns from the metadata, with the node's
  // uncommitted state applied. Nothing else computes a length or a time.
  Result<meta::Inode> View(Node& node, absl::FunctionRef<Result<meta::Inode>()> read);
  Result<meta::Inode> Attributes(Node& node) {
    return View(node, [&] { return meta.GetInode(node.id); });
  }
  Result<meta::Inode> Attributes(InodeId inode);
  // Sets attributes in the same mutation as the file's dirty data. Timestamps are deferred; anything else
  // flushes the file. If it returns false, the caller must commit `*request` with ExecuteSetAttr.
  Result<bool> SetAttributesWithData(Node& node, meta::SetAttrOp* request);
  // Commits `request` together with the attributes that were deferred earlier.
  Result<meta::Inode> ExecuteSetAttr(Node& node, meta::SetAttrOp request);
  // Commits deferred attributes that have no data left to accompany.
  void CommitDeferredAttributes(Node& node);
  // Commits deferred attributes, with the file's data if possible.
  void FlushAttributes(Node& node);
  // Returns the mode that is equivalent to the ACL `value`, if there is one and the file has dirty data.
  std::optional<uint32_t> ModeInsteadOfAcl(Node& node, std::string_view value);
  // Returns whether the file may have capabilities (security.capability), which a write must remove.
  bool HasCapabilities(Node& node, const meta::Inode& inode, HandleId handle);
  // Updates the access time if the options ask for it; returns whether it did.
  bool UpdateAtime(const meta::Inode& inode);
  // Clears a set-group-id bit without group execute permission if the writer is not in the file's group, as
  // Linux does.
  Result<meta::Inode> DropForeignSetgid(const Caller& caller, meta::Inode inode);

  // ---- Writing

  // Call before any change of file data other than a write. Reports a loss like Node::BeginWrite.
  Status BeginDataChange(Node& node, HandleId handle);
  // Implements Vfs::Write for a regular file, without the sync.
  Status Write(Node& node, HandleId handle, uint64_t offset, BufferSlice bytes, const Vfs::WriteFlags& flags);
  // Adds data to the node's write buffer.
  Status BufferWrite(Node& node, uint64_t at, BufferSlice bytes, data::WriteOptions write);
  // Writes at a position on a shared file system.
  Status WriteShared(Node& node, uint64_t at, BufferSlice bytes, const data::WriteOptions& write,
                     uint64_t length);
  // Stores a write, at the end of the file if `at` is unset, or else discards it and fails. The caller holds
  // Node::Appends::mu.
  Status StoreWrite(Node& node, std::optional<uint64_t> at, const BufferSlice& bytes, uint64_t discards,
                    bool acknowledged);
  Status AppendShared(Node& node, HandleId handle, const BufferSlice& bytes, uint64_t length, bool synced);
  Status LockEnd(InodeId id, bool locked) override;
  Status StoreAtEnd(Node& node, const BufferSlice& bytes, uint64_t discards, bool acknowledged) override {
    return StoreWrite(node, std::nullopt, bytes, discards, acknowledged);
  }
  Result<meta::Inode> Truncate(Node& node, meta::SetAttrOp request, HandleId handle = 0);
  // The kernel sends a truncation before the dirty pages of the file. If it extends the file, the length is
  // therefore committed after those pages (ADR 0072). Returns nullopt if the truncation does not qualify.
  Result<std::optional<meta::Inode>> DeferLength(Node& node, meta::SetAttrOp request);
  // Stores the dirty data and then that length. With `only`, leaves any other length deferred.
  Status CommitDeferredLength(Node& node, uint64_t only = 0);
  // Call before anything else extends the file over a hole that ends at `hole_end`. The kernel may have dirty
  // pages in that hole, so this collects them.
  Status CollectPagesBelow(Node& node, uint64_t hole_end);
  // Returns whether copying the file's bytes is cheaper than cloning its extents.
  bool CopiesByWriting(const meta::Inode& source) const;

  // ---- Storing

  // Like DataCache::Flush(), but retries once if another mount has modified the file concurrently.
  // `for_writer` means that the caller reports a failure to the writer. The data is then stored later only if
  // no other mount has written the file by then.
  Status Flush(Node& node, bool durable_soon, bool for_writer = true);
  void NoteFailureReported(Node& node);
  // Flushes the file before a mutation that must not be committed without its data. Where an upload would be
  // slow, small files are stored inline.
  Status FlushFirst(Node& node) {
    RETURN_IF_ERROR(appender.Store(node));
    RETURN_IF_ERROR(Flush(node, high_latency_store || meta.shared()));
    return CommitDeferredLength(node);
  }
  Status FlushAll() {
    const Status appended = appender.StoreAll(), flushed = data.FlushAll();
    return flushed.ok() ? appended : flushed;
  }
  // Stores the file's dirty data, gathered appends and deferred attributes. See Flush for `for_writer`.
  Status Store(Node& node, bool for_writer = true);
  // Call before releasing a write lock. Discards what cannot be stored, because it could later overwrite the
  // next holder's writes.
  Status StoreForNextHolder(Node& node);
  // Tries to defer the commit of the file's dirty data; see MetaClient::DeferData.
  bool TryDefer(InodeId id);
  bool HasSpaceToDefer() const;
  void RecordSessionLoss(const client::SessionLoss& loss);

  // ---- Handles, locks and names

  Opened AddHandle(Node& node, Handle handle);
  Opened OpenFile(Node& node, const meta::Inode& inode, int flags);  // `inode` must be current.
  // Prepares the coherence of the pages that the kernel caches through a new handle of a shared file.
  void TrackPages(Node& node, const meta::Inode& inode, const Handle& handle, Opened* opened);
  bool ReleaseLocks(Node& node, const std::function<bool(const meta::FileLock&)>& which);
  void NoteLocks(Node& node, HandleId acquired_by = 0);
  // Returns whether any file has dirty data. For MakeEntry(), call it before reading the inode.
  bool AnyDirty() const { return data.unstored_bytes() > 0 || appender.any(); }
  // Returns an Entry and takes its reference. `maybe_dirty` means that a flush may have committed a new
  // length since `inode` was read.
  Entry MakeEntry(meta::Inode inode, bool maybe_dirty);
  // Call after creating an inode under a name. `flags` are those of open(2).
  NodeRef NoteCreated(const Caller& caller, const meta::Inode& inode, InodeId parent, std::string_view name,
                      int flags);
  Result<Entry> CreateEntry(const Caller& caller, const meta::CreateOp& request);
  // Call before the file gets a new name. Refuses a damaged file. With `flush`, commits its data first.
  Status PrepareToPublish(InodeId inode, bool flush);
  Status PrepareRename(const meta::RenameOp& rename);
  // Brings everything that the rename moves into the mount, and into the order of the rename's copyset.
  Status CollectRenamedChanges(const meta::RenameOp& rename, bool spans_partitions);
  // Runs `publish`, again if it has failed because operations were lost before its mutation was ordered.
  template <typename F>
  auto RetryAfterLoss(F publish) {
    for (;;) {
      const uint64_t losses = nodes.loss_count();
      auto result =
          publish([&] { return nodes.loss_count() == losses || InjectedBug("rename_races_with_loss"); });
      if (result || result.error().code() != Code::kFenced || nodes.loss_count() == losses) return result;
    }
  }
  // Call after removing a link to the inode.
  void AfterUnlink(const meta::Inode& inode);
  void PurgeOrphan(InodeId inode);
  void ChargeOrphan(InodeId file);  // Makes an open file without a name count against its quotas.

  // ---- Checks

  Status CheckWritable(InodeId inode) const;
  // Returns the virtual file that the name refers to, if any. With `bounded`, it does not wait for
  // unreachable metaservers.
  std::optional<VirtualFile> VirtualFileOf(InodeId parent, std::string_view name, bool bounded);
  Status CheckNotVirtualName(InodeId parent, std::string_view name);
};

}  // namespace curvefs::vfs
