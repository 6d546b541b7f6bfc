#include "client/fuse/reader_pool.h"

namespace curvefs::fuse {

bool ReaderPool::Enter() {
  MutexLock lock(mu_);
  if (stopped_) return false;
  if (readers_ < wanted_) {
    ++readers_;
    return true;
  }
  const auto me = waiting_.emplace_back(std::make_shared<Waiter>());
  const SteadyTime until = Clock::System().Steady() + park_timeout_;
  while (!me->promoted && !stopped_ && me->wake.WaitUntil(mu_, until)) {
  }
  if (!me->promoted) std::erase(waiting_, me);
  return me->promoted;
}

void ReaderPool::FillVacancy(RelockableMutexLock& lock) {
  std::shared_ptr<Waiter> next;
  if (!waiting_.empty()) {
    next = std::move(waiting_.back());
    waiting_.pop_back();
    next->promoted = true;
    ++readers_;
  }
  lock.Unlock();  // Otherwise the worker would wake up only to wait for the mutex.
  next ? next->wake.NotifyOne() : need_worker_();
}

void ReaderPool::Leave() {
  RelockableMutexLock lock(mu_);
  --readers_;
  FillVacancy(lock);
}

bool ReaderPool::LeaveIfSpare() {
  MutexLock lock(mu_);
  if (readers_ < 2) return false;
  --readers_;
  wanted_ = readers_;
  return true;
}

void ReaderPool::Grow() {
  RelockableMutexLock lock(mu_);
  if (wanted_ >= max_readers_ || readers_ < wanted_) return;
  ++wanted_;
  FillVacancy(lock);
}

void ReaderPool::Stop() {
  MutexLock lock(mu_);
  stopped_ = true;
  for (const auto& waiter : waiting_) waiter->wake.NotifyOne();
}

}  // namespace curvefs::fuse
