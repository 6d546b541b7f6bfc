// OwnedState: the metadata of a cluster's file system that nobody else uses, to be repaired: all of it, in
// memory, under the file system's write leases (docs/adr/0016-checks-of-a-cluster.md), one of each copyset
// that has some of it. Who wants to use it meanwhile waits. Not thread-safe.
#pragma once

#include <map>
#include <memory>
#include <set>

#include "base/deferred_task.h"
#include "base/ids.h"
#include "base/status.h"
#include "client/rpc/copyset_client.h"
#include "kv/store.h"
#include "kv/write_batch.h"

namespace curvefs::tools {

class OwnedState {
 public:
  // Where each partition is. They keep no leases, and outlive this.
  using Copysets = std::map<PartitionId, client::CopysetClient*>;

  // What transactions between partitions have left is finished first. kBusy: others use it, and do not stop
  // within 45 s.
  static Result<std::unique_ptr<OwnedState>> Take(Copysets copysets, FsId fs);
  // Gives the leases back. If nobody answers they end with the sessions.
  ~OwnedState();
  OwnedState(const OwnedState&) = delete;
  OwnedState& operator=(const OwnedState&) = delete;

  const kv::View& view() const { return *store_; }
  // Committed by the cluster when it returns; by one copyset after the other, so after an error perhaps in
  // part, and whoever repairs then begins anew. kStale: a lease is lost, and nothing more can be changed.
  Status Commit(const kv::WriteBatch& batch);

 private:
  explicit OwnedState(Copysets copysets);
  Status TakeLeases();
  void GiveBack();
  Status FinishTransactions();
  Status ReadAll(FsId fs);
  Status ReadKind(client::CopysetClient& copyset, const std::string& prefix);

  const Copysets copysets_;
  std::set<client::CopysetClient*> all_;  // each once
  std::unique_ptr<kv::KVStore> store_;
  Seq seq_ = 0;
  DeferredTask sign_of_life_;
};

}  // namespace curvefs::tools
