#include "common/base/cancellation.h"

#include <algorithm>
#include <utility>

#include "common/base/blocking.h"

namespace curvefs {
namespace {

thread_local CancellationScope* current_scope = nullptr;

SteadyTime Now() {
  return Clock::System().Steady();
}

}  // namespace

CancellationScope::CancellationScope(std::function<bool()> cancelled)
    : cancelled_(std::move(cancelled)), outer_(std::exchange(current_scope, this)) {}

CancellationScope::~CancellationScope() {
  current_scope = outer_;
}

bool IsCancelled() {
  return current_scope != nullptr && current_scope->cancelled_ && current_scope->cancelled_();
}

Status CancelledError() {
  return {Code::kInterrupted, "the request was cancelled because its process or the mount is exiting"};
}

bool WaitUnlessCancelled(CondVar& cv, Mutex& mu, SteadyTime until) {
  if (current_scope == nullptr || !current_scope->cancelled_) {
    if (until == SteadyTime::max()) {
      cv.Wait(mu);
    } else {
      cv.WaitUntil(mu, until);
    }
    return true;
  }
  SteadyTime& next_check = current_scope->next_check_;
  if (next_check == SteadyTime()) next_check = Now() + kCancellationInterval;
  cv.WaitUntil(mu, std::min(until, next_check));
  if (Now() < next_check) return true;
  mu.Unlock();
  const bool cancelled = IsCancelled();
  mu.Lock();
  next_check = Now() + kCancellationInterval;
  return !cancelled;
}

bool LockUnlessCancelled(Mutex& mu) CURVEFS_NO_THREAD_SAFETY_ANALYSIS {
  if (mu.TryLock()) return true;
  AboutToBlock();
  if (current_scope == nullptr) {
    mu.Lock();
    return true;
  }
  while (!mu.TryLockFor(kCancellationInterval)) {
    if (IsCancelled()) return false;
  }
  return true;
}

}  // namespace curvefs
