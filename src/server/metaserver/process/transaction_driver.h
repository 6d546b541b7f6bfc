// TransactionDriver runs the operations that need several copysets on behalf of clients, and finishes the
// transactions that were abandoned. See docs/design/cluster.md. It also takes the cuts for snapshots of
// directories.
//
// Each job has a thread, which blocks while the event loops execute its steps. Thread-safe.
#pragma once

#include <atomic>
#include <map>
#include <string>
#include <tuple>
#include <vector>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/thread.h"
#include "server/metaserver/handlers/transactions.h"
#include "server/metaserver/process/peer_routes.h"

namespace curvefs::metaserver {

class MetaServer;
struct HostedCopyset;

class TransactionDriver {
 public:
  // The copyset whose leader has started a job, and the file system of the job.
  struct Origin {
    raft::GroupId copyset;
    FsId fs;
    std::string fs_uuid;
  };

  // The references must outlive this object.
  TransactionDriver(MetaServer& server, PeerRoutes& routes) : server_(server), routes_(routes) {}

  // Replies with kUnavailable if the token or the process has too many jobs. `reply` may run on any thread.
  void Run(Origin origin, TransactionJob job, ReplyCallback reply);
  // Serves TakeCut. `partitions` are those of the origin. `reply` may run on any thread.
  void Cut(Origin origin, std::vector<PartitionId> partitions, ReplyCallback reply);
  // Call it about once a second, on the loop of a copyset that this server leads.
  void FinishAbandoned(const HostedCopyset& hosted);
  // Abandons the jobs, and waits for their threads. Call it before the loops stop.
  void Stop();

 private:
  class Calls;
  using Key = std::tuple<raft::GroupId, uint64_t /*session*/, uint64_t /*sequence*/>;
  struct Running {
    std::pair<FsId, uint64_t> token;
    ReplyCallback reply;
    Thread thread;
  };
  void Start(const Key& key, Running running, std::function<void()> body);
  void Reply(const Key& key, std::string response);
  // Returns the requests that wait for the next cut. If there are none or `ends` is set, the job must end.
  std::vector<ReplyCallback> TakeCutRequests(FsId fs, bool ends);

  MetaServer& server_;
  PeerRoutes& routes_;
  std::atomic<bool> stopped_{false};
  Mutex mu_;
  CondVar ended_;
  std::map<Key, Running> running_ CURVEFS_GUARDED_BY(mu_);
  // A file system has an entry while a job takes its cuts.
  std::map<FsId, std::vector<ReplyCallback>> cut_requests_ CURVEFS_GUARDED_BY(mu_);
  uint64_t cut_jobs_ CURVEFS_GUARDED_BY(mu_) = 0;
  Thread last_ended_ CURVEFS_GUARDED_BY(mu_);  // The next thread that ends joins it.
};

}  // namespace curvefs::metaserver
