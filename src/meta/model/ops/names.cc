#include "meta/model/ops/names.h"

#include "common/base/bytes.h"
#include "meta/model/ops/create.h"
#include "meta/model/ops/protection.h"
#include "meta/model/ops/trash.h"

namespace curvefs::meta {
namespace {

// A cookie is hash * 128 + ordinal, where the ordinal numbers the entries with the same hash from 1. With a
// 56-bit hash, even two such entries are rare. Entries beyond the 127th would share the last ordinal, so a
// seek could repeat them but never skip them.
constexpr int kOrdinalBits = 7;
constexpr uint64_t kMaxOrdinal = (1 << kOrdinalBits) - 1;

// The offset prevents collisions with the reserved cookies when the hash is 0.
uint64_t CookieOf(uint64_t hash, uint64_t ordinal) {
  return (hash << kOrdinalBits | std::min(ordinal, kMaxOrdinal)) + kMaxReservedCookie;
}

}  // namespace

Result<Inode> Lookup(const Reader& reader, InodeId parent, std::string_view name) {
  if (name.size() > kMaxName) return Fail(Code::kNameTooLong);
  ASSIGN_OR_RETURN(Dentry dentry, reader.GetDentry(parent, name));
  return reader.GetInode(dentry.inode);
}

Status ListDirectory(const Reader& reader, InodeId dir, uint64_t cookie,
                     const std::function<bool(const ListedEntry&)>& visit) {
  uint64_t from_hash = 0, skip = 0;
  if (cookie > kMaxReservedCookie) {
    from_hash = (cookie - kMaxReservedCookie) >> kOrdinalBits;
    skip = (cookie - kMaxReservedCookie) & kMaxOrdinal;
    if (skip == kMaxOrdinal) --skip;  // The last ordinal may be shared.
  }
  FsId fs = reader.fs().fs;
  std::string end = kv::PrefixEnd(InodePrefix(fs, KeyKind::kDentry, dir));
  uint64_t last_hash = ~uint64_t{0}, ordinal = 0;
  Status failure;
  RETURN_IF_ERROR(reader.view().Scan(
      DentryHashPrefix(fs, dir, from_hash), end, [&](std::string_view key, std::string_view value) {
        uint64_t hash = GetBe(key.data() + kInodePrefix, kNameHashBytes);
        ordinal = hash == last_hash ? ordinal + 1 : 1;
        last_hash = hash;
        if (hash == from_hash && ordinal <= skip) return true;
        auto dentry = DecodeDentry(value);
        if (!dentry) {
          failure = dentry.error();
          return false;
        }
        return visit({key.substr(kInodePrefix + kNameHashBytes), *dentry, CookieOf(hash, ordinal)});
      }));
  return failure;
}

Status ListDirectoryAfter(const Reader& reader, InodeId dir, std::string_view last,
                          const std::function<bool(const ListedEntry&)>& visit) {
  if (last.empty()) return ListDirectory(reader, dir, 0, visit);
  const uint64_t hash = NameHash(reader.fs().hash_seed, last);
  return ListDirectory(reader, dir, CookieOf(hash, 0), [&](const ListedEntry& entry) {
    const bool same_hash = (entry.cookie - kMaxReservedCookie) >> kOrdinalBits == hash;
    return (same_hash && entry.name <= last) || visit(entry);
  });
}

Result<std::vector<DirEntry>> ReadDirOp::Evaluate(const Reader& reader) const {
  std::vector<DirEntry> page;
  if (max_entries == 0) return page;
  RETURN_IF_ERROR(ListDirectory(reader, dir, cookie, [&](const ListedEntry& entry) {
    page.push_back({std::string(entry.name), entry.dentry, entry.cookie, {}});
    return page.size() < max_entries;
  }));
  if (!with_inodes) return page;
  for (DirEntry& entry : page) {
    ASSIGN_OR_RETURN(entry.inode, reader.GetInode(entry.dentry.inode));
  }
  return page;
}

Result<Inode> AddName(Txn& txn, Inode inode, InodeId parent_id, std::string_view name) {
  RETURN_IF_ERROR(CheckName(name));
  ASSIGN_OR_RETURN(Inode parent, txn.GetDirectory(parent_id));
  if (parent.nlink == 0 || (inode.flags & kRetired) != 0) return Fail(Code::kNotFound);
  RETURN_IF_ERROR(CheckNameUnused(txn, parent_id, name));
  RETURN_IF_ERROR(CheckNotImmutable(parent));
  RETURN_IF_ERROR(CheckUnprotected(inode));
  if ((inode.is_dir() ? parent : inode).nlink >= kMaxLinks) return Fail(Code::kTooManyLinks);
  if (inode.nlink == 0) {
    txn.DeleteOrphan(inode.id);
  } else if (inode.parent != parent_id) {  // The directory is charged once the other names are gone.
    txn.RequireSpaceFor({inode.id, ShareOf(inode), ShareIn(parent_id, inode)});
  }
  inode.nlink += inode.is_dir() ? 2 : 1;
  inode.ctime = txn.now();
  txn.AddDentry(&parent, name, &inode);
  txn.PutInode(inode);
  txn.PutInode(parent);
  return inode;
}

Result<Inode> Link(Txn& txn, InodeId id, InodeId parent_id, std::string_view name) {
  RETURN_IF_ERROR(CheckName(name));
  ASSIGN_OR_RETURN(const Inode parent, txn.GetDirectory(parent_id));
  if (parent.nlink == 0) return Fail(Code::kNotFound);
  ASSIGN_OR_RETURN(Inode inode, txn.GetInode(id));
  if (inode.is_dir()) return Fail(Code::kNotPermitted);
  return AddName(txn, std::move(inode), parent_id, name);
}

Status DeleteName(Txn& txn, Inode* parent, std::string_view name, Inode* child, const Deletion& deletion) {
  if (child->is_dir()) {
    ASSIGN_OR_RETURN(const bool has_entries, txn.HasEntries(child->id));
    if (has_entries) return Code::kNotEmpty;
    if (child->snapshots_digest != 0) return {Code::kNotEmpty, "the directory has snapshots"};
    child->snapshot_bytes = 0;
  }
  RETURN_IF_ERROR(AddTombstone(txn, deletion, *parent, name, child));
  RETURN_IF_ERROR(txn.RemoveDentry(parent, name, child));
  txn.DropQuota(child);
  child->nlink = child->is_dir() || child->nlink == 0 ? 0 : child->nlink - 1;
  child->ctime = txn.now();
  if (child->nlink == 0) txn.PutOrphan(child->id);
  return {};
}

namespace {

Result<Inode> RemoveEntryOfType(Txn& txn, InodeId parent_id, std::string_view name, bool is_dir,
                                const Deletion& trash) {
  ASSIGN_OR_RETURN(Inode parent, txn.GetDirectory(parent_id));
  ASSIGN_OR_RETURN(Dentry dentry, txn.GetDentry(parent_id, name));
  ASSIGN_OR_RETURN(Inode inode, txn.GetInode(dentry.inode));
  RETURN_IF_ERROR(CheckRemovable(parent, inode));
  if (inode.is_dir() != is_dir) return Fail(is_dir ? Code::kNotDirectory : Code::kIsDirectory);
  RETURN_IF_ERROR(DeleteName(txn, &parent, name, &inode, trash));
  txn.PutInode(inode);
  txn.PutInode(parent);
  return inode;
}

}  // namespace

Result<Inode> Unlink(Txn& txn, InodeId parent, std::string_view name, const Deletion& trash) {
  return RemoveEntryOfType(txn, parent, name, /*is_dir=*/false, trash);
}

Result<Inode> RemoveDirectory(Txn& txn, InodeId parent, std::string_view name, const Deletion& trash) {
  return RemoveEntryOfType(txn, parent, name, /*is_dir=*/true, trash);
}

}  // namespace curvefs::meta
