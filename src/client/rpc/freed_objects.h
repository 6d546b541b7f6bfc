// FreedObjects deletes the objects of a cluster file system that no extent refers to any more. The
// metaservers track them but have no access to the data store, so one mount at a time does the deletion (see
// ListFreed in metaserver.proto).
//
// A freed object may still be a pending upload in another mount's write-back cache. If it were deleted now,
// that upload would recreate it and leak it. Its deletion is therefore delayed until every such cache has
// moved past it.
//
// The same thread runs ClusterMeta's periodic maintenance.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <thread>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"
#include "client/cluster_meta.h"
#include "object/object_store.h"
#include "proto/metaserver.pb.h"

namespace curvefs::client {

// The current upload round of each other mount's write-back cache, by cache id.
using CacheRounds = std::map<std::string, uint64_t>;

// Delays freed objects until no write-back cache can still upload them. Does no I/O. Not thread-safe.
class DeletionDelay {
 public:
  // Returns the objects that are now safe to delete. `listed` is the metaserver's list of freed objects, and
  // `now` must have been fetched after it.
  std::vector<proto::FreedObject> Admit(std::vector<proto::FreedObject> listed, const CacheRounds& now);

 private:
  // A cache ends a round once it has uploaded everything that was pending at the end of the previous one, and
  // reports that slightly later. If it reported round N, it may already be in N + 1, so its pending objects
  // are uploaded by round N + 3.
  static constexpr uint64_t kRounds = 3;

  std::vector<proto::FreedObject> held_;  // First listed when the caches were in the rounds `since_`.
  CacheRounds since_;
};

class FreedObjects {
 public:
  // Starts a thread that checks for freed objects every `interval`. `meta` and `objects` must outlive this
  // object. `rounds` may be null if no mount can have a write-back cache.
  FreedObjects(ClusterMeta& meta, object::ObjectStore& objects, FsId fs, Duration interval,
               std::function<Result<CacheRounds>()> rounds);
  // Waits for a deletion in progress.
  ~FreedObjects();

  // Deletes one batch of objects for each copyset. Returns the number deleted, or the first error.
  Result<size_t> DeleteSome();

 private:
  Result<size_t> DeleteSome(CopysetClient& copyset);
  void Run();

  ClusterMeta& meta_;
  object::ObjectStore& objects_;
  const FsId fs_;
  const Duration interval_;
  const std::function<Result<CacheRounds>()> rounds_;
  std::map<uint64_t, DeletionDelay> held_;  // By copyset.
  Mutex mu_;
  CondVar wake_;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

}  // namespace curvefs::client
