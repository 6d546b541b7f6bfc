// CopysetLoop is one event loop of a metaserver, with its Raft engine and the copysets that run on it.
//
// The id of a copyset determines its loop (see LoopNumber), so routing a request needs no shared table.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "common/base/disk.h"
#include "common/base/metrics.h"
#include "common/net/asio_loop.h"
#include "server/metaserver/handlers/handlers.h"
#include "server/metaserver/process/peer_routes.h"
#include "server/metaserver/process/rollback_guard.h"
#include "server/metaserver/process/server_dir.h"
#include "server/metaserver/process/sync_thread.h"
#include "server/metaserver/process/transaction_driver.h"
#include "server/raft/host.h"
#include "server/raft/net_transport.h"

namespace curvefs::metaserver {

constexpr size_t LoopNumber(raft::GroupId id, size_t loops) {
  return static_cast<size_t>(id.value % loops);
}

// The request latencies of one copyset.
struct CopysetMeters {
  TimeHistogram mutations, reads;
};

// A replica that is open on this loop.
struct HostedCopyset {
  bool shared() const { return !description.fs; }
  // Returns whether `id` would be a tenant here. A copyset without an MDS has none.
  bool IsTenant(FsId id) const {
    return shared() || (id && id != description.fs && !description.fs_uuid.empty());
  }
  // Returns the identity of a file system in this replica. Fails with kNotFound for a tenant that the copyset
  // does not have, or has dropped.
  Result<meta::Tenant> Identify(FsId id) const;

  CopysetDescription description;
  meta::FsContext fs;
  std::unique_ptr<ReplicatedCopyset> copyset;
  raft::Group* group = nullptr;
  MetaTarget target;
  raft::Members routed;    // The members that the transport has routes to.
  bool created = false;    // Created by this process, not loaded from disk.
  bool admitted = false;   // RollbackGuard::MayParticipate has returned true.
  bool recovered = false;  // It has kRecoveredMarker.
  std::shared_ptr<CopysetMeters> meters =
      std::make_shared<CopysetMeters>();  // Shared with the metrics endpoint.
  std::map<FsId, uint64_t> tenant_mutations;
};

class CopysetLoop {
 public:
  struct Parts {  // All pointers must outlive the loop.
    Disk* disk = nullptr;
    ServerDir* dir = nullptr;
    raft::LogStore* log = nullptr;
    SyncThread* sync = nullptr;
    Loop* background = nullptr;
    RollbackGuard* rollback_guard = nullptr;
    ReplicatedOptions copyset;
    PeerRoutes* routes = nullptr;         // Null in a cluster without an MDS.
    TransactionDriver* driver = nullptr;  // Likewise.
    net::DialerOptions dialer;            // For connections to other metaservers.
    // Returns the HOST:PORT of a replica, or an empty string.
    std::function<std::string(raft::ReplicaId)> address_of;
  };
  CopysetLoop(size_t number, const Parts& parts, std::unique_ptr<raft::Engine> engine,
              const raft::GroupOptions& options, Duration tick);
  // Call it before Load. `transport` must stay valid until Clear.
  void SetTransport(raft::NetTransport& transport);
  // Closes all copysets and fails their pending requests. Call it after Run has returned.
  void Clear();

  // Opens this loop's replicas from disk. Blocks. Then call Run on the same thread; it returns when loop()
  // is stopped.
  Status Load(const std::vector<CopysetDescription>& descriptions);
  void Run();

  net::AsioLoop& loop() { return loop_; }
  size_t number() const { return number_; }

  // The remaining methods must run on the loop.
  raft::Host& host() { return *host_; }
  PeerConnections* peers() { return peers_.get(); }  // Null without routes.
  HostedCopyset* Find(raft::GroupId id);
  // Also finds broken replicas. Returns null if there is no replica with this id.
  const CopysetDescription* FindDescription(raft::GroupId id) const;
  const std::map<raft::GroupId, std::unique_ptr<HostedCopyset>>& copysets() const { return copysets_; }
  // Replicas that could not be opened. The metaserver runs without them, and the MDS replaces them.
  struct Broken {
    CopysetDescription description;
    Status error;
  };
  const std::map<raft::GroupId, Broken>& broken() const { return broken_; }

  // Durably creates a replica, and calls `done` on the loop. Succeeds if the same replica exists already.
  // Fails with kBusy if it is being created, or if a different or broken replica has the same copyset id.
  void Create(const CopysetDescription& description, std::function<void(Status)> done);
  // Closes the replica. Its log and files are moved aside in the background or at the next start
  // (retained_replicas.h).
  Status Destroy(raft::GroupId id);
  // Starts a leadership transfer for every group that this loop leads. Different values of `attempt` pick
  // different targets. Returns true if nothing is left to transfer.
  bool HandOver(uint64_t attempt);
  // Whether the replica of `id` may process Raft messages now. See RollbackGuard.
  bool MayReceive(raft::GroupId id);
  // This loop's part of RollbackGuard::Quarantine. Blocks for the disk. A replica that unsafe recovery has
  // just chosen is exempt.
  Status Quarantine(bool all);

 private:
  void Tick();
  void RunMaintenance();
  void UpdateDegraded();
  Status ApplyMarkers(HostedCopyset& hosted);
  // Reopens the replicas that stopped on a full disk, once there is space again. RocksDB accepts no writes
  // after a failed one, so they must recover from their Raft log.
  void ReopenAfterDiskFull();
  void Reopen(const CopysetDescription& description);
  Status OpenState(HostedCopyset& hosted);
  Status OpenOne(const CopysetDescription& description);
  void PurgeRetained();
  std::unique_ptr<HostedCopyset> NewHostedCopyset(const CopysetDescription& description);
  Status Add(std::unique_ptr<HostedCopyset> hosted, bool create);
  Status AddExisting(std::unique_ptr<HostedCopyset> hosted);  // Completes an interrupted creation.

  const size_t number_;
  const Parts parts_;
  const raft::GroupOptions options_;
  const Duration tick_;
  net::AsioLoop loop_;
  std::unique_ptr<PeerConnections> peers_;  // Null without routes.
  DiskJobs jobs_{loop_, *parts_.sync, *parts_.background};
  std::unique_ptr<raft::Engine> engine_;
  raft::NetTransport* transport_ = nullptr;
  std::map<raft::GroupId, std::unique_ptr<HostedCopyset>> copysets_;
  std::unique_ptr<raft::Host> host_;  // Destroyed first, because its groups use the copysets.
  std::set<raft::GroupId> creating_;  // Replicas that are being created or reopened.
  std::map<raft::GroupId, Broken> broken_;
  SteadyTime last_maintenance_{};
  SteadyTime next_space_check_;
  SteadyTime next_purge_;  // When to purge retained replicas.

  bool degraded_ = false;  // As last passed to RollbackGuard::SetDegraded.
};

}  // namespace curvefs::metaserver
