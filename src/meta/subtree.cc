#include "meta/subtree.h"

#include <algorithm>
#include <cstdlib>
#include <utility>

#include "meta/ops/trash.h"

namespace curvefs::meta {
namespace {

// Bounds the time for which one request blocks the event loop, and ends cycles. It suffices to replay all
// locks of a session.
constexpr size_t kMaxSubtreeReads = 2 * kMaxSessionLocks;
constexpr int64_t kMaxClockSkewSeconds = 86'400;  // seconds

Status DenyUnless(const Result<bool>& inside) {
  if (!inside) return inside.error();
  return *inside ? Status()
                 : Status(Code::kAccessDenied, "the inode is outside the directory that the token is for");
}

Result<bool> FalseIfMissing(const Status& s) {
  if (s.code() == Code::kNotFound) return false;
  return Fail(s);
}

}  // namespace

Result<Subtree> Subtree::At(const Reader& reader, std::string_view path) {
  Subtree tree(reader);
  InodeId at = kRootInode;
  for (size_t begin = 1; at && begin < path.size();) {
    const std::string_view name = path.substr(begin, path.find('/', begin) - begin);
    begin += name.size() + 1;
    tree.path_.push_back({at, name});
    const auto entry = reader.GetDentry(at, name);
    if (!entry && entry.error().code() != Code::kNotFound) return Fail(entry.error());
    at = entry && S_ISDIR(entry->type << 12) ? entry->inode : InodeId();
  }
  tree.top_ = at;
  return tree;
}

Result<Inode> Subtree::Get(InodeId id) const {
  if (++reads_ > kMaxSubtreeReads)
    return Fail(Code::kTooBig, "too many inodes and directories in one request");
  return reader_.GetInode(id);
}

Result<bool> Subtree::IsTrash(InodeId dir) const {
  const auto trash = reader_.GetDentry(kRootInode, kTrashName);
  return trash ? trash->inode == dir : FalseIfMissing(trash.error());
}

Result<bool> Subtree::IsDeleted(const Inode& inode) const {
  if (!inode.former_parent) return false;
  if (!inode.parent) return true;
  // The whole hourly directory may have been moved out of the trash.
  ASSIGN_OR_RETURN(const Inode hour, Get(inode.parent));
  return IsTrash(hour.parent);
}

Result<bool> Subtree::IsInside(InodeId dir) const {
  std::vector<InodeId> passed;
  while (dir && dir != top_ && dir != kRootInode && !inside_.contains(dir)) {
    passed.push_back(dir);
    const auto inode = Get(dir);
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
    auto ancestor = Get(deleted.former_parent);
    if (!ancestor) return FalseIfMissing(ancestor.error());
    ASSIGN_OR_RETURN(const bool also_deleted, IsDeleted(*ancestor));
    if (!also_deleted) return IsInside(ancestor->id);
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
    ASSIGN_OR_RETURN(const Inode dir, Get(link.parent));
    if (auto inside = IsInside(dir.id); !inside || *inside) return inside;
    from = kv::PrefixEnd(LinkKey(reader_.fs().fs, file, link.parent, ""));
  }
}

Status Subtree::CheckInode(InodeId id, std::optional<Timestamp> trashed_since) const {
  ASSIGN_OR_RETURN(const Inode inode, Get(id));
  ASSIGN_OR_RETURN(const bool deleted, IsDeleted(inode));
  if (deleted)
    return DenyUnless(!inode.parent || (trashed_since && inode.ctime >= *trashed_since) ? WasInside(inode)
                                                                                        : false);
  ASSIGN_OR_RETURN(const bool primary_inside, IsInside(id == top_ ? id : inode.parent));
  return DenyUnless(primary_inside || (inode.flags & kHasLinks) == 0 ? primary_inside : HasLinkInside(id));
}

Status Subtree::CheckDirectory(InodeId id) const {
  ASSIGN_OR_RETURN(const Inode inode, Get(id));
  ASSIGN_OR_RETURN(const bool deleted, IsDeleted(inode));
  return deleted ? Status(Code::kNotFound) : DenyUnless(IsInside(id == top_ ? id : inode.parent));
}

bool Subtree::IsAncestorOfTop(InodeId id) const {
  return std::ranges::find(path_, id, &Step::parent) != path_.end();
}

Result<bool> Subtree::IsTrashPath(InodeId parent, std::string_view name, Timestamp now) const {
  if (parent == kRootInode) return name == kTrashName;
  const auto hour = ParseHourName(name);
  if (!hour || name != HourName(*hour) || std::abs(hour->sec() - now.sec()) > kMaxClockSkewSeconds)
    return false;
  return IsTrash(parent);
}

Status Subtree::CheckLookup(InodeId parent, std::string_view name, Timestamp now) const {
  if (std::ranges::any_of(path_, [&](const Step& s) { return s.parent == parent && s.name == name; }))
    return {};
  const Status inside = CheckDirectory(parent);
  return inside.code() == Code::kAccessDenied ? DenyUnless(IsTrashPath(parent, name, now)) : inside;
}

Status Subtree::CheckCreate(InodeId parent, std::string_view name, uint32_t mode, uint32_t uid,
                            Timestamp now) const {
  const Status inside = CheckDirectory(parent);
  if (inside.code() != Code::kAccessDenied || mode != (S_IFDIR | 0700)) return inside;
  ASSIGN_OR_RETURN(const Inode root, reader_.GetInode(kRootInode));
  return uid == root.uid ? DenyUnless(IsTrashPath(parent, name, now)) : inside;
}

Status AnchorOrphans(Txn& txn, InodeId top) {
  for (const InodeId id : txn.new_orphans()) {
    ASSIGN_OR_RETURN(Inode orphan, txn.GetInode(id));
    orphan.former_parent = top;
    txn.PutInode(orphan);
  }
  return {};
}

}  // namespace curvefs::meta
