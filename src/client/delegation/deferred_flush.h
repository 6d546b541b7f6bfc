// DeferredFlush decides whether a closed file's dirty data may be stored after close(2) returns. That is safe
// while a lease makes other mounts wait for the flush (see ADR 0022). The write lease and the content lease
// implement it, and the Vfs calls it. Implementations are thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>

#include "base/ids.h"
#include "base/status.h"

namespace curvefs::client {

class DeferredFlush {
 public:
  // Returns the file's current data version. `exposed` means that other mounts may have accessed the file
  // since its flush was deferred.
  using VersionReader = std::function<Result<uint64_t>(bool exposed)>;

  virtual ~DeferredFlush() = default;

  // Returns whether the flush of a file, whose committed data has this version, may be deferred.
  virtual bool TryDefer(InodeId inode, uint64_t version) = 0;
  // Call before committing file data. If the flush was deferred, returns the version on which the commit must
  // be conditional. kStale means that another mount has modified the file, so the data must be discarded.
  // After any other error, retry later.
  virtual Result<std::optional<uint64_t>> MayStore(InodeId inode, const VersionReader& version) = 0;
  // Reports that the file has no dirty data left. Never blocks.
  virtual void Stored(InodeId inode) = 0;
  // Reports that this mount has made `changes` mutations of the file's data, with this resulting length and
  // version.
  virtual void Changed(InodeId inode, uint64_t length, uint64_t changes, uint64_t version) = 0;
};

}  // namespace curvefs::client
