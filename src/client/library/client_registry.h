// The clients of this process. All functions are thread-safe.
//
// A curvefs_t* is a number that is never reused, not an address, so a stale or invented one is detected.
// After fork(2), the child abandons the sessions of its parent: their threads do not exist, and their mutexes
// may be locked. Each client then opens a new session when it is first used.
#pragma once

#include <atomic>
#include <memory>

#include "client/library/session.h"
#include "common/base/mutex.h"
#include "curvefs/curvefs.h"

namespace curvefs::library {

class Client {
 public:
  Client(std::shared_ptr<const ClientSettings> settings, std::unique_ptr<Session> session,
         Session* inherited = nullptr)
      : settings_(std::move(settings)), inherited_(inherited), session_(std::move(session)) {}

  // Returns `function(Session&)`, or the error of opening a session.
  template <typename Function>
  std::invoke_result_t<Function, Session&> WithSession(const Function& function) {
    for (;;) {
      {
        const ReaderLock lock(mu_);
        if (session_ != nullptr) return function(*session_);
      }
      RETURN_IF_ERROR(Reconnect());
    }
  }
  // Waits for the calls in progress, and closes the session. Later calls fail.
  Status Disconnect();
  bool disconnected() const { return disconnected_; }
  // Returns the replacement of this client for a child process. Call it while the child has one thread.
  std::shared_ptr<Client> CloneAfterFork() CURVEFS_NO_THREAD_SAFETY_ANALYSIS;

 private:
  Status Reconnect();

  const std::shared_ptr<const ClientSettings> settings_;
  Session* const inherited_;  // The session of an ancestor process, or null. It is never destroyed.
  std::atomic<bool> disconnected_{false};
  SharedMutex mu_;  // Held in shared mode during each call, including its I/O.
  std::unique_ptr<Session> session_ CURVEFS_GUARDED_BY(mu_);
};

// Installs the handlers for fork(2). Call it before the first session is opened. Idempotent.
void PrepareProcess();

// Registers a client, and arranges for exit(3) to disconnect it.
curvefs_t* RegisterClient(std::shared_ptr<Client> client);
// These return null if `handle` is not registered.
std::shared_ptr<Client> FindClient(curvefs_t* handle);
std::shared_ptr<Client> UnregisterClient(curvefs_t* handle);

// Marks the calling thread as being inside the library. If a signal handler calls exit(3) on such a thread,
// the clients are not disconnected, because that would wait for the thread itself.
class CallScope {
 public:
  CallScope() { active_ = true; }
  ~CallScope() { active_ = false; }
  static bool active() { return active_; }

 private:
  static constinit inline thread_local bool active_ = false;
};

}  // namespace curvefs::library
