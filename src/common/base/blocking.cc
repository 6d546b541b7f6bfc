#include "common/base/blocking.h"

#include <utility>

namespace curvefs {
namespace {

thread_local BlockingHook* current_hook = nullptr;

}  // namespace

void AboutToBlock() {
  if (current_hook != nullptr) current_hook->hook_();
}

bool MayWaitBriefly() {
  return current_hook == nullptr || !current_hook->awaited_;
}

BlockingHook::BlockingHook(std::function<void()> hook)
    : hook_(std::move(hook)), outer_(std::exchange(current_hook, this)) {}

BlockingHook::~BlockingHook() {
  current_hook = outer_;
}

}  // namespace curvefs
