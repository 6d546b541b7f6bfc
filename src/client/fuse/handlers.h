// Handlers serves decoded FUSE requests: it calls the Vfs, keeps the kernel's caches coherent, and replies.
#pragma once

#include <string>

#include "client/fuse/closing_handles.h"
#include "client/fuse/decode.h"
#include "client/fuse/deleted_inodes.h"
#include "client/fuse/directory_aliases.h"
#include "client/fuse/kernel_attributes.h"
#include "client/fuse/kernel_names.h"
#include "client/fuse/lock_queue.h"
#include "client/fuse/page_dropper.h"
#include "client/fuse/recovery.h"
#include "client/fuse/reply.h"
#include "client/fuse/request_buffer.h"
#include "client/fuse/squasher.h"
#include "client/vfs/operation_monitor.h"
#include "client/vfs/vfs.h"

namespace curvefs::fuse {

struct HandlerOptions {
  // Lets the kernel open directories without a request and cache their listings. This is correct only if all
  // changes go through this mount.
  bool cache_directories = true;
  // Forwards close(2) to Vfs::Flush(). Otherwise the kernel only writes back the file's pages and reports
  // errors of that writeback.
  bool flush_on_close = false;
  // write(2) leaves dirty pages in the kernel. Otherwise only shared mappings do.
  bool writeback_cache = true;
  // Other mounts can modify the file system. The kernel then caches dentries and attributes only while the
  // mount holds a lease on them, and `times` must be zero.
  bool shared = false;
  CacheTimes times;
  InodeId root = kRootInode;                 // The inode that the kernel knows as node 1.
  vfs::OperationMonitor* monitor = nullptr;  // Optional. It must outlive the handlers.
  vfs::RecoveryTable* recovery = nullptr;    // VfsOptions::recovery.
  meta::Squash squash;  // Requires that the kernel caches no dentries, listings or writes.
};

// Per-worker buffers.
struct Workspace {
  RequestBuffer buffer;
  std::string scratch;  // For directory listings.
};

// Thread-safe, provided that each thread has its own Workspace. Calls block as long as the Vfs does.
class Handlers {
 public:
  // Cache invalidations are sent to `fd`. `vfs` must outlive this object.
  Handlers(vfs::Vfs& vfs, int fd, HandlerOptions options)
      : vfs_(vfs),
        options_(options),
        fd_(fd),
        pages_(vfs, fd),
        recovery_(vfs, pages_, {fd, options.root, options.shared}, options.recovery),
        locks_(vfs, pages_, closing_, unmounted_),
        attributes_([this, fd](InodeId inode) { return InvalidateAttributes(fd, ToKernelInode(inode)); }),
        names_([this, fd](InodeId dir, std::string_view name, bool expire_only) {
          InvalidateName(fd, ToKernelInode(dir), name, expire_only);
        }) {}

  // The kernel calls the mounted directory node 1. These two functions translate from and to that numbering.
  void TranslateRoot(Request* request) const;
  InodeId ToKernelInode(InodeId inode) const { return inode == options_.root ? kRootInode : inode; }
  // Serves a request that was decoded from `workspace.buffer`, and replies on `fd`.
  void Handle(const Request& request, Workspace& workspace, int fd);

  client::AttributeWatcher Watcher() {
    return {.changed = [this](std::span<const InodeId> inodes) { attributes_.Invalidate(inodes); },
            .names_recalled =
                [this](const client::NameRecall& recall, std::function<void()> done) {
                  return names_.Recall(recall, std::move(done));
                }};
  }

  // Makes running requests stop waiting for unreachable servers, because no process awaits their replies.
  // Dirty data is not affected. Idempotent.
  void NotifyUnmounted() { unmounted_ = true; }
  // Stops the helper threads. Requests that are queued on them get no reply. Idempotent.
  void Stop() {
    unmounted_ = true;
    pages_.Stop();
    locks_.Stop();
    aliases_.Stop();
    names_.Stop();
  }

  Recovery& recovery() { return recovery_; }
  LockQueue& lock_queue() { return locks_; }
  // Returns whether a helper thread is working on a request. Queued lock requests do not count.
  bool HasDeferredReplies() { return !pages_.idle(); }

 private:
  struct Exchange {
    const Request& request;
    Workspace& workspace;
    Responder reply;
    uint64_t begun = 0;           // From KernelAttributes::Begin().
    uint64_t names_begun = 0;     // From KernelNames::Begin().
    uint32_t unsquashed_uid = 0;  // Set only if the mount squashes.
  };

  // handlers_names.cc
  void On(Exchange& x, const Lookup& op);
  void On(Exchange& x, const Forget& op);
  void On(Exchange& x, const BatchForget& op);
  void On(Exchange& x, const Symlink& op);
  void On(Exchange& x, const MkNod& op);
  void On(Exchange& x, const MkDir& op);
  void On(Exchange& x, const Unlink& op);
  void On(Exchange& x, const RmDir& op);
  void On(Exchange& x, const Rename& op);
  void On(Exchange& x, const Link& op);
  void On(Exchange& x, const ReadLink& op);
  void On(Exchange& x, const Create& op);
  void On(Exchange& x, const OpenDir& op);
  void On(Exchange& x, const ReadDir& op);
  void On(Exchange& x, const ReleaseDir& op);
  void On(Exchange& x, const FsyncDir& op);

  // handlers_files.cc
  void On(Exchange& x, const GetAttr& op);
  void On(Exchange& x, const SetAttributes& op);
  void On(Exchange& x, const SetXattr& op);
  void On(Exchange& x, const GetXattr& op);
  void On(Exchange& x, const ListXattr& op);
  void On(Exchange& x, const RemoveXattr& op);
  void On(Exchange& x, const Open& op);
  void On(Exchange& x, const Read& op);
  void On(Exchange& x, const Write& op);
  void On(Exchange& x, const Release& op);
  void On(Exchange& x, const Flush& op);
  void On(Exchange& x, const Fsync& op);
  void On(Exchange& x, const Fallocate& op);
  void On(Exchange& x, const Seek& op);
  void On(Exchange& x, const CopyFileRange& op);
  void On(Exchange& x, const StatFs& op);
  void On(Exchange& x, const ControlIoctl& op);
  void On(Exchange& x, const GetFlags& op);
  void On(Exchange& x, const SetFlags& op);
  void On(Exchange& x, const Access& op);
  void On(Exchange& x, const SyncFs& op);
  void On(Exchange& x, const Refused& op);
  void On(Exchange& x, const Init& op);
  void On(Exchange& x, const GetLock& op);
  void On(Exchange& x, const SetLock& op);
  void On(Exchange& x, const Interrupt& op);
  void On(Exchange& x, const Destroy& op);

  // Whether write(2) must pass KernelCache::AdmitWrite. Without valid attributes, the kernel sends GETATTR
  // first.
  bool NeedsAdmission(InodeId inode) {
    return options_.writeback_cache && vfs_.kernel_cache().NeedsAdmission(inode);
  }

  // Whether `inode` reports no blocks although the kernel may hold dirty pages of it. Tools such as
  // `tar --sparse` treat a file without blocks as one hole, so the kernel must not cache such attributes.
  bool MayHideDirtyPages(const meta::Inode& inode);
  // In that state, and with the writeback cache, reports one block instead. The result can be cached, which
  // saves a GETATTR per write(2).
  void AddPlaceholderBlock(meta::Inode* inode);
  // Has the kernel write back the file's dirty pages, then replies with the attributes. The kernel passes
  // such a reply to stat(2) but does not apply it to its inode, so it must already have the mode, owner and
  // size. With a `writer`, the request belongs to a write(2), which is admitted again.
  void ReplyAttributesAfterPageFlush(const Exchange& x, bool statx, vfs::HandleId writer = 0);

  // Before it sets an ACL or links a symbolic link, the kernel itself requires that the real user owns the
  // inode. With all squashing, the inodes of the anonymous user are therefore *lent* to the caller: replies
  // that stat(2) does not see name the caller as the owner, and are not cached. See ADR 0054.
  bool IsLentToCaller(const Exchange& x, const meta::Inode& inode) const;
  void LendToCaller(const Exchange& x, meta::Inode* inode, CacheTimes* times) const;

  void Fail(const Exchange& x, const Status& status);
  void ReplyStatus(const Exchange& x, const Status& status);
  void ReplyXattrValue(const Exchange& x, const Result<std::string>& value, uint32_t size);
  void ReplyEntry(const Exchange& x, Result<vfs::Entry> entry, std::string_view name);
  CacheTimes CacheTimesFor(const Exchange& x, const meta::Inode& inode, std::string_view name = {});
  Result<vfs::Vfs::Created> CreateOrOpen(const Request& request, const Create& op);
  void NoteDirectoryDentry(const Exchange& x, const meta::Inode& inode, std::string_view name);

  vfs::Vfs& vfs_;
  const HandlerOptions options_;
  const int fd_;
  PageDropper pages_;
  std::atomic<bool> unmounted_{false};
  Recovery recovery_;
  ClosingHandles closing_;  // Empty unless the file system is shared.
  LockQueue locks_;
  DirectoryAliases aliases_;     // Empty unless the file system is shared.
  KernelAttributes attributes_;  // Unused unless the file system is shared.
  KernelNames names_;            // Likewise.
  DeletedInodes deleted_;        // Likewise.
};

}  // namespace curvefs::fuse
