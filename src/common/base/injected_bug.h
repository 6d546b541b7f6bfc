// Deliberate bugs for mutation tests. A mutation test turns on one bug and expects a checker, such as the
// simulator, to detect it. That shows that the checker would also detect a real bug of the same kind.
//
//   enum class Bug { kNone, kForgetVote };
//   struct Options { InjectedBug<Bug> bug; };
//
//   if (options.bug.Is(Bug::kForgetVote)) state.vote = {};   // Production code.
//   options.bug.Inject(Bug::kForgetVote);                    // A test, inside #if CURVEFS_INJECTED_BUGS.
//
// The build defines CURVEFS_INJECTED_BUGS as 0 for release builds and as 1 for all others. In a release
// build, Is() is the constant false, so the compiler removes the buggy branch, and Inject() does not exist.
#pragma once

namespace curvefs {

// `Bug` is an enum whose zero value means "no bug". Not thread-safe; inject the bug before threads start.
template <typename Bug>
class InjectedBug {
 public:
#if CURVEFS_INJECTED_BUGS
  bool Is(Bug bug) const { return bug_ == bug; }
  void Inject(Bug bug) { bug_ = bug; }

 private:
  Bug bug_{};
#else
  static constexpr bool Is(Bug) { return false; }
#endif
};

}  // namespace curvefs
