// Checks of the space allocator of a volume. Every block must belong to exactly one object or account. The
// extents of files are taken as the truth, and the accounts are repaired to match.
#include <algorithm>
#include <set>
#include <tuple>

#include "common/base/format.h"
#include "tools/fsck/fsck_checker.h"

namespace curvefs::tools {

// Returns the blocks of the volume that no object has.
ExtentSet Checker::CheckObjectSpace(uint64_t volume_size) {
  struct Use {
    VolumeExtent extent;
    const ObjectFacts* object;
  };
  std::pmr::vector<Use> uses(&scratch_);
  std::vector<const ObjectFacts*> freed;
  for (const auto& [id, object] : object_facts_) {
    if (object.uses == 0 && object.freed) freed.push_back(&object);
    if (object.uses == 0) continue;
    for (const VolumeExtent& extent : object.name.location.extents) uses.push_back({extent, &object});
  }
  std::ranges::sort(uses, {}, [](const Use& use) { return std::tie(use.extent, use.object->name); });

  ExtentSet unowned;
  unowned.Add({kVolumeHeaderBytes, volume_size - kVolumeHeaderBytes});
  const Use* furthest = nullptr;  // The use with the highest end so far.
  for (const Use& use : uses) {
    if (furthest != nullptr && use.extent.offset < furthest->extent.end()) {
      AddFinding(
          Finding::Level::kLost, "space-overlap",
          fmt::format("{} and {} both use the volume at offset {}; 'fsck --deep' shows which is damaged. "
                      "Copy the other, delete both, and repair the file system",
                      DescribeInode(furthest->object->user), DescribeInode(use.object->user),
                      use.extent.offset));
    } else if (use.extent.offset < kVolumeHeaderBytes || use.extent.end() > volume_size) {
      AddFinding(Finding::Level::kLost, "space-range",
                 fmt::format("{} uses offset {}, which is outside the space of the volume",
                             DescribeInode(use.object->user), use.extent.offset));
    }
    unowned.Remove(use.extent);
    if (furthest == nullptr || use.extent.end() > furthest->extent.end()) furthest = &use;
  }

  // Deleting a freed object releases its blocks, so they must not be in use.
  std::ranges::sort(freed, {}, [](const ObjectFacts* object) { return object->name.object_id; });
  for (const ObjectFacts* object : freed) {
    const VolumeExtents& extents = object->name.location.extents;
    uint64_t owned = 0;
    for (const VolumeExtent& extent : extents) owned += unowned.Remove(extent);
    if (owned == TotalLength(extents)) continue;
    AddRepairable("space-overlap", "the freed object {} overlaps another object on the volume",
                  object->name.ToString());
    Drop(meta::FreeKey(fs_, object->partition, object->name.object_id));
  }
  return unowned;
}

// Assigns `unowned` to the accounts, and sets the byte counts in `totals`.
void Checker::CheckSpaceAccounts(ExtentSet unowned, meta::VolumeRecord* totals) {
  // Where two accounts overlap, the pool loses, because the other owner may be writing.
  std::ranges::stable_partition(space_records_,
                                [](const SpaceRecord& r) { return r.account.owner != meta::kPoolOwner; });
  std::map<uint64_t, ExtentSet> pool;  // By group.
  uint64_t reserved = 0;
  for (const SpaceRecord& record : space_records_) {
    const bool is_pool = record.account == meta::SpaceAccount();
    const bool misplaced = !is_pool && record.account.owner == meta::kPoolOwner;
    ExtentSet kept;
    for (const VolumeExtent& extent : record.extents) {
      if (!misplaced) unowned.MoveTo(extent, &kept);
    }
    const VolumeExtents extents = kept.extents();
    if (extents != record.extents) {
      AddRepairable("space-overlap",
                    "{} bytes near offset {} of the volume are recorded as {}, but they are in use",
                    TotalLength(record.extents) - kept.bytes(), record.extents.front().offset,
                    is_pool ? "free" : "reserved");
      const std::string key =
          meta::SpaceKey(fs_, record.account.partition, record.account.owner, record.group);
      kept.empty() ? Drop(key) : Set(key, meta::EncodeSpaceGroup(record.group, extents));
    }
    (is_pool                                        ? totals->pool_bytes
     : record.account.owner == meta::kExternalOwner ? totals->external_bytes
                                                    : reserved) += kept.bytes();
    if (is_pool) pool[record.group] = std::move(kept);
  }
  if (reserved > 0) {
    AddFinding(
        Finding::Level::kNote, "reserved-space",
        fmt::format("{} bytes of the volume are reserved by clients or waiting to be reclaimed", reserved));
  }
  if (unowned.empty()) return;
  const VolumeExtents leaked = unowned.extents();
  AddRepairable("space-leak", "{} bytes of the volume are neither in use nor free, for example at offset {}",
                unowned.bytes(), leaked.front().offset);
  totals->pool_bytes += unowned.bytes();
  std::set<uint64_t> grown;
  meta::ForEachGroupPart(leaked, [&](uint64_t group, VolumeExtent part) {
    pool[group].Add(part);
    grown.insert(group);
  });
  for (const uint64_t group : grown) {
    Set(meta::SpaceKey(fs_, PartitionId(0), meta::kPoolOwner, group),
        meta::EncodeSpaceGroup(group, pool[group].extents()));
  }
}

void Checker::CheckSpace() {
  // If the volume's record is lost, the volume ends with its last known block. A mount grows it again.
  uint64_t end = 0;
  for (const SpaceRecord& record : space_records_) end = std::max(end, record.extents.back().end());
  for (const auto& [id, object] : object_facts_) {
    for (const VolumeExtent& extent : object.name.location.extents) end = std::max(end, extent.end());
  }
  if (!volume_ && end == 0) return;
  meta::VolumeRecord totals{.size = volume_ ? volume_->size : std::max(end, kMinVolumeBytes)};
  CheckSpaceAccounts(CheckObjectSpace(totals.size), &totals);
  if (volume_ == totals) return;
  AddFinding(Finding::Level::kRepairable, "space-totals",
             volume_ ? fmt::format("the volume has {} free bytes, but the recorded total is {}",
                                   totals.pool_bytes, volume_->pool_bytes)
                     : "the record of the volume is missing");
  Set(meta::VolumeKey(fs_), meta::EncodeVolume(totals));
}

}  // namespace curvefs::tools
