#include "common/base/blocking.h"

#include <utility>

namespace curvefs {
namespace {

thread_local BlockingHook* current_hook = nullptr;

}  // namespace

void AboutToBlock() {
  if (current_hook != nullptr) current_hook->hook_();
}

NetworkWait::NetworkWait() {
  (current_hook != nullptr && current_hook->on_wait_) ? current_hook->on_wait_(true) : AboutToBlock();
}

NetworkWait::~NetworkWait() {
  if (current_hook != nullptr && current_hook->on_wait_) current_hook->on_wait_(false);
}

BlockingHook::BlockingHook(std::function<void()> hook, std::function<void(bool)> on_wait)
    : hook_(std::move(hook)), on_wait_(std::move(on_wait)), outer_(std::exchange(current_hook, this)) {}

BlockingHook::~BlockingHook() {
  current_hook = outer_;
}

}  // namespace curvefs
