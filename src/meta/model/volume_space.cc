#include "meta/model/volume_space.h"

#include <algorithm>
#include <map>
#include <utility>

#include "common/base/format.h"
#include "common/base/protowire.h"

namespace curvefs::meta {
namespace {

constexpr uint64_t kGroupBlocks = kSpaceGroupBytes / kVolumeBlockBytes;
constexpr size_t kGroupBitmapBytes = kGroupBlocks / 8;
constexpr char kListFormat = 1, kBitmapFormat = 2;
// Bounds the number of records that one mutation writes.
constexpr uint64_t kMaxBytesPerMutation = uint64_t{1} << 40;
// A search for free space stops here if it has found enough.
constexpr size_t kSearchGroups = 64, kSearchExtents = 32'768;

Status MalformedSpaceRecord() {
  return {Code::kCorrupt, "malformed volume space record; run 'curvefs fsck --repair'"};
}

Status CheckExtents(std::span<const VolumeExtent> extents) {
  if (extents.size() > kMaxSpaceExtents)
    return {Code::kTooBig, fmt::format("too many extents in one request; the limit is {}", kMaxSpaceExtents)};
  if (!std::ranges::all_of(extents, &VolumeExtent::IsValid))
    return {Code::kInvalid, fmt::format("an extent is not a range of {}-byte blocks", kVolumeBlockBytes)};
  if (TotalLength(extents) <= kMaxBytesPerMutation) return {};
  return {Code::kTooBig, "the extents of one request must not exceed 1 TiB"};
}

// Buffers the changes to one account, so that each group is decoded and encoded once.
class AccountEditor {
 public:
  AccountEditor(Txn& txn, const SpaceAccount& account) : txn_(txn), account_(account) {}

  // Returns the number of bytes that the account did not have before.
  Result<uint64_t> Add(std::span<const VolumeExtent> extents) { return Apply(extents, &ExtentSet::Add); }

  // Returns kStale unless the account has all the extents. The editor must then be discarded.
  Status Remove(std::span<const VolumeExtent> extents) {
    ASSIGN_OR_RETURN(const uint64_t removed, Apply(extents, &ExtentSet::Remove));
    if (removed == TotalLength(extents)) return {};
    return {Code::kStale, fmt::format("the volume space at offset {} is not allocated to its supposed owner; "
                                      "it has been freed or reclaimed",
                                      extents.front().offset)};
  }

  void Store() {
    for (const auto& [group, blocks] : groups_) {
      if (blocks.empty()) {
        txn_.Del(KeyOf(group));
      } else {
        txn_.Set(KeyOf(group), EncodeSpaceGroup(group, blocks.extents()));
      }
    }
  }

 private:
  std::string KeyOf(uint64_t group) const {
    return SpaceKey(txn_.fs().fs, account_.partition, account_.owner, group);
  }

  Result<ExtentSet*> Load(uint64_t group) {
    if (const auto found = groups_.find(group); found != groups_.end()) return &found->second;
    ASSIGN_OR_RETURN(const auto value, txn_.view().FindValue(KeyOf(group)));
    if (!value) return &groups_[group];
    ASSIGN_OR_RETURN(const VolumeExtents extents, DecodeSpaceGroup(group, *value));
    return &(groups_[group] = ExtentSet(extents));
  }

  Result<uint64_t> Apply(std::span<const VolumeExtent> extents, uint64_t (ExtentSet::*change)(VolumeExtent)) {
    Result<uint64_t> changed = 0;
    ForEachGroupPart(extents, [&](uint64_t group, VolumeExtent part) {
      if (!changed) return;
      const auto blocks = Load(group);
      changed = blocks ? Result<uint64_t>(*changed + ((*blocks)->*change)(part)) : Fail(blocks.error());
    });
    return changed;
  }

  Txn& txn_;
  const SpaceAccount account_;
  std::map<uint64_t, ExtentSet> groups_;
};

// Returns the number of bytes by which `to` has grown. Writes nothing after a failure.
Result<uint64_t> Transfer(Txn& txn, const SpaceAccount& from, const SpaceAccount& to,
                          std::span<const VolumeExtent> extents) {
  AccountEditor source(txn, from), target(txn, to);
  RETURN_IF_ERROR(source.Remove(extents));
  ASSIGN_OR_RETURN(const uint64_t added, target.Add(extents));
  source.Store();
  target.Store();
  return added;
}

// Visits the records of an account for the groups [first, end), until `visit` returns false.
Status ScanAccount(const Reader& reader, const SpaceAccount& account, uint64_t first, uint64_t end,
                   const std::function<bool(VolumeExtents)>& visit) {
  const auto key_of = [&](uint64_t group) {
    return SpaceKey(reader.fs().fs, account.partition, account.owner, group);
  };
  Status failure;
  RETURN_IF_ERROR(
      reader.view().Scan(key_of(first), key_of(end), [&](std::string_view key, std::string_view value) {
        ParsedKey parsed;
        auto extents = ParseKey(key, &parsed) ? DecodeSpaceGroup(parsed.space_group, value)
                                              : Fail(MalformedSpaceRecord());
        if (!extents) failure = extents.error();
        return extents && visit(*std::move(extents));
      }));
  return failure;
}

constexpr uint64_t kEndGroup = kMaxVolumeBytes / kSpaceGroupBytes;

// Returns the free extents near the hint, in the order of the search. Adjacent groups are joined.
Result<VolumeExtents> FindCandidates(const Reader& reader, const AllocationRequest& request, uint64_t size) {
  uint64_t start = request.left_offset.value_or(0);
  if (!request.left_offset && request.right_offset)
    start = *request.right_offset - std::min(*request.right_offset, size);
  const uint64_t first = std::min(start / kSpaceGroupBytes, kEndGroup);
  VolumeExtents found;
  uint64_t bytes = 0;
  size_t groups = 0;
  bool more = true;
  const auto collect = [&](const VolumeExtents& extents) {
    for (const VolumeExtent& extent : extents) {
      if (!found.empty() && found.back().end() == extent.offset) {
        found.back().length += extent.length;
      } else {
        found.push_back(extent);
      }
      bytes += extent.length;
    }
    ++groups;
    more = found.size() < kSearchExtents && (groups < kSearchGroups || (bytes < size && !request.partial));
    return more;
  };
  RETURN_IF_ERROR(ScanAccount(reader, {}, first, kEndGroup, collect));
  if (more && first > 0) RETURN_IF_ERROR(ScanAccount(reader, {}, 0, first, collect));
  return found;
}

VolumeExtents ChooseExtents(VolumeExtents free, const AllocationRequest& request, uint64_t size) {
  const auto is_free = [&](uint64_t offset) {
    return std::ranges::any_of(free, [&](const VolumeExtent& e) {
      return offset % kVolumeBlockBytes == 0 && e.offset <= offset && offset < e.end() &&
             size <= e.end() - offset;
    });
  };
  if (request.left_offset && is_free(*request.left_offset)) return {{*request.left_offset, size}};
  if (request.right_offset && *request.right_offset >= size && is_free(*request.right_offset - size))
    return {{*request.right_offset - size, size}};

  const VolumeExtent* best = nullptr;
  for (const VolumeExtent& extent : free) {
    if (extent.length >= size && (best == nullptr || (request.small && extent.length < best->length)))
      best = &extent;
  }
  if (best != nullptr) return {{best->offset, size}};

  std::ranges::stable_sort(free, std::greater(), &VolumeExtent::length);
  VolumeExtents chosen = SliceExtents(free, 0, size);
  std::ranges::sort(chosen);
  return chosen;
}

Result<VolumeRecord> GetInitializedVolume(const Reader& reader) {
  auto volume = GetVolume(reader);
  if (volume || volume.error().code() != Code::kNotFound) return volume;
  return Fail(Code::kNotFound, fmt::format("file system {} has no initialized volume", reader.fs().fs));
}

Status CheckClientOwner(uint64_t owner) {
  if (owner != kPoolOwner && owner != kReleasedOwner) return {};
  return {Code::kInvalid, "this owner cannot allocate or deallocate volume space"};
}

}  // namespace

// ---- Records

// VolumeRecord in records.proto.
constexpr auto kVolumeFields = [](auto& io, auto& volume) {
  io.Varint(1, volume.size);
  io.Varint(2, volume.pool_bytes);
  io.Varint(3, volume.external_bytes);
};

std::string EncodeVolume(const VolumeRecord& volume) {
  return EncodeFields(kVolumeFields, volume);
}

Result<VolumeRecord> DecodeVolume(std::string_view value) {
  VolumeRecord volume;
  if (!DecodeFields(value, kVolumeFields, volume) || !VolumeExtent{0, volume.size}.IsValid() ||
      volume.size <= kVolumeHeaderBytes)
    return Fail(MalformedSpaceRecord());
  return volume;
}

Result<VolumeRecord> GetVolume(const Reader& reader) {
  std::string value;
  RETURN_IF_ERROR(reader.view().Get(VolumeKey(reader.fs().fs), &value));
  return DecodeVolume(value);
}

std::string EncodeSpaceGroup(uint64_t group, std::span<const VolumeExtent> extents) {
  const uint64_t base = group * kSpaceGroupBytes;
  std::string out(1, kListFormat);
  uint64_t at = base;
  for (const VolumeExtent& extent : extents) {
    CURVEFS_CHECK(extent.offset >= at && extent.end() <= base + kSpaceGroupBytes);
    PutVarint(&out, (extent.offset - at) / kVolumeBlockBytes);
    PutVarint(&out, extent.length / kVolumeBlockBytes);
    at = extent.end();
  }
  if (out.size() <= 1 + kGroupBitmapBytes) return out;
  std::string bitmap(1 + kGroupBitmapBytes, '\0');
  bitmap[0] = kBitmapFormat;
  for (const VolumeExtent& extent : extents) {
    for (uint64_t block = (extent.offset - base) / kVolumeBlockBytes;
         block < (extent.end() - base) / kVolumeBlockBytes; ++block)
      bitmap[1 + block / 8] |= static_cast<char>(1 << block % 8);
  }
  return bitmap;
}

Result<VolumeExtents> DecodeSpaceGroup(uint64_t group, std::string_view value) {
  if (group >= kEndGroup || value.empty()) return Fail(MalformedSpaceRecord());
  VolumeExtents extents;
  const auto append = [&](uint64_t block, uint64_t count) {
    const VolumeExtent next{group * kSpaceGroupBytes + block * kVolumeBlockBytes, count * kVolumeBlockBytes};
    if (extents.empty() || extents.back().end() != next.offset) return extents.push_back(next);
    extents.back().length += next.length;
  };
  if (value[0] == kBitmapFormat && value.size() == 1 + kGroupBitmapBytes) {
    for (uint64_t block = 0; block < kGroupBlocks; ++block) {
      if ((value[1 + block / 8] >> block % 8 & 1) != 0) append(block, 1);
    }
  } else if (value[0] == kListFormat) {
    const char *p = value.data() + 1, *end = value.data() + value.size();
    for (uint64_t block = 0, gap, count; p != end; block += gap + count) {
      if (!GetVarint(&p, end, &gap) || !GetVarint(&p, end, &count) || count == 0 ||
          gap > kGroupBlocks - block || count > kGroupBlocks - block - gap)
        return Fail(MalformedSpaceRecord());
      append(block + gap, count);
    }
  }
  if (extents.empty()) return Fail(MalformedSpaceRecord());
  return extents;
}

void ForEachGroupPart(std::span<const VolumeExtent> extents,
                      const std::function<void(uint64_t, VolumeExtent)>& visit) {
  for (const VolumeExtent& extent : extents) {
    for (uint64_t at = extent.offset; at < extent.end();) {
      const uint64_t group = at / kSpaceGroupBytes;
      const uint64_t end = std::min(extent.end(), (group + 1) * kSpaceGroupBytes);
      visit(group, {at, end - at});
      at = end;
    }
  }
}

std::vector<VolumeExtents> SplitIntoBatches(std::span<const VolumeExtent> extents) {
  std::vector<VolumeExtents> batches;
  size_t groups = 0;
  uint64_t last_group = 0;
  ForEachGroupPart(extents, [&](uint64_t group, VolumeExtent part) {
    groups += group != last_group;
    if (batches.empty() || groups > kMaxSpaceGroups || batches.back().size() == kMaxSpaceExtents) {
      batches.emplace_back();
      groups = 1;
    }
    last_group = group;
    batches.back().push_back(part);
  });
  return batches;
}

// ---- The pool

Result<uint64_t> InitSpace(Txn& txn, uint64_t size) {
  if (size < kMinVolumeBytes || size > kMaxVolumeBytes)
    return Fail(Code::kInvalid, fmt::format("a volume must have 64 MiB to 1 PiB, not {} bytes", size));
  auto stored = GetVolume(txn);
  if (!stored && stored.error().code() != Code::kNotFound) return Fail(stored.error());
  VolumeRecord volume = stored.value_or(VolumeRecord{.size = kVolumeHeaderBytes});
  size -= size % kVolumeBlockBytes;
  if (size <= volume.size) return volume.size;
  const VolumeExtent added{volume.size, std::min(size - volume.size, kMaxBytesPerMutation)};
  AccountEditor pool(txn, {});
  ASSIGN_OR_RETURN(const uint64_t bytes, pool.Add({&added, 1}));
  pool.Store();
  volume.size = added.end();
  volume.pool_bytes += bytes;
  txn.Set(VolumeKey(txn.fs().fs), EncodeVolume(volume));
  return volume.size;
}

Result<bool> UnInitSpace(Txn& txn) {
  auto volume = GetVolume(txn);
  if (!volume) return volume.error().code() == Code::kNotFound ? Result<bool>(true) : Fail(volume.error());
  if (volume->pool_bytes != volume->size - kVolumeHeaderBytes) {
    return Fail(Code::kBusy, fmt::format("{} bytes of the volume are allocated; deallocate them first",
                                         volume->size - kVolumeHeaderBytes - volume->pool_bytes));
  }
  const uint64_t length = std::min(volume->pool_bytes, kMaxBytesPerMutation);
  const VolumeExtent removed{volume->size - length, length};
  AccountEditor pool(txn, {});
  RETURN_IF_ERROR(pool.Remove({&removed, 1}));
  pool.Store();
  volume->size -= length;
  volume->pool_bytes -= length;
  if (volume->pool_bytes > 0) {
    txn.Set(VolumeKey(txn.fs().fs), EncodeVolume(*volume));
    return false;
  }
  txn.Del(VolumeKey(txn.fs().fs));
  return true;
}

Result<VolumeExtents> AllocateSpace(Txn& txn, const AllocationRequest& request) {
  RETURN_IF_ERROR(CheckClientOwner(request.owner));
  if (request.size == 0) return Fail(Code::kInvalid, "cannot allocate zero bytes");
  ASSIGN_OR_RETURN(VolumeRecord volume, GetInitializedVolume(txn));
  if (volume.pool_bytes == 0 || (!request.partial && request.size > volume.pool_bytes))
    return Fail(Code::kNoSpace, fmt::format("the volume has only {} unallocated bytes", volume.pool_bytes));
  const uint64_t size = RoundUpToVolumeBlocks(std::min(request.size, volume.pool_bytes));
  if (size > kMaxBytesPerMutation) return Fail(Code::kTooBig, "one request can allocate at most 1 TiB");

  ASSIGN_OR_RETURN(VolumeExtents free, FindCandidates(txn, request, size));
  if (free.empty()) return Fail(MalformedSpaceRecord());
  VolumeExtents chosen = ChooseExtents(std::move(free), request, size);
  if (request.partial) {
    chosen = std::move(SplitIntoBatches(chosen).front());
  } else if (chosen.size() > kMaxSpaceExtents || TotalLength(chosen) < size) {
    return Fail(Code::kTooBig, "the free space is too fragmented for one reply; allocate smaller amounts");
  }
  ASSIGN_OR_RETURN(const uint64_t added, Transfer(txn, {}, {.owner = request.owner}, chosen));
  volume.pool_bytes -= TotalLength(chosen);
  if (request.owner == kExternalOwner) volume.external_bytes += added;
  txn.Set(VolumeKey(txn.fs().fs), EncodeVolume(volume));
  return chosen;
}

Status DeallocateSpace(Txn& txn, uint64_t owner, std::span<const VolumeExtent> extents) {
  RETURN_IF_ERROR(CheckClientOwner(owner));
  RETURN_IF_ERROR(CheckExtents(extents));
  ASSIGN_OR_RETURN(VolumeRecord volume, GetInitializedVolume(txn));
  ASSIGN_OR_RETURN(const uint64_t added, Transfer(txn, {.owner = owner}, {}, extents));
  volume.pool_bytes += added;
  if (owner == kExternalOwner) volume.external_bytes -= std::min(volume.external_bytes, TotalLength(extents));
  txn.Set(VolumeKey(txn.fs().fs), EncodeVolume(volume));
  return {};
}

Status MoveSpace(Txn& txn, const SpaceAccount& from, const SpaceAccount& to,
                 std::span<const VolumeExtent> extents) {
  RETURN_IF_ERROR(CheckExtents(extents));
  const auto is_counted = [](const SpaceAccount& a) {
    return a.owner == kPoolOwner || a.owner == kExternalOwner;
  };
  if (from == to || is_counted(from) || is_counted(to))
    return {Code::kInvalid, "volume space can be moved only between two different reservations"};
  const auto moved = Transfer(txn, from, to, extents);
  return StatusOnly(moved);
}

// ---- Objects

Status ConsumeReservations(Txn& txn) {
  for (const ObjectRef& object : txn.new_objects()) {
    if (object.location.empty()) continue;
    RETURN_IF_ERROR(CheckClientOwner(object.location.owner));
    if (object.location.owner == kExternalOwner)
      return {Code::kInvalid, "an object must be stored in the reservation of a session"};
    AccountEditor reservation(txn, {PartitionOf(object.inode), object.location.owner});
    RETURN_IF_ERROR(reservation.Remove(object.location.extents));
    reservation.Store();
  }
  return {};
}

Status ReleaseUnusedObject(Txn& txn, PartitionId partition, const VolumeLocation& location) {
  const Status s = MoveSpace(txn, {partition, location.owner}, {partition, kReleasedOwner}, location.extents);
  return s.code() == Code::kStale ? Status() : s;
}

Status DropFreedObjects(Txn& txn, std::span<const ObjectRef> objects) {
  std::map<PartitionId, VolumeExtents> released;
  for (const ObjectRef& object : objects) {
    const PartitionId partition = PartitionOf(object.inode);
    const std::string key = FreeKey(txn.fs().fs, partition, object.object_id);
    ASSIGN_OR_RETURN(const auto value, txn.view().FindValue(key));
    if (!value) continue;
    // The space of a malformed record leaks until fsck repairs it.
    for (const VolumeExtent& extent :
         DecodeFreeObject(object.object_id, *value).value_or(ObjectRef()).location.extents)
      released[partition].push_back(extent);
    txn.Del(key);
  }
  for (const auto& [partition, extents] : released) {
    AccountEditor account(txn, {partition, kReleasedOwner});
    if (const auto added = account.Add(extents); !added) return added.error();
    account.Store();
  }
  return {};
}

// ---- Listing

Result<std::vector<uint64_t>> ListSpaceOwners(const Reader& reader, PartitionId partition) {
  const FsId fs = reader.fs().fs;
  const std::string end = kv::PrefixEnd(KindPrefix(fs, partition, KeyKind::kSpace));
  std::vector<uint64_t> owners;
  for (uint64_t next = kPoolOwner + 1; next != kPoolOwner;) {
    std::optional<uint64_t> owner;
    RETURN_IF_ERROR(reader.view().Scan(SpaceKey(fs, partition, next, 0), end,
                                       [&](std::string_view key, std::string_view) {
                                         if (ParsedKey parsed; ParseKey(key, &parsed))
                                           owner = parsed.space_owner;
                                         return !owner;
                                       }));
    if (!owner) break;
    if (*owner != kExternalOwner) owners.push_back(*owner);
    next = *owner + 1;  // Wraps around after the last possible owner.
  }
  return owners;
}

Result<VolumeExtents> ReadSpaceAccount(const Reader& reader, const SpaceAccount& account) {
  VolumeExtents batch;
  size_t groups = 0;
  RETURN_IF_ERROR(ScanAccount(reader, account, 0, kEndGroup, [&](const VolumeExtents& extents) {
    batch.insert(batch.end(), extents.begin(), extents.end());
    return ++groups < kMaxSpaceGroups && batch.size() < kMaxSpaceExtents;
  }));
  batch.resize(std::min(batch.size(), kMaxSpaceExtents));
  return batch;
}

}  // namespace curvefs::meta
