#include "server/metaserver/replica/request_pipeline.h"

#include <vector>

#include "meta/kv/write_batch.h"

namespace curvefs::metaserver {

RequestPipeline::Evaluation::Evaluation(RequestPipeline& pipeline, FsId fs, DelegationGuard::Request request)
    : fs_(fs),
      request_(request),
      state_(request.mutation ? pipeline.proposals_.proposed_state() : pipeline.proposals_.applied_state()),
      locks_(state_, pipeline.file_systems_.ContextOf(fs), pipeline.clock_.Wall(), std::nullopt,
             meta::LockGuard::Partitions::kSome),
      delegations_(request.mode.txn_locks == TxnLocks::kCheck ? locks_ : state_, pipeline.delegations_,
                   pipeline.file_systems_.ContextOf(fs), request) {
  pipeline.exchange_.BeginEvaluation();
}

RequestPipeline::Recall RequestPipeline::RecallConflicts(Evaluation& evaluation, meta::Txn* txn) {
  const uint64_t session = evaluation.request_.session;
  const meta::Txn* may_wait = evaluation.request_.mode.on_delegation == OnDelegation::kHolder ? nullptr : txn;
  if (exchange_.MustWait(may_wait) || (may_wait != nullptr && trash_.MustWait(*may_wait))) {
    const Recall wait = InRequest(std::bind_front(&UsageExchange::Wait, &exchange_), /*timed=*/false);
    return [this, wait, fs = evaluation.fs_](std::function<void(Status)> then) {
      wait([this, fs, then = std::move(then)](Status s) {
        // The exchange recalls delegations before it applies a quota, so their holder is the likely cause.
        if (s.code() == Code::kUnavailable) {
          const auto [holder, age] = delegations_.OldestRecallIn(fs);
          if (age >= DelegationTable::kMaxWait) RecallWait::NoteHolder(holder);
        }
        then(std::move(s));
      });
    };
  }
  // A batch that cannot be built is rejected by Commit.
  const kv::WriteBatch batch = txn != nullptr ? txn->ToBatch().value_or(kv::WriteBatch()) : kv::WriteBatch();
  if (!batch.empty())
    evaluation.delegations_.CheckWrites(*txn, batch, file_systems_.FindTracker(txn->fs().fs));
  if (const DelegationConflict& conflict = evaluation.delegations_.conflict(); !conflict.empty()) {
    return InRequest([this, conflict, session](std::function<void(Status)> then) {
      delegations_.Recall(conflict, session, std::move(then));
    });
  }
  if (batch.empty()) return nullptr;
  const uint64_t recall =
      read_leases_.RecallConflicts(session, read_leases_.WriteSetOf(batch, evaluation.request_.mode));
  if (recall == 0) return nullptr;
  return InRequest([this, recall](std::function<void(Status)> then) {
    read_leases_.OnRecallDone(recall, [then = std::move(then)] { then(Status()); });
  });
}

RequestPipeline::Recall RequestPipeline::InRequest(Recall recall, bool timed) {
  return [this, timed, recall = std::move(recall),
          wait = RecallWait::Current()](std::function<void(Status)> then) {
    recall([this, timed, wait, began = clock_.Steady(), then = std::move(then)](Status s) {
      if (timed) wait->total += clock_.Steady() - began;
      const RecallWait::Scope scope(wait);
      then(std::move(s));
    });
  };
}

Status RequestPipeline::Commit(meta::Txn& txn, const Evaluation& evaluation, ProposalQueue::Done done) {
  const auto [session, mutation, mode] = evaluation.request_;
  ASSIGN_OR_RETURN(const kv::WriteBatch batch, txn.ToBatch());
  if (mode.txn_locks == TxnLocks::kCheck) {
    Status s = txn.moves_directory() ? evaluation.locks_.CheckDirectoryRename() : Status();
    if (s.ok()) s = evaluation.locks_.CheckWrites(batch);
    if (!s.ok()) {
      RecordLockConflict(s, evaluation);
      return s;
    }
  }
  const FsId fs = txn.fs().fs;
  UsageTracker* usage = file_systems_.FindTracker(fs);
  std::vector<meta::UsageChange> changes;
  if (usage != nullptr) {
    if (evaluation.delegations_.within_allowance()) txn.BypassQuotas();
    ASSIGN_OR_RETURN(changes, usage->Check(txn));
  }
  struct Effects {
    ReadLeaseManager::WriteSet leases;
    DelegationTable::Update delegations;
  };
  auto effects = std::make_shared<Effects>(Effects{.leases = read_leases_.WriteSetOf(batch, mode)});
  RETURN_IF_ERROR(proposals_.Propose(batch, [this, fs, counted = !changes.empty(), writer = session, effects,
                                             done = std::move(done)](const Status& s) {
    read_leases_.EndMutation(effects->leases, writer, s.ok());
    if (s.ok()) {
      delegations_.OnCommitted(effects->delegations, proposals_.proposed_state());
    } else if (proposals_.leads()) {
      // The indexes already include the failed batch. This is rare enough to justify rebuilding them.
      if (counted) file_systems_.RestartTracking(fs);
      if (effects->delegations.any) CURVEFS_CHECK(delegations_.Load(proposals_.proposed_state()).ok());
    }
    if (s.ok()) exchange_.AfterCommit(fs);
    done(s);
  }));
  read_leases_.BeginMutation(effects->leases, session);
  effects->delegations = delegations_.OnProposed(batch);
  // The counters follow the proposed state, against which the next mutation is evaluated.
  if (usage != nullptr) {
    if (!txn.new_orphans().empty()) trash_.NoteDeletions(fs, batch);
    exchange_.BeforeApply(fs, changes);
    usage->Apply(changes);
  }
  for (const InodeId orphan : txn.new_orphans()) on_new_orphan_({fs, orphan});
  return {};
}

}  // namespace curvefs::metaserver
