// Exclusive access to the metadata of a cluster file system, for repairs. An ExclusiveState holds the repair
// lock in every copyset of the file system and a temporary copy of the metadata. Other clients wait
// until it is destroyed. See ADR 0016. Not thread-safe.
#pragma once

#include <map>
#include <memory>
#include <set>

#include "client/cluster/rpc/copyset_client.h"
#include "common/base/deferred_task.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/kv/store.h"
#include "meta/kv/write_batch.h"
#include "meta/model/snapshots.h"

namespace curvefs::tools {

class ExclusiveState {
 public:
  // The client for each partition. The clients must not use read leases, and must outlive this object.
  using Copysets = std::map<PartitionId, client::CopysetClient*>;

  // Resolves abandoned cross-partition transactions, acquires the locks and reads the metadata. Returns
  // kBusy if other clients are still using the file system after 45 s.
  static Result<std::unique_ptr<ExclusiveState>> Acquire(Copysets copysets, FsId fs);
  // Releases the locks. If that fails, they expire with the sessions.
  ~ExclusiveState();
  ExclusiveState(const ExclusiveState&) = delete;
  ExclusiveState& operator=(const ExclusiveState&) = delete;

  const kv::View& view() const { return *store_; }
  // Commits `batch` in the cluster and applies it to view(). The commit is not atomic across copysets, so the
  // caller must start its repair again after an error. Returns kStale if a lock has been lost.
  Status Commit(const kv::WriteBatch& batch);
  // Like Commit, but leaves view() unchanged.
  Status Write(const kv::WriteBatch& batch);

 private:
  explicit ExclusiveState(Copysets copysets);
  Status AcquireLocks();
  void ReleaseLocks();
  Status FinishTransactions();
  Status ReadAll(FsId fs);
  Status ReadKind(client::CopysetClient& copyset, const std::string& prefix);

  const Copysets copysets_;
  std::set<client::CopysetClient*> all_;  // The distinct clients in `copysets_`.
  std::unique_ptr<kv::KVStore> store_;
  meta::VersionKeeper versions_;
  Seq seq_ = 0;
  DeferredTask heartbeat_;
};

}  // namespace curvefs::tools
