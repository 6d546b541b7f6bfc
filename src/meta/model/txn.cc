#include "meta/model/txn.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/fork_objects.h"
#include "meta/model/extents.h"
#include "meta/model/owner_subject.h"

namespace curvefs::meta {

Result<Inode> Reader::GetInode(InodeId id) const {
  // No inode has the id 0. A read would return kWrongPartition in a copyset that lacks partition 0.
  if (!id) return Fail(Code::kNotFound);
  std::string value;
  RETURN_IF_ERROR(view_.Get(InodeKey(fs_.fs, id), &value));
  return DecodeInode(id, value);
}

Result<Inode> Reader::GetDirectory(InodeId id) const {
  ASSIGN_OR_RETURN(Inode inode, GetInode(id));
  if (!inode.is_dir()) return Fail(Code::kNotDirectory);
  return inode;
}

Result<Dentry> Reader::GetDentry(InodeId parent, std::string_view name) const {
  std::string value;
  RETURN_IF_ERROR(view_.Get(DentryKey(fs_.fs, parent, NameHash(fs_.hash_seed, name), name), &value));
  return DecodeDentry(value);
}

Result<PartitionRecord> Reader::GetPartition(PartitionId partition) const {
  ASSIGN_OR_RETURN(const auto value, view_.FindValue(PartitionKey(fs_.fs, partition)));
  return value ? DecodePartition(*value) : PartitionRecord{};
}

Result<SuperBlock> Reader::GetSuperBlock() const {
  std::string value;
  RETURN_IF_ERROR(view_.Get(SuperBlockKey(fs_.fs), &value));
  return DecodeSuperBlock(value);
}

Result<bool> Reader::IsOrphan(InodeId id) const {
  ASSIGN_OR_RETURN(const auto value, view_.FindValue(OrphanKey(fs_.fs, id)));
  return value.has_value();
}

Result<bool> Reader::HasEntries(InodeId dir) const {
  ASSIGN_OR_RETURN(const std::string first, view_.FirstKey(InodePrefix(fs_.fs, KeyKind::kDentry, dir)));
  return !first.empty();
}

Status Reader::ScanChunks(InodeId inode, std::string_view begin, std::string_view end, uint64_t from,
                          uint64_t to, const std::function<bool(ChunkRecord&&)>& visit) const {
  Status failure;
  RETURN_IF_ERROR(view_.Scan(begin, end, [&](std::string_view key, std::string_view value) {
    const uint64_t sequence = GetBe(key.data() + key.size() - 8, 8);
    auto extent = PeekChunk(sequence, value);
    if (extent && (extent->offset >= to || extent->end() <= from)) return true;
    auto record = DecodeChunk(inode, sequence, value);
    if (!record) {
      failure = record.error();
      return false;
    }
    return visit(*std::move(record));
  }));
  return failure;
}

Result<std::vector<ChunkRecord>> Reader::ChunkRecords(InodeId inode, uint32_t chunk_index) const {
  std::vector<ChunkRecord> records;
  const std::string begin = ChunkPrefix(fs_.fs, inode, chunk_index);
  RETURN_IF_ERROR(ScanChunks(inode, begin, kv::PrefixEnd(begin), 0, kMaxFileSize, [&](ChunkRecord&& record) {
    records.push_back(std::move(record));
    return true;
  }));
  return records;
}

Txn::Txn(const kv::View& base, const FsContext& fs, Timestamp now)
    : Reader(overlay_, fs), overlay_(base), now_(now) {}

UsageShare ShareIn(InodeId dir, const Inode& inode) {
  return {dir,
          inode.is_dir(),
          inode.is_file() ? inode.length : 0,
          UserSubject(inode.uid),
          GroupSubject(inode.gid),
          inode.snapshot_bytes};
}

UsageShare ShareOf(const Inode& inode) {
  if (inode.nlink > 0 && inode.id != kRootInode)
    return ShareIn(inode.anchor > kRootInode ? inode.anchor : inode.parent, inode);
  return {.bytes = inode.is_file() ? inode.length : 0};
}

UsageChange& Txn::TrackUsageOf(InodeId id, const UsageShare& before) const {
  constexpr size_t kLinearSearchLimit = 16;  // Below this size, a linear search beats the index.
  if (shares_.size() < kLinearSearchLimit) {
    if (auto c = std::ranges::find(shares_, id, &UsageChange::inode); c != shares_.end()) return *c;
    shares_.reserve(4);
  } else {
    for (size_t i = share_of_.size(); i < shares_.size(); ++i) share_of_[shares_[i].inode] = i;
    if (auto it = share_of_.find(id); it != share_of_.end()) return shares_[it->second];
  }
  shares_.push_back({id, before, before});
  return shares_.back();
}

std::vector<UsageChange> Txn::usage_changes() const {
  std::vector<UsageChange> changes;
  for (const UsageChange& c : shares_) {
    if (c.before != c.after) changes.push_back(c);
  }
  return changes;
}

std::vector<UsageChange> Txn::changes_to_check() const {
  std::vector<UsageChange> changes = usage_changes();
  if (required_) changes.push_back(*required_);
  return changes;
}

Result<Inode> Txn::GetInode(InodeId id) const {
  auto inode = Reader::GetInode(id);
  if (inode && fs().track_usage) TrackUsageOf(id, ShareOf(*inode));
  return inode;
}

Result<Inode> Txn::GetDirectory(InodeId id) const {
  ASSIGN_OR_RETURN(Inode inode, GetInode(id));
  if (!inode.is_dir()) return Fail(Code::kNotDirectory);
  return inode;
}

namespace {

// Follows only the ancestors in one partition. UsageTracker::Check knows the others.
bool IsKnownToBeBelowRoot(const Reader& reader, InodeId dir, PartitionId partition) {
  for (int depth = 0; dir != reader.fs().root; ++depth) {
    if (!dir || dir == kRootInode || PartitionOf(dir) != partition || depth == kMaxAncestorWalk) return false;
    dir = reader.Reader::GetInode(dir).value_or(Inode()).parent;
  }
  return true;
}

}  // namespace

void Txn::PutInode(const Inode& inode) {
  // In the fork of a directory, no quota may cover the primary parent of an inherited hard link. Once such a
  // file grows, it is charged to the root.
  if (inode.anchor == kRootInode && inode.nlink > 0 && fs().root != kRootInode &&
      inode.length > Reader::GetInode(inode.id).value_or(Inode()).length &&
      !IsKnownToBeBelowRoot(*this, inode.parent, PartitionOf(inode.id))) {
    Inode charged = inode;
    charged.anchor = fs().root;
    return PutInode(charged);
  }
  // An inode that was not read before is new, so its initial share is empty.
  if (fs().track_usage) TrackUsageOf(inode.id, {}).after = ShareOf(inode);
  Set(InodeKey(fs().fs, inode.id), EncodeInode(inode));
}

void Txn::DeleteInode(const Inode& inode) {
  if (fs().track_usage) TrackUsageOf(inode.id, {}).after = {};
  Del(InodeKey(fs().fs, inode.id));
  auto counters = Counters(PartitionOf(inode.id));
  if (!counters) return;
  if ((*counters)->inodes > 0) --(*counters)->inodes;
}

void Txn::AddDentry(Inode* parent, std::string_view name, Inode* child) {
  Set(DentryKey(fs().fs, parent->id, NameHash(fs().hash_seed, name), name),
      EncodeDentry({child->id, child->mode >> 12}));
  if (child->is_dir() || !child->parent) {
    child->parent = parent->id;
    child->anchor = InodeId();
  } else {
    Set(LinkKey(fs().fs, child->id, parent->id, name), {});
    child->flags |= kHasLinks;
  }
  child->former_parent = InodeId();
  ++parent->length;
  if (child->is_dir()) ++parent->nlink;
  parent->mtime = parent->ctime = now_;
  ++parent->version;
}

Status Txn::RemoveDentry(Inode* parent, std::string_view name, Inode* child) {
  Del(DentryKey(fs().fs, parent->id, NameHash(fs().hash_seed, name), name));
  if ((child->flags & kHasLinks) == 0) {
    child->parent = InodeId();
  } else {
    RETURN_IF_ERROR(RemoveLinkRecord(parent->id, name, child));
  }
  if (!child->parent) child->former_parent = parent->id, child->anchor = InodeId();
  if (parent->length > 0) --parent->length;
  if (child->is_dir() && parent->nlink > 2) --parent->nlink;
  parent->mtime = parent->ctime = now_;
  ++parent->version;
  return {};
}

// A name without a link record is the primary one. If it is removed, another name is promoted.
Status Txn::RemoveLinkRecord(InodeId parent, std::string_view name, Inode* child) {
  const std::string key = LinkKey(fs().fs, child->id, parent, name),
                    prefix = InodePrefix(fs().fs, KeyKind::kLink, child->id);
  ASSIGN_OR_RETURN(const auto link, view().FindValue(key));
  if (link) {
    Del(key);
  } else {
    child->parent = InodeId();
  }
  ASSIGN_OR_RETURN(std::string next, view().FirstKey(prefix));
  if (!child->parent && !next.empty()) {
    ParsedKey parsed;
    if (!ParseKey(next, &parsed)) return {Code::kCorrupt, "malformed link record"};
    child->parent = parsed.parent;
    Del(next);
    ASSIGN_OR_RETURN(next, view().FirstKey(prefix));
  }
  if (next.empty()) child->flags &= ~uint32_t{kHasLinks};
  return {};
}

void Txn::DropQuota(Inode* dir) {
  if ((dir->flags & kHasQuota) == 0) return;
  Del(QuotaKey(fs().fs, dir->id));
  dir->flags &= ~uint32_t{kHasQuota};
}

void Txn::PutOrphan(InodeId id) {
  Set(OrphanKey(fs().fs, id), "1");
  new_orphans_.push_back(id);
}
void Txn::DeleteOrphan(InodeId id) {
  Del(OrphanKey(fs().fs, id));
}

Result<PartitionRecord*> Txn::Counters(PartitionId partition) {
  for (Counted& c : counters_) {
    if (c.partition == partition) return &c.record;
  }
  ASSIGN_OR_RETURN(const PartitionRecord record, GetPartition(partition));
  counters_.push_back({partition, record});
  return &counters_.back().record;
}

Result<uint64_t> Txn::ReserveInodeIds(PartitionId partition, uint64_t n) {
  ASSIGN_OR_RETURN(PartitionRecord * p, Counters(partition));
  const uint64_t first = std::max<uint64_t>(p->next_inode, kRootInode.value + 1);
  if (first > kFirstUserSubject - n) return Fail(Code::kNoSpace, "the partition has run out of inode ids");
  p->next_inode = first + n;
  return first;
}

Result<InodeId> Txn::NewInode(PartitionId partition) {
  InodeId id;
  if (assigned_inode_) {
    id = std::exchange(*assigned_inode_, InodeId());
    if (!id || PartitionOf(id) != partition)
      return Fail(Code::kNoSpace, "the delegated operation has no inode id in this partition");
  } else {
    ASSIGN_OR_RETURN(const uint64_t counter, ReserveInodeIds(partition, 1));
    id = MakeInodeId(partition, counter);
  }
  ASSIGN_OR_RETURN(PartitionRecord * p, Counters(partition));
  ++p->inodes;
  return id;
}

Result<ObjectId> Txn::AllocateObjectIds(PartitionId partition, uint32_t n) {
  ASSIGN_OR_RETURN(PartitionRecord * p, Counters(partition));
  uint64_t first = std::max<uint64_t>(p->next_object_id, 1);
  if (fs().base.number != 0 && (ForkNumberOf(ObjectId(first)) != fs().base.number ||
                                ForkNumberOf(ObjectId(first + n)) != fs().base.number))
    return Fail(Code::kNoSpace, "the fork has run out of object ids");
  p->next_object_id = first + n;
  return ObjectId(first);
}

Status Txn::SetSweepFrom(PartitionId partition, uint64_t object_id) {
  ASSIGN_OR_RETURN(PartitionRecord * p, Counters(partition));
  p->sweep_from = object_id;
  return {};
}

void Txn::CountBytes(Inode* inode, int64_t delta) {
  auto add = [delta](uint64_t* v) {
    *v = delta < 0 && *v < static_cast<uint64_t>(-delta) ? 0 : *v + static_cast<uint64_t>(delta);
  };
  add(&inode->bytes);
  auto counters = Counters(PartitionOf(inode->id));
  if (!counters) return;
  add(&(*counters)->bytes);
}

void Txn::CountObject(const ChunkRecord& record, bool added) {
  const bool of_fork = fs().base.number != 0 && ForkNumberOf(record.object_id) == fs().base.number;
  if (record.location.empty() && !of_fork) return;
  const auto counters = Counters(PartitionOf(record.object_inode));
  if (!counters) return;
  uint64_t& total = of_fork ? (*counters)->fork_bytes : (*counters)->volume_bytes;
  const uint64_t bytes = of_fork ? record.object_size : TotalLength(record.location.extents);
  total = added ? total + bytes : total - std::min(total, bytes);
}

void Txn::AddChunk(Inode* inode, const ChunkRecord& record, uint64_t sequence) {
  auto chunk_index = static_cast<uint32_t>(record.offset / fs().chunk_size);
  Set(ChunkKey(fs().fs, inode->id, chunk_index, sequence), EncodeChunk(inode->id, record));
  if (!record.is_zeros()) CountBytes(inode, static_cast<int64_t>(record.len));
}

Status Txn::RemoveChunk(Inode* inode, const ChunkRecord& record) {
  auto chunk_index = static_cast<uint32_t>(record.offset / fs().chunk_size);
  Del(ChunkKey(fs().fs, inode->id, chunk_index, record.sequence));
  if (!record.is_zeros()) CountBytes(inode, -static_cast<int64_t>(record.len));
  if (!record.in_object()) return Status();
  return ChangeRefs(PartitionOf(inode->id), record, -1);
}

Status Txn::ShrinkChunk(Inode* inode, const ChunkRecord& old, uint64_t offset, uint64_t len) {
  const ChunkRecord r = SliceRecord(old, offset, offset + len);
  auto chunk_index = static_cast<uint32_t>(offset / fs().chunk_size);
  Set(ChunkKey(fs().fs, inode->id, chunk_index, r.sequence), EncodeChunk(inode->id, r));
  if (!r.is_zeros()) CountBytes(inode, static_cast<int64_t>(len) - static_cast<int64_t>(old.len));
  if (!r.in_object()) return {};
  bool stored;
  ASSIGN_OR_RETURN(ObjectRefs refs, Refs(PartitionOf(inode->id), r, &stored));
  if (refs.live == 0) return {};
  refs.live -= std::min(refs.live - 1, old.len - len);
  PutRefs(PartitionOf(inode->id), r, refs);
  return {};
}

Result<ObjectRefs> Txn::Refs(PartitionId partition, const ChunkRecord& record, bool* stored) const {
  ASSIGN_OR_RETURN(const auto value, view().FindValue(RefsKey(fs().fs, partition, record.counted_id())));
  *stored = value.has_value();
  return value ? DecodeRefs(*value) : ObjectRefs{.count = 1};
}

// Only for an object that has several references or is a pack in use.
void Txn::PutRefs(PartitionId partition, const ChunkRecord& record, const ObjectRefs& refs) {
  Set(RefsKey(fs().fs, partition, record.counted_id()), EncodeRefs(refs));
  if (refs.live > 0 && refs.live < record.object_size / 2) underused_packs_.push_back(record.object_id);
}

// An extent from a snapshot may refer to an object without references. If so, this takes it back into use and
// returns true. The object is still queued as freed if the batch that freed it has not been applied yet.
Result<bool> Txn::Revive(PartitionId partition, const ChunkRecord& record) {
  const std::string keys[] = {FreeKey(fs().fs, partition, record.counted_id()),
                              RetainedKey(fs().fs, partition, record.counted_id())};
  bool unreferenced = false;
  for (const std::string& key : keys) {
    ASSIGN_OR_RETURN(const auto value, view().FindValue(key));
    unreferenced |= value.has_value();
  }
  if (!unreferenced) return false;
  for (const std::string& key : keys) Del(key);
  if (!record.loan) CountObject(record, /*added=*/true);
  return true;
}

Status Txn::ChangeRefs(PartitionId partition, const ChunkRecord& record, int64_t delta) {
  bool stored;
  ASSIGN_OR_RETURN(ObjectRefs refs, Refs(partition, record, &stored));
  if (delta > 0 && !stored) {
    ASSIGN_OR_RETURN(const bool revived, Revive(partition, record));
    if (revived) refs.count = 0;
  }
  const bool shared = refs.live > 0;
  refs.count = static_cast<uint64_t>(std::max<int64_t>(static_cast<int64_t>(refs.count) + delta, 0));
  if (shared && delta > 0) refs.live += record.len * static_cast<uint64_t>(delta);
  if (shared && delta < 0) refs.live -= std::min(refs.live - 1, record.len * static_cast<uint64_t>(-delta));
  if (refs.count > 1 || (refs.count == 1 && shared)) {
    PutRefs(partition, record, refs);
    return {};
  }
  if (stored) Del(RefsKey(fs().fs, partition, record.counted_id()));
  if (refs.count > 0) return {};
  if (record.loan) {
    PutFreed({.object_id = record.loan, .block = record.lender.value, .inode = MakeInodeId(partition, 0)});
    return {};
  }
  if (shared) Del(SharedKey(fs().fs, partition, record.object_id));
  CountObject(record, /*added=*/false);
  PutFreed({record.object_id, record.block, record.compaction, record.object_inode, record.location});
  return {};
}

void Txn::PutFreed(const ObjectRef& o) {
  Set(FreeKey(fs().fs, PartitionOf(o.inode), o.object_id), EncodeFreeObject(o));
  freed_objects_.push_back(o);
}

void Txn::AddNewObject(const ChunkRecord& record, uint64_t uses, uint64_t bytes,
                       std::vector<SharedObject::User> users) {
  const PartitionId partition = PartitionOf(record.object_inode);
  const bool shared = !users.empty() && users.front().inode != users.back().inode;
  if (shared) {
    Set(SharedKey(fs().fs, partition, record.object_id),
        EncodeShared({record.object_id, record.object_size, std::move(users)}));
  }
  if (shared || uses > 1)
    Set(RefsKey(fs().fs, partition, record.object_id), EncodeRefs({uses, shared ? bytes : 0}));
  CountObject(record, /*added=*/true);
  new_objects_.push_back(
      {record.object_id, record.block, record.compaction, record.object_inode, record.location});
}

Result<kv::WriteBatch> Txn::ToBatch() {
  for (const Counted& c : counters_) Set(PartitionKey(fs().fs, c.partition), EncodePartition(c.record));
  counters_.clear();
  return overlay_.ToBatch();
}

}  // namespace curvefs::meta
