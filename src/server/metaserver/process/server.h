// MetaServer is a metaserver without its command line: the event loops with their copysets, the shared Raft
// log, and the connections to peers and clients. Requests from the RPC transport, from gRPC and from tests
// all go through Handle.
//
//   auto server = MetaServer::Start(options);
//   ... wait for SIGTERM ...
//   (*server)->HandOver();
//   (*server)->Shutdown();
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/disk.h"
#include "common/base/mutex.h"
#include "common/base/timed_disk.h"
#include "common/net/listener.h"
#include "common/net/server.h"
#include "meta/proto/monitor.pb.h"
#include "server/metaserver/handlers/handlers.h"
#include "server/metaserver/process/access.h"
#include "server/metaserver/process/copyset_loop.h"
#include "server/metaserver/process/rollback_guard.h"
#include "server/metaserver/process/server_dir.h"
#include "server/metaserver/process/sync_thread.h"
#include "server/raft/net_transport.h"

namespace curvefs::metaserver {

struct ServerOptions {
  std::string dir;
  MetaserverId id = 0;  // 0 means the id that is stored in `dir`.
  net::Address listen;  // Port 0 picks a free port.
  // The address that others use. Port 0 means that of `listen`. Without a host, it is `listen`.
  net::Address advertise;
  std::map<MetaserverId, net::Address> peers;  // May include this metaserver.
  std::string cluster;                         // Connections with another cluster name are rejected.
  std::shared_ptr<net::TlsContext> tls;        // Null disables TLS.
  bool has_mds = false;  // The server receives routes with SetRoutes, so file systems can span copysets.
  size_t loops = 1;
  Duration tick = std::chrono::milliseconds(60);  // The election timeout is 10 to 20 ticks.
  // The maximum relative clock drift that leader leases tolerate (see docs/design/metadata.md). If unset,
  // every read needs a quorum round. It must be the same on all metaservers.
  std::optional<double> lease_drift = 0.05;
  ReplicatedOptions copyset;         // The engine must be the one that `dir` was created with.
  uint64_t meta_memory = 256 << 20;  // The memory in bytes that all RocksDB stores share.
  raft::GroupOptions group;          // Its `lease` is derived from `tick` and `lease_drift`.
  raft::LogOptions log;
  RollbackOptions rollback;
  uint64_t checkpoint_bytes_per_second = 64 << 20;  // For all peers together. 0 means unlimited.
  uint64_t client_rate = 0;                         // Requests per second and connection. 0 means unlimited.
  Duration handover_limit = std::chrono::seconds(3);  // How long HandOver waits.
  proto::ServerReport report;                         // The settings to report to health checks.
  net::TlsFiles tls_files;                            // The source of `tls`, whose expiry is reported too.
  // Create the Raft engine and the threads that run it (see server/raft/etcd/etcd_engine.h). They are
  // injected so that this library does not link the Go code.
  std::function<std::unique_ptr<raft::Engine>()> make_engine;
  std::function<void(std::function<void()>)> start_thread;
};

class MetaServer final : public raft::NetTransport::Receiver {
 public:
  // Opens the directory, loads the replicas and starts listening. Fails with the errors of ServerDir::Open,
  // with kUnavailable if the address is in use, or with kCorrupt or kNoSpace.
  static Result<std::unique_ptr<MetaServer>> Start(ServerOptions options);
  ~MetaServer() override;  // Without a prior Shutdown, this behaves like a crash.

  // Transfers the leadership of all copysets to other metaservers. Blocks for at most handover_limit.
  void HandOver();
  // Closes the client connections and stops the loops. Call it at most once.
  void Shutdown();

  // The remaining methods are thread-safe.

  // Executes one request. `method` is its id on the RPC transport. The callback may run on any loop, and
  // before Handle returns.
  void Handle(uint16_t method, std::string_view request, ReplyCallback reply,
              std::shared_ptr<ClientLink> link = nullptr);
  // The listening address, including the port that was actually bound.
  const net::Address& address() const { return address_; }
  const net::Address& advertised_address() const { return advertised_address_; }
  MetaserverId id() const { return dir_->id(); }
  const std::string& dir() const { return options_.dir; }
  const std::string& directory_copy_id() const { return dir_->copy_id(); }
  size_t loops() const { return loops_.size(); }
  CopysetLoop& LoopFor(raft::GroupId id) { return *loops_[LoopNumber(id, loops_.size())]; }
  CopysetLoop& LoopAt(size_t number) { return *loops_[number]; }
  // Runs `f` on every loop and waits for all of them. Do not call it from a loop or after Shutdown.
  void OnEveryLoop(const std::function<void(CopysetLoop&)>& f);
  // See ServerDir::WriteLockInfo.
  Status WriteLockInfo(const std::string& text) { return dir_->WriteLockInfo(text); }
  uint64_t LogBytes(raft::GroupId id) const;
  // Fences a deposed MDS: durably records `epoch`, and fails with kNotPermitted if a higher one has been
  // seen. Epoch 0, which operators use, always passes.
  Status CheckMdsEpoch(uint64_t epoch);
  uint64_t mds_epoch() const { return mds_epoch_; }  // The highest epoch seen.
  uint64_t sessions() const { return server_->sessions(); }
  Access& access() { return *access_; }
  // Drops the access rules of a deleted file system, unless a replica of it, live or retained, is still on
  // this disk. Blocks.
  Status DropAccessRules(const std::string& fs_uuid);
  // Records and persists the HOST:PORT of the replica's metaserver. Ignores an invalid address. AddressOf
  // returns an empty string for an unknown one.
  void SetPeerAddress(raft::ReplicaId replica, const std::string& address);
  std::string AddressOf(raft::ReplicaId replica) const;
  std::string MetricsText();
  proto::ServerReport Report() const;
  Duration DiskStalledFor() const { return sync_->StalledFor(); }  // See SyncThread::StalledFor.
  // Whether Raft messages arrive from the metaserver of `replica`.
  bool IsPeerAlive(raft::GroupId group, raft::ReplicaId replica) const {
    return transport_->IsPeerAlive(group, replica);
  }
  // Replaces the ids of the clients that must not have sessions, and starts to fence them.
  void SetEvictedClients(std::set<std::string> ids);
  // While another server runs version 0.1.0, this one refuses the cuts that that version would delete.
  void SetUpgradePending(bool pending) { upgrade_pending_ = pending; }
  void SetRoutes(const proto::CopysetRoutes& routes);  // Blocks for the disk.
  // Runs the heartbeat trigger, if one is set. The trigger must not block or call into the server; it is
  // not running and will not run again once it has been replaced.
  void RequestHeartbeat();
  void SetHeartbeatTrigger(std::function<void()> trigger);

  // ---- raft::NetTransport::Receiver
  Loop* LoopOf(raft::GroupId group) override;
  void Receive(raft::Message message) override;
  void Receive(raft::CheckpointChunk chunk) override;
  void Receive(raft::CheckpointReply reply) override;
  void OnUnreachable(raft::GroupId group, raft::ReplicaId replica) override;

 private:
  explicit MetaServer(ServerOptions options);
  Status Open();
  Status StartLoops();
  Status Listen();
  void StopLoops();
  Status Quarantine(bool all);
  void HandleMeta(const MetaMethod& method, bool peer, CopysetLoop& loop, raft::GroupId id, FsId fs,
                  uint64_t session, std::string_view token, std::string_view request, ReplyCallback reply,
                  std::shared_ptr<ClientLink> link, SteadyTime arrived);

  ServerOptions options_;
  std::unique_ptr<ServerDir> dir_;
  std::unique_ptr<Access> access_;
  std::unique_ptr<PeerRoutes> routes_;         // Null without an MDS.
  std::unique_ptr<TransactionDriver> driver_;  // Likewise.
  std::unique_ptr<raft::LogStore> log_;
  std::unique_ptr<RollbackGuard> rollback_guard_;
  std::unique_ptr<SyncThread> sync_;
  // For reports, which run on an event loop and must not hang with the disk.
  mutable TimedDisk report_disk_{
      Disk::Posix(), options_.dir, {.brief = std::chrono::seconds(1)}, TimedCalls::Use::kOptional};
  std::unique_ptr<TaskQueue> background_;
  std::vector<std::unique_ptr<CopysetLoop>> loops_;
  std::unique_ptr<raft::NetTransport> transport_;
  std::unique_ptr<net::Server> server_;
  std::unique_ptr<net::Listener> listener_;
  net::Address address_, advertised_address_;
  SteadyTime started_;
  bool stopped_ = false;

  // The loop threads come from start_thread and cannot be joined. These become ready when they end.
  std::vector<std::future<void>> threads_;

  mutable Mutex mu_;  // Held while the MDS epoch or the peer addresses are written, which is rare.
  std::map<MetaserverId, net::Address> addresses_ CURVEFS_GUARDED_BY(mu_);
  std::atomic<uint64_t> mds_epoch_{0};
  std::atomic<bool> upgrade_pending_{false};
  std::function<void()> heartbeat_trigger_ CURVEFS_GUARDED_BY(mu_);

  Mutex evicted_mu_;
  std::set<std::string> evicted_ CURVEFS_GUARDED_BY(evicted_mu_);

  std::vector<TimeHistogram> method_times_;  // In the order of MetaMethods().
};

}  // namespace curvefs::metaserver
