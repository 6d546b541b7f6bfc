// Replier decides what all replies have in common: how long the kernel may cache them, which attributes it
// sees, and the errno of a failure. It tracks what the kernel caches under a lease. Thread-safe.
#pragma once

#include <string>

#include "client/fuse/decode.h"
#include "client/fuse/deleted_inodes.h"
#include "client/fuse/kernel_attributes.h"
#include "client/fuse/kernel_names.h"
#include "client/fuse/options.h"
#include "client/fuse/rename_guard.h"
#include "client/fuse/reply.h"
#include "client/fuse/reported_owners.h"
#include "client/fuse/request_buffer.h"
#include "client/fuse/squasher.h"

namespace curvefs::fuse {

// Per-worker buffers.
struct Workspace {
  RequestBuffer buffer;
  std::string scratch;  // For directory listings.
};

// A request that is being served.
struct Exchange {
  const Request& request;
  Workspace& workspace;
  Responder reply;
  uint64_t begun = 0;           // From KernelAttributes::Begin().
  uint64_t names_begun = 0;     // From KernelNames::Begin().
  uint32_t unsquashed_uid = 0;  // Set only if the mount squashes.
  bool cacheable = true;        // The kernel may cache the reply of a shared file system.
};

class Replier {
 public:
  // Cache invalidations are sent to `fd`. The references must outlive this object.
  Replier(vfs::KernelCache& cache, int fd, const SessionOptions& options)
      : cache_(cache),
        options_(options),
        attributes_([this, fd](InodeId inode) {
          cache_.NoteRecalled(inode);
          return InvalidateAttributes(fd, options_.ToKernelInode(inode));
        }),
        renames_([this, fd](InodeId dir) { AwaitUnlocked(fd, options_.ToKernelInode(dir)); }),
        names_([this, fd](InodeId dir, std::string_view name, bool expire_only) {
          const uint64_t since = renames_.Now();
          InvalidateName(fd, options_.ToKernelInode(dir), name, expire_only);
          renames_.NoteDropped(dir, name, since);
        }) {}

  Exchange BeginExchange(const Request& request, Workspace& workspace, int fd) {
    return {request, workspace, Responder(fd, request.unique), attributes_.Begin(), names_.Begin()};
  }
  void Fail(const Exchange& x, const Status& status);
  void ReplyStatus(const Exchange& x, const Status& status);
  CacheTimes CacheTimesWithoutLease() const;
  CacheTimes CacheTimesFor(const Exchange& x, const meta::Inode& inode, std::string_view name = {});
  void InvalidateOpenFile(const Exchange& x, InodeId file);  // Invalidates its attributes. May wait briefly.

  // Whether `inode` reports no blocks although the kernel may hold dirty pages of it. Tools such as
  // `tar --sparse` treat a file without blocks as one hole, so the kernel must not cache such attributes.
  bool MayHideDirtyPages(const meta::Inode& inode);
  // In that state, and with the writeback cache, reports one block instead. The result can be cached, which
  // saves a GETATTR per write(2).
  void AddPlaceholderBlock(meta::Inode* inode);

  // Before it sets an ACL or links a symbolic link, the kernel itself requires that the real user owns the
  // inode. With all squashing, the inodes of the anonymous user are therefore *lent* to the caller: replies
  // that stat(2) does not see name the caller as the owner, and are not cached. See docs/design/client.md.
  bool IsLentToCaller(const Exchange& x, const meta::Inode& inode) const;
  void LendToCaller(const Exchange& x, meta::Inode* inode, CacheTimes* times) const;

  client::AttributeWatcher Watcher();  // Leaves `data_changed` empty.
  RenameGuard& renames() { return renames_; }
  KernelAttributes& attributes() { return attributes_; }
  KernelNames& names() { return names_; }
  DeletedInodes& deleted() { return deleted_; }
  ReportedOwners& owners() { return owners_; }

  static constexpr uint64_t kPlaceholderBytes = 512;  // One unit of st_blocks.

 private:
  vfs::KernelCache& cache_;
  const SessionOptions& options_;
  KernelAttributes attributes_;  // Unused unless the file system is shared.
  RenameGuard renames_;          // Likewise.
  KernelNames names_;            // Likewise.
  DeletedInodes deleted_;        // Likewise.
  ReportedOwners owners_{options_.shared && options_.allow_idmap};
};

}  // namespace curvefs::fuse
