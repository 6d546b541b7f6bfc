// Lifetime lets an object start asynchronous work that may complete after the object has been destroyed. The
// object has a Lifetime as a member. Its callbacks and its destructor must run on the same loop.
#pragma once

#include <memory>
#include <utility>

namespace curvefs::mds {

class Lifetime {
 public:
  // Wraps a callback so that it does nothing once this object has been destroyed.
  template <typename F>
  auto Guard(F f) const {
    return [alive = std::weak_ptr<bool>(alive_), f = std::move(f)](auto&&... args) mutable {
      if (!alive.expired()) f(std::forward<decltype(args)>(args)...);
    };
  }

 private:
  const std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace curvefs::mds
