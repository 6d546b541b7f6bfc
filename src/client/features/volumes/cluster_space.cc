#include "client/features/volumes/cluster_space.h"

#include <algorithm>
#include <utility>

#include "meta/proto/space.pb.h"

namespace curvefs::client {
namespace {

constexpr Duration kVolumeLease = std::chrono::seconds(kVolumeLeaseSeconds);

void AccountToWire(const meta::SpaceAccount& account, proto::SpaceAccount* out) {
  out->set_partition_id(account.partition.value);
  out->set_owner(account.owner);
}

Result<VolumeExtents> CheckedExtents(const google::protobuf::RepeatedPtrField<proto::VolumeExtent>& in) {
  VolumeExtents extents = FromWire(in);
  const auto usable = [](const VolumeExtent& e) { return e.IsValid() && e.offset >= kVolumeHeaderBytes; };
  if (std::ranges::all_of(extents, usable)) return extents;
  return Fail(Code::kIo, "malformed reply from a metaserver: it has an invalid volume extent");
}

}  // namespace

ClusterSpace::ClusterSpace(ClusterMeta& meta) : meta_(meta) {}

Result<std::shared_ptr<CopysetClient>> ClusterSpace::ClientOf(PartitionId partition) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, meta_.router().SessionFor(partition));
  return session->client;
}

// The session existed at `confirmed_at`, so its reservation is safe until a quarantine period later.
Result<SpaceService::Lease> ClusterSpace::CurrentLease(PartitionId partition) {
  ASSIGN_OR_RETURN(const auto copyset, ClientOf(partition));
  if (Clock::System().Steady() > copyset->session_state().confirmed_at + kVolumeLease / 2)
    RETURN_IF_ERROR(copyset->RenewSession());
  const CopysetClient::SessionState state = copyset->session_state();
  return Lease{state.id, state.confirmed_at + kVolumeLease};
}

std::vector<PartitionId> ClusterSpace::Partitions() {
  return meta_.KnownPartitions(/*refresh=*/false);
}

Result<SpaceService::Listing> ClusterSpace::List(PartitionId partition, bool reclaimable, uint64_t owner) {
  ASSIGN_OR_RETURN(const auto copyset, ClientOf(partition));
  proto::ListSpaceRequest request;
  request.mutable_header()->set_partition_id(partition.value);
  request.set_reclaimable(reclaimable);
  request.set_owner(owner);
  ASSIGN_OR_RETURN(const auto response,
                   copyset->Read<proto::ListSpaceResponse>(proto::MetaCall::kListSpace, std::move(request)));
  ASSIGN_OR_RETURN(VolumeExtents extents, CheckedExtents(response.extents()));
  return Listing{.object_bytes = response.object_bytes(),
                 .purging = response.purging(),
                 .volume = {response.total(), response.available(), response.external_bytes()},
                 .owner = response.owner(),
                 .extents = std::move(extents)};
}

Result<uint64_t> ClusterSpace::Init(uint64_t size) {
  ASSIGN_OR_RETURN(const auto root, ClientOf(PartitionId(0)));
  proto::InitSpaceRequest request;
  request.set_volume_size(size);
  ASSIGN_OR_RETURN(const auto response,
                   root->Mutate<proto::InitSpaceResponse>(proto::MetaCall::kInitSpace, std::move(request)));
  return response.volume_size();
}

Result<SpaceService::Allocation> ClusterSpace::Allocate(uint64_t owner, uint64_t size, uint64_t left_offset) {
  ASSIGN_OR_RETURN(const auto root, ClientOf(PartitionId(0)));
  proto::AllocateSpaceRequest request;
  request.set_owner(owner);
  request.set_size(size);
  request.set_partial(true);
  request.mutable_hint()->set_alloc_type(proto::BIG);
  request.mutable_hint()->set_left_offset(left_offset);
  ASSIGN_OR_RETURN(const auto response, root->Mutate<proto::AllocateSpaceResponse>(
                                            proto::MetaCall::kAllocateSpace, std::move(request)));
  ASSIGN_OR_RETURN(VolumeExtents extents, CheckedExtents(response.extents()));
  if (extents.empty()) return Fail(Code::kIo, "malformed AllocateSpace reply from a metaserver: it is empty");
  return Allocation{std::move(extents), response.available()};
}

Status ClusterSpace::Deallocate(uint64_t owner, const VolumeExtents& extents) {
  ASSIGN_OR_RETURN(const auto root, ClientOf(PartitionId(0)));
  proto::DeallocateSpaceRequest request;
  request.set_owner(owner);
  ToWire(extents, request.mutable_extents());
  const auto response =
      root->Mutate<proto::DeallocateSpaceResponse>(proto::MetaCall::kDeallocateSpace, std::move(request));
  return StatusOnly(response);
}

Status ClusterSpace::Move(const meta::SpaceAccount& from, const meta::SpaceAccount& to,
                          const VolumeExtents& extents) {
  ASSIGN_OR_RETURN(const auto source, ClientOf(from.partition));
  ASSIGN_OR_RETURN(const auto target, ClientOf(to.partition));
  proto::MoveSpaceRequest request;
  AccountToWire(from, request.mutable_from());
  AccountToWire(to, request.mutable_to());
  ToWire(extents, request.mutable_extents());
  if (source == target) {
    const auto response =
        source->Mutate<proto::MoveSpaceResponse>(proto::MetaCall::kMoveSpace, std::move(request));
    return StatusOnly(response);
  }
  // This must not flush the delegated operations, which may be waiting for the space.
  proto::RunTransactionRequest transaction;
  transaction.set_method(std::to_underlying(proto::MetaCall::kMoveSpace));
  transaction.set_request(request.SerializeAsString());
  const meta::Operand other{MakeInodeId(from.partition, 1)};
  const auto moved = meta_.transactions().Submit(to.partition, std::move(transaction), {&other, 1});
  if (moved) return {};
  return moved.error().code() == Code::kNoSuchExtent ? Status(Code::kStale, moved.error().message())
                                                     : moved.error();
}

}  // namespace curvefs::client
