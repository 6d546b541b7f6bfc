// What a client takes over from the previous process of the same mount, after a crash or an upgrade. See
// docs/design/client.md.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "meta/model/file_locks.h"

namespace curvefs::client {

struct HeldLock {
  InodeId inode;
  meta::FileLock lock;
};

struct Predecessor {
  std::map<uint64_t, uint64_t> sessions;  // Session ids by copyset id.
  std::vector<InodeId> open_inodes;       // They must survive the end of those sessions even if unlinked.
  std::vector<HeldLock> locks;            // The locks to retain. All others are released.
  // The kernel may use attributes and names that it cached under the leases of those sessions until this
  // time, so the sessions must not end earlier.
  SteadyTime kernel_cache_expiry{};
  std::string token{};  // The token of those sessions, if it has been replaced since.
};

}  // namespace curvefs::client
