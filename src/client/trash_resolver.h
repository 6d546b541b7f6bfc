// TrashResolver decides whether a deletion moves an entry to the trash, on a file system with several
// partitions.
//
// An entry that is already inside the trash must be deleted permanently. A copyset checks that itself, but it
// cannot follow a directory's ancestors into another partition without a transaction. So the client walks the
// ancestors, usually from its lease cache. Thread-safe.
#pragma once

#include <map>

#include "base/clock.h"
#include "base/ids.h"
#include "base/mutex.h"
#include "base/status.h"
#include "client/meta_client.h"

namespace curvefs::client {

// Bounds a walk from a directory up to the root.
inline constexpr int kMaxAncestorWalk = 10'000;

class TrashResolver {
 public:
  // `meta` must outlive this object.
  explicit TrashResolver(NamespaceClient& meta) : meta_(meta) {}

  // Returns `trash_dir`, or zero if `dir` is itself inside the trash. Returns kBadHandle if `trash_dir` is no
  // longer a directory of the trash.
  Result<InodeId> Resolve(InodeId dir, InodeId trash_dir);

 private:
  bool IsChildOfTrash(InodeId trash_dir, InodeId trash_root);

  NamespaceClient& meta_;
  Mutex mu_;  // No other mutex is acquired while this one is held.
  // Directories that were found in the trash, and until when that result is reused.
  std::map<InodeId, SteadyTime> verified_until_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
