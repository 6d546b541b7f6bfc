// The keys of the metadata in the key-value store (docs/reference/formats.md).
//
// Every key starts with the file system id (4 bytes), the partition id (3) and the kind (1). All numbers are
// big-endian, so related records are adjacent: a directory's entries, a file's chunk records, an inode's
// extended attributes. The rest of the key depends on the kind; sizes are in bytes.
//
//   'I' inode        inode counter (5)
//   'D' dentry       parent's inode counter (5), name hash (7), name
//   'C' chunk        inode counter (5), chunk index (4), sequence (8)
//   'X' xattr        inode counter (5), name
//   'O' orphan       inode counter (5)       The inode has no name. It is purged once it is closed.
//   'J' tombstone    time (8), inode counter (5)                          A deleted name in the trash.
//   'F' freed        object id (8)           The object is waiting to be deleted.
//   'R' refs         object id (8)           The object's reference count.
//   'U' pack         object id (8)           The files that were packed into the object.
//   'H' loan         loan id (8)             An extent that another partition uses. See ops/loans.h.
//   'L' link         inode counter (5), parent's inode id (8), name       An additional hard link.
//   'Q' quota        inode counter (5)
//   'B' space        owner (8), group (4)    The owner's blocks in one group of the volume.
//   'N' volume                               The volume's totals. Only in partition 0.
//   'i' source       source id (8)           A bucket that was imported. Only in partition 0.
//   'P' partition                            The partition's counters.
//   'S' super block                          Only in partition 0.
//
// Cross-partition transactions (meta/model/transaction.h) add:
//
//   'K' lock         the locked key, starting at its kind
//   'T' intent       transaction id (16)
//   'V' decision     transaction id (16)     In the coordinator's partition.
//   'M' mutex                                Only in partition 0. It is locked but never stored.
//
// Snapshots (meta/model/snapshots.h) add:
//
//   'c' catalog                              The list of snapshots. Only in partition 0.
//   'e' catalog      inode counter (5)       The snapshots of a directory.
//   's' marker       snapshot id (4)
//   'v' version      the record's key starting at its kind, a zero byte, snapshot id (4)
//   'p' pin          object id (8)           The number of versions that refer to the object.
//   'd' retained     object id (8)           Like 'F', but the object is pinned.
//   'h' hold         snapshot id (4), file system id (4)                  See meta/model/forks.h.
//
// Records of the copyset itself use file system 0 and partition 0:
//
//   'E' session      session id (8)          Session 0 holds the last allocated id.
//   'Y' reply cache  session id (8), sequence (8)
//   'G' grant        file system id (4), last object id (8)               See meta/model/object_grants.h.
//   'W' delegation   session id (8), file system id (4), inode id (8)     See meta/model/delegation.h.
//   'A' account      session id (8), file system id (4), partition id (4)
//   'Z' tenant       file system id (4)      See meta/model/tenants.h.
//
// An inode id consists of the partition id and a 40-bit inode counter. A dentry is stored in the partition of
// its parent, and all other records of an inode in the inode's own partition.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/clock.h"
#include "common/base/ids.h"

namespace curvefs::meta {

enum class KeyKind : char {
  kInode = 'I',
  kDentry = 'D',
  kChunk = 'C',
  kXattr = 'X',
  kOrphan = 'O',
  kTombstone = 'J',
  kFree = 'F',
  kRefs = 'R',
  kLink = 'L',
  kQuota = 'Q',
  kShared = 'U',
  kLoan = 'H',
  kSpace = 'B',
  kVolume = 'N',
  kPartition = 'P',
  kSuperBlock = 'S',
  kSession = 'E',
  kReplyCache = 'Y',
  kGrant = 'G',
  kDelegation = 'W',
  kAccount = 'A',
  kTenant = 'Z',
  kLock = 'K',
  kIntent = 'T',
  kDecision = 'V',
  kMutex = 'M',
  kCatalog = 'c',
  kDirectoryCatalog = 'e',
  kMarker = 's',
  kVersion = 'v',
  kPin = 'p',
  kRetained = 'd',
  kHold = 'h',
  kSource = 'i',
};

// Identifies a cross-partition transaction. It is chosen at random.
struct TransactionId {
  uint64_t high = 0, low = 0;
  friend auto operator<=>(const TransactionId&, const TransactionId&) = default;
};

inline constexpr size_t kKeyHeader = 8;                 // File system, partition and kind.
inline constexpr size_t kInodePrefix = kKeyHeader + 5;  // The header and the inode counter.
inline constexpr int kNameHashBytes = 7;
inline constexpr uint64_t kNameHashMask = (uint64_t{1} << (8 * kNameHashBytes)) - 1;

std::string KindPrefix(FsId fs, PartitionId partition, KeyKind kind);
inline std::string PartitionPrefix(FsId fs, PartitionId partition) {
  return KindPrefix(fs, partition, {}).substr(0, kKeyHeader - 1);
}
std::string InodePrefix(FsId fs, KeyKind kind, InodeId inode);

inline std::string InodeKey(FsId fs, InodeId inode) {
  return InodePrefix(fs, KeyKind::kInode, inode);
}
inline std::string OrphanKey(FsId fs, InodeId inode) {
  return InodePrefix(fs, KeyKind::kOrphan, inode);
}
std::string TombstoneKey(FsId fs, InodeId inode, Timestamp time);
std::string XattrKey(FsId fs, InodeId inode, std::string_view name);
std::string DentryKey(FsId fs, InodeId parent, uint64_t name_hash, std::string_view name);
// The lower bound of the keys of those entries of `parent` whose hash is at least `name_hash`.
std::string DentryHashPrefix(FsId fs, InodeId parent, uint64_t name_hash);
std::string ChunkPrefix(FsId fs, InodeId inode, uint32_t chunk_index);
std::string ChunkKey(FsId fs, InodeId inode, uint32_t chunk_index, uint64_t sequence);
std::string FreeKey(FsId fs, PartitionId partition, ObjectId object_id);
std::string RefsKey(FsId fs, PartitionId partition, ObjectId object_id);
std::string LinkKey(FsId fs, InodeId inode, InodeId parent, std::string_view name);
inline std::string QuotaKey(FsId fs, InodeId dir) {
  return InodePrefix(fs, KeyKind::kQuota, dir);
}
std::string SharedKey(FsId fs, PartitionId partition, ObjectId object_id);
std::string LoanKey(FsId fs, PartitionId lender, ObjectId loan);
std::string SpaceKey(FsId fs, PartitionId partition, uint64_t owner, uint64_t group);
inline std::string VolumeKey(FsId fs) {
  return KindPrefix(fs, PartitionId(0), KeyKind::kVolume);
}
std::string PartitionKey(FsId fs, PartitionId partition);
std::string SuperBlockKey(FsId fs);
std::string SourceKey(FsId fs, uint64_t source);
std::string SessionKey(uint64_t session);
std::string ReplyCacheKey(uint64_t session, uint64_t sequence);
std::string TenantKey(FsId fs);
std::string GrantPrefix(FsId fs);
std::string GrantKey(FsId fs, ObjectId last);
// The common prefix of a session's records of one kind: kReplyCache, kDelegation or kAccount.
std::string SessionPrefix(KeyKind kind, uint64_t session);
std::string DelegationKey(uint64_t session, FsId fs, InodeId inode);
std::string AccountKey(uint64_t session, FsId fs, PartitionId partition);

// Returns the key of the lock on `key`, which may also be a prefix. Requires key.size() >= kKeyHeader.
std::string LockKey(std::string_view key);
std::string IntentKey(FsId fs, PartitionId partition, const TransactionId& id);
std::string DecisionKey(FsId fs, PartitionId coordinator, const TransactionId& id);
// The key that a transaction locks while it moves a directory to another parent.
inline std::string DirectoryRenameKey(FsId fs) {
  return KindPrefix(fs, PartitionId(0), KeyKind::kMutex);
}

inline std::string CatalogKey(FsId fs) {
  return KindPrefix(fs, PartitionId(0), KeyKind::kCatalog);
}
inline std::string DirectoryCatalogKey(FsId fs, InodeId dir) {
  return InodePrefix(fs, KeyKind::kDirectoryCatalog, dir);
}
std::string MarkerKey(FsId fs, PartitionId partition, SnapshotId id);
std::string HoldPrefix(FsId fs, PartitionId partition, SnapshotId id);
std::string HoldKey(FsId fs, PartitionId partition, SnapshotId id, FsId fork);
std::string PinKey(FsId fs, PartitionId partition, ObjectId object_id);
std::string RetainedKey(FsId fs, PartitionId partition, ObjectId object_id);
// Versions sort like their keys, because names contain no zero bytes. Both require key.size() >= kKeyHeader.
std::string VersionPrefix(std::string_view key);
std::string VersionKey(std::string_view key, SnapshotId id);

// These require a key with at least the file system and the partition.
FsId FsOfKey(std::string_view key);
PartitionId PartitionOfKey(std::string_view key);

// The fields of a key. The comments list the kinds that have each field; for the others it is zero.
struct ParsedKey {
  FsId fs;
  PartitionId partition;
  KeyKind kind{};
  InodeId inode;              // I D C X O J L Q W e. For a dentry, the parent.
  uint64_t name_hash = 0;     // D
  std::string_view name;      // D X L. For K, the locked key from its kind on. Points into the key.
  InodeId parent;             // L
  Timestamp time;             // J
  uint32_t chunk_index = 0;   // C
  uint64_t sequence = 0;      // C Y
  ObjectId object_id;         // F R U G H p d
  SnapshotId snapshot;        // s h
  uint64_t session = 0;       // E Y W A
  FsId delegated_fs;          // W A Z h. For A, `partition` is the account's.
  TransactionId transaction;  // T V
  uint64_t source = 0;        // i
  uint64_t space_owner = 0;   // B
  uint64_t space_group = 0;   // B
};
bool ParseKey(std::string_view key, ParsedKey* out);  // Returns false if the key is malformed.

// Returns the low 56 bits of the seeded XXH3-64 of `name`. Directories are listed in this order.
uint64_t NameHash(uint64_t seed, std::string_view name);

}  // namespace curvefs::meta
