// The handlers of SpaceAllocService (meta/proto/space.proto).

#include "meta/model/volume_space.h"

#include "meta/model/snapshots.h"
#include "meta/proto/space.pb.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

uint64_t OwnerFromWire(uint64_t owner) {
  return owner == 0 ? meta::kExternalOwner : owner;
}

Status InitSpace(const MetaTarget&, meta::Txn& txn, const proto::InitSpaceRequest& in,
                 proto::InitSpaceResponse* out) {
  ASSIGN_OR_RETURN(const uint64_t size, meta::InitSpace(txn, in.volume_size()));
  out->set_volume_size(size);
  return {};
}

Status AllocateSpace(const MetaTarget&, meta::Txn& txn, const proto::AllocateSpaceRequest& in,
                     proto::AllocateSpaceResponse* out) {
  meta::AllocationRequest request{.owner = OwnerFromWire(in.owner()),
                                  .size = in.size(),
                                  .partial = in.partial(),
                                  .small = in.hint().alloc_type() == proto::SMALL};
  if (in.hint().has_left_offset()) request.left_offset = in.hint().left_offset();
  if (in.hint().has_right_offset()) request.right_offset = in.hint().right_offset();
  ASSIGN_OR_RETURN(const VolumeExtents extents, meta::AllocateSpace(txn, request));
  ToWire(extents, out->mutable_extents());
  ASSIGN_OR_RETURN(const meta::VolumeRecord volume, meta::GetVolume(txn));
  out->set_available(volume.pool_bytes);
  return {};
}

Status DeallocateSpace(const MetaTarget&, meta::Txn& txn, const proto::DeallocateSpaceRequest& in,
                       proto::DeallocateSpaceResponse*) {
  return meta::DeallocateSpace(txn, OwnerFromWire(in.owner()), FromWire(in.extents()));
}

Status UnInitSpace(const MetaTarget&, meta::Txn& txn, const proto::UnInitSpaceRequest&,
                   proto::UnInitSpaceResponse* out) {
  ASSIGN_OR_RETURN(const bool finished, meta::UnInitSpace(txn));
  out->set_finished(finished);
  return {};
}

Status MoveSpace(const MetaTarget&, meta::Txn& txn, const proto::MoveSpaceRequest& in,
                 proto::MoveSpaceResponse*) {
  return meta::MoveSpace(txn, {PartitionId(in.from().partition_id()), in.from().owner()},
                         {PartitionId(in.to().partition_id()), in.to().owner()}, FromWire(in.extents()));
}

Status StatSpace(const MetaTarget&, const meta::Reader& reader, const proto::StatSpaceRequest&,
                 proto::StatSpaceResponse* out) {
  ASSIGN_OR_RETURN(const meta::VolumeRecord volume, meta::GetVolume(reader));
  out->set_block_size(kVolumeBlockBytes);
  out->set_total(volume.size);
  out->set_available(volume.pool_bytes);
  out->set_used(volume.size - volume.pool_bytes);
  return {};
}

Status ListSpace(const MetaTarget& target, const meta::Reader& reader, const proto::ListSpaceRequest& in,
                 proto::ListSpaceResponse* out) {
  const PartitionId partition(in.header().partition_id());
  RETURN_IF_ERROR(meta::CheckPartitionPresent(reader.view(), target.fs, partition));
  ASSIGN_OR_RETURN(const meta::PartitionRecord counters, reader.GetPartition(partition));
  ASSIGN_OR_RETURN(const uint64_t retained, meta::RetainedVolumeBytes(reader, partition));
  out->set_object_bytes(counters.volume_bytes + retained);
  out->set_purging(target.copyset->sessions().in_grace_period() ||
                   target.copyset->orphans().HasPendingPurge(target.fs));
  if (partition == PartitionId(0)) {
    const auto volume = meta::GetVolume(reader);
    if (!volume && volume.error().code() != Code::kNotFound) return volume.error();
    if (!volume) return {};
    out->set_total(volume->size);
    out->set_available(volume->pool_bytes);
    out->set_external_bytes(volume->external_bytes);
  }
  uint64_t owner = in.owner();
  if (owner == 0 && in.reclaimable()) {
    ASSIGN_OR_RETURN(owner, target.copyset->object_jobs().FindReclaimableOwner(reader, partition));
  }
  if (owner == 0) return {};
  ASSIGN_OR_RETURN(const VolumeExtents extents, meta::ReadSpaceAccount(reader, {partition, owner}));
  out->set_owner(owner);
  ToWire(extents, out->mutable_extents());
  return {};
}

}  // namespace

std::vector<MetaMethod> SpaceMethods() {
  return {
      Method(MetaCall::kInitSpace, &InitSpace, kSpaceRequest),
      Method(MetaCall::kAllocateSpace, &AllocateSpace, kSpaceRequest),
      Method(MetaCall::kDeallocateSpace, &DeallocateSpace, kSpaceRequest),
      Method(MetaCall::kUnInitSpace, &UnInitSpace, kSpaceRequest),
      Method(MetaCall::kMoveSpace, &MoveSpace, kSpaceRequest),
      Method(MetaCall::kStatSpace, &StatSpace, kSpaceRequest),
      // The reply may ignore transaction locks, because MoveSpace validates it.
      Method(MetaCall::kListSpace, &ListSpace, kControlRequest),
  };
}

}  // namespace curvefs::metaserver::calls
