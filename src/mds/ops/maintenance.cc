// What the MDS does to its state without being asked: partitions in advance of need, and the end of deleted
// file systems.
#include <optional>
#include <utility>

#include "mds/ops/operations.h"
#include "mds/schedule/placement.h"
#include "proto/shared_numbers.h"

namespace curvefs::mds {
namespace {

constexpr size_t kRowsAtOnce = 60;  // of a file system that ends, in one draft
// The cluster-wide counters. Partition ids are recovered from the reported replicas instead.
constexpr const char* kSharedCounters[] = {kFsIds,     kSessionIds,        kTokenIds,      kPoolIds,
                                           kZoneIds,   kServerIds,         kMetaserverIds, kCopysetIds,
                                           kObjectIds, kReplicaGenerations};
constexpr uint64_t kMostPlausibleWideId = uint64_t{1} << 60;  // of the counters for 64-bit ids

uint64_t Value(const State& state, const char* counter) {
  const auto* row = state.Find<proto::Counter>(CounterKey(counter));
  return row == nullptr ? 0 : row->value();
}

// And one after which there is room for ours.
bool KnowsLaterOffice(const proto::HeartbeatRequest& heartbeat, uint64_t term) {
  return heartbeat.office_term() > term && heartbeat.office_term() < proto::kMostPlausibleOffice / 2;
}

std::optional<uint32_t> PoolOf(const State& state, uint32_t metaserver) {
  const auto* row = state.Find<proto::Metaserver>(MetaserverKey(metaserver));
  const proto::Zone* zone = row == nullptr ? nullptr : ZoneOf(state, *row);
  return zone == nullptr ? std::nullopt : std::optional(zone->pool_id());
}

// The highest ids that the metaserver has, by the counter that gives them out.
std::map<const char*, uint64_t> HighestIds(const proto::HeartbeatRequest& heartbeat) {
  std::map<const char*, uint64_t> highest;
  const auto note = [&](const char* counter, uint64_t id) {
    if (id <= kMostPlausibleId) highest[counter] = std::max(highest[counter], id);
  };
  const auto note_replica = [&](uint64_t replica) {
    note(kMetaserverIds, replica & 0xffffffff);
    note(kReplicaGenerations, replica >> 32);
  };
  for (const auto& replica : heartbeat.copyset()) {
    note(kCopysetIds, replica.copyset_id());
    note(kFsIds, replica.fs_id());
    note_replica(replica.replica_id());
    for (const auto& peer : replica.peer()) {
      if (!peer.learner()) note_replica(peer.replica_id());  // a learner may be somebody's typing error
    }
  }
  for (const char* counter : kSharedCounters) {
    const auto last = heartbeat.last_ids().find(counter);
    if (last == heartbeat.last_ids().end()) continue;
    const bool wide = counter == kSessionIds || counter == kObjectIds;
    if (last->second <= (wide ? kMostPlausibleWideId : kMostPlausibleId))
      highest[counter] = std::max<uint64_t>(highest[counter], last->second);
  }
  return highest;
}

// Some that the metaserver leads, of file systems that are known, and of which the state knows nothing. All
// copysets of a file system have one seed, which tells it from another that has had its id.
std::vector<proto::Copyset> ForgottenCopysets(const State& state, const proto::HeartbeatRequest& heartbeat) {
  std::vector<proto::Copyset> found;
  for (const auto& replica : heartbeat.copyset()) {
    if (found.size() == kRowsAtOnce / 4) break;
    const auto id = static_cast<uint32_t>(replica.copyset_id());
    if (!replica.leads() || replica.copyset_id() > kMostPlausibleId ||
        state.Find<proto::Copyset>(CopysetKey(id)) != nullptr ||
        Value(state, GoneCopyset(id, replica.copyset_uuid()).c_str()) != 0)
      continue;
    const auto* info = state.Find<proto::FsInfo>(FsKey(replica.fs_id()));
    const auto* root = state.Find<proto::Partition>(PartitionKey(replica.fs_id(), 0));
    const auto* first =
        root == nullptr ? nullptr : state.Find<proto::Copyset>(CopysetKey(root->copyset_id()));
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
    const auto* copyset = state.Find<proto::Copyset>(CopysetKey(static_cast<uint32_t>(replica.copyset_id())));
    if (copyset != nullptr && copyset->state() == proto::COPYSET_PLANNED &&
        copyset->uuid() == replica.copyset_uuid() && replica.partition_id_size() > 0)
      return copyset;
  }
  return nullptr;
}

void MarkCreated(StateTxn& draft, proto::Copyset copyset) {
  if (const auto* found = draft.state().Find<proto::FsInfo>(FsKey(copyset.fs_id()))) {
    proto::FsInfo fs = *found;
    fs.set_incomplete(false);
    draft.Put(std::move(fs));
  }
  copyset.set_state(proto::COPYSET_READY);
  draft.Put(std::move(copyset));
}

// Some that the metaserver has and the state has not: with their copyset, or with none if that is not known
// either and their id is yet to be passed over.
std::vector<proto::Partition> ForgottenPartitions(const State& state,
                                                  const proto::HeartbeatRequest& heartbeat) {
  std::vector<proto::Partition> found;
  for (const auto& replica : heartbeat.copyset()) {
    const uint32_t fs = replica.fs_id();
    const auto* info = state.Find<proto::FsInfo>(FsKey(fs));
    if (info == nullptr || info->state() != proto::FS_INITED) continue;
    const auto* copyset = state.Find<proto::Copyset>(CopysetKey(static_cast<uint32_t>(replica.copyset_id())));
    const bool known =
        copyset != nullptr && copyset->fs_id() == fs && copyset->hash_seed() == replica.hash_seed();
    for (const uint32_t id : replica.partition_id()) {
      if (found.size() == kRowsAtOnce / 4) return found;
      if (id >= kEndOfPartitionIds || state.Find<proto::Partition>(PartitionKey(fs, id)) != nullptr) continue;
      if (!known && id < Value(state, PartitionIds(fs).c_str())) continue;
      proto::Partition& partition = found.emplace_back(PartitionRow(fs, id));
      partition.set_copyset_id(known ? copyset->copyset_id() : 0);
      partition.set_formatted(true);
    }
  }
  return found;
}

// As many as the draft has room for.
template <typename Row>
void RemoveSome(StateTxn& draft, const std::string& prefix) {
  std::vector<Row> rows;
  draft.state().ForEach<Row>(prefix, [&](const Row& row) {
    if (draft.size() + rows.size() + 2 < kRowsAtOnce) rows.push_back(row);
  });
  for (const Row& row : rows) draft.Remove(row);
}

}  // namespace

std::vector<std::pair<uint32_t, uint32_t>> PartitionsNeeded(const State& state) {
  std::vector<std::pair<uint32_t, uint32_t>> needed;
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.state() != proto::FS_INITED) continue;
    uint32_t open = 0, all = 0;
    state.ForEach<proto::Partition>(PartitionPrefix(fs.fs_id()), [&](const proto::Partition& partition) {
      ++all;
      open += partition.state() == proto::PARTITION_READ_WRITE;
    });
    if (open < all && open < kFirstPartitions) needed.emplace_back(fs.fs_id(), kFirstPartitions);
  }
  return needed;
}

uint64_t CommandTerm(const State& state, uint64_t elected) {
  return elected + Value(state, kOfficeTerms);
}

bool IsBehind(const State& state, const proto::HeartbeatRequest& heartbeat, uint64_t command_term) {
  if (KnowsLaterOffice(heartbeat, command_term) || CopysetCreatedSinceBackup(state, heartbeat) != nullptr)
    return true;
  if (!ForgottenCopysets(state, heartbeat).empty() || !ForgottenPartitions(state, heartbeat).empty())
    return true;
  return std::ranges::any_of(HighestIds(heartbeat),
                             [&](const auto& id) { return id.second > Value(state, id.first); });
}

Status CatchUp(StateTxn& draft, const proto::HeartbeatRequest& heartbeat, uint64_t elected) {
  const uint64_t term = CommandTerm(draft.state(), elected);
  if (KnowsLaterOffice(heartbeat, term)) PassOver(draft, kOfficeTerms, heartbeat.office_term() - elected + 1);
  if (const auto* created = CopysetCreatedSinceBackup(draft.state(), heartbeat)) MarkCreated(draft, *created);
  for (const auto& [counter, id] : HighestIds(heartbeat)) PassOver(draft, counter, id);
  for (const proto::Copyset& copyset : ForgottenCopysets(draft.state(), heartbeat)) draft.Put(copyset);
  for (const proto::Partition& partition : ForgottenPartitions(draft.state(), heartbeat)) {
    PassOver(draft, PartitionIds(partition.fs_id()).c_str(), partition.partition_id() + 1);
    if (partition.copyset_id() != 0) draft.Put(partition);
  }
  return {};
}

void FillLastIds(const State& state, proto::HeartbeatResponse* response) {
  for (const char* counter : kSharedCounters)
    (*response->mutable_last_ids())[counter] = Value(state, counter);
}

// Does not use StateTxn::NextIds, because skipping ids is allowed while allocating them is not.
void PassOver(StateTxn& draft, const char* counter, uint64_t id) {
  if (id <= Value(draft.state(), counter)) return;
  proto::Counter row;
  row.set_name(counter);
  row.set_value(id);
  draft.Put(std::move(row));
}

std::vector<uint32_t> FsToEnd(const State& state) {
  std::vector<uint32_t> ids;
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.state() != proto::FS_DELETING) continue;
    // The counter is the last to go before the record itself.
    if (!fs.data_left() || Value(state, PartitionIds(fs.fs_id()).c_str()) != 0) ids.push_back(fs.fs_id());
  }
  return ids;
}

Status EndFs(StateTxn& draft, uint32_t id) {
  const auto* found = draft.state().Find<proto::FsInfo>(FsKey(id));
  if (found == nullptr) return {Code::kNotFound, "there is no such file system"};
  if (found->state() != proto::FS_DELETING) return {Code::kInvalid, "the file system is not being deleted"};
  const proto::FsInfo fs = *found;
  std::vector<proto::Partition> partitions;
  draft.state().ForEach<proto::Partition>(PartitionPrefix(id), [&](const proto::Partition& partition) {
    if (partitions.size() < kRowsAtOnce) partitions.push_back(partition);
  });
  for (const auto& partition : partitions) draft.Remove(partition);
  if (partitions.size() == kRowsAtOnce) return {};
  // Then the copysets that were made for it, unless somebody else's partitions have come to be in them.
  std::set<uint32_t> used;
  for (const auto& [key, partition] : draft.state().All<proto::Partition>())
    used.insert(partition.copyset_id());
  std::vector<proto::Copyset> copysets;
  for (const auto& [key, copyset] : draft.state().All<proto::Copyset>()) {
    if (copyset.fs_id() != id || used.contains(copyset.copyset_id())) continue;
    if (draft.size() + 2 * copysets.size() + 1 >= kRowsAtOnce) break;
    copysets.push_back(copyset);
  }
  for (const auto& copyset : copysets) DeleteCopyset(draft, copyset);
  RemoveSome<proto::FsToken>(draft, TokenPrefix(id));
  RemoveSome<proto::FsToken>(draft, RevokedTokenKey(id, ""));
  RemoveSome<proto::WritebackCacheInfo>(draft, CacheKey(id, ""));
  if (draft.size() + 2 >= kRowsAtOnce) return {};
  if (const auto* counter = draft.state().Find<proto::Counter>(CounterKey(PartitionIds(id)))) {
    const proto::Counter row = *counter;
    draft.Remove(row);
  }
  if (fs.data_left()) return {};
  // Lets metaservers drop its access rules.
  if (fs.require_token()) PassOver(draft, GoneFs(fs.uuid()).c_str(), 1);
  draft.Remove(fs);
  return {};
}

}  // namespace curvefs::mds
