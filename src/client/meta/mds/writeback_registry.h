// WritebackRegistry registers this mount's write-back cache directories (--writeback) with the MDS, and looks
// up those of other mounts (see WritebackCacheInfo in mds.proto).
//
// Each directory is identified by the file `id` inside it, because its disk may be moved to another host. It
// is registered before its first pending upload, and stays registered, even across crashes, until it has
// none. A mount that does not find an object in the data store can therefore tell whether it may still be
// uploaded.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "client/meta/freed_objects.h"
#include "client/meta/mds/mds_client.h"
#include "common/base/disk.h"
#include "common/base/loop.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "common/base/timed_disk.h"
#include "meta/proto/mds.pb.h"
#include "store/cache/disk_cache_store.h"

namespace curvefs::client {

struct WritebackRegistryOptions {
  std::vector<net::Address> mds;
  net::TlsFiles tls;
  std::string token;                  // The mount's access token, or empty.
  std::string host;                   // Shown to operators.
  std::vector<std::string> dirs;      // The --cache-dir values. Empty if this mount has no disk cache.
  std::function<uint64_t()> session;  // Returns the mount's current MDS session. Not called after Stop().
  Duration interval = std::chrono::seconds(2);  // Between progress reports.
};

// Thread-safe.
class WritebackRegistry {
 public:
  // `fs` is the record that the MDS returned for the mount. `disk` must outlive the registry.
  static Result<std::unique_ptr<WritebackRegistry>> Open(Disk& disk, const proto::FsInfo& fs,
                                                         WritebackRegistryOptions options);
  ~WritebackRegistry();

  // Registers this mount's directories. Call before the first pending upload. After a failure, it fails
  // immediately for a while, so that writers do not each wait for an unreachable MDS.
  Status Announce();
  // Starts a thread that calls ReportProgress() periodically. `cache` must stay valid until Stop().
  void StartReporting(store::DiskCacheStore& cache);
  // Reports the upload progress of `cache`, and deregisters the directories if it has no pending uploads. If
  // this fails at unmount, the next mount with these directories reports instead.
  void ReportProgress(store::DiskCacheStore& cache);
  // Resumes the periodic reports if `fs`, a recent reply of the MDS, lists one of this mount's directories.
  // This is needed because a registration that has timed out can reach the MDS after the deregistration.
  // Does not block. Must not be called concurrently with StartReporting(), and does nothing before it.
  void Reconcile(const proto::FsInfo& fs);
  // Cancels calls in flight and stops all further calls to the MDS.
  void Stop();

  // Describes, for a message, the caches of other mounts that may have pending uploads. Empty if there are
  // none.
  std::string DescribeOtherCaches();
  // Returns the upload round of each of those caches.
  Result<CacheRounds> OtherCacheRounds();

 private:
  WritebackRegistry(Disk& disk, const proto::FsInfo& fs, WritebackRegistryOptions options)
      : disk_(disk, "the write-back cache", {}, TimedCalls::Use::kOptional),
        options_(std::move(options)),
        fs_(fs.fs_id()),
        uuid_(fs.has_origin() ? fs.origin().uuid() : fs.uuid()) {}
  std::string IdPath(const std::string& dir) const { return dir + "/" + uuid_ + "/id"; }
  struct Known {
    std::string id;
    uint64_t round = 0;
  };
  bool IsOwn(const proto::WritebackCacheInfo& cache) const CURVEFS_REQUIRES(mu_);
  Status Record() CURVEFS_REQUIRES(mu_);
  Status SendUpdate(bool done) CURVEFS_REQUIRES(mu_);
  void EndRound() CURVEFS_REQUIRES(mu_);
  void ReportPeriodically(store::DiskCacheStore& cache);
  Result<std::vector<proto::WritebackCacheInfo>> FetchOtherCaches();

  TimedDisk disk_;
  const WritebackRegistryOptions options_;
  const uint32_t fs_;
  const std::string uuid_;
  std::unique_ptr<MdsClient> mds_;
  std::atomic<bool> failing_{false};  // The last report failed. Avoids repeated log lines.

  Mutex mu_;  // Held during updates to the MDS, which keeps them in order.
  bool stopped_ CURVEFS_GUARDED_BY(mu_) = false;
  bool recorded_ CURVEFS_GUARDED_BY(mu_) = false;  // The MDS may have a record of the directories.
  bool round_reported_ CURVEFS_GUARDED_BY(mu_) = true;
  std::map<std::string, Known> known_ CURVEFS_GUARDED_BY(mu_);  // The directories that have an id.
  Status failure_ CURVEFS_GUARDED_BY(mu_);                      // The result of the last Announce().
  SteadyTime retry_at_ CURVEFS_GUARDED_BY(mu_){};
  std::unique_ptr<TaskQueue> loop_;
};

}  // namespace curvefs::client
