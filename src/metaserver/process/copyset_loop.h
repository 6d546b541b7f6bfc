// CopysetLoop: one loop of a metaserver, with the Raft engine and the copysets that live on it.
//
// Which loop a copyset lives on follows from its id alone (LoopNumber), so that requests find it without
// asking.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/disk.h"
#include "base/metrics.h"
#include "metaserver/handlers/handlers.h"
#include "metaserver/process/rollback_guard.h"
#include "metaserver/process/server_dir.h"
#include "metaserver/process/sync_thread.h"
#include "net/asio_loop.h"
#include "raft/host.h"

namespace curvefs::metaserver {

constexpr size_t LoopNumber(raft::GroupId id, size_t loops) {
  return static_cast<size_t>(id.value % loops);
}

// What is measured of one copyset.
struct CopysetMeters {
  TimeHistogram changes, reads;  // from the request to the answer
};

struct HeldCopyset {
  CopysetDescription description;
  meta::FsContext fs;
  std::unique_ptr<ReplicatedCopyset> copyset;
  raft::Group* group = nullptr;
  MetaTarget target;
  raft::Members routed;   // whose ways the transport knows
  bool created = false;   // by this process, as opposed to found on the disk
  bool admitted = false;  // RollbackGuard::MayParticipate has returned true
  std::shared_ptr<CopysetMeters> meters = std::make_shared<CopysetMeters>();  // shared with who reads them
};

class CopysetLoop {
 public:
  struct Parts {  // all outlive the loop
    Disk* disk = nullptr;
    ServerDir* dir = nullptr;
    raft::LogStore* log = nullptr;
    SyncThread* sync = nullptr;
    BackgroundThread* background = nullptr;
    RollbackGuard* rollback_guard = nullptr;
    ReplicatedOptions copyset;
    // Tells the transport where a replica is, and where metaservers are in the net.
    std::function<void(raft::GroupId, raft::ReplicaId)> route;
    std::function<void(raft::GroupId)> forget_routes;
    std::function<std::string(raft::ReplicaId)> address_of;
  };
  CopysetLoop(size_t number, const Parts& parts, std::unique_ptr<raft::Engine> engine,
              const raft::GroupOptions& options, Duration tick);
  ~CopysetLoop();
  void SetTransport(raft::Transport& transport);  // outlives what is on the loop; before Load
  // After Run has returned: closes the copysets; what waits for them fails.
  void Clear();

  // Opens what the disk has of this loop's. Blocks. Then Run, on the same thread, until Stop.
  Status Load(const std::vector<CopysetDescription>& descriptions);
  void Run();
  void Stop();  // thread-safe

  net::AsioLoop& loop() { return loop_; }
  size_t number() const { return number_; }

  // ---- On the loop
  raft::Host& host() { return *host_; }
  HeldCopyset* Find(raft::GroupId id);
  const CopysetDescription* FindDescription(raft::GroupId id) const;  // also of a broken one; null: not here
  const std::map<raft::GroupId, std::unique_ptr<HeldCopyset>>& copysets() const { return copysets_; }
  // Those that could not be opened at the start, and why: they do not keep the others from it. The MDS has
  // them replaced.
  struct Broken {
    CopysetDescription description;
    Status why;
  };
  const std::map<raft::GroupId, Broken>& broken() const { return broken_; }

  // Makes a copyset; `done` later, on the loop. It is durable then. Ok also if it is here already with the
  // same replica; kBusy if it is being made, is here as another replica, or another one has its id.
  void Create(const CopysetDescription& description, std::function<void(Status)> done);
  // Closes it. Its log and files are moved aside in the background or at the next start
  // (retained_replicas.h).
  Status Destroy(raft::GroupId id);
  // Hands the leadership of all that this loop leads to others; `attempt` says to which. True: nothing is
  // led.
  bool HandOver(uint64_t attempt);
  // Whether the replica of `id` may process Raft messages now. See RollbackGuard.
  bool MayReceive(raft::GroupId id);
  // This loop's part of RollbackGuard::Quarantine. Blocks for the disk. A replica that is the only member of
  // its copyset is exempt, because there is no other replica to outvote or to rebuild it from.
  Status Quarantine(bool all);

 private:
  void Tick();
  void Housekeep();
  void UpdateDegraded();
  std::string RolledBackMarker(raft::GroupId id) const;
  Status ApplyRolledBackMarker(const HeldCopyset& held);
  // Replicas that stopped because the disk was full are opened again once it has room: their database takes
  // nothing more after a write that failed. They go on from their log.
  void ReopenTheFull();
  void Reopen(const CopysetDescription& description);
  Status OpenState(HeldCopyset& held) const;
  Status OpenOne(const CopysetDescription& description);
  void PurgeRetained();
  std::unique_ptr<HeldCopyset> Hold(const CopysetDescription& description);
  Status Add(std::unique_ptr<HeldCopyset> held, bool create);

  const size_t number_;
  const Parts parts_;
  const raft::GroupOptions options_;
  const Duration tick_;
  net::AsioLoop loop_;
  std::unique_ptr<raft::LogSyncer> syncer_;
  std::unique_ptr<Background> background_;
  std::unique_ptr<raft::Engine> engine_;
  const raft::Transport* transport_ = nullptr;
  std::map<raft::GroupId, std::unique_ptr<HeldCopyset>> copysets_;
  std::unique_ptr<raft::Host> host_;  // goes first: its groups use the copysets
  std::set<raft::GroupId> creating_;  // or being opened again
  std::map<raft::GroupId, Broken> broken_;
  SteadyTime housekept_{};  // last
  SteadyTime look_for_room_;
  SteadyTime next_purge_;  // of retained replicas
  bool hurries_ = false;   // the host is told to hurry soon

  bool degraded_ = false;  // as last passed to RollbackGuard::SetDegraded
};

}  // namespace curvefs::metaserver
