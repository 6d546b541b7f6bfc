// The state that all operations of one library client share.
//
// This directory does for libcurvefs what the kernel does for a mount: it resolves paths, checks permissions,
// and manages descriptors and offsets. Everything else is left to the Vfs. See docs/design/client.md.
#pragma once

#include <array>
#include <atomic>

#include "client/assembly/file_system.h"
#include "client/library/directory_cache.h"
#include "client/library/file_locker.h"
#include "client/vfs/permissions.h"
#include "common/base/mutex.h"

namespace curvefs::library {

// The settings in /proc/sys/fs/protected_*, which proc_sys_fs(5) describes.
struct Protections {
  bool hard_links = true;
  bool symlinks = true;
  int regular = 2;

  // Returns the settings of this machine, and the defaults above for those that cannot be read.
  static Protections OfThisMachine();
};

struct ContextOptions {
  vfs::Identity user;  // Before squashing.
  uint32_t umask = 022;
  bool sync_metadata = false;  // Namespace and attribute operations are durable when they return.
  Protections protections;
};

// Thread-safe.
class Context {
 public:
  // `file_system` must outlive this object.
  Context(fs::FileSystem& file_system, const ContextOptions& options);

  // Returns the access ACL, which is empty if the inode has none.
  Result<meta::Acl> AclOf(const meta::Inode& inode);
  // Checks `wanted`, a mask of vfs::Permission. Returns kAccessDenied, or for a write also kReadOnly and
  // kNotPermitted (the inode is immutable).
  Status CheckAccess(const meta::Inode& inode, uint32_t wanted);
  // Returns kReadOnly if the client is read-only, or if the inode is in a snapshot.
  Status CheckWritable(InodeId inode) const;
  // Completes a namespace or attribute operation that had this result. Invalidates `directories`, and syncs
  // the operation if the options say so.
  Status FinishMutation(Status result);
  template <typename T>
  Status FinishMutation(const Result<T>& result) {
    return FinishMutation(StatusOnly(result));
  }
  // Serializes the modifications of a file, as the kernel's inode lock does. It is held during I/O. Files can
  // share a mutex, so a thread must hold only one.
  Mutex& InodeMutex(InodeId inode) { return inode_mutexes_[inode.value % inode_mutexes_.size()]; }

  fs::FileSystem& file_system;
  vfs::Vfs& vfs;
  const vfs::Identity user;  // After squashing.
  const vfs::Caller caller;
  const Protections protections;
  FileLocker locks;
  DirectoryCache directories;

 private:
  const bool sync_metadata_;
  std::array<Mutex, 251> inode_mutexes_;
};

}  // namespace curvefs::library
