#include "meta/model/ops/trash.h"

#include <algorithm>

#include "meta/model/ops/names.h"

namespace curvefs::meta {
namespace {

// Deletes the tombstone. The caller stores the inode.
Result<TrashEntry> TakeTombstone(Txn& txn, const TombstoneId& id) {
  const std::string key = TombstoneKey(txn.fs().fs, id.inode, id.time);
  std::string value;
  RETURN_IF_ERROR(txn.view().Get(key, &value));
  TrashEntry entry;
  ASSIGN_OR_RETURN(entry.tombstone, DecodeTombstone(id.inode, id.time, value));
  const Result<Inode> inode = txn.GetInode(id.inode);
  if (!inode && inode.error().code() != Code::kNotFound) return Fail(inode.error());
  txn.Del(key);
  // The purge of an inode that does not count the tombstone may have begun.
  if (!inode || inode->tombstones == 0) return entry;
  entry.inode = *inode;
  --entry.inode.tombstones;
  return entry;
}

}  // namespace

Status AddTombstone(Txn& txn, const Deletion& deletion, const Inode& parent, std::string_view name,
                    Inode* child) {
  if (deletion.time.ns <= 0) return {};
  const FsId fs = txn.fs().fs;
  Tombstone tombstone{child->id, deletion, parent.id, std::string(name), parent.mtime};
  std::string value;
  if ((child->flags & kHasQuota) != 0) {
    const Status found = txn.view().Get(QuotaKey(fs, child->id), &value);
    if (found.code() != Code::kNotFound) RETURN_IF_ERROR(found);
    tombstone.quota = DecodeQuota(value).value_or(Quota());
  }
  // Two clients can delete two names of a file in the same nanosecond.
  const std::string key = TombstoneKey(fs, child->id, deletion.time);
  const Status taken = child->tombstones > 0 ? txn.view().Get(key, &value) : Status(Code::kNotFound);
  if (taken.code() != Code::kNotFound) return taken;
  txn.Set(key, EncodeTombstone(tombstone));
  ++child->tombstones;
  return {};
}

Result<std::vector<TrashEntry>> ListTrashOp::Evaluate(const Reader& reader) const {
  const FsId fs = reader.fs().fs;
  const std::string end = kv::PrefixEnd(KindPrefix(fs, PartitionOf(from.inode), KeyKind::kTombstone));
  std::vector<TrashEntry> page;
  RETURN_IF_ERROR(reader.view().Scan(TombstoneKey(fs, from.inode, from.time), end,
                                     [&](std::string_view raw_key, std::string_view value) {
                                       ParsedKey key;
                                       if (!ParseKey(raw_key, &key))
                                         return true;  // A malformed record must not hide the others.
                                       if (auto tombstone = DecodeTombstone(key.inode, key.time, value))
                                         page.push_back({*std::move(tombstone)});
                                       return page.size() < std::min(max_entries, kMaxTrashEntriesPerOp);
                                     }));
  for (TrashEntry& entry : page) {
    Result<Inode> inode = reader.GetInode(entry.tombstone.inode);
    if (!inode && inode.error().code() != Code::kNotFound) return Fail(inode.error());
    if (inode) entry.inode = *std::move(inode);
  }
  return page;
}

Result<Inode> UndeleteOp::Evaluate(Txn& txn) const {
  ASSIGN_OR_RETURN(TrashEntry entry, TakeTombstone(txn, id));
  Inode& inode = entry.inode;
  if (!inode.id || (inode.is_dir() && inode.nlink > 0)) return Fail(Code::kNotFound);
  inode.flags &= ~uint32_t{kRetired | kSuperseded};
  if (inode.is_dir()) {
    ++inode.generation;
    inode.restored_since = since;
  }
  return AddName(txn, std::move(inode), parent, name);
}

Result<std::vector<TrashEntry>> DropTombstonesOp::Evaluate(Txn& txn) const {
  if (ids.size() > kMaxTrashEntriesPerOp) return Fail(Code::kTooBig, "too many tombstones in one request");
  std::vector<TrashEntry> dropped;
  for (const TombstoneId& id : ids) {
    Result<TrashEntry> entry = TakeTombstone(txn, id);
    if (!entry && entry.error().code() == Code::kNotFound) continue;
    if (!entry) return Fail(entry.error());
    const Inode& inode = dropped.emplace_back(*std::move(entry)).inode;
    if (inode.id) txn.PutInode(inode);
    if (inode.tombstones == 0 && (inode.flags & kRetired) != 0) txn.PutOrphan(inode.id);
  }
  return dropped;
}

}  // namespace curvefs::meta
