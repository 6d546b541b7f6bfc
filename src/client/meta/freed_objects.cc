#include "client/meta/freed_objects.h"

#include <algorithm>
#include <span>
#include <utility>
#include <vector>

#include "common/base/log.h"

namespace curvefs::client {

using proto::MetaCall;

namespace {

constexpr size_t kDeleteBatch = 1000;  // Objects per delete request.
constexpr Duration kRetryDelay =
    std::chrono::seconds(35);  // Longer than a metaserver reserves the deletion work for one mount.

}  // namespace

std::vector<proto::FreedObject> DeletionDelay::Admit(std::vector<proto::FreedObject> listed,
                                                     const CacheRounds& now, SteadyTime time) {
  if (held_.empty()) {
    if (now.empty()) return listed;
    held_ = std::move(listed);
    since_ = now;
    held_at_ = time;
    return {};
  }
  std::erase_if(stalled_,
                [&](const auto& c) { return !now.contains(c.first) || now.at(c.first) != c.second; });
  for (const auto& [cache, first] : since_) {
    const auto it = now.find(cache);
    if (it == now.end() || it->second.round >= first.round + kRounds || stalled_.contains(cache)) continue;
    if (!it->second.of_subtree || time - held_at_ < kMaxSubtreeDelay) return {};
    stalled_.insert(*it);
  }
  return std::exchange(held_, {});
}

Result<size_t> FreedObjects::DeleteSome() {
  size_t deleted = 0;
  Status failure;
  for (const auto& copyset : meta_.router().ConnectAll()) {
    auto some = DeleteSome(*copyset);
    if (some) deleted += *some;
    if (!some && failure.ok()) failure = some.error();
  }
  if (!failure.ok()) return Fail(std::move(failure));
  return deleted;
}

Result<size_t> FreedObjects::DeleteSome(CopysetClient& copyset) {
  ASSIGN_OR_RETURN(const auto listed, copyset.CallInSession<proto::ListFreedResponse>(
                                          MetaCall::kListFreed, proto::ListFreedRequest()));
  if (listed.object_size() == 0) return size_t{0};
  std::vector<proto::FreedObject> freed(listed.object().begin(), listed.object().end());
  if (rounds_) {
    ASSIGN_OR_RETURN(const CacheRounds now, rounds_());
    freed = held_[copyset.copyset()].Admit(std::move(freed), now, Clock::System().Steady());
    if (freed.empty()) return size_t{0};
  }
  for (size_t at = 0; at < freed.size(); at += kDeleteBatch) {
    const size_t end = std::min(freed.size(), at + kDeleteBatch);
    RETURN_IF_ERROR(Release(std::span(freed).subspan(at, end - at)));
    proto::DropFreedRequest drop;
    drop.mutable_object()->Assign(freed.begin() + static_cast<std::ptrdiff_t>(at),
                                  freed.begin() + static_cast<std::ptrdiff_t>(end));
    const auto dropped = copyset.Mutate<proto::DropFreedResponse>(MetaCall::kDropFreed, std::move(drop));
    if (!dropped && dropped.error().code() == Code::kBusy) return at;  // Another mount has taken over.
    if (!dropped) return Fail(dropped.error());
  }
  return freed.size();
}

Status FreedObjects::Release(std::span<const proto::FreedObject> freed) {
  std::vector<store::ObjectName> names;
  std::map<PartitionId, proto::ReturnLoansRequest> loans;
  for (const proto::FreedObject& object : freed) {
    const ObjectId id(object.chunk_id());
    if (meta::IsLoan(id)) {
      loans[PartitionId(object.block())].add_loan_id(id.value);
    } else {
      names.push_back(
          {id, object.block(), object.compaction(), meta_.object_fs(), InodeId(object.inode_id())});
    }
  }
  if (!names.empty()) RETURN_IF_ERROR(objects_.DeleteMany(names));
  for (auto& [lender, request] : loans) {
    const auto session = meta_.router().SessionFor(lender);
    if (!session && session.error().code() == Code::kIo) continue;  // The partition has never existed.
    if (!session) return session.error();
    request.mutable_header()->set_partition_id(lender.value);
    const auto returned =
        (*session)->client->Mutate<proto::ReturnLoansResponse>(MetaCall::kReturnLoans, request);
    if (!returned) return returned.error();
  }
  return {};
}

void FreedObjectsTask::RunRound() {
  // After a failure, pause long enough for another mount to take over.
  if (retry_at_ && Clock::System().Steady() < *retry_at_) return task_.Schedule();
  const Result<size_t> deleted = paused_ ? 0 : freed_.DeleteSome();
  meta_.RunMaintenance();
  if (!deleted && !retry_at_)
    LogWarning("failed to delete freed objects; will retry",
               {{"fs", meta_.fs()}, {"error", deleted.error()}});
  if (deleted && retry_at_) LogInfo("deletion of freed objects has resumed", {{"fs", meta_.fs()}});
  retry_at_ = deleted ? std::nullopt : std::optional(Clock::System().Steady() + kRetryDelay);
  deleted.value_or(0) > 0 ? task_.FlushNow() : task_.Schedule();
}

}  // namespace curvefs::client
