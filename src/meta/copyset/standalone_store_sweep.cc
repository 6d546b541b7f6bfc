// The sweep for objects that a crash left unreferenced, and the scan for underused packs.
#include <algorithm>
#include <limits>
#include <map>
#include <set>

#include "common/base/log.h"
#include "meta/copyset/space.h"
#include "meta/copyset/standalone_store.h"
#include "meta/model/ops/file_data.h"

namespace curvefs::metaserver {
namespace {

// Batches that were lost in a crash may have allocated ids above the recovered counter. If the data store
// cannot be listed to find the highest one, the counter skips this many ids.
constexpr uint32_t kMaxLostIds = 1 << 24;
constexpr uint64_t kMaxPlausibleId = uint64_t{1} << 56;  // No id counter gets this far.
// An upload by a killed process may complete for this long.
constexpr Duration kLatePutWindow = std::chrono::minutes(10);
constexpr uint64_t kNoLimit = std::numeric_limits<uint64_t>::max();
constexpr size_t kLookupSlice = 256;  // The objects checked per acquisition of the strand.

}  // namespace

// An object is unreferenced if it was stored but the batch that references it was lost. Its id is then at or
// above the recovered counter, or at most kObjectIdWindow below it.
Status StandaloneStore::SweepOrDefer() {
  ASSIGN_OR_RETURN(meta::PartitionRecord counters, meta::Reader(*store_, fs_).GetPartition(PartitionId(0)));
  uint64_t from = counters.next_object_id > kObjectIdWindow ? counters.next_object_id - kObjectIdWindow : 0;
  if (counters.sweep_from != 0) from = std::min(from, counters.sweep_from);
  from = std::max<uint64_t>(from, 1);
  bool reachable = !options_.store_reachable || options_.store_reachable();
  if (const Status s = reachable ? Sweep(from, kNoLimit, counters.next_object_id) : Status(); !s.ok()) {
    LogWarning(
        "failed to sweep objects left unreferenced by the previous process; retrying in the background",
        {{"path", dir_}, {"error", s}});
    reachable = false;
  }
  if (reachable && !options_.late_puts) {
    if (counters.sweep_from == 0) return {};
    return Mutate([](meta::Txn& txn) { return txn.SetSweepFrom(PartitionId(0), 0); });
  }
  // Persist the start of the range, in case this process exits before the sweep. Also skip the ids of uploads
  // that may still complete, because a late upload would overwrite a new object with the same id.
  const uint32_t skip = reachable ? kObjectIdWindow : kMaxLostIds;
  auto first = Mutate([&](meta::Txn& txn) -> Result<ObjectId> {
    RETURN_IF_ERROR(txn.SetSweepFrom(PartitionId(0), from));
    return txn.AllocateObjectIds(PartitionId(0), skip);
  });
  if (!first) return first.error();
  if (reachable) sweep_after_ = clock_.Steady() + kLatePutWindow;
  sweep_below_ = first->value + skip;
  return {};
}

Status StandaloneStore::SweepDeferred() {
  if (sweep_below_ == 0 || clock_.Steady() < sweep_after_) return {};
  if (options_.store_reachable && !options_.store_reachable()) return {};
  auto counters = Read([](const meta::Reader& r) { return r.GetPartition(PartitionId(0)); });
  if (!counters) return counters.error();
  RETURN_IF_ERROR(Sweep(counters->sweep_from, sweep_below_, kNoLimit));
  RETURN_IF_ERROR(Mutate([](meta::Txn& txn) { return txn.SetSweepFrom(PartitionId(0), 0); }));
  sweep_below_ = 0;
  return {};
}

// Deletes the unreferenced objects with ids in [from, below), all of which were allocated before this mount.
// No record references an id at or above `unused_from`.
Status StandaloneStore::Sweep(uint64_t from, uint64_t below, uint64_t unused_from) {
  std::vector<store::ObjectName> lost, candidates;
  uint64_t highest = 0;
  RETURN_IF_ERROR(objects_.List(ObjectId(from), [&](const store::ObjectName& name) {
    if (name.object_id.value >= below || store::IsBackupObject(name)) return false;
    if (name.fs != super_.object_fs()) return true;
    if (name.object_id.value < kMaxPlausibleId) highest = std::max(highest, name.object_id.value);
    (name.object_id.value >= unused_from ? lost : candidates).push_back(name);
    return true;
  }));
  ASSIGN_OR_RETURN(auto unreferenced, FindUnreferenced(candidates, ObjectId(from)));
  std::ranges::copy(unreferenced, std::back_inserter(lost));
  const bool keep = options_.keep_unknown && options_.keep_unknown();
  if (!lost.empty() && !keep) {
    RETURN_IF_ERROR(objects_.DeleteMany(lost));
    LogInfo("deleted objects left unreferenced by the previous process",
            {{"path", dir_}, {"objects", lost.size()}});
  }
  if (highest == 0) return {};
  // Never reuse the ids that the lost batches allocated. If the objects were kept, also move them out of the
  // range of the next sweep.
  const uint64_t next = highest + 1 + (keep ? kObjectIdWindow : 0);
  return Mutate([&](meta::Txn& txn) -> Status {
    ASSIGN_OR_RETURN(const meta::PartitionRecord counters, txn.GetPartition(PartitionId(0)));
    for (uint64_t at = std::max<uint64_t>(counters.next_object_id, 1); at < next;) {
      const auto n = static_cast<uint32_t>(std::min<uint64_t>(next - at, UINT32_MAX));
      ASSIGN_OR_RETURN(const ObjectId first, txn.AllocateObjectIds(PartitionId(0), n));
      at = first.value + n;
    }
    return {};
  });
}

// Returns those of `names` that no record references and that are not queued for deletion.
Result<std::vector<store::ObjectName>> StandaloneStore::FindUnreferenced(
    const std::vector<store::ObjectName>& names, ObjectId from) const {
  std::vector<store::ObjectName> suspects;  // Unused by the inode in their name, but possibly cloned.
  std::map<InodeId, std::set<ObjectId>> used_by;
  for (size_t at = 0; at < names.size(); at += kLookupSlice) {
    RETURN_IF_ERROR(Read([&](const meta::Reader& reader) -> Status {
      for (size_t i = at; i < std::min(at + kLookupSlice, names.size()); ++i) {
        const store::ObjectName& name = names[i];
        auto [it, fresh] = used_by.try_emplace(name.inode);
        if (fresh) {
          ASSIGN_OR_RETURN(const auto records, meta::RecordsInRange(reader, name.inode, 0, kMaxFileSize));
          for (const auto& r : records) it->second.insert(r.object_id);
        }
        if (it->second.contains(name.object_id)) continue;
        std::string shared;  // A pack outlives the inode in its name.
        if (!store_->Get(meta::SharedKey(fs_.fs, PartitionOf(name.inode), name.object_id), &shared).ok())
          suspects.push_back(name);
      }
      return {};
    }));
  }
  if (suspects.empty()) return suspects;
  // Scan in one read, so that no record can move into the part that was already scanned.
  auto used = Read([&](const meta::Reader& reader) { return FindReferencedIds(reader, from); });
  if (!used) return Fail(used.error());
  std::erase_if(suspects, [&](const auto& name) { return used->contains(name.object_id); });
  return suspects;
}

// Returns the object ids at or above `from` that a record references, and all that are queued for deletion or
// retained for a snapshot.
Result<std::set<ObjectId>> StandaloneStore::FindReferencedIds(const meta::Reader& reader,
                                                              ObjectId from) const {
  std::set<ObjectId> used;
  const auto add = [&](std::string_view, std::string_view value) {
    const auto record = meta::DecodeChunk(InodeId(), 0, value);
    if (record && record->object_id >= from) used.insert(record->object_id);
    return true;
  };
  for (const PartitionId partition : partitions_) {
    for (const meta::KeyKind kind : {meta::KeyKind::kChunk, meta::KeyKind::kLoan}) {
      const std::string begin = meta::KindPrefix(fs_.fs, partition, kind);
      RETURN_IF_ERROR(reader.view().ScanPrefix(begin, add));
    }
    const std::string begin = meta::KindPrefix(fs_.fs, partition, meta::KeyKind::kRetained);
    RETURN_IF_ERROR(reader.view().ScanPrefix(begin, [&](std::string_view key, std::string_view) {
      if (meta::ParsedKey parsed; meta::ParseKey(key, &parsed) && parsed.object_id >= from)
        used.insert(parsed.object_id);
      return true;
    }));
  }
  MutexLock lock(mu_);
  for (const auto& p : freed_) used.insert(p.name.object_id);
  return used;
}

// Scans the next slice of reference counts. This finds the underused packs that were lost in a restart, did
// not fit in underused_packs_, or were returned but not repacked.
void StandaloneStore::ScanForUnderusedPacks() {
  MutexLock one_at_a_time(pack_scan_mu_);
  constexpr uint32_t kCallsBetweenScans = 200;  // Calls are a few seconds apart.
  if (pack_scan_cursor_.empty() && pack_scan_partition_ == 0 &&
      ++pack_scan_idle_calls_ % kCallsBetweenScans != 0)
    return;
  std::vector<meta::SharedObject> found;
  std::string next = pack_scan_cursor_;
  const PartitionId partition = partitions_[pack_scan_partition_];
  const Status s = Read([&](const meta::Reader& reader) {
    return metaserver::FindUnderusedPacks(reader.view(), fs_.fs, partition, kPackScanSlice, &next, &found);
  });
  if (!s.ok()) return;  // The next call retries.
  pack_scan_cursor_ = std::move(next);
  if (pack_scan_cursor_.empty()) pack_scan_partition_ = (pack_scan_partition_ + 1) % partitions_.size();
  MutexLock lock(mu_);
  for (const meta::SharedObject& object : found) {
    if (underused_packs_.size() < kMaxUnderusedPacks) underused_packs_.insert(object.object_id);
  }
}

std::vector<meta::SharedObject> StandaloneStore::NextUnderusedPacks(uint32_t max) {
  ScanForUnderusedPacks();
  std::vector<ObjectId> object_ids;
  {
    MutexLock lock(mu_);
    for (; !underused_packs_.empty() && object_ids.size() < max;
         underused_packs_.erase(underused_packs_.begin()))
      object_ids.push_back(*underused_packs_.begin());
  }
  std::vector<meta::SharedObject> objects;
  if (object_ids.empty()) return objects;
  return Read([&](const meta::Reader& reader) {
    for (ObjectId object_id : object_ids) {
      std::string value;
      for (const PartitionId partition : partitions_) {
        if (!reader.view().Get(meta::SharedKey(fs_.fs, partition, object_id), &value).ok()) continue;
        if (auto object = meta::DecodeShared(object_id, value)) objects.push_back(*std::move(object));
      }
    }
    return objects;
  });
}

}  // namespace curvefs::metaserver
