// RecallWait sums the time that one request has waited for recalls, which its reply reports to the client. It
// also holds what UsageExchange must remember about the request while it waits.
//
// The handlers between the transport and the RequestPipeline do not pass it on. Instead it is the thread's
// current one while the request runs, and the pipeline makes it current again when the request resumes. Not
// thread-safe.
#pragma once

#include <cstdint>
#include <memory>
#include <utility>

#include "common/base/clock.h"

namespace curvefs::metaserver {

struct RecallWait {
  using Ptr = std::shared_ptr<RecallWait>;

  // Makes `wait`, which may be null, the current one for the lifetime of the scope.
  class Scope {
   public:
    explicit Scope(Ptr wait) : outer_(std::exchange(Current(), std::move(wait))) {}
    ~Scope() { Current() = std::move(outer_); }
    Scope(const Scope&) = delete;
    Scope& operator=(const Scope&) = delete;

   private:
    Ptr outer_;
  };

  static Ptr& Current() {
    thread_local Ptr current;
    return current;
  }

  // Records that the current request is about to fail because `session`, unless that is 0, has not returned a
  // delegation.
  static void NoteHolder(uint64_t session) {
    if (Current()) Current()->holder = session;
  }

  Duration total{};
  uint64_t holder = 0;
  // When the request first needed remote usage: the incarnation, and the last round that it had started.
  uint64_t usage_incarnation = 0, usage_round = 0;
};

}  // namespace curvefs::metaserver
