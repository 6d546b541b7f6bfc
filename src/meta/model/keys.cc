#include "meta/model/keys.h"

#include <xxhash.h>

#include "common/base/bytes.h"
#include "common/base/limits.h"

namespace curvefs::meta {

std::string KindPrefix(FsId fs, PartitionId partition, KeyKind kind) {
  std::string k;
  k.reserve(48);
  PutBe(&k, fs.value, 4);
  PutBe(&k, partition.value, 3);
  k.push_back(static_cast<char>(kind));
  return k;
}

std::string InodePrefix(FsId fs, KeyKind kind, InodeId inode) {
  std::string k = KindPrefix(fs, PartitionOf(inode), kind);
  PutBe(&k, inode.value & kInodeCounterMask, 5);
  return k;
}

std::string XattrKey(FsId fs, InodeId inode, std::string_view name) {
  std::string k = InodePrefix(fs, KeyKind::kXattr, inode);
  k.append(name);
  return k;
}

std::string DentryHashPrefix(FsId fs, InodeId parent, uint64_t name_hash) {
  std::string k = InodePrefix(fs, KeyKind::kDentry, parent);
  PutBe(&k, name_hash, kNameHashBytes);
  return k;
}

std::string DentryKey(FsId fs, InodeId parent, uint64_t name_hash, std::string_view name) {
  std::string k = DentryHashPrefix(fs, parent, name_hash);
  k.append(name);
  return k;
}

std::string ChunkPrefix(FsId fs, InodeId inode, uint32_t chunk_index) {
  std::string k = InodePrefix(fs, KeyKind::kChunk, inode);
  PutBe(&k, chunk_index, 4);
  return k;
}

std::string ChunkKey(FsId fs, InodeId inode, uint32_t chunk_index, uint64_t sequence) {
  std::string k = ChunkPrefix(fs, inode, chunk_index);
  PutBe(&k, sequence, 8);
  return k;
}

std::string FreeKey(FsId fs, PartitionId partition, ObjectId object_id) {
  std::string k = KindPrefix(fs, partition, KeyKind::kFree);
  PutBe(&k, object_id.value, 8);
  return k;
}

std::string RefsKey(FsId fs, PartitionId partition, ObjectId object_id) {
  std::string k = KindPrefix(fs, partition, KeyKind::kRefs);
  PutBe(&k, object_id.value, 8);
  return k;
}

std::string LinkKey(FsId fs, InodeId inode, InodeId parent, std::string_view name) {
  std::string k = InodePrefix(fs, KeyKind::kLink, inode);
  PutBe(&k, parent.value, 8);
  k.append(name);
  return k;
}

std::string TombstoneKey(FsId fs, InodeId inode, Timestamp time) {
  std::string k = KindPrefix(fs, PartitionOf(inode), KeyKind::kTombstone);
  PutBe(&k, static_cast<uint64_t>(time.ns), 8);
  PutBe(&k, inode.value & kInodeCounterMask, 5);
  return k;
}

std::string SharedKey(FsId fs, PartitionId partition, ObjectId object_id) {
  std::string k = KindPrefix(fs, partition, KeyKind::kShared);
  PutBe(&k, object_id.value, 8);
  return k;
}

std::string LoanKey(FsId fs, PartitionId lender, ObjectId loan) {
  std::string k = KindPrefix(fs, lender, KeyKind::kLoan);
  PutBe(&k, loan.value, 8);
  return k;
}

std::string SpaceKey(FsId fs, PartitionId partition, uint64_t owner, uint64_t group) {
  std::string k = KindPrefix(fs, partition, KeyKind::kSpace);
  PutBe(&k, owner, 8);
  PutBe(&k, group, 4);
  return k;
}

std::string PartitionKey(FsId fs, PartitionId partition) {
  return KindPrefix(fs, partition, KeyKind::kPartition);
}
std::string SuperBlockKey(FsId fs) {
  return KindPrefix(fs, PartitionId(0), KeyKind::kSuperBlock);
}

std::string SessionKey(uint64_t session) {
  std::string k = KindPrefix(FsId(0), PartitionId(0), KeyKind::kSession);
  PutBe(&k, session, 8);
  return k;
}
std::string ReplyCachePrefix(uint64_t session) {
  std::string k = KindPrefix(FsId(0), PartitionId(0), KeyKind::kReplyCache);
  PutBe(&k, session, 8);
  return k;
}
std::string ReplyCacheKey(uint64_t session, uint64_t sequence) {
  std::string k = ReplyCachePrefix(session);
  PutBe(&k, sequence, 8);
  return k;
}

std::string TenantKey(FsId fs) {
  std::string k = KindPrefix(FsId(0), PartitionId(0), KeyKind::kTenant);
  PutBe(&k, fs.value, 4);
  return k;
}

std::string GrantPrefix(FsId fs) {
  std::string k = KindPrefix(FsId(0), PartitionId(0), KeyKind::kGrant);
  PutBe(&k, fs.value, 4);
  return k;
}
std::string GrantKey(FsId fs, ObjectId last) {
  std::string k = GrantPrefix(fs);
  PutBe(&k, last.value, 8);
  return k;
}

std::string LockKey(std::string_view key) {
  std::string k(key.substr(0, kKeyHeader - 1));
  k.push_back(static_cast<char>(KeyKind::kLock));
  k.append(key.substr(kKeyHeader - 1));
  return k;
}

namespace {
std::string TransactionKey(FsId fs, PartitionId partition, KeyKind kind, const TransactionId& id) {
  std::string k = KindPrefix(fs, partition, kind);
  PutBe(&k, id.high, 8);
  PutBe(&k, id.low, 8);
  return k;
}
}  // namespace

std::string IntentKey(FsId fs, PartitionId partition, const TransactionId& id) {
  return TransactionKey(fs, partition, KeyKind::kIntent, id);
}
std::string DecisionKey(FsId fs, PartitionId coordinator, const TransactionId& id) {
  return TransactionKey(fs, coordinator, KeyKind::kDecision, id);
}

std::string MarkerKey(FsId fs, PartitionId partition, SnapshotId id) {
  std::string k = KindPrefix(fs, partition, KeyKind::kMarker);
  PutBe(&k, id.value, 4);
  return k;
}

std::string PinKey(FsId fs, PartitionId partition, ObjectId id) {
  std::string k = KindPrefix(fs, partition, KeyKind::kPin);
  PutBe(&k, id.value, 8);
  return k;
}

std::string RetainedKey(FsId fs, PartitionId partition, ObjectId id) {
  std::string k = KindPrefix(fs, partition, KeyKind::kRetained);
  PutBe(&k, id.value, 8);
  return k;
}

std::string VersionPrefix(std::string_view key) {
  return std::string(key).insert(kKeyHeader - 1, 1, static_cast<char>(KeyKind::kVersion));
}

std::string VersionKey(std::string_view key, SnapshotId id) {
  std::string k = VersionPrefix(key);
  PutBe(&k, id.value, 5);
  return k;
}

PartitionId PartitionOfKey(std::string_view key) {
  return PartitionId(static_cast<uint32_t>(GetBe(key.data() + 4, 3)));
}

std::string SessionPrefix(KeyKind kind, uint64_t session) {
  std::string k = KindPrefix(FsId(0), PartitionId(0), kind);
  PutBe(&k, session, 8);
  return k;
}

std::string DelegationKey(uint64_t session, FsId fs, InodeId inode) {
  std::string k = SessionPrefix(KeyKind::kDelegation, session);
  PutBe(&k, fs.value, 4);
  PutBe(&k, inode.value, 8);
  return k;
}

std::string AccountKey(uint64_t session, FsId fs, PartitionId partition) {
  std::string k = SessionPrefix(KeyKind::kAccount, session);
  PutBe(&k, fs.value, 4);
  PutBe(&k, partition.value, 4);
  return k;
}

bool ParseKey(std::string_view key, ParsedKey* out) {
  *out = {};
  ByteReader r(key);
  out->fs = FsId(static_cast<uint32_t>(r.Be(4)));
  out->partition = PartitionId(static_cast<uint32_t>(r.Be(3)));
  std::string_view kind = r.Bytes(1);
  if (!r.ok()) return false;
  out->kind = static_cast<KeyKind>(kind[0]);
  switch (out->kind) {
    case KeyKind::kTombstone:
      out->time.ns = static_cast<int64_t>(r.Be(8));
      [[fallthrough]];
    case KeyKind::kInode:
    case KeyKind::kOrphan:
    case KeyKind::kDentry:
    case KeyKind::kChunk:
    case KeyKind::kXattr:
    case KeyKind::kLink:
    case KeyKind::kQuota:
      out->inode = MakeInodeId(out->partition, r.Be(5));
      break;
    case KeyKind::kFree:
    case KeyKind::kRefs:
    case KeyKind::kShared:
    case KeyKind::kLoan:
    case KeyKind::kPin:
    case KeyKind::kRetained:
      out->object_id = ObjectId(r.Be(8));
      break;
    case KeyKind::kSession:
    case KeyKind::kReplyCache:
      out->session = r.Be(8);
      if (out->kind == KeyKind::kReplyCache) out->sequence = r.Be(8);
      break;
    case KeyKind::kGrant:
      r.Be(4);  // The file system that the ids belong to.
      out->object_id = ObjectId(r.Be(8));
      break;
    case KeyKind::kDelegation:
    case KeyKind::kAccount:
      out->session = r.Be(8);
      out->delegated_fs = FsId(static_cast<uint32_t>(r.Be(4)));
      if (out->kind == KeyKind::kDelegation) out->inode = InodeId(r.Be(8));
      if (out->kind == KeyKind::kAccount) out->partition = PartitionId(static_cast<uint32_t>(r.Be(4)));
      break;
    case KeyKind::kTenant:
      out->delegated_fs = FsId(static_cast<uint32_t>(r.Be(4)));
      break;
    case KeyKind::kSpace:
      out->space_owner = r.Be(8);
      out->space_group = r.Be(4);
      break;
    case KeyKind::kMarker:
      out->snapshot = SnapshotId(static_cast<uint32_t>(r.Be(4)));
      break;
    case KeyKind::kCatalog:
    case KeyKind::kVolume:
    case KeyKind::kPartition:
    case KeyKind::kSuperBlock:
    case KeyKind::kMutex:
      break;
    case KeyKind::kIntent:
    case KeyKind::kDecision:
      out->transaction.high = r.Be(8);
      out->transaction.low = r.Be(8);
      break;
    case KeyKind::kLock:
    case KeyKind::kVersion:
      out->name = r.Bytes(r.remaining());
      return !out->name.empty();
    default:
      return false;
  }
  if (out->kind == KeyKind::kDentry) out->name_hash = r.Be(kNameHashBytes);
  if (out->kind == KeyKind::kLink) out->parent = InodeId(r.Be(8));
  if (out->kind == KeyKind::kDentry || out->kind == KeyKind::kXattr || out->kind == KeyKind::kLink) {
    static_assert(kMaxXattrName == kMaxName);
    out->name = r.Bytes(r.remaining());
    return r.ok() && !out->name.empty() && out->name.size() <= kMaxName;
  }
  if (out->kind == KeyKind::kChunk) {
    out->chunk_index = static_cast<uint32_t>(r.Be(4));
    out->sequence = r.Be(8);
  }
  return r.ok() && r.remaining() == 0;
}

uint64_t NameHash(uint64_t seed, std::string_view name) {
  return XXH3_64bits_withSeed(name.data(), name.size(), seed) & kNameHashMask;
}

}  // namespace curvefs::meta
