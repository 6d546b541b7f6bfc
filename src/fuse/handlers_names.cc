// Names and directories.
#include <algorithm>
#include <cerrno>

#include "fuse/errno.h"
#include "fuse/handlers.h"

namespace curvefs::fuse {

// For how long the kernel may rely on the reply to `x`, which says this of what has that name in its
// directory; or only this.
CacheTimes Handlers::TimesOf(const Exchange& x, const meta::Inode& inode, std::string_view name) {
  CacheTimes times = options_.times;
  const bool hides_pages = MayHideDirtyPages(inode);
  if (hides_pages) times.attr = {};
  if (!options_.shared) return times;
  const Duration hold = vfs_.AttrTtl(inode);
  if (hides_pages) return times;
  if (times.attr > Duration() && inode.is_file() && vfs_.NewerContent(inode)) times.attr = {};
  const bool place = hold > Duration() && !name.empty() && inode.is_dir() &&
                     attributes_.IsWalkedThrough(inode.id) &&
                     vfs_.DentryLeaseHolds(x.request.inode, name, inode.id);
  const Duration time = attributes_.Give(x.begun, inode.id, hold, place);
  times.attr = std::max<Duration>(times.attr, time);
  if (place) times.entry = std::max<Duration>(times.entry, std::min(time, KernelAttributes::kDirectoryLease));
  return times;
}

// Replies with an entry, whose reference then belongs to the kernel.
void Handlers::Give(const Exchange& x, Result<vfs::Entry> entry, std::string_view name) {
  if (!entry) return Fail(x, entry.error());
  AddPlaceholderBlock(&entry->inode);
  if (!x.reply.Structs(EncodeEntry(*entry, TimesOf(x, entry->inode, name)))) vfs_.Forget(entry->inode.id, 1);
}

// Before the kernel is told that `inode` is in the directory of the request.
void Handlers::NotePlace(const Exchange& x, const meta::Inode& inode, std::string_view name) {
  if (options_.shared && inode.is_dir() && name != "." && name != "..")
    aliases_.Found(x.reply.fd(), inode.id, KernelsName(x.request.inode), name);
}

void Handlers::On(Exchange& x, const Lookup& op) {
  attributes_.WalkThrough(x.request.inode);
  aliases_.AwaitOverdue();
  Result<vfs::Entry> entry = vfs_.Lookup(x.request.caller, x.request.inode, op.name);
  // A missing name is worth remembering, but "." (of an inode that a file handle from outside names) is not a
  // name.
  if (!entry && entry.error().code() == Code::kNotFound && op.name != ".") {
    const bool stays = !vfs_.NamesComeByThemselves(x.request.inode, op.name);
    x.reply.Structs(EncodeNegativeEntry(stays ? options_.times : CacheTimes{.entry = {}, .attr = {}}));
    return;
  }
  if (entry) NotePlace(x, entry->inode, op.name);
  Give(x, std::move(entry), op.name);
}

void Handlers::On(Exchange& x, const Forget& op) {
  vfs_.Forget(x.request.inode, op.count);
  if (options_.shared) aliases_.Forget(x.request.inode, op.count);
}

void Handlers::On(Exchange&, const BatchForget& op) {
  for (auto [inode, count] : op.items) {
    vfs_.Forget(inode, count);
    if (options_.shared) aliases_.Forget(inode, count);
  }
}

void Handlers::On(Exchange& x, const Symlink& op) {
  Give(x, vfs_.Symlink(x.request.caller, x.request.inode, op.name, op.target), op.name);
}

void Handlers::On(Exchange& x, const MkNod& op) {
  Give(x, vfs_.MkNod(x.request.caller, x.request.inode, op.name, op.mode, op.rdev), op.name);
}

void Handlers::On(Exchange& x, const MkDir& op) {
  Result<vfs::Entry> made = vfs_.MkDir(x.request.caller, x.request.inode, op.name, op.mode);
  if (made) NotePlace(x, made->inode, op.name);
  Give(x, std::move(made), op.name);
}

void Handlers::On(Exchange& x, const Unlink& op) {
  Done(x, vfs_.Unlink(x.request.caller, x.request.inode, op.name));
}

void Handlers::On(Exchange& x, const RmDir& op) {
  Done(x, vfs_.RmDir(x.request.caller, x.request.inode, op.name));
}

void Handlers::On(Exchange& x, const Rename& op) {
  const Status done =
      vfs_.Rename(x.request.caller, x.request.inode, op.name, op.new_parent, op.new_name, op.mode);
  if (done.ok() && options_.shared)
    aliases_.Renamed(KernelsName(x.request.inode), op.name, KernelsName(op.new_parent), op.new_name,
                     op.mode == vfs::RenameMode::kExchange);
  Done(x, done);
}

void Handlers::On(Exchange& x, const Link& op) {
  Give(x, vfs_.Link(x.request.caller, op.inode, x.request.inode, op.name), op.name);
}

void Handlers::On(Exchange& x, const ReadLink&) {
  Result<std::string> target = vfs_.ReadLink(x.request.inode);
  if (!target) return Fail(x, target.error());
  x.reply.Bytes(*target);
}

// Another mount has made the name since the kernel looked. The kernel takes ESTALE as: look again, and open
// what is there by the rules for opening; but only once, and the name may come and go. An answer with the
// file passes by its permissions, so it is for its owner alone.
Result<vfs::Vfs::Created> Handlers::CreateOrOpen(const Request& request, const Create& op) {
  constexpr int kAttempts = 100;
  for (int i = 0; i < kAttempts; ++i) {
    auto created = vfs_.Create(request.caller, request.inode, op.name, op.mode, op.flags);
    if (created || created.error().code() != Code::kExists || op.exclusive) return created;
    auto entry = vfs_.Lookup(request.caller, request.inode, op.name);
    if (!entry && entry.error().code() == Code::kNotFound) continue;
    if (!entry) break;
    const meta::Inode there = entry->inode;
    // Nor does the kernel ask whether it is a program that runs.
    const bool plain = there.is_file() && there.uid == request.caller.uid && (there.mode & 06600) == 0600 &&
                       (there.length == 0 || (there.mode & 0111) == 0);
    const auto opened = plain ? vfs_.Open(request.caller, there.id, op.flags) : curvefs::Fail(Code::kStale);
    if (opened) {
      entry->inode = vfs_.GetAttr(there.id).value_or(there);
      return vfs::Vfs::Created{*std::move(entry), *opened};
    }
    vfs_.Forget(there.id, 1);
    if (opened.error().code() != Code::kNotFound) return curvefs::Fail(opened.error());
  }
  return curvefs::Fail(Code::kStale);
}

void Handlers::On(Exchange& x, const Create& op) {
  const vfs::Caller& caller = x.request.caller;
  auto created =
      op.unnamed ? vfs_.TmpFile(caller, x.request.inode, op.mode, op.flags) : CreateOrOpen(x.request, op);
  if (!created) return Fail(x, created.error());
  AddPlaceholderBlock(&created->entry.inode);
  CacheTimes times = TimesOf(x, created->entry.inode);
  if (ThrottlesWriters()) times.attr = {};
  if (x.reply.Structs(EncodeEntry(created->entry, times), EncodeOpen(created->opened))) return;
  InodeId inode = created->entry.inode.id;
  vfs_.Release(inode, created->opened.handle);
  vfs_.Forget(inode, 1);
}

void Handlers::On(Exchange& x, const OpenDir&) {
  // The kernel takes this as: never ask again, all directories may be opened, their listings cached.
  if (options_.cache_directories) {
    x.reply.Error(ENOSYS);
    return;
  }
  Result<vfs::Opened> opened = vfs_.OpenDir(x.request.inode);
  if (!opened) return Fail(x, opened.error());
  if (opened->attributes_changed) InvalidateAttributes(x.reply.fd(), x.request.inode);
  if (!x.reply.Structs(fuse_open_out{.fh = opened->handle})) vfs_.ReleaseDir(x.request.inode, opened->handle);
}

void Handlers::On(Exchange& x, const ReadDir& op) {
  DirectoryWriter writer(&x.workspace.scratch, std::min(op.size, kMaxTransfer), op.plus);
  Status status = vfs_.ReadDir(
      x.request.inode, op.cookie, op.plus,
      [&](const vfs::DirEntry& entry) {
        if (!writer.Add(entry, entry.entry == nullptr ? CacheTimes() : TimesOf(x, entry.entry->inode)))
          return false;
        if (entry.entry != nullptr) NotePlace(x, entry.entry->inode, entry.name);
        return true;
      },
      !op.no_atime);
  // What was listed before a failure is delivered; the next request meets the failure again.
  if (!status.ok() && x.workspace.scratch.empty()) return Fail(x, status);
  if (!x.reply.Bytes(x.workspace.scratch) && op.plus)
    ForEachReference(x.workspace.scratch, [&](InodeId inode) { vfs_.Forget(inode, 1); });
}

void Handlers::On(Exchange& x, const ReleaseDir& op) {
  vfs_.ReleaseDir(x.request.inode, op.handle);
  x.reply.Ok();
}

void Handlers::On(Exchange& x, const FsyncDir& op) {
  Done(x, vfs_.FsyncDir(x.request.inode, op.handle));
}

}  // namespace curvefs::fuse
