#include "common/base/mutex.h"

namespace curvefs {

bool Mutex::LockScheduled(SteadyTime deadline) {
  while (!mu_.try_lock()) {
    if (!Scheduler::Current()->Wait(this, deadline)) return false;
  }
  return true;
}

// No other thread runs between Unlock and Wait, so no notification is lost.
bool CondVar::WaitScheduled(Mutex& mu, SteadyTime deadline) {
  mu.Unlock();
  const bool woken = Scheduler::Current()->Wait(this, deadline);
  mu.Lock();
  return woken;
}

}  // namespace curvefs
