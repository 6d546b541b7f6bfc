// ReplicatedCopyset is one replica of a copyset whose log is a Raft group. local/copyset.h is the standalone
// counterpart.
//
// Only the leader evaluates requests. It replicates the resulting puts and deletes, and replies once they are
// applied. This class owns the parts that do this, connects them, and is the entry point for the request
// handlers:
//
//   CopysetStateMachine   the applied state and its Raft checkpoints; the only part that followers use
//   ProposalQueue         batches that are proposed but not yet applied
//   RequestPipeline       the stages of a read and of a mutation
//   SessionManager        sessions, the reply cache and advisory locks
//   ReadLeaseManager      read leases and their recall
//   DelegationManager     delegations and their recall
//   RepairLockManager     the exclusive lock of fsck --repair
//   FileSystemTable       super blocks, directory usage and quotas
//   UsageExchange         usage, quotas and subtree tokens across copysets
//   TrashLimiter          the rate at which a tenant fills the trash
//   OrphanCollector       purging of deleted files
//   ObjectJobs            which client deletes and repacks objects
//   ReadViews             point-in-time views for fsck, gc and dump
//   ChangeFinder          whether files have changed since a snapshot
//   Scrubber              comparison of the replicas
//
// Not thread-safe: all methods run on the event loop of the Raft group. A callback may run before the call
// returns.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "common/base/clock.h"
#include "common/base/disk.h"
#include "common/base/ids.h"
#include "meta/copyset/engine.h"
#include "meta/kv/store.h"
#include "meta/model/lock_guard.h"
#include "meta/model/session.h"
#include "meta/model/tenants.h"
#include "meta/model/txn.h"
#include "server/metaserver/delegation/delegation_manager.h"
#include "server/metaserver/replica/background.h"
#include "server/metaserver/replica/change_finder.h"
#include "server/metaserver/replica/file_system_table.h"
#include "server/metaserver/replica/object_jobs.h"
#include "server/metaserver/replica/orphan_collector.h"
#include "server/metaserver/replica/proposal_queue.h"
#include "server/metaserver/replica/read_lease_manager.h"
#include "server/metaserver/replica/read_views.h"
#include "server/metaserver/replica/repair_lock_manager.h"
#include "server/metaserver/replica/repair_lock_table.h"
#include "server/metaserver/replica/request_mode.h"
#include "server/metaserver/replica/request_pipeline.h"
#include "server/metaserver/replica/scrubber.h"
#include "server/metaserver/replica/session_manager.h"
#include "server/metaserver/replica/state_machine.h"
#include "server/metaserver/session/session_table.h"
#include "server/raft/group.h"

namespace curvefs::metaserver {

struct ReplicatedOptions {
  MetaEngine engine = MetaEngine::kMemory;
  kv::RocksOptions rocks;  // Used only with MetaEngine::kRocksdb.
  // A session is fenced if its client sends no request for this long.
  Duration session_timeout = std::chrono::seconds(30);
  // Added to the ids of sessions and pins so that they cannot be guessed. Random except in simulations.
  std::function<uint64_t()> handle_salt = [] { return uint64_t{0}; };
  Duration scrub_interval = std::chrono::hours(6);
  // Returns true if the client with this session description must not have sessions.
  std::function<bool(std::string_view owner)> is_evicted = [](std::string_view) { return false; };
  // Likewise for the token with this MetaTarget::principal.
  std::function<bool(uint64_t principal)> is_revoked = [](uint64_t) { return false; };
  std::shared_ptr<PeerCopysets> peers;  // Null in a cluster without an MDS.
};

class ReplicatedCopyset final : private CopysetStateMachine::Observer {
 public:
  // Opens or creates the replica in `dir`; see CopysetStateMachine::Open. `default_fs` is the file system
  // that the copyset was created for, and has id 0 in a shared copyset. `disk`, `default_fs`, `clock` and
  // `background` must outlive the copyset.
  static Result<std::unique_ptr<ReplicatedCopyset>> Open(Disk& disk, std::string dir,
                                                         const raft::Members& initial_members,
                                                         const meta::FsContext& default_fs,
                                                         const Clock& clock, Background& background,
                                                         ReplicatedOptions options = {});
  ~ReplicatedCopyset() override;

  // Sets the Raft group that was created with state_machine(). Call it before any request.
  void Attach(raft::Group* group);

  // Completes the recalls of read leases that have expired, and advances those of delegations. Also drops
  // idle point-in-time views ("pins", see ReadViews) and ends the mutation pauses of PinState that have timed
  // out. Call it every few milliseconds.
  void Tick();
  // Fences expired sessions, trims the reply cache, counts usage and purges orphans. Call it about once a
  // second. It does nothing on a follower.
  void RunMaintenance();
  // Ends the sessions for which ReplicatedOptions::is_evicted or is_revoked is true. RunMaintenance does that
  // too.
  void FenceEvictedClients();

  // See RequestPipeline::Mutate, SessionManager::MutateOnce and RequestPipeline::Read. The overloads without
  // `fs` use the default file system.
  template <typename F, typename Done>
  void Mutate(FsId fs, F&& f, Done done, RequestMode mode = kClientRequest) {
    pipeline_.Mutate(fs, std::forward<F>(f), std::move(done), mode);
  }
  template <typename F, typename Done>
  void Mutate(F&& f, Done done) {
    Mutate(file_systems_.default_fs(), std::forward<F>(f), std::move(done));
  }
  void MutateOnce(FsId fs, const RequestId& id, SessionManager::Evaluate f, SessionManager::Done done,
                  RequestMode mode = kClientRequest) {
    sessions_.MutateOnce(fs, id, std::move(f), std::move(done), mode);
  }
  void MutateOnce(const RequestId& id, SessionManager::Evaluate f, SessionManager::Done done) {
    MutateOnce(file_systems_.default_fs(), id, std::move(f), std::move(done));
  }
  template <typename F, typename Done>
  void Read(FsId fs, F f, Done done, RequestMode mode = kClientRequest, uint64_t session = 0) {
    pipeline_.Read(fs, std::move(f), std::move(done), mode, session);
  }
  template <typename F, typename Done>
  void Read(F f, Done done) {
    Read(file_systems_.default_fs(), std::move(f), std::move(done));
  }

  // Returns the leader's state including uncommitted mutations. Do not reveal what it shows to a client.
  meta::Reader ProposedState(FsId fs) const {
    return {proposals_.proposed_state(), file_systems_.ContextOf(fs)};
  }
  // Returns the committed state that this replica has applied. It may be outdated.
  meta::Reader AppliedState(FsId fs) const {
    return {proposals_.applied_state(), file_systems_.ContextOf(fs)};
  }

  // See RequestPipeline::locked_by.
  const meta::LockedBy& locked_by() const { return pipeline_.locked_by(); }
  void set_locked_by(const meta::LockedBy& by) { pipeline_.set_locked_by(by); }

  // Adds the given partitions of file system super.fs to this copyset. Partition 0 comes with the root
  // directory, which gets `uid` and `gid`. The call is idempotent. Fails with kExists if the
  // partitions already exist under another UUID. A shared copyset needs `tenant`. A fork needs that and
  // `fork`, and inherits its root.
  void Format(meta::SuperBlock super, const std::vector<PartitionId>& partitions, uint32_t uid, uint32_t gid,
              std::function<void(Status)> done, const std::optional<meta::Tenant>& tenant = {},
              const proto::FormatCopysetRequest::Fork& fork = {});
  // Makes a tenant inaccessible. RunMaintenance then deletes its records. Succeeds if there is no such
  // tenant.
  void DropTenant(FsId fs, std::function<void(Status)> done);
  // Sets the quota of a directory; see WriteQuota.
  void SetQuota(FsId fs, InodeId dir, const meta::Quota& quota, std::function<void(Status)> done);

  // Serves the leader of another copyset; see UsageExchange.
  void SyncUsage(const proto::SyncUsageRequest& request, SyncDone done);

  // Prepares for a snapshot; see PinStateRequest.drain. Fails with kUnavailable until no prepared
  // transactions and, with `recall`, no delegations are left.
  Status Drain(FsId fs, bool recall = true);
  // Pauses client mutations for at most `max_pause`, waits for pending proposals, and returns a pin on the
  // resulting state. See ReadViews. With `recall`, it fails with kUnavailable until all delegations have
  // ended.
  void PinState(PinOwner owner, uint64_t session, Duration max_pause, bool recall,
                std::function<void(Result<uint64_t>)> done);
  // See ReadViews::Find.
  const kv::View* FindPinnedState(uint64_t pin, PinOwner owner) {
    return pins_.Find(pin, owner, clock_.Steady());
  }

  CopysetStateMachine& state_machine() { return *state_machine_; }
  const CopysetStateMachine& state_machine() const { return *state_machine_; }
  SessionManager& sessions() { return sessions_; }
  SessionTable& session_table() { return session_table_; }
  ReadLeaseManager& read_leases() { return read_leases_; }
  DelegationManager& delegations() { return delegations_; }
  RepairLockManager& repair_locks() { return repair_locks_; }
  FileSystemTable& file_systems() { return file_systems_; }
  UsageExchange& exchange() { return exchange_; }
  OrphanCollector& orphans() { return orphans_; }
  ObjectJobs& object_jobs() { return object_jobs_; }
  ReadViews& pins() { return pins_; }
  ChangeFinder& changes() { return changes_; }
  Scrubber& scrubber() { return scrubber_; }

  const kv::KVStore& store() const { return state_machine_->store(); }
  const ReplicatedOptions& options() const { return options_; }
  Timestamp now() const { return clock_.Wall(); }

 private:
  ReplicatedCopyset(std::unique_ptr<CopysetStateMachine> state_machine, const meta::FsContext& default_fs,
                    const Clock& clock, ReplicatedOptions options);

  void PurgeDroppedTenants();
  // Returns kUnavailable until the file system has no delegations.
  Status RecallAllDelegations(FsId fs);

  // CopysetStateMachine::Observer:
  void BeforeApply(std::string_view batch) override;
  void LeadershipChanged(bool leads, raft::Term term) override;

  const Clock& clock_;
  const ReplicatedOptions options_;

  // Each part holds references only to parts above it.
  const std::unique_ptr<CopysetStateMachine> state_machine_;
  ProposalQueue proposals_;
  ReadViews pins_;
  ObjectJobs object_jobs_;
  SessionTable session_table_;
  RepairLockTable repair_lock_table_;
  DelegationTable delegation_table_;
  FileSystemTable file_systems_;
  ReadLeaseManager read_leases_;
  UsageExchange exchange_;
  TrashLimiter trash_;
  RequestPipeline pipeline_;
  SessionManager sessions_;
  DelegationManager delegations_;
  RepairLockManager repair_locks_;
  OrphanCollector orphans_;
  ChangeFinder changes_;
  Scrubber scrubber_;
  bool purging_tenant_ = false;  // A batch of PurgeDroppedTenants is in flight.
};

}  // namespace curvefs::metaserver
