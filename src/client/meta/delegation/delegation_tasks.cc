// Delegations: the task that sends batches, and the task that has deferred data stored.
#include <algorithm>

#include "client/meta/delegation/delegations.h"
#include "common/base/injected_bug.h"
#include "common/base/log.h"

namespace curvefs::client {
namespace {

// A delegation is returned after this long without a mutation of the mount, or of the inodes that it covers.
constexpr Duration kMountIdle = std::chrono::milliseconds(400);
constexpr Duration kDelegationIdle = std::chrono::seconds(1);
constexpr Duration kIdleCheckInterval = std::chrono::milliseconds(50);
constexpr size_t kHeldBeforeEviction = 8'192;

constexpr Duration kStalledRetryInterval = std::chrono::milliseconds(250);
// After the store has failed, close(2) stores data itself for this long, and so reports the errors.
constexpr Duration kPauseAfterStall = std::chrono::seconds(30);
constexpr Duration kResendPause = std::chrono::milliseconds(100);
constexpr Duration kNoTimeout = std::chrono::hours(24 * 365 * 100);

}  // namespace

// ---- The sender

void Delegations::RunSender() {
  const MutexLock lock(mu_);
  OperationQueue& queue = state_.queue();
  while (!stop_) {
    if (session_ended_) Reset({Code::kFenced, "the metaserver has ended the session"}, 0);
    if (const bool holds = !state_.delegations().empty(); std::exchange(in_budget_, holds) != holds)
      copyset_.budget().CountDelegatingCopyset(holds ? 1 : -1);
    const SteadyTime now = Clock::System().Steady();
    if (now >= next_idle_check_) {
      ReturnUnneeded(now);
      next_idle_check_ = now + kIdleCheckInterval;
    }
    const bool due = flush_to_ > queue.taken() || (queued_at_ && now >= *queued_at_ + kBatchDelay);
    const bool with_operations = due && queue.LastCut() > queue.taken();
    returns_due_ = returns_due_ && !state_.Returnable(queue.last()).empty();
    if (with_operations || return_all_ || (returns_due_ && !state_.Returnable(queue.taken()).empty())) {
      Send(state_.TakeBatch(with_operations));
      continue;
    }
    // If the queue is due but blocked, the data writer schedules this task.
    SteadyTime until = state_.delegations().empty() ? SteadyTime::max() : next_idle_check_;
    if (queued_at_ && !due) until = std::min(until, *queued_at_ + kBatchDelay);
    return sender_.ScheduleAt(until);
  }
  if (queue.last() > queue.committed())
    Reset({Code::kUnavailable, "the mount stopped before they were sent"}, 0);
}

// Returns the idle delegations, and the least recently used ones if there are too many.
void Delegations::ReturnUnneeded(SteadyTime now) {
  std::vector<std::pair<SteadyTime, InodeId>> held;
  for (const auto& [inode, delegation] : state_.delegations()) {
    if (delegation.phase == Phase::kHeld) held.emplace_back(delegation.used_at, inode);
    returns_due_ |= delegation.phase == Phase::kDraining;
  }
  std::ranges::sort(held);
  const bool too_many = held.size() > kHeldBeforeEviction ||
                        state_.records().bytes() > copyset_.budget().DelegationShareBytes() / 2;
  const size_t evicted = too_many ? (held.size() + 1) / 2 : 0;
  // Returning them in bulk costs fewer commits.
  const bool any_idle = !held.empty() && now - held.front().first >= kDelegationIdle;
  for (size_t i = 0; i < held.size(); ++i) {
    const bool idle =
        now - mutated_at_ >= kMountIdle || (any_idle && now - held[i].first >= kDelegationIdle * 3 / 4);
    if (i < evicted || idle) RequestReturn(held[i].second);
  }
}

Result<proto::ApplyOperationsResponse> Delegations::Transmit(const proto::ApplyOperationsRequest& request,
                                                             uint64_t session) {
  if (request.operation().empty() && request.returned_inode_id().empty() && !request.return_all())
    return proto::ApplyOperationsResponse();
  for (;; SleepFor(kResendPause)) {
    auto response = copyset_.Mutate<proto::ApplyOperationsResponse>(proto::MetaCall::kApplyOperations,
                                                                    request, kNoTimeout, nullptr, session);
    const Code code = response ? Code::kOk : response.error().code();
    const bool transient = code == Code::kIo || code == Code::kNoMemory || code == Code::kInterrupted ||
                           code == Code::kUnavailable;
    if (!transient || copyset_.session() != session) return response;
    if (const MutexLock lock(mu_); stop_) return response;
    LogWarning("failed to commit delegated operations; will retry",
               {{"copyset", copyset_.copyset()}, {"error", response.error()}});
  }
}

void Delegations::Send(DelegationState::Batch batch) {
  OperationQueue& queue = state_.queue();
  batch.request.set_return_all(return_all_);
#if CURVEFS_INJECTED_BUGS
  for (const auto& [inode, delegation] : state_.delegations()) {
    if (delegation.phase == Phase::kDraining && InjectedBug("return_early"))
      batch.request.add_returned_inode_id(inode.value);
  }
#endif
  if (queue.taken() == queue.last()) queued_at_.reset();
  // Other mounts can modify these inodes as soon as the batch commits, and no lease would be recalled.
  std::vector<InodeId> leaving;
  for (const InodeId delegation : batch.returned) {
    for (const InodeId inode : state_.records().CoveredBy(delegation)) {
      if (state_.Find(delegation)->granted || copyset_.inodes().Get(inode).is_open())
        leaving.push_back(inode);
    }
  }
  copyset_.leases().NotifyChanged(leaving);
  changed_.NotifyAll();  // The queue has space again.
  const uint64_t session = session_;
  mu_.Unlock();
  const auto response = Transmit(batch.request, session);
  mu_.Lock();

  if (!response) {
    const bool again = return_all_;
    Reset(response.error(), batch.reported_operations);
    if (again) changed_.WaitUntil(mu_, Clock::System().Steady() + kResendPause);
    return;
  }
  ++counters_.batches;
  return_all_ = false;
  const SteadyTime now = Clock::System().Steady();
  for (const InodeId inode : batch.returned) {
    if (const SteadyTime recalled_at = state_.Find(inode)->recalled_at; recalled_at != SteadyTime())
      counters_.recall_time += now - recalled_at;
  }
  // The lease cache did not see the delegated operations.
  const std::vector<InodeId> dropped = state_.NoteCommitted(batch, *response);
  if (dropped.empty() || !InjectedBug("keep_lease_cache")) copyset_.leases().Invalidate(dropped);
  changed_.NotifyAll();
  if (batch.returned.empty()) return;
  mu_.Unlock();
  on_return_();
  mu_.Lock();
}

// Later operations may depend on those that were lost, so all of them go.
void Delegations::Reset(const Status& why, size_t lost_in_flight) {
  std::vector<SessionLoss> losses;
  const size_t lost = lost_in_flight + state_.Clear(&losses);
  copyset_.leases().ClearLocked();
  if (lost > 0 && !InjectedBug("hide_loss")) {
    counters_.lost_operations += lost;
    LogError("lost acknowledged operations that were not yet committed",
             {{"copyset", copyset_.copyset()}, {"session", session_}, {"operations", lost}, {"error", why}});
    for (const SessionLoss& loss : losses) on_loss_(loss);
  }
  // If the leader only rejected the batch, it still records the delegations. A refused token cannot return
  // them.
  const bool rejected = why.code() != Code::kFenced && copyset_.session() == session_;
  return_all_ = rejected && !return_all_;
  if (!rejected) session_ = 0;
  session_ended_ = deferrals_paused_ = false;
  valid_until_ = {};
  queued_at_.reset();
  deferred_at_.reset();
  changed_.NotifyAll();
  data_writer_.FlushNow();
}

// ---- The data writer

void Delegations::RunDataWriter() {
  const MutexLock lock(mu_);
  OperationQueue& queue = state_.queue();
  while (!stop_) {
    const SteadyTime now = Clock::System().Steady();
    const bool any = queue.deferred_files() > queue.stalled_files();
    if (!any) deferred_at_.reset();
    if (any && (flush_to_ > queue.LastCut() || !deferred_at_ || now >= *deferred_at_ + kDataDelay)) {
      StoreDeferred(/*stalled=*/false);
    } else if (queue.stalled_files() > 0 && now >= next_retry_) {
      StoreDeferred(/*stalled=*/true);
      next_retry_ = Clock::System().Steady() + kStalledRetryInterval;
    } else if (any || queue.stalled_files() > 0) {
      return data_writer_.ScheduleAt(any ? *deferred_at_ + kDataDelay : next_retry_);
    } else {
      deferrals_paused_ = false;
      return;
    }
  }
}

void Delegations::StoreDeferred(bool stalled) {
  OperationQueue& queue = state_.queue();
  const std::vector<InodeId> files = queue.DeferredFiles(stalled);
  const uint64_t through = queue.last();
  const bool urgent = awaited_ > queue.taken();
  if (!stalled) deferred_at_.reset();
  data_writer_id_ = std::this_thread::get_id();
  mu_.Unlock();
  std::vector<InodeId> failed = files;
  {
    const MutexLock running(handler_mu_);
    mu_.Lock();
    const DeferredDataHandler handler = handler_;
    mu_.Unlock();
    if (handler) failed = handler(files, urgent);
  }
  mu_.Lock();
  data_writer_id_ = {};

  std::ranges::sort(failed);
  for (const InodeId file : files) {
    if (std::ranges::binary_search(failed, file)) {
      queue.NoteStalled(file);
    } else {
      queue.NoteStored(file, through);
    }
  }
  if (queue.stalled_files() > 0) {
    no_deferrals_until_ = Clock::System().Steady() + kPauseAfterStall;
    LogWarning(
        "failed to store the data of closed files; other mounts wait for their directories until a retry "
        "succeeds",
        {{"copyset", copyset_.copyset()}, {"files", queue.stalled_files()}});
  }
  // A file that was modified again after newer files were deferred ties this round to the next. That could go
  // on forever, so the next round takes no new files.
  deferrals_paused_ = queue.LastCut() < through;
  flush_to_ = std::max(flush_to_, through);
  returns_due_ = true;
  sender_.FlushNow();
}

}  // namespace curvefs::client
