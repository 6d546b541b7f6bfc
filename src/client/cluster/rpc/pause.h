// Helpers for retrying remote calls.
#pragma once

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::client {

// Returns whether the call failed because no server replied, or because the server is not the leader.
constexpr bool IsRetryable(Code code) {
  return code == Code::kNotLeader || IsNoReply(code);
}

// Blocks the calling thread for `time`.
inline void PauseFor(Duration time) {
  Mutex mu;
  CondVar never;
  const MutexLock lock(mu);
  for (const SteadyTime until = Clock::System().Steady() + time; Clock::System().Steady() < until;)
    never.WaitUntil(mu, until);
}

}  // namespace curvefs::client
