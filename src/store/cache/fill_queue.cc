#include "store/cache/fill_queue.h"

#include <utility>

namespace curvefs::store {

FillQueue::FillQueue(Writer write, bool waits) : write_(std::move(write)), waits_(waits) {}

FillQueue::~FillQueue() {
  const MutexLock lock(mu_);
  stop_ = true;
}

void FillQueue::Add(const ObjectName& name, uint32_t digest, BufferList data, bool may_wait) {
  constexpr size_t kMaxBytes = 64 << 20, kMaxObjects = 512;
  const SteadyTime until = Clock::System().Steady() + std::chrono::seconds(5);
  const size_t bytes = TotalSize(data);
  const MutexLock lock(mu_);
  while (!write_ || bytes_ + bytes > kMaxBytes || fills_.size() >= kMaxObjects) {
    if (!write_ || !waits_ || !may_wait || stalled_) return (void)++skipped_;
    if (!erased_.WaitUntil(mu_, until)) stalled_ = true;
  }
  if (!fills_.try_emplace(name, Fill{std::move(data), digest}).second) return;
  bytes_ += bytes;
  waiting_.push_back(name);
  writer_.FlushNow();
}

bool FillQueue::Contains(const ObjectName& name) const {
  const MutexLock lock(mu_);
  return fills_.contains(name);
}

std::optional<BufferList> FillQueue::Find(const ObjectName& name, uint32_t digest) const {
  const MutexLock lock(mu_);
  const auto found = fills_.find(name);
  if (found == fills_.end() || found->second.digest != digest) return std::nullopt;
  return found->second.data;
}

void FillQueue::Await(const ObjectName& name) {
  const MutexLock lock(mu_);
  while (fills_.contains(name)) erased_.Wait(mu_);
}

void FillQueue::Cancel(const ObjectName& name) {
  const MutexLock lock(mu_);
  if (fills_.contains(name) && std::erase(waiting_, name) > 0) Erase(name);
  while (fills_.contains(name)) erased_.Wait(mu_);
}

void FillQueue::AwaitAll() {
  const MutexLock lock(mu_);
  // A cache that serves others may never be idle, so later objects do not count.
  std::vector<ObjectName> names;
  for (const auto& [name, fill] : fills_) names.push_back(name);
  for (const ObjectName& name : names) {
    while (fills_.contains(name)) erased_.Wait(mu_);
  }
}

bool FillQueue::stalled() const {
  const MutexLock lock(mu_);
  return stalled_;
}

uint64_t FillQueue::skipped() const {
  const MutexLock lock(mu_);
  return skipped_;
}

void FillQueue::Erase(const ObjectName& name) {
  bytes_ -= TotalSize(fills_.extract(name).mapped().data);
  stalled_ = false;
  erased_.NotifyAll();
}

void FillQueue::WriteWaiting() {
  RelockableMutexLock lock(mu_);
  while (!stop_ && !waiting_.empty()) {
    const ObjectName name = std::move(waiting_.front());
    waiting_.pop_front();
    if (!waiting_.empty()) writer_.FlushNow();
    const BufferList data = fills_.at(name).data;
    lock.Unlock();
    write_(name, data);
    lock.Lock();
    Erase(name);
  }
}

}  // namespace curvefs::store
