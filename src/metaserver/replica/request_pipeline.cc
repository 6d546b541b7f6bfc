#include "metaserver/replica/request_pipeline.h"

#include <vector>

#include "kv/write_batch.h"

namespace curvefs::metaserver {

Status RequestPipeline::Commit(meta::Txn& txn, const meta::LockGuard* guard, uint64_t session,
                               ProposalQueue::Done done) {
  ASSIGN_OR_RETURN(const kv::WriteBatch batch, txn.ToBatch());
  if (guard != nullptr) {
    Status s = txn.moves_directory() ? guard->CheckDirectoryRename() : Status();
    if (s.ok()) s = guard->CheckWrites(batch);
    if (!s.ok()) {
      RecordLockConflict(s, guard);
      return s;
    }
  }
  const FsId fs = txn.fs().fs;
  UsageTracker* usage = file_systems_.FindTracker(fs);
  std::vector<meta::UsageChange> changes;
  if (usage != nullptr) {
    ASSIGN_OR_RETURN(changes, usage->Check(txn));
  }
  auto writes = std::make_shared<const ReadLeaseManager::WriteSet>(read_leases_.WriteSetOf(batch));
  RETURN_IF_ERROR(proposals_.Propose(batch, [this, fs, counted = !changes.empty(), session, writes,
                                             done = std::move(done)](const Status& s) {
    read_leases_.EndMutation(*writes, session, s.ok());
    // The counters already include the failed batch. This is rare enough to justify a full recount.
    if (!s.ok() && counted && proposals_.leads()) file_systems_.RestartTracking(fs);
    done(s);
  }));
  read_leases_.BeginMutation(*writes);
  for (const InodeId orphan : txn.new_orphans()) on_new_orphan_({fs, orphan});
  // The counters follow the proposed state, against which the next mutation is evaluated.
  if (usage != nullptr) usage->Apply(changes);
  return {};
}

}  // namespace curvefs::metaserver
