#include "metaserver/replica/object_jobs.h"

#include "metaserver/space.h"

namespace curvefs::metaserver {

bool ObjectJobs::Claim(uint64_t session, FsId fs, Job job) {
  Owner& owner = claims_[{fs, job}];
  const SteadyTime now = clock_.Steady();
  if (owner.session != session && now < owner.until) return false;
  owner = {.session = session, .until = now + kClaimTime};
  return true;
}

// Object ids are never reused, so it is harmless if two clients delete the same object. No object leaks,
// because its record is removed only after the object.
Result<std::vector<object::ObjectName>> ObjectJobs::ListFreed(uint64_t session, FsId fs, size_t max) {
  std::vector<object::ObjectName> names;
  Status failure;
  RETURN_IF_ERROR(ForEachPartition(state_, [&](FsId owner, PartitionId partition) {
    if (owner == fs) failure = FindFreed(state_, fs, partition, &names, max);
    return failure.ok() && names.size() < max;
  }));
  RETURN_IF_ERROR(failure);
  if (!names.empty() && !Claim(session, fs, Job::kDelete)) names.clear();
  return names;
}

}  // namespace curvefs::metaserver
