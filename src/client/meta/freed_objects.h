// FreedObjects deletes the objects of a cluster file system that no extent refers to any more. The
// metaservers track them, and one client at a time does the deletion (see ListFreed in metaserver.proto).
//
// A freed object may still be a pending upload in another mount's write-back cache. If it were deleted now,
// that upload would recreate it and leak it. Its deletion is therefore delayed until every such cache has
// moved past it.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <vector>

#include "client/meta/cluster_meta.h"
#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/status.h"
#include "meta/proto/metaserver.pb.h"
#include "store/object_store.h"

namespace curvefs::client {

struct CacheRound {
  uint64_t round = 0;
  bool of_subtree = false;  // See WritebackCacheInfo.
  friend bool operator==(const CacheRound&, const CacheRound&) = default;
};
// The current upload round of each other mount's write-back cache, by cache id.
using CacheRounds = std::map<std::string, CacheRound>;

// Delays freed objects until no write-back cache can still upload them. Does no I/O. Not thread-safe.
class DeletionDelay {
 public:
  // The cache of a subtree token delays objects at most this long, because they may belong to other tenants.
  // An object that it uploads later remains until the next gc.
  static constexpr Duration kMaxSubtreeDelay = std::chrono::minutes(5);

  // Returns the objects that are now safe to delete. `listed` is the metaserver's list of freed objects, and
  // `now` must have been fetched after it.
  std::vector<proto::FreedObject> Admit(std::vector<proto::FreedObject> listed, const CacheRounds& now,
                                        SteadyTime time = {});

 private:
  // A cache ends a round once it has uploaded everything that was pending at the end of the previous one, and
  // reports that slightly later. If it reported round N, it may already be in N + 1, so its pending objects
  // are uploaded by round N + 3.
  static constexpr uint64_t kRounds = 3;

  std::vector<proto::FreedObject> held_;  // First listed when the caches were in the rounds `since_`.
  CacheRounds since_;
  SteadyTime held_at_{};
  CacheRounds stalled_;  // The caches that have exceeded kMaxSubtreeDelay, and their rounds at that time.
};

// Not thread-safe.
class FreedObjects {
 public:
  using Rounds = std::function<Result<CacheRounds>()>;

  // `meta` and `objects` must outlive this object. `rounds` may be null if no mount can have a write-back
  // cache.
  FreedObjects(ClusterMeta& meta, store::ObjectStore& objects, Rounds rounds)
      : meta_(meta), objects_(objects), rounds_(std::move(rounds)) {}

  // Deletes one batch of objects for each copyset. Returns the number deleted, or the first error.
  Result<size_t> DeleteSome();

 private:
  Result<size_t> DeleteSome(CopysetClient& copyset);
  // Deletes the objects and returns the loans.
  Status Release(std::span<const proto::FreedObject> freed);

  ClusterMeta& meta_;
  store::ObjectStore& objects_;
  const Rounds rounds_;
  std::map<uint64_t, DeletionDelay> held_;  // By copyset.
};

// The background task with which a mount deletes freed objects and runs ClusterMeta's periodic maintenance.
// Thread-safe.
class FreedObjectsTask {
 public:
  // Checks for freed objects every `interval`, unless `paused`, which must outlive this object, is set.
  FreedObjectsTask(ClusterMeta& meta, store::ObjectStore& objects, Duration interval,
                   FreedObjects::Rounds rounds, const std::atomic<bool>& paused)
      : meta_(meta),
        freed_(meta, objects, std::move(rounds)),
        paused_(paused),
        task_(interval, [this] { RunRound(); }) {
    task_.FlushNow();
  }

 private:
  void RunRound();

  ClusterMeta& meta_;
  FreedObjects freed_;
  const std::atomic<bool>& paused_;
  std::optional<SteadyTime> retry_at_;  // Set if the last deletion has failed.
  DeferredTask task_;
};

}  // namespace curvefs::client
