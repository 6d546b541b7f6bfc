// The time by which the kernel may delay the timers of a thread; see PR_SET_TIMERSLACK(2const).
#pragma once

#include <sys/prctl.h>

#include <chrono>

namespace curvefs {

inline constexpr std::chrono::microseconds kDefaultTimerSlack{50};

// Applies to the calling thread, and to the threads that it starts later.
inline void SetTimerSlack(std::chrono::nanoseconds slack) {
  ::prctl(PR_SET_TIMERSLACK, slack.count(), 0L, 0L, 0L);
}

}  // namespace curvefs
