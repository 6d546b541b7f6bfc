// FreedObjects: deletes objects of a cluster's file system that nothing names any more. The metaservers know
// them, but have neither the store nor its keys; so one of the mounts does it (metaserver.proto, ListFreed).
// An object that is freed may still wait for its upload on the cache disk of another mount (mds.proto,
// WritebackCacheInfo). Deleted now it would come back, and nobody would know it; so it is deleted when that
// disk is past it, and until then the metaservers remember it. On the way it finishes what other mounts have
// left of transactions between partitions.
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

// Of the caches of other mounts in which objects wait, by id: the round that each is in.
using CacheRounds = std::map<std::string, uint64_t>;

// What is freed and may still wait in one of them. Pure.
class HeldBack {
 public:
  // `listed`: what is freed; `now`: asked after it was listed. Those that no cache can have any more.
  std::vector<proto::FreedObject> Pass(std::vector<proto::FreedObject> listed, const CacheRounds& now);

 private:
  // A cache ends a round when all is uploaded that waited at the end of the one before, and says so a moment
  // later: what waited when it was last heard to be in round N, or N + 1 by then, has gone in round N + 3.
  static constexpr uint64_t kRounds = 3;

  std::vector<proto::FreedObject> held_;  // listed first in the rounds `since_`
  CacheRounds since_;
};

class FreedObjects {
 public:
  // Looks for them on a thread of its own, every `interval`. `meta` and `objects` outlive it. `rounds`: null
  // if no mount has such a cache.
  FreedObjects(ClusterMeta& meta, object::ObjectStore& objects, FsId fs, Duration interval,
               std::function<Result<CacheRounds>()> rounds);
  // Waits for a deletion under way.
  ~FreedObjects();

  // Deletes some, of each copyset; how many. The first error of the store, or of a call.
  Result<size_t> DeleteSome();

 private:
  Result<size_t> DeleteSome(CopysetClient& copyset);
  void Run();

  ClusterMeta& meta_;
  object::ObjectStore& objects_;
  const FsId fs_;
  const Duration interval_;
  const std::function<Result<CacheRounds>()> rounds_;
  std::map<uint64_t, HeldBack> held_;  // by copyset
  Mutex mu_;
  CondVar wake_;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

}  // namespace curvefs::client
