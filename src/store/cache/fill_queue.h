// FillQueue holds the objects that wait to be written to a read cache, and writes them in the background.
// Reads can use their data meanwhile.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <vector>

#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "store/object_store.h"

namespace curvefs::store {

// Thread-safe. An object stays in the queue until its write has returned.
class FillQueue {
 public:
  using Writer = std::function<void(const ObjectName&, const BufferList&)>;

  // If `write` is null, all objects are skipped. If `waits`, Add blocks while the queue is full, unless that
  // takes several seconds.
  FillQueue(Writer write, bool waits);
  ~FillQueue();  // Waits for the running writes, and drops the others.

  // Skips the object if the queue is full.
  void Add(const ObjectName& name, uint32_t digest, BufferList data, bool may_wait = true);
  bool Contains(const ObjectName& name) const;
  std::optional<BufferList> Find(const ObjectName& name, uint32_t digest) const;
  // Both wait until the object has left the queue. Cancel drops it unless its write has started.
  void Await(const ObjectName& name);
  void Cancel(const ObjectName& name);
  void AwaitAll();

  bool stalled() const;  // Add has given up waiting, and no write has finished since.
  uint64_t skipped() const;

 private:
  struct Fill {
    BufferList data;
    uint32_t digest = 0;
  };
  void WriteWaiting();
  void Erase(const ObjectName& name) CURVEFS_REQUIRES(mu_);

  const Writer write_;
  const bool waits_;
  mutable Mutex mu_;  // A leaf in the lock order.
  CondVar erased_;
  std::map<ObjectName, Fill> fills_ CURVEFS_GUARDED_BY(mu_);
  std::deque<ObjectName> waiting_ CURVEFS_GUARDED_BY(mu_);  // Those whose write has not started.
  uint64_t bytes_ CURVEFS_GUARDED_BY(mu_) = 0, skipped_ CURVEFS_GUARDED_BY(mu_) = 0;
  bool stalled_ CURVEFS_GUARDED_BY(mu_) = false, stop_ CURVEFS_GUARDED_BY(mu_) = false;
  DeferredTask writer_{[this] { WriteWaiting(); }, /*max_runs=*/2};
};

}  // namespace curvefs::store
