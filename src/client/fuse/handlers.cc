#include "client/fuse/handlers.h"

#include <fcntl.h>
#include <linux/falloc.h>

#include <algorithm>
#include <cerrno>

#include "client/fuse/inode_flags.h"
#include "client/fuse/observe.h"
#include "client/meta/request_context.h"
#include "client/vfs/process_info.h"
#include "common/base/error_numbers.h"
#include "common/base/limits.h"

namespace curvefs::fuse {
namespace {

template <typename Op>
concept NameOperation = requires(NameHandlers& handlers, Exchange& x, const Op& op) { handlers.On(x, op); };

// Returns the temporary node that the request uses (see rename_guard.h), or 0.
InodeId FindTemporaryNode(const Request& request) {
  if (IsOneOf<Forget>(request)) return {};
  InodeId other;
  if (const auto* rename = std::get_if<Rename>(&request.operation)) other = rename->new_parent;
  if (const auto* link = std::get_if<Link>(&request.operation)) other = link->inode;
  if (RenameGuard::IsTemporary(request.inode)) return request.inode;
  return RenameGuard::IsTemporary(other) ? other : InodeId();
}

}  // namespace

void Handlers::TranslateRoot(Request* request) const {
  if (options_.root == kRootInode) return;
  auto name = [this](InodeId* inode) {
    if (*inode == kRootInode) *inode = options_.root;
  };
  name(&request->inode);
  if (auto* rename = std::get_if<Rename>(&request->operation)) name(&rename->new_parent);
  if (auto* link = std::get_if<Link>(&request->operation)) name(&link->inode);
  if (auto* copy = std::get_if<CopyFileRange>(&request->operation)) name(&copy->to);
  if (auto* forget = std::get_if<BatchForget>(&request->operation)) {
    for (auto& [inode, count] : forget->items) name(&inode);
  }
}

template <typename Op>
void Handlers::Dispatch(Exchange& x, const Op& op) {
  if constexpr (NameOperation<Op>) {
    name_handlers_.On(x, op);
  } else {
    On(x, op);
  }
}

void Handlers::AttachKernel(uint64_t flags) {
  const MutexLock lock(stop_mu_);
  if (pages_.stopped()) return;
  vfs_.kernel_cache().Attach(
      {.write_back_pages = [this](InodeId file, uint64_t offset,
                                  std::function<void()> then) { pages_.Post(file, std::move(then), offset); },
       .maps_direct_files = (flags & kDirectIoAllowMmap) != 0});
}

client::AttributeWatcher Handlers::Watcher() {
  client::AttributeWatcher watcher = replier_.Watcher();
  watcher.data_changed = [this](const client::FileVersion& file, std::function<void()> done) {
    const std::optional<vfs::StalePages> stale = vfs_.kernel_cache().FindStalePages(file);
    if (stale && stale->length < file.length) {
      // This mount knows of a later version, so it must ask for the length that the kernel needs.
      pages_.Post([this, inode = file.inode, done = std::move(done)] {
        pages_.Refresh(inode, [done] {
          if (done) done();
        });
      });
    } else if (stale) {
      pages_.DropStalePages(*stale, std::move(done));
    }
    return !stale;
  };
  return watcher;
}

void Handlers::Handle(const Request& request, Workspace& workspace, int fd) {
  Exchange x = replier_.BeginExchange(request, workspace, fd);
  const client::RequestContext caller(request.caller.pid, &unmounted_, [this, unique = request.unique] {
    return locks_.WasInterrupted(unique);
  });
  WaitTimes waits;
  if (const int error = recovery_.Admit(request); error != 0) {
    x.reply.Error(error);
  } else if (const InodeId node = FindTemporaryNode(request)) {
    ServeTemporaryNode(x, node);
  } else {
    Serve(x);
  }
  if (options_.monitor != nullptr)
    ObserveRequest(*options_.monitor, request, Clock::System().Steady() - client::RequestStart(), waits);
}

void Handlers::Serve(Exchange& x) {
  const auto serve = [&](Exchange& exchange) {
    std::visit([&](const auto& op) { Dispatch(exchange, op); }, exchange.request.operation);
  };
  if (!options_.squash.enabled()) return serve(x);
  const Result<Request> squashed = SquashRequest(vfs_, options_.squash, options_.root, x.request);
  if (!squashed) return replier_.Fail(x, squashed.error());
  Exchange mapped{*squashed, x.workspace, x.reply, x.begun, x.names_begun, x.request.caller.uid, x.cacheable};
  serve(mapped);
}

// The real inode serves the requests that leave nothing in the kernel's caches for the node.
void Handlers::ServeTemporaryNode(Exchange& x, InodeId node) {
  Request real = x.request;
  Link* const link = std::get_if<Link>(&real.operation);
  InodeId& operand = link != nullptr ? link->inode : real.inode;
  const bool can_redirect =
      operand == node && IsOneOf<GetAttr, Access, ReadLink, GetXattr, ListXattr, StatFs, Link>(real);
  const std::optional<InodeId> inode = replier_.renames().Resolve(node, real.caller.pid, can_redirect);
  if (!inode) return x.reply.Error(ESTALE);
  operand = *inode;
  Exchange redirected{real, x.workspace, x.reply, x.begun, x.names_begun, 0, /*cacheable=*/false};
  Serve(redirected);
}

// Attributes.

void Handlers::ReplyAttributesAfterPageFlush(const Exchange& x, bool statx, vfs::HandleId writer) {
  pages_.Post(x.request.inode, [this, id = x.request.inode, reply = x.reply, statx, writer] {
    const Result<bool> admitted = vfs_.kernel_cache().AdmitWrite(id, writer);
    if (const Result<meta::Inode> inode = admitted ? vfs_.GetAttr(id) : Fail(admitted.error())) {
      reply.Attributes(*inode, {.entry = {}, .attr = {}}, statx);
    } else {
      reply.Error(ToErrno(inode.error().code()));
    }
  });
}

void Handlers::On(Exchange& x, const GetAttr& op) {
  // With its writeback cache the kernel sends this request at the start of write(2) if it has no attributes.
  // Unlike writeback, it names the process and can fail without losing data, so this is where writers wait or
  // are refused.
  if (op.by_handle && options_.writeback_cache) {
    const Result<bool> again = vfs_.kernel_cache().AdmitWrite(x.request.inode, op.handle);
    if (!again) return replier_.Fail(x, again.error());
    if (*again) return ReplyAttributesAfterPageFlush(x, op.statx, op.handle);
  }
  x.cacheable &= name_handlers_.aliases().AwaitRepairs(ToKernelInode(x.request.inode), x.request.caller.pid);
  if (op.by_handle && options_.shared) vfs_.kernel_cache().AwaitAppliedAppends(x.request.inode);
  Result<meta::Inode> inode = vfs_.GetAttr(x.request.inode);
  if (!inode) return replier_.Fail(x, inode.error());
  // stat(2) and fstat(2) name no handle. read(2) and write(2) do, and they do not need the block count.
  const bool hides_pages = replier_.MayHideDirtyPages(*inode);
  // Writeback into a full write cache can wait for the object store, and stat(2) must not.
  if (hides_pages && !op.by_handle && !options_.shared &&
      !vfs_.kernel_cache().AclChangedWhileWritten(inode->id) && !vfs_.kernel_cache().WritersMustWait())
    return ReplyAttributesAfterPageFlush(x, op.statx);
  if (hides_pages) inode->bytes = Replier::kPlaceholderBytes;
  const bool reader = options_.shared && op.by_handle;
  const bool checks_pages = reader || (options_.shared && vfs_.kernel_cache().GrowsOverStalePages(*inode));
  const auto stale = checks_pages ? vfs_.kernel_cache().FindStalePages(*inode) : std::nullopt;
  constexpr CacheTimes kNever{.entry = {}, .attr = {}};
  // After an invalidation the kernel ignores the length in this reply, and only a reply can lower it. So for
  // a truncated file, let the kernel drop the pages itself. The same goes for this mount's own appends: if we
  // invalidated the last page, it could be read again during the next append and show zeros.
  if (stale && stale->truncated_from == 0 && !stale->only_appended)
    return pages_.DropStalePages(*stale, [reply = x.reply, now = *inode, times = kNever, op] {
      reply.Attributes(now, times, op.statx);
    });
  const auto mtime = reader && !stale ? vfs_.kernel_cache().MtimeForReader(*inode) : std::nullopt;
  if (mtime) inode->mtime = *mtime;
  CacheTimes times = mtime ? kNever : replier_.CacheTimesFor(x, *inode);
  // Only with the writeback cache does close(2) invalidate a cached placeholder.
  if (hides_pages && !options_.writeback_cache) times = kNever;
  // After an invalidation, the kernel passes the reply to stat(2) without applying it, so the inode stays
  // lent. It must apply a length that another mount may have raised, because mmap(2) does not ask again.
  if (!op.by_handle && replier_.IsLentToCaller(x, *inode) &&
      !(options_.shared && inode->is_file() && inode->length > 0))
    InvalidateAttributes(x.reply.fd(), ToKernelInode(inode->id));
  x.reply.Attributes(*inode, times, op.statx);
}

void Handlers::On(Exchange& x, const SetAttributes& op) {
  vfs::SetAttr change = op.change;
  change.checked_owner = replier_.owners().Find(x.request.inode);
  Result<meta::Inode> inode = vfs_.SetAttributes(x.request.caller, x.request.inode, change);
  if (!inode) return replier_.Fail(x, inode.error());
  CacheTimes times = replier_.CacheTimesFor(x, *inode);
  // The kernel applies this reply even if an invalidation has overtaken it.
  if (options_.shared && inode->is_file() && (op.change.what & vfs::SetAttr::kSize) != 0) times.attr = {};
  replier_.LendToCaller(x, &*inode, &times);
  x.reply.Structs(EncodeAttrOut(*inode, times));
}

void Handlers::On(Exchange& x, const SetXattr& op) {
  bool kill_sgid = op.kill_sgid.value_or(false);
  if (!op.kill_sgid && op.name == "system.posix_acl_access") {
    const Result<meta::Inode> inode = vfs_.GetAttr(x.request.inode);
    if (!inode) return replier_.Fail(x, inode.error());
    kill_sgid = !vfs::InGroup(x.request.caller, inode->gid);
  }
  const Status s =
      vfs_.SetXattr(x.request.caller, x.request.inode, op.name, op.value, op.create, op.replace, kill_sgid);
  // Without FUSE_POSIX_ACL, the kernel does not expect an ACL to change the mode.
  if (options_.squash.all()) InvalidateAttributes(x.reply.fd(), ToKernelInode(x.request.inode));
  replier_.ReplyStatus(x, s);
}

// Replies with `value`, or with its length if `size` is 0.
void Handlers::ReplyXattrValue(const Exchange& x, const Result<std::string>& value, uint32_t size) {
  if (!value) return replier_.Fail(x, value.error());
  if (size == 0) {
    x.reply.Structs(fuse_getxattr_out{.size = static_cast<uint32_t>(value->size())});
  } else if (value->size() > size) {
    x.reply.Error(ERANGE);
  } else {
    x.reply.Bytes(*value);
  }
}

void Handlers::On(Exchange& x, const GetXattr& op) {
  ReplyXattrValue(x, vfs_.GetXattr(x.request.inode, op.name), op.size);
}

void Handlers::On(Exchange& x, const ListXattr& op) {
  ReplyXattrValue(x, vfs_.ListXattr(x.request.caller, x.request.inode), op.size);
}

void Handlers::On(Exchange& x, const RemoveXattr& op) {
  replier_.ReplyStatus(x, vfs_.RemoveXattr(x.request.caller, x.request.inode, op.name));
}

// Open files.

void Handlers::On(Exchange& x, const Open& op) {
  Result<vfs::Opened> opened = vfs_.Open(x.request.caller, x.request.inode, op.flags, op.kill_suid_gid);
  if (!opened) return replier_.Fail(x, opened.error());
  if (options_.shared) replier_.deleted().NoteOpened(x.request.caller.pid);
  // Before the reply: a stat after this open(2) must see the new times.
  if (opened->attributes_changed || NeedsAdmission(x.request.inode)) {
    replier_.InvalidateOpenFile(x, x.request.inode);
  }
  const auto send_reply = [this, inode = x.request.inode, opened = *opened, reply = x.reply] {
    if (!reply.Structs(EncodeOpen(opened))) vfs_.Release(inode, opened.handle);
  };
  if (opened->has_grown) return pages_.Refresh(x.request.inode, send_reply);
  send_reply();
}

void Handlers::On(Exchange& x, const Read& op) {
  Result<BufferList> data =
      vfs_.Read(x.request.inode, op.handle, op.offset, std::min(op.size, kMaxTransfer), op.fills_pages);
  if (!data && data.error().code() == Code::kWouldBlock) {
    pages_.AwaitUnsent(x.request.inode);
    replier_.attributes().Invalidate({&x.request.inode, 1});  // A later recall would disturb the retry.
    InvalidateAttributes(x.reply.fd(), x.request.inode);
    return x.reply.Error(
        EINTR);  // Unlike other errors of read-ahead, this one leaves the pages to be read again.
  }
  if (!data) return replier_.Fail(x, data.error());
  x.reply.Pieces(*data);
}

void Handlers::On(Exchange& x, const Write& op) {
  size_t size = op.data.size();
  vfs::Vfs::WriteFlags flags = op.flags;
  flags.caller = x.request.caller;
  flags.append = options_.shared && op.flags.at_end;
  bool changes_attributes = false, bypassed_pages = false, needs_refresh = false, extends_mapped_page = false;
  flags.extends_mapped_page = &extends_mapped_page;
  flags.needs_refresh = &needs_refresh;
  flags.bypassed_pages = &bypassed_pages;
  flags.changes_attributes = &changes_attributes;
  vfs::KernelCache* const extended =
      flags.append || (options_.shared && flags.direct) ? &vfs_.kernel_cache() : nullptr;
  if (extended != nullptr) extended->BeginExtension(x.request.inode);
  Result<size_t> written =
      vfs_.Write(x.request.inode, op.handle, op.offset, x.workspace.buffer.Retain(op.data), flags);
  if (!written) {
    if (extended != nullptr) extended->EndExtension(x.request.inode);
    if (flags.from_page_cache) {
      if (written.error().code() == Code::kIo)
        recovery_.NoteFailedPageFlush(x.request.inode, op.offset + size);
      InvalidateAttributes(x.reply.fd(), x.request.inode);
      // Readers must not see the pages that the flags of the file have refused.
      if (written.error().code() == Code::kNotPermitted) pages_.Post(x.request.inode, [] {});
    }
    return replier_.Fail(x, written.error());
  }
  if (changes_attributes || NeedsAdmission(x.request.inode))
    InvalidateAttributes(x.reply.fd(), x.request.inode);
  const auto send_reply = [reply = x.reply, n = static_cast<uint32_t>(std::min(*written, size)), extended,
                           inode = x.request.inode] {
    if (extended != nullptr) extended->EndExtension(inode);
    reply.Structs(fuse_write_out{.size = n});
  };
  // Any other write may have locked its pages until the reply.
  if (needs_refresh && !flags.from_page_cache && (flags.append || flags.direct))
    return pages_.Refresh(x.request.inode, send_reply);
  if (extends_mapped_page) pages_.RefreshDuringWrite(x.request.inode, {op.offset, op.offset + size});
  if (bypassed_pages) return pages_.Post(x.request.inode, send_reply);
  send_reply();
  if (needs_refresh) pages_.Refresh(x.request.inode, [] {});
}

void Handlers::On(Exchange& x, const Release& op) {
  if (options_.shared) closing_.MarkClosing(x.request.inode, op.handle, ClosingHandles::kDuringRelease);
  if (vfs_.Release(x.request.inode, op.handle)) InvalidateAttributes(x.reply.fd(), x.request.inode);
  if (options_.shared) {
    locks_.Wake();  // First, so that no waiter still names this handle's owner as its blocker.
    closing_.Remove(x.request.inode, op.handle);
  }
  x.reply.Ok();
}

void Handlers::On(Exchange& x, const Flush& op) {
  if (!options_.flush_on_close && !options_.shared)
    return x.reply.Error(ENOSYS);  // The kernel then stops sending FLUSH.
  const Status s = vfs_.Flush(x.request.inode, op.handle);
  if (options_.shared && vfs_.ReleaseLocks(x.request.inode, op.lock_owner)) locks_.Wake();
  if (options_.shared) closing_.MarkClosing(x.request.inode, op.handle, ClosingHandles::kAfterFlush);
  replier_.ReplyStatus(x, s);
}

// Advisory locks. Unless the file system is shared, the kernel manages them.

void Handlers::On(Exchange& x, const GetLock& op) {
  if (!options_.shared) return x.reply.Error(ENOSYS);
  const auto closing = closing_.List(x.request.inode);
  auto held = vfs_.LockConflict(x.request.inode, op.lock);
  if (held && *held && !closing.empty()) {
    closing_.Await(x.request.inode, closing);
    held = vfs_.LockConflict(x.request.inode, op.lock);
  }
  if (!held) return replier_.Fail(x, held.error());
  fuse_lk_out out{};
  out.lk.type = F_UNLCK;
  if (*held) {
    out.lk = {.start = (*held)->begin,
              .end = (*held)->last,
              .type = static_cast<uint32_t>((*held)->type == meta::LockType::kRead ? F_RDLCK : F_WRLCK),
              .pid = (*held)->pid};
  }
  x.reply.Structs(out);
}

void Handlers::On(Exchange& x, const SetLock& op) {
  if (!options_.shared) return x.reply.Error(ENOSYS);
  closing_.Track(x.request.inode, op.handle);
  // Listed before the attempt, because a RELEASE may complete between the conflict and its report.
  const auto closing = closing_.List(x.request.inode, /*except=*/op.handle);
  Status s = vfs_.SetLock(x.request.inode, op.handle, op.lock);
  if (s.code() == Code::kWouldBlock && !op.wait && !closing.empty()) {
    closing_.Await(x.request.inode, closing);
    s = vfs_.SetLock(x.request.inode, op.handle, op.lock);
  }
  if (s.code() == Code::kWouldBlock && op.wait)
    return locks_.Post(x.request.unique, x.request.inode, op, x.reply);
  // An unlock releases the lock even if it returns an error.
  if (op.lock.type == meta::LockType::kUnlock || (s.ok() && op.lock.type == meta::LockType::kRead))
    locks_.Wake();
  if (s.ok() && op.lock.type != meta::LockType::kUnlock) return locks_.Grant(x.request.inode, x.reply);
  x.reply.Error(LockErrno(s));
}

void Handlers::On(Exchange& x, const Fsync& op) {
  replier_.ReplyStatus(x, vfs_.Fsync(x.request.inode, op.handle, op.data_only));
}

void Handlers::On(Exchange& x, const ControlIoctl& op) {
  const Status s = vfs_.Control(x.request.inode, op.handle, op.part);
  if (!s.ok()) return x.reply.Error(s.code() == Code::kNotSupported ? ENOTTY : ToErrno(s.code()));
  x.reply.Structs(fuse_ioctl_out{});
}

void Handlers::On(Exchange& x, const GetFlags& op) {
  const Result<meta::Inode> inode = vfs_.GetAttr(x.request.inode);
  if (!inode) return replier_.Fail(x, inode.error());
  const FlagBits bits = op.fsxattr ? kFsXattrBits : kFlagBits;
  const uint32_t flags = ((inode->flags & meta::kImmutable) != 0 ? bits.immutable : 0) |
                         ((inode->flags & meta::kAppendOnly) != 0 ? bits.append_only : 0);
  if (op.size < (op.fsxattr ? sizeof(FsXattr) : sizeof flags)) return replier_.Fail(x, Code::kInvalid);
  if (op.fsxattr)
    x.reply.Structs(fuse_ioctl_out{}, FsXattr{.xflags = flags});
  else
    x.reply.Structs(fuse_ioctl_out{}, flags);
}

void Handlers::On(Exchange& x, const SetFlags& op) {
  const InodeId id = x.request.inode;
  const Result<meta::Inode> inode = vfs_.GetAttr(id);
  if (!inode) return replier_.Fail(x, inode.error());
  if ((inode->flags & meta::kProtectionFlags) == op.protection) {
    x.reply.Structs(fuse_ioctl_out{});
    return;
  }
  // Kernels before 5.13 forward the ioctl without checking CAP_LINUX_IMMUTABLE.
  if (vfs::Identify(x.request.caller).uid != 0) return replier_.Fail(x, Code::kNotPermitted);
  const auto set_and_reply = [this, id, op, reply = x.reply] {
    if (const Status s = vfs_.SetProtection(id, op.protection); !s.ok())
      return reply.Error(ToErrno(s.code()));
    InvalidateAttributes(reply.fd(), ToKernelInode(id));
    reply.Structs(fuse_ioctl_out{});
  };
  // Writes that the kernel has already accepted must arrive first.
  if (vfs_.kernel_cache().HasWriters(id)) return pages_.Post(id, set_and_reply);
  set_and_reply();
}

void Handlers::On(Exchange& x, const Access&) {
  // SquashRequest has made the check. After ENOSYS, the kernel stops sending the request.
  x.reply.Error(options_.squash.enabled() ? 0 : ENOSYS);
}

void Handlers::On(Exchange& x, const Fallocate& op) {
  const uint32_t kind = op.mode & ~uint32_t{FALLOC_FL_KEEP_SIZE};
  if (kind != 0 && kind != FALLOC_FL_ZERO_RANGE && op.mode != (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE))
    return x.reply.Error(EOPNOTSUPP);
  const Status s = vfs_.Fallocate(x.request.caller, x.request.inode, op.handle, op.mode, op.offset, op.len);
  if (x.request.caller.uid != 0)
    InvalidateAttributes(x.reply.fd(), x.request.inode);  // The set-id bits may be gone.
  replier_.ReplyStatus(x, s);
}

void Handlers::On(Exchange& x, const Seek& op) {
  const auto send_reply = [this, inode = x.request.inode, op, reply = x.reply] {
    const Result<uint64_t> offset = vfs_.Seek(inode, op.offset, op.data);
    if (offset) {
      reply.Structs(fuse_lseek_out{.offset = *offset});
    } else {
      reply.Error(ToErrno(offset.error().code()));
    }
  };
  // The kernel does not write back dirty pages before LSEEK, so the result would miss them.
  if (vfs_.kernel_cache().HasWriters(x.request.inode)) return pages_.Post(x.request.inode, send_reply);
  send_reply();
}

void Handlers::On(Exchange& x, const CopyFileRange& op) {
  // The reply has a 32-bit count. Copy whole pages, so that the caller's next call stays aligned.
  uint64_t len = op.wide ? op.len : std::min<uint64_t>(op.len, 0xfffff000);
  Result<size_t> copied = vfs_.CopyFileRange(x.request.caller, x.request.inode, op.offset, op.to,
                                             op.to_handle, op.to_offset, len);
  if (!copied) return replier_.Fail(x, copied.error());
  if (x.request.caller.uid != 0) InvalidateAttributes(x.reply.fd(), op.to);  // The set-id bits may be gone.
  if (vfs_.SyncsWrites(op.to, op.to_handle)) {  // The kernel handles O_SYNC only for write(2).
    if (const Status s = vfs_.Fsync(op.to, op.to_handle, true); !s.ok()) return replier_.Fail(x, s);
  }
  if (op.wide)
    x.reply.Structs(CopyFileRangeOut{.bytes_copied = *copied});
  else
    x.reply.Structs(fuse_write_out{.size = static_cast<uint32_t>(*copied)});
}

// The mount.

void Handlers::On(Exchange& x, const StatFs&) {
  Result<vfs::StatFs> stat = vfs_.GetStatFs(x.request.inode);
  if (!stat) return replier_.Fail(x, stat.error());
  x.reply.Structs(EncodeStatFs(*stat));
}

// sync(2) sends this request too and ignores the result, so the error does not count as a report.
void Handlers::On(Exchange& x, const SyncFs&) {
  const Status synced = vfs_.SyncFs();
  replier_.ReplyStatus(x, synced.ok() ? vfs_.CheckLossesReported() : synced);
}

void Handlers::On(Exchange& x, const Refused& op) {
  x.reply.Error(op.error);
}

void Handlers::On(Exchange& x, const Init&) {
  x.reply.Error(EPROTO);  // The handshake finished before the workers started.
}

void Handlers::On(Exchange& x, const Interrupt& op) {
  if (options_.shared) return locks_.Interrupt(op.unique);  // INTERRUPT itself gets no reply.
  // Without metaservers every wait has a timeout, and RequestContext detects killed processes. After this
  // reply the kernel sends no more interrupts.
  x.reply.Error(ENOSYS);
}

void Handlers::On(Exchange& x, const Destroy&) {
  x.reply.Ok();
}

}  // namespace curvefs::fuse
