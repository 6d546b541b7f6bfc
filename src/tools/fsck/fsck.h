// Checks the consistency of a file system and repairs it. See docs/operations.md.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "client/assembly/data_stack.h"
#include "common/base/disk.h"
#include "common/base/status.h"
#include "store/object_store.h"

namespace curvefs::tools {

class ClusterState;

struct FsckOptions {
  bool repair = false;  // If false, nothing is modified.
  bool deep = false;    // Read every object and verify its checksums.
  fs::Secret secret;    // Needed to read the objects of an encrypted file system.
  // Receives the number of objects examined so far. `total` is 0 if unknown. May be null.
  std::function<void(uint64_t done, uint64_t total)> progress;
};

// One problem or observation. `kind` is a stable keyword such as "link-count", and `what` is a message for
// the operator.
struct Finding {
  enum class Level {
    kNote,        // Not an error, for example space that can be reclaimed.
    kRepairable,  // An error that --repair fixes.
    kLost,        // An error that fsck cannot fix, because the data is gone.
    kUnchecked,   // An error, because imported data cannot be read from this machine.
  };
  Level level = Level::kNote;
  std::string kind;
  std::string what;
};

// The contents of the file system, after any repair.
struct FsckTotals {
  uint64_t directories = 0, files = 0, others = 0, orphans = 0, objects = 0;
  uint64_t bytes = 0;  // The total length of all data extents.
};

struct FsckReport : FsckTotals {
  static constexpr size_t kMaxFindings = 1000;
  // A repair takes several passes. `findings`, `counts` and `errors` describe the state before it.
  std::vector<Finding> findings;           // The first kMaxFindings.
  std::map<std::string, uint64_t> counts;  // The number of findings of each kind.
  uint64_t errors = 0;
  uint64_t errors_left = 0;  // The errors after the repair. Equal to `errors` if there was none.
  uint64_t repaired = 0;     // The records that were rewritten, plus the leaked objects that were deleted.
  uint64_t verified = 0, leaked = 0, leaked_bytes = 0;
  uint64_t journal_batches = 0;  // The batches that were replayed from the journal.
};

// Checks the unmounted standalone file system in `dir`. A non-null `objects` replaces its data store.
// Findings are not errors of the call. It fails only if the check cannot run (kNotFound, kBusy, kIo), or with
// kCorrupt if the checkpoint or the journal is corrupt. A repair truncates a corrupt journal instead.
Result<FsckReport> Fsck(Disk& disk, const std::string& dir, const FsckOptions& options,
                        store::ObjectStore* objects = nullptr);

// Checks a cluster file system, which may be in use unless `options.repair` is set. Unreferenced objects are
// left to gc. Returns the errors of ClusterState::ReadCopy and RepairLock.
// `check_uploaded`, unless null, runs after the metadata is copied. It must fail if a write-back cache has
// pending uploads. `url` is that of the data store, whose settings an imported bucket may share.
Result<FsckReport> FsckCluster(ClusterState& state, store::ObjectStore& objects, const FsckOptions& options,
                               const std::function<Status()>& check_uploaded = nullptr,
                               const fs::StoreUrl& url = {});

}  // namespace curvefs::tools
