// Waiting for what another thread is to bring about.
#pragma once

#include <chrono>
#include <thread>

namespace curvefs::test {

// Whether `holds` comes true. The time is so long that only a test that fails waits for it.
template <typename Condition>
[[nodiscard]] bool Eventually(Condition holds) {
  const auto until = std::chrono::steady_clock::now() + std::chrono::seconds(20);
  for (; !holds(); std::this_thread::yield()) {
    if (std::chrono::steady_clock::now() > until) return false;
  }
  return true;
}

}  // namespace curvefs::test
