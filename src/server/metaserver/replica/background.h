// Lets a copyset run blocking disk I/O outside its event loop.
#pragma once

#include <functional>

namespace curvefs::metaserver {

class Background {
 public:
  virtual ~Background() = default;

  // Runs `work` on another thread, and then `then` on the event loop. The jobs of one copyset run one at a
  // time.
  virtual void Run(std::function<void()> work, std::function<void()> then) = 0;
};

}  // namespace curvefs::metaserver
