#include "server/metaserver/process/copyset_loop.h"

#include <algorithm>
#include <utility>

#include "common/base/format.h"
#include "common/base/log.h"
#include "server/metaserver/process/retained_replicas.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kMaintenanceInterval = std::chrono::seconds(1);
constexpr Duration kSpaceCheckInterval = std::chrono::seconds(5);
constexpr Duration kPurgeInterval = std::chrono::minutes(1);
constexpr uint64_t kMinFreeBytesToReopen = 64 << 20;  // Opening a database flushes its write-ahead log.

bool IsOnlyVoter(const HostedCopyset& hosted) {
  const std::vector<raft::ReplicaId>& voters = hosted.group->members().voters;
  return voters.size() == 1 && voters.front() == hosted.description.self;
}

Status RolledBackError(MetaserverId id) {
  return {Code::kCorrupt,
          fmt::format("rolled back: metaserver {} was started from an old copy of its directory, so this "
                      "replica does not vote; the MDS rebuilds it once the other replicas have a leader. If "
                      "there are none, see 'curvefs copyset recover --help'",
                      id)};
}

}  // namespace

Result<meta::Tenant> HostedCopyset::Identify(FsId id) const {
  if (!IsTenant(id)) return meta::Tenant{.fs = description.fs, .uuid = description.fs_uuid};
  auto tenant = meta::FindTenant(copyset->state_machine().view(), id);
  if (tenant ? !tenant->dropped : tenant.error().code() != Code::kNotFound) return tenant;
  return Fail(Code::kNotFound,
              fmt::format("copyset {} holds no partition of file system {}", description.id, id));
}

CopysetLoop::CopysetLoop(size_t number, const Parts& parts, std::unique_ptr<raft::Engine> engine,
                         const raft::GroupOptions& options, Duration tick)
    : number_(number),
      parts_(parts),
      options_(options),
      tick_(tick),
      peers_(parts.routes != nullptr ? std::make_unique<PeerConnections>(loop_, *parts.routes, parts.dialer)
                                     : nullptr),
      engine_(std::move(engine)) {}

void CopysetLoop::SetTransport(raft::NetTransport& transport) {
  transport_ = &transport;
  host_ = std::make_unique<raft::Host>(options_, *engine_, *parts_.log, transport, jobs_);
  loop_.AddHook(this, [this] { host_->Pump(); });
}

void CopysetLoop::Clear() {
  loop_.RemoveHook(this);
  for (auto& [id, hosted] : copysets_) host_->Close(id);
  copysets_.clear();
  host_.reset();
  peers_.reset();
}

std::unique_ptr<HostedCopyset> CopysetLoop::NewHostedCopyset(const CopysetDescription& d) {
  auto hosted = std::make_unique<HostedCopyset>();
  hosted->description = d;
  hosted->fs = {.fs = d.fs, .hash_seed = d.hash_seed, .chunk_size = d.chunk_size};
  return hosted;
}

Status CopysetLoop::Add(std::unique_ptr<HostedCopyset> hosted, bool create) {
  const CopysetDescription& d = hosted->description;
  raft::StateMachine& machine = hosted->copyset->state_machine();
  ASSIGN_OR_RETURN(hosted->group,
                   create ? host_->Create(d.id, d.self, machine) : host_->Open(d.id, d.self, machine));
  hosted->copyset->Attach(hosted->group);
  if (Status s = ApplyMarkers(*hosted); !s.ok()) {
    host_->Close(d.id);
    return s;
  }
  hosted->target = {
      .copyset = hosted->copyset.get(), .group = hosted->group, .fs = d.fs, .address_of = parts_.address_of};
  copysets_[d.id] = std::move(hosted);
  return {};
}

// May run on any thread that has exclusive access to the replica.
Status CopysetLoop::OpenState(HostedCopyset& hosted) {
  const CopysetDescription& d = hosted.description;
  ReplicatedOptions options = parts_.copyset;
  if (peers_) {
    options.peers = peers_->PeersOf(
        d.id.value, [&hosted](FsId fs) { return hosted.Identify(fs).value_or(meta::Tenant()).uuid; });
  }
  ASSIGN_OR_RETURN(hosted.copyset,
                   ReplicatedCopyset::Open(*parts_.disk, parts_.dir->CopysetDir(d.id), d.initial_members,
                                           hosted.fs, Clock::System(), jobs_, std::move(options)));
  return {};
}

Status CopysetLoop::OpenOne(const CopysetDescription& d) {
  auto hosted = NewHostedCopyset(d);
  Status opened = OpenState(*hosted);
  if (opened.code() == Code::kNotFound) return {Code::kCorrupt, opened.message()};
  RETURN_IF_ERROR(opened);
  return AddExisting(std::move(hosted));
}

Status CopysetLoop::AddExisting(std::unique_ptr<HostedCopyset> hosted) {
  // A replica without a log was not completely created, so it has not taken part in Raft yet.
  const bool create = !parts_.log->Info(hosted->description.id).has_value();
  if (create && hosted->copyset->state_machine().checkpoint().index > 1) {
    return {Code::kNotFound,
            "the Raft log of this replica is missing, so it could lose acknowledged entries or vote twice; "
            "restore the directory 'log', or remove this replica and add a new one"};
  }
  return Add(std::move(hosted), create);
}

Status CopysetLoop::Load(const std::vector<CopysetDescription>& descriptions) {
  for (const CopysetDescription& d : descriptions) {
    Status s = OpenOne(d);
    if (s.ok()) continue;
    // Other errors (a missing directory, no file descriptors, an I/O error) may be temporary or affect all
    // replicas. They must fail the start, because the MDS destroys a replica that is reported as broken.
    if (s.code() != Code::kCorrupt && s.code() != Code::kNoSpace)
      return {s.code(), fmt::format("cannot open copyset {}: {}", d.id, s.message())};
    LogError("failed to open a replica; the metaserver continues without it",
             {{"copyset", d.id}, {"error", s}});
    if (s.code() == Code::kNoSpace) loop_.After(kSpaceCheckInterval, [this, d] { Reopen(d); });
    broken_[d.id] = {d, std::move(s)};
  }
  return {};
}

void CopysetLoop::Run() {
  loop_.After(tick_, [this] { Tick(); });
  loop_.After(kMaintenanceInterval, [this] { RunMaintenance(); });
  loop_.Run();
}

void CopysetLoop::Tick() {
  // The only voter needs no messages to elect itself. In an old copy, it may not know that others have
  // joined.
  host_->Tick([this](raft::GroupId id) {
    const HostedCopyset* hosted = Find(id);
    return hosted != nullptr && IsOnlyVoter(*hosted) && !MayReceive(id);
  });
  for (auto& [id, hosted] : copysets_) {
    hosted->copyset->Tick();
    const raft::Members& members = hosted->group->members();
    if (members == hosted->routed) continue;
    for (raft::ReplicaId replica : members.All()) {
      if (replica != hosted->description.self) transport_->SetRoute(id, replica, MetaserverOf(replica));
    }
    hosted->routed = members;
  }
  UpdateDegraded();
  loop_.After(tick_, [this] { Tick(); });
}

void CopysetLoop::RunMaintenance() {
  const SteadyTime now = loop_.clock().Steady();
  const Duration late =
      last_maintenance_ == SteadyTime() ? Duration() : now - last_maintenance_ - kMaintenanceInterval;
  last_maintenance_ = now;
  for (auto& [id, hosted] : copysets_) {
    if (late > kMaintenanceInterval) hosted->copyset->sessions().ExtendDeadlines(late);
    hosted->copyset->RunMaintenance();
    if (const Status s =
            hosted->copyset->state_machine().has_seen_cut() ? parts_.dir->RaiseFormatForCuts() : Status();
        !s.ok())
      LogWarning("failed to raise the format of the directory; will retry", {{"error", s}});
    if (parts_.driver != nullptr && hosted->group->leads()) parts_.driver->FinishAbandoned(*hosted);
  }
  if (loop_.clock().Steady() >= next_space_check_) ReopenAfterDiskFull();
  if (number_ == 0 && now >= next_purge_) PurgeRetained();
  if (const Duration stalled = parts_.sync->StalledFor(); number_ == 0 && stalled > Duration())
    LogError("the disk does not respond; check it", {{"path", parts_.dir->path()}, {"waited", stalled}});
  loop_.After(kMaintenanceInterval, [this] { RunMaintenance(); });
}

void CopysetLoop::PurgeRetained() {
  next_purge_ = loop_.clock().Steady() + kPurgeInterval;
  jobs_.Run(
      [this, cutoff_s = loop_.clock().Wall().sec() - kReplicaRetention.count()] {
        if (const Status s = parts_.dir->PurgeRetained(cutoff_s); !s.ok())
          LogWarning("failed to delete expired replicas", {{"error", s}});
      },
      [] {});
}

void CopysetLoop::ReopenAfterDiskFull() {
  next_space_check_ = loop_.clock().Steady() + kSpaceCheckInterval;
  std::vector<CopysetDescription> full;
  for (auto& [id, hosted] : copysets_) {
    if (hosted->group->status().failure.code() == Code::kNoSpace) full.push_back(hosted->description);
  }
  if (full.empty()) return;
  auto space = parts_.disk->Space(parts_.dir->CopysetDir(full.front().id));
  if (!space || space->free_bytes < kMinFreeBytesToReopen) return;
  for (const CopysetDescription& d : full) Reopen(d);
}

void CopysetLoop::Reopen(const CopysetDescription& d) {
  // The replica may have been destroyed, or replaced, in the meantime.
  const CopysetDescription* now = FindDescription(d.id);
  if (now == nullptr || now->self != d.self) return;
  if (!creating_.insert(d.id).second) return;
  LogInfo("reopening a replica that stopped because the disk was full", {{"copyset", d.id}});
  struct Work {
    Status status;
    std::unique_ptr<HostedCopyset> closed, opened;
  };
  auto work = std::make_shared<Work>();
  work->opened = NewHostedCopyset(d);
  auto open = [this, work] { work->status = OpenState(*work->opened); };
  auto add = [this, work, d] {
    creating_.erase(d.id);
    if (work->status.ok()) work->status = AddExisting(std::move(work->opened));
    if (work->status.ok()) {
      broken_.erase(d.id);
      return;
    }
    const bool retry = work->status.code() != Code::kCorrupt;
    LogWarning("failed to reopen a replica",
               {{"copyset", d.id}, {"will_retry", retry}, {"error", work->status}});
    broken_[d.id] = {d, work->status};
    if (retry) loop_.After(kSpaceCheckInterval, [this, d] { Reopen(d); });
  };
  auto it = copysets_.find(d.id);
  if (it == copysets_.end()) return jobs_.Run(open, add);
  host_->Close(d.id);
  work->closed = std::move(it->second);
  copysets_.erase(it);
  broken_[d.id] = {d, Code::kNoSpace};  // Until it is open again.
  // Background jobs run in order, so this empty job waits for those of the closed replica.
  jobs_.Run([] {},
            [this, work, open, add] {
              work->closed.reset();
              jobs_.Run(open, add);
            });
}

HostedCopyset* CopysetLoop::Find(raft::GroupId id) {
  auto it = copysets_.find(id);
  return it == copysets_.end() ? nullptr : it->second.get();
}

const CopysetDescription* CopysetLoop::FindDescription(raft::GroupId id) const {
  if (const auto hosted = copysets_.find(id); hosted != copysets_.end()) return &hosted->second->description;
  const auto broken = broken_.find(id);
  return broken == broken_.end() ? nullptr : &broken->second.description;
}

void CopysetLoop::Create(const CopysetDescription& d, std::function<void(Status)> done) {
  const auto busy = [&](std::string_view reason) {
    done({Code::kBusy, fmt::format("cannot create copyset {}: {}", d.id, reason)});
  };
  if (const HostedCopyset* found = Find(d.id)) {
    const CopysetDescription& existing = found->description;
    if (existing.fs != d.fs || existing.hash_seed != d.hash_seed)
      return busy(fmt::format("a different copyset with this id, of file system {}, is on this metaserver",
                              existing.fs));
    if (existing.self != d.self)
      return busy(fmt::format("this metaserver already has replica {} of it", existing.self));
    return done({});
  }
  if (broken_.contains(d.id)) return busy("this metaserver has a failed replica of it; destroy that first");
  if (!creating_.insert(d.id).second) return busy("it is already being created; retry later");
  struct Work {
    Status status;
    std::unique_ptr<HostedCopyset> hosted;
    bool begun = false;  // The log with this id no longer belongs to a destroyed replica.
  };
  auto work = std::make_shared<Work>();
  work->hosted = NewHostedCopyset(d);
  work->hosted->created = true;
  jobs_.Run(
      [this, work] {
        const CopysetDescription& description = work->hosted->description;
        work->status = [&]() -> Status {
          // Finish moving a destroyed predecessor aside. Otherwise the next start would attribute the new log
          // to it.
          ASSIGN_OR_RETURN(const bool left_over, parts_.dir->IsWithdrawn(description.id));
          if (left_over)
            RETURN_IF_ERROR(RetainReplica(*parts_.disk, *parts_.dir, *parts_.log, description.id));
          work->begun = true;
          RETURN_IF_ERROR(parts_.dir->WriteDescription(description));
          return OpenState(*work->hosted);
        }();
      },
      [this, work, id = d.id, done = std::move(done)] {
        creating_.erase(id);
        if (work->status.ok()) work->status = Add(std::move(work->hosted), true);
        if (!work->status.ok() && work->begun) {
          work->hosted.reset();
          Status s = parts_.dir->RemoveDescription(id);
          if (s.ok()) s = parts_.dir->Withdraw(id);
          if (s.ok() && parts_.log->Info(id)) s = parts_.log->Remove(id);
          if (!s.ok())
            LogWarning("failed to clean up after a replica could not be created",
                       {{"copyset", id}, {"error", s}});
        }
        done(work->status);
      });
}

Status CopysetLoop::Destroy(raft::GroupId id) {
  const auto retain = [this, id] { RetainReplicaOrWarn(*parts_.disk, *parts_.dir, *parts_.log, id); };
  auto it = copysets_.find(id);
  if (broken_.contains(id) && !creating_.contains(id)) {
    RETURN_IF_ERROR(parts_.dir->Withdraw(id));
    broken_.erase(id);
    jobs_.Run(retain, [] {});
    return {};
  }
  if (it == copysets_.end())
    return {Code::kNotFound, fmt::format("copyset {} is not on this metaserver", id)};
  // This is the commit point. After a crash, the next start completes the destruction.
  RETURN_IF_ERROR(parts_.dir->Withdraw(id));
  host_->Close(id);
  // The replica may still have background jobs, and each may queue one more when it completes. Jobs run in
  // order, so release the replica after two rounds through the queue.
  struct Remains {
    std::unique_ptr<kv::KVStore> store;
    std::unique_ptr<HostedCopyset> hosted;
  };
  const auto release = [this, remains = std::make_shared<Remains>(nullptr, std::move(it->second))] {
    remains->store = remains->hosted->copyset->state_machine().ReleaseStore();
    remains->hosted.reset();
    jobs_.Run([remains] { remains->store.reset(); }, [] {});
  };
  copysets_.erase(it);
  transport_->RemoveRoutes(id);
  jobs_.Run(retain, [this, release] { jobs_.Run([] {}, release); });
  return {};
}

bool CopysetLoop::HandOver(uint64_t attempt) {
  bool led = false;
  for (auto& [id, hosted] : copysets_) {
    const raft::GroupStatus status = hosted->group->status();
    if (!status.leads || status.members.voters.size() < 2) continue;
    led = true;
    // Vary the target by group, to spread the leaders.
    std::vector<raft::ReplicaId> others;
    std::ranges::copy_if(status.members.voters, std::back_inserter(others),
                         [&](raft::ReplicaId replica) { return replica != status.self; });
    (void)hosted->group->TransferLeadership(others[(id.value / 2 + attempt) % others.size()]);
  }
  return !led;
}

// ---- Rollback protection

void CopysetLoop::UpdateDegraded() {
  bool degraded = false;
  for (const auto& [id, hosted] : copysets_) {
    for (raft::ReplicaId voter : hosted->group->members().voters)
      degraded = degraded || (voter != hosted->description.self && !transport_->IsPeerAlive(id, voter));
  }
  if (std::exchange(degraded_, degraded) != degraded) parts_.rollback_guard->SetDegraded(degraded);
}

bool CopysetLoop::MayReceive(raft::GroupId id) {
  HostedCopyset* hosted = Find(id);
  if (hosted == nullptr || parts_.rollback_guard->rollback_pending()) return false;
  if (!hosted->created && !hosted->admitted)
    hosted->admitted = parts_.rollback_guard->MayParticipate(hosted->group->members());
  if (hosted->admitted && std::exchange(hosted->recovered, false)) {
    // A later copy of the directory must not be exempt. If this fails, the next start tries again.
    if (parts_.disk->Remove(parts_.dir->CopysetDir(id) + kRecoveredMarker).ok())
      (void)parts_.disk->SyncDir(parts_.dir->CopysetDir(id));
  }
  return hosted->created || hosted->admitted;
}

Status CopysetLoop::ApplyMarkers(HostedCopyset& hosted) {
  const std::string dir = parts_.dir->CopysetDir(hosted.description.id);
  ASSIGN_OR_RETURN(hosted.recovered, parts_.disk->Exists(dir + kRecoveredMarker));
  ASSIGN_OR_RETURN(const bool rolled_back, parts_.disk->Exists(dir + kRolledBackMarker));
  if (rolled_back) host_->Stop(hosted.description.id, RolledBackError(parts_.dir->id()));
  return {};
}

Status CopysetLoop::Quarantine(bool all) {
  std::vector<raft::GroupId> ids;
  for (const auto& [id, hosted] : copysets_) {
    if ((all || !hosted->created) && !(hosted->recovered && IsOnlyVoter(*hosted))) ids.push_back(id);
  }
  for (const auto& [id, broken] : broken_) ids.push_back(id);  // They may be reopened later.
  for (raft::GroupId id : ids) host_->Stop(id, RolledBackError(parts_.dir->id()));
  for (raft::GroupId id : ids)
    RETURN_IF_ERROR(parts_.disk->WriteFileAtomically(parts_.dir->CopysetDir(id) + kRolledBackMarker, ""));
  return {};
}

}  // namespace curvefs::metaserver
