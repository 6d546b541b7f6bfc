#include "meta/model/ops/clone.h"

#include "meta/model/ops/create.h"
#include "meta/model/ops/file_data.h"
#include "meta/model/ops/protection.h"

namespace curvefs::meta {
namespace {

// The sizes of the records that one entry and one call may copy.
constexpr uint64_t kMaxClonedEntryBytes = 256 << 10, kMaxClonedBytes = 1 << 20;

struct InodeContents {
  Inode inode;
  std::vector<ChunkRecord> extents;
  std::vector<std::pair<std::string, std::string>> xattrs;
  uint64_t bytes = kRecordBytes;
};

// Returns kTooBig for an inode that CloneEntries does not copy.
Result<InodeContents> ReadContents(const Reader& source, InodeId id) {
  InodeContents contents;
  ASSIGN_OR_RETURN(contents.inode, source.GetInode(id));
  const Inode& inode = contents.inode;
  if (!inode.is_dir() && inode.nlink != 1) return Fail(Code::kTooBig);
  if (inode.is_file()) {
    ASSIGN_OR_RETURN(contents.extents, RecordsInRange(source, id, 0, inode.length, kMaxClonedEntryBytes));
  }
  for (const ChunkRecord& extent : contents.extents) {
    if (extent.is_foreign()) return Fail(Code::kTooBig);  // Only the client can copy the data.
    contents.bytes += kRecordBytes + extent.inline_data.size();
  }
  if ((inode.flags & kHasXattrs) == 0) return contents;
  const std::string prefix = InodePrefix(source.fs().fs, KeyKind::kXattr, id);
  RETURN_IF_ERROR(source.view().ScanPrefix(prefix, [&](std::string_view key, std::string_view value) {
    contents.xattrs.emplace_back(key.substr(prefix.size()), value);
    contents.bytes += kRecordBytes + value.size();
    return contents.bytes <= kMaxClonedEntryBytes;
  }));
  if (contents.bytes > kMaxClonedEntryBytes) return Fail(Code::kTooBig);
  return contents;
}

Result<InodeId> AddCopy(Txn& txn, Inode* parent, std::string_view name, InodeContents contents) {
  RETURN_IF_ERROR(CheckName(name));
  RETURN_IF_ERROR(CheckNameUnused(txn, parent->id, name));
  Inode& copy = contents.inode;
  if (copy.is_dir() && parent->nlink >= kMaxLinks) return Fail(Code::kTooManyLinks);
  ASSIGN_OR_RETURN(copy.id, txn.NewInode(PartitionOf(parent->id)));
  copy.nlink = copy.is_dir() ? 2 : 1;
  if (copy.is_dir()) copy.length = 0;
  copy.parent = InodeId();
  copy.snapshots_digest = copy.snapshot_bytes = copy.bytes = copy.tombstones = 0;
  copy.flags &= ~uint32_t{kHasLinks | kHasQuota | kProtectionFlags | kRetired};
  copy.ctime = copy.btime = txn.now();
  for (auto& [xattr, value] : contents.xattrs)
    txn.Set(XattrKey(txn.fs().fs, copy.id, xattr), std::move(value));
  for (const ChunkRecord& extent : contents.extents) {
    if (extent.in_object()) RETURN_IF_ERROR(txn.ChangeRefs(PartitionOf(copy.id), extent, +1));
    txn.AddChunk(&copy, extent, extent.sequence);
  }
  txn.AddDentry(parent, name, &copy);
  txn.PutInode(copy);
  return copy.id;
}

}  // namespace

Result<std::vector<InodeId>> CloneEntries(Txn& txn, const Reader& source, InodeId parent_id,
                                          std::span<const EntryToClone> entries) {
  ASSIGN_OR_RETURN(Inode parent, txn.GetDirectory(parent_id));
  if (parent.nlink == 0) return Fail(Code::kNotFound);
  RETURN_IF_ERROR(CheckNotImmutable(parent));
  const Timestamp mtime = parent.mtime;
  std::vector<InodeId> copies;
  for (uint64_t bytes = 0; const auto& [name, id] : entries) {
    if (bytes >= kMaxClonedBytes) break;
    InodeId& copy = copies.emplace_back();
    if (PartitionOf(id) != PartitionOf(parent_id)) continue;
    auto contents = ReadContents(source, id);
    if (!contents && (contents.error().code() == Code::kTooBig || contents.error().code() == Code::kNotFound))
      continue;
    if (!contents) return Fail(contents.error());
    bytes += contents->bytes;
    ASSIGN_OR_RETURN(copy, AddCopy(txn, &parent, name, *std::move(contents)));
  }
  parent.mtime = mtime;
  txn.PutInode(parent);
  return copies;
}

}  // namespace curvefs::meta
