// Decides whether this copy of a file system's metadata may write to and delete from the data store
// (docs/design/data.md).
//
// The metadata owns the store unless one of the following holds:
//   - The store's marker records a higher generation than the metadata (meta/model/store_generation.h).
//     Another copy has then used the store or taken it over.
//   - Most of the metadata directories are copies (common/base/directory_id.h) that the marker does not list.
//     A copy may claim an unused replica, though. That is how it moves to a store of its own.
//   - It is to be the replica, but the marker says that a copy of the metadata uses it as its data store.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "store/object_store.h"

namespace curvefs::fs {

// The part of the store's marker, curvefs.json, that describes the owner.
struct OwnerRecord {
  uint64_t generation = 0;
  std::vector<std::string> directories;  // ids of copied metadata directories that belong to the owner
  bool is_replica = false;               // the role in which the store was last used, if generation != 0
};

// Access to the marker. The functions block and are thread-safe.
struct OwnerMarker {
  std::function<Result<OwnerRecord>()> read;  // fails unless the marker is that of this file system
  std::function<Status(const OwnerRecord&)> write;
  std::function<void()> cancel = [] {};  // makes current and future calls fail
};

// The generation in the metadata of a file system. Implementations are thread-safe.
class MetadataGeneration {
 public:
  struct State {
    uint64_t generation = 0;
    size_t directories = 1;           // the number of metadata directories that were examined
    std::vector<std::string> copies;  // the ids of those that are copies
  };

  virtual ~MetadataGeneration() = default;

  // Durably adds `step` to the generation unless it is lower than `store_generation`; 0 only reads. With
  // `wait` the call outlasts a leader election. kUnavailable: the metadata cannot be reached.
  virtual Result<State> Advance(uint64_t store_generation, uint32_t step, bool wait) = 0;
  // Durably starts the epoch after that of the metadata and of `store_generation`.
  virtual Result<State> TakeOver(uint64_t store_generation) = 0;
  // The file system as the command line names it.
  virtual std::string name() const = 0;
};

// Thread-safe. Every method reports that another copy owns the store with kNotOwner.
class StoreOwnership {
 public:
  struct Options {
    Duration lease = std::chrono::seconds(2);  // how long one reading of the marker permits writes
    Duration advance_interval = std::chrono::seconds(30);
    bool of_replica = false;
  };

  // `store` names the store in messages.
  StoreOwnership(OwnerMarker marker, std::shared_ptr<MetadataGeneration> metadata, std::string store,
                 Options options);
  // Cancels the marker's requests.
  ~StoreOwnership();

  // Checks the metadata against `record`, which the caller has just read from the marker.
  Status Verify(const OwnerRecord& record);
  // The generation of the metadata as of the last check.
  uint64_t generation() const;

  // For a mount: starts a thread that advances the generation after the store was modified, so that older
  // copies of the metadata become stale. With `advance_now`, or if the store has been a replica, it is also
  // advanced before the call returns; if that fails, the thread retries. Call it at most once.
  void Start(bool advance_now);
  // Advances the generation one last time if that is due, and waits up to 2 s for it.
  void Finish();

  // To be called before each write and each deletion. kIo: ownership could not be determined.
  Status CheckWrite();
  Status CheckDelete();
  // To be called before each change of the metadata, which no backup would contain after a takeover. It does
  // not block, because such changes must go on during an outage of the store. Instead, it returns the last
  // verdict, and lets the thread of Start read the marker within `advance_interval`.
  Status CheckMetadataChange();

  // Makes this copy the owner. When it returns, the former owner starts no more writes or deletions.
  Status TakeOver();

 private:
  bool HasWrongRole(const OwnerRecord& record) const;
  Result<OwnerRecord> ReadAndEvaluate(bool deleting);
  Status Check(bool deleting);
  Status Evaluate(const OwnerRecord& record, const MetadataGeneration::State& state);
  Status Advance(std::optional<uint64_t> modified_at);
  void AdvanceOrRetryLater(std::optional<uint64_t> modified_at);
  void AdvanceOrCheckOwner();

  const OwnerMarker marker_;
  const std::shared_ptr<MetadataGeneration> metadata_;
  const std::string store_;
  const Options options_;

  mutable Mutex mu_;  // No other lock is acquired while this one is held.
  CondVar changed_;
  enum class Verdict { kUnknown, kOwner, kNotOwner };
  std::atomic<Verdict> verdict_ = Verdict::kUnknown;          // It changes only under mu_.
  std::atomic<bool> metadata_changed_ = false;                // since the last run of task_
  uint64_t metadata_generation_ CURVEFS_GUARDED_BY(mu_) = 0;  // the last that was observed
  uint64_t store_generation_ CURVEFS_GUARDED_BY(mu_) = 0;     // the last that was observed
  // store_generation_ at the last modification of the store; none if it was advanced since.
  std::optional<uint64_t> modified_at_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime lease_end_ CURVEFS_GUARDED_BY(mu_){};
  bool marked_as_replica_ CURVEFS_GUARDED_BY(mu_) = false;  // as last observed
  bool renewing_ CURVEFS_GUARDED_BY(mu_) = false;
  bool stopping_ CURVEFS_GUARDED_BY(mu_) = false;
  bool running_ CURVEFS_GUARDED_BY(mu_) = false;
  DeferredTask task_{options_.advance_interval, [this] { AdvanceOrCheckOwner(); }};
};

// Returns a store that checks `ownership` before it passes a write or a deletion to `store`.
std::unique_ptr<store::ObjectStore> MakeOwnedStore(std::unique_ptr<store::ObjectStore> store,
                                                   std::shared_ptr<StoreOwnership> ownership);

}  // namespace curvefs::fs
