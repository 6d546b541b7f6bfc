// Deliberate bugs for mutation tests. A mutation test turns on one bug and expects a checker, such as the
// simulator, to detect it. That shows that the checker would also detect a real bug of the same kind.
//
//   if (hard && InjectedBug("forget_vote")) hard->vote = {};   // A guard in production code.
//   const ScopedInjectedBug bug("forget_vote");                // A test.
//
// A name is a snake_case string literal, so that scripts can find it. Several guards may share a name. Put a
// guard last in its condition, so that it is evaluated only if the bug would change the behavior.
//
// The build defines CURVEFS_INJECTED_BUGS as 0 or 1. If it is 0, as in a release build, InjectedBug() is the
// constant false, and the compiler removes the buggy branch.
#pragma once

#include <functional>
#include <string_view>
#include <utility>

namespace curvefs {

#if CURVEFS_INJECTED_BUGS

// Use the functions below instead. It is a pointer so that it outlives threads that still run at exit.
inline std::function<bool(std::string_view)>* injected_bug_selector = nullptr;

// Returns whether the bug is turned on in this process.
inline bool InjectedBug(std::string_view name) {
  return injected_bug_selector != nullptr && (*injected_bug_selector)(name);
}

// Makes every evaluation of a guard call `is_on`, on the guard's thread and possibly under a mutex. An empty
// function turns all bugs off. No other thread may evaluate a guard during this call.
inline void SetInjectedBugs(std::function<bool(std::string_view)> is_on) {
  delete std::exchange(injected_bug_selector, is_on ? new auto(std::move(is_on)) : nullptr);
}

#else

constexpr bool InjectedBug(std::string_view) {
  return false;
}

#endif

// Turns one bug on for its lifetime, if `on` is true and injected bugs are compiled in. Scopes do not nest.
class [[maybe_unused]] ScopedInjectedBug {
 public:
#if CURVEFS_INJECTED_BUGS
  explicit ScopedInjectedBug(const char* name, bool on = true) {
    if (on) SetInjectedBugs([name](std::string_view guard) { return guard == name; });
  }
  ~ScopedInjectedBug() { SetInjectedBugs(nullptr); }
#else
  ScopedInjectedBug(const char*, bool) {}
#endif
  ScopedInjectedBug(const ScopedInjectedBug&) = delete;
  ScopedInjectedBug& operator=(const ScopedInjectedBug&) = delete;
};

}  // namespace curvefs
