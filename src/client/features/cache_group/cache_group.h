// CacheGroup connects a client to a cache group, in which the clients of a cluster file system share their
// disk caches. It fetches the list of members from the MDS, and may make the client one of them. See
// docs/design/data.md.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "client/features/cache_group/group_reader.h"
#include "client/features/cache_group/member_server.h"
#include "client/features/cache_group/tenant_check.h"
#include "client/meta/mds/mds_client.h"
#include "common/base/deferred_task.h"

namespace curvefs::group {

struct GroupOptions {
  std::string name;
  std::vector<net::Address> mds;
  net::TlsFiles tls;
  FsId fs;
  std::string token;
  std::string subdir;                 // The directory of the token if that is confined.
  std::function<uint64_t()> session;  // Returns the id of the MDS session. Must be thread-safe.
};

struct MemberOptions {
  std::optional<net::Address>
      listen;             // By default, any port on all interfaces, or on loopback if the MDS is there.
  std::string id_file;    // Holds the member's id. It is created if it is missing.
  uint64_t capacity = 0;  // In bytes.
  bool encoded = false;   // See TenantCheck.
};

// Call Serve, Join and the destructor from one thread. The other methods are thread-safe.
class CacheGroup {
 public:
  // Sends no request yet. Returns kInvalid if the TLS files are unusable.
  static Result<std::unique_ptr<CacheGroup>> Create(GroupOptions options);
  ~CacheGroup() { Leave(); }

  // Starts serving `cache`. Call it before Join. `cache` and `meta` must be valid until Leave returns. Fails
  // if the address cannot be bound.
  Status Serve(Disk& disk, store::DiskCacheStore& cache, client::MetaClient& meta,
               const MemberOptions& options);
  // Contacts the MDS now and returns its error. It continues to do so in the background in any case.
  Status Join();
  // Stops serving and contacting the MDS. The requests of `meta` must have been cancelled. Idempotent.
  void Leave();

  GroupReader& reader() { return reader_; }
  bool has_members() const { return !peers_.view()->usable.empty(); }
  bool confined() const { return !options_.subdir.empty(); }
  proto::CacheGroupReport MakeReport() const;
  std::string StatsText() const;  // The "group_* N" lines of .curvefs.stats.

 private:
  CacheGroup(GroupOptions options, std::unique_ptr<client::MdsClient> mds,
             std::shared_ptr<net::TlsContext> tls);
  Status Refresh();
  void RefreshAndSchedule();
  void ScheduleRefresh();

  const GroupOptions options_;
  const std::unique_ptr<client::MdsClient> mds_;
  Peers peers_;
  GroupReader reader_{peers_};
  store::DiskCacheStore* cache_ = nullptr;
  std::optional<TenantCheck> tenants_;
  // After Join, only `task_` uses these.
  proto::JoinCacheGroupRequest request_;
  std::set<uint64_t> incarnations_;  // Of the members in the last list.
  int ticket_uses_left_ = 0;
  SteadyTime regular_refresh_at_{};

  mutable Mutex mu_;
  bool outdated_ CURVEFS_GUARDED_BY(mu_) = false;
  SteadyTime earliest_refresh_at_ CURVEFS_GUARDED_BY(mu_) =
      SteadyTime::max();                                    // The maximum during a refresh.
  proto::CacheGroupReport report_ CURVEFS_GUARDED_BY(mu_);  // Without the counters.
  std::unique_ptr<MemberServer> server_ CURVEFS_GUARDED_BY(mu_);
  DeferredTask task_{[this] { RefreshAndSchedule(); }};
};

}  // namespace curvefs::group
