// Background changes to the state: spare partitions, recovery after an etcd restore, and the removal of
// deleted file systems.
#include <algorithm>
#include <optional>
#include <utility>

#include "meta/proto/shared_numbers.h"
#include "server/mds/ops/operations.h"
#include "server/mds/schedule/placement.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMaxRowsPerTxn = 60;  // Bounds the size of one transaction.
// The cluster-wide counters. Partition ids are recovered from the reported replicas instead.
constexpr const char* kSharedCounters[] = {kFsIds,     kSessionIds,        kTokenIds,      kPoolIds,
                                           kZoneIds,   kServerIds,         kMetaserverIds, kCopysetIds,
                                           kObjectIds, kReplicaGenerations};
constexpr uint64_t kMaxPlausibleWideId = uint64_t{1} << 60;  // For counters of 64-bit ids.

// Returns true if the metaserver has seen a later MDS epoch that is small enough to skip past.
bool KnowsLaterEpoch(const proto::HeartbeatRequest& heartbeat, uint64_t epoch) {
  return heartbeat.mds_epoch() > epoch && heartbeat.mds_epoch() < proto::kMaxMdsEpoch / 2;
}

std::optional<uint32_t> PoolOf(const State& state, uint32_t metaserver) {
  const auto* row = state.FindMetaserver(metaserver);
  const proto::Zone* zone = row == nullptr ? nullptr : ZoneOf(state, *row);
  return zone == nullptr ? std::nullopt : std::optional(zone->pool_id());
}

// Returns the highest id that the metaserver has seen, for each counter.
std::map<const char*, uint64_t> HighestIds(const proto::HeartbeatRequest& heartbeat) {
  std::map<const char*, uint64_t> highest;
  const auto note = [&](const char* counter, uint64_t id) {
    if (id <= kMaxPlausibleId) highest[counter] = std::max(highest[counter], id);
  };
  const auto note_replica = [&](uint64_t replica) {
    note(kMetaserverIds, replica & 0xffffffff);
    note(kReplicaGenerations, replica >> 32);
  };
  for (const auto& replica : heartbeat.copyset()) {
    note(kCopysetIds, replica.copyset_id());
    note(kFsIds, replica.fs_id());
    for (const auto& tenant : replica.file_system()) note(kFsIds, tenant.fs_id());
    note_replica(replica.replica_id());
    for (const auto& peer : replica.peer()) {
      if (!peer.learner())
        note_replica(peer.replica_id());  // A learner's id may be an administrator's typing error.
    }
  }
  for (const char* counter : kSharedCounters) {
    const auto last = heartbeat.last_ids().find(counter);
    if (last == heartbeat.last_ids().end()) continue;
    const bool wide = counter == kSessionIds || counter == kObjectIds;
    if (last->second <= (wide ? kMaxPlausibleWideId : kMaxPlausibleId))
      highest[counter] = std::max<uint64_t>(highest[counter], last->second);
  }
  return highest;
}

// Returns some copysets that the metaserver leads, that belong to known file systems, and that are missing
// from the state. All copysets of a file system share a hash seed, which distinguishes it from an earlier
// file system with the same id.
std::vector<proto::Copyset> MissingCopysets(const State& state, const proto::HeartbeatRequest& heartbeat) {
  std::vector<proto::Copyset> found;
  for (const auto& replica : heartbeat.copyset()) {
    if (found.size() == kMaxRowsPerTxn / 4) break;
    const auto id = static_cast<uint32_t>(replica.copyset_id());
    if (!replica.leads() || replica.copyset_id() > kMaxPlausibleId || state.FindCopyset(id) != nullptr ||
        state.ValueOf(CopysetTombstone(id, replica.copyset_uuid())) != 0)
      continue;
    const auto* info = state.FindFs(replica.fs_id());
    const auto* first = state.FindRootCopyset(replica.fs_id());
    if (info == nullptr || info->state() != proto::FS_INITED || first == nullptr ||
        first->hash_seed() != replica.hash_seed())
      continue;
    proto::Copyset& copyset = found.emplace_back();
    copyset.set_copyset_id(id);
    copyset.set_pool_id(PoolOf(state, heartbeat.metaserver_id()).value_or(first->pool_id()));
    copyset.set_state(proto::COPYSET_READY);
    copyset.set_fs_id(replica.fs_id());
    copyset.set_hash_seed(replica.hash_seed());
    copyset.set_uuid(replica.copyset_uuid());
    copyset.set_fs_uuid(replica.fs_uuid());
    *copyset.mutable_peer() = replica.peer();
  }
  return found;
}

// Returns a copyset that is recorded as PLANNED although it is formatted, or null. The backup was taken
// during its creation; it must be neither created again nor placed elsewhere.
const proto::Copyset* CopysetCreatedSinceBackup(const State& state,
                                                const proto::HeartbeatRequest& heartbeat) {
  for (const auto& replica : heartbeat.copyset()) {
    const auto* copyset = state.FindCopyset(replica.copyset_id());
    if (copyset != nullptr && copyset->state() == proto::COPYSET_PLANNED &&
        copyset->uuid() == replica.copyset_uuid() &&
        replica.partition_id_size() + replica.file_system_size() > 0)
      return copyset;
  }
  return nullptr;
}

// Likewise for a tenant of a shared copyset. Returns its id, or 0.
uint32_t TenantCreatedSinceBackup(const State& state, const proto::HeartbeatRequest& heartbeat) {
  for (const auto& replica : heartbeat.copyset()) {
    for (const auto& tenant : replica.file_system()) {
      const auto* fs = state.FindFs(tenant.fs_id());
      if (fs != nullptr && fs->incomplete() && fs->uuid() == tenant.fs_uuid()) return fs->fs_id();
    }
  }
  return 0;
}

void MarkComplete(StateTxn& txn, uint32_t fs) {
  txn.Update(txn.state().FindFs(fs), [](auto& row) { row.set_incomplete(false); });
}

// Returns some partitions that the metaserver has and the state lacks. If the copyset of one is unknown too,
// its copyset id is 0, and it is returned only so that its partition id is skipped.
std::vector<proto::Partition> MissingPartitions(const State& state,
                                                const proto::HeartbeatRequest& heartbeat) {
  std::vector<proto::Partition> found;
  for (const auto& replica : heartbeat.copyset()) {
    const uint32_t fs = replica.fs_id();
    const auto* info = state.FindFs(fs);
    if (info == nullptr || info->state() != proto::FS_INITED) continue;
    const auto* copyset = state.FindCopyset(replica.copyset_id());
    const bool known =
        copyset != nullptr && copyset->fs_id() == fs && copyset->hash_seed() == replica.hash_seed();
    for (const uint32_t id : replica.partition_id()) {
      if (found.size() == kMaxRowsPerTxn / 4) return found;
      if (id >= kEndOfPartitionIds || state.Find<proto::Partition>(PartitionKey(fs, id)) != nullptr) continue;
      if (!known && id < state.ValueOf(PartitionIds(fs))) continue;
      proto::Partition& partition = found.emplace_back(PartitionRow(fs, id));
      partition.set_copyset_id(known ? copyset->copyset_id() : 0);
      partition.set_formatted(true);
    }
  }
  return found;
}

// Removes as many rows with the prefix as fit into the transaction.
template <typename Row>
void RemoveSome(StateTxn& txn, const std::string& prefix) {
  std::vector<Row> rows;
  txn.state().ForEach<Row>(prefix, [&](const Row& row) {
    if (txn.size() + rows.size() + 2 < kMaxRowsPerTxn) rows.push_back(row);
  });
  for (const Row& row : rows) txn.Remove(row);
}

// Whether the record of a deleted file system must remain. The objects of a fork go with those of its family.
bool AwaitsObjects(const State& state, const proto::FsInfo& fs) {
  return fs.data_left() && (!fs.has_fork() || FamilyOf(state, fs).state() != proto::FS_DELETING);
}

}  // namespace

std::vector<std::pair<uint32_t, uint32_t>> PartitionsNeeded(const State& state) {
  std::vector<std::pair<uint32_t, uint32_t>> needed;
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.state() != proto::FS_INITED || fs.has_fork()) continue;
    uint32_t open = 0, all = 0;
    state.ForEach<proto::Partition>(PartitionPrefix(fs.fs_id()), [&](const proto::Partition& partition) {
      ++all;
      open += partition.state() == proto::PARTITION_READ_WRITE;
    });
    if (open < all && open < kInitialPartitions) needed.emplace_back(fs.fs_id(), kInitialPartitions);
  }
  return needed;
}

uint64_t CommandEpoch(const State& state, uint64_t elected) {
  return elected + state.ValueOf(kEpochOffset);
}

bool IsBehind(const State& state, const proto::HeartbeatRequest& heartbeat, uint64_t command_epoch) {
  if (KnowsLaterEpoch(heartbeat, command_epoch) || CopysetCreatedSinceBackup(state, heartbeat) != nullptr ||
      TenantCreatedSinceBackup(state, heartbeat) != 0)
    return true;
  if (!MissingCopysets(state, heartbeat).empty() || !MissingPartitions(state, heartbeat).empty()) return true;
  return std::ranges::any_of(HighestIds(heartbeat),
                             [&](const auto& id) { return id.second > state.ValueOf(id.first); });
}

Status CatchUp(StateTxn& txn, const proto::HeartbeatRequest& heartbeat, uint64_t elected) {
  const uint64_t epoch = CommandEpoch(txn.state(), elected);
  if (KnowsLaterEpoch(heartbeat, epoch)) SkipIds(txn, kEpochOffset, heartbeat.mds_epoch() - elected + 1);
  if (const auto* created = CopysetCreatedSinceBackup(txn.state(), heartbeat)) {
    MarkComplete(txn, created->fs_id());
    txn.Update(created, [](auto& row) { row.set_state(proto::COPYSET_READY); });
  }
  MarkComplete(txn, TenantCreatedSinceBackup(txn.state(), heartbeat));
  for (const auto& [counter, id] : HighestIds(heartbeat)) SkipIds(txn, counter, id);
  for (const proto::Copyset& copyset : MissingCopysets(txn.state(), heartbeat)) txn.Put(copyset);
  for (const proto::Partition& partition : MissingPartitions(txn.state(), heartbeat)) {
    SkipIds(txn, PartitionIds(partition.fs_id()), partition.partition_id() + 1);
    if (partition.copyset_id() != 0) txn.Put(partition);
  }
  return {};
}

void FillLastIds(const State& state, proto::HeartbeatResponse* response) {
  for (const char* counter : kSharedCounters)
    (*response->mutable_last_ids())[counter] = state.ValueOf(counter);
}

// Does not use StateTxn::NextIds, because skipping ids is allowed while allocating them is not.
void SkipIds(StateTxn& txn, const std::string& counter, uint64_t id) {
  if (id <= txn.state().ValueOf(counter)) return;
  proto::Counter row;
  row.set_name(counter);
  row.set_value(id);
  txn.Put(std::move(row));
}

std::vector<uint32_t> FileSystemsToPurge(const State& state) {
  std::vector<uint32_t> ids;
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.state() != proto::FS_DELETING) continue;
    // The partition counter is the last row to be removed before the file system's own record.
    if (!AwaitsObjects(state, fs) || state.ValueOf(PartitionIds(fs.fs_id())) != 0) ids.push_back(fs.fs_id());
  }
  return ids;
}

Status PurgeFs(StateTxn& txn, uint32_t id) {
  const auto* found = txn.state().FindFs(id);
  if (found == nullptr) return FsNotFound(id);
  if (found->state() != proto::FS_DELETING) return {Code::kInvalid, "the file system is not being deleted"};
  const proto::FsInfo fs = *found;
  std::vector<proto::Partition> partitions;
  txn.state().ForEach<proto::Partition>(PartitionPrefix(id), [&](const proto::Partition& partition) {
    if (partitions.size() < kMaxRowsPerTxn) partitions.push_back(partition);
  });
  for (const auto& partition : partitions) {
    if (!fs.has_fork() && IsSharedCopyset(txn.state(), partition.copyset_id()))
      SkipIds(txn, TenantTombstone(partition.copyset_id(), id, fs.uuid()), 1);
    txn.Remove(partition);
  }
  if (partitions.size() == kMaxRowsPerTxn) return {};
  // Next, delete its copysets, except those that hold partitions of another file system.
  std::set<uint32_t> used;
  for (const auto& [key, partition] : txn.state().All<proto::Partition>()) {
    const proto::FsInfo* owner = txn.state().FindFs(partition.fs_id());
    if (owner == nullptr || !owner->has_fork())
      used.insert(partition.copyset_id());  // Its forks are being deleted too.
  }
  std::vector<proto::Copyset> copysets;
  for (const auto& [key, copyset] : txn.state().All<proto::Copyset>()) {
    if (copyset.fs_id() != id || used.contains(copyset.copyset_id())) continue;
    if (txn.size() + 2 * copysets.size() + 1 >= kMaxRowsPerTxn) break;
    copysets.push_back(copyset);
  }
  for (const auto& copyset : copysets) DeleteCopyset(txn, copyset);
  RemoveSome<proto::FsToken>(txn, TokenPrefix(id));
  RemoveSome<proto::FsToken>(txn, RevokedTokenKey(id, ""));
  RemoveSome<proto::WritebackCacheInfo>(txn, CacheKey(id, ""));
  if (txn.size() + 2 >= kMaxRowsPerTxn) return {};
  if (const auto* counter = txn.state().Find<proto::Counter>(CounterKey(PartitionIds(id))))
    txn.Remove(*counter);
  if (AwaitsObjects(txn.state(), fs)) return {};
  // Lets metaservers drop its access rules.
  if (fs.require_token() && !fs.has_fork()) SkipIds(txn, FsTombstone(fs.uuid()), 1);
  txn.Remove(fs);
  return {};
}

}  // namespace curvefs::mds
