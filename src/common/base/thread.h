// Thread is a std::thread that can be named, and joined more than once.
#pragma once

#include <functional>
#include <thread>
#include <utility>

namespace curvefs {

// It must be joined before it is destroyed.
class Thread {
 public:
  Thread() = default;
  explicit Thread(std::function<void()> body) : thread_(std::move(body)) {}

  // Waits for the thread to exit. Does nothing if it was never started or is already joined.
  void Join() {
    if (thread_.joinable()) thread_.join();
  }
  // Names a running thread for debuggers and profilers. `name` has at most 15 characters.
  void SetName(const char* name) { pthread_setname_np(thread_.native_handle(), name); }

 private:
  std::thread thread_;
};

}  // namespace curvefs
