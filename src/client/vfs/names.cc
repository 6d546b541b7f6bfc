// VfsImpl: namespace operations and directories.
#include <algorithm>
#include <cstdio>

#include "client/cluster/request_context.h"
#include "client/vfs/vfs_core.h"
#include "common/base/injected_bug.h"

namespace curvefs::vfs {
namespace {

constexpr uint32_t kFirstPage = 64;  // Entries per listing request. Doubles up to kLastPage.
constexpr uint32_t kLastPage = 1024;

// Programs replace a tree by writing a new one and renaming it, and then delete the old one.
Status PrepareToPublishTree(VfsCore& c, InodeId top) {
  std::vector<InodeId> dirty;
  for (const NodeRef& node : c.nodes.ListActive()) {
    if (node->GetUncommitted().end > 0) dirty.push_back(node->id);
  }
  RETURN_IF_ERROR(RetainBelow(c.meta, top, &dirty));
  (void)c.data.FlushFiles(dirty, /*urgent=*/c.high_latency_store);  // This packs the small files.
  for (const InodeId file : dirty) RETURN_IF_ERROR(c.FlushFirst(*c.nodes.Activate(file)));
  return c.lost_names.CheckTreeIntact(top);
}

}  // namespace

Result<meta::RenameKind> ParseRenameFlags(unsigned flags) {
  switch (flags) {
    case 0:
      return meta::RenameKind::kReplace;
    case RENAME_NOREPLACE:
      return meta::RenameKind::kNoReplace;
    case RENAME_EXCHANGE:
      return meta::RenameKind::kExchange;
    case RENAME_WHITEOUT:
      return meta::RenameKind::kWhiteout;
    case RENAME_WHITEOUT | RENAME_NOREPLACE:
      return meta::RenameKind::kWhiteoutNoReplace;
    default:
      return Fail(Code::kInvalid, "the combination of rename flags is invalid");
  }
}

Result<Entry> VfsImpl::Lookup(const Caller&, InodeId parent, std::string_view name) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kLookup);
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
  ASSIGN_OR_RETURN(meta::Inode inode, c.import_claims.Lookup(parent, name));
  c.lost_names.NoteFound(parent, name, inode);
  Entry entry = c.MakeEntry(std::move(inode), dirty);
  entry.cacheable = !client::IsTrashInode(entry.inode.id);
  return entry;
}

void VfsImpl::Forget(InodeId inode, uint64_t count) {
  VfsCore& c = *core_;
  if (c.nodes.DropLookups(inode, count)) c.PurgeOrphan(inode);
}

NodeRef VfsCore::NoteCreated(const Caller& caller, const meta::Inode& inode, InodeId parent,
                             std::string_view name, int flags) {
  NodeRef node = nodes.Activate(inode.id);
  deletions.NoteCreated(caller, parent, name);
  nodes.NoteChange(parent);
  nodes.NoteChange(*node, {.parent = parent, .name = name});
  if (inode.is_dir()) {
    lost_names.PassOnName(parent, name, inode.id, Loss::Kind::kSyncOnly);
  } else {
    const bool fresh = (flags & (O_TRUNC | O_EXCL)) != 0;
    lost_names.PassOnName(parent, name, inode.id, fresh ? std::nullopt : std::optional(Loss::Kind::kWrite));
  }
  return node;
}

Result<Entry> VfsCore::CreateEntry(const Caller& caller, const meta::CreateOp& request) {
  RETURN_IF_ERROR(CheckNotVirtualName(request.parent, request.name));
  ASSIGN_OR_RETURN(meta::Inode inode, meta.Execute(request));
  NoteCreated(caller, inode, request.parent, request.name, O_EXCL);
  return MakeEntry(std::move(inode), false);
}

// Programs replace a file by writing a new one and renaming it, often without fsync. A crash must then leave
// the old file or the new one, never an empty one.
Status VfsCore::PrepareToPublish(InodeId inode, bool flush) {
  const NodeRef node = nodes.Find(inode);
  if (!node) return {};
  if (flush) RETURN_IF_ERROR(FlushFirst(*node));
  nodes.CollectRefusal(*node);
  return node->CheckIntact();
}

Result<Entry> VfsImpl::MkNod(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode,
                             uint32_t rdev) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kMkNod);
  auto request = NewInode(caller, parent, name, mode);
  if ((request.mode & S_IFMT) == 0) request.mode |= S_IFREG;
  request.rdev = rdev;
  return c.CreateEntry(caller, request);
}

Result<Entry> VfsImpl::MkDir(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kMkDir);
  return c.CreateEntry(caller, NewInode(caller, parent, name, S_IFDIR | (mode & 07777)));
}

Result<Entry> VfsImpl::Symlink(const Caller& caller, InodeId parent, std::string_view name,
                               std::string_view target) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kSymlink);
  auto request = NewInode(caller, parent, name, S_IFLNK | 0777);
  request.symlink = target;
  return c.CreateEntry(caller, request);
}

Result<Entry> VfsImpl::Link(const Caller&, InodeId inode, InodeId parent, std::string_view name) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kLink);
  RETURN_IF_ERROR(c.CheckWritable(inode));
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  const bool dirty = c.AnyDirty();
  ASSIGN_OR_RETURN(meta::Inode linked, c.RetryAfterLoss([&](const auto& no_loss) -> Result<meta::Inode> {
    if (c.nodes.HasLostNames()) {
      ASSIGN_OR_RETURN(const meta::Inode source, c.meta.GetInode(inode));
      RETURN_IF_ERROR(c.lost_names.Resolve(source));
    }
    // Programs publish a complete O_TMPFILE file by linking it, and can close it only afterward. Other mounts
    // must never find the name without the data.
    const bool flush =
        c.meta.shared() && c.nodes.IsOrphan(inode) && !(dirty && InjectedBug("link_before_data"));
    RETURN_IF_ERROR(c.PrepareToPublish(inode, flush));
    const client::MutationPrecondition precondition(no_loss);
    return c.meta.Execute(meta::LinkOp{inode, parent, name});
  }));
  c.nodes.NoteChange(parent);
  c.lost_names.PassOnName(parent, name, inode);
  c.nodes.NoteChange(inode, {.parent = parent, .name = name});
  if (linked.nlink == 1) {
    (void)c.nodes.SetOrphan(inode, false);
    // The link has ended the charge of the orphan, which included its dirty data.
    if (c.meta.quotas().tracks_usage())
      (void)c.meta.quotas().AnnounceLength(inode, c.data.DirtyEnd(inode), /*exactly=*/false);
  }
  return c.MakeEntry(std::move(linked), dirty);
}

Status VfsImpl::Unlink(const Caller& caller, InodeId parent, std::string_view name) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kUnlink);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  const meta::Deletion deletion = c.deletions.Describe(caller, parent, name);
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.Execute(meta::UnlinkOp{parent, name, deletion}));
  c.deletions.NoteDeleted(deletion, parent, inode);
  c.nodes.NoteChange(parent);
  c.lost_names.PassOnName(parent, name, inode.id);
  c.AfterUnlink(inode);
  return Status();
}

Status VfsImpl::RmDir(const Caller& caller, InodeId parent, std::string_view name) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kRmDir);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  meta::Deletion deletion = c.deletions.Describe(caller, parent, name);
  if (deletion.time.ns != 0) {
    if (const auto dir = c.meta.Lookup(parent, name))
      deletion.entries = c.deletions.CountIn(deletion, dir->id);
  }
  ASSIGN_OR_RETURN(meta::Inode inode, c.meta.Execute(meta::RemoveDirectoryOp{parent, name, deletion}));
  c.deletions.NoteDeleted(deletion, parent, inode);
  c.nodes.NoteChange(parent);
  c.lost_names.PassOnName(parent, name, inode.id);
  c.AfterUnlink(inode);
  return Status();
}

Status VfsCore::PrepareRename(const meta::RenameOp& rename) {
  ASSIGN_OR_RETURN(const meta::Inode source, meta.Lookup(rename.parent, rename.name));
  RETURN_IF_ERROR(lost_names.Resolve(rename.parent));
  lost_names.NoteFound(rename.parent, rename.name, source);
  if (source.is_dir()) {
    RETURN_IF_ERROR(PrepareToPublishTree(*this, source.id));
    // The quotas of the new parent must count the buffered data now, or they could refuse it later.
    if (rename.new_parent != rename.parent && !HasSpaceToDefer() &&
        meta.quotas().HasQuotas(rename.new_parent))
      (void)FlushAll();
  } else {
    // Deferred data keeps its place in the order of operations unless the store fails. That is not enough for
    // a rename that destroys the old data.
    const bool deferred = !appender.any() && data.IsDirty(source.id) && meta.IsDelegated(source.id) &&
                          !meta.Lookup(rename.new_parent, rename.new_name) && TryDefer(source.id);
    RETURN_IF_ERROR(PrepareToPublish(source.id, /*flush=*/!deferred));
  }
  if (rename.kind != meta::RenameKind::kExchange) return {};
  ASSIGN_OR_RETURN(const meta::Inode target, meta.Lookup(rename.new_parent, rename.new_name));
  RETURN_IF_ERROR(lost_names.Resolve(rename.new_parent));
  return target.is_dir() ? PrepareToPublishTree(*this, target.id)
                         : PrepareToPublish(target.id, /*flush=*/!InjectedBug("exchange_before_data"));
}

// Programs rename a file or a tree into place, and then rely on it or delete the old copy.
Status VfsCore::CollectRenamedChanges(const meta::RenameOp& rename, bool spans_partitions) {
  const bool has_writers = open_writers > 0 && kernel_cache.attached() && !InjectedBug("rename_before_pages");
  if (!has_writers && !spans_partitions) return {};
  for (const bool is_target : {false, true}) {
    if (is_target && rename.kind != meta::RenameKind::kExchange) break;
    ASSIGN_OR_RETURN(const meta::Inode moved, is_target ? meta.Lookup(rename.new_parent, rename.new_name)
                                                        : meta.Lookup(rename.parent, rename.name));
    std::vector<InodeId> files;
    const auto add = [&](const NodeRef& node) {
      if (node && has_writers && kernel_cache.MayHaveDirtyPages(*node)) files.push_back(node->id);
    };
    if (!moved.is_dir()) {
      add(nodes.Find(moved.id));
    } else if (has_writers) {
      std::ranges::for_each(nodes.ListActive(), add);
      RETURN_IF_ERROR(RetainBelow(meta, moved.id, &files));
    }
    RETURN_IF_ERROR(kernel_cache.WriteBackPagesAndWait(files));
    for (const InodeId file : files) RETURN_IF_ERROR(CommitDeferredLength(*nodes.Activate(file)));
    if (!moved.is_dir() || !spans_partitions) continue;
    // Each copyset has its own queue of delegated operations.
    RETURN_IF_ERROR(PrepareToPublishTree(*this, moved.id));
    RETURN_IF_ERROR(meta.SyncOtherCopysets(PartitionOf(rename.parent)));
  }
  return {};
}

Status VfsImpl::Rename(const Caller& caller, InodeId parent, std::string_view name, InodeId new_parent,
                       std::string_view new_name, meta::RenameKind mode) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kRename);
  RETURN_IF_ERROR(c.CheckNotVirtualName(parent, name));
  RETURN_IF_ERROR(c.CheckNotVirtualName(new_parent, new_name));
  meta::RenameOp request{.parent = parent,
                         .name = name,
                         .new_parent = new_parent,
                         .new_name = new_name,
                         .kind = mode,
                         .uid = caller.uid,
                         .gid = caller.gid,
                         .trash = c.deletions.Describe(caller, new_parent, new_name)};
  const bool spans_partitions =
      c.meta.KnownPartitions(/*refresh=*/false).size() > 1 && !InjectedBug("rename_overtakes_partition");
  ASSIGN_OR_RETURN(const auto reply, c.RetryAfterLoss([&](const auto& no_loss) -> Result<meta::RenameReply> {
    // The rename itself reports a bad path, with the right precedence.
    if (const Status s = c.CollectRenamedChanges(request, spans_partitions); !IsBadPath(s))
      RETURN_IF_ERROR(s);
    // A refusal is counted before it frees its memory, so the order of these checks matters.
    if (c.AnyDirty() || c.data.counters().refusals > 0 || c.nodes.has_losses()) {
      const Status prepared = c.PrepareRename(request);
      if (!IsBadPath(prepared)) RETURN_IF_ERROR(prepared);
    }
    const client::MutationPrecondition precondition(no_loss);
    return c.meta.Execute(request);
  }));
  c.nodes.NoteChange(parent);
  if (new_parent != parent) c.nodes.NoteChange(new_parent);
  c.lost_names.PassOnName(new_parent, new_name, reply.moved.id);
  c.nodes.NoteChange(reply.moved.id, {.parent = new_parent, .name = new_name, .moved = true});
  bool moves_tree = reply.moved.is_dir();
  if (mode == meta::RenameKind::kExchange) {
    if (const auto other = c.meta.Lookup(parent, name)) {
      c.nodes.NoteChange(other->id, {.parent = parent, .name = name, .moved = true});
      moves_tree |= other->is_dir();
    }
  }
  if (reply.replaced) c.AfterUnlink(*reply.replaced);
  // Later deletions in another copyset must not be committed before the rename.
  return moves_tree && spans_partitions ? c.meta.SyncPartition(PartitionOf(parent), /*urgent=*/true)
                                        : Status();
}

Result<std::string> VfsImpl::ReadLink(InodeId id) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kReadLink);
  ASSIGN_OR_RETURN(meta::Inode inode, c.Attributes(id));
  if (!inode.is_symlink()) return Fail(Code::kInvalid);
  c.UpdateAtime(inode);
  return std::move(inode.symlink);
}

Result<Opened> VfsImpl::OpenDir(InodeId id) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kOpenDir);
  ASSIGN_OR_RETURN(const meta::Inode inode, c.meta.OpenInode(id));
  if (inode.is_dir()) return c.AddHandle(*c.nodes.Activate(id), {.flags = O_RDONLY});
  c.meta.NoteClosed(id);
  return Fail(Code::kNotDirectory);
}

// Programs also list a directory to confirm that they have emptied it.
void VfsImpl::NoteListing(const Caller& caller, InodeId dir, HandleId handle) {
  VfsCore& c = *core_;
  if (c.deletions.retention() != Duration() && c.meta.GetInode(dir).value_or(meta::Inode()).length > 0)
    c.deletions.NoteListing(caller, dir, handle);
}

Status VfsImpl::ReadDir(InodeId id, uint64_t cookie, bool attributes,
                        const std::function<bool(const DirEntry&)>& visit, bool accessed) {
  VfsCore& c = *core_;
  c.Count(OperationKind::kReadDir);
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
        c.lost_names.NoteFound(id, l.name, l.inode);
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
