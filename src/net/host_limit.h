// CallLimit: how much one machine may have under way at a server, over however many connections, so that
// there is room for the others. Thread-safe.
#pragma once

#include <cstddef>
#include <map>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/status.h"

namespace curvefs::net {

class CallLimit {
 public:
  static constexpr size_t kMostCalls = 1'024;
  static constexpr size_t kMostBytes = 128 << 20;  // of their requests

  // `peer`: anything, a colon and a port. kUnavailable: not now. Otherwise End is to follow, with the same.
  Status Begin(std::string_view peer, size_t bytes);
  void End(std::string_view peer, size_t bytes);

 private:
  struct Load {
    size_t calls = 0, bytes = 0;
  };
  Mutex mu_;  // a leaf
  std::map<std::string, Load, std::less<>> hosts_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::net
