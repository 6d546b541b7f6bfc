#include "meta/subtree.h"

#include <algorithm>
#include <cstdlib>
#include <utility>

#include "meta/ops/trash.h"

namespace curvefs::meta {
namespace {

// Of one request, which holds up all others: enough for all locks of a session. It ends loops, too.
constexpr size_t kMostReads = 2 * kMaxSessionLocks;
constexpr int64_t kClocksDiffer = 86'400;  // seconds

Status Verdict(const Result<bool>& inside) {
  if (!inside) return inside.error();
  return *inside ? Status()
                 : Status(Code::kAccessDenied, "it is outside the directory that the token is for");
}

// What is not there is no reason to fail.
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
    tree.way_.push_back({at, name});
    const auto entry = reader.GetDentry(at, name);
    if (!entry && entry.error().code() != Code::kNotFound) return Fail(entry.error());
    at = entry && S_ISDIR(entry->type << 12) ? entry->inode : InodeId();
  }
  tree.top_ = at;
  return tree;
}

Result<Inode> Subtree::Get(InodeId id) const {
  if (++reads_ > kMostReads) return Fail(Code::kTooBig, "too many inodes and directories in one request");
  return reader_.GetInode(id);
}

Result<bool> Subtree::IsTrash(InodeId dir) const {
  const auto trash = reader_.GetDentry(kRootInode, kTrashName);
  return trash ? trash->inode == dir : FalseIfMissing(trash.error());
}

Result<bool> Subtree::IsDeleted(const Inode& inode) const {
  if (!inode.former_home) return false;
  if (!inode.parent) return true;
  // The directory of its hour may have been brought back as a whole.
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

// The directories that it was in may have been deleted after it.
Result<bool> Subtree::WasInside(Inode deleted) const {
  for (;;) {
    auto home = Get(deleted.former_home);
    if (!home) return FalseIfMissing(home.error());
    ASSIGN_OR_RETURN(const bool too, IsDeleted(*home));
    if (!too) return IsInside(home->id);
    deleted = *std::move(home);
  }
}

// Link records are sorted by directory: one of each is looked at.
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
    return Verdict(!inode.parent || (trashed_since && inode.ctime >= *trashed_since) ? WasInside(inode)
                                                                                     : false);
  ASSIGN_OR_RETURN(const bool at_home, IsInside(id == top_ ? id : inode.parent));
  return Verdict(at_home || (inode.flags & kHasLinks) == 0 ? at_home : HasLinkInside(id));
}

Status Subtree::CheckDirectory(InodeId id) const {
  ASSIGN_OR_RETURN(const Inode inode, Get(id));
  ASSIGN_OR_RETURN(const bool deleted, IsDeleted(inode));
  return deleted ? Status(Code::kNotFound) : Verdict(IsInside(id == top_ ? id : inode.parent));
}

bool Subtree::IsOnTheWay(InodeId id) const {
  return std::ranges::find(way_, id, &Step::parent) != way_.end();
}

Result<bool> Subtree::IsWayToTrash(InodeId parent, std::string_view name, Timestamp now) const {
  if (parent == kRootInode) return name == kTrashName;
  const auto hour = ParseHourName(name);
  if (!hour || name != HourName(*hour) || std::abs(hour->sec() - now.sec()) > kClocksDiffer) return false;
  return IsTrash(parent);
}

Status Subtree::CheckLookup(InodeId parent, std::string_view name, Timestamp now) const {
  if (std::ranges::any_of(way_, [&](const Step& s) { return s.parent == parent && s.name == name; }))
    return {};
  const Status inside = CheckDirectory(parent);
  return inside.code() == Code::kAccessDenied ? Verdict(IsWayToTrash(parent, name, now)) : inside;
}

Status Subtree::CheckCreate(InodeId parent, std::string_view name, uint32_t mode, uint32_t uid,
                            Timestamp now) const {
  const Status inside = CheckDirectory(parent);
  if (inside.code() != Code::kAccessDenied || mode != (S_IFDIR | 0700)) return inside;
  ASSIGN_OR_RETURN(const Inode root, reader_.GetInode(kRootInode));
  return uid == root.uid ? Verdict(IsWayToTrash(parent, name, now)) : inside;
}

Status KeepOrphansInside(Txn& txn, InodeId top) {
  for (const InodeId id : txn.new_orphans()) {
    ASSIGN_OR_RETURN(Inode orphan, txn.GetInode(id));
    orphan.former_home = top;
    txn.PutInode(orphan);
  }
  return {};
}

}  // namespace curvefs::meta
