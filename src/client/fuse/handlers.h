// Handlers serves decoded FUSE requests: it calls the Vfs, keeps the kernel's caches coherent, and replies.
// It passes namespace operations and directories on to NameHandlers.
#pragma once

#include <string>

#include "client/fuse/closing_handles.h"
#include "client/fuse/lock_queue.h"
#include "client/fuse/name_handlers.h"
#include "client/fuse/page_dropper.h"

namespace curvefs::fuse {

// Thread-safe, provided that each thread has its own Workspace. Calls block as long as the Vfs does.
class Handlers {
 public:
  // Cache invalidations are sent to `fd`. The references must outlive this object.
  Handlers(vfs::Vfs& vfs, int fd, const SessionOptions& options)
      : vfs_(vfs),
        options_(options),
        pages_(vfs, fd),
        recovery_(vfs, pages_, fd, options),
        locks_(vfs, pages_, closing_, unmounted_),
        replier_(vfs.kernel_cache(), fd, options_),
        name_handlers_(vfs, fd, options_, replier_, recovery_) {}

  // The kernel calls the mounted directory node 1. These two functions translate from and to that numbering.
  void TranslateRoot(Request* request) const;
  InodeId ToKernelInode(InodeId inode) const { return options_.ToKernelInode(inode); }
  // Serves a request that was decoded from `workspace.buffer`, and replies on `fd`.
  void Handle(const Request& request, Workspace& workspace, int fd);

  // Makes running requests stop waiting for unreachable servers, because no process awaits their replies.
  // Dirty data is not affected. Idempotent.
  void NotifyUnmounted() { unmounted_ = true; }
  // Stops the helper threads. Requests that are queued on them get no reply. Idempotent.
  void Stop() {
    const MutexLock lock(stop_mu_);
    unmounted_ = true;
    vfs_.kernel_cache().Attach({});
    pages_.Stop();
    locks_.Stop();
    name_handlers_.Stop();
    replier_.names().Stop();
    replier_.renames().Stop();
  }
  // Lets the Vfs reach the kernel's page cache, until Stop(). `flags` are the enabled FUSE_* flags.
  void AttachKernel(uint64_t flags);
  client::AttributeWatcher Watcher();

  Replier& replier() { return replier_; }
  PageDropper& pages() { return pages_; }
  Recovery& recovery() { return recovery_; }
  LockQueue& lock_queue() { return locks_; }
  // Returns whether a helper thread is working on a request. Queued lock requests do not count.
  bool HasDeferredReplies() { return !pages_.idle(); }

 private:
  void Serve(Exchange& x);
  void ServeTemporaryNode(Exchange& x, InodeId node);
  template <typename Op>
  void Dispatch(Exchange& x, const Op& op);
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

  // Has the kernel write back the file's dirty pages, then replies with the attributes. The kernel passes
  // such a reply to stat(2) but does not apply it to its inode, so it must already have the mode, owner and
  // size. With a `writer`, the request belongs to a write(2), which is admitted again.
  void ReplyAttributesAfterPageFlush(const Exchange& x, bool statx, vfs::HandleId writer = 0);

  void ReplyXattrValue(const Exchange& x, const Result<std::string>& value, uint32_t size);

  vfs::Vfs& vfs_;
  const SessionOptions& options_;
  PageDropper pages_;
  std::atomic<bool> unmounted_{false};
  Mutex stop_mu_;  // Serializes Stop().
  Recovery recovery_;
  ClosingHandles closing_;  // Empty unless the file system is shared.
  LockQueue locks_;
  Replier replier_;
  NameHandlers name_handlers_;
};

}  // namespace curvefs::fuse
