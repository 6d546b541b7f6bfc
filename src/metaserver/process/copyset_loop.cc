#include "metaserver/process/copyset_loop.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "metaserver/process/retained_replicas.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kHousekeeping = std::chrono::seconds(1);
// How long changes that nobody waits for gather, so that they share messages and syncs.
constexpr Duration kPatience = std::chrono::milliseconds(2);
constexpr Duration kLookForRoom = std::chrono::seconds(5);
constexpr Duration kPurgeInterval = std::chrono::minutes(1);
constexpr uint64_t kRoom = 64 << 20;  // bytes: a database that opens writes what it has in its log

bool IsOnlyMember(const HeldCopyset& held) {
  return held.group->members() == raft::Members{.voters = {held.description.self}, .learners = {}};
}

Status RolledBackError(MetaserverId id) {
  return {Code::kCorrupt,
          "rolled back: metaserver " + std::to_string(id) +
              " was started from an old copy of its directory, so this replica does not vote; "
              "the MDS rebuilds it once the other replicas have a leader"};
}

}  // namespace

CopysetLoop::CopysetLoop(size_t number, const Parts& parts, std::unique_ptr<raft::Engine> engine,
                         const raft::GroupOptions& options, Duration tick)
    : number_(number),
      parts_(parts),
      options_(options),
      tick_(tick),
      syncer_(parts.sync->For(loop_)),
      background_(parts.background->For(loop_)),
      engine_(std::move(engine)) {}

CopysetLoop::~CopysetLoop() = default;

void CopysetLoop::SetTransport(raft::Transport& transport) {
  transport_ = &transport;
  host_ = std::make_unique<raft::Host>(options_, *engine_, *parts_.log, transport, *syncer_);
  loop_.AddHook(this, [this] {
    host_->Pump();
    if (!host_->patient() || hurries_) return;
    hurries_ = true;
    loop_.After(kPatience, [this] {
      hurries_ = false;
      host_->FlushNow();  // the hook follows
    });
  });
}

void CopysetLoop::Clear() {
  loop_.RemoveHook(this);
  for (auto& [id, held] : copysets_) host_->Close(id);
  copysets_.clear();
  host_.reset();
}

std::unique_ptr<HeldCopyset> CopysetLoop::Hold(const CopysetDescription& d) {
  auto held = std::make_unique<HeldCopyset>();
  held->description = d;
  held->fs = {.fs = d.fs, .hash_seed = d.hash_seed, .chunk_size = d.chunk_size};
  return held;
}

Status CopysetLoop::Add(std::unique_ptr<HeldCopyset> held, bool create) {
  const CopysetDescription& d = held->description;
  ASSIGN_OR_RETURN(held->group, create ? host_->Create(d.id, d.self, *held->copyset)
                                       : host_->Open(d.id, d.self, *held->copyset));
  held->copyset->Attach(held->group);
  if (Status s = ApplyRolledBackMarker(*held); !s.ok()) {
    host_->Close(d.id);
    return s;
  }
  held->target = {
      .copyset = held->copyset.get(), .group = held->group, .fs = d.fs, .address_of = parts_.address_of};
  copysets_[d.id] = std::move(held);
  return {};
}

// Opens the state. Any thread may, as long as nobody else has `held`.
Status CopysetLoop::OpenState(HeldCopyset& held) const {
  const CopysetDescription& d = held.description;
  ASSIGN_OR_RETURN(held.copyset,
                   ReplicatedCopyset::Open(*parts_.disk, parts_.dir->CopysetDir(d.id), d.first, held.fs,
                                           Clock::System(), *background_, parts_.copyset));
  return {};
}

Status CopysetLoop::OpenOne(const CopysetDescription& d) {
  auto held = Hold(d);
  Status opened = OpenState(*held);
  if (opened.code() == Code::kNotFound) return {Code::kCorrupt, opened.message()};
  RETURN_IF_ERROR(opened);
  // Without a log: its creation was not finished, and nobody has heard of it.
  const bool create = !parts_.log->Info(d.id).has_value();
  if (create && held->copyset->snapshot().index > 1) {
    return {Code::kNotFound,
            "its log is gone, and with it what this replica has promised; bring back the directory 'log', or "
            "remove this replica and add a new one"};
  }
  return Add(std::move(held), create);
}

Status CopysetLoop::Load(const std::vector<CopysetDescription>& descriptions) {
  for (const CopysetDescription& d : descriptions) {
    Status s = OpenOne(d);
    if (s.ok()) continue;
    const std::string what = "copyset " + std::to_string(d.id.value) + ": ";
    // Everything else (a directory that is not there, no descriptors, a disk that cannot be read) may pass,
    // or concerns all of them; and what the MDS hears of as failed it has deleted.
    if (s.code() != Code::kCorrupt && s.code() != Code::kNoSpace) return {s.code(), what + s.message()};
    Log(LogLevel::kError,
        what + "it cannot be opened, and this metaserver goes on without it: " + s.ToString());
    if (s.code() == Code::kNoSpace) loop_.After(kLookForRoom, [this, d] { Reopen(d); });
    broken_[d.id] = {d, std::move(s)};
  }
  return {};
}

void CopysetLoop::Run() {
  loop_.After(tick_, [this] { Tick(); });
  loop_.After(kHousekeeping, [this] { Housekeep(); });
  loop_.Run();
}

void CopysetLoop::Stop() {
  loop_.Stop();
}

void CopysetLoop::Tick() {
  host_->Tick();
  for (auto& [id, held] : copysets_) {
    held->copyset->TickLeases();
    const raft::Members& members = held->group->members();
    if (members == held->routed) continue;
    for (const auto* list : {&members.voters, &members.learners}) {
      for (raft::ReplicaId replica : *list) {
        if (replica != held->description.self) parts_.route(id, replica);
      }
    }
    held->routed = members;
  }
  UpdateDegraded();
  loop_.After(tick_, [this] { Tick(); });
}

void CopysetLoop::Housekeep() {
  const SteadyTime now = loop_.clock().Steady();
  const Duration late = housekept_ == SteadyTime() ? Duration() : now - housekept_ - kHousekeeping;
  housekept_ = now;
  for (auto& [id, held] : copysets_) {
    if (late > kHousekeeping) held->copyset->ExtendDeadlines(late);
    held->copyset->Housekeep();
  }
  if (loop_.clock().Steady() >= look_for_room_) ReopenTheFull();
  if (number_ == 0 && now >= next_purge_) PurgeRetained();
  loop_.After(kHousekeeping, [this] { Housekeep(); });
}

void CopysetLoop::PurgeRetained() {
  next_purge_ = loop_.clock().Steady() + kPurgeInterval;
  background_->Run(
      [this, cutoff_s = loop_.clock().Wall().sec() - kReplicaRetention.count()] {
        if (const Status s = parts_.dir->PurgeRetained(cutoff_s); !s.ok())
          Log(LogLevel::kWarning, "failed to delete expired replicas error=" + s.ToString());
      },
      [] {});
}

void CopysetLoop::ReopenTheFull() {
  look_for_room_ = loop_.clock().Steady() + kLookForRoom;
  std::vector<CopysetDescription> full;
  for (auto& [id, held] : copysets_) {
    if (held->group->status().failure.code() == Code::kNoSpace) full.push_back(held->description);
  }
  if (full.empty()) return;
  auto space = parts_.disk->Space(parts_.dir->CopysetDir(full.front().id));
  if (!space || space->free_bytes < kRoom) return;
  for (const CopysetDescription& d : full) Reopen(d);
}

void CopysetLoop::Reopen(const CopysetDescription& d) {
  // Destroyed since, and perhaps made anew.
  const CopysetDescription* now = FindDescription(d.id);
  if (now == nullptr || now->self != d.self) return;
  if (!creating_.insert(d.id).second) return;
  Log(LogLevel::kInfo,
      "the disk has room again: copyset " + std::to_string(d.id.value) + " is opened from its log");
  struct Work {
    Status status;
    std::unique_ptr<HeldCopyset> closed, opened;
  };
  auto work = std::make_shared<Work>();
  work->opened = Hold(d);
  auto open = [this, work] { work->status = OpenState(*work->opened); };
  auto add = [this, work, d] {
    creating_.erase(d.id);
    if (work->status.ok()) work->status = Add(std::move(work->opened), false);
    if (work->status.ok()) {
      broken_.erase(d.id);
      return;
    }
    const bool fuller = work->status.code() != Code::kCorrupt;
    Log(LogLevel::kWarning, "copyset " + std::to_string(d.id.value) + " cannot be opened again" +
                                (fuller ? ", which is tried on: " : ": ") + work->status.ToString());
    broken_[d.id] = {d, work->status};
    if (fuller) loop_.After(kLookForRoom, [this, d] { Reopen(d); });
  };
  auto it = copysets_.find(d.id);
  if (it == copysets_.end()) return background_->Run(open, add);
  host_->Close(d.id);
  work->closed = std::move(it->second);
  copysets_.erase(it);
  broken_[d.id] = {d, Code::kNoSpace};  // until it is open
  // Its background work may still be under way; the thread does one piece after another.
  background_->Run([] {},
                   [this, work, open, add] {
                     work->closed.reset();
                     background_->Run(open, add);
                   });
}

HeldCopyset* CopysetLoop::Find(raft::GroupId id) {
  auto it = copysets_.find(id);
  return it == copysets_.end() ? nullptr : it->second.get();
}

const CopysetDescription* CopysetLoop::FindDescription(raft::GroupId id) const {
  if (const auto held = copysets_.find(id); held != copysets_.end()) return &held->second->description;
  const auto broken = broken_.find(id);
  return broken == broken_.end() ? nullptr : &broken->second.description;
}

void CopysetLoop::Create(const CopysetDescription& d, std::function<void(Status)> done) {
  if (const HeldCopyset* there = Find(d.id)) {
    const std::string name = "copyset " + std::to_string(d.id.value);
    const CopysetDescription& has = there->description;
    if (has.fs != d.fs || has.hash_seed != d.hash_seed)
      return done({Code::kBusy, name + " is here, of file system " + std::to_string(has.fs.value) +
                                    ", and another one than is to be made"});
    return done(has.self == d.self
                    ? Status()
                    : Status(Code::kBusy, name + " is here as replica " + std::to_string(has.self.value)));
  }
  if (broken_.contains(d.id))
    return done(
        {Code::kBusy, "copyset " + std::to_string(d.id.value) + " is here, as a replica that has failed"});
  if (!creating_.insert(d.id).second)
    return done({Code::kBusy, "copyset " + std::to_string(d.id.value) + " is being made"});
  struct Work {
    Status status;
    std::unique_ptr<HeldCopyset> held;
    bool begun = false;  // the log of this id no longer belongs to a destroyed replica
  };
  auto work = std::make_shared<Work>();
  work->held = Hold(d);
  work->held->created = true;
  background_->Run(
      [this, work] {
        const CopysetDescription& description = work->held->description;
        work->status = [&]() -> Status {
          // Otherwise the next start would take the log of this one for that of the one before.
          ASSIGN_OR_RETURN(const bool left_over, parts_.dir->IsWithdrawn(description.id));
          if (left_over)
            RETURN_IF_ERROR(RetainReplica(*parts_.disk, *parts_.dir, *parts_.log, description.id));
          work->begun = true;
          RETURN_IF_ERROR(parts_.dir->Describe(description));
          return OpenState(*work->held);
        }();
      },
      [this, work, id = d.id, done = std::move(done)] {
        creating_.erase(id);
        if (work->status.ok()) work->status = Add(std::move(work->held), true);
        if (!work->status.ok() && work->begun) {
          work->held.reset();
          Status s = parts_.dir->Undescribe(id);
          if (s.ok()) s = parts_.dir->Withdraw(id);
          if (s.ok() && parts_.log->Info(id)) s = parts_.log->Remove(id);
          if (!s.ok())
            Log(LogLevel::kWarning,
                "what is left of copyset " + std::to_string(id.value) + ": " + s.ToString());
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
    background_->Run(retain, [] {});
    return {};
  }
  if (it == copysets_.end()) return {Code::kNotFound, "copyset " + std::to_string(id.value) + " is not here"};
  // From here on it is gone for whoever starts next, whatever comes in between.
  RETURN_IF_ERROR(parts_.dir->Withdraw(id));
  host_->Close(id);
  // Its background work may still be under way; the thread does one piece after another. What a piece asks
  // for when it ends comes behind ours: so it is let go of one round later.
  struct Remains {
    std::unique_ptr<kv::KVStore> store;
    std::unique_ptr<HeldCopyset> held;
  };
  const auto let_go = [this, remains = std::make_shared<Remains>(nullptr, std::move(it->second))] {
    remains->store = remains->held->copyset->ReleaseStore();
    remains->held.reset();
    background_->Run([remains] { remains->store.reset(); }, [] {});
  };
  copysets_.erase(it);
  parts_.forget_routes(id);
  background_->Run(retain, [this, let_go] { background_->Run([] {}, let_go); });
  return {};
}

bool CopysetLoop::HandOver(uint64_t attempt) {
  bool led = false;
  for (auto& [id, held] : copysets_) {
    const raft::GroupStatus status = held->group->status();
    if (!status.leads || status.members.voters.size() < 2) continue;
    led = true;
    // A different one for each group, so that the load is spread.
    std::vector<raft::ReplicaId> others;
    std::ranges::copy_if(status.members.voters, std::back_inserter(others),
                         [&](raft::ReplicaId replica) { return replica != status.self; });
    (void)held->group->TransferLeadership(others[(id.value / 2 + attempt) % others.size()]);
  }
  return !led;
}

// ---- Rollback protection

void CopysetLoop::UpdateDegraded() {
  bool degraded = false;
  for (const auto& [id, held] : copysets_) {
    for (raft::ReplicaId voter : held->group->members().voters)
      degraded = degraded || (voter != held->description.self && !transport_->Hears(id, voter));
  }
  if (std::exchange(degraded_, degraded) != degraded) parts_.rollback_guard->SetDegraded(degraded);
}

bool CopysetLoop::MayReceive(raft::GroupId id) {
  HeldCopyset* held = Find(id);
  if (held == nullptr || parts_.rollback_guard->rollback_pending()) return false;
  if (!held->created && !held->admitted)
    held->admitted = parts_.rollback_guard->MayParticipate(held->group->members());
  return held->created || held->admitted;
}

std::string CopysetLoop::RolledBackMarker(raft::GroupId id) const {
  return parts_.dir->CopysetDir(id) + "/rolled-back";
}

Status CopysetLoop::ApplyRolledBackMarker(const HeldCopyset& held) {
  const raft::GroupId id = held.description.id;
  ASSIGN_OR_RETURN(const bool marked, parts_.disk->Exists(RolledBackMarker(id)));
  if (!marked) return {};
  if (!IsOnlyMember(held)) {
    host_->Stop(id, RolledBackError(parts_.dir->id()));
    return {};
  }
  // The operator has chosen this replica with `curvefs copyset recover`.
  RETURN_IF_ERROR(parts_.disk->Remove(RolledBackMarker(id)));
  return parts_.disk->SyncDir(parts_.dir->CopysetDir(id));
}

Status CopysetLoop::Quarantine(bool all) {
  std::vector<raft::GroupId> ids;
  for (const auto& [id, held] : copysets_) {
    if ((all || !held->created) && !IsOnlyMember(*held)) ids.push_back(id);
  }
  for (const auto& [id, broken] : broken_) ids.push_back(id);  // it may be opened again later
  for (raft::GroupId id : ids) host_->Stop(id, RolledBackError(parts_.dir->id()));
  for (raft::GroupId id : ids) RETURN_IF_ERROR(parts_.disk->WriteFileAtomically(RolledBackMarker(id), ""));
  return {};
}

}  // namespace curvefs::metaserver
