// Asking again what is far away: when it is worth it, and a wait in between.
#pragma once

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"

namespace curvefs::client {

// Nobody answered, or whoever did is no leader any more.
constexpr bool IsRetryable(Code code) {
  return code == Code::kNotLeader || IsNoReply(code);
}

inline void PauseFor(Duration time) {
  Mutex mu;
  CondVar never;
  const MutexLock lock(mu);
  for (const SteadyTime until = Clock::System().Steady() + time; Clock::System().Steady() < until;)
    never.WaitUntil(mu, until);
}

}  // namespace curvefs::client
