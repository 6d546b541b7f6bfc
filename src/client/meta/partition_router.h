// PartitionRouter maps the partitions of a file system to their copysets, and holds one session with each
// copyset. It opens a session on first use, closes it when it is idle, and refreshes its routing table from
// the MDS when a partition or the replicas of a copyset cannot be found. Thread-safe.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <vector>

#include "client/meta/directory_placer.h"
#include "client/meta/mds/mds_routes.h"
#include "client/meta/meta_client.h"
#include "client/meta/net/copyset_client.h"
#include "client/meta/predecessor.h"
#include "client/meta/remote_meta.h"
#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::client {

// This mount's session with one copyset.
struct CopysetSession {
  std::shared_ptr<CopysetClient> client;
  std::unique_ptr<RemoteMeta> meta;  // Uses `client`.
  uint64_t used_in_period = 0;       // Guarded by the router's mutex.
};
using CopysetSessionPtr = std::shared_ptr<CopysetSession>;

struct RouterOptions {
  // The template for each copyset's client. The router sets `servers`, `copyset`, `connections` and
  // `find_servers`, and calls `on_session` for the first session with each copyset as well.
  CopysetClientOptions client;
  DelegationOptions delegations;
  // A session that holds nothing closes after it has been unused for one to two of these periods, except that
  // of partition 0. It must be longer than a lease. Zero disables this, for callers that tie state of their
  // own to sessions.
  Duration idle_period{};
  Routes routes;  // The initial routing table.
  // Fetches the current routing table, and may block for several seconds. kNotFound means that the file
  // system was deleted. If null, the table never changes.
  std::function<Result<Routes>()> find;
  // A new token reaches the metaservers with their next heartbeat. A rejected token is retried for this long
  // after the router's creation.
  Duration token_propagation{};
  Predecessor predecessor;  // Each of its sessions is replaced when the router opens one with that copyset.
};

class PartitionRouter {
 public:
  explicit PartitionRouter(RouterOptions options);

  // Returns the session with the partition's copyset, and opens it if necessary. If the partition is unknown,
  // waits for the MDS and returns kIo if the MDS does not know it either. Other errors are those of
  // CopysetClient::Open().
  Result<CopysetSessionPtr> SessionFor(PartitionId partition);
  Result<CopysetSessionPtr> SessionFor(InodeId inode) { return SessionFor(PartitionOf(inode)); }
  // Like SessionFor, but returns null instead of opening a session that would hold nothing.
  Result<CopysetSessionPtr> ExistingSessionFor(PartitionId partition);
  // Returns a client for CopysetClient::Read that sees this mount's earlier operations. It opens no session
  // for that, and keeps none from closing.
  Result<std::shared_ptr<CopysetClient>> ReaderFor(PartitionId partition);
  // Returns the sessions that are open now, by copyset id.
  std::map<uint64_t, CopysetSessionPtr> OpenSessions();
  // Opens a session with every copyset, and returns the clients of those that are reachable.
  std::vector<std::shared_ptr<CopysetClient>> ConnectAll();
  // Makes one attempt to replace each session of the predecessor. The rest is replaced on first use.
  void ReplacePredecessor();

  std::vector<Routes::Partition> Partitions();
  // Like Partitions, but asks the MDS first. Fails if it does not reply.
  Result<std::vector<Routes::Partition>> FetchPartitions();
  // These call the DirectoryPlacer with the current routes.
  PartitionId PartitionForDirectory(InodeId parent);
  void NoteNewDirectory(InodeId dir);
  void NoteFile();
  // Returns the number of calls to PartitionForDirectory since the last call of this method.
  uint64_t TakePlacements() { return placements_.exchange(0); }
  // Fetches the routing table, at most once a second. Returns whether it got one.
  bool RefreshRoutes();
  // Does that in the background, before the clients of ReaderFor are next replaced.
  void RefreshRoutesLater() { routes_outdated_ = true; }

  // These register the callbacks of MetaClient with all current and future sessions.
  void WatchAttributes(AttributeWatcher watcher);
  void HandleDeferredData(DeferredDataHandler handler);
  void WatchLosses(LossWatcher watcher);

  // Waits until the delegated operations of all sessions but `except` are committed; see Delegations::Flush.
  Status FlushDelegated(const CopysetSession* except = nullptr);

  const std::shared_ptr<MetadataBudget>& budget() const { return options_.client.budget; }
  CounterSums SumCounters();  // Includes those of closed sessions.

  // Fails the calls that are waiting, limits later calls to one attempt, and opens no more sessions.
  void Stop();
  bool stopped() const { return stopped_; }
  // Ends all sessions and their background tasks. Call it before destruction, while everything that the
  // callbacks in the options use still exists.
  void Close();

 private:
  Result<uint64_t> CopysetOf(PartitionId partition);
  CopysetSessionPtr FindSession(uint64_t copyset);  // Returns null if it is not open.
  Result<CopysetSessionPtr> OpenSession(uint64_t copyset, bool wait = true);
  Status TakeOverSession(uint64_t copyset, CopysetSession& session);
  CopysetClientOptions ClientOptionsFor(uint64_t copyset);
  bool HasPredecessor(uint64_t copyset) CURVEFS_REQUIRES(mu_) {
    return options_.predecessor.sessions.contains(copyset) && !closed_.contains(copyset);
  }
  bool IsIdle(const CopysetSessionPtr& session) CURVEFS_REQUIRES(mu_);
  void CloseIdleSessions();

  const RouterOptions options_;
  const std::shared_ptr<MetaserverConnections> connections_ = std::make_shared<MetaserverConnections>();
  const SteadyTime created_at_ = Clock::System().Steady();
  std::atomic<bool> stopped_{false}, routes_outdated_{false};
  std::atomic<uint64_t> placements_{0};

  Mutex loss_mu_;  // Held while `loss_watcher_` runs.
  LossWatcher loss_watcher_ CURVEFS_GUARDED_BY(loss_mu_);

  Mutex refresh_mu_;  // Held during a call to the MDS. Acquired before `mu_`.
  // Sharded by copyset. Held during one attempt to open a session, and while one closes. Acquired before
  // `mu_`.
  std::array<Mutex, 64> open_mu_;
  Mutex mu_;  // Acquired before the mutex of an InodeTable.
  AttributeWatcher watcher_ CURVEFS_GUARDED_BY(mu_);
  DeferredDataHandler data_handler_ CURVEFS_GUARDED_BY(mu_);
  Routes routes_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime refreshed_at_ CURVEFS_GUARDED_BY(mu_){};
  bool fs_deleted_ CURVEFS_GUARDED_BY(mu_) = false;  // According to the last refresh.
  DirectoryPlacer placer_ CURVEFS_GUARDED_BY(mu_);
  std::map<uint64_t, CopysetSessionPtr> sessions_ CURVEFS_GUARDED_BY(mu_);
  std::map<uint64_t, std::shared_ptr<CopysetClient>> readers_
      CURVEFS_GUARDED_BY(mu_);                         // They have no session.
  uint64_t period_ CURVEFS_GUARDED_BY(mu_) = 0;        // Counts the runs of `closer_`.
  std::set<uint64_t> closed_ CURVEFS_GUARDED_BY(mu_);  // The copysets whose session has ever been closed.
  std::map<uint64_t, net::Address> first_to_try_
      CURVEFS_GUARDED_BY(mu_);  // For the next client of each copyset.
  CounterSums closed_counters_ CURVEFS_GUARDED_BY(mu_);
  DeferredTask closer_{options_.idle_period, [this] { CloseIdleSessions(); }};
};

}  // namespace curvefs::client
