#include "server/metaserver/replica/replicated_copyset.h"

#include <algorithm>

#include "common/base/format.h"
#include "common/base/log.h"
#include "meta/copyset/fork_calls.h"
#include "meta/copyset/space.h"
#include "meta/copyset/usage_tracker.h"
#include "meta/model/keys.h"
#include "meta/model/ops/create.h"
#include "meta/model/transaction.h"
#include "server/metaserver/quotas/usage_subscriber.h"

namespace curvefs::metaserver {
namespace {

// The mutation of ReplicatedCopyset::Format.
Status AddPartitions(meta::Txn& txn, const meta::SuperBlock& super,
                     const std::vector<PartitionId>& partitions,
                     const std::function<Status(PartitionId)>& start) {
  std::string value;
  const Status found = txn.view().Get(meta::SuperBlockKey(super.fs), &value);
  if (!found.ok() && found.code() != Code::kNotFound) return found;
  const bool fs_exists = found.ok();
  for (const PartitionId partition : partitions) {
    if (fs_exists) {
      const Status present = meta::CheckPartitionPresent(txn.view(), super.fs, partition);
      if (present.ok()) continue;
      if (present.code() != Code::kWrongPartition) return present;
    }
    RETURN_IF_ERROR(start(partition));
  }
  if (!fs_exists) {
    txn.Set(meta::SuperBlockKey(super.fs), meta::EncodeSuperBlock(super));
    return {};
  }
  if (!txn.empty()) return {};
  ASSIGN_OR_RETURN(const meta::SuperBlock existing, meta::DecodeSuperBlock(value));
  if (existing.uuid == super.uuid) return {};
  return {Code::kExists,
          fmt::format("file system {} already exists in this copyset with a different UUID", super.fs)};
}

}  // namespace

ReplicatedCopyset::ReplicatedCopyset(std::unique_ptr<CopysetStateMachine> state_machine,
                                     const meta::FsContext& default_fs, const Clock& clock,
                                     ReplicatedOptions options)
    : clock_(clock),
      options_(std::move(options)),
      state_machine_(std::move(state_machine)),
      proposals_(state_machine_->view()),
      pins_(state_machine_->view()),
      object_jobs_(state_machine_->view(), clock),
      delegation_table_(clock),
      file_systems_(default_fs, proposals_, repair_lock_table_, clock),
      read_leases_(proposals_, file_systems_, repair_lock_table_, delegation_table_, session_table_, clock),
      exchange_(options_.peers, proposals_, file_systems_, delegation_table_, clock),
      trash_(proposals_, file_systems_, clock),
      pipeline_(proposals_, file_systems_, repair_lock_table_, delegation_table_, read_leases_, pins_,
                exchange_, trash_, clock, [this](InodeRef orphan) { orphans_.AddOrphan(orphan); }),
      sessions_(session_table_, pipeline_, proposals_, file_systems_, repair_lock_table_, delegation_table_,
                read_leases_, pins_, clock, options_.session_timeout,
                [this] { return options_.handle_salt(); }),
      delegations_(delegation_table_, proposals_, file_systems_, exchange_, sessions_, session_table_, clock),
      repair_locks_(repair_lock_table_, proposals_, file_systems_, read_leases_, delegation_table_, sessions_,
                    session_table_, clock),
      orphans_(pipeline_, proposals_, file_systems_, repair_lock_table_, session_table_, pins_),
      changes_(state_machine_->view(), state_machine_->version_index()),
      scrubber_(proposals_, clock, options_.scrub_interval) {
  state_machine_->set_observer(this);
}

ReplicatedCopyset::~ReplicatedCopyset() = default;

Result<std::unique_ptr<ReplicatedCopyset>> ReplicatedCopyset::Open(Disk& disk, std::string dir,
                                                                   const raft::Members& initial_members,
                                                                   const meta::FsContext& default_fs,
                                                                   const Clock& clock, Background& background,
                                                                   ReplicatedOptions options) {
  ASSIGN_OR_RETURN(auto state_machine, CopysetStateMachine::Open(disk, std::move(dir), initial_members, clock,
                                                                 background, options.engine, options.rocks));
  return std::unique_ptr<ReplicatedCopyset>(
      new ReplicatedCopyset(std::move(state_machine), default_fs, clock, std::move(options)));
}

void ReplicatedCopyset::Attach(raft::Group* group) {
  proposals_.Attach(group);
  if (group != nullptr) delegation_table_.set_copyset(group->id().value);
}

void ReplicatedCopyset::BeforeApply(std::string_view batch) {
  if (!pins_.empty()) pins_.BeforeApply(batch);
  scrubber_.BeforeApply(batch);
}

void ReplicatedCopyset::LeadershipChanged(bool leads, raft::Term term) {
  if (!leads) {
    CURVEFS_CHECK(proposals_.empty());  // The group has failed all proposals by now.
    exchange_.StepDown();
    trash_.StepDown();
    sessions_.StepDown();
    file_systems_.StepDown();
    object_jobs_.Clear();
    orphans_.StepDown();
    changes_.Clear();
    read_leases_.StepDown();
    delegation_table_.Clear();
    repair_locks_.StepDown();
    pins_.Clear();
    return;
  }
  LogInfo("became the leader of a copyset", {{"copyset", proposals_.group().id()}, {"term", term}});
  // Lease epochs and pin ids contain the term, so that no two leaders use the same value.
  constexpr int kCounterBits = 24;
  const uint64_t first_id = (term << kCounterBits) + 1;
  read_leases_.BecomeLeader(first_id);
  pins_.Start(first_id);
  Status s = sessions_.BecomeLeader();
  repair_locks_.BecomeLeader();
  if (s.ok()) s = delegation_table_.Load(proposals_.applied_state());
  if (s.ok()) s = file_systems_.BecomeLeader();
  // Without its reply cache, the leader could execute a request twice.
  if (!s.ok()) CheckFailed(__FILE__, __LINE__, "the new leader failed to load its state:", s.ToString());
  exchange_.BecomeLeader(term);
}

void ReplicatedCopyset::Tick() {
  read_leases_.Tick();
  delegations_.Tick();
  exchange_.Tick();
  scrubber_.Tick();
  if (!pins_.empty()) pins_.Tick(clock_.Steady());
}

void ReplicatedCopyset::RunMaintenance() {
  if (!proposals_.leads()) return;
  delegation_table_.RunMaintenance();
  repair_locks_.RunMaintenance();
  sessions_.RunMaintenance();
  FenceEvictedClients();
  exchange_.Activate();
  file_systems_.ContinueCounting();
  changes_.Continue(clock_.Steady());
  if (!pins_.paused()) {
    for (const auto& drop : trash_.TakeExcess())  // The background pass makes up for a failure.
      Mutate(drop.first, [op = drop.second](meta::Txn& txn) { return op.Evaluate(txn); }, [](const auto&) {});
  }
  if (!sessions_.in_grace_period()) orphans_.Scan();
  PurgeDroppedTenants();
}

void ReplicatedCopyset::DropTenant(FsId fs, std::function<void(Status)> done) {
  if (!proposals_.leads()) return done(Code::kNotLeader);
  const auto tenant = meta::FindTenant(proposals_.proposed_state(), fs);
  if (!tenant) return done(tenant.error().code() == Code::kNotFound ? Status() : tenant.error());
  kv::WriteBatch batch = meta::DropTenant(*tenant);
  if (Status s = ReleaseBase(proposals_.proposed_state(), fs, &batch); !s.ok()) return done(s);
  const Status rejected =
      proposals_.Propose(batch, [this, done](const Status& s) { done(s.ok() ? file_systems_.Reload() : s); });
  if (!rejected.ok()) done(rejected);
}

// Proposes one batch at a time, so that the other tenants' requests interleave with it.
void ReplicatedCopyset::PurgeDroppedTenants() {
  constexpr size_t kRecordsPerBatch = 1'000;
  if (purging_tenant_ || !proposals_.leads()) return;
  const Status s = [this]() -> Status {
    ASSIGN_OR_RETURN(const auto tenants, meta::ListTenants(proposals_.applied_state()));
    const auto dropped = std::ranges::find_if(tenants, &meta::Tenant::dropped);
    if (dropped == tenants.end()) return {};
    ASSIGN_OR_RETURN(const kv::WriteBatch batch,
                     meta::PurgeTenant(proposals_.applied_state(), dropped->fs, kRecordsPerBatch));
    RETURN_IF_ERROR(proposals_.Propose(batch, [this](const Status& applied) {
      purging_tenant_ = false;
      if (applied.ok()) PurgeDroppedTenants();
    }));
    purging_tenant_ = true;
    return {};
  }();
  if (!s.ok())
    LogWarning("failed to purge a deleted file system", {{"copyset", proposals_.group().id()}, {"error", s}});
}

void ReplicatedCopyset::FenceEvictedClients() {
  for (const SessionTable::Info& info : session_table_.List(clock_.Steady())) {
    if (!options_.is_evicted(info.owner) && !options_.is_revoked(info.principal)) continue;
    sessions_.EndSession(info.session, [this, owner = info.owner](const Status& s) {
      if (!s.ok()) return;
      repair_locks_.Refresh();
      LogInfo("fenced the session of an evicted client or a revoked token", {{"client", owner}});
    });
  }
}

void ReplicatedCopyset::Format(meta::SuperBlock super, const std::vector<PartitionId>& partitions,
                               uint32_t uid, uint32_t gid, std::function<void(Status)> done,
                               const std::optional<meta::Tenant>& tenant,
                               const proto::FormatCopysetRequest::Fork& fork) {
  if (!proposals_.leads()) return done(Code::kNotLeader);
  if (meta::FindTenant(proposals_.proposed_state(), super.fs).value_or(meta::Tenant()).dropped)
    return done({Code::kNotPermitted, fmt::format("file system {} has been deleted", super.fs)});
  if (!super.fs || super.chunk_size == 0 || super.block_size == 0 || super.uuid.empty() ||
      partitions.empty()) {
    return done({Code::kInvalid,
                 "cannot create the file system: it needs an id, a UUID, a chunk size, a block size and at "
                 "least one partition"});
  }
  // Mutate cannot be used, because file_systems_ has no context for the new file system yet.
  const meta::FsContext context = FileSystemTable::MakeContext(super);
  meta::Txn txn(proposals_.proposed_state(), context, clock_.Wall());
  Status s = AddPartitions(txn, super, partitions, [&](PartitionId partition) {
    if (super.base.fs) return StartForkPartition(txn, proposals_.applied_state(), partition, fork);
    txn.Set(meta::PartitionKey(super.fs, partition), meta::EncodePartition({}));
    if (partition == PartitionId(0)) meta::MakeRoot(txn, 0755, uid, gid);
    return Status();
  });
  if (tenant && !txn.empty()) txn.Set(meta::TenantKey(super.fs), meta::EncodeTenant(*tenant));
  auto reload = [this, done, fs = super.fs, added = !txn.empty()](const Status& result) {
    const Status reloaded = result.ok() ? file_systems_.Reload() : result;
    if (reloaded.ok() && proposals_.leads()) {
      if (added) file_systems_.RestartTracking(fs);  // The usage tree must know the new partitions.
      exchange_.Activate();
    }
    done(reloaded);
  };
  if (!s.ok() || txn.empty()) return pipeline_.ReplyAfterPending(std::move(s), std::move(reload));
  const RequestPipeline::Evaluation unchecked(pipeline_, super.fs,
                                              {.mutation = true, .mode = kControlRequest});
  if (Status rejected = pipeline_.Commit(txn, unchecked, reload); !rejected.ok()) done(rejected);
}

void ReplicatedCopyset::SetQuota(FsId fs, InodeId dir, const meta::Quota& quota,
                                 std::function<void(Status)> done) {
  if (!proposals_.leads()) return done(Code::kNotLeader);
  auto current = file_systems_.PrepareQuotaChange(fs);
  if (!current) return done(current.error());
  auto super = std::make_shared<meta::SuperBlock>(*std::move(current));
  delegations_.BeginQuotaChange();
  Mutate(
      fs, [dir, quota, super](meta::Txn& txn) { return WriteQuota(txn, dir, quota, super.get()); },
      [this, fs, dir, quota, super, done = std::move(done)](const Status& s) {
        if (s.ok()) file_systems_.CommitQuotaChange(fs, dir, quota, *super);
        delegations_.EndQuotaChange();
        s.ok() ? exchange_.AnnounceQuota(fs, dir, done) : done(s);
      });
}

void ReplicatedCopyset::SyncUsage(const proto::SyncUsageRequest& request, SyncDone done) {
  constexpr uint32_t kCount = UsageSubscriber::kObjectIdsPerRange;
  if (!request.wants_object_ids()) return exchange_.Serve(request, done);
  Mutate(
      FsId(request.fs_id()), [](meta::Txn& txn) { return txn.AllocateObjectIds(PartitionId(0), kCount); },
      [this, request, done = std::move(done)](const Result<ObjectId>& first) {
        exchange_.Serve(request, [&](Result<proto::SyncUsageResponse> response) {
          if (response && first) {
            response->set_first_object_id(first->value);
            response->set_object_ids(kCount);
          }
          done(std::move(response));
        });
      });
}

Status ReplicatedCopyset::RecallAllDelegations(FsId fs) {
  delegation_table_.ExcludeTenants();
  Status s = delegation_table_.RecallAll(fs);
  if (!s.ok()) RecallWait::NoteHolder(delegation_table_.OldestRecallIn(fs).session);
  return s;
}

Status ReplicatedCopyset::Drain(FsId fs, bool recall) {
  if (!proposals_.leads()) return Code::kNotLeader;
  // Draining begins only afterward, because a slow holder must not stop the transactions of others.
  if (recall) RETURN_IF_ERROR(RecallAllDelegations(fs));
  delegation_table_.BeginDraining();
  ASSIGN_OR_RETURN(const auto partitions, ListPartitions(proposals_.proposed_state(), fs));
  for (bool prepared = false; const PartitionId partition : partitions) {
    RETURN_IF_ERROR(
        meta::ForEachIntent(ProposedState(fs), partition, [&](auto&, auto&) { return !(prepared = true); }));
    if (prepared) return {Code::kUnavailable, "cross-partition transactions are in progress; retry"};
  }
  return {};
}

void ReplicatedCopyset::PinState(PinOwner owner, uint64_t session, Duration max_pause, bool recall,
                                 std::function<void(Result<uint64_t>)> done) {
  if (!proposals_.leads()) return done(Fail(Code::kNotLeader));
  if (Status s = repair_lock_table_.Admit(owner.fs, session); !s.ok()) return done(Fail(s));
  if (Status s = recall ? RecallAllDelegations(owner.fs) : Status(); !s.ok()) return done(Fail(s));
  const auto pin = pins_.Pause(owner, max_pause, clock_.Steady(), options_.handle_salt());
  if (!pin) return done(pin);
  proposals_.WaitForPending([this, id = *pin, owner, done = std::move(done)](const Status& s) {
    if (s.ok()) {
      pins_.Capture(id);
      return done(id);
    }
    pins_.Drop(id, owner);
    done(Fail(s));
  });
}

}  // namespace curvefs::metaserver
