// Syncer makes the changes of nodes durable and marks those nodes as clean, on request and in the background.
// It also finds the paths of the nodes that have had a loss, and logs them. Thread-safe.
#pragma once

#include <atomic>
#include <functional>
#include <span>
#include <vector>

#include "client/meta/meta_client.h"
#include "client/vfs/node_table.h"
#include "common/base/deferred_task.h"

namespace curvefs::vfs {

class Syncer {
 public:
  // The references must outlive this object. `store_attributes` commits the attributes that are left in the
  // write buffer of a node after its data.
  Syncer(NodeTable& nodes, client::MetaClient& meta, const VfsOptions& options,
         std::function<void(Node&)> store_attributes);

  // Starts a background round after VfsOptions::sync_interval. Never blocks.
  void Schedule() { task_.Schedule(); }
  void Stop() { task_.Stop(); }  // Idempotent.

  // These wait until the acknowledged mutations of the node's partition, or of all partitions, are durable or
  // recorded as lost. They flush no file data and report no loss.
  Status SyncNode(Node& node);
  Status SyncAll();

  // Makes fsync fail if a write-back cache has lost objects since the last call.
  void CheckLostObjects();
  // Logs the losses that have not been logged yet. May send requests.
  void LogLosses();
  // See Admin::ListLosses.
  std::vector<LostPath> ListLosses();

 private:
  // Runs `sync`, and then marks those of `nodes` as clean that it has covered.
  Status SyncAround(std::span<const NodeRef> nodes, const std::function<Status()>& sync);
  void RunRound();

  NodeTable& nodes_;
  client::MetaClient& meta_;
  const VfsOptions& options_;
  const std::function<void(Node&)> store_attributes_;
  std::atomic<uint64_t> lost_objects_{0};
  Mutex objects_mu_;  // Held while a loss of objects is being recorded.
  Mutex log_mu_;      // Held during LogLosses.
  uint64_t logged_losses_ CURVEFS_GUARDED_BY(log_mu_) = 0;
  DeferredTask task_;
};

}  // namespace curvefs::vfs
