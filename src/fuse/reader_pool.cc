#include "fuse/reader_pool.h"

namespace curvefs::fuse {

bool ReaderPool::Enter() {
  Waiter me;
  MutexLock lock(mu_);
  if (stopped_) return false;
  waiting_.push_back(&me);
  CallWanted();
  while (!me.called && !stopped_) me.wake.Wait(mu_);
  if (!me.called) std::erase(waiting_, &me);
  return me.called;
}

void ReaderPool::CallWanted() {
  for (; readers_ < wanted_ && !waiting_.empty(); waiting_.pop_back()) {
    ++readers_;
    waiting_.back()->called = true;
    waiting_.back()->wake.NotifyOne();
  }
}

void ReaderPool::Leave() {
  MutexLock lock(mu_);
  --readers_;
  CallWanted();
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
  if (wanted_ >= most_ || readers_ < wanted_) return;
  ++wanted_;
  CallWanted();
}

void ReaderPool::Stop() {
  MutexLock lock(mu_);
  stopped_ = true;
  for (Waiter* waiter : waiting_) waiter->wake.NotifyOne();
}

}  // namespace curvefs::fuse
