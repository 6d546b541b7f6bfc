// WritebackRegistry: what the MDS is told of the cache directories of this mount in which objects wait for
// their upload
// (--writeback), and what it says of those of other mounts (mds.proto, WritebackCacheInfo).
//
// A directory is known by an id of its own, the file `id` in it, since its disk may come back elsewhere. It
// is recorded before the first object waits there, whoever dies, and until none does: so a mount that does
// not find an object in the store can tell whether it may still come.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/disk.h"
#include "base/loop.h"
#include "base/mutex.h"
#include "base/status.h"
#include "client/mds/mds_client.h"
#include "client/rpc/freed_objects.h"
#include "object/cache/disk_cache_store.h"
#include "proto/mds.pb.h"

namespace curvefs::client {

struct WaitingCachesOptions {
  std::vector<net::Address> mds;
  net::TlsFiles tls;
  std::string token;                  // that the mount shows; empty: none
  std::string host;                   // for people
  std::vector<std::string> dirs;      // --cache-dir; none: this mount has no cache
  std::function<uint64_t()> session;  // of this mount with the MDS, now; not called after Stop
  Duration interval = std::chrono::seconds(2);
};

// Threads: any.
class WritebackRegistry {
 public:
  // `fs`: as the mount was told. `disk` outlives it.
  static Result<std::unique_ptr<WritebackRegistry>> Open(Disk& disk, const proto::FsInfo& fs,
                                                         WaitingCachesOptions options);
  ~WritebackRegistry();

  // Has it recorded that objects may wait in the directories of this mount. After a failure it fails at once
  // for a while, so that nobody waits again and again for an MDS that is away.
  Status Announce();
  // From now on tells the MDS how far the uploads of `cache` are, and when nothing waits any more. `cache` is
  // there until Stop.
  void Follow(object::DiskCacheStore& cache);
  // The same once and now, as the last word of a mount. What could not be said the next mount with the
  // directories says.
  void Say(object::DiskCacheStore& cache);
  // Nothing is asked or said any more.
  void Stop();

  // Where objects of other mounts may wait, for people; empty: nowhere.
  std::string Elsewhere();
  Result<CacheRounds> Others();

 private:
  WritebackRegistry(Disk& disk, const proto::FsInfo& fs, WaitingCachesOptions options)
      : disk_(disk), options_(std::move(options)), fs_(fs.fs_id()), uuid_(fs.uuid()) {}
  std::string IdPath(const std::string& dir) const { return dir + "/" + uuid_ + "/id"; }
  struct Known {
    std::string id;
    uint64_t round = 0;
  };
  Status Record() CURVEFS_REQUIRES(mu_);
  Status Tell(bool done) CURVEFS_REQUIRES(mu_);
  void EndRound() CURVEFS_REQUIRES(mu_);
  void SayAgain(object::DiskCacheStore& cache);
  Result<std::vector<proto::WritebackCacheInfo>> AskOthers();

  Disk& disk_;
  const WaitingCachesOptions options_;
  const uint32_t fs_;
  const std::string uuid_;
  std::unique_ptr<MdsClient> mds_;
  std::atomic<bool> failing_{false};  // the last thing that was to be said; for the log

  Mutex mu_;  // held while the MDS is told something: one after the other
  bool stopped_ CURVEFS_GUARDED_BY(mu_) = false;
  bool recorded_ CURVEFS_GUARDED_BY(mu_) = false;  // or perhaps
  bool round_told_ CURVEFS_GUARDED_BY(mu_) = true;
  std::map<std::string, Known> known_
      CURVEFS_GUARDED_BY(mu_);              // by directory; without those that have no id yet
  Status failure_ CURVEFS_GUARDED_BY(mu_);  // of the last Announce
  SteadyTime again_at_ CURVEFS_GUARDED_BY(mu_){};
  std::unique_ptr<ThreadLoop> loop_;
};

}  // namespace curvefs::client
