// Partitions, and the copysets that hold them.
#include <algorithm>
#include <utility>

#include "base/ids.h"
#include "mds/ops/operations.h"
#include "mds/schedule/placement.h"

namespace curvefs::mds {
namespace {

// The copysets of a file system that are not full, with how many partitions each has. (A replica group is
// told of its file system when it is made (copyset.proto), so it holds partitions of one.)
std::map<uint32_t, size_t> OpenCopysets(const State& state, uint32_t fs) {
  std::map<uint32_t, size_t> partitions;
  std::set<uint32_t> open;
  state.ForEach<proto::Partition>(PartitionPrefix(fs), [&](const proto::Partition& p) {
    ++partitions[p.copyset_id()];
    if (p.state() == proto::PARTITION_READ_WRITE) open.insert(p.copyset_id());
  });
  std::erase_if(partitions, [&](const auto& c) {
    return !open.contains(c.first) || c.second >= kMostPartitionsOfCopyset;
  });
  return partitions;
}

// It makes no new inodes from now on: its ids, or its copyset, are used up.
Status PartitionIsFull(StateTxn& draft, uint32_t fs, uint32_t id) {
  const proto::Partition* found = draft.state().Find<proto::Partition>(PartitionKey(fs, id));
  if (found == nullptr) return {Code::kNotFound, "there is no partition " + std::to_string(id)};
  if (found->state() != proto::PARTITION_READ_WRITE) return {};
  proto::Partition partition = *found;
  partition.set_state(proto::PARTITION_READ_ONLY);
  draft.Put(std::move(partition));
  return {};
}

Result<uint32_t> NewCopyset(StateTxn& draft, OpContext& v, uint32_t fs) {
  ASSIGN_OR_RETURN(const Place place, ChoosePlace(draft.state(), kReplicas, v.unreachable, v.random()));
  proto::Copyset copyset;
  copyset.set_copyset_id(static_cast<uint32_t>(draft.NextIds(kCopysetIds)));
  copyset.set_pool_id(place.pool);
  copyset.set_state(proto::COPYSET_PLANNED);
  copyset.set_fs_id(fs);
  copyset.set_uuid(NewUuid(v));
  if (const auto* info = draft.state().Find<proto::FsInfo>(FsKey(fs))) copyset.set_fs_uuid(info->uuid());
  // Directories are in one order in all partitions: clients write entries of several in one transaction.
  const auto* root = draft.state().Find<proto::Partition>(PartitionKey(fs, 0));
  const auto* first =
      root == nullptr ? nullptr : draft.state().Find<proto::Copyset>(CopysetKey(root->copyset_id()));
  copyset.set_hash_seed(first != nullptr ? first->hash_seed() : v.random());
  for (uint32_t id : place.metaservers) {
    auto* peer = copyset.add_peer();
    // The first replica of this copyset there; a later one would get another id (copyset.proto).
    peer->set_replica_id(id);
    peer->set_address(draft.state().Find<proto::Metaserver>(MetaserverKey(id))->address());
  }
  const uint32_t id = copyset.copyset_id();
  draft.Put(std::move(copyset));
  return id;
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

Status EnsurePartitions(StateTxn& draft, OpContext& v, uint32_t fs, uint32_t wanted,
                        const std::function<void(const proto::Partition&)>& made) {
  if (wanted > kMostPartitionsAtOnce)
    return {Code::kInvalid,
            "at most " + std::to_string(kMostPartitionsAtOnce) + " partitions are made at once"};
  uint32_t have = 0;
  draft.state().ForEach<proto::Partition>(PartitionPrefix(fs), [&](const proto::Partition& p) {
    have += p.state() == proto::PARTITION_READ_WRITE;
  });
  if (have < wanted) RETURN_IF_ERROR(CheckNoConfinedTokens(draft.state(), fs));
  for (; have < wanted; ++have) {
    const auto id = static_cast<uint32_t>(draft.NextIds(PartitionIds(fs)) - 1);  // from 0 on: it has the root
    if (id >= kEndOfPartitionIds)
      return {Code::kNoSpace, "the file system has had all partitions that there can be"};
    proto::Partition partition = PartitionRow(fs, id);
    // Few copysets at first: as many as partitions to begin with, then more only when those are full.
    if (const auto open = OpenCopysets(draft.state(), fs); open.size() >= kFirstPartitions) {
      partition.set_copyset_id(
          std::ranges::min_element(open, {}, [](const auto& c) { return c.second; })->first);
    } else {
      ASSIGN_OR_RETURN(const uint32_t copyset, NewCopyset(draft, v, fs));
      partition.set_copyset_id(copyset);
    }
    made(partition);
    draft.Put(std::move(partition));
  }
  return {};
}

std::map<uint32_t, uint32_t> CopysetsToRelieve(const State& state, const std::set<uint32_t>& full) {
  std::map<uint32_t, uint32_t> found;
  if (full.empty()) return found;
  for (const auto& [key, p] : state.All<proto::Partition>()) {
    if (p.state() == proto::PARTITION_READ_WRITE && full.contains(p.copyset_id()))
      found.emplace(p.fs_id(), p.copyset_id());
  }
  return found;
}

Status RelieveCopyset(StateTxn& draft, OpContext& v, uint32_t fs, uint32_t copyset) {
  const auto* info = draft.state().Find<proto::FsInfo>(FsKey(fs));
  if (info == nullptr || info->state() != proto::FS_INITED) return {};
  uint32_t in_use = 0, open = 0;
  std::vector<uint32_t> full;
  draft.state().ForEach<proto::Partition>(PartitionPrefix(fs), [&](const proto::Partition& p) {
    in_use += p.formatted();
    open += p.state() == proto::PARTITION_READ_WRITE;
    if (p.copyset_id() == copyset) full.push_back(p.partition_id());
  });
  if (in_use < 2)
    return {Code::kNotSupported, "its only one has grown large; 'curvefs fs update " + info->fs_name() +
                                     " --partitions 3' lets it spread over more metaservers"};
  for (const uint32_t id : full) RETURN_IF_ERROR(PartitionIsFull(draft, fs, id));
  return EnsurePartitions(draft, v, fs, std::min(open, kMostPartitionsAtOnce),
                          [](const proto::Partition&) {});
}

std::vector<uint32_t> CopysetsToPlaceAnew(const State& state, const OpContext& v) {
  std::vector<uint32_t> ids;
  for (const auto& [key, copyset] : state.All<proto::Copyset>()) {
    if (copyset.state() == proto::COPYSET_PLANNED &&
        std::ranges::any_of(copyset.peer(), [&](const auto& peer) {
          return v.silent.contains(static_cast<uint32_t>(peer.replica_id()));
        }))
      ids.push_back(copyset.copyset_id());
  }
  return ids;
}

Status PlaceAnew(StateTxn& draft, OpContext& v, uint32_t id) {
  const auto* found = draft.state().Find<proto::Copyset>(CopysetKey(id));
  if (found == nullptr || found->state() != proto::COPYSET_PLANNED) return {};  // it was made after all
  const proto::Copyset old = *found;
  ASSIGN_OR_RETURN(const uint32_t copyset, NewCopyset(draft, v, old.fs_id()));
  std::vector<proto::Partition> partitions;
  draft.state().ForEach<proto::Partition>(PartitionPrefix(old.fs_id()), [&](const proto::Partition& p) {
    if (p.copyset_id() == id) partitions.push_back(p);
  });
  for (proto::Partition& partition : partitions) {
    partition.set_copyset_id(copyset);
    draft.Put(std::move(partition));
  }
  DeleteCopyset(draft, old);
  return {};
}

void DeleteCopyset(StateTxn& draft, const proto::Copyset& copyset) {
  // Its replicas may go; one without such a mark is of a state that this one does not know.
  proto::Counter gone;
  gone.set_name(GoneCopyset(copyset.copyset_id(), copyset.uuid()));
  gone.set_value(1);
  draft.Put(gone);
  draft.Remove(copyset);
}

void FillHeader(const proto::Copyset& copyset, uint64_t term, proto::CopysetRequestHeader* header) {
  header->set_copyset_id(copyset.copyset_id());
  header->set_office_term(term);
  header->set_copyset_uuid(copyset.uuid());
  header->set_fs_uuid(copyset.fs_uuid());
}

Status CreatePartition(StateTxn& draft, OpContext& v, const proto::CreatePartitionRequest& request,
                       proto::CreatePartitionResponse* response) {
  const proto::FsInfo* fs = draft.state().Find<proto::FsInfo>(FsKey(request.fs_id()));
  if (fs == nullptr || fs->state() == proto::FS_DELETING)
    return {Code::kNotFound, "there is no such file system"};
  if (static_cast<size_t>(request.full_size()) > kMostPartitionsAtOnce)
    return {Code::kInvalid, "too many partitions at once"};
  for (uint32_t full : request.full()) RETURN_IF_ERROR(PartitionIsFull(draft, request.fs_id(), full));
  return EnsurePartitions(draft, v, request.fs_id(), request.count(),
                          [&](const proto::Partition& partition) { *response->add_partition() = partition; });
}

Status ListPartition(const State& state, const proto::ListPartitionRequest& request,
                     proto::ListPartitionResponse* response) {
  if (state.Find<proto::FsInfo>(FsKey(request.fs_id())) == nullptr)
    return {Code::kNotFound, "there is no such file system"};
  std::set<uint32_t> copysets;
  state.ForEach<proto::Partition>(PartitionPrefix(request.fs_id()), [&](const proto::Partition& partition) {
    *response->add_partition() = partition;
    copysets.insert(partition.copyset_id());
  });
  for (uint32_t id : copysets) {
    if (const auto* copyset = state.Find<proto::Copyset>(CopysetKey(id))) {
      *response->add_copyset() = *copyset;
      FillAddresses(state, &*response->mutable_copyset()->rbegin());
    }
  }
  return {};
}

Status ListCopyset(const State& state, proto::ListCopysetResponse* response) {
  for (const auto& [key, copyset] : state.All<proto::Copyset>()) {
    *response->add_copyset() = copyset;
    FillAddresses(state, &*response->mutable_copyset()->rbegin());
  }
  return {};
}

}  // namespace curvefs::mds
