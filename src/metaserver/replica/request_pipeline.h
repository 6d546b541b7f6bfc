// RequestPipeline runs reads and mutations on the leader of a copyset.
//
// A mutation passes these stages:
//   1. It is rejected if another session holds the write lease.
//   2. It is evaluated against the applied state plus all pending proposals.
//   3. Conflicting read leases are recalled. After waiting for a recall, the mutation starts over.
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

#include "base/clock.h"
#include "base/ids.h"
#include "base/status.h"
#include "kv/view.h"
#include "meta/lock_guard.h"
#include "meta/txn.h"
#include "metaserver/inode_ref.h"
#include "metaserver/replica/file_system_table.h"
#include "metaserver/replica/proposal_queue.h"
#include "metaserver/replica/read_lease_manager.h"
#include "metaserver/replica/read_views.h"
#include "metaserver/replica/request_mode.h"
#include "metaserver/replica/write_lease_table.h"

namespace curvefs::metaserver {

class RequestPipeline {
 public:
  // All references must outlive the pipeline. `on_new_orphan` is called for each inode that a proposed
  // mutation turns into an orphan.
  RequestPipeline(ProposalQueue& proposals, FileSystemTable& file_systems, WriteLeaseTable& write_leases,
                  ReadLeaseManager& read_leases, ReadViews& pins, const Clock& clock,
                  std::function<void(InodeRef)> on_new_orphan)
      : proposals_(proposals),
        file_systems_(file_systems),
        write_leases_(write_leases),
        read_leases_(read_leases),
        pins_(pins),
        clock_(clock),
        on_new_orphan_(std::move(on_new_orphan)) {}

  // Evaluates f(meta::Txn&), which returns a Status or a Result<T>, and replicates the transaction if `f`
  // succeeds. Calls done(result) exactly once, after everything that `f` read or wrote is committed.
  //
  // kNotLeader, kUnavailable, kWrongPartition and kLocked mean that the mutation had no effect. kTimedOut
  // means that its outcome is unknown. If the mutation conflicts with a read lease, `f` runs again after this
  // call has returned.
  template <typename F, typename Done>
  void Mutate(FsId fs, F&& f, Done done, RequestMode mode) {
    using R = decltype(f(std::declval<meta::Txn&>()));
    if (!proposals_.leads()) return done(ErrorAs<R>(Code::kNotLeader));
    if (Status s = write_leases_.AdmitOrRecall(fs, 0, mode.origin); !s.ok()) return done(ErrorAs<R>(s));
    const meta::LockGuard guard = GuardOf(proposals_.proposed_state(), fs);
    const meta::LockGuard* checked = mode.txn_locks == TxnLocks::kCheck ? &guard : nullptr;
    meta::Txn txn(checked != nullptr ? *checked : proposals_.proposed_state(), file_systems_.ContextOf(fs),
                  clock_.Wall());
    R result = f(txn);
    if (const Status* error = ErrorOf(result)) {
      RecordLockConflict(*error, checked);
      // The caller retries these errors, so they need not reflect a committed state.
      if (error->code() == Code::kLocked || error->code() == Code::kWrongPartition)
        return done(std::move(result));
    }
    if (ErrorOf(result) != nullptr || txn.empty())
      return ReplyAfterPending(std::move(result), std::move(done));
    if (const uint64_t recall = read_leases_.RecallConflicts(0, txn)) {
      auto retry = std::make_shared<std::pair<std::decay_t<F>, Done>>(std::forward<F>(f), std::move(done));
      return read_leases_.OnRecallDone(recall, [this, fs, mode, retry] {
        pins_.WhenResumed(
            [this, fs, mode, retry] { Mutate(fs, std::move(retry->first), std::move(retry->second), mode); });
      });
    }
    auto reply = std::make_shared<std::pair<R, Done>>(std::move(result), std::move(done));
    const Status rejected = Commit(txn, checked, 0, [reply](const Status& s) {
      reply->second(s.ok() ? std::move(reply->first) : ErrorAs<R>(s));
    });
    if (!rejected.ok()) reply->second(ErrorAs<R>(rejected));
  }

  // A linearizable read. Evaluates f(const meta::Reader&) against a state that includes every mutation that
  // was committed before this call, and calls done(result). `session` is the caller's session, or 0.
  template <typename F, typename Done>
  void Read(FsId fs, F f, Done done, RequestMode mode, uint64_t session) {
    using R = decltype(f(std::declval<const meta::Reader&>()));
    proposals_.group().Read(
        [this, fs, mode, session, f = std::move(f), done = std::move(done)](const Status& s) {
          if (!s.ok()) return done(ErrorAs<R>(s));
          if (Status admitted = write_leases_.AdmitOrRecall(fs, session, mode.origin); !admitted.ok())
            return done(ErrorAs<R>(admitted));
          const meta::LockGuard guard = GuardOf(proposals_.applied_state(), fs);
          const meta::LockGuard* checked = mode.txn_locks == TxnLocks::kCheck ? &guard : nullptr;
          R result = f(meta::Reader(checked != nullptr ? *checked : proposals_.applied_state(),
                                    file_systems_.ContextOf(fs)));
          if (const Status* error = ErrorOf(result)) RecordLockConflict(*error, checked);
          done(std::move(result));
        });
  }

  // The remaining methods are the building blocks of Mutate, for callers that evaluate a transaction
  // themselves.

  // Returns a view of `state` that enforces transaction locks and partition ownership.
  meta::LockGuard GuardOf(const kv::View& state, FsId fs) const {
    return {state, file_systems_.ContextOf(fs), clock_.Wall(), std::nullopt,
            meta::LockGuard::Partitions::kSome};
  }

  // Runs stages 4 and 5. A null `guard` skips the check of transaction locks. `session` made the mutation, or
  // is 0. If this fails, nothing was proposed and `done` never runs.
  Status Commit(meta::Txn& txn, const meta::LockGuard* guard, uint64_t session, ProposalQueue::Done done);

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
  // Sets locked_by() if `error` is kLocked and `guard` is not null.
  void RecordLockConflict(const Status& error, const meta::LockGuard* guard) {
    if (guard != nullptr && error.code() == Code::kLocked) locked_by_ = guard->by();
  }

 private:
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
  WriteLeaseTable& write_leases_;
  ReadLeaseManager& read_leases_;
  ReadViews& pins_;
  const Clock& clock_;
  const std::function<void(InodeRef)> on_new_orphan_;
  meta::LockedBy locked_by_;
};

}  // namespace curvefs::metaserver
