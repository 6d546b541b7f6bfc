#include "client/fuse/name_handlers.h"

#include <fcntl.h>

#include <algorithm>
#include <cerrno>

namespace curvefs::fuse {

// Replies with an entry, whose reference then belongs to the kernel.
void NameHandlers::ReplyEntry(const Exchange& x, Result<vfs::Entry> entry, std::string_view name) {
  if (!entry) return replier_.Fail(x, entry.error());
  replier_.AddPlaceholderBlock(&entry->inode);
  const InodeId inode = entry->inode.id;
  CacheTimes times = replier_.CacheTimesFor(x, entry->inode, name);
  replier_.LendToCaller(x, &entry->inode, &times);
  fuse_entry_out out = EncodeEntry(*entry, times, recovery_.GenerationFor(entry->inode));
  // To resolve the NFS file handle of a directory, the kernel looks up ".." until it finds a node it knows.
  if (name == ".." && inode == options_.root) {
    out.nodeid = kRootInode.value;
    out.generation = 0;
  }
  if (!x.reply.Structs(out)) vfs_.Forget(inode, 1);
}

// Call before replying that `inode` is in the request's directory.
void NameHandlers::NoteDirectoryDentry(const Exchange& x, const meta::Inode& inode, std::string_view name) {
  if (!options_.shared || name == "." || name == "..") return;
  const InodeId parent = options_.ToKernelInode(x.request.inode);
  inode.is_dir() ? aliases_.NoteLookup(inode.id, parent, name) : aliases_.NoteNoDirectory(parent, name);
}

// Two lookups alone prove nothing, because other mounts may move the file back and forth. The mount must hold
// a lease on the first name while it looks up the second one.
bool NameHandlers::AreHardLinks(const Exchange& x, InodeId file, Name leased, Name other) {
  const auto finds_file = [&](Name name) {
    const Result<vfs::Entry> found = vfs_.Lookup(x.request.caller, name.dir, name.name);
    if (found) vfs_.Forget(found->inode.id, 1);
    return found && found->inode.id == file;
  };
  if (!finds_file(leased)) return false;
  const uint64_t begun = replier_.names().Begin();
  const SteadyTime start = Clock::System().Steady();
  const Duration lease = vfs_.kernel_cache().NameTtl(leased.dir, leased.name, file);
  return lease > Duration() && finds_file(other) && Clock::System().Steady() - start < lease &&
         !replier_.names().RecalledSince(begun, leased.dir, leased.name);
}

bool NameHandlers::ReplyTemporaryNode(const Exchange& x, const RenameGuard::History& history,
                                      const vfs::Entry& entry, std::string_view name) {
  const meta::Inode& inode = entry.inode;
  const InodeId dir = x.request.inode;
  RenameGuard& renames = replier_.renames();
  if (name == "." || name == ".." || vfs::IsVirtualInode(inode.id)) return false;
  // The previous process may have served the first lookup of a rename.
  if (x.request.in_backlog && recovery_.resumed() &&
      (inode.is_dir() ? aliases_.WasRenamed(inode.id, options_.ToKernelInode(dir), name)
                      : inode.is_file() && InvalidateAttributes(x.reply.fd(), inode.id)))
    renames.NoteUnknownName(history, inode.id, dir);
  const auto is_hard_link = [&](InodeId other_dir, std::string_view other_name) {
    return AreHardLinks(x, inode.id, {other_dir, other_name}, {dir, name}) ||
           AreHardLinks(x, inode.id, {dir, name}, {other_dir, other_name});
  };
  const std::optional<InodeId> node =
      renames.Substitute(history, inode, dir, name, x.request.caller.pid, is_hard_link);
  if (!node) return false;
  vfs_.Forget(inode.id, 1);
  // The kernel's dentry gets the temporary node.
  aliases_.NoteNoDirectory(options_.ToKernelInode(dir), name);
  fuse_entry_out out = EncodeEntry(entry, {.entry = {}, .attr = {}});
  out.nodeid = node->value;
  if (!x.reply.Structs(out)) renames.Forget(*node);
  return true;
}

void NameHandlers::On(Exchange& x, const Lookup& op) {
  const RenameGuard::History history =
      options_.shared ? replier_.renames().BeginLookup() : RenameGuard::History();
  Result<vfs::Entry> entry = vfs_.Lookup(x.request.caller, x.request.inode, op.name);
  // Let the kernel cache a negative entry, except for ".", which is a lookup of an NFS file handle.
  if (!entry && entry.error().code() == Code::kNotFound && op.name != ".") {
    if (options_.shared) aliases_.NoteNoDirectory(options_.ToKernelInode(x.request.inode), op.name);
    const bool cacheable = !vfs_.kernel_cache().MayAppearExternally(x.request.inode, op.name);
    x.reply.Structs(EncodeNegativeEntry(cacheable ? replier_.CacheTimesWithoutLease()
                                                  : CacheTimes{.entry = {}, .attr = {}}));
    return;
  }
  // A file handle from outside the mounted directory leads to the root of the file system. The kernel would
  // mistake that for its own node 1, and apply the wrong permissions to the mounted directory.
  if (entry && entry->inode.id == kRootInode && options_.root != kRootInode) {
    vfs_.Forget(kRootInode, 1);
    x.reply.Error(ESTALE);
    return;
  }
  if (entry && options_.shared && op.name != ".") {
    if (ReplyTemporaryNode(x, history, *entry, op.name)) return;
    replier_.deleted().NoteLookup(x.request.caller.pid, entry->inode.id);
    x.cacheable &= aliases_.AwaitRepairs(entry->inode.id, x.request.caller.pid);
    NoteDirectoryDentry(x, entry->inode, op.name);
  }
  ReplyEntry(x, std::move(entry), op.name);
}

void NameHandlers::ForgetNode(InodeId node, uint64_t count) {
  if (RenameGuard::IsTemporary(node)) return replier_.renames().Forget(node);
  vfs_.Forget(node, count);
  if (options_.shared) aliases_.Forget(node, count);
  replier_.owners().Forget(node);
}

void NameHandlers::On(Exchange& x, const Forget& op) {
  ForgetNode(x.request.inode, op.count);
}

void NameHandlers::On(Exchange&, const BatchForget& op) {
  for (auto [node, count] : op.items) ForgetNode(node, count);
}

void NameHandlers::On(Exchange& x, const Symlink& op) {
  ReplyEntry(x, vfs_.Symlink(x.request.caller, x.request.inode, op.name, op.target), op.name);
}

void NameHandlers::On(Exchange& x, const MkNod& op) {
  ReplyEntry(x, vfs_.MkNod(x.request.caller, x.request.inode, op.name, op.mode, op.rdev), op.name);
}

void NameHandlers::On(Exchange& x, const MkDir& op) {
  Result<vfs::Entry> made = vfs_.MkDir(x.request.caller, x.request.inode, op.name, op.mode);
  if (made) NoteDirectoryDentry(x, made->inode, op.name);
  ReplyEntry(x, std::move(made), op.name);
}

// The kernel never uses a directory again that it takes for removed, although another mount may have moved
// it away after the lookup.
void NameHandlers::NoteRemoved(InodeId parent, std::string_view name) {
  replier_.renames().NoteDropped(parent, name, replier_.renames().Now());
  const InodeId dir = aliases_.Find(options_.ToKernelInode(parent), name);
  if (!dir || vfs_.kernel_cache().HasRemoved(dir)) return;
  if (const auto inode = vfs_.GetAttr(dir); inode && inode->nlink > 0) recovery_.RaiseGeneration(dir);
}

void NameHandlers::ReplyRemoval(const Exchange& x, std::string_view name, const Status& status) {
  if (status.ok() && options_.shared) NoteRemoved(x.request.inode, name);
  replier_.ReplyStatus(x, status);
}

void NameHandlers::On(Exchange& x, const Unlink& op) {
  if (options_.shared) aliases_.NoteNoDirectory(options_.ToKernelInode(x.request.inode), op.name);
  ReplyRemoval(x, op.name, vfs_.Unlink(x.request.caller, x.request.inode, op.name));
}

void NameHandlers::On(Exchange& x, const RmDir& op) {
  ReplyRemoval(x, op.name, vfs_.RmDir(x.request.caller, x.request.inode, op.name));
}

void NameHandlers::On(Exchange& x, const Rename& op) {
  const InodeId parent = x.request.inode;
  const bool exchange = op.mode == meta::RenameKind::kExchange;
  KernelNames& names = replier_.names();
  if (options_.shared) names.NoteMove(parent, op.name, op.new_parent, op.new_name);
  if (options_.shared && exchange) names.NoteMove(op.new_parent, op.new_name, parent, op.name);
  const Status done = vfs_.Rename(x.request.caller, parent, op.name, op.new_parent, op.new_name, op.mode);
  if (!done.ok() || !options_.shared) return replier_.ReplyStatus(x, done);
  if (!exchange) NoteRemoved(op.new_parent, op.new_name);
  aliases_.NoteRename(options_.ToKernelInode(parent), op.name, options_.ToKernelInode(op.new_parent),
                      op.new_name, exchange);
  RenameGuard& renames = replier_.renames();
  renames.NoteDropped(parent, op.name, renames.Now());
  if (exchange) renames.NoteDropped(op.new_parent, op.new_name, renames.Now());
  // A concurrent lookup may have renewed a dentry.
  const std::optional<InodeId> moved = names.FindCached(parent, op.name);
  const std::optional<InodeId> moved_back =
      exchange ? names.FindCached(op.new_parent, op.new_name) : std::nullopt;
  if (moved && names.NoteMove(parent, op.name, op.new_parent, op.new_name, *moved))
    renames.NoteEntry(*moved, op.new_parent, op.new_name, RenameGuard::kAnyThread);
  if (moved_back && names.NoteMove(op.new_parent, op.new_name, parent, op.name, *moved_back))
    renames.NoteEntry(*moved_back, parent, op.name, RenameGuard::kAnyThread);
  x.reply.Ok();
  // The lease in the other partition can end before the timeout that the dentry has brought along.
  if (PartitionOf(parent) == PartitionOf(op.new_parent)) return;
  if (moved) names.Expire(op.new_parent, op.new_name);
  if (moved_back) names.Expire(parent, op.name);
}

void NameHandlers::On(Exchange& x, const Link& op) {
  ReplyEntry(x, vfs_.Link(x.request.caller, op.inode, x.request.inode, op.name), op.name);
}

void NameHandlers::On(Exchange& x, const ReadLink&) {
  Result<std::string> target = vfs_.ReadLink(x.request.inode);
  if (!target) return replier_.Fail(x, target.error());
  x.reply.Bytes(*target);
}

// Handles a file that another mount created after the kernel's lookup. ESTALE makes the kernel look the name
// up again and open it normally, but it retries only once, and the name may come and go repeatedly. Replying
// with the existing file bypasses the kernel's permission check, so that is done only for the file's owner.
Result<vfs::Vfs::Created> NameHandlers::CreateOrOpen(const Request& request, const Create& op) {
  constexpr int kAttempts = 100;
  for (int i = 0; i < kAttempts; ++i) {
    auto created =
        vfs_.Create(request.caller, request.inode, op.name, op.mode, op.flags | (op.exclusive ? O_EXCL : 0));
    if (created || created.error().code() != Code::kExists || op.exclusive) return created;
    auto entry = vfs_.Lookup(request.caller, request.inode, op.name);
    if (!entry && entry.error().code() == Code::kNotFound) continue;
    if (!entry) break;
    const meta::Inode existing = entry->inode;
    // It also bypasses the ETXTBSY check, so exclude executables.
    const bool plain = existing.is_file() && existing.uid == request.caller.uid &&
                       (existing.mode & 06600) == 0600 &&
                       (existing.length == 0 || (existing.mode & 0111) == 0);
    const auto opened = plain ? vfs_.Open(request.caller, existing.id, op.flags) : Fail(Code::kStale);
    if (opened) {
      entry->inode = vfs_.GetAttr(existing.id).value_or(existing);
      return vfs::Vfs::Created{*std::move(entry), *opened};
    }
    vfs_.Forget(existing.id, 1);
    if (opened.error().code() != Code::kNotFound) return Fail(opened.error());
  }
  return Fail(Code::kStale);
}

void NameHandlers::On(Exchange& x, const Create& op) {
  const vfs::Caller& caller = x.request.caller;
  auto created =
      op.unnamed ? vfs_.TmpFile(caller, x.request.inode, op.mode, op.flags) : CreateOrOpen(x.request, op);
  if (!created) return replier_.Fail(x, created.error());
  replier_.AddPlaceholderBlock(&created->entry.inode);
  CacheTimes times =
      replier_.CacheTimesFor(x, created->entry.inode, op.unnamed ? std::string_view() : op.name);
  replier_.LendToCaller(x, &created->entry.inode, &times);
  const InodeId inode = created->entry.inode.id;
  const uint64_t generation = recovery_.GenerationFor(created->entry.inode);
  if (x.reply.Structs(EncodeEntry(created->entry, times, generation), EncodeOpen(created->opened))) return;
  vfs_.Release(inode, created->opened.handle);
  vfs_.Forget(inode, 1);
}

void NameHandlers::On(Exchange& x, const OpenDir&) {
  Result<vfs::Opened> opened = vfs_.OpenDir(x.request.inode);
  if (!opened) return replier_.Fail(x, opened.error());
  const uint32_t flags =
      options_.cache_directories && opened->keep_cache ? FOPEN_CACHE_DIR | FOPEN_KEEP_CACHE : 0;
  if (!x.reply.Structs(fuse_open_out{.fh = opened->handle, .open_flags = flags}))
    vfs_.Release(x.request.inode, opened->handle);
}

void NameHandlers::On(Exchange& x, const ReadDir& op) {
  DirectoryWriter writer(&x.workspace.scratch, std::min(op.size, kMaxTransfer), op.plus);
  if (op.cookie == 0) vfs_.NoteListing(x.request.caller, x.request.inode, op.directory);
  Status status = vfs_.ReadDir(
      x.request.inode, op.cookie, op.plus,
      [&](const vfs::DirEntry& entry) {
        if (!writer.Add(entry,
                        entry.entry == nullptr ? CacheTimes()
                                               : replier_.CacheTimesFor(x, entry.entry->inode, entry.name),
                        entry.entry == nullptr ? 0 : recovery_.GenerationFor(entry.entry->inode)))
          return false;
        if (entry.entry == nullptr) return true;
        NoteDirectoryDentry(x, entry.entry->inode, entry.name);
        replier_.owners().Note(entry.entry->inode.id, entry.entry->inode.uid);
        return true;
      },
      !op.no_atime);
  // Deliver the entries that were listed before a failure. The next request reports the failure.
  if (!status.ok() && x.workspace.scratch.empty()) return replier_.Fail(x, status);
  if (!x.reply.Bytes(x.workspace.scratch) && op.plus)
    ForEachReference(x.workspace.scratch, [&](InodeId inode) { vfs_.Forget(inode, 1); });
}

void NameHandlers::On(Exchange& x, const ReleaseDir& op) {
  vfs_.Release(x.request.inode, op.handle);
  x.reply.Ok();
}

void NameHandlers::On(Exchange& x, const FsyncDir& op) {
  replier_.ReplyStatus(x, vfs_.FsyncDir(x.request.inode, op.handle != 0 ? op.handle : vfs::kUnknownHandle));
}

}  // namespace curvefs::fuse
