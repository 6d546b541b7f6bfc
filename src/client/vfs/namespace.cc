#include "client/vfs/namespace.h"

#include <algorithm>
#include <cstdio>

#include "client/meta/request_context.h"
#include "client/vfs/permissions.h"
#include "client/vfs/process_info.h"

namespace curvefs::vfs {
namespace {

constexpr uint32_t kFirstPage = 64;  // Entries per listing request. Doubles up to kLastPage.
constexpr uint32_t kLastPage = 1024;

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

Result<Entry> Namespace::Lookup(const Caller& caller, InodeId parent, std::string_view name) {
  state_.Count(OperationKind::kLookup);
  if (const auto file = VirtualFileOf(parent, name, /*bounded=*/true)) {
    if (VirtualFiles::IsControl(VirtualFiles::IdOf(*file)) && !state_.control.enabled())
      return Fail(Code::kNotFound);
    ASSIGN_OR_RETURN(meta::Inode inode, state_.virtuals.Get(VirtualFiles::IdOf(*file)));
    nodes_.AddLookup(inode.id);
    return Entry{std::move(inode), false};
  }
  if (name == "." || name == "..") {  // The kernel looks these up to resolve an NFS file handle.
    ASSIGN_OR_RETURN(meta::Inode inode, meta_.GetInode(parent));
    if (inode.nlink == 0) return Fail(Code::kNotFound);
    if (name == "..") {
      if (!inode.is_dir()) return Fail(Code::kNotDirectory);
      ASSIGN_OR_RETURN(inode, meta_.GetInode(inode.parent));
    }
    return attributes_.MakeEntry(std::move(inode), true);
  }
  const bool dirty = attributes_.AnyDirty();
  if (dirty && client::IsTrashInode(parent))
    RETURN_IF_ERROR(durability_.FlushAll());  // The view shows only stored data.
  Result<meta::Inode> inode = state_.import_claims.Lookup(parent, name);
  // The kernel does not ask to create a name that its lookup has found.
  if (!inode && inode.error().code() == Code::kNotFound && name == client::kSnapshotsName) {
    inode = meta_.FindView(parent);
    if (inode && IsCreatingName(caller, name)) return Fail(Code::kNotFound);
  }
  if (!inode) return Fail(std::move(inode).error());
  // The kernel checks only today's ancestors, and the directory may have been more private in the snapshot.
  // The entry is never cached, so each path walk comes here.
  const bool in_view = IsSnapshotInode(parent) && meta_.IsView(parent);
  const Caller user = in_view || inode->id == client::kTrashDirectory ? Identify(caller) : caller;
  // The trash holds what all users have deleted. The kernel would admit any user who is mapped to its owner.
  if (caller.may_be_mapped && inode->id == client::kTrashDirectory && user.uid != 0 && user.uid != inode->uid)
    return Fail(Code::kAccessDenied);
  if (in_view && user.uid != 0) {
    ASSIGN_OR_RETURN(const InodeId former_parent, meta_.FormerParentOf(inode->id));
    RETURN_IF_ERROR(CheckPathAccess(meta_, {user.uid, user.gid, GroupsOf(user)}, former_parent, kMayExecute));
  }
  state_.lost_names.NoteFound(parent, name, *inode);
  Entry entry = attributes_.MakeEntry(*std::move(inode), dirty);
  const InodeId id = entry.inode.id;
  entry.cacheable = !IsSnapshotInode(id) || !(client::IsTrashInode(id) || meta_.IsView(id) || in_view);
  return entry;
}

void Namespace::Forget(InodeId inode, uint64_t count) {
  if (nodes_.DropLookups(inode, count)) PurgeOrphan(inode);
}

Result<Entry> Namespace::MkNod(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode,
                               uint32_t rdev) {
  state_.Count(OperationKind::kMkNod);
  auto request = NewInode(caller, parent, name, mode);
  if ((request.mode & S_IFMT) == 0) request.mode |= S_IFREG;
  request.rdev = rdev;
  return CreateEntry(caller, request);
}

Result<Entry> Namespace::MkDir(const Caller& caller, InodeId parent, std::string_view name, uint32_t mode) {
  state_.Count(OperationKind::kMkDir);
  return CreateEntry(caller, NewInode(caller, parent, name, S_IFDIR | (mode & 07777)));
}

Result<Entry> Namespace::Symlink(const Caller& caller, InodeId parent, std::string_view name,
                                 std::string_view target) {
  state_.Count(OperationKind::kSymlink);
  auto request = NewInode(caller, parent, name, S_IFLNK | 0777);
  request.symlink = target;
  return CreateEntry(caller, request);
}

Result<Entry> Namespace::Link(const Caller&, InodeId inode, InodeId parent, std::string_view name) {
  state_.Count(OperationKind::kLink);
  RETURN_IF_ERROR(state_.CheckWritable(inode));
  RETURN_IF_ERROR(CheckNotVirtualName(parent, name));
  const bool dirty = attributes_.AnyDirty();
  ASSIGN_OR_RETURN(meta::Inode linked, RetryAfterLoss([&](const auto& no_loss) -> Result<meta::Inode> {
                     if (nodes_.HasLostNames()) {
                       ASSIGN_OR_RETURN(const meta::Inode source, meta_.GetInode(inode));
                       RETURN_IF_ERROR(state_.lost_names.Resolve(source));
                     }
                     // Programs publish a complete O_TMPFILE file by linking it, and can close it only
                     // afterward. Other mounts must never find the name without the data.
                     const bool flush = meta_.shared() && nodes_.IsOrphan(inode) &&
                                        !(dirty && InjectedBug("link_before_data"));
                     RETURN_IF_ERROR(PrepareToPublish(inode, flush));
                     const client::MutationPrecondition precondition(no_loss);
                     return meta_.Execute(meta::LinkOp{inode, parent, name});
                   }));
  nodes_.NoteChange(parent);
  state_.lost_names.PassOnName(parent, name, inode);
  nodes_.NoteChange(inode, {.parent = parent, .name = name});
  if (linked.nlink == 1) {
    (void)nodes_.SetOrphan(inode, false);
    // The link has ended the charge of the orphan, which included its dirty data.
    if (meta_.quotas().tracks_usage())
      (void)meta_.quotas().AnnounceLength(inode, data_.DirtyEnd(inode), /*exactly=*/false);
  }
  return attributes_.MakeEntry(std::move(linked), dirty);
}

Status Namespace::Unlink(const Caller& caller, InodeId parent, std::string_view name) {
  state_.Count(OperationKind::kUnlink);
  RETURN_IF_ERROR(CheckNotVirtualName(parent, name));
  const meta::Deletion deletion = state_.deletions.Describe(caller, parent, name);
  ASSIGN_OR_RETURN(meta::Inode inode, meta_.Execute(meta::UnlinkOp{parent, name, deletion}));
  state_.deletions.NoteDeleted(deletion, parent, inode);
  nodes_.NoteChange(parent);
  state_.lost_names.PassOnName(parent, name, inode.id);
  AfterUnlink(inode);
  return Status();
}

Status Namespace::RmDir(const Caller& caller, InodeId parent, std::string_view name) {
  state_.Count(OperationKind::kRmDir);
  RETURN_IF_ERROR(CheckNotVirtualName(parent, name));
  meta::Deletion deletion = state_.deletions.Describe(caller, parent, name);
  if (deletion.time.ns != 0) {
    if (const auto dir = meta_.Lookup(parent, name))
      deletion.entries = state_.deletions.CountIn(deletion, dir->id);
  }
  ASSIGN_OR_RETURN(meta::Inode inode, meta_.Execute(meta::RemoveDirectoryOp{parent, name, deletion}));
  state_.deletions.NoteDeleted(deletion, parent, inode);
  nodes_.NoteChange(parent);
  state_.lost_names.PassOnName(parent, name, inode.id);
  AfterUnlink(inode);
  return Status();
}

Status Namespace::Rename(const Caller& caller, InodeId parent, std::string_view name, InodeId new_parent,
                         std::string_view new_name, meta::RenameKind mode) {
  state_.Count(OperationKind::kRename);
  RETURN_IF_ERROR(CheckNotVirtualName(parent, name));
  RETURN_IF_ERROR(CheckNotVirtualName(new_parent, new_name));
  meta::RenameOp request{.parent = parent,
                         .name = name,
                         .new_parent = new_parent,
                         .new_name = new_name,
                         .kind = mode,
                         .uid = caller.uid,
                         .gid = caller.gid,
                         .trash = state_.deletions.Describe(caller, new_parent, new_name)};
  const bool spans_partitions =
      meta_.KnownPartitions(/*refresh=*/false).size() > 1 && !InjectedBug("rename_overtakes_partition");
  ASSIGN_OR_RETURN(const auto reply, RetryAfterLoss([&](const auto& no_loss) -> Result<meta::RenameReply> {
                     // The rename itself reports a bad path, with the right precedence.
                     if (const Status s = CollectRenamedChanges(request, spans_partitions); !IsBadPath(s))
                       RETURN_IF_ERROR(s);
                     // A refusal is counted before it frees its memory, so the order of these checks matters.
                     if (attributes_.AnyDirty() || data_.counters().refusals > 0 || nodes_.has_losses()) {
                       const Status prepared = PrepareRename(request);
                       if (!IsBadPath(prepared)) RETURN_IF_ERROR(prepared);
                     }
                     const client::MutationPrecondition precondition(no_loss);
                     return meta_.Execute(request);
                   }));
  nodes_.NoteChange(parent);
  if (new_parent != parent) nodes_.NoteChange(new_parent);
  state_.lost_names.PassOnName(new_parent, new_name, reply.moved.id);
  nodes_.NoteChange(reply.moved.id, {.parent = new_parent, .name = new_name, .moved = true});
  bool moves_tree = reply.moved.is_dir();
  if (mode == meta::RenameKind::kExchange) {
    if (const auto other = meta_.Lookup(parent, name)) {
      nodes_.NoteChange(other->id, {.parent = parent, .name = name, .moved = true});
      moves_tree |= other->is_dir();
    }
  }
  if (reply.replaced) AfterUnlink(*reply.replaced);
  // Later deletions in another copyset must not be committed before the rename.
  return moves_tree && spans_partitions ? meta_.SyncPartition(PartitionOf(parent), /*urgent=*/true)
                                        : Status();
}

Result<std::string> Namespace::ReadLink(InodeId id) {
  state_.Count(OperationKind::kReadLink);
  ASSIGN_OR_RETURN(meta::Inode inode, attributes_.Get(id));
  if (!inode.is_symlink()) return Fail(Code::kInvalid);
  attributes_.UpdateAtime(inode);
  return std::move(inode.symlink);
}

// Programs also list a directory to confirm that they have emptied it.
void Namespace::NoteListing(const Caller& caller, InodeId dir, HandleId handle) {
  if (state_.deletions.retention() != Duration() && meta_.GetInode(dir).value_or(meta::Inode()).length > 0)
    state_.deletions.NoteListing(caller, dir, handle);
}

Status Namespace::ReadDir(InodeId id, uint64_t cookie, bool attributes,
                          const std::function<bool(const DirEntry&)>& visit, bool accessed) {
  state_.Count(OperationKind::kReadDir);
  if (cookie < meta::kMaxReservedCookie) {
    ASSIGN_OR_RETURN(meta::Inode dir, meta_.GetInode(id));
    if (!dir.is_dir()) return Code::kNotDirectory;
    if (cookie == 0) {
      if (accessed && state_.options.dir_atime) attributes_.UpdateAtime(dir);
      if (!visit({".", id, S_IFDIR >> 12, 1, nullptr})) return Status();
    }
    if (!visit({"..", dir.parent ? dir.parent : id, S_IFDIR >> 12, 2, nullptr})) return Status();
    cookie = meta::kMaxReservedCookie;
  }
  for (uint32_t page = kFirstPage;; page = std::min(page * 2, kLastPage)) {
    const bool dirty = attributes_.AnyDirty();
    ASSIGN_OR_RETURN(auto listed, meta_.Execute(meta::ReadDirOp{id, cookie, page, attributes,
                                                                /*skip_delegated_inodes=*/true}));
    for (auto& l : listed) {
      cookie = l.cookie;
      if (!meta::CheckName(l.name).ok()) continue;  // It could redirect a path. fsck reports it.
      DirEntry e{l.name, l.dentry.inode, l.dentry.type, l.cookie, nullptr};
      Entry entry;
      if (l.inode.id && attributes) {
        state_.lost_names.NoteFound(id, l.name, l.inode);
        entry = attributes_.MakeEntry(std::move(l.inode), dirty);
        entry.cacheable = !IsSnapshotInode(id) || !(client::IsTrashInode(id) || meta_.IsView(id));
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

NodeRef Namespace::NoteCreated(const Caller& caller, const meta::Inode& inode, InodeId parent,
                               std::string_view name, int flags) {
  NodeRef node = nodes_.Activate(inode.id);
  state_.deletions.NoteCreated(caller, parent, name);
  nodes_.NoteChange(parent);
  nodes_.NoteChange(*node, {.parent = parent, .name = name});
  if (inode.is_dir()) {
    state_.lost_names.PassOnName(parent, name, inode.id, Loss::Kind::kSyncOnly);
  } else {
    const bool fresh = (flags & (O_TRUNC | O_EXCL)) != 0;
    state_.lost_names.PassOnName(parent, name, inode.id,
                                 fresh ? std::nullopt : std::optional(Loss::Kind::kWrite));
  }
  return node;
}

void Namespace::AfterUnlink(const meta::Inode& inode) {
  if (const NodeRef node = nodes_.Find(inode.id); node && FateOf(inode) != Node::Fate::kLives) {
    // The deletion may have been lost already.
    if (node->GetLoss() && FateOf(meta_.GetInode(inode.id)) == Node::Fate::kLives) return;
    nodes_.NoteDeleted(*node, FateOf(inode));
    if (nodes_.IsOpen(*node)) ChargeOrphan(inode.id);
  }
  if (inode.nlink > 0) return;
  state_.deletions.NoteOrphan(inode);
  if (nodes_.SetOrphan(inode.id, true)) return PurgeOrphan(inode.id);
  for (const InodeId earlier : state_.quotas.NoteOrphan(inode)) {
    if (nodes_.IsOrphan(earlier)) ChargeOrphan(earlier);
  }
}

void Namespace::PurgeOrphan(InodeId inode) {
  const NodeRef node = nodes_.Find(inode);
  // A file in the trash needs its dirty data, and any mount may have restored it by now.
  const bool matters = node && (data_.IsDirty(inode) || node->GetLoss() || node->HasDataAtRisk());
  if (!state_.deletions.has_trashed() || (matters && FateOf(meta_.GetInode(inode)) == Node::Fate::kDeleted)) {
    data_.Forget(inode);
    if (node && node->buffer() != nullptr) node->buffer()->Discard();
    if (node) nodes_.NoteDeleted(*node, Node::Fate::kDeleted);
  }
  meta_.ReleaseOrphan(inode);
}

void Namespace::ChargeOrphan(InodeId file) {
  if (meta_.quotas().tracks_usage())
    (void)meta_.quotas().AnnounceLength(file, data_.DirtyEnd(file), /*exactly=*/true);
}

Status Namespace::CheckNotVirtualName(InodeId parent, std::string_view name) {
  RETURN_IF_ERROR(state_.CheckNotReadOnly(parent));
  if (VirtualFileOf(parent, name, /*bounded=*/false)) return Code::kNotPermitted;
  return Status();
}

Result<Entry> Namespace::CreateEntry(const Caller& caller, const meta::CreateOp& request) {
  RETURN_IF_ERROR(CheckNotVirtualName(request.parent, request.name));
  ASSIGN_OR_RETURN(meta::Inode inode, meta_.Execute(request));
  NoteCreated(caller, inode, request.parent, request.name, O_EXCL);
  return attributes_.MakeEntry(std::move(inode), false);
}

// Programs replace a file by writing a new one and renaming it, often without fsync. A crash must then leave
// the old file or the new one, never an empty one.
Status Namespace::PrepareToPublish(InodeId inode, bool flush) {
  const NodeRef node = nodes_.Find(inode);
  if (!node) return {};
  if (flush) RETURN_IF_ERROR(durability_.FlushFirst(*node));
  nodes_.CollectRefusal(*node);
  return node->CheckIntact();
}

// Programs replace a tree by writing a new one and renaming it, and then delete the old one.
Status Namespace::PrepareToPublishTree(InodeId top) {
  std::vector<InodeId> dirty;
  for (const NodeRef& node : nodes_.ListActive()) {
    if (node->GetUncommitted().end > 0) dirty.push_back(node->id);
  }
  RETURN_IF_ERROR(RetainBelow(meta_, top, &dirty));
  (void)data_.FlushFiles(dirty, /*urgent=*/state_.high_latency_store);  // This packs the small files.
  for (const InodeId file : dirty) RETURN_IF_ERROR(durability_.FlushFirst(*nodes_.Activate(file)));
  return state_.lost_names.CheckTreeIntact(top);
}

Status Namespace::PrepareRename(const meta::RenameOp& rename) {
  ASSIGN_OR_RETURN(const meta::Inode source, meta_.Lookup(rename.parent, rename.name));
  RETURN_IF_ERROR(state_.lost_names.Resolve(rename.parent));
  state_.lost_names.NoteFound(rename.parent, rename.name, source);
  if (source.is_dir()) {
    RETURN_IF_ERROR(PrepareToPublishTree(source.id));
    // The quotas of the new parent must count the buffered data now, or they could refuse it later.
    if (rename.new_parent != rename.parent && !durability_.HasSpaceToDefer() &&
        meta_.quotas().HasQuotas(rename.new_parent))
      (void)durability_.FlushAll();
  } else {
    // Deferred data keeps its place in the order of operations unless the store fails. That is not enough for
    // a rename that destroys the old data.
    const bool deferred = !state_.appender.any() && data_.IsDirty(source.id) &&
                          meta_.IsDelegated(source.id) && !meta_.Lookup(rename.new_parent, rename.new_name) &&
                          durability_.TryDefer(source.id);
    RETURN_IF_ERROR(PrepareToPublish(source.id, /*flush=*/!deferred));
  }
  if (rename.kind != meta::RenameKind::kExchange) return {};
  ASSIGN_OR_RETURN(const meta::Inode target, meta_.Lookup(rename.new_parent, rename.new_name));
  RETURN_IF_ERROR(state_.lost_names.Resolve(rename.new_parent));
  return target.is_dir() ? PrepareToPublishTree(target.id)
                         : PrepareToPublish(target.id, /*flush=*/!InjectedBug("exchange_before_data"));
}

// Programs rename a file or a tree into place, and then rely on it or delete the old copy.
Status Namespace::CollectRenamedChanges(const meta::RenameOp& rename, bool spans_partitions) {
  const bool has_writers =
      state_.open_writers > 0 && kernel_cache_.attached() && !InjectedBug("rename_before_pages");
  if (!has_writers && !spans_partitions) return {};
  for (const bool is_target : {false, true}) {
    if (is_target && rename.kind != meta::RenameKind::kExchange) break;
    ASSIGN_OR_RETURN(const meta::Inode moved, is_target ? meta_.Lookup(rename.new_parent, rename.new_name)
                                                        : meta_.Lookup(rename.parent, rename.name));
    std::vector<InodeId> files;
    const auto add = [&](const NodeRef& node) {
      if (node && has_writers && kernel_cache_.MayHaveDirtyPages(*node)) files.push_back(node->id);
    };
    if (!moved.is_dir()) {
      add(nodes_.Find(moved.id));
    } else if (has_writers) {
      std::ranges::for_each(nodes_.ListActive(), add);
      RETURN_IF_ERROR(RetainBelow(meta_, moved.id, &files));
    }
    RETURN_IF_ERROR(kernel_cache_.WriteBackPagesAndWait(files));
    for (const InodeId file : files)
      RETURN_IF_ERROR(durability_.CommitDeferredLength(*nodes_.Activate(file)));
    if (!moved.is_dir() || !spans_partitions) continue;
    // Each copyset has its own queue of delegated operations.
    RETURN_IF_ERROR(PrepareToPublishTree(moved.id));
    RETURN_IF_ERROR(meta_.SyncOtherCopysets(PartitionOf(rename.parent)));
  }
  return {};
}

std::optional<VirtualFile> Namespace::VirtualFileOf(InodeId parent, std::string_view name, bool bounded) {
  if (parent != meta_.root()) return std::nullopt;
  const auto named = ParseVirtualName(name);
  if (!named) return std::nullopt;
  // A real entry takes precedence. It can exist if this mount's root is a subdirectory for other mounts.
  if (bounded ? state_.root.HasEntry(name) : meta_.Lookup(parent, name).has_value()) return std::nullopt;
  return named;
}

}  // namespace curvefs::vfs
