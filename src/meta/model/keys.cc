#include "meta/model/keys.h"

#include <xxhash.h>

#include "common/base/bytes.h"
#include "common/base/limits.h"

namespace curvefs::meta {
namespace {

// These append one part to a key. A number takes `bytes` bytes.
std::string WithNumber(std::string&& key, uint64_t number, int bytes) {
  PutBe(&key, number, bytes);
  return std::move(key);
}
std::string WithName(std::string&& key, std::string_view name) {
  return std::move(key.append(name));
}

}  // namespace

std::string KindPrefix(FsId fs, PartitionId partition, KeyKind kind) {
  std::string k;
  k.reserve(48);
  PutBe(&k, fs.value, 4);
  PutBe(&k, partition.value, 3);
  k.push_back(static_cast<char>(kind));
  return k;
}

std::string InodePrefix(FsId fs, KeyKind kind, InodeId inode) {
  return WithNumber(KindPrefix(fs, PartitionOf(inode), kind), inode.value & kInodeCounterMask, 5);
}

std::string XattrKey(FsId fs, InodeId inode, std::string_view name) {
  return WithName(InodePrefix(fs, KeyKind::kXattr, inode), name);
}

std::string DentryHashPrefix(FsId fs, InodeId parent, uint64_t name_hash) {
  return WithNumber(InodePrefix(fs, KeyKind::kDentry, parent), name_hash, kNameHashBytes);
}

std::string DentryKey(FsId fs, InodeId parent, uint64_t name_hash, std::string_view name) {
  return WithName(DentryHashPrefix(fs, parent, name_hash), name);
}

std::string ChunkPrefix(FsId fs, InodeId inode, uint32_t chunk_index) {
  return WithNumber(InodePrefix(fs, KeyKind::kChunk, inode), chunk_index, 4);
}

std::string ChunkKey(FsId fs, InodeId inode, uint32_t chunk_index, uint64_t sequence) {
  return WithNumber(ChunkPrefix(fs, inode, chunk_index), sequence, 8);
}

std::string FreeKey(FsId fs, PartitionId partition, ObjectId object_id) {
  return WithNumber(KindPrefix(fs, partition, KeyKind::kFree), object_id.value, 8);
}

std::string RefsKey(FsId fs, PartitionId partition, ObjectId object_id) {
  return WithNumber(KindPrefix(fs, partition, KeyKind::kRefs), object_id.value, 8);
}

std::string LinkKey(FsId fs, InodeId inode, InodeId parent, std::string_view name) {
  return WithName(WithNumber(InodePrefix(fs, KeyKind::kLink, inode), parent.value, 8), name);
}

std::string TombstoneKey(FsId fs, InodeId inode, Timestamp time) {
  return WithNumber(
      WithNumber(KindPrefix(fs, PartitionOf(inode), KeyKind::kTombstone), static_cast<uint64_t>(time.ns), 8),
      inode.value & kInodeCounterMask, 5);
}

std::string SharedKey(FsId fs, PartitionId partition, ObjectId object_id) {
  return WithNumber(KindPrefix(fs, partition, KeyKind::kShared), object_id.value, 8);
}

std::string LoanKey(FsId fs, PartitionId lender, ObjectId loan) {
  return WithNumber(KindPrefix(fs, lender, KeyKind::kLoan), loan.value, 8);
}

std::string SpaceKey(FsId fs, PartitionId partition, uint64_t owner, uint64_t group) {
  return WithNumber(WithNumber(KindPrefix(fs, partition, KeyKind::kSpace), owner, 8), group, 4);
}

std::string PartitionKey(FsId fs, PartitionId partition) {
  return KindPrefix(fs, partition, KeyKind::kPartition);
}
std::string SuperBlockKey(FsId fs) {
  return KindPrefix(fs, PartitionId(0), KeyKind::kSuperBlock);
}

std::string SessionKey(uint64_t session) {
  return WithNumber(KindPrefix(FsId(0), PartitionId(0), KeyKind::kSession), session, 8);
}
std::string ReplyCacheKey(uint64_t session, uint64_t sequence) {
  return WithNumber(SessionPrefix(KeyKind::kReplyCache, session), sequence, 8);
}

std::string TenantKey(FsId fs) {
  return WithNumber(KindPrefix(FsId(0), PartitionId(0), KeyKind::kTenant), fs.value, 4);
}

std::string GrantPrefix(FsId fs) {
  return WithNumber(KindPrefix(FsId(0), PartitionId(0), KeyKind::kGrant), fs.value, 4);
}
std::string GrantKey(FsId fs, ObjectId last) {
  return WithNumber(GrantPrefix(fs), last.value, 8);
}

std::string LockKey(std::string_view key) {
  std::string k(key.substr(0, kKeyHeader - 1));
  k.push_back(static_cast<char>(KeyKind::kLock));
  k.append(key.substr(kKeyHeader - 1));
  return k;
}

namespace {
std::string TransactionKey(FsId fs, PartitionId partition, KeyKind kind, const TransactionId& id) {
  return WithNumber(WithNumber(KindPrefix(fs, partition, kind), id.high, 8), id.low, 8);
}
}  // namespace

std::string IntentKey(FsId fs, PartitionId partition, const TransactionId& id) {
  return TransactionKey(fs, partition, KeyKind::kIntent, id);
}
std::string DecisionKey(FsId fs, PartitionId coordinator, const TransactionId& id) {
  return TransactionKey(fs, coordinator, KeyKind::kDecision, id);
}

std::string MarkerKey(FsId fs, PartitionId partition, SnapshotId id) {
  return WithNumber(KindPrefix(fs, partition, KeyKind::kMarker), id.value, 4);
}

std::string HoldPrefix(FsId fs, PartitionId partition, SnapshotId id) {
  return WithNumber(KindPrefix(fs, partition, KeyKind::kHold), id.value, 4);
}
std::string HoldKey(FsId fs, PartitionId partition, SnapshotId id, FsId fork) {
  return WithNumber(HoldPrefix(fs, partition, id), fork.value, 4);
}

std::string PinKey(FsId fs, PartitionId partition, ObjectId id) {
  return WithNumber(KindPrefix(fs, partition, KeyKind::kPin), id.value, 8);
}

std::string RetainedKey(FsId fs, PartitionId partition, ObjectId id) {
  return WithNumber(KindPrefix(fs, partition, KeyKind::kRetained), id.value, 8);
}

std::string VersionPrefix(std::string_view key) {
  return std::string(key).insert(kKeyHeader - 1, 1, static_cast<char>(KeyKind::kVersion));
}

std::string VersionKey(std::string_view key, SnapshotId id) {
  return WithNumber(VersionPrefix(key), id.value, 5);
}

std::string SourceKey(FsId fs, uint64_t source) {
  return WithNumber(KindPrefix(fs, PartitionId(0), KeyKind::kSource), source, 8);
}

FsId FsOfKey(std::string_view key) {
  return FsId(static_cast<uint32_t>(GetBe(key.data(), 4)));
}

PartitionId PartitionOfKey(std::string_view key) {
  return PartitionId(static_cast<uint32_t>(GetBe(key.data() + 4, 3)));
}

std::string SessionPrefix(KeyKind kind, uint64_t session) {
  return WithNumber(KindPrefix(FsId(0), PartitionId(0), kind), session, 8);
}

std::string DelegationKey(uint64_t session, FsId fs, InodeId inode) {
  return WithNumber(WithNumber(SessionPrefix(KeyKind::kDelegation, session), fs.value, 4), inode.value, 8);
}

std::string AccountKey(uint64_t session, FsId fs, PartitionId partition) {
  return WithNumber(WithNumber(SessionPrefix(KeyKind::kAccount, session), fs.value, 4), partition.value, 4);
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
    case KeyKind::kDirectoryCatalog:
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
    case KeyKind::kSource:
      out->source = r.Be(8);
      break;
    case KeyKind::kMarker:
    case KeyKind::kHold:
      out->snapshot = SnapshotId(static_cast<uint32_t>(r.Be(4)));
      if (out->kind == KeyKind::kHold) out->delegated_fs = FsId(static_cast<uint32_t>(r.Be(4)));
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
