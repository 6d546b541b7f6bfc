// Waits for a condition that another thread makes true.
#pragma once

#include <chrono>
#include <thread>

namespace curvefs::test {

// Polls `holds` until it returns true. Returns false after 20 seconds, which only a failing test should
// reach.
template <typename Condition>
[[nodiscard]] bool Eventually(Condition holds) {
  const auto until = std::chrono::steady_clock::now() + std::chrono::seconds(20);
  for (; !holds(); std::this_thread::yield()) {
    if (std::chrono::steady_clock::now() > until) return false;
  }
  return true;
}

}  // namespace curvefs::test
