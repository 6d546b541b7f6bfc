// Namespace operations on existing inodes: lookup, readdir, link, unlink and rmdir.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "meta/model/ops/descriptor.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// Returns the inode that `name` refers to in `parent`, or kNotFound or kNameTooLong.
Result<Inode> Lookup(const Reader& reader, InodeId parent, std::string_view name);

struct LookupOp {
  InodeId parent;
  InlineString name;

  using Reply = Inode;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return parent; }
  Operands<1> operands() const { return {{{parent, Role::kDirectory}}}; }
  Result<Reply> Evaluate(const Reader& reader) const { return Lookup(reader, parent, name); }
};

// A cookie is the position after a directory entry. It consists of the 56-bit hash of the name and the
// entry's ordinal among those with the same hash, so it stays valid when other entries come and go. Cookie 0
// is the start. Cookies up to kMaxReservedCookie are left to the caller, for "." and "..".
inline constexpr uint64_t kMaxReservedCookie = 2;

struct ListedEntry {
  std::string_view name;  // Valid only during the visit.
  Dentry dentry;
  uint64_t cookie = 0;
};

// Visits the entries after `cookie`, ordered by (hash of the name, name), until `visit` returns false. Does
// not read their inodes.
Status ListDirectory(const Reader& reader, InodeId dir, uint64_t cookie,
                     const std::function<bool(const ListedEntry&)>& visit);
// Like ListDirectory, but resumes after the name `last`, which need not exist. An empty name is the start.
Status ListDirectoryAfter(const Reader& reader, InodeId dir, std::string_view last,
                          const std::function<bool(const ListedEntry&)>& visit);

struct DirEntry {
  std::string name;
  Dentry dentry;
  uint64_t cookie = 0;
  Inode inode;  // Set only if ReadDirOp::with_inodes is.
};

// Reads up to `max_entries` directory entries after `cookie`. A shorter page is the last one.
struct ReadDirOp {
  InodeId dir;
  uint64_t cookie = 0;
  uint32_t max_entries = 0;
  bool with_inodes = false;
  // With `with_inodes`, an entry whose inode is delegated to another mount may have `inode.id` 0.
  bool skip_delegated_inodes = false;

  using Reply = std::vector<DirEntry>;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return dir; }
  Operands<1> operands() const { return {{{dir, Role::kDirectory}}}; }
  Result<Reply> Evaluate(const Reader& reader) const;
};

// Adds a hard link. An orphan, such as one from CreateUnnamed, becomes an ordinary file. Returns kExists,
// kNotPermitted for a directory, kTooManyLinks, or kNotFound if the inode or the parent is gone.
Result<Inode> Link(Txn& txn, InodeId inode, InodeId parent, std::string_view name);
// Like Link, for an inode that the caller has read. It may also be a directory without a name.
Result<Inode> AddName(Txn& txn, Inode inode, InodeId parent, std::string_view name);

struct LinkOp {
  InodeId inode;
  InodeId parent;
  InlineString name;

  using Reply = Inode;
  OpFlags flags() const { return {.may_span_partitions = true}; }
  InodeId routing_inode() const { return parent; }
  Operands<2> operands() const { return {{{inode}, {parent, Role::kDirectory}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return Link(txn, inode, parent, name); }
};

// Deletes the entry of a file or an empty directory, and adds it to the trash as `deletion` says. If the link
// count drops to 0, the inode becomes an orphan, which is purged once no client has it open. The caller
// stores both inodes.
Status DeleteName(Txn& txn, Inode* parent, std::string_view name, Inode* child, const Deletion& deletion);

// Deletes a name with DeleteName and returns the updated inode. Returns kNotFound or kIsDirectory.
Result<Inode> Unlink(Txn& txn, InodeId parent, std::string_view name, const Deletion& trash = {});

struct UnlinkOp {
  InodeId parent;
  InlineString name;
  Deletion trash;

  using Reply = Inode;
  OpFlags flags() const { return {.may_span_partitions = true}; }
  InodeId routing_inode() const { return parent; }
  Operands<1> operands() const { return {{{parent, Role::kDirectory, name}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return Unlink(txn, parent, name, trash); }
};

// Like Unlink, for an empty directory. Returns kNotFound, kNotDirectory or kNotEmpty.
Result<Inode> RemoveDirectory(Txn& txn, InodeId parent, std::string_view name, const Deletion& trash = {});

struct RemoveDirectoryOp {
  InodeId parent;
  InlineString name;
  Deletion trash;

  using Reply = Inode;
  OpFlags flags() const { return {.may_span_partitions = true}; }
  InodeId routing_inode() const { return parent; }
  Operands<1> operands() const { return {{{parent, Role::kDirectory, name}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return RemoveDirectory(txn, parent, name, trash); }
};

}  // namespace curvefs::meta
