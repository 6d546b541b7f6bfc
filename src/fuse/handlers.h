// Handlers: one request in, calls to the Vfs, one reply out. Nothing else knows both FUSE and Vfs.
#pragma once

#include <set>
#include <string>

#include "fuse/closing_handles.h"
#include "fuse/decode.h"
#include "fuse/directory_aliases.h"
#include "fuse/kernel_attributes.h"
#include "fuse/lock_queue.h"
#include "fuse/log.h"
#include "fuse/lost_writes.h"
#include "fuse/page_dropper.h"
#include "fuse/reply.h"
#include "fuse/request_buffer.h"
#include "vfs/vfs.h"

namespace curvefs::fuse {

struct HandlerOptions {
  // Opening a directory costs no request and the kernel keeps its listing. Right as long as all changes pass
  // through this mount: the kernel drops a listing when it changes the directory itself.
  bool cache_directories = true;
  // close(2) reaches Vfs::Flush. Otherwise the kernel is told not to ask: it writes back the file's pages and
  // reports their errors by itself.
  bool flush_on_close = false;
  // write(2) leaves dirty pages in the kernel. Otherwise only shared mappings do.
  bool writeback_cache = true;
  // Other mounts change the file system too: the kernel keeps no page from one open to the next, relies on
  // names no longer than `times`, and on attributes no longer than that or the mount's lease.
  bool shared = false;
  CacheTimes times;
  InodeId root = kRootInode;  // what the kernel calls 1
};

// What a worker lends to the handlers.
struct Workspace {
  RequestBuffer inbox;
  std::string scratch;  // listings are made here
};

// Thread-safe, each caller with a Workspace of its own. Blocks as the Vfs does.
class Handlers {
 public:
  // Tells the kernel at `fd` what it must not rely on any more.
  Handlers(vfs::Vfs& vfs, int fd, HandlerOptions options, Log& log)
      : vfs_(vfs),
        options_(options),
        log_(log),
        pages_(vfs),
        locks_(vfs, pages_, closing_, gone_),
        attributes_([this, fd](InodeId inode) { return InvalidateAttributes(fd, KernelsName(inode)); }) {}

  // The kernel's root is 1, whatever inode is mounted there.
  void NameRoot(Request* request) const;
  InodeId KernelsName(InodeId inode) const { return inode == options_.root ? kRootInode : inode; }
  // Serves a request that lies in workspace.inbox and replies to `fd`.
  void Handle(const Request& request, Workspace& workspace, int fd);

  client::AttributeWatcher Watcher() {
    return {.changed = [this](std::span<const InodeId> inodes) { attributes_.Changed(inodes); },
            .places = [this](std::span<const InodeId> dirs) { return attributes_.PlacesRelied(dirs); }};
  }

  // The mount is gone: nobody waits any more for what is being served, so it need not wait for servers that
  // are away. What files hold that nobody closed is not touched. Idempotent.
  void MountIsGone() { gone_ = true; }
  // After this nothing is answered any more. Idempotent.
  void Stop() {
    pages_.Stop();
    locks_.Stop();
    aliases_.Stop();
  }

 private:
  struct Exchange {
    const Request& request;
    Workspace& workspace;
    Responder reply;
    uint64_t begun = 0;  // of attributes_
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
  void On(Exchange& x, const TellControl& op);
  void On(Exchange& x, const SyncFs& op);
  void On(Exchange& x, const Refused& op);
  void On(Exchange& x, const Init& op);
  void On(Exchange& x, const GetLock& op);
  void On(Exchange& x, const SetLock& op);
  void On(Exchange& x, const Interrupt& op);
  void On(Exchange& x, const Destroy& op);

  // Whether write(2) must be held back; invalidating the attributes makes the kernel send GETATTR first.
  bool ThrottlesWriters() { return options_.writeback_cache && vfs_.WritersMustWait(); }

  // Whether `inode` reports no blocks although the kernel may hold dirty pages of it. Tools such as
  // `tar --sparse` treat a file without blocks as one hole, so the kernel must not cache such attributes.
  bool MayHideDirtyPages(const meta::Inode& inode);
  // In that state, and with the writeback cache, reports one block instead. The result can be cached, which
  // saves a GETATTR per write(2).
  void AddPlaceholderBlock(meta::Inode* inode);
  // Whether the kernel already has the mode, owner and size of a file that is open for writing.
  bool KernelAttributesAreCurrent(InodeId inode);
  // Has the kernel write back the file's dirty pages, then replies with the attributes. The kernel passes
  // such a reply to stat(2) but does not apply it to its inode, so KernelAttributesAreCurrent must hold.
  void ReplyAttributesAfterWriteback(const Exchange& x);

  void Fail(const Exchange& x, const Status& status);
  void Done(const Exchange& x, const Status& status);
  void Value(const Exchange& x, const Result<std::string>& value, uint32_t size);
  void Give(const Exchange& x, Result<vfs::Entry> entry, std::string_view name);
  CacheTimes TimesOf(const Exchange& x, const meta::Inode& inode, std::string_view name = {});
  Result<vfs::Vfs::Created> CreateOrOpen(const Request& request, const Create& op);
  void NotePlace(const Exchange& x, const meta::Inode& inode, std::string_view name);

  vfs::Vfs& vfs_;
  const HandlerOptions options_;
  Log& log_;
  PageDropper pages_;
  std::atomic<bool> gone_{false};
  ClosingHandles closing_;  // empty unless shared
  LockQueue locks_;
  DirectoryAliases aliases_;  // empty unless shared
  LostWrites lost_;
  Mutex acl_changed_mu_;
  // Files whose mode an ACL may have changed while they were open for writing.
  std::set<InodeId> acl_changed_ CURVEFS_GUARDED_BY(acl_changed_mu_);
  KernelAttributes attributes_;  // unused unless shared
};

}  // namespace curvefs::fuse
