// TrashLimiter stops a tenant from filling the store through the trash faster than the background pass trims
// it (docs/design/metadata.md). It follows the large files that subtree tokens have recently deleted. Once
// those alone clearly exceed a directory quota, the oldest are dropped, and writes below the directory wait
// until they are freed.
//
// Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <deque>
#include <map>
#include <vector>

#include "meta/copyset/inode_ref.h"
#include "meta/model/ops/trash.h"
#include "server/metaserver/replica/file_system_table.h"
#include "server/metaserver/replica/proposal_queue.h"

namespace curvefs::metaserver {

class TrashLimiter {
 public:
  // The references must outlive this object.
  TrashLimiter(const ProposalQueue& proposals, FileSystemTable& file_systems, const Clock& clock)
      : proposals_(proposals), file_systems_(file_systems), clock_(clock) {}

  // Call it with a proposed batch, before the usage counters apply it.
  void NoteDeletions(FsId fs, const kv::WriteBatch& batch);
  bool MustWait(const meta::Txn& txn) const;
  // Returns the operations that drop the excess. Call it about once a second.
  std::vector<std::pair<FsId, meta::DropTombstonesOp>> TakeExcess();
  void StepDown() { accounts_.clear(); }

 private:
  struct Deleted {
    meta::TombstoneId id;
    uint64_t bytes = 0;
    SteadyTime when;
  };
  struct Account {
    std::deque<Deleted> files;  // The oldest first.
    uint64_t bytes = 0;         // Their sum.
    uint64_t quota_bytes = 0;
    SteadyTime freeing_until;

    bool exceeded() const { return bytes - bytes / 5 > quota_bytes; }
    void PopOldest() {
      bytes -= files.front().bytes;
      files.pop_front();
    }
  };

  const ProposalQueue& proposals_;
  FileSystemTable& file_systems_;
  const Clock& clock_;
  std::map<InodeRef, Account> accounts_;  // By the directory that has the quota.
};

}  // namespace curvefs::metaserver
