#include "server/metaserver/handlers/volume_space.h"

#include "meta/model/snapshots.h"
#include "meta/model/volume_space.h"
#include "meta/proto/space.pb.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

uint64_t OwnerFromWire(uint64_t owner) {
  return owner == 0 ? meta::kExternalOwner : owner;
}

Status EvaluateInitSpace(meta::Txn& txn, const proto::InitSpaceRequest& in, proto::InitSpaceResponse* out) {
  ASSIGN_OR_RETURN(const uint64_t size, meta::InitSpace(txn, in.volume_size()));
  out->set_volume_size(size);
  return {};
}

Status EvaluateAllocateSpace(meta::Txn& txn, const proto::AllocateSpaceRequest& in,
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

Status EvaluateDeallocateSpace(meta::Txn& txn, const proto::DeallocateSpaceRequest& in,
                               proto::DeallocateSpaceResponse*) {
  return meta::DeallocateSpace(txn, OwnerFromWire(in.owner()), FromWire(in.extents()));
}

Status EvaluateUnInitSpace(meta::Txn& txn, const proto::UnInitSpaceRequest&,
                           proto::UnInitSpaceResponse* out) {
  ASSIGN_OR_RETURN(const bool finished, meta::UnInitSpace(txn));
  out->set_finished(finished);
  return {};
}

Status EvaluateMoveSpace(meta::Txn& txn, const proto::MoveSpaceRequest& in, proto::MoveSpaceResponse*) {
  return meta::MoveSpace(txn, {PartitionId(in.from().partition_id()), in.from().owner()},
                         {PartitionId(in.to().partition_id()), in.to().owner()}, FromWire(in.extents()));
}

Status ServeStatSpace(const MetaTarget&, const meta::Reader& reader, const proto::StatSpaceRequest&,
                      proto::StatSpaceResponse* out) {
  ASSIGN_OR_RETURN(const meta::VolumeRecord volume, meta::GetVolume(reader));
  out->set_block_size(kVolumeBlockBytes);
  out->set_total(volume.size);
  out->set_available(volume.pool_bytes);
  out->set_used(volume.size - volume.pool_bytes);
  return {};
}

Status ServeListSpace(const MetaTarget& target, const meta::Reader& reader, const proto::ListSpaceRequest& in,
                      proto::ListSpaceResponse* out) {
  const PartitionId partition(in.header().partition_id());
  RETURN_IF_ERROR(meta::CheckPartitionPresent(reader.view(), target.fs, partition));
  ASSIGN_OR_RETURN(const meta::PartitionRecord counters, reader.GetPartition(partition));
  ASSIGN_OR_RETURN(const uint64_t retained, meta::RetainedVolumeBytes(reader, partition));
  out->set_object_bytes(counters.volume_bytes + retained);
  out->set_purging(target.copyset->orphans().HasPendingPurge(target.fs));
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

template <typename Request, typename Response>
void MutateSpace(Status (*evaluate)(meta::Txn&, const Request&, Response*), const MetaTarget& target,
                 std::string_view bytes, ReplyCallback reply) {
  RunMutation<Request, Response>(evaluate, target, bytes, std::move(reply), kSpaceRequest);
}

}  // namespace

void InitSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  MutateSpace(&EvaluateInitSpace, target, bytes, std::move(reply));
}
void AllocateSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  MutateSpace(&EvaluateAllocateSpace, target, bytes, std::move(reply));
}
void DeallocateSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  MutateSpace(&EvaluateDeallocateSpace, target, bytes, std::move(reply));
}
void UnInitSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  MutateSpace(&EvaluateUnInitSpace, target, bytes, std::move(reply));
}
void MoveSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  MutateSpace(&EvaluateMoveSpace, target, bytes, std::move(reply));
}
void StatSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunAtLeader(&ServeStatSpace, target, bytes, std::move(reply), kSpaceRequest);
}
// The reply may ignore transaction locks, because MoveSpace validates it.
void ListSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunAtLeader(&ServeListSpace, target, bytes, std::move(reply), kControlRequest);
}

}  // namespace curvefs::metaserver::calls
