// OrphanCollector decides when the leader may purge an orphan, and runs the steps of an OrphanPurger through
// Raft.
//
// An orphan is retained while a session has it open, during the grace period after a failover, and while a
// repair lock hides the open files of clients. A new orphan is also retained for a short time, because a
// client may have opened it under a read lease or a delegation and not reported that yet.
//
// It has state only on the leader. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <cstdint>
#include <map>

#include "common/base/ids.h"
#include "meta/copyset/inode_ref.h"
#include "meta/copyset/orphan_purger.h"
#include "server/metaserver/replica/file_system_table.h"
#include "server/metaserver/replica/proposal_queue.h"
#include "server/metaserver/replica/read_views.h"
#include "server/metaserver/replica/repair_lock_table.h"
#include "server/metaserver/replica/request_pipeline.h"
#include "server/metaserver/session/session_table.h"

namespace curvefs::metaserver {

class OrphanCollector {
 public:
  // All arguments must outlive the collector.
  OrphanCollector(RequestPipeline& pipeline, const ProposalQueue& proposals, FileSystemTable& file_systems,
                  const RepairLockTable& repair_locks, const SessionTable& sessions, ReadViews& pins);

  void StepDown();
  // Finds the orphans that may be purged, and starts purging them. Call it about once a second on the leader,
  // but not during the grace period.
  void Scan();

  // Records that a mutation is turning the inode into an orphan.
  void AddOrphan(InodeRef orphan) {
    intact_[orphan] = scans_ + 1;
    UpdateCharge(orphan);
  }
  // Makes an orphan count against its quotas while it is open or waits for a link, and not otherwise. Does
  // nothing for any other inode.
  void UpdateCharge(InodeRef inode);
  // Retains an inode that was created without a link and is not open, so that its creator has about a minute
  // to link it.
  void WaitForLink(InodeRef orphan) { intact_[orphan] = scans_ + kScansToWaitForLink; }
  // Returns true if the inode became an orphan in this term and its purge has not started. A client that
  // looked it up before the last unlink may still open it.
  bool IsIntact(InodeRef orphan) const { return intact_.contains(orphan); }
  void MarkPurgeStarted(InodeRef orphan) { intact_.erase(orphan); }
  // Returns true if an orphan of the file system is being purged, or will be within two scans.
  bool HasPendingPurge(FsId fs) const;
  // Returns the directory from which an inode was deleted if it has been purged in the last seconds, and
  // otherwise 0. `curvefs top` attributes the operations on the inode to that directory.
  InodeId FormerParentOf(InodeRef purged) const;

 private:
  static constexpr int kScansToWaitForLink = 60;

  bool MayPurge(InodeRef orphan) const;
  meta::Reader ProposedState(FsId fs) const {
    return {proposals_.proposed_state(), file_systems_.ContextOf(fs)};
  }
  void PurgeNextBatch();

  RequestPipeline& pipeline_;
  const ProposalQueue& proposals_;
  FileSystemTable& file_systems_;
  const RepairLockTable& repair_locks_;
  const SessionTable& sessions_;
  ReadViews& pins_;

  OrphanPurger purger_;
  uint64_t scans_ = 0;
  std::map<InodeRef, uint64_t> intact_;  // The value is the last scan that must skip the orphan.
  absl::flat_hash_map<InodeRef, InodeId> former_parents_[2];  // The second has the older ones.
};

}  // namespace curvefs::metaserver
