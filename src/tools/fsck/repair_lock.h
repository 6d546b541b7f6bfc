// Holds the repair lock in every copyset of a cluster file system, which allows writing raw records. Other
// clients wait until this object is destroyed. See docs/design/metadata.md. Not thread-safe.
#pragma once

#include <map>
#include <memory>
#include <vector>

#include "common/base/deferred_task.h"
#include "meta/kv/write_batch.h"
#include "tools/fsck/cluster_state.h"

namespace curvefs::tools {

class RepairLock {
 public:
  // Resolves abandoned cross-partition transactions, and acquires the locks in the sessions of `state`, which
  // can therefore still read. Returns kBusy if other clients are still using the file system after 45 s.
  static Result<std::unique_ptr<RepairLock>> Acquire(ClusterState& state);
  // Releases the locks. If that fails, they expire with the sessions.
  ~RepairLock();

  // Commits `batch`. That is not atomic across copysets, so the caller must start its repair again after an
  // error. Returns kStale if a lock has been lost.
  Status Write(const kv::WriteBatch& batch);

 private:
  explicit RepairLock(client::ConsistentCut& copysets);
  Status AcquireLocks();
  void ReleaseLocks();

  std::map<PartitionId, std::shared_ptr<client::CopysetClient>> copysets_;
  std::vector<client::CopysetClient*> all_;  // The distinct clients in `copysets_`.
  DeferredTask heartbeat_;
};

}  // namespace curvefs::tools
