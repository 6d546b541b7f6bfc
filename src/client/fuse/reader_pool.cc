#include "client/fuse/reader_pool.h"

namespace curvefs::fuse {

bool ReaderPool::Enter() {
  Waiter me;
  MutexLock lock(mu_);
  if (stopped_) return false;
  waiting_.push_back(&me);
  PromoteWaiters();
  while (!me.promoted && !stopped_) me.wake.Wait(mu_);
  if (!me.promoted) std::erase(waiting_, &me);
  return me.promoted;
}

void ReaderPool::PromoteWaiters() {
  for (; readers_ < wanted_ && !waiting_.empty(); waiting_.pop_back()) {
    ++readers_;
    waiting_.back()->promoted = true;
    waiting_.back()->wake.NotifyOne();
  }
}

void ReaderPool::Leave() {
  MutexLock lock(mu_);
  --readers_;
  PromoteWaiters();
}

bool ReaderPool::LeaveIfSpare() {
  MutexLock lock(mu_);
  if (readers_ < 2) return false;
  --readers_;
  wanted_ = readers_;
  return true;
}

void ReaderPool::Grow() {
  MutexLock lock(mu_);
  if (wanted_ >= max_readers_ || readers_ < wanted_) return;
  ++wanted_;
  PromoteWaiters();
}

void ReaderPool::Stop() {
  MutexLock lock(mu_);
  stopped_ = true;
  for (Waiter* waiter : waiting_) waiter->wake.NotifyOne();
}

}  // namespace curvefs::fuse
