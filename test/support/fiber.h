// Fiber: blocking code in a test that owns the order of events. It has a stack of its own and runs on the
// thread that resumes it, so a run is the same every time. (Threads that take turns spend most of their time
// doing so.)
#pragma once

#include <ucontext.h>

#include <functional>
#include <memory>
#include <utility>

namespace curvefs::test {

class Fiber {
 public:
  // `body` begins with the first Resume.
  explicit Fiber(std::function<void()> body) : body_(std::move(body)) {
    getcontext(&inside_);
    inside_.uc_stack.ss_sp = stack_.get();
    inside_.uc_stack.ss_size = kStackBytes;
    inside_.uc_link = &outside_;
    makecontext(&inside_, &Main, 0);
  }
  // Resumes it until it has ended.
  ~Fiber() {
    while (!finished_) Resume();
  }

  // From outside: returns when the body yields or ends.
  void Resume() {
    resumed_ = this;
    swapcontext(&outside_, &inside_);
    resumed_ = nullptr;
  }
  // From the body.
  void Yield() { swapcontext(&inside_, &outside_); }
  bool finished() const { return finished_; }

 private:
  static constexpr size_t kStackBytes = 256 << 10;

  static void Main() {
    Fiber& fiber = *resumed_;
    fiber.body_();
    fiber.finished_ = true;
  }

  static inline thread_local Fiber* resumed_ = nullptr;  // makecontext passes no pointers
  const std::function<void()> body_;
  const std::unique_ptr<char[]> stack_ = std::make_unique_for_overwrite<char[]>(kStackBytes);
  ucontext_t inside_{}, outside_{};
  bool finished_ = false;
};

}  // namespace curvefs::test
