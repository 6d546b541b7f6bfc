#include "client/meta/meta_chunk_index.h"

#include <algorithm>
#include <utility>

#include "client/meta/request_context.h"
#include "common/base/blocking.h"
#include "common/base/cancellation.h"

namespace curvefs::client {
namespace {

constexpr uint32_t kObjectIdsPerRun = 256;
// Cached ids are discarded long before the metaserver withdraws them (meta::kGrantLifetime).
constexpr Duration kRunLifetime = std::chrono::hours(1);

}  // namespace

Result<std::vector<MetaChunkIndex::Appended>> MetaChunkIndex::Append(std::vector<meta::AppendRequest> files,
                                                                     const std::function<bool()>& wanted) {
  const MutationPrecondition precondition(wanted);
  auto replies = meta_.AppendChunks(files);
  if (!replies) DiscardRunIfDenied(files.front().inode, replies.error());
  return replies;
}

Result<std::vector<Status>> MetaChunkIndex::Replace(std::vector<meta::ReplaceRequest> requests) {
  auto statuses = meta_.ReplaceChunks(requests);
  if (!statuses && !requests.empty()) DiscardRunIfDenied(requests.front().inode, statuses.error());
  return statuses;
}

MetaChunkIndex::Run& MetaChunkIndex::RunOf(InodeId file) {
  const MutexLock lock(mu_);
  return runs_[PartitionOf(file)];
}

// The failure may mean that the grant of the cached ids is gone. The caller's retry then gets new ids.
void MetaChunkIndex::DiscardRunIfDenied(InodeId file, const Status& failure) {
  if (failure.code() != Code::kAccessDenied) return;
  Run& run = RunOf(file);
  BlockingLock lock(run.mu);
  run.next = run.end;
}

Result<ObjectId> MetaChunkIndex::AllocateObjectIds(InodeId file, uint32_t n) {
  Run& run = RunOf(file);
  if (!LockUnlessCancelled(run.mu)) return Fail(CancelledError());
  const AdoptedLock lock(run.mu);
  const SteadyTime now = Clock::System().Steady();
  if (n > run.end - run.next || (meta_.shared() && now >= run.expires)) {
    const uint32_t count = std::max(n, kObjectIdsPerRun);
    ASSIGN_OR_RETURN(const ObjectId first, meta_.AllocateObjectIds(PartitionOf(file), count));
    run.next = first.value;
    run.end = first.value + count;
    run.expires = now + kRunLifetime;
  }
  return ObjectId(std::exchange(run.next, run.next + n));
}

}  // namespace curvefs::client
