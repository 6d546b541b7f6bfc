#include "meta/model/subtree.h"

#include <algorithm>
#include <utility>

#include "common/base/limits.h"

namespace curvefs::meta {
namespace {

// Bounds the time for which one request blocks the event loop, and ends cycles. It suffices to replay all
// locks of a session.
constexpr size_t kMaxSubtreeReads = 2 * kMaxSessionLocks;

Status DenyUnless(const Result<bool>& inside) {
  if (!inside) return inside.error();
  return *inside ? Status()
                 : Status(Code::kAccessDenied, "the inode is outside the directory that the token is for");
}

bool IsDeleted(const Inode& inode) {
  return !inode.parent && NearestDirectoryOf(inode);
}

Result<bool> FalseIfMissing(const Status& s) {
  if (s.code() == Code::kNotFound) return false;
  return Fail(s);
}

// The leader of a new fork can serve requests before it knows the fork's other copysets.
template <typename T>
Result<T> RetryIfUnknown(const Reader& reader, Result<T> result) {
  if (result || result.error().code() != Code::kWrongPartition || !reader.fs().base.fs) return result;
  return Fail(Code::kUnavailable, "the other partitions of the fork are not known yet; retry");
}

}  // namespace

Result<Subtree> Subtree::At(const Reader& reader, std::string_view path, RemoteTree* remote) {
  Subtree tree(reader, remote);
  InodeId at = reader.fs().root;
  if (at != kRootInode) tree.path_.push_back({kRootInode, ""});
  for (size_t begin = 1; at && begin < path.size();) {
    const std::string_view name = path.substr(begin, path.find('/', begin) - begin);
    begin += name.size() + 1;
    tree.path_.push_back({at, name});
    ASSIGN_OR_RETURN(at, tree.FindSubdirectory(at, name));
  }
  tree.top_ = at;
  return tree;
}

Result<Inode> Subtree::Get(InodeId id) const {
  if (++reads_ > kMaxSubtreeReads)
    return Fail(Code::kTooBig, "too many inodes and directories in one request");
  return reader_.GetInode(id);
}

// Returns 0 if there is no such directory.
Result<InodeId> Subtree::FindSubdirectory(InodeId parent, std::string_view name) const {
  if (IsRemote(parent)) return name.empty() ? InodeId() : remote_->Lookup(parent, name);
  const auto entry = RetryIfUnknown(reader_, reader_.GetDentry(parent, name));
  if (!entry && entry.error().code() != Code::kNotFound) return Fail(entry.error());
  return entry && S_ISDIR(entry->type << 12) ? entry->inode : InodeId();
}

// Of a directory in another copyset, only the parent is known.
Result<Inode> Subtree::GetAncestor(InodeId dir) const {
  if (!IsRemote(dir)) return RetryIfUnknown(reader_, Get(dir));
  if (++reads_ > kMaxSubtreeReads) return Fail(Code::kTooBig, "too many directories in one request");
  ASSIGN_OR_RETURN(const InodeId parent, remote_->ParentOf(dir));
  return Inode{.id = dir, .mode = S_IFDIR, .parent = parent};
}

Result<bool> Subtree::IsInside(InodeId dir) const {
  std::vector<InodeId> passed;
  while (dir && dir != top_ && dir != kRootInode && !inside_.contains(dir)) {
    passed.push_back(dir);
    const auto inode = GetAncestor(dir);
    if (!inode) return FalseIfMissing(inode.error());
    dir = inode->parent;
  }
  const bool inside = dir && (dir == top_ || inside_[dir]);
  for (const InodeId below : passed) inside_[below] = inside;
  return inside;
}

// Follows former parents, because the inode's ancestors may have been deleted after it.
Result<bool> Subtree::WasInside(Inode deleted) const {
  for (;;) {
    auto ancestor = GetAncestor(NearestDirectoryOf(deleted));
    if (!ancestor) return FalseIfMissing(ancestor.error());
    if (!IsDeleted(*ancestor)) return IsInside(ancestor->id);
    deleted = *std::move(ancestor);
  }
}

// Link records are ordered by parent, so one record per parent is enough.
Result<bool> Subtree::HasLinkInside(InodeId file) const {
  std::string from = InodePrefix(reader_.fs().fs, KeyKind::kLink, file);
  const std::string end = kv::PrefixEnd(from);
  for (;;) {
    ParsedKey link;
    RETURN_IF_ERROR(reader_.view().Scan(
        from, end, [&](std::string_view key, std::string_view) { return !ParseKey(key, &link); }));
    if (!link.parent) return false;
    if (auto inside = IsInside(link.parent); !inside || *inside) return inside;
    from = kv::PrefixEnd(LinkKey(reader_.fs().fs, file, link.parent, ""));
  }
}

Status Subtree::CheckInode(InodeId id) const {
  ASSIGN_OR_RETURN(const Inode inode, Get(id));
  if (IsDeleted(inode)) return DenyUnless(WasInside(inode));
  ASSIGN_OR_RETURN(const bool primary_inside, IsInside(id == top_ ? id : inode.parent));
  return DenyUnless(primary_inside || (inode.flags & kHasLinks) == 0 ? primary_inside : HasLinkInside(id));
}

Status Subtree::CheckDirectory(InodeId id) const {
  ASSIGN_OR_RETURN(const Inode inode, Get(id));
  return IsDeleted(inode) ? Status(Code::kNotFound) : DenyUnless(IsInside(id == top_ ? id : inode.parent));
}

bool Subtree::IsAncestorOfTop(InodeId id) const {
  return std::ranges::find(path_, id, &Step::parent) != path_.end();
}

Status Subtree::CheckLookup(InodeId parent, std::string_view name) const {
  if (std::ranges::any_of(path_, [&](const Step& s) { return s.parent == parent && s.name == name; }))
    return {};
  return CheckDirectory(parent);
}

Status AnchorOrphans(Txn& txn, InodeId top) {
  for (const InodeId id : txn.new_orphans()) {
    ASSIGN_OR_RETURN(Inode orphan, txn.GetInode(id));
    orphan.anchor = top;
    txn.PutInode(orphan);
  }
  return {};
}

}  // namespace curvefs::meta
