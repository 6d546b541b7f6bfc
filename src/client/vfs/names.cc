// VfsImpl: namespace operations and directories.
#include <dirent.h>

#include <algorithm>
#include <map>

#include "client/cluster/request_context.h"
#include "client/vfs/vfs_core.h"

namespace curvefs::vfs {
namespace {

constexpr uint32_t kFirstPage = 64;  // Entries per listing request. Doubles up to kLastPage.
constexpr uint32_t kLastPage = 1024;

meta::RenameKind KindOf(RenameMode mode) {
  switch (mode) {
    case RenameMode::kReplace:
      return meta::RenameKind::kReplace;
    case RenameMode::kNoReplace:
      return meta::RenameKind::kNoReplace;
    case RenameMode::kExchange:
      return meta::RenameKind::kExchange;
    case RenameMode::kWhiteoutNoReplace:
      return meta::RenameKind::kWhiteoutNoReplace;
    case RenameMode::kWhiteout:
      return meta::RenameKind::kWhiteout;
  }
  return meta::RenameKind::kReplace;
}

meta::CreateOp NewInode(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode) {
  return {.parent = parent,
          .name = name,
          .mode = mode,
          .uid = caller.uid,
          .gid = caller.gid,
          .umask = caller.umask};
}

// Marks the inodes below `top`, unless there are so many that it sets `*too_large`.
Status ListTree(client::MetaClient& meta, InodeId top, std::map<InodeId, bool>* is_inside, bool* too_large) {
  constexpr uint32_t kPage = 1024, kMaxPages = 1000;
  std::vector<std::pair<InodeId, uint64_t>> pending{{top, 0}};  // Directories, with the next cookie.
  for (uint32_t pages = 0; !pending.empty() && pages < kMaxPages; ++pages) {
    const auto [dir, cookie] = pending.back();
    pending.pop_back();
    ASSIGN_OR_RETURN(const auto page, meta.List(dir, cookie, kPage, false));
    if (!page.empty()) pending.emplace_back(dir, page.back().cookie);
    for (const auto& entry : page) {
      (*is_inside)[entry.dentry.inode] = true;
      if (entry.dentry.type == DT_DIR) pending.emplace_back(entry.dentry.inode, 0);
    }
  }
  *too_large = !pending.empty();
  return {};
}

bool IsBadPath(const Status& error) {
  return error.code() == Code::kNotFound || error.code() == Code::kNotDirectory ||
         error.code() == Code::kNameTooLong;
}

}  // namespace

Result<Entry> VfsImpl::Lookup(const Caller&, InodeId parent, std::string_view name) {
  Core& c = *core_;
  c.Count(Call::kLookup);
  if (const auto file = c.VirtualFileOf(parent, name, /*bounded=*/true)) {
    if (VirtualFiles::IsControl(VirtualFiles::IdOf(*file)) && !c.control.enabled())
      return Fail(Code::kNotFound);
    ASSIGN_OR_RETURN(meta::Inode inode, c.virtuals.Get(VirtualFiles::IdOf(*file)));
    c.nodes.AddLookup(inode.id);
    return Entry{std::move(inode), false};
  }
  if (name == "." || name == "..") {  // The kernel looks these up to resolve an NFS file handle.
    ASSIGN_OR_RETURN(meta::Inode inode, c.meta.GetInode(parent));
    if (inode.nlink == 0) return Fail(Code::kNotFound);
    if (name == "..") {
      if (!inode.is_dir()) return Fail(Code::kNotDirectory);
      ASSIGN_OR_RETURN(inode, c.meta.GetInode(inode.parent));
    }
    return c.MakeEntry(std::move(inode), true);
  }
  const bool dirty = c.AnyDirty();
  if (dirty && client::IsTrashInode(parent))
    RETURN_IF_ERROR(c.FlushAll());  // The view shows only stored data.
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.Lookup(parent, name));
  c.NoteFound(parent, name, inode);
  Entry entry = c.MakeEntry(std::move(inode), dirty);
  entry.cacheable = !client::IsTrashInode(entry.inode.id);
  return entry;
}

bool VfsImpl::MayAppearExternally(InodeId parent, std::string_view) {
  return client::IsTrashInode(parent);
}

void VfsImpl::Forget(InodeId inode, uint64_t count) {
  Core& c = *core_;
  if (c.nodes.DropLookups(inode, count)) c.PurgeOrphan(inode);
}

NodeRef VfsImpl::Core::NoteCreated(const Caller& caller, const meta::Inode& inode, InodeId parent,
                                   std::string_view name, int flags) {
  NodeRef node = nodes.Activate(inode.id);
  deletions.NoteCreated(caller, parent, name);
  nodes.NoteChange(parent);
  nodes.NoteChange(*node, {.parent = parent, .name = name});
  if (inode.is_dir()) {
    PassOnName(parent, name, inode.id, Loss::Kind::kSyncOnly);
  } else {
    const bool fresh = (flags & (O_TRUNC | O_EXCL)) != 0;
    PassOnName(parent, name, inode.id, fresh ? std::nullopt : std::optional(Loss::Kind::kWrite));
  }
  return node;
}

Node::Fate VfsImpl::Core::FateOf(const Result<meta::Inode>& inode) {
  using enum Node::Fate;
  if (!inode) return inode.error().code() == Code::kNotFound ? kDeleted : kLives;
  return inode->nlink > 0 ? kLives : inode->tombstones > 0 ? kTrashed : kDeleted;
}

void VfsImpl::Core::PassOnName(InodeId parent, std::string_view name, InodeId heir,
                               std::optional<Loss::Kind> kind) {
  const auto lost = nodes.FindLostName(parent, name);
  if (lost) nodes.PassOnName(*lost, FateOf(meta.GetInode(lost->inode)) == Node::Fate::kDeleted, heir, kind);
}

void VfsImpl::Core::NoteFound(InodeId parent, std::string_view name, const meta::Inode& inode) {
  if (const auto lost = nodes.FindLostName(parent, name); lost && lost->inode != inode.id)
    PassOnName(parent, name, inode.id, inode.is_dir() ? Loss::Kind::kSyncOnly : Loss::Kind::kName);
}

// The kernel does not say which path a program has used, so this looks up all lost names that can be part of
// it. Once is enough, because the kernel must look up or list a name that another mount creates later.
Status VfsImpl::Core::ResolveLostNames(InodeId dir, int depth) {
  constexpr int kMaxDepth = 256;
  if (!nodes.HasLostNames() || IsSnapshotInode(dir) || nodes.IsResolved(dir)) return {};
  const uint64_t losses = nodes.loss_count();
  if (dir && dir != meta.root() && depth < kMaxDepth) {
    const InodeId parent = meta.GetInode(dir).value_or(meta::Inode()).parent;
    if (parent) RETURN_IF_ERROR(ResolveLostNames(parent, depth + 1));
  }
  for (const NodeTable::LostName& lost : nodes.ListLostNames(dir)) {
    const Result<meta::Inode> heir = meta.Lookup(lost.name.parent, lost.name.name);
    if (!heir && !IsBadPath(heir.error())) return heir.error();
    if (heir) NoteFound(lost.name.parent, lost.name.name, *heir);
  }
  nodes.MarkResolved(dir, losses);
  return {};
}

Result<Entry> VfsImpl::Core::CreateEntry(const Caller& caller, const meta::CreateOp& request) {
  ASSIGN_OR_RETURN(meta::Inode inode, meta.Execute(request));
  NoteCreated(caller, inode, request.parent, request.name, O_EXCL);
  return MakeEntry(std::move(inode), false);
}

// Programs replace a file by writing a new one and renaming it, often without fsync. A crash must then leave
// the old file or the new one, never an empty one.
Status VfsImpl::Core::PrepareToPublish(InodeId inode, bool flush) {
  const NodeRef node = nodes.Find(inode);
  if (!node) return {};
  if (flush) RETURN_IF_ERROR(FlushFirst(*node));
  nodes.CollectRefusal(*node);
  return node->CheckIntact();
}

// Programs also publish a whole tree by renaming it. That fails only once, so that a user can still move the
// damaged tree aside.
Status VfsImpl::Core::CheckTreeIntact(InodeId top) {
  RETURN_IF_ERROR(ResolveLostNames(top));
  std::map<InodeId, bool> is_inside{{top, true}, {InodeId(), false}};
  bool listed = false, too_large = false;
  Status intact;
  for (const NodeRef& node : nodes.ListLost()) {
    const std::optional<Node::LossState> loss = node->GetLoss();
    if (!loss || !loss->taints_tree) continue;
    std::vector<InodeId> path;
    InodeId at = node->id;
    // An inode knows the directory of only one of its names.
    if (const meta::Inode file = meta.GetInode(at).value_or(meta::Inode());
        file.is_file() && file.nlink > 1) {
      if (!std::exchange(listed, true)) RETURN_IF_ERROR(ListTree(meta, top, &is_inside, &too_large));
      if (too_large) is_inside[at] = true;
    }
    while (is_inside.try_emplace(at, false).second) {
      path.push_back(at);
      const Result<meta::Inode> inode = meta.GetInode(at);
      if (!inode && inode.error().code() != Code::kNotFound) return inode.error();
      const auto lost = inode ? std::nullopt : nodes.Activate(at)->GetLoss();
      at = inode ? inode->parent : lost && !lost->names.empty() ? lost->names.back().parent : InodeId();
    }
    if (!is_inside[at]) continue;
    for (const InodeId below : path) is_inside[below] = true;
    node->MarkReported(/*by_rename_of_tree=*/true);
    intact = {Code::kIo, "the directory or something in it has lost changes; see 'curvefs status'"};
  }
  return intact;
}

Result<Entry> VfsImpl::MkNod(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode,
                             uint32_t rdev) {
  Core& c = *core_;
  c.Count(Call::kMkNod);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  auto request = NewInode(caller, parent, name, mode);
  if ((request.mode & S_IFMT) == 0) request.mode |= S_IFREG;
  request.rdev = rdev;
  return c.CreateEntry(caller, request);
}

Result<Entry> VfsImpl::MkDir(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode) {
  Core& c = *core_;
  c.Count(Call::kMkDir);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  return c.CreateEntry(caller, NewInode(caller, parent, name, S_IFDIR | (mode & 07777)));
}

Result<Entry> VfsImpl::Symlink(const Caller& caller, InodeId parent, std::string_view name,
                               std::string_view target) {
  Core& c = *core_;
  c.Count(Call::kSymlink);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  auto request = NewInode(caller, parent, name, S_IFLNK | 0777);
  request.symlink = target;
  return c.CreateEntry(caller, request);
}

Result<Entry> VfsImpl::Link(const Caller&, InodeId inode, InodeId parent, std::string_view name) {
  Core& c = *core_;
  c.Count(Call::kLink);
  RETURN_IF_ERROR(c.CheckWritable(inode));
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  const bool dirty = c.AnyDirty();
  ASSIGN_OR_RETURN(meta::Inode linked, c.RetryAfterLoss([&](const auto& no_loss) -> Result<meta::Inode> {
    if (c.nodes.HasLostNames()) {
      ASSIGN_OR_RETURN(const meta::Inode source, c.meta.GetInode(inode));
      RETURN_IF_ERROR(c.ResolveLostNames(source));
    }
    // Programs publish a complete O_TMPFILE file by linking it, and can close it only afterward. Other mounts
    // must never find the name without the data.
    RETURN_IF_ERROR(c.PrepareToPublish(inode, /*flush=*/c.meta.shared() && c.nodes.IsOrphan(inode)));
    const client::MutationPrecondition precondition(no_loss);
    return c.meta.Execute(meta::LinkOp{inode, parent, name});
  }));
  c.nodes.NoteChange(parent);
  c.PassOnName(parent, name, inode);
  c.nodes.NoteChange(inode, {.parent = parent, .name = name});
  if (linked.nlink == 1) {
    (void)c.nodes.SetOrphan(inode, false);
    // The link has ended the charge of the orphan, which included its dirty data.
    if (c.meta.tracks_usage()) (void)c.meta.AnnounceLength(inode, c.data.DirtyEnd(inode), /*exactly=*/false);
  }
  return c.MakeEntry(std::move(linked), dirty);
}

Status VfsImpl::Unlink(const Caller& caller, InodeId parent, std::string_view name) {
  Core& c = *core_;
  c.Count(Call::kUnlink);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  const meta::Deletion deletion = c.deletions.Describe(caller, parent, name);
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.Execute(meta::UnlinkOp{parent, name, deletion}));
  c.deletions.NoteDeleted(deletion, parent, inode);
  c.nodes.NoteChange(parent);
  c.PassOnName(parent, name, inode.id);
  c.AfterUnlink(inode);
  return Status();
}

Status VfsImpl::RmDir(const Caller& caller, InodeId parent, std::string_view name) {
  Core& c = *core_;
  c.Count(Call::kRmDir);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  meta::Deletion deletion = c.deletions.Describe(caller, parent, name);
  if (deletion.time.ns != 0) {
    if (const auto dir = c.meta.Lookup(parent, name))
      deletion.entries = c.deletions.CountIn(deletion, dir->id);
  }
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.Execute(meta::RemoveDirectoryOp{parent, name, deletion}));
  c.deletions.NoteDeleted(deletion, parent, inode);
  c.nodes.NoteChange(parent);
  c.PassOnName(parent, name, inode.id);
  c.AfterUnlink(inode);
  return Status();
}

Status VfsImpl::Core::PrepareRename(const meta::RenameOp& rename) {
  ASSIGN_OR_RETURN(const meta::Inode source, meta.Lookup(rename.parent, rename.name));
  RETURN_IF_ERROR(ResolveLostNames(rename.parent));
  NoteFound(rename.parent, rename.name, source);
  if (source.is_dir()) {
    RETURN_IF_ERROR(CheckTreeIntact(source.id));
    // The quotas of the new parent must count the buffered data now, or they could refuse it later.
    if (rename.new_parent != rename.parent && !HasSpaceToDefer() && meta.HasQuotas(rename.new_parent))
      (void)FlushAll();
  } else {
    // Deferred data keeps its place in the order of operations unless the store fails. That is not enough for
    // a rename that destroys the old data.
    const bool deferred = !appender.any() && data.IsDirty(source.id) && meta.IsDelegated(source.id) &&
                          !meta.Lookup(rename.new_parent, rename.new_name) && TryDefer(source.id);
    RETURN_IF_ERROR(PrepareToPublish(source.id, /*flush=*/!deferred));
  }
  if (rename.kind != KindOf(RenameMode::kExchange)) return {};
  ASSIGN_OR_RETURN(const meta::Inode target, meta.Lookup(rename.new_parent, rename.new_name));
  RETURN_IF_ERROR(ResolveLostNames(rename.new_parent));
  return target.is_dir() ? CheckTreeIntact(target.id) : PrepareToPublish(target.id, /*flush=*/true);
}

Status VfsImpl::Rename(const Caller& caller, InodeId parent, std::string_view name, InodeId new_parent,
                       std::string_view new_name, RenameMode mode) {
  Core& c = *core_;
  c.Count(Call::kRename);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  RETURN_IF_ERROR(c.CheckNotVirtualName(new_parent, new_name));
  meta::RenameOp request{.parent = parent,
                         .name = name,
                         .new_parent = new_parent,
                         .new_name = new_name,
                         .kind = KindOf(mode),
                         .uid = caller.uid,
                         .gid = caller.gid,
                         .trash = c.deletions.Describe(caller, new_parent, new_name)};
  ASSIGN_OR_RETURN(const auto reply, c.RetryAfterLoss([&](const auto& no_loss) -> Result<meta::RenameReply> {
    // A refusal is counted before it frees its memory, so the order of these checks matters.
    if (c.AnyDirty() || c.data.stats().refusals > 0 || c.nodes.has_losses()) {
      // The rename itself reports a bad path, with the right precedence.
      const Status prepared = c.PrepareRename(request);
      if (!IsBadPath(prepared)) RETURN_IF_ERROR(prepared);
    }
    const client::MutationPrecondition precondition(no_loss);
    return c.meta.Execute(request);
  }));
  c.nodes.NoteChange(parent);
  if (new_parent != parent) c.nodes.NoteChange(new_parent);
  c.PassOnName(new_parent, new_name, reply.moved.id);
  c.nodes.NoteChange(reply.moved.id, {.parent = new_parent, .name = new_name, .moved = true});
  if (mode == RenameMode::kExchange) {
    if (const auto other = c.meta.Lookup(parent, name))
      c.nodes.NoteChange(other->id, {.parent = parent, .name = name, .moved = true});
  }
  if (reply.replaced) c.AfterUnlink(*reply.replaced);
  return Status();
}

Result<std::string> VfsImpl::ReadLink(InodeId id) {
  Core& c = *core_;
  c.Count(Call::kReadLink);
  ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
  if (!inode.is_symlink()) return Fail(Code::kInvalid);
  c.UpdateAtime(inode);
  return std::move(inode.symlink);
}

Result<Opened> VfsImpl::OpenDir(InodeId id) {
  Core& c = *core_;
  c.Count(Call::kOpenDir);
  ASSIGN_OR_RETURN(const meta::Inode inode, c.meta.OpenInode(id));
  if (inode.is_dir()) return c.AddHandle(*c.nodes.Activate(id), {.flags = O_RDONLY});
  c.meta.NoteClosed(id);
  return Fail(Code::kNotDirectory);
}

void VfsImpl::ReleaseDir(InodeId inode, HandleId handle) {
  Release(inode, handle);
}

// Programs also list a directory to confirm that they have emptied it.
void VfsImpl::NoteListing(const Caller& caller, InodeId dir) {
  Core& c = *core_;
  if (c.deletions.HasCreated(caller) && c.meta.GetInode(dir).value_or(meta::Inode()).length > 0)
    c.deletions.NoteListing(caller, dir);
}

Status VfsImpl::ReadDir(InodeId id, uint64_t cookie, bool attributes,
                        const std::function<bool(const DirEntry&)>& visit, bool accessed) {
  Core& c = *core_;
  c.Count(Call::kReadDir);
  if (cookie < meta::kMaxReservedCookie) {
    ASSIGN_OR_RETURN(meta::Inode dir, c.meta.GetInode(id));
    if (!dir.is_dir()) return Code::kNotDirectory;
    if (cookie == 0) {
      if (accessed && c.options.dir_atime) c.UpdateAtime(dir);
      if (!visit({".", id, S_IFDIR >> 12, 1, nullptr})) return Status();
    }
    if (!visit({"..", dir.parent ? dir.parent : id, S_IFDIR >> 12, 2, nullptr})) return Status();
    cookie = meta::kMaxReservedCookie;
  }
  for (uint32_t page = kFirstPage;; page = std::min(page * 2, kLastPage)) {
    const bool dirty = c.AnyDirty();
    ASSIGN_OR_RETURN(auto listed, c.meta.Execute(meta::ReadDirOp{id, cookie, page, attributes,
                                                                 /*skip_delegated_inodes=*/true}));
    for (auto& l : listed) {
      cookie = l.cookie;
      if (!meta::CheckName(l.name).ok()) continue;  // It could redirect a path. fsck reports it.
      DirEntry e{l.name, l.dentry.inode, l.dentry.type, l.cookie, nullptr};
      Entry entry;
      if (l.inode.id && attributes) {
        c.NoteFound(id, l.name, l.inode);
        entry = c.MakeEntry(std::move(l.inode), dirty);
        entry.cacheable = !client::IsTrashInode(id);
        e.entry = &entry;
      }
      if (!visit(e)) {
        if (e.entry != nullptr) Forget(l.dentry.inode, 1);
        return Status();
      }
    }
    if (listed.size() < page) return Status();
  }
}

}  // namespace curvefs::vfs
