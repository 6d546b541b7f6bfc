#include "server/metaserver/replica/object_jobs.h"

#include "meta/copyset/space.h"
#include "meta/model/volume_space.h"

namespace curvefs::metaserver {

bool ObjectJobs::Claim(uint64_t session, FsId fs, Job job) {
  Owner& owner = claims_[{fs, job}];
  const SteadyTime now = clock_.Steady();
  if (owner.session != session && now < owner.until && SessionExists(state_, owner.session)) return false;
  owner = {.session = session, .until = now + kClaimTime};
  return true;
}

// Object ids are never reused, so it is harmless if two clients delete the same object. No object leaks,
// because its record is removed only after the object.
Result<std::vector<store::ObjectName>> ObjectJobs::ListFreed(uint64_t session, FsId fs, size_t max) {
  std::vector<store::ObjectName> names;
  ASSIGN_OR_RETURN(const auto partitions, ListPartitions(state_, fs));
  for (const PartitionId partition : partitions) {
    if (names.size() < max) RETURN_IF_ERROR(FindFreed(state_, fs, partition, &names, max));
  }
  if (!names.empty() && !Claim(session, fs, Job::kDelete)) names.clear();
  return names;
}

Result<uint64_t> ObjectJobs::FindReclaimableOwner(const meta::Reader& reader, PartitionId partition) {
  ASSIGN_OR_RETURN(const auto owners, meta::ListSpaceOwners(reader, partition));
  const SteadyTime now = clock_.Steady();
  auto& ended = ended_[{reader.fs().fs, partition}];
  const auto known = std::exchange(ended, {});
  uint64_t reclaimable = 0;
  for (const uint64_t owner : owners) {
    if (owner != meta::kReleasedOwner) {
      if (SessionExists(state_, owner)) continue;
      const SteadyTime since = ended[owner] = known.contains(owner) ? known.at(owner) : now;
      if (now - since < std::chrono::seconds(kVolumeQuarantineSeconds)) continue;
    }
    if (reclaimable == 0) reclaimable = owner;
  }
  return reclaimable;
}

}  // namespace curvefs::metaserver
