#include "common/base/wait_times.h"

#include <algorithm>
#include <utility>

namespace curvefs {
namespace {

thread_local WaitTimes* current_wait_times = nullptr;

}  // namespace

WaitTimes::WaitTimes() : outer_(std::exchange(current_wait_times, this)) {}

WaitTimes::~WaitTimes() {
  current_wait_times = outer_;
}

void WaitTimes::SwitchTo(std::optional<WaitKind> kind) {
  const SteadyTime now = Clock::System().Steady();
  if (current_) totals_[static_cast<size_t>(*current_)] += now - since_;
  current_ = kind;
  since_ = now;
}

WaitScope::WaitScope(WaitKind kind) : times_(current_wait_times) {
  if (times_ == nullptr) return;
  outer_ = times_->current_;
  times_->SwitchTo(kind);
}

WaitScope::~WaitScope() {
  if (times_ != nullptr) times_->SwitchTo(outer_);
}

void WaitScope::Reattribute(WaitKind kind, Duration time) {
  if (times_ == nullptr || time <= Duration()) return;
  time = std::min(time, Clock::System().Steady() - times_->since_);
  times_->totals_[static_cast<size_t>(kind)] += time;
  times_->since_ += time;
}

}  // namespace curvefs
