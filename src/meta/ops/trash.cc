#include "meta/ops/trash.h"

#include <time.h>

#include <charconv>
#include <cstdio>

#include "base/format.h"
#include "meta/ops/create.h"

namespace curvefs::meta {

std::string HourName(Timestamp time, PartitionId partition) {
  const time_t seconds = time.sec();
  tm parts{};
  ::gmtime_r(&seconds, &parts);
  char text[64];
  std::snprintf(text, sizeof text, "%04d-%02d-%02d-%02d", parts.tm_year + 1900, parts.tm_mon + 1,
                parts.tm_mday, parts.tm_hour);
  return partition == PartitionId(0) ? text : text + ("." + std::to_string(partition.value));
}

std::optional<Timestamp> ParseHourName(std::string_view name) {
  constexpr size_t kHourSize = 13;  // YYYY-MM-DD-HH
  tm parts{};
  uint32_t partition = 0;
  if (name.size() > kHourSize + 1)
    std::from_chars(name.data() + kHourSize + 1, name.data() + name.size(), partition);
  if (name.size() < kHourSize || std::sscanf(std::string(name).c_str(), "%4d-%2d-%2d-%2d", &parts.tm_year,
                                             &parts.tm_mon, &parts.tm_mday, &parts.tm_hour) != 4)
    return std::nullopt;
  parts.tm_year -= 1900;
  parts.tm_mon -= 1;
  const Timestamp begin = Timestamp::From(::timegm(&parts), 0);
  if (HourName(begin, PartitionId(partition)) != name) return std::nullopt;
  return begin;
}

std::string TrashName(InodeId parent, InodeId inode, std::string_view name) {
  std::string out = fmt::format("{}-{}-", parent, inode);
  return out.append(name.substr(0, kMaxName - out.size()));
}

Result<bool> IsBelow(Txn& txn, InodeId dir, InodeId ancestor) {
  // A corrupt tree may contain a cycle. Detect it with Brent's algorithm.
  InodeId mark;
  uint64_t steps = 0, next_mark = 1;
  for (InodeId at = dir;;) {
    if (at == ancestor) return true;
    if (at == kRootInode || !at) return false;
    if (at == mark)
      return Fail(Code::kCorrupt, fmt::format("directory {} is its own ancestor; run `curvefs fsck`", at));
    if (++steps == next_mark) {
      mark = at;
      next_mark *= 2;
    }
    ASSIGN_OR_RETURN(Inode inode,
                     txn.Reader::GetInode(at));  // Bypasses usage tracking, which costs a search per inode.
    at = inode.parent;
  }
}

Result<bool> MoveToTrash(Txn& txn, Inode* parent, std::string_view name, Inode* child, InodeId trash) {
  if (!trash || (!child->is_dir() && child->nlink > 1)) return false;
  auto hour = txn.GetDirectory(trash);
  const Code code = hour ? Code::kOk : hour.error().code();
  if (code == Code::kNotFound || code == Code::kNotDirectory || (hour && hour->nlink == 0))
    return Fail(Code::kBadHandle, "the hourly trash directory no longer exists");
  if (!hour) return Fail(hour.error());
  // A user may have moved the hourly directory out of the trash to restore its files. In other partitions,
  // which cannot read the root, the client checks this.
  if (PartitionOf(trash) == PartitionOf(kRootInode)) {
    auto top = txn.GetDentry(kRootInode, kTrashName);
    if (!top && top.error().code() != Code::kNotFound) return Fail(top.error());
    if (!top || top->inode != hour->parent)
      return Fail(Code::kBadHandle, "the hourly trash directory was moved out of the trash");
  }
  auto already_in_trash = IsBelow(txn, parent->id, hour->parent);
  if (!already_in_trash && already_in_trash.error().code() == Code::kWrongPartition) already_in_trash = false;
  if (!already_in_trash) return already_in_trash;
  if (*already_in_trash || (child->is_dir() && hour->nlink >= kMaxLinks)) return false;
  const std::string trash_name = TrashName(parent->id, child->id, name);
  RETURN_IF_ERROR(CheckNameUnused(txn, trash, trash_name));
  RETURN_IF_ERROR(txn.RemoveDentry(parent, name, child));
  txn.AddDentry(&*hour, trash_name, child);
  if (trash_name.size() == kMaxName) {
    txn.Set(XattrKey(txn.fs().fs, child->id, kTrashNameXattr), std::string(name));
    child->flags |= kHasXattrs;
  }
  child->former_parent = parent->id;
  child->ctime = txn.now();
  txn.PutInode(*child);
  txn.PutInode(*parent);
  txn.PutInode(*hour);
  return true;
}

}  // namespace curvefs::meta
