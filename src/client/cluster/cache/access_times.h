// AccessTimes batches this mount's access time updates, so that a read never waits for a metaserver. Updates
// are sent within kDelay, and the mount reports the new times itself until then. A crash loses the pending
// updates. Thread-safe.
#pragma once

#include <atomic>
#include <unordered_map>

#include "client/cluster/rpc/copyset_client.h"
#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"
#include "meta/model/records.h"

namespace curvefs::client {

class AccessTimes {
 public:
  static constexpr Duration kDelay = std::chrono::seconds(1);

  // `copyset` must outlive this object.
  explicit AccessTimes(CopysetClient& copyset, Duration delay = kDelay);
  // Waits for a call in flight. Pending updates are lost; call Finish() first to send them.
  ~AccessTimes() { send_task_.Stop(); }

  void Note(InodeId inode, Timestamp time);
  // Overlays a pending update on attributes from a metaserver.
  void Apply(meta::Inode* inode);
  // Cancels the inode's pending update, and waits for one in flight. Call before setting the access time
  // explicitly.
  void Forget(InodeId inode);
  // Sends all pending updates.
  void Flush() { Send(Duration()); }
  // Like Flush(), with a short timeout, and stops the background task. Used at unmount.
  void Finish();
  bool IsEmpty() const { return !any_; }  // No update is pending or in flight.

 private:
  using Times = std::unordered_map<InodeId, Timestamp>;
  void Send(Duration timeout);

  CopysetClient& copyset_;
  std::atomic<bool> any_{false};  // Either of the two maps is non-empty.
  Mutex mu_;
  CondVar sent_;
  Times pending_ CURVEFS_GUARDED_BY(mu_);
  Times in_flight_ CURVEFS_GUARDED_BY(mu_);  // The updates of the call in flight.
  Mutex send_mu_;                            // Serializes Send(). Acquired before `mu_`.
  DeferredTask send_task_;
};

}  // namespace curvefs::client
