// Partitions, and the copysets that hold them.
#include <algorithm>
#include <utility>

#include "common/base/ids.h"
#include "server/mds/ops/operations.h"
#include "server/mds/schedule/placement.h"

namespace curvefs::mds {
namespace {

// Maps each of a file system's own copysets that can take more partitions to its number of partitions.
std::map<uint32_t, size_t> OpenCopysets(const State& state, uint32_t fs) {
  std::map<uint32_t, size_t> partitions;
  std::set<uint32_t> open;
  state.ForEach<proto::Partition>(PartitionPrefix(fs), [&](const proto::Partition& p) {
    ++partitions[p.copyset_id()];
    if (p.state() == proto::PARTITION_READ_WRITE) open.insert(p.copyset_id());
  });
  std::erase_if(partitions, [&](const auto& c) {
    return !open.contains(c.first) || c.second >= kMaxPartitionsPerCopyset || IsSharedCopyset(state, c.first);
  });
  return partitions;
}

// Stops the allocation of inodes in a partition, because its ids or its copyset's capacity are exhausted.
Status MarkPartitionFull(StateTxn& txn, uint32_t fs, uint32_t id) {
  const proto::Partition* found = txn.state().Find<proto::Partition>(PartitionKey(fs, id));
  if (found == nullptr) return {Code::kNotFound, fmt::format("file system {} has no partition {}", fs, id)};
  if (found->state() == proto::PARTITION_READ_WRITE)
    txn.Update(found, [](auto& row) { row.set_state(proto::PARTITION_READ_ONLY); });
  return {};
}

// `fs` is 0 for a shared copyset.
Result<uint32_t> NewCopyset(StateTxn& txn, OpContext& context, uint32_t fs) {
  const uint64_t random = context.random();
  const size_t replicas = CountInitialReplicas(txn.state(), kReplicas);
  auto chosen = ChoosePlacement(txn.state(), replicas, context.unreachable, random);
  if (!chosen && ChoosePlacement(txn.state(), replicas, context.silent, random)) {
    return Fail(Code::kUnavailable,
                "too few metaservers have disk space for a new copyset; free or add space on the disks that "
                "'curvefs status' lists");
  }
  ASSIGN_OR_RETURN(const Placement place, std::move(chosen));
  proto::Copyset copyset;
  copyset.set_copyset_id(static_cast<uint32_t>(txn.NextIds(kCopysetIds)));
  copyset.set_pool_id(place.pool);
  copyset.set_state(proto::COPYSET_PLANNED);
  copyset.set_fs_id(fs);
  copyset.set_uuid(NewUuid(context));
  const auto* info = txn.state().FindFs(fs);
  if (info != nullptr) copyset.set_fs_uuid(info->uuid());
  // All copysets need the same hash seed, because one transaction can write dentries in several partitions.
  const auto* first = txn.state().FindRootCopyset(fs);
  copyset.set_hash_seed(first != nullptr ? first->hash_seed() : context.random());
  if (info != nullptr && info->has_origin()) copyset.set_hash_seed(info->origin().hash_seed());
  for (uint32_t id : place.metaservers) {
    auto* peer = copyset.add_peer();
    // The first replica on a metaserver has generation 0, so its id is the metaserver's (copyset.proto).
    peer->set_replica_id(id);
    peer->set_address(txn.state().FindMetaserver(id)->address());
  }
  const uint32_t id = copyset.copyset_id();
  txn.Put(std::move(copyset));
  return id;
}

// Moves the partitions of a copyset to a new, empty one, and applies `edit` to each.
Status ReplaceCopyset(StateTxn& txn, OpContext& context, const proto::Copyset& row,
                      const std::function<void(proto::Partition*)>& edit) {
  proto::Copyset old;
  old.CopyFrom(row);  // The transaction invalidates `row`.
  ASSIGN_OR_RETURN(const uint32_t copyset, NewCopyset(txn, context, old.fs_id()));
  std::vector<proto::Partition> partitions;
  for (const auto& [key, p] : txn.state().All<proto::Partition>()) {
    if (p.copyset_id() == old.copyset_id()) partitions.push_back(p);
  }
  // The file systems may have other copysets, which have the same seed.
  txn.Update(txn.state().FindCopyset(copyset), [&](auto& added) { added.set_hash_seed(old.hash_seed()); });
  for (proto::Partition& partition : partitions) {
    partition.set_copyset_id(copyset);
    edit(&partition);
    txn.Put(std::move(partition));
  }
  DeleteCopyset(txn, old);
  return {};
}

}  // namespace

proto::Partition PartitionRow(uint32_t fs, uint32_t id) {
  proto::Partition partition;
  partition.set_fs_id(fs);
  partition.set_partition_id(id);
  partition.set_start(id == 0 ? kRootInode.value : MakeInodeId(PartitionId(id), 0).value);
  partition.set_end(MakeInodeId(PartitionId(id), kInodeCounterMask).value);
  return partition;
}

bool IsSharedCopyset(const State& state, uint32_t id) {
  const auto* copyset = state.FindCopyset(id);
  return copyset != nullptr && copyset->fs_id() == 0;
}

std::string TenantTombstone(uint32_t copyset, uint32_t fs, const std::string& fs_uuid) {
  return CopysetTombstone(copyset, fmt::format("{}/{}", fs, fs_uuid));
}

// An unknown file system may be missing because of an etcd restore.
bool IsDeletedTenant(const State& state, uint32_t copyset, const proto::FsUsage& tenant) {
  const proto::FsInfo* fs = state.FindFs(tenant.fs_id());
  return (fs != nullptr && fs->has_fork() && fs->state() == proto::FS_DELETING &&
          fs->uuid() == tenant.fs_uuid()) ||
         state.ValueOf(TenantTombstone(copyset, tenant.fs_id(), tenant.fs_uuid())) != 0;
}

Status JoinSharedCopyset(StateTxn& txn, OpContext& context, uint32_t fs) {
  const State& state = txn.state();
  const size_t metaservers = state.All<proto::Metaserver>().size();
  if (state.All<proto::Copyset>().size() < context.share_copysets_after * metaservers) return {};
  std::map<uint32_t, size_t> tenants;  // By copyset.
  for (const auto& [key, copyset] : state.All<proto::Copyset>()) {
    const auto unreachable = [&](const proto::CopysetPeer& peer) {
      return context.unreachable.contains(static_cast<uint32_t>(peer.replica_id()));
    };
    if (copyset.fs_id() == 0 && std::ranges::none_of(copyset.peer(), unreachable))
      tenants[copyset.copyset_id()] = 0;
  }
  for (const auto& [key, p] : state.All<proto::Partition>()) {
    // A tenant that has outgrown the copyset still has files in it, so the copyset accepts no others.
    if (const auto found = tenants.find(p.copyset_id()); found != tenants.end())
      found->second += p.state() == proto::PARTITION_READ_WRITE ? 1 : kMaxTenants;
  }
  std::erase_if(tenants, [](const auto& entry) { return entry.second >= kMaxTenants; });
  const auto emptiest = std::ranges::min_element(tenants, {}, [](const auto& c) { return c.second; });
  proto::Partition partition = PartitionRow(fs, static_cast<uint32_t>(txn.NextIds(PartitionIds(fs)) - 1));
  // There is one open copyset for every three metaservers, so that new file systems use all of them.
  if (emptiest != tenants.end() && (emptiest->second == 0 || tenants.size() >= metaservers / kReplicas)) {
    partition.set_copyset_id(emptiest->first);
  } else {
    ASSIGN_OR_RETURN(const uint32_t copyset, NewCopyset(txn, context, 0));
    partition.set_copyset_id(copyset);
  }
  txn.Put(std::move(partition));
  return {};
}

Status EnsurePartitions(StateTxn& txn, OpContext& context, uint32_t fs, uint32_t wanted,
                        const std::function<void(const proto::Partition&)>& on_created) {
  uint32_t have = 0;
  txn.state().ForEach<proto::Partition>(PartitionPrefix(fs), [&](const proto::Partition& p) {
    have += p.state() == proto::PARTITION_READ_WRITE;
  });
  if (wanted > have + kMaxPartitionsPerTxn)
    return {Code::kInvalid,
            fmt::format("at most {} partitions can be created at once", kMaxPartitionsPerTxn)};
  const size_t max_open = std::max<size_t>(kInitialPartitions, txn.state().All<proto::Metaserver>().size());
  for (; have < wanted; ++have) {
    const auto id = static_cast<uint32_t>(txn.NextIds(PartitionIds(fs)) - 1);  // Partition 0 holds the root.
    if (id >= kEndOfPartitionIds)
      return {Code::kNoSpace, fmt::format("file system {} has used up all partition ids", fs)};
    proto::Partition partition = PartitionRow(fs, id);
    // More open copysets than metaservers would add no capacity, so further partitions share them.
    if (const auto open = OpenCopysets(txn.state(), fs); open.size() >= max_open) {
      partition.set_copyset_id(
          std::ranges::min_element(open, {}, [](const auto& c) { return c.second; })->first);
    } else {
      ASSIGN_OR_RETURN(const uint32_t copyset, NewCopyset(txn, context, fs));
      partition.set_copyset_id(copyset);
    }
    if (on_created) on_created(partition);
    txn.Put(std::move(partition));
  }
  return {};
}

std::map<uint32_t, uint32_t> CopysetsToSeal(const State& state, const std::set<uint32_t>& full) {
  std::map<uint32_t, uint32_t> found;
  if (full.empty()) return found;
  for (const auto& [key, p] : state.All<proto::Partition>()) {
    // A shared copyset fills up only through tenants that have outgrown it. The others may stay.
    if (p.state() == proto::PARTITION_READ_WRITE && full.contains(p.copyset_id()) &&
        !IsSharedCopyset(state, p.copyset_id()) && !state.FindFs(p.fs_id())->has_fork())
      found.emplace(p.fs_id(), p.copyset_id());
  }
  return found;
}

Status SealCopyset(StateTxn& txn, OpContext& context, uint32_t fs, uint32_t copyset) {
  const auto* info = txn.state().FindFs(fs);
  if (info == nullptr || info->state() != proto::FS_INITED) return {};
  uint32_t open = 0;
  std::vector<uint32_t> full;
  txn.state().ForEach<proto::Partition>(PartitionPrefix(fs), [&](const proto::Partition& p) {
    open += p.state() == proto::PARTITION_READ_WRITE;
    if (p.copyset_id() == copyset) full.push_back(p.partition_id());
  });
  for (const uint32_t id : full) RETURN_IF_ERROR(MarkPartitionFull(txn, fs, id));
  return EnsurePartitions(txn, context, fs, open);
}

std::vector<uint32_t> CopysetsToReplan(const State& state, const OpContext& context) {
  std::vector<uint32_t> ids;
  for (const auto& [key, copyset] : state.All<proto::Copyset>()) {
    if (copyset.state() == proto::COPYSET_PLANNED &&
        std::ranges::any_of(copyset.peer(), [&](const auto& peer) {
          return context.silent.contains(static_cast<uint32_t>(peer.replica_id()));
        }))
      ids.push_back(copyset.copyset_id());
  }
  return ids;
}

Status ReplanCopyset(StateTxn& txn, OpContext& context, uint32_t id) {
  const auto* found = txn.state().FindCopyset(id);
  if (found == nullptr || found->state() != proto::COPYSET_PLANNED)
    return {};  // It has been created in the meantime.
  return ReplaceCopyset(txn, context, *found, [](proto::Partition*) {});
}

Status AbandonCopyset(StateTxn& txn, OpContext& context, const proto::AbandonCopysetRequest& request,
                      proto::AbandonCopysetResponse*) {
  const auto* found = txn.state().FindCopyset(request.copyset_id());
  if (found == nullptr)
    return {Code::kNotFound, fmt::format("copyset {} does not exist", request.copyset_id())};
  const auto* root = txn.state().Find<proto::Partition>(PartitionKey(found->fs_id(), 0));
  if (root == nullptr || root->copyset_id() == request.copyset_id()) {
    return {Code::kNotSupported,
            fmt::format(
                "copyset {} holds the root directory and cannot be abandoned; restore one of its replicas",
                request.copyset_id())};
  }
  if (!ForksOf(txn.state(), *txn.state().FindFs(found->fs_id())).empty())
    return {Code::kNotEmpty, "the file system has forks, which have lost the same files; delete them first"};
  if (txn.state().Count<proto::Mountpoint>(MountPrefix(found->fs_id())) > 0)
    return {Code::kBusy,
            "the file system is mounted; unmount it everywhere first ('curvefs fs info' lists the mounts)"};
  // Other partitions still refer to the lost inodes, so their ids must not be allocated again.
  return ReplaceCopyset(txn, context, *found, [](proto::Partition* partition) {
    partition->set_state(proto::PARTITION_READ_ONLY);
    partition->set_formatted(false);
  });
}

void DeleteCopyset(StateTxn& txn, const proto::Copyset& copyset) {
  // Only a tombstone permits destroying replicas. An unknown copyset may be missing because of an etcd
  // restore.
  SkipIds(txn, CopysetTombstone(copyset.copyset_id(), copyset.uuid()), 1);
  txn.Remove(copyset);
}

void FillHeader(const proto::Copyset& copyset, uint64_t epoch, proto::CopysetRequestHeader* header) {
  header->set_copyset_id(copyset.copyset_id());
  header->set_mds_epoch(epoch);
  header->set_copyset_uuid(copyset.uuid());
  header->set_fs_uuid(copyset.fs_uuid());
}

Status CreatePartition(StateTxn& txn, OpContext& context, const proto::CreatePartitionRequest& request,
                       proto::CreatePartitionResponse* response) {
  const proto::FsInfo* fs = txn.state().FindFs(request.fs_id());
  if (fs == nullptr || fs->state() == proto::FS_DELETING) return FsNotFound(request.fs_id());
  if (static_cast<size_t>(request.full_size()) > kMaxPartitionsPerTxn)
    return {Code::kInvalid,
            fmt::format("at most {} partitions can be marked full at once", kMaxPartitionsPerTxn)};
  for (uint32_t full : request.full()) RETURN_IF_ERROR(MarkPartitionFull(txn, request.fs_id(), full));
  return EnsurePartitions(txn, context, request.fs_id(), request.count(),
                          [&](const proto::Partition& partition) { *response->add_partition() = partition; });
}

Status ListPartition(const State& state, const proto::ListPartitionRequest& request,
                     proto::ListPartitionResponse* response) {
  if (state.FindFs(request.fs_id()) == nullptr) return FsNotFound(request.fs_id());
  std::set<uint32_t> copysets;
  state.ForEach<proto::Partition>(PartitionPrefix(request.fs_id()), [&](const proto::Partition& partition) {
    *response->add_partition() = partition;
    copysets.insert(partition.copyset_id());
  });
  for (uint32_t id : copysets) {
    if (const auto* copyset = state.FindCopyset(id)) {
      *response->add_copyset() = *copyset;
      FillAddresses(state, &*response->mutable_copyset()->rbegin());
    }
  }
  return {};
}

void FillRoutes(const State& state, uint32_t fs, proto::CopysetRoutes* routes) {
  std::map<uint32_t, proto::CopysetRoutes::Copyset> copysets;
  state.ForEach<proto::Partition>(PartitionPrefix(fs), [&](const proto::Partition& partition) {
    if (partition.formatted()) copysets[partition.copyset_id()].add_partition_id(partition.partition_id());
  });
  const auto* info = state.FindFs(fs);
  if (copysets.size() < 2 || info == nullptr) return;
  for (auto& [id, route] : copysets) {
    const auto* found = state.FindCopyset(id);
    if (found == nullptr) continue;
    proto::Copyset copyset = *found;
    FillAddresses(state, &copyset);
    route.set_copyset_id(id);
    route.set_fs_uuid(info->uuid());
    for (const proto::CopysetPeer& peer : copyset.peer()) route.add_address(peer.address());
    *routes->add_copyset() = std::move(route);
  }
}

Status ListCopyset(const State& state, proto::ListCopysetResponse* response) {
  std::map<uint32_t, proto::Copyset*> listed;
  for (const auto& [key, copyset] : state.All<proto::Copyset>()) {
    proto::Copyset* out = response->add_copyset();
    *out = copyset;
    FillAddresses(state, out);
    listed[copyset.copyset_id()] = out;
  }
  for (const auto& [key, p] : state.All<proto::Partition>()) {
    const auto found = listed.find(p.copyset_id());
    if (found == listed.end() || found->second->fs_id() == p.fs_id()) continue;
    auto& tenants = *found->second->mutable_tenant_fs_id();
    if (tenants.empty() || *tenants.rbegin() != p.fs_id()) tenants.Add(p.fs_id());
  }
  return {};
}

}  // namespace curvefs::mds
