#include "store/lazy_store.h"

#include <algorithm>
#include <utility>

#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/log.h"

namespace curvefs::store {

LazyStore::LazyStore(std::unique_ptr<ObjectStore> inner, LazyStoreOptions options, Status why)
    : ForwardingStore(std::move(inner)), options_(std::move(options)), last_error_(std::move(why)) {
  prober_.Schedule();
}

LazyStore::~LazyStore() {
  GiveUp();
}

void LazyStore::GiveUp() {
  MutexLock lock(mu_);
  stop_ = true;
  changed_.NotifyAll();
}

void LazyStore::Probe() {
  if (MutexLock lock(mu_); stop_) return;
  Status s = options_.probe();
  MutexLock lock(mu_);
  if (s.ok()) {
    LogInfo("the data store is now reachable");
    reached_.store(true, std::memory_order_release);
    changed_.NotifyAll();
    return;
  }
  // The store is reachable but unusable, which needs an operator.
  if (s.code() != Code::kUnavailable && !std::exchange(logged_, true))
    LogError("the data store is reachable but cannot be used", {{"error", s}});
  last_error_ = std::move(s);
  backoff_ = std::min(2 * backoff_, options_.max_backoff);
  prober_.ScheduleAt(Clock::System().Steady() + backoff_);
}

Status LazyStore::WaitUntilReachable() {
  if (reached()) return {};
  AboutToBlock();
  // Retries that directly follow a timeout, by the kernel or by the data cache, do not wait again.
  constexpr Duration kImmediateRetry = std::chrono::milliseconds(500);
  const SteadyTime began = Clock::System().Steady(), until = began + options_.timeout;
  MutexLock lock(mu_);
  const bool repeated = began < timed_out_at_ + kImmediateRetry;
  while (!repeated && !stop_ && !reached() && Clock::System().Steady() < until) {
    if (!WaitUnlessCancelled(changed_, mu_, until)) return CancelledError();
  }
  if (reached()) return {};
  if (!repeated) timed_out_at_ = Clock::System().Steady();
  return {Code::kIo,
          "the data store has been unavailable since the file system was mounted: " + last_error_.message()};
}

Result<uint32_t> LazyStore::Put(const ObjectName& name, const BufferList& data) {
  RETURN_IF_ERROR(WaitUntilReachable());
  return inner_->Put(name, data);
}

Status LazyStore::Sync(std::span<const ObjectName> names) {
  RETURN_IF_ERROR(WaitUntilReachable());
  return inner_->Sync(names);
}

Status LazyStore::Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) {
  RETURN_IF_ERROR(WaitUntilReachable());
  return inner_->Read(name, digest, offset, out, n);
}

Result<std::shared_ptr<Buffer>> LazyStore::ReadWhole(const ObjectName& name, uint32_t digest) {
  RETURN_IF_ERROR(WaitUntilReachable());
  return inner_->ReadWhole(name, digest);
}

Status LazyStore::DeleteMany(std::span<const ObjectName> names) {
  RETURN_IF_ERROR(WaitUntilReachable());
  return inner_->DeleteMany(names);
}

Result<ObjectStat> LazyStore::Stat(const ObjectName& name) {
  RETURN_IF_ERROR(WaitUntilReachable());
  return inner_->Stat(name);
}

Result<Timestamp> LazyStore::WrittenAt(const ObjectName& name) {
  RETURN_IF_ERROR(WaitUntilReachable());
  return inner_->WrittenAt(name);
}

Status LazyStore::ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) {
  RETURN_IF_ERROR(WaitUntilReachable());
  return inner_->ListDetails(from, visit, foreign);
}

}  // namespace curvefs::store
