// The values of the metadata: plain structs and their protobuf encoding (src/meta/proto/records.proto).
//
// The Decode functions return kCorrupt for malformed bytes and ignore unknown fields.
#pragma once

#include <sys/stat.h>

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "common/base/volume_extent.h"

namespace curvefs::meta {

struct Inode {
  InodeId id;         // From the key.
  uint32_t mode = 0;  // Type and permission bits, as in st_mode.
  uint32_t uid = 0;
  uint32_t gid = 0;
  uint32_t nlink = 0;   // For a directory: 2 plus the number of subdirectories.
  uint64_t length = 0;  // In bytes. For a directory: the number of entries.
  Timestamp atime, mtime, ctime;
  Timestamp btime;    // When the inode was created. 0 if that is unknown.
  uint32_t rdev = 0;  // For device nodes, as in st_rdev (32-bit kernel encoding).
  // For a directory: its parent. The root is its own parent. For anything else: the primary parent, which is
  // the directory whose usage it counts toward (see Txn::AddDentry). 0 if the inode has no name.
  InodeId parent;
  // For an inode without a name: the directory in which it was deleted or, as with O_TMPFILE, created.
  InodeId former_parent;
  // Likewise: the directory of the subtree token that did so, if any (meta/model/subtree.h). An inode with a
  // name has one only if it is an inherited hard link in the fork of a directory. It is then the fork's root
  // if the file is charged there instead of to `parent`, and otherwise kRootInode. See Txn::PutInode.
  InodeId anchor;
  std::string symlink;       // The target of a symbolic link.
  uint64_t version = 0;      // Incremented whenever the file data or the directory's entries change.
  uint32_t flags = 0;        // A mask of InodeFlag.
  uint64_t bytes = 0;        // The total length of the chunk records that hold data.
  uint32_t tombstones = 0;   // The number of its former names that are in the trash.
  uint32_t generation = 0;   // How often the directory has been restored from the trash.
  Timestamp restored_since;  // When the removal began that the last of those restores has undone, or 0.
  // For an inode that `curvefs import` has created: hashes of its path and of the version of its object.
  uint32_t import_name = 0;
  uint64_t import_version = 0;
  // For a directory with snapshots of its own: a hash of their ids and names, which is never 0, and the data
  // that only they retain. That counts toward the quotas of the directory and of its owners.
  uint64_t snapshots_digest = 0;
  uint64_t snapshot_bytes = 0;

  bool is_dir() const { return S_ISDIR(mode); }
  bool is_file() const { return S_ISREG(mode); }
  bool is_symlink() const { return S_ISLNK(mode); }
  friend bool operator==(const Inode&, const Inode&) = default;
};

enum InodeFlag : uint32_t {
  kHasXattrs = 1,      // The inode may have xattr records.
  kHasDefaultAcl = 2,  // The directory has a default ACL.
  kHasAccessAcl = 4,   // The inode has an access ACL that the mode bits cannot express.
  kHasQuota = 8,       // The directory may have a quota record.
  kHasLinks = 16,      // The file may have link records.
  kImmutable = 32,     // As after `chattr +i`; see meta/model/ops/protection.h.
  kAppendOnly = 64,    // As after `chattr +a`.
  kRetired = 128,  // The inode would have been purged, but tombstones retain it; see meta/model/ops/trash.h.
  // An import has removed the file's name. It acts like kImmutable, so that a late writer gets an error.
  kSuperseded = 256,
};
// The flags that chattr(1) sets. The operations maintain all others.
inline constexpr uint32_t kProtectionFlags = kImmutable | kAppendOnly;

std::string EncodeInode(const Inode& inode);
Result<Inode> DecodeInode(InodeId id, std::string_view value);

struct Dentry {
  InodeId inode;
  uint32_t type = 0;  // mode >> 12, as in d_type.
};
std::string EncodeDentry(const Dentry& dentry);
Result<Dentry> DecodeDentry(std::string_view value);

// The ids of loans (meta/model/ops/loans.h) have the highest bit set, and those of objects do not.
inline constexpr uint64_t kLoanBit = uint64_t{1} << 63;
inline bool IsLoan(ObjectId id) {
  return (id.value & kLoanBit) != 0;
}

// An extent: the bytes [offset, offset + len) of a file, all within one chunk. The data is in an object
// (object_id is set), inline (inline_data has `len` bytes), in a foreign object, or zeros (none of those).
struct ChunkRecord {
  uint64_t sequence = 0;  // The commit order, from the key. Where records overlap, the highest wins.
  uint64_t offset = 0;
  uint64_t len = 0;
  ObjectId object_id;
  uint32_t block = 0;
  uint32_t compaction = 0;
  InodeId object_inode;        // The inode id in the object's name.
  uint64_t object_offset = 0;  // The position in the object that corresponds to `offset`.
  uint64_t object_size = 0;
  uint32_t digest = 0;  // As returned by ObjectStore::Put.
  std::string inline_data;
  uint32_t inline_crc = 0;  // CRC32C of inline_data.
  VolumeLocation location;  // Of the whole object, if it is on a volume.
  ObjectId loan;            // Set if the object is borrowed from the partition `lender`.
  PartitionId lender;
  std::string foreign;  // An encoded ForeignObject, to which object_offset and object_size then refer.

  // The id under which the file's partition counts the references to the data.
  ObjectId counted_id() const { return loan ? loan : object_id; }
  uint64_t end() const { return offset + len; }
  bool in_object() const { return static_cast<bool>(object_id); }
  bool is_inline() const { return !inline_data.empty(); }
  bool is_foreign() const { return !foreign.empty(); }
  bool in_any_object() const { return in_object() || is_foreign(); }
  bool is_zeros() const { return !in_any_object() && !is_inline(); }
  bool IsValid() const;  // Whether the fields agree with each other. Every decoder requires that.
};
// `inode` is the file that owns the record. An object_inode equal to it is not stored.
std::string EncodeChunk(InodeId inode, const ChunkRecord& record);
// The position and kind of a ChunkRecord. PeekChunk decodes it without copying inline data, which matters
// because a chunk can have thousands of records.
struct ChunkExtent {
  uint64_t sequence = 0;
  uint64_t offset = 0;
  uint64_t len = 0;
  bool in_object = false;
  bool is_inline = false;
  bool is_foreign = false;
  uint64_t end() const { return offset + len; }
};
// Returns a hash that identifies a list of records and the range of each. It folds XXH3 over (previous value,
// sequence, offset, len, inline_crc), encoded big-endian.
uint64_t FingerprintOf(const std::vector<ChunkRecord>& records);
Result<ChunkExtent> PeekChunk(uint64_t sequence, std::string_view value);
Result<ChunkRecord> DecodeChunk(InodeId inode, uint64_t sequence, std::string_view value);

// The counters of a partition.
struct PartitionRecord {
  uint64_t next_inode = 0;      // The first unallocated inode counter.
  uint64_t next_object_id = 0;  // The first unallocated object id.
  uint64_t inodes = 0;
  uint64_t bytes = 0;         // The sum of Inode::bytes.
  uint64_t sweep_from = 0;    // Objects with this id or higher may have been leaked by a crash. 0: none.
  uint64_t volume_bytes = 0;  // The volume space of the objects that records refer to.
  uint64_t fork_bytes = 0;    // In a fork: the size of its own objects that records refer to.
};
std::string EncodePartition(const PartitionRecord& record);
Result<PartitionRecord> DecodePartition(std::string_view value);

// What a fork lies over. All fields are 0 in other file systems. See meta/model/forks.h.
struct ForkBase {
  FsId fs;
  SnapshotId snapshot;
  FsId family;          // The ancestor that is not a fork, and that owns the data store.
  uint32_t number = 0;  // See common/base/fork_objects.h.
};

struct SuperBlock {
  FsId fs;
  std::string name;
  std::string uuid;  // 16 bytes.
  InodeId root = kRootInode;
  uint64_t chunk_size = 0;
  uint64_t block_size = 0;
  Timestamp created;
  uint64_t hash_seed = 0;
  uint64_t capacity_bytes = 0;    // 0: no limit.
  uint64_t capacity_inodes = 0;   // 0: no limit.
  bool encrypted = false;         // See FsContext::encrypted.
  uint64_t store_generation = 0;  // In a cluster: proves ownership of the data store.
  FsId original_fs;               // After a restore, and in a fork: see object_fs.
  ForkBase base{};

  // The file system id in the names of the objects.
  FsId object_fs() const { return original_fs ? original_fs : fs; }
};
std::string EncodeSuperBlock(const SuperBlock& super);
Result<SuperBlock> DecodeSuperBlock(std::string_view value);

// The name of an object in the data store.
struct ObjectRef {
  ObjectId object_id;
  uint32_t block = 0;
  uint32_t compaction = 0;
  InodeId inode;
  VolumeLocation location;
};
// The record of an object that nothing refers to any more and that is waiting to be deleted. For a loan that
// is waiting to be returned, `block` holds the lender.
std::string EncodeFreeObject(const ObjectRef& object);
Result<ObjectRef> DecodeFreeObject(ObjectId object_id, std::string_view value);

// Limits on the total file length and the number of inodes below a directory.
struct Quota {
  uint64_t bytes = 0;   // 0: no limit.
  uint64_t inodes = 0;  // 0: no limit.
  bool any() const { return bytes > 0 || inodes > 0; }
  friend bool operator==(const Quota&, const Quota&) = default;
};
std::string EncodeQuota(const Quota& quota);
Result<Quota> DecodeQuota(std::string_view value);

// What the deleting client states about a deletion that goes to the trash.
struct Deletion {
  Timestamp time;        // By MetaClient::SharedClock. 0: the deletion bypasses the trash.
  uint64_t process = 0;  // Identifies the deleting process among those of all machines.
  uint32_t uid = 0;      // The user of that process.
  // When the process listed the parent. What it deleted there before belongs to another removal. May be 0.
  Timestamp listed;
  uint32_t entries = 0;    // For a directory: the removal has deleted at least this many of its entries.
  bool temporary = false;  // The process has created the entry, and has not listed it since.
};

// A deleted name in the trash.
struct Tombstone {
  InodeId inode;  // From the key, like deletion.time.
  Deletion deletion;
  InodeId parent;
  std::string name;
  Timestamp parent_mtime;  // Before the deletion.
  Quota quota;             // That of a deleted directory.
};
std::string EncodeTombstone(const Tombstone& tombstone);
Result<Tombstone> DecodeTombstone(InodeId inode, Timestamp time, std::string_view value);

// The reference count of an object. An object without such a record has one reference.
struct ObjectRefs {
  uint64_t count = 0;
  uint64_t live = 0;  // For a pack, the number of bytes that are still referenced. 0 for any other object.
  friend bool operator==(const ObjectRefs&, const ObjectRefs&) = default;
};
std::string EncodeRefs(const ObjectRefs& refs);
Result<ObjectRefs> DecodeRefs(std::string_view value);

// A pack: an object that holds data of several files. `users` lists the chunks that were packed into it.
struct SharedObject {
  struct User {
    InodeId inode;
    uint32_t chunk_index = 0;
    friend auto operator<=>(const User&, const User&) = default;
  };
  ObjectId object_id;  // From the key.
  uint64_t size = 0;
  std::vector<User> users;
};
std::string EncodeShared(const SharedObject& object);
Result<SharedObject> DecodeShared(ObjectId object_id, std::string_view value);

}  // namespace curvefs::meta
