#include "client/cluster/snapshot/cluster_snapshots.h"

#include <thread>

#include "client/cluster/request_context.h"
#include "common/base/format.h"

namespace curvefs::client {
namespace {

using proto::MetaCall;

// How long one attempt waits for delegations and transactions to end, and how long it may pause mutations.
constexpr Duration kDrainTime = std::chrono::seconds(3);
constexpr Duration kMaxCutPause = std::chrono::milliseconds(500);

struct CutMember {
  CopysetSessionPtr session;
  std::vector<PartitionId> partitions;
  uint64_t pin = 0;
  Status status;
};
using CutMembers = std::map<uint64_t, CutMember>;  // By copyset.

// Runs `step` for all copysets in parallel, and returns the first error.
Status ForAllMembers(CutMembers& members, Duration limit, const std::function<Status(CutMember&)>& step) {
  {
    std::vector<std::jthread> threads;
    for (auto& [copyset, member] : members) {
      threads.emplace_back([&, &member = member] {
        const MetadataTimeLimit time_limit(limit);
        member.status = step(member);
      });
    }
  }
  for (const auto& [copyset, member] : members) {
    if (!member.status.ok())
      return {member.status.code(), fmt::format("copyset {}: {}", copyset, member.status)};
  }
  return {};
}

Status PauseMember(CutMember& member, Duration pause) {
  proto::PinStateRequest request;
  request.set_hold_ms(static_cast<uint32_t>(pause / std::chrono::milliseconds(1)));
  request.set_drain(true);
  ASSIGN_OR_RETURN(const auto response,
                   member.session->client->Read<proto::PinStateResponse>(MetaCall::kPinState, request));
  member.pin = response.pin();
  return {};
}

Status UnpinMember(CutMember& member) {
  proto::UnpinStateRequest request;
  request.set_pin(std::exchange(member.pin, 0));
  // After a failure, the pause expires.
  if (request.pin() != 0)
    (void)member.session->client->Read<proto::UnpinStateResponse>(MetaCall::kUnpinState, request);
  return {};
}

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

Result<proto::UpdateSnapshotsResponse> ClusterSnapshots::UpdateSnapshots(
    PartitionId partition, proto::UpdateSnapshotsRequest request) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(partition));
  request.mutable_header()->set_partition_id(partition.value);
  return session->client->Mutate<proto::UpdateSnapshotsResponse>(MetaCall::kUpdateSnapshots,
                                                                 std::move(request));
}

// Each copyset first recalls its delegations and waits for its transactions, while mutations continue. Then
// all of them pause, and each resumes when it has proposed its markers.
Status ClusterSnapshots::Capture(SnapshotId id, const std::string& secret) {
  ASSIGN_OR_RETURN(const auto partitions, meta_.router().FetchPartitions());
  CutMembers members;
  for (const Routes::Partition& partition : partitions)
    members[partition.copyset].partitions.push_back(partition.id);
  Status s = ForAllMembers(members, kDrainTime, [&](CutMember& member) -> Status {
    ASSIGN_OR_RETURN(member.session, meta_.router().SessionFor(member.partitions.front()));
    RETURN_IF_ERROR(PauseMember(member, Duration()));
    return UnpinMember(member);
  });
  if (s.ok())
    s = ForAllMembers(members, kMaxCutPause,
                      [](CutMember& member) { return PauseMember(member, kMaxCutPause); });
  if (s.ok()) {
    s = ForAllMembers(members, kDrainTime, [&](CutMember& member) {
      proto::UpdateSnapshotsRequest request;
      auto& capture = *request.mutable_capture();
      capture.set_snapshot_id(id.value);
      capture.set_secret(secret);
      capture.set_pin(std::exchange(member.pin, 0));
      for (const PartitionId partition : member.partitions) capture.add_partition_id(partition.value);
      const auto captured =
          member.session->client->Read<proto::UpdateSnapshotsResponse>(MetaCall::kCaptureSnapshot, request);
      return captured ? Status() : captured.error();
    });
  }
  if (!s.ok()) {
    (void)ForAllMembers(members, kMaxCutPause, &UnpinMember);
    if (meta_.router().stopped() || s.code() == Code::kNotPermitted || s.code() == Code::kAccessDenied)
      return s;
    return {Code::kStale, s.message()};
  }
  // The snapshot may have dentries that point into a partition that was added in the meantime.
  ASSIGN_OR_RETURN(const auto now, meta_.router().FetchPartitions());
  return now.size() == partitions.size() ? Status() : Status(Code::kStale, "partitions are being added");
}

Result<proto::CloneEntriesResponse> ClusterSnapshots::CloneEntries(proto::CloneEntriesRequest request) {
  const InodeId parent(request.parent_inode_id());
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(parent));
  RETURN_IF_ERROR(session->meta->delegations().Flush());
  const LeaseCache::MutationGuard bypass_cache(session->meta->leases(), {parent});
  return session->client->Mutate<proto::CloneEntriesResponse>(MetaCall::kCloneEntries, std::move(request));
}

}  // namespace curvefs::client
