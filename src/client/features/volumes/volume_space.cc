#include "client/features/volumes/volume_space.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "client/features/volumes/cluster_space.h"
#include "common/base/format.h"
#include "meta/model/snapshots.h"

namespace curvefs::fs {
namespace {

// The lock on the directory excludes other mounts, so the lease never expires.
class LocalSpace final : public client::SpaceService {
 public:
  explicit LocalSpace(metaserver::StandaloneStore& copyset) : copyset_(copyset) {}

  Result<Lease> CurrentLease(PartitionId) override { return Lease{meta::kLocalOwner, SteadyTime::max()}; }
  std::vector<PartitionId> Partitions() override { return {PartitionId(0)}; }

  Result<Listing> List(PartitionId partition, bool reclaimable, uint64_t owner) override {
    const bool purging = copyset_.stats().orphans_waiting > 0;
    return copyset_.Read([&](const meta::Reader& reader) -> Result<Listing> {
      ASSIGN_OR_RETURN(const meta::PartitionRecord counters, reader.GetPartition(partition));
      const auto volume = meta::GetVolume(reader);
      if (!volume && volume.error().code() != Code::kNotFound) return Fail(volume.error());
      ASSIGN_OR_RETURN(const uint64_t retained, meta::RetainedVolumeBytes(reader, partition));
      Listing listing{.object_bytes = counters.volume_bytes + retained,
                      .purging = purging,
                      .volume = volume.value_or(meta::VolumeRecord()),
                      .owner = owner == 0 && reclaimable ? meta::kReleasedOwner : owner};
      if (listing.owner == 0) return listing;
      ASSIGN_OR_RETURN(listing.extents, meta::ReadSpaceAccount(reader, {partition, listing.owner}));
      return listing;
    });
  }

  Result<uint64_t> Init(uint64_t size) override {
    return copyset_.Mutate([&](meta::Txn& txn) { return meta::InitSpace(txn, size); });
  }
  Result<Allocation> Allocate(uint64_t owner, uint64_t size, uint64_t left_offset) override {
    return copyset_.Mutate([&](meta::Txn& txn) -> Result<Allocation> {
      ASSIGN_OR_RETURN(VolumeExtents extents,
                       meta::AllocateSpace(
                           txn, {.owner = owner, .size = size, .partial = true, .left_offset = left_offset}));
      ASSIGN_OR_RETURN(const meta::VolumeRecord volume, meta::GetVolume(txn));
      return Allocation{std::move(extents), volume.pool_bytes};
    });
  }
  Status Deallocate(uint64_t owner, const VolumeExtents& extents) override {
    return copyset_.Mutate([&](meta::Txn& txn) { return meta::DeallocateSpace(txn, owner, extents); });
  }
  Status Move(const meta::SpaceAccount& from, const meta::SpaceAccount& to,
              const VolumeExtents& extents) override {
    return copyset_.Mutate([&](meta::Txn& txn) { return meta::MoveSpace(txn, from, to, extents); });
  }

  // Releases what a crashed mount had reserved.
  Status ReleasePreviousReservation() {
    const PartitionId partition(0);
    for (;;) {
      ASSIGN_OR_RETURN(const Listing left, List(partition, /*reclaimable=*/false, meta::kLocalOwner));
      if (left.extents.empty()) return {};
      RETURN_IF_ERROR(Move({partition, meta::kLocalOwner}, {partition, meta::kReleasedOwner}, left.extents));
    }
  }

 private:
  metaserver::StandaloneStore& copyset_;
};

// Grows the volume to `size` if it is smaller.
Result<std::shared_ptr<client::SpaceManager>> AttachSpace(std::unique_ptr<client::SpaceService> service,
                                                          const OpenedObjects& opened, uint64_t size,
                                                          client::SpaceManagerOptions options = {}) {
  options.discard = [volume = opened.volume, ownership = opened.ownership](VolumeExtent range,
                                                                           SteadyTime start_by) -> Status {
    if (ownership != nullptr) RETURN_IF_ERROR(ownership->CheckWrite());
    const Status s = volume->device().Discard(range, start_by);
    return s == Code::kTimedOut && volume->device().stalled() ? Status(Code::kBusy, s.message()) : s;
  };
  auto manager = std::make_shared<client::SpaceManager>(std::move(service), std::move(options));
  ASSIGN_OR_RETURN(const uint64_t device_bytes, opened.volume->device().Size());
  ASSIGN_OR_RETURN(const uint64_t volume_bytes, manager->Open(size <= device_bytes ? size : 0));
  if (device_bytes < std::max(size, volume_bytes)) {
    return Fail(
        Code::kInvalid,
        fmt::format("{} is too small: it has {} bytes, but the volume has {}; restore the size of the "
                    "device, or make this machine rescan it",
                    opened.volume->url(), device_bytes, std::max(size, volume_bytes)));
  }
  opened.volume_store->SetAllocator(manager);
  return manager;
}

}  // namespace

Result<std::shared_ptr<client::SpaceManager>> AttachLocalSpace(metaserver::StandaloneStore& copyset,
                                                               const OpenedObjects& opened, bool read_only) {
  auto service = std::make_unique<LocalSpace>(copyset);
  if (read_only) return AttachSpace(std::move(service), opened, 0);
  RETURN_IF_ERROR(service->ReleasePreviousReservation());
  ASSIGN_OR_RETURN(const uint64_t device_bytes, opened.volume->device().Size());
  ASSIGN_OR_RETURN(auto manager,
                   AttachSpace(std::move(service), opened, std::min(device_bytes, kMaxVolumeBytes),
                               {.deletion_delay = std::chrono::milliseconds(20), .remote = false}));
  manager->Start();
  return manager;
}

Result<std::shared_ptr<client::SpaceManager>> AttachClusterSpace(client::ClusterMeta& meta,
                                                                 const proto::FsInfo& fs,
                                                                 const OpenedObjects& opened, bool read_only,
                                                                 client::SpaceManagerOptions options) {
  uint64_t size = read_only ? 0 : fs.volume().volume_size();
  if (!read_only && size == 0) {
    ASSIGN_OR_RETURN(size, opened.volume->device().Size());
  }
  return AttachSpace(std::make_unique<client::ClusterSpace>(meta), opened, size, std::move(options));
}

}  // namespace curvefs::fs
