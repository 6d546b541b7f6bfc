#include "meta/subtree.h"

#include <algorithm>
#include <utility>

#include "base/bytes.h"
#include "meta/delegation.h"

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

}  // namespace

Result<Subtree> Subtree::At(const Reader& reader, std::string_view path, RemoteTree* remote) {
  Subtree tree(reader, remote);
  InodeId at = kRootInode;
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
  const auto entry = reader_.GetDentry(parent, name);
  if (!entry && entry.error().code() != Code::kNotFound) return Fail(entry.error());
  return entry && S_ISDIR(entry->type << 12) ? entry->inode : InodeId();
}

// Of a directory in another copyset, only the parent is known.
Result<Inode> Subtree::GetAncestor(InodeId dir) const {
  if (!IsRemote(dir)) return Get(dir);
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
    ASSIGN_OR_RETURN(const Inode dir, GetAncestor(link.parent));
    if (auto inside = IsInside(dir.id); !inside || *inside) return inside;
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

// ---- Transactions

Status Subtree::CheckRead(std::string_view key) const {
  if (key == DirectoryRenameKey(reader_.fs().fs)) return {};
  ParsedKey parsed;
  const bool whole = ParseKey(key, &parsed);  // Otherwise it starts a range.
  const InodeId id = whole ? parsed.inode : OwnerOfKey(reader_.fs().fs, key);
  if (!id || (whole && parsed.fs != reader_.fs().fs)) return DenyUnless(false);
  if (whole && parsed.kind == KeyKind::kInode && IsAncestorOfTop(id)) return {};
  const Status inside = CheckInode(id);
  return inside.code() == Code::kNotFound ? Status() : inside;  // A missing inode has no records.
}

Status Subtree::CheckLinkTarget(InodeId id) const {
  if (id == top_) return DenyUnless(false);
  if (!IsRemote(id)) return CheckInode(id);
  ASSIGN_OR_RETURN(const InodeId parent, remote_->Lookup(id, ""));
  return DenyUnless(IsInside(parent));
}

Status Subtree::CheckInodeWrite(const Inode& before, const Inode& after) const {
  if (((before.mode ^ after.mode) & S_IFMT) != 0 || before.bytes != after.bytes ||
      (!before.is_dir() && before.length != after.length) || ((before.flags | after.flags) & kRetired) != 0 ||
      (after.anchor && after.anchor != before.anchor) || after.tombstones - before.tombstones > 1)
    return DenyUnless(false);
  if (before.id == top_)
    return DenyUnless(after.parent == before.parent && after.nlink > 0 &&
                      after.former_parent == before.former_parent);
  if (after.former_parent && after.former_parent != before.former_parent)
    RETURN_IF_ERROR(DenyUnless(IsInside(after.former_parent)));
  if (!after.parent) return DenyUnless(after.nlink == 0);
  ASSIGN_OR_RETURN(const bool inside, IsInside(after.parent));
  if (inside || after.parent == before.parent) return {};
  // Another name of the file, which is outside the subtree, becomes the primary one.
  bool linked = false;
  const std::string links = LinkKey(reader_.fs().fs, before.id, after.parent, "");
  RETURN_IF_ERROR(reader_.view().Scan(links, kv::PrefixEnd(links), [&](std::string_view, std::string_view) {
    linked = true;
    return false;
  }));
  return DenyUnless(linked);
}

Status Subtree::CheckWrite(std::string_view raw_key, const std::string_view* value) const {
  ParsedKey key;
  if (!ParseKey(raw_key, &key) || !key.inode) return DenyUnless(false);
  RETURN_IF_ERROR(key.kind == KeyKind::kDentry ? CheckDirectory(key.inode) : CheckInode(key.inode));
  switch (key.kind) {
    case KeyKind::kInode: {
      if (value == nullptr) return DenyUnless(false);
      ASSIGN_OR_RETURN(const Inode before, Get(key.inode));
      ASSIGN_OR_RETURN(const Inode after, DecodeInode(key.inode, *value));
      return CheckInodeWrite(before, after);
    }
    case KeyKind::kDentry: {
      if (value == nullptr) return {};
      ASSIGN_OR_RETURN(const Dentry entry, DecodeDentry(*value));
      return CheckLinkTarget(entry.inode);
    }
    case KeyKind::kLink:
      return value == nullptr ? Status() : DenyUnless(IsInside(key.parent));
    case KeyKind::kTombstone: {
      if (value == nullptr) return DenyUnless(false);
      ASSIGN_OR_RETURN(const Tombstone tombstone, DecodeTombstone(key.inode, key.time, *value));
      return DenyUnless(IsInside(tombstone.parent));
    }
    case KeyKind::kQuota:
      return DenyUnless(value == nullptr && key.inode != top_);
    case KeyKind::kOrphan:
      return DenyUnless(key.inode != top_);
    case KeyKind::kXattr:
      return {};
    default:
      return DenyUnless(false);
  }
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
