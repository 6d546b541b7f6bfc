#include "client/data/budget.h"

#include <algorithm>

#include "common/base/blocking.h"
#include "common/base/cancellation.h"

namespace curvefs::data {
namespace {

// A single failure may be transient, so waiters give the retry this long.
constexpr Duration kRetryGrace = std::chrono::seconds(2);

}  // namespace

bool Budget::Fits(uint64_t n, bool overdraw) const {
  const uint64_t limit = limit_ + (overdraw ? overdraft_ : 0);
  return used_ <= limit && n <= limit - used_;
}

bool Budget::TryAcquire(uint64_t n, bool overdraw) {
  MutexLock lock(mu_);
  if (!Fits(n, overdraw)) return false;
  used_ += n;
  return true;
}

void Budget::Release(uint64_t n) {
  if (n == 0) return;
  MutexLock lock(mu_);
  CURVEFS_CHECK(n <= used_);
  used_ -= n;
  failures_ = 0;
  exhausted_ = false;
  if (waiters_ > 0) freed_.NotifyAll();
}

void Budget::BeginWait() {
  MutexLock lock(mu_);
  ++waiters_;
}

Status Budget::Wait(uint64_t n, bool overdraw, SteadyTime until) {
  CURVEFS_CHECK(n <= limit_);
  AboutToBlock();
  MutexLock lock(mu_);
  Status s = WaitLocked(n, overdraw, until);
  --waiters_;
  return s;
}

Status Budget::WaitLocked(uint64_t n, bool overdraw, SteadyTime until) {
  const SteadyTime began = Clock::System().Steady();
  while (!Fits(n, overdraw)) {
    const SteadyTime now = Clock::System().Steady();
    // An older failure does not count, because the store may have recovered since.
    const bool failed = failures_ > 0 && failed_at_ >= began;
    if (failed && (failures_ >= 2 || now >= failed_at_ + kRetryGrace)) {
      exhausted_ |= overdraw;
      return error_;
    }
    // The kernel may have thousands of writeback requests queued. They must not wait one after another.
    if (overdraw && exhausted_) return error_;
    if (now >= until) return Code::kTimedOut;
    if (!WaitUnlessCancelled(freed_, mu_, failed ? std::min(until, failed_at_ + kRetryGrace) : until))
      return CancelledError();
  }
  return {};
}

void Budget::FlushFailed(const Status& error) {
  MutexLock lock(mu_);
  error_ = error;
  failed_at_ = Clock::System().Steady();
  ++failures_;
  freed_.NotifyAll();
}

uint64_t Budget::used() const {
  MutexLock lock(mu_);
  return used_;
}

bool Budget::has_waiters() const {
  MutexLock lock(mu_);
  return waiters_ > 0;
}

}  // namespace curvefs::data
