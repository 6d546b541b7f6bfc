// A fiber runs blocking code in a deterministic test. It has its own stack but runs on the thread that
// resumes it, so the test decides the order of events. Switching fibers is much cheaper than handing control
// between threads.
#pragma once

#include <ucontext.h>

#include <functional>
#include <memory>
#include <utility>

namespace curvefs::test {

class Fiber {
 public:
  // `body` starts running at the first Resume.
  explicit Fiber(std::function<void()> body) : body_(std::move(body)) {
    getcontext(&inside_);
    inside_.uc_stack.ss_sp = stack_.get();
    inside_.uc_stack.ss_size = kStackBytes;
    inside_.uc_link = &outside_;
    makecontext(&inside_, &Main, 0);
  }
  // Resumes the fiber until its body returns.
  ~Fiber() {
    while (!finished_) Resume();
  }

  // Runs the body until it yields or returns. Call it from outside the fiber.
  void Resume() {
    resumed_ = this;
    swapcontext(&outside_, &inside_);
    resumed_ = nullptr;
  }
  // Returns control to the caller of Resume. Call it from the body.
  void Yield() { swapcontext(&inside_, &outside_); }
  bool finished() const { return finished_; }

 private:
  static constexpr size_t kStackBytes = 256 << 10;

  static void Main() {
    Fiber& fiber = *resumed_;
    fiber.body_();
    fiber.finished_ = true;
  }

  static inline thread_local Fiber* resumed_ = nullptr;  // makecontext cannot pass a pointer to Main.
  const std::function<void()> body_;
  const std::unique_ptr<char[]> stack_ = std::make_unique_for_overwrite<char[]>(kStackBytes);
  ucontext_t inside_{}, outside_{};
  bool finished_ = false;
};

}  // namespace curvefs::test
