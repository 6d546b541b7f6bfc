#include "meta/subtree.h"

#include <algorithm>
#include <cstdlib>
#include <utility>

#include "meta/ops/trash.h"

namespace curvefs::meta {
namespace {

// Bounds on the work that one inode of a request makes; what lies beyond them counts as outside.
constexpr int kMostSteps = 2'048;           // a path has 4,096 bytes
constexpr size_t kMostDirectories = 4'096;  // in which one file has names
constexpr int64_t kClocksDiffer = 86'400;   // seconds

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

Result<bool> Subtree::IsTrash(InodeId dir) const {
  const auto trash = reader_.GetDentry(kRootInode, kTrashName);
  return trash ? trash->inode == dir : FalseIfMissing(trash.error());
}

Result<bool> Subtree::IsDeleted(const Inode& inode) const {
  if (!inode.former_home) return false;
  if (!inode.parent) return true;
  // The directory of its hour may have been brought back as a whole.
  CURVEFS_TRY(const Inode hour, reader_.GetInode(inode.parent));
  return IsTrash(hour.parent);
}

Result<bool> Subtree::Reaches(Inode from, bool deleted_too) const {
  if (from.id == top_) return true;
  for (int steps = 0; steps < kMostSteps && from.id != kRootInode; ++steps) {
    CURVEFS_TRY(const bool deleted, deleted_too ? IsDeleted(from) : false);
    // What has a name in a deleted directory was put there later, by somebody else.
    deleted_too = deleted;
    const InodeId above = deleted ? from.former_home : from.parent;
    if (!above || above == top_) return static_cast<bool>(above);
    auto next = reader_.GetInode(above);
    if (!next) return FalseIfMissing(next.error());
    from = *std::move(next);
  }
  return false;
}

// Link records are sorted by directory: one of each is looked at.
Result<bool> Subtree::HasLinkInside(InodeId file) const {
  std::string from = InodePrefix(reader_.fs().fs, KeyKind::kLink, file);
  const std::string end = kv::PrefixEnd(from);
  for (size_t i = 0; i < kMostDirectories; ++i) {
    ParsedKey link;
    CURVEFS_CHECK_OK(reader_.view().Scan(
        from, end, [&](std::string_view key, std::string_view) { return !ParseKey(key, &link); }));
    if (!link.parent) break;
    CURVEFS_TRY(Inode dir, reader_.GetInode(link.parent));
    if (auto inside = Reaches(std::move(dir), /*deleted_too=*/false); !inside || *inside) return inside;
    from = kv::PrefixEnd(LinkKey(reader_.fs().fs, file, link.parent, ""));
  }
  return false;
}

Status Subtree::CheckInode(InodeId id) const {
  CURVEFS_TRY(const Inode inode, reader_.GetInode(id));
  CURVEFS_TRY(const bool at_home, Reaches(inode, /*deleted_too=*/true));
  return Verdict(at_home || (inode.flags & kHasLinks) == 0 ? at_home : HasLinkInside(id));
}

Status Subtree::CheckDirectory(InodeId id) const {
  CURVEFS_TRY(const Inode inode, reader_.GetInode(id));
  CURVEFS_TRY(const bool deleted, IsDeleted(inode));
  return deleted ? Status(Code::kNotFound) : Verdict(Reaches(inode, /*deleted_too=*/false));
}

Status Subtree::CheckGetInode(InodeId id) const {
  return std::ranges::find(way_, id, &Step::parent) != way_.end() ? Status() : CheckInode(id);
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
  CURVEFS_TRY(const Inode root, reader_.GetInode(kRootInode));
  return uid == root.uid ? Verdict(IsWayToTrash(parent, name, now)) : inside;
}

Status KeepOrphansInside(Txn& txn, InodeId top) {
  for (const InodeId id : txn.new_orphans()) {
    CURVEFS_TRY(Inode orphan, txn.GetInode(id));
    orphan.former_home = top;
    txn.PutInode(orphan);
  }
  return {};
}

}  // namespace curvefs::meta
