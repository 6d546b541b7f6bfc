#include "client/features/snapshots/cluster_snapshots.h"

#include "client/features/snapshots/consistent_cut.h"
#include "client/features/snapshots/snapshots.h"

namespace curvefs::client {
namespace {

using proto::MetaCall;

// How long one attempt waits for delegations and transactions to end, and how long it may pause mutations.
constexpr Duration kDrainTime = std::chrono::seconds(3);
constexpr Duration kMaxCutPause = std::chrono::milliseconds(500);

}  // namespace

Result<std::vector<PartitionId>> ClusterSnapshots::ListPartitions() {
  ASSIGN_OR_RETURN(const auto partitions, meta_.router().FetchPartitions());
  std::vector<PartitionId> ids;
  for (const Routes::Partition& partition : partitions) ids.push_back(partition.id);
  std::ranges::sort(ids);
  return ids;
}

Result<proto::ReadSnapshotResponse> ClusterSnapshots::ReadSnapshot(PartitionId partition,
                                                                   proto::ReadSnapshotRequest request) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(partition));
  request.mutable_header()->set_partition_id(partition.value);
  return session->client->Read<proto::ReadSnapshotResponse>(MetaCall::kReadSnapshot, std::move(request));
}

// The lease cache holds the name as an entry of kSnapshotsDirectory, with the snapshot id in place of an
// inode.
Result<SnapshotId> ClusterSnapshots::ResolveName(std::string_view name) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(PartitionId(0)));
  if (const auto cached = session->client->leases().Lookup(kSnapshotsDirectory, name))
    return SnapshotId(static_cast<uint32_t>(cached->inode.value));
  proto::ReadSnapshotRequest request;
  auto& range = *request.add_range();
  range.set_begin(meta::CatalogKey(context().fs));
  range.set_end(kv::PrefixEnd(range.begin()));
  Result<SnapshotId> id = Fail(Code::kNotFound);
  const auto describe = [&](const proto::ReadSnapshotResponse& r, LeaseCache::Facts* facts) {
    if (r.part().empty() || r.part(0).pair().empty()) return;
    proto::SnapshotCatalog catalog;
    if (!catalog.ParseFromString(r.part(0).pair(0).value()))
      id = Fail(Code::kCorrupt, "the list of snapshots is malformed");
    for (const proto::Snapshot& snapshot : catalog.snapshot()) {
      if (snapshot.name() != name || !IsVisible(snapshot)) continue;
      id = SnapshotId(snapshot.id());
      facts->names.push_back({kSnapshotsDirectory, snapshot.name(), InodeId(snapshot.id())});
    }
  };
  RETURN_IF_ERROR(StatusOnly(session->client->ReadAndCache<proto::ReadSnapshotResponse>(
      MetaCall::kReadSnapshot, request, describe)));
  return id;
}

Result<proto::UpdateSnapshotsResponse> ClusterSnapshots::UpdateSnapshots(
    PartitionId partition, proto::UpdateSnapshotsRequest request) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(partition));
  request.mutable_header()->set_partition_id(partition.value);
  const LeaseCache::MutationGuard bypass_cache(session->meta->leases(), {kSnapshotsDirectory});
  return session->client->Mutate<proto::UpdateSnapshotsResponse>(MetaCall::kUpdateSnapshots,
                                                                 std::move(request));
}

// Each copyset first recalls its delegations and waits for its transactions, while mutations continue. Then
// all of them pause, and each resumes when it has proposed its markers. For Consistency::kCrash, the first
// step only shows that each copyset has a leader, so that the others do not pause needlessly.
Status ClusterSnapshots::Capture(SnapshotId id, const std::string& secret, Consistency consistency) {
  using enum ConsistentCut::Prepare;
  const auto prepare = consistency == Consistency::kComplete ? kDrain : kNothing;
  ASSIGN_OR_RETURN(const auto partitions, meta_.router().FetchPartitions());
  using Member = ConsistentCut::Member;
  const auto drain = [&](Member& member) -> Status {
    ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(member.partitions.front()));
    member.client = {session, session->client.get()};
    RETURN_IF_ERROR(member.Pause(Duration(), prepare));
    return member.Unpin();
  };
  const auto pause = [&](Member& member) { return member.Pause(kMaxCutPause, prepare); };
  const auto add_markers = [&](Member& member) {
    proto::UpdateSnapshotsRequest request;
    auto& capture = *request.mutable_capture();
    capture.set_snapshot_id(id.value);
    capture.set_secret(secret);
    capture.set_with_transactions(consistency == Consistency::kCrash);
    capture.set_pin(std::exchange(member.pin, 0));
    for (const PartitionId partition : member.partitions) capture.add_partition_id(partition.value);
    const auto captured =
        member.client->Read<proto::UpdateSnapshotsResponse>(MetaCall::kCaptureSnapshot, request);
    return StatusOnly(captured);
  };
  ConsistentCut cut(partitions);
  Status s = cut.ForAll(drain, kDrainTime);
  if (s.ok()) s = cut.ForAll(pause, kMaxCutPause);
  if (s.ok()) s = cut.ForAll(add_markers, kDrainTime);
  if (!s.ok()) {
    (void)cut.ForAll(&Member::Unpin, kMaxCutPause);
    if (meta_.router().stopped() || s.code() == Code::kNotPermitted || s.code() == Code::kAccessDenied)
      return s;
    return {Code::kStale, s.message()};
  }
  ASSIGN_OR_RETURN(const auto now, meta_.router().FetchPartitions());
  return cut.CheckCovers(now);
}

Status ClusterSnapshots::RecallBelow(InodeId dir) {
  ASSIGN_OR_RETURN(const auto partitions, meta_.router().FetchPartitions());
  return ConsistentCut(partitions).ForAll([&](ConsistentCut::Member& member) -> Status {
    ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(member.partitions.front()));
    proto::RecallDelegationsRequest request;
    request.set_inode_id(dir.value);
    return StatusOnly(
        session->client->Read<proto::RecallDelegationsResponse>(MetaCall::kRecallDelegations, request));
  });
}

Result<SnapshotId> ClusterSnapshots::TakeCut() {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(PartitionId(0)));
  ASSIGN_OR_RETURN(const auto cut, session->client->Read<proto::TakeCutResponse>(MetaCall::kTakeCut,
                                                                                 proto::TakeCutRequest()));
  ASSIGN_OR_RETURN(const auto partitions, ListPartitions());
  if (!std::ranges::includes(cut.partition_id(), partitions, {}, {}, &PartitionId::value))
    return Fail(Code::kStale, "partitions are being added");
  return SnapshotId(cut.snapshot_id());
}

Status ClusterSnapshots::UpdateDirectoryCatalog(proto::UpdateDirectoryCatalogRequest request) {
  const InodeId dir(request.inode_id());
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(dir));
  RETURN_IF_ERROR(session->meta->delegations().Flush());
  const LeaseCache::MutationGuard bypass_cache(session->meta->leases(), {dir});
  return StatusOnly(session->client->Mutate<proto::UpdateDirectoryCatalogResponse>(
      MetaCall::kUpdateDirectoryCatalog, std::move(request)));
}

Result<proto::RemoveEntriesResponse> ClusterSnapshots::RemoveEntries(proto::RemoveEntriesRequest request) {
  std::vector<InodeId> changed{InodeId(request.parent_inode_id())};
  for (const auto& entry : request.entry()) changed.emplace_back(entry.inode_id());
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(changed.front()));
  RETURN_IF_ERROR(session->meta->delegations().Flush());
  const LeaseCache::MutationGuard bypass_cache(session->meta->leases(), std::move(changed));
  return session->client->Mutate<proto::RemoveEntriesResponse>(MetaCall::kRemoveEntries, std::move(request));
}

Result<proto::CloneEntriesResponse> ClusterSnapshots::CloneEntries(proto::CloneEntriesRequest request) {
  const InodeId parent(request.parent_inode_id());
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(parent));
  RETURN_IF_ERROR(session->meta->delegations().Flush());
  const LeaseCache::MutationGuard bypass_cache(session->meta->leases(), {parent});
  auto cloned =
      session->client->Mutate<proto::CloneEntriesResponse>(MetaCall::kCloneEntries, std::move(request));
  if (cloned && count_entries_) count_entries_(parent, cloned->inode_id().size());
  return cloned;
}

Result<proto::ImportEntriesResponse> ClusterSnapshots::ImportEntries(proto::ImportEntriesRequest request) {
  const InodeId parent(request.parent_inode_id());
  std::vector<InodeId> changed{parent};
  for (const auto& entry : request.entry()) {
    for (const uint64_t id : {entry.replaces_inode_id(), entry.unnamed_inode_id()}) {
      if (id != 0) changed.emplace_back(id);
    }
  }
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(parent));
  RETURN_IF_ERROR(session->meta->delegations().Flush());
  const LeaseCache::MutationGuard bypass_cache(session->meta->leases(), std::move(changed));
  auto imported =
      session->client->Mutate<proto::ImportEntriesResponse>(MetaCall::kImportEntries, std::move(request));
  if (imported && count_entries_) count_entries_(parent, imported->inode_id().size());
  return imported;
}

}  // namespace curvefs::client
