// LazyStore wraps a store that is unreachable at mount time. It probes the store in the background until the
// probe succeeds. Until then every operation waits for a limited time and then fails with kIo.
//
// This lets a mount start during an outage: a disk cache in front of this store serves the data that it has,
// and buffers writes.
#pragma once

#include <atomic>
#include <functional>
#include <memory>

#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "store/forwarding_store.h"

namespace curvefs::store {

struct LazyStoreOptions {
  // Checks that the store works and belongs to this file system. Called by one thread at a time; may block.
  std::function<Status()> probe;
  Duration timeout = std::chrono::seconds(60);  // How long an operation waits for the store.
  // The pause between probes doubles from the first value to the second.
  Duration initial_backoff = std::chrono::milliseconds(500);
  Duration max_backoff = std::chrono::seconds(5);
};

// Thread-safe.
class LazyStore final : public ForwardingStore {
 public:
  // `why` is the error of the caller's own, failed probe.
  LazyStore(std::unique_ptr<ObjectStore> inner, LazyStoreOptions options, Status why);
  ~LazyStore() override;  // Waits for a probe in progress.

  bool reached() const { return reached_.load(std::memory_order_acquire); }
  // Stops probing, and makes operations fail at once instead of waiting. Used at process exit.
  void GiveUp();

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override;
  Status Sync(std::span<const ObjectName> names) override;
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override;
  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override;
  Status DeleteMany(std::span<const ObjectName> names) override;
  Result<ObjectStat> Stat(const ObjectName& name) override;
  Result<Timestamp> WrittenAt(const ObjectName& name) override;
  Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) override;
  Result<Timestamp> StoreTime() override { return ObjectStore::StoreTime(); }  // Waits in Put.

 private:
  void Probe();
  Status WaitUntilReachable();  // Returns ok once the store may be used.

  const LazyStoreOptions options_;
  std::atomic<bool> reached_{false};

  Mutex mu_;  // A leaf in the lock order.
  CondVar changed_;
  Status last_error_ CURVEFS_GUARDED_BY(mu_);          // The error of the last probe.
  SteadyTime timed_out_at_ CURVEFS_GUARDED_BY(mu_){};  // When WaitUntilReachable last timed out.
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  bool logged_ CURVEFS_GUARDED_BY(mu_) = false;
  Duration backoff_ CURVEFS_GUARDED_BY(mu_) = options_.initial_backoff;
  DeferredTask prober_{options_.initial_backoff, [this] { Probe(); }};
};

}  // namespace curvefs::store
