// The options of a fuse::Session.
#pragma once

#include <functional>

#include "client/fuse/abi.h"
#include "client/fuse/channel.h"
#include "client/vfs/operation_monitor.h"
#include "client/vfs/recovery_table.h"
#include "meta/model/squash.h"

namespace curvefs::fuse {

struct SessionOptions {
  std::string mountpoint;
  MountOptions mount;
  int workers = 8;  // The limit, from 1 to 256. More are added while all of them are stalled.
  // write(2) leaves dirty pages in the kernel. Otherwise only shared mappings do.
  bool writeback_cache = true;
  // Lets the kernel cache the listings of directories. This is correct only if all
  // changes go through this mount.
  bool cache_directories = true;
  // Forwards close(2) to Vfs::Flush(), as VfsOptions::sync_close and store_close require. Otherwise the
  // kernel only writes back the file's pages and reports errors of that writeback.
  bool flush_on_close = false;
  // Other mounts can modify the file system. This turns off the two caches above, and the kernel caches
  // dentries and attributes only while the mount holds a lease on them.
  bool shared = false;
  InodeId root = kRootInode;                 // The directory to mount, which the kernel knows as node 1.
  uint32_t max_write = kMaxTransfer;         // The largest WRITE in bytes.
  vfs::OperationMonitor* monitor = nullptr;  // Optional. It must outlive the session.
  // If enabled, the kernel caches no dentries, listings or writes, because the mount must see which user
  // makes each request.
  meta::Squash squash;
  // Allows ID-mapped mounts; see vfs::Caller::may_be_mapped. `squash` must be disabled.
  bool allow_idmap = false;
  vfs::RecoveryTable* recovery = nullptr;  // VfsOptions::recovery.
  // Called when the session stops serving, so that the owner of other copies of the descriptors closes them.
  // May be null.
  std::function<void()> on_disconnect;

  InodeId ToKernelInode(InodeId inode) const { return inode == root ? kRootInode : inode; }
};

}  // namespace curvefs::fuse
