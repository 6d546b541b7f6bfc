#include "meta/model/ops/import.h"

#include <algorithm>

#include "meta/model/ops/attributes.h"
#include "meta/model/ops/names.h"
#include "meta/model/ops/protection.h"

namespace curvefs::meta {
namespace {

// Clients assume that a file of version 0 has no extents.
constexpr uint64_t kImportedVersion = 1;

Status AddForeignExtents(Txn& txn, const EntryToImport& entry, Inode* file) {
  if (entry.size > txn.fs().max_file_size()) return Code::kFileTooBig;
  const uint64_t chunk = txn.fs().chunk_size;
  ChunkRecord extent{.object_size = entry.size, .foreign = std::string(entry.foreign)};
  for (uint64_t n = 0; n < kMaxImportedExtents && file->length < entry.size; ++n) {
    extent.offset = extent.object_offset = file->length;
    extent.len = std::min(chunk - file->length % chunk, entry.size - file->length);
    if (!file->is_file() || !extent.is_foreign() || !extent.IsValid())
      return {Code::kInvalid, "the entry does not name a valid object"};
    txn.AddChunk(file, extent, /*sequence=*/1);
    file->length = extent.end();
  }
  return {};
}

Result<std::vector<std::pair<std::string, std::string>>> ReadAllXattrs(const Txn& txn, const Inode& inode) {
  std::vector<std::pair<std::string, std::string>> xattrs;
  if ((inode.flags & kHasXattrs) == 0) return xattrs;
  const std::string prefix = InodePrefix(txn.fs().fs, KeyKind::kXattr, inode.id);
  size_t bytes = 0;
  RETURN_IF_ERROR(txn.view().ScanPrefix(prefix, [&](std::string_view key, std::string_view value) {
    xattrs.emplace_back(key.substr(prefix.size()), value);
    return (bytes += value.size()) <= kMaxBatchBytes;
  }));
  if (bytes > kMaxBatchBytes) return Fail(Code::kTooBig, "the file has too many extended attributes");
  return xattrs;
}

// The new version of a file must not be readable by more users than the old one.
Status InheritFromReplaced(Txn& txn, const Inode& old, Inode* file) {
  ASSIGN_OR_RETURN(const auto from_directory, ReadAllXattrs(txn, *file));
  ASSIGN_OR_RETURN(const auto xattrs, ReadAllXattrs(txn, old));
  for (const auto& [name, value] : from_directory) txn.Del(XattrKey(txn.fs().fs, file->id, name));
  for (const auto& [name, value] : xattrs) txn.Set(XattrKey(txn.fs().fs, file->id, name), value);
  file->flags = old.flags & (kHasXattrs | kHasAccessAcl);
  std::tie(file->mode, file->uid, file->gid) = std::tie(old.mode, old.uid, old.gid);
  DropPrivileges(txn, file, /*group_member=*/false);
  return {};
}

Result<InodeId> StoreImported(Txn& txn, const EntryToImport& entry, Inode inode) {
  inode.import_name = entry.import_name;
  inode.import_version = entry.import_version;
  if (entry.exact || !inode.is_dir()) inode.mtime = entry.mtime;
  txn.PutInode(inode);
  const CreateOp& wanted = entry.create;
  if (entry.exact &&
      std::tie(inode.mode, inode.uid, inode.gid) != std::tie(wanted.mode, wanted.uid, wanted.gid)) {
    RETURN_IF_ERROR(StatusOnly(
        SetAttributes(txn, {.inode = inode.id, .mode = wanted.mode, .uid = wanted.uid, .gid = wanted.gid})));
  }
  return inode.id;
}

// Sets `*old` if the name is in use.
Result<bool> MayChangeName(const Txn& txn, const EntryToImport& entry, const Inode& parent, Inode* old) {
  const Result<Dentry> dentry = txn.GetDentry(parent.id, entry.create.name);
  if (!dentry && dentry.error().code() != Code::kNotFound) return Fail(dentry.error());
  if (dentry.value_or(Dentry()).inode != entry.replaces) return false;
  if (!dentry) return CheckNotImmutable(parent).ok();
  if (PartitionOf(entry.replaces) != PartitionOf(parent.id)) return false;
  ASSIGN_OR_RETURN(*old, txn.GetInode(entry.replaces));
  return IsUntouchedImport(*old, entry.import_name) && CheckUnprotected(parent).ok();
}

}  // namespace

bool IsUnwrittenImport(const Inode& inode) {
  return inode.import_name != 0 && !inode.is_dir() && inode.version == kImportedVersion;
}

bool IsUntouchedImport(const Inode& inode, uint32_t import_name) {
  return IsUnwrittenImport(inode) && inode.import_name == import_name && inode.nlink == 1 &&
         CheckUnprotected(inode).ok();
}

Result<InodeId> ImportEntry(Txn& txn, const EntryToImport& entry) {
  ASSIGN_OR_RETURN(const Inode parent, txn.GetDirectory(entry.create.parent));
  if (entry.create.name.empty())
    return CheckUnprotected(parent).ok() ? StoreImported(txn, entry, parent) : InodeId();
  RETURN_IF_ERROR(CheckName(entry.create.name));
  Inode old, inode;
  if (entry.unnamed) {
    ASSIGN_OR_RETURN(inode, txn.GetInode(entry.unnamed));
    if (!inode.is_file() || inode.nlink != 0 || inode.version != 0 || !CheckUnprotected(inode).ok())
      return Fail(Code::kInvalid, "the file for a large object is already in use");
    RETURN_IF_ERROR(AddForeignExtents(txn, entry, &inode));
    txn.PutInode(inode);
    if (inode.length < entry.size) return inode.id;
  }
  ASSIGN_OR_RETURN(const bool allowed, MayChangeName(txn, entry, parent, &old));
  if (!allowed) return InodeId();
  if (old.id) {
    if (entry.create.mode != 0 && (old.import_version ^ entry.import_version) <= kImportedAttributesMask)
      return StoreImported(txn, entry, std::move(old));
    ASSIGN_OR_RETURN(old, Unlink(txn, parent.id, entry.create.name, entry.trash));
    old.flags |= kSuperseded;
    txn.PutInode(old);
  }
  if (entry.create.mode == 0) return old.id;
  ASSIGN_OR_RETURN(
      inode, entry.unnamed ? AddName(txn, inode, parent.id, entry.create.name) : Create(txn, entry.create));
  RETURN_IF_ERROR(AddForeignExtents(txn, entry, &inode));
  if (inode.length < entry.size) return Fail(Code::kTooBig, "the object needs an unnamed file");
  inode.version = kImportedVersion;
  if (old.is_file() && inode.is_file()) RETURN_IF_ERROR(InheritFromReplaced(txn, old, &inode));
  return StoreImported(txn, entry, std::move(inode));
}

}  // namespace curvefs::meta
