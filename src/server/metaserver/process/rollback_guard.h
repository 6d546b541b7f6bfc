// RollbackGuard: detects that this metaserver was started from an old copy of its directory, and decides when
// the replicas found at startup may take part in Raft. See docs/design/metadata.md for the protocol and its
// limits.
//
// The guard reports this metaserver's log position to its witnesses (the MDS and the peers) and compares
// their records with the directory's run history. It is also the witness of its peers.
//
// All methods are thread-safe, except that Start and Stop are called by the owner.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <thread>

#include "common/base/clock.h"
#include "common/base/disk.h"
#include "common/base/mutex.h"
#include "meta/proto/topology.pb.h"
#include "server/metaserver/process/run_history.h"
#include "server/metaserver/process/server_dir.h"
#include "server/raft/types.h"

namespace curvefs::metaserver {

// The guard's connection to the MDS.
class MdsWitness {
 public:
  virtual ~MdsWitness() = default;
  // Sends `report` and returns the position that the MDS has durably recorded afterwards. Blocks for a few
  // seconds at most. Called by one thread at a time.
  virtual Result<proto::LogPosition> Report(const proto::LogPositionReport& report) = 0;
  // Makes the call in progress and all later calls fail. Thread-safe.
  virtual void Cancel() = 0;
};

struct RollbackOptions {
  std::shared_ptr<MdsWitness> mds;  // null in a cluster without an MDS
  // How long a replica waits for unreachable peers after a start. Longer than a running peer needs to
  // connect.
  Duration peer_wait = std::chrono::seconds(2);
  // How long an acknowledgment may wait for the MDS while the metaserver is degraded. Well below the election
  // timeout.
  Duration mds_wait = std::chrono::milliseconds(200);
  // HOST:PORT of this metaserver; empty if the port is chosen at each start. An old copy that runs at another
  // address than the directory last did may be a clone of a live metaserver. Rebuilding the clone would make
  // the original look rolled back, so the guard ends the process instead, with exit code 1.
  std::string address;
};

class RollbackGuard {
 public:
  // Durably stops the replicas that may have lost state: those found at startup, or all if `all` is true.
  // Called on a thread of the guard, and again after a failure.
  using Quarantine = std::function<Status(bool all)>;

  // Reads the run history in `dir` and durably begins a new run. `durable_seq` returns the sequence number of
  // the last durable frame of the Raft log; it is thread-safe and, like `disk`, outlives the guard. Errors:
  // kCorrupt, and those of the disk.
  static Result<std::unique_ptr<RollbackGuard>> Open(Disk& disk, std::string dir, MetaserverId self,
                                                     std::function<uint64_t()> durable_seq,
                                                     RollbackOptions options);
  ~RollbackGuard();

  // Starts the background threads. Call it once the replicas are loaded.
  void Start(Quarantine quarantine);
  // Stores the peers' positions. `quarantine` is not called after Stop returns. Idempotent.
  void Stop();

  // True from the detection of a rollback until the quarantine is durable. No replica may process Raft
  // messages in that time.
  bool rollback_pending() const { return rollback_pending_; }
  // Whether a replica with these members that was found at startup may begin to process Raft messages.
  bool MayParticipate(const raft::Members& members);

  // The encoded PeerLogPositions to send to `peer`, and the handler for those received (kCorrupt if
  // malformed).
  std::string MessageFor(MetaserverId peer);
  Status OnMessage(MetaserverId peer, std::string_view bytes);

  // The metaserver is degraded while any event loop cannot reach a voter of one of its copysets. That voter
  // cannot witness new log positions, so the guard stores its peers' positions and reports its own to the MDS
  // more often, and AfterSync may block. The guard counts the degraded loops, so each loop must call this
  // only when its own state changes.
  void SetDegraded(bool degraded);
  // Call it after a log sync and before anything that the sync covers is acknowledged. While degraded, blocks
  // for up to `mds_wait` if the MDS has no recent position.
  void AfterSync();
  // Blocks for up to `limit` until the MDS has recorded the present position.
  void FlushToMds(Duration limit);

 private:
  static constexpr MetaserverId kMds = 0;  // the key of the MDS in witnesses_

  struct Witness {
    proto::LogPosition recorded;  // its record of this metaserver; the history contains it
    bool run_is_durable = false;
  };
  struct Peer {
    proto::LogPosition position;
    uint64_t stored_run = 0;
  };

  RollbackGuard(Disk& disk, std::string dir, MetaserverId self, std::function<uint64_t()> durable_seq,
                RollbackOptions options);
  Status Load();
  Status StoreAddress() CURVEFS_EXCLUDES(mu_);

  proto::LogPositionReport ReportFor(MetaserverId witness) CURVEFS_REQUIRES(mu_);
  void CheckRecord(MetaserverId witness, const proto::LogPosition& recorded, bool run_is_durable)
      CURVEFS_REQUIRES(mu_);
  bool ConfirmedBy(MetaserverId witness) CURVEFS_REQUIRES(mu_);
  bool MdsHas(uint64_t seq) CURVEFS_REQUIRES(mu_);
  bool WaitForMds(Duration limit) CURVEFS_REQUIRES(mu_);

  void RunStorage(const Quarantine& quarantine);
  Status HandleRollback(const Quarantine& quarantine) CURVEFS_EXCLUDES(mu_);
  Status StorePeers() CURVEFS_EXCLUDES(mu_);
  void RunReporter();

  Disk& disk_;
  const std::string dir_;
  const MetaserverId self_;
  const std::function<uint64_t()> durable_seq_;
  const RollbackOptions options_;
  std::atomic<bool> rollback_pending_ = false;  // written under mu_
  std::atomic<int> degraded_loops_ = 0;

  Mutex mu_;
  CondVar changed_;
  RunHistory history_ CURVEFS_GUARDED_BY(mu_);
  std::map<MetaserverId, Witness> witnesses_ CURVEFS_GUARDED_BY(mu_);
  uint64_t lost_run_ CURVEFS_GUARDED_BY(mu_) = 0;  // the run of the position that proved the rollback
  std::optional<SteadyTime> started_ CURVEFS_GUARDED_BY(mu_);
  std::string former_address_ CURVEFS_GUARDED_BY(mu_);  // DIR/address, if it is not options_.address
  bool logged_wait_ CURVEFS_GUARDED_BY(mu_) = false;

  std::map<MetaserverId, Peer> peers_ CURVEFS_GUARDED_BY(mu_);
  bool peers_dirty_ CURVEFS_GUARDED_BY(mu_) = false;
  bool peer_run_changed_ CURVEFS_GUARDED_BY(mu_) = false;  // that peer waits until the run is stored

  bool report_now_ CURVEFS_GUARDED_BY(mu_) = false;
  bool mds_is_fast_ CURVEFS_GUARDED_BY(mu_) = false;        // the last report succeeded within mds_wait
  SteadyTime progress_reported_ CURVEFS_GUARDED_BY(mu_){};  // when the MDS's record was current

  bool stop_storage_ CURVEFS_GUARDED_BY(mu_) = false;
  bool stop_reporter_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread storage_thread_, reporter_thread_;
};

}  // namespace curvefs::metaserver
