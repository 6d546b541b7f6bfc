// A cache that 'curvefs warmup' can fill: a disk cache, or a cache group.
#pragma once

#include "store/object_store.h"

namespace curvefs::store {

// Implementations are thread-safe, and block during their I/O.
class Warmable {
 public:
  virtual ~Warmable() = default;

  // Returns true if the cache has the whole object.
  virtual bool IsCached(const ObjectName& name) = 0;
  // Downloads the object unless it is cached. Returns kNoSpace if it does not fit.
  virtual Status Warm(const ObjectName& name, uint32_t digest) = 0;
  // Removes the object and its parts, unless it is a pending upload. Returns false if nothing was removed.
  virtual bool Evict(const ObjectName& name) = 0;
};

}  // namespace curvefs::store
