// Operations on attributes and extended attributes. POSIX ACLs are stored as the extended attributes that
// acl(5) names. Every function returns kNotFound if the inode does not exist. Mutations return
// kNotPermitted if the flags of the inode forbid them (protection.h).
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "meta/model/ops/descriptor.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// Reads the attributes of an inode.
struct GetInodeOp {
  InodeId inode;

  using Reply = Inode;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return inode; }
  Operands<1> operands() const { return {{{inode}}}; }
  Result<Reply> Evaluate(const Reader& reader) const { return reader.GetInode(inode); }
};

struct SetAttrOp;

// Sets the attributes that are present in `request`. Unless ctime is among them, it becomes txn.now().
// Changing the owner clears the set-id bits of a file, and changing the mode updates the access ACL.
//
// One call removes a bounded number of chunk records. If the returned length exceeds the requested size, the
// caller must repeat the truncation. Setting a size fails with kIsDirectory or kInvalid for anything but a
// regular file, and with kFileTooBig beyond the maximum file size.
Result<Inode> SetAttributes(Txn& txn, const SetAttrOp& request);

// Returns kNotPermitted if the flags of `inode` forbid `request`. The times of an append-only inode can only
// be set to the present, which the request expresses by setting the ctime to the same value.
Status CheckProtection(const Inode& inode, const SetAttrOp& request);

struct SetAttrOp {
  InodeId inode;
  std::optional<uint32_t> mode;  // Permission bits only.
  std::optional<uint32_t> uid, gid;
  std::optional<uint64_t> size;
  std::optional<Timestamp> atime, mtime, ctime;
  // A caller without CAP_FSETID modifies the file data, which clears the set-id bits.
  bool kill_suid_gid = false;
  // If false, a change of uid or gid clears the set-group-id bit even if the file is not group-executable.
  bool caller_in_group = true;
  // Records an access: sets only atime and leaves ctime unchanged.
  bool touch_atime = false;
  std::optional<uint32_t> protection;  // The new value of the bits in kProtectionFlags.
  bool operator==(const SetAttrOp&) const = default;

  using Reply = Inode;
  OpFlags flags() const { return {.needs_intact_locks = size.has_value()}; }
  InodeId routing_inode() const { return inode; }
  Operands<1> operands() const { return {{{inode}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return SetAttributes(txn, *this); }
};

// Does what Linux does on chown, and on a write or truncate without CAP_FSETID. Clears the set-user-id bit
// and removes security.capability. Clears the set-group-id bit if the file is group-executable or the caller
// is not a `group_member`. Has no effect on directories. The caller stores the inode.
void DropPrivileges(Txn& txn, Inode* inode, bool group_member);

// Raises the access time to at least `time`. As an exception, it succeeds if the inode does not exist.
Status RaiseAccessTime(Txn& txn, InodeId inode, Timestamp time);

struct SetXattrOp;

// Creates or replaces an extended attribute. Setting an access ACL also updates the mode. Returns
// kBufferTooSmall for an empty or overlong name, kTooBig for an overlong value, kNoSpace if the list of names
// would exceed kMaxXattrList, and kInvalid for a malformed ACL.
Result<Inode> SetXattr(Txn& txn, const SetXattrOp& request);

struct SetXattrOp {
  InodeId inode;
  InlineString name;
  InlineString value;
  bool create = false;     // Fail with kExists if the attribute exists.
  bool replace = false;    // Fail with kNoAttribute if it does not exist.
  bool kill_sgid = false;  // The caller sets an access ACL and is not in the file's group.

  using Reply = Inode;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return inode; }
  Operands<1> operands() const { return {{{inode}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return SetXattr(txn, *this); }
};

// Removes an extended attribute. Returns kNoAttribute if it does not exist, unless it is an ACL.
Result<Inode> RemoveXattr(Txn& txn, InodeId inode, std::string_view name);

struct RemoveXattrOp {
  InodeId inode;
  InlineString name;

  using Reply = Inode;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return inode; }
  Operands<1> operands() const { return {{{inode}}}; }
  Result<Reply> Evaluate(Txn& txn) const { return RemoveXattr(txn, inode, name); }
};

// Returns the value of an extended attribute, or kNoAttribute.
Result<std::string> GetXattr(const Reader& reader, InodeId inode, std::string_view name);

struct GetXattrOp {
  InodeId inode;
  InlineString name;

  using Reply = std::string;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return inode; }
  Operands<1> operands() const { return {{{inode}}}; }
  Result<Reply> Evaluate(const Reader& reader) const { return GetXattr(reader, inode, name); }
};

// Returns the names of all extended attributes, each followed by a NUL byte, as listxattr(2) does.
Result<std::string> ListXattrs(const Reader& reader, InodeId inode);

struct ListXattrsOp {
  InodeId inode;

  using Reply = std::string;
  OpFlags flags() const { return {}; }
  InodeId routing_inode() const { return inode; }
  Operands<1> operands() const { return {{{inode}}}; }
  Result<Reply> Evaluate(const Reader& reader) const { return ListXattrs(reader, inode); }
};

}  // namespace curvefs::meta
