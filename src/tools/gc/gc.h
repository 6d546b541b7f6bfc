// Finds and deletes objects that the metadata does not reference. A mount cleans up after a crash on its own;
// gc covers other causes, such as metadata that was restored from an older backup. See docs/operations.md.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/disk.h"
#include "common/base/status.h"
#include "store/object_store.h"

namespace curvefs::tools {

class ClusterState;

// A client that can reach its metaservers commits the extents of an object within this time after the upload.
inline constexpr Duration kMaxCommitDelay = std::chrono::minutes(10);

struct GcOptions {
  bool remove = false;                          // If false, objects are only listed.
  Duration older_than = std::chrono::hours(1);  // Younger objects are skipped. With 0, ages are not fetched.
  // Receives the number of objects that have been examined or deleted. May be null.
  std::function<void(uint64_t done, uint64_t total)> progress;
};

struct GcObject {
  store::ObjectName name;
  uint64_t size = 0;  // In bytes. 0 if unknown.
  Duration age = Duration();
};

struct GcReport {
  static constexpr size_t kMaxListed = 1000;
  std::vector<GcObject> objects;  // The first kMaxListed of those that were found.
  uint64_t found = 0, bytes = 0;  // The unreferenced objects that are old enough.
  uint64_t kept_young = 0;        // The unreferenced objects that are too young.
  uint64_t kept_for_backups = 0;  // Those that a backup from before a restore may need.
  uint64_t deleted = 0;
  uint64_t in_use = 0;   // The objects that files reference.
  uint64_t waiting = 0;  // The freed objects, which a mount will delete.
};

// Collects the garbage of the unmounted standalone file system in `dir`. A non-null `objects` replaces its
// data store. Returns kCorrupt if the metadata has errors, and kNotSupported if `older_than` is set but the
// store cannot report ages.
Result<GcReport> Gc(Disk& disk, const Clock& clock, const std::string& dir, const GcOptions& options,
                    store::ObjectStore* objects = nullptr);

// Like Gc, for a cluster file system, which may be in use. An object counts as garbage only if it is
// unreferenced both before and after the store is listed. One that compaction has written must also be
// older than kMaxCommitDelay. Also returns the errors of
// ClusterState::ReadCopy.
Result<GcReport> GcCluster(ClusterState& state, const Clock& clock, store::ObjectStore& objects,
                           const GcOptions& options);

}  // namespace curvefs::tools
