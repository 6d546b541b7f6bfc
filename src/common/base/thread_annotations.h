// Annotations for clang's thread safety analysis (-Wthread-safety), which CI treats as errors. The names
// follow clang's documentation, with a prefix because Abseil defines the bare names. Other compilers ignore
// them.
//
//   Mutex mu_ CURVEFS_ACQUIRED_AFTER(first_mu_);   // the lock order
//   int count_ CURVEFS_GUARDED_BY(mu_) = 0;        // read and written with mu_ held
//   void Drop() CURVEFS_REQUIRES(mu_);             // the caller holds mu_
//
// Clang analyzes a lambda as a separate function, so a lambda must declare the locks that its caller holds:
//   [&]() CURVEFS_REQUIRES(mu_) { ++count_; }
#pragma once

#if defined(__clang__)
#define CURVEFS_ATTRIBUTE(x) __attribute__((x))
#else
#define CURVEFS_ATTRIBUTE(x)
#endif

// For classes: a lock, and a guard that acquires a lock in its constructor and releases it in its destructor.
#define CURVEFS_CAPABILITY(name) CURVEFS_ATTRIBUTE(capability(name))
#define CURVEFS_SCOPED_CAPABILITY CURVEFS_ATTRIBUTE(scoped_lockable)

// For data members.
#define CURVEFS_GUARDED_BY(x) CURVEFS_ATTRIBUTE(guarded_by(x))
#define CURVEFS_ACQUIRED_BEFORE(...) CURVEFS_ATTRIBUTE(acquired_before(__VA_ARGS__))
#define CURVEFS_ACQUIRED_AFTER(...) CURVEFS_ATTRIBUTE(acquired_after(__VA_ARGS__))

// For functions: the locks that the caller must hold or must not hold, and those that the function acquires
// or releases.
#define CURVEFS_REQUIRES(...) CURVEFS_ATTRIBUTE(requires_capability(__VA_ARGS__))
#define CURVEFS_REQUIRES_SHARED(...) CURVEFS_ATTRIBUTE(requires_shared_capability(__VA_ARGS__))
#define CURVEFS_EXCLUDES(...) CURVEFS_ATTRIBUTE(locks_excluded(__VA_ARGS__))
#define CURVEFS_ACQUIRE(...) CURVEFS_ATTRIBUTE(acquire_capability(__VA_ARGS__))
#define CURVEFS_ACQUIRE_SHARED(...) CURVEFS_ATTRIBUTE(acquire_shared_capability(__VA_ARGS__))
#define CURVEFS_TRY_ACQUIRE(...) CURVEFS_ATTRIBUTE(try_acquire_capability(__VA_ARGS__))
#define CURVEFS_TRY_ACQUIRE_SHARED(...) CURVEFS_ATTRIBUTE(try_acquire_shared_capability(__VA_ARGS__))
#define CURVEFS_RELEASE(...) CURVEFS_ATTRIBUTE(release_capability(__VA_ARGS__))
#define CURVEFS_RELEASE_SHARED(...) CURVEFS_ATTRIBUTE(release_shared_capability(__VA_ARGS__))

// ASSERT: the lock counts as held after the call. NO_THREAD_SAFETY_ANALYSIS: the function is not checked; add
// a comment that explains why.
#define CURVEFS_ASSERT_CAPABILITY(x) CURVEFS_ATTRIBUTE(assert_capability(x))
#define CURVEFS_NO_THREAD_SAFETY_ANALYSIS CURVEFS_ATTRIBUTE(no_thread_safety_analysis)
