// Attributes the time that a thread spends on one request to what it waits for.
//
//   WaitTimes times;                             // The thread serves a request.
//   { const WaitScope wait(WaitKind::kStore); ... }  // Anywhere below.
//   times[WaitKind::kStore];
//
// The objects belong to the thread that created them, and must be destroyed in reverse order.
#pragma once

#include <array>
#include <optional>

#include "common/base/clock.h"

namespace curvefs {

enum class WaitKind {
  kMetadata,  // A metaserver, or the local metadata journal.
  kStore,     // The data store or the disk cache, including flushes by other threads.
  kRecall,    // Another mount, which has to return a lease or a delegation.
};

class WaitTimes {
 public:
  WaitTimes();
  ~WaitTimes();
  WaitTimes(const WaitTimes&) = delete;
  WaitTimes& operator=(const WaitTimes&) = delete;

  // Includes only the scopes that have ended.
  Duration operator[](WaitKind kind) const { return totals_[static_cast<size_t>(kind)]; }

 private:
  friend class WaitScope;
  void SwitchTo(std::optional<WaitKind> kind);

  WaitTimes* const outer_;
  std::array<Duration, 3> totals_{};
  std::optional<WaitKind> current_;
  SteadyTime since_{};
};

// Charges its lifetime, except that of nested scopes, to `kind`. Does nothing on a thread without WaitTimes.
class WaitScope {
 public:
  explicit WaitScope(WaitKind kind);
  ~WaitScope();
  WaitScope(const WaitScope&) = delete;
  WaitScope& operator=(const WaitScope&) = delete;

  // Charges `time` of what has elapsed in this scope to `kind` instead.
  void Reattribute(WaitKind kind, Duration time);

 private:
  WaitTimes* const times_;
  std::optional<WaitKind> outer_;
};

}  // namespace curvefs
