// The thread of a server or a client in this directory.
#pragma once

#include "common/base/thread.h"
#include "common/net/asio_loop.h"

namespace curvefs::group {

// Runs an event loop for as long as the object exists. `name` has at most 15 characters.
class LoopThread {
 public:
  LoopThread(net::AsioLoop& loop, const char* name) : loop_(loop), thread_([&loop] { loop.Run(); }) {
    thread_.SetName(name);
  }
  ~LoopThread() {
    loop_.Post([this] { loop_.Stop(); });
    thread_.Join();
  }

 private:
  net::AsioLoop& loop_;
  Thread thread_;
};

}  // namespace curvefs::group
