// AccessTimes batches this mount's access time updates, so that a read never waits for a metaserver. Updates
// are sent within kDelay, and the mount reports the new times itself until then. A crash loses the pending
// updates. Thread-safe.
#pragma once

#include <atomic>
#include <deque>

#include "client/meta/net/copyset_client.h"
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
  // Stops the background task, and sends all pending updates with a short timeout. Used at unmount.
  void Finish();

 private:
  void Send(Duration timeout);

  CopysetClient& copyset_;
  InodeTable& table_ = copyset_.inodes();
  Mutex& mu_ = table_.mu;
  std::atomic<bool> any_{false};  // An update may be pending or in flight.
  CondVar sent_;
  std::deque<InodeId> queue_ CURVEFS_GUARDED_BY(mu_);  // Includes all inodes with an unsent time.
  DeferredTask send_task_;
};

}  // namespace curvefs::client
