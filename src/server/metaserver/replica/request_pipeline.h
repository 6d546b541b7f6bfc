// RequestPipeline runs reads and mutations on the leader of a copyset.
//
// A mutation passes these stages:
//   1. It is rejected if another session holds the repair lock.
//   2. It is evaluated against the applied state plus all pending proposals.
//   3. It obtains quota from other copysets. Conflicting delegations and then conflicting read leases are
//      recalled. After waiting for any of these, the mutation starts over.
//   4. Its writes are checked against transaction locks and quotas.
//   5. The batch is proposed to Raft, and the caller gets the result once the batch is applied.
//
// Not thread-safe; it belongs to the event loop of the copyset. A callback may run before the call returns.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <type_traits>
#include <utility>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/copyset/inode_ref.h"
#include "meta/kv/view.h"
#include "meta/model/lock_guard.h"
#include "meta/model/txn.h"
#include "server/metaserver/delegation/delegation_guard.h"
#include "server/metaserver/quotas/usage_exchange.h"
#include "server/metaserver/replica/file_system_table.h"
#include "server/metaserver/replica/proposal_queue.h"
#include "server/metaserver/replica/read_lease_manager.h"
#include "server/metaserver/replica/read_views.h"
#include "server/metaserver/replica/recall_wait.h"
#include "server/metaserver/replica/repair_lock_table.h"
#include "server/metaserver/replica/request_mode.h"
#include "server/metaserver/replica/trash_limiter.h"

namespace curvefs::metaserver {

class RequestPipeline {
 public:
  // All references must outlive the pipeline. `on_new_orphan` is called for each inode that a proposed
  // mutation turns into an orphan.
  RequestPipeline(ProposalQueue& proposals, FileSystemTable& file_systems, RepairLockTable& repair_locks,
                  DelegationTable& delegations, ReadLeaseManager& read_leases, ReadViews& pins,
                  UsageExchange& exchange, TrashLimiter& trash, const Clock& clock,
                  std::function<void(InodeRef)> on_new_orphan)
      : proposals_(proposals),
        file_systems_(file_systems),
        repair_locks_(repair_locks),
        delegations_(delegations),
        read_leases_(read_leases),
        pins_(pins),
        exchange_(exchange),
        trash_(trash),
        clock_(clock),
        on_new_orphan_(std::move(on_new_orphan)) {}

  // Evaluates f(meta::Txn&), which returns a Status or a Result<T>, and replicates the transaction if `f`
  // succeeds. Calls done(result) exactly once, after everything that `f` read or wrote is committed.
  //
  // kNotLeader, kUnavailable, kWrongPartition and kLocked mean that the mutation had no effect. kTimedOut
  // means that its outcome is unknown. If the mutation conflicts with a lease or a delegation, `f` runs again
  // after this call has returned.
  template <typename F, typename Done>
  void Mutate(FsId fs, F&& f, Done done, RequestMode mode) {
    using R = decltype(f(std::declval<meta::Txn&>()));
    if (!proposals_.leads()) return done(ErrorAs<R>(Code::kNotLeader));
    if (Status s = repair_locks_.Admit(fs, 0, mode.repair_lock); !s.ok()) return done(ErrorAs<R>(s));
    Evaluation evaluation(*this, fs, {.session = mode.on_behalf_of, .mutation = true, .mode = mode});
    meta::Txn txn(evaluation.view(), file_systems_.ContextOf(fs), clock_.Wall());
    R result = f(txn);
    const Status* error = ErrorOf(result);
    if (const Recall recall = RecallConflicts(evaluation, error == nullptr ? &txn : nullptr)) {
      auto retry = std::make_shared<std::pair<std::decay_t<F>, Done>>(std::forward<F>(f), std::move(done));
      return recall([this, fs, mode, retry](const Status& s) {
        if (!s.ok()) return retry->second(ErrorAs<R>(s));
        pins_.WhenResumed(
            [this, fs, mode, retry] { Mutate(fs, std::move(retry->first), std::move(retry->second), mode); });
      });
    }
    if (error != nullptr) {
      RecordLockConflict(*error, evaluation);
      // The caller retries these errors, so they need not reflect a committed state.
      if (error->code() == Code::kLocked || error->code() == Code::kWrongPartition)
        return done(std::move(result));
    }
    if (error != nullptr || txn.empty()) return ReplyAfterPending(std::move(result), std::move(done));
    auto reply = std::make_shared<std::pair<R, Done>>(std::move(result), std::move(done));
    const Status rejected = Commit(txn, evaluation, [reply](const Status& s) {
      reply->second(s.ok() ? std::move(reply->first) : ErrorAs<R>(s));
    });
    if (!rejected.ok()) reply->second(ErrorAs<R>(rejected));
  }

  // A linearizable read. Evaluates f(const meta::Reader&) against a state that includes every mutation that
  // was committed before this call, and calls done(result). `session` is the caller's session, or 0. If the
  // read conflicts with a delegation, `f` runs again.
  template <typename F, typename Done>
  void Read(FsId fs, F f, Done done, RequestMode mode, uint64_t session) {
    using R = decltype(f(std::declval<const meta::Reader&>()));
    proposals_.group().Read([this, fs, mode, session, f = std::move(f), done = std::move(done),
                             wait = RecallWait::Current()](const Status& s) {
      const RecallWait::Scope scope(wait);
      if (!s.ok()) return done(ErrorAs<R>(s));
      if (Status admitted = repair_locks_.Admit(fs, session, mode.repair_lock); !admitted.ok())
        return done(ErrorAs<R>(admitted));
      Evaluation evaluation(*this, fs, {.session = session, .mode = mode});
      R result = f(meta::Reader(evaluation.view(), file_systems_.ContextOf(fs)));
      if (const Recall recall = RecallConflicts(evaluation, nullptr)) {
        return recall([this, fs, mode, session, f, done](const Status& recalled) {
          if (!recalled.ok()) return done(ErrorAs<R>(recalled));
          Read(fs, f, done, mode, session);
        });
      }
      if (const Status* error = ErrorOf(result)) RecordLockConflict(*error, evaluation);
      done(std::move(result));
    });
  }

  // The remaining methods are the building blocks of Mutate, for callers that evaluate a transaction
  // themselves.

  // One evaluation of a request. Its view enforces what the request's mode asks for: partition ownership,
  // transaction locks and delegations. A mutation sees the proposed state, and a read the applied state.
  class Evaluation {
   public:
    Evaluation(RequestPipeline& pipeline, FsId fs, DelegationGuard::Request request);
    const kv::View& view() const { return delegations_; }

   private:
    friend class RequestPipeline;
    const FsId fs_;
    const RecallWait::Scope wait_{RecallWait::Current() ? RecallWait::Current()
                                                        : std::make_shared<RecallWait>()};
    const DelegationGuard::Request request_;
    const kv::View& state_;
    const meta::LockGuard locks_;
    DelegationGuard delegations_;
  };

  // Registers the function that runs when a recall has finished: with OK if the request must start over, and
  // otherwise with the error for the client. The function does not run inside this call.
  using Recall = std::function<void(std::function<void(Status)>)>;
  // Runs stage 3. `txn` is the transaction of a mutation that has succeeded, or null. Returns null if the
  // request may proceed. Otherwise the caller must discard its result and call the returned function.
  Recall RecallConflicts(Evaluation& evaluation, meta::Txn* txn);

  // Runs stages 4 and 5. If this fails, nothing was proposed and `done` never runs.
  Status Commit(meta::Txn& txn, const Evaluation& evaluation, ProposalQueue::Done done);

  // Delivers the result of an evaluation that wrote nothing. The result is valid only if the proposals that
  // it read commit and this replica is still the leader, so it waits for both.
  template <typename R, typename Done>
  void ReplyAfterPending(R result, Done done) {
    auto reply = std::make_shared<std::pair<R, Done>>(std::move(result), std::move(done));
    proposals_.WaitForPending(
        [reply](const Status& s) { reply->second(s.ok() ? std::move(reply->first) : ErrorAs<R>(s)); });
  }

  // The transaction that caused the last kLocked error. Valid inside the callback that receives that error.
  const meta::LockedBy& locked_by() const { return locked_by_; }
  void set_locked_by(const meta::LockedBy& by) { locked_by_ = by; }
  // Sets locked_by() if `error` is a kLocked from the evaluation's view.
  void RecordLockConflict(const Status& error, const Evaluation& evaluation) {
    if (evaluation.request_.mode.txn_locks == TxnLocks::kCheck && error.code() == Code::kLocked &&
        evaluation.locks_.by().txn != meta::TransactionId())
      locked_by_ = evaluation.locks_.by();
  }

 private:
  // Returns a function that resumes with the current RecallWait, and adds the time to it if `timed`.
  Recall InRequest(Recall recall, bool timed = true);

  // These helpers treat Status and Result<T> alike. ErrorOf returns null on success.
  static const Status* ErrorOf(const Status& s) { return s.ok() ? nullptr : &s; }
  template <typename T>
  static const Status* ErrorOf(const Result<T>& result) {
    return result.has_value() ? nullptr : &result.error();
  }
  template <typename R>
  static R ErrorAs(const Status& s) {
    if constexpr (std::is_same_v<R, Status>) {
      return s;
    } else {
      return std::unexpected(s);
    }
  }

  ProposalQueue& proposals_;
  FileSystemTable& file_systems_;
  RepairLockTable& repair_locks_;
  DelegationTable& delegations_;
  ReadLeaseManager& read_leases_;
  ReadViews& pins_;
  UsageExchange& exchange_;
  TrashLimiter& trash_;
  const Clock& clock_;
  const std::function<void(InodeRef)> on_new_orphan_;
  meta::LockedBy locked_by_;
};

}  // namespace curvefs::metaserver
