// VfsState holds the tables and the lower layers that the parts of VfsImpl share. Private to src/client/vfs.
#pragma once

#include <fcntl.h>

#include <array>
#include <atomic>
#include <memory>
#include <string>
#include <string_view>

#include "client/meta/meta_chunk_index.h"
#include "client/vfs/appender.h"
#include "client/vfs/deletion_tracker.h"
#include "client/vfs/import_claims.h"
#include "client/vfs/lost_names.h"
#include "client/vfs/node_table.h"
#include "client/vfs/operation_monitor.h"
#include "client/vfs/quota_guard.h"
#include "client/vfs/revoked_handles.h"
#include "client/vfs/root_cache.h"
#include "client/vfs/scan_detector.h"
#include "client/vfs/syncer.h"
#include "client/vfs/vfs.h"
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

struct VfsState {
  // The constructor does not use `vfs` or `appends`. See Syncer for `store_attributes`.
  VfsState(client::MetaClient& m, store::ObjectStore& o, data::DataOptions d, VfsOptions v, const Clock& c,
           VfsImpl& vfs, Appender::Target& appends, std::function<void(Node&)> store_attributes);

  client::MetaClient& meta;
  store::ObjectStore& objects;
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
  HandleId first_own_handle = 1;          // Lower ids come from earlier processes. Set by Recover.
  std::atomic<uint32_t> open_writers{0};  // The handles of all files that are open for writing.
  const VirtualFiles virtuals{clock.Wall(), options.config_text.size(), options.control_uid};
  RootCache root{meta};
  DeletionTracker deletions;
  Appender appender;  // For a shared file system.
  std::array<std::atomic<uint64_t>, kOperationNames.size()> calls{};
  std::atomic<uint64_t> bytes_read{0}, bytes_written{0};
  Admin admin;
  ControlFiles control;

  void Count(OperationKind call) { calls[static_cast<size_t>(call)].fetch_add(1, std::memory_order_relaxed); }
  Status CheckNotReadOnly(InodeId inode) const;
  Status CheckWritable(InodeId inode) const;  // It also refuses the virtual files.
};

}  // namespace curvefs::vfs
