#include "mds/schedule/heartbeat_handler.h"

#include <algorithm>
#include <utility>

#include "base/log.h"

namespace curvefs::mds {
namespace {

constexpr uint64_t kGenerations = 1000;  // reserved at a time
constexpr size_t kMostTold = 1000;
constexpr size_t kMostEvents = 200;
constexpr uint64_t kMostGeneration = (1u << 31) - 1;  // replicas' ids are below 2^63
// How long a majority of metaservers waits for the rest. Shorter than clients retry kUnavailable.
constexpr Duration kReportGrace = std::chrono::seconds(3);
constexpr Duration kPublishPause = std::chrono::seconds(1);
constexpr int kMaxCatchUpSteps = 256;  // for one heartbeat; the next heartbeat continues

// Metaservers that were registered by hand send no heartbeats, and those without an address do not run.
bool MustReport(const proto::Metaserver& metaserver) {
  return !metaserver.token().empty() && !metaserver.address().empty() && !metaserver.retired();
}

uint64_t Milliseconds(Duration time) {
  return static_cast<uint64_t>(
      std::max<int64_t>(std::chrono::duration_cast<std::chrono::milliseconds>(time).count(), 0));
}

// The event outlives the replica, so `status --operators` still shows the cause after the rebuild.
std::string FailureEvent(const proto::CopysetStatus& replica) {
  constexpr size_t kMaxErrorBytes = 512;
  const std::string& error = replica.failure_message();
  return "replica failed copyset=" + std::to_string(replica.copyset_id()) +
         " replica=" + std::to_string(replica.replica_id()) +
         " error=" + (error.size() <= kMaxErrorBytes ? error : "(see the log of its metaserver)");
}

}  // namespace

HeartbeatHandler::HeartbeatHandler(Loop& loop, const State& state, OpContext& known, Metaservers* metaservers,
                                   uint64_t term, DispatcherOptions options, Change change)
    : loop_(loop),
      state_(state),
      known_(known),
      metaservers_(metaservers),
      term_(term),
      change_(std::move(change)),
      fleet_(options.fleet, loop.clock().Steady()),
      schedule_(options.schedule) {
  Round();
}

// 0 while some are being reserved.
uint32_t HeartbeatHandler::NextGeneration() {
  if (known_.next_generation < known_.end_generation) return static_cast<uint32_t>(known_.next_generation++);
  if (std::exchange(reserving_, true)) return 0;
  auto first = std::make_shared<uint64_t>(0);
  change_(
      [first](StateTxn& draft, OpContext&) -> Status {
        *first = draft.NextIds(kReplicaGenerations, kGenerations);
        if (*first + kGenerations > kMostGeneration)
          return {Code::kNoSpace, "the cluster has had all replicas that there can be"};
        return {};
      },
      IfAlive([this, first](const Status& s) {
        reserving_ = false;
        if (!s.ok()) return Log(LogLevel::kWarning, "no ids for new replicas: " + s.ToString());
        known_.next_generation = *first;
        known_.end_generation = *first + kGenerations;
      }));
  return 0;
}

void HeartbeatHandler::RecordMembers() {
  for (auto& [id, members] : fleet_.MembersToRecord(state_)) {
    if (!recording_.insert(id).second) continue;
    change_([id, members](StateTxn& draft, OpContext&) { return MembersChanged(draft, id, members); },
            IfAlive([this, id](const Status&) { recording_.erase(id); }));
  }
}

void HeartbeatHandler::Tell(Notice notice) {
  Log(notice.warning ? LogLevel::kWarning : LogLevel::kInfo, notice.text);
  if (events_.size() == kMostEvents) events_.pop_front();
  events_.push_back({loop_.clock().Steady(), std::move(notice)});
}

void HeartbeatHandler::Extend(uint32_t fs, std::string reason,
                              std::function<Status(StateTxn&, OpContext&)> change) {
  if (!extending_.insert(fs).second) return;
  change_(std::move(change), IfAlive([this, fs, reason = std::move(reason)](const Status& s) {
            extending_.erase(fs);
            const std::string text =
                "file system " + std::to_string(fs) + ", " + reason +
                (s.ok() ? ", gets new partitions" : ", gets no new partition: " + s.ToString());
            if (told_.size() > kMostTold) told_.clear();
            if (told_.insert(text).second) Tell({text, !s.ok()});
          }));
}

void HeartbeatHandler::Upkeep() {
  for (const auto& [fs, id] : CopysetsToRelieve(state_, fleet_.FullCopysets())) {
    Extend(fs, "whose copyset " + std::to_string(id) + " is full",
           [fs, id](StateTxn& draft, OpContext& v) { return RelieveCopyset(draft, v, fs, id); });
  }
  for (const auto& [fs, wanted] : PartitionsNeeded(state_)) {
    Extend(fs, "of which few partitions have room", [fs, wanted](StateTxn& draft, OpContext& v) {
      return EnsurePartitions(draft, v, fs, wanted, [](const proto::Partition&) {});
    });
  }
  for (const uint32_t id : CopysetsToPlaceAnew(state_, known_)) {
    if (!placing_.insert(id).second) continue;
    change_([id](StateTxn& draft, OpContext& v) { return PlaceAnew(draft, v, id); },
            IfAlive([this, id](const Status& s) {
              placing_.erase(id);
              const std::string text = "copyset " + std::to_string(id) +
                                       " was to be made on a metaserver that is silent now: it gets " +
                                       (s.ok() ? "another place" : "no other place yet: " + s.ToString());
              if (s.ok() || told_.insert(text).second) Log(LogLevel::kInfo, text);
            }));
  }
  const auto end = FsToEnd(state_);
  if (end.empty() || std::exchange(ending_, true)) return;
  change_([id = end.front()](StateTxn& draft, OpContext&) { return EndFs(draft, id); },
          IfAlive([this, id = end.front()](const Status& s) {
            ending_ = false;
            if (!s.ok()) return;
            if (state_.Find<proto::FsInfo>(FsKey(id)) == nullptr) {
              Log(LogLevel::kInfo, "of file system " + std::to_string(id) + " no record is left");
            } else {
              Upkeep();  // the rest of it
            }
          }));
}

void HeartbeatHandler::Round() {
  const SteadyTime now = loop_.clock().Steady();
  if (const Status reports = CheckReports(); !reports.ok()) {
    for (const uint32_t id : Unreported()) RequestHeartbeat(id);
    if (fleet_.Judges(now) && told_.insert(reports.message()).second) Tell({reports.message(), true});
  }
  RecordMembers();
  fleet_.Meet(state_, now);
  view_ = fleet_.View(state_, now);
  auto events = fleet_.HealthChanges(view_, now);
  for (Notice& stuck : fleet_.StuckReplicas(view_, now)) events.push_back(std::move(stuck));
  known_.unreachable = ClusterView::Unreachable(view_);
  known_.silent = ClusterView::Silent(view_);
  if (fleet_.Judges(now)) {
    for (Notice& event : schedule_.Tick(view_, now, [this] { return NextGeneration(); }))
      events.push_back(std::move(event));
    Upkeep();
  }
  for (Notice& event : events) Tell(std::move(event));
  loop_.After(fleet_.options().interval, IfAlive([this] { Round(); }));
}

Status HeartbeatHandler::Heartbeat(const proto::HeartbeatRequest& said, proto::HeartbeatResponse* response) {
  const SteadyTime now = loop_.clock().Steady();
  const proto::HeartbeatRequest request = ClusterView::WithoutStrangers(state_, said);
  RETURN_IF_ERROR(fleet_.Heard(state_, request, now));
  // Without a digest, the metaserver has not yet compared its access rules with ours.
  if (CatchUpWith(said) && !said.access_digest().empty()) reported_.insert(said.metaserver_id());
  ConfirmTokenRequirements();
  // Of the last round, but for what this one says itself.
  for (const auto& replica : request.copyset()) {
    auto copyset = view_.copysets.find(static_cast<uint32_t>(replica.copyset_id()));
    if (copyset == view_.copysets.end()) continue;
    copyset->second.present.push_back(replica.replica_id());
    if (replica.failure() != proto::OK) {
      if (told_.size() > kMostTold) told_.clear();
      if (const std::string text = FailureEvent(replica); told_.insert(text).second) Tell({text, true});
    }
    if (!replica.leads()) continue;
    copyset->second.leader = request.metaserver_id();
    const std::vector<Member> before = std::exchange(copyset->second.members, {});
    for (const auto& peer : replica.peer()) {
      const auto known = std::ranges::find(before, peer.replica_id(), &Member::replica);
      copyset->second.members.push_back(
          {peer.replica_id(), peer.learner(), known != before.end() && known->failed});
    }
  }
  fleet_.Answer(state_, view_, schedule_, request.metaserver_id(), CommandTerm(state_, term_),
                fleet_.Judges(now), response);
  return {};
}

// After etcd was restored from a backup it counts again what it had counted, and metaservers know of more.
bool HeartbeatHandler::CatchUpWith(const proto::HeartbeatRequest& heartbeat) {
  for (int step = 0; step < kMaxCatchUpSteps; ++step) {
    const bool behind = IsBehind(state_, heartbeat, CommandTerm(state_, term_));
    if (!behind && heartbeat.extra_access().fs().empty()) return true;
    bool changed = false, caught_up = false;
    // The operation runs before change_ returns. The response to the heartbeat waits until it is durable.
    change_(
        [&](StateTxn& draft, OpContext& v) -> Status {
          if (behind) {
            RETURN_IF_ERROR(CatchUp(draft, heartbeat, term_));
            v.next_chunk = v.next_generation = v.end_generation = 0;  // these reservations may be in use
          } else {
            caught_up = !RestoreAccessRule(draft, heartbeat.extra_access());
          }
          changed = draft.size() > 0;
          return {};
        },
        [](const Status&) {});
    if (!changed) return caught_up;
    if (step == 0)
      Log(LogLevel::kWarning,
          "recovering state that is missing from etcd, as after a restore from a backup metaserver=" +
              std::to_string(heartbeat.metaserver_id()));
  }
  return false;
}

std::vector<uint32_t> HeartbeatHandler::Unreported() const {
  std::vector<uint32_t> ids;
  for (const auto& [key, row] : state_.All<proto::Metaserver>()) {
    if (MustReport(row) && !reported_.contains(row.metaserver_id())) ids.push_back(row.metaserver_id());
  }
  return ids;
}

Status HeartbeatHandler::CheckReports() {
  if (reports_complete_) return {};
  const std::vector<uint32_t> missing = Unreported();
  const auto expected = static_cast<size_t>(std::ranges::count_if(
      state_.All<proto::Metaserver>(), [](const auto& row) { return MustReport(row.second); }));
  const bool majority = 2 * missing.size() < expected;
  const Duration grace = std::min(kReportGrace, 2 * fleet_.options().interval);
  reports_complete_ = missing.empty() || (majority && loop_.clock().Steady() - fleet_.begun() >= grace);
  if (reports_complete_) return {};
  std::string list;
  for (const uint32_t id : missing) list += (list.empty() ? "" : ", ") + std::to_string(id);
  return {Code::kUnavailable,
          "the MDS allocates no ids and accepts no mounts until a majority of the metaservers has reported, "
          "because etcd may have been restored from a backup; no report from metaserver " +
              list + ": start it or, if it is permanently lost, run 'curvefs topology retire ID'"};
}

void HeartbeatHandler::RequestHeartbeat(uint32_t id) {
  const auto* row = state_.Find<proto::Metaserver>(MetaserverKey(id));
  if (metaservers_ == nullptr || row == nullptr || row->grpc_address().empty() ||
      !requesting_.insert(id).second)
    return;
  // A failure only means waiting for the regular heartbeat.
  metaservers_->RequestHeartbeat(row->grpc_address(),
                                 IfAlive([this, id](const Status&) { requesting_.erase(id); }));
}

void HeartbeatHandler::PublishLastIds() {
  publish_due_ = std::exchange(publish_paused_, true);
  if (publish_due_) return;
  for (const auto& [key, row] : state_.All<proto::Metaserver>()) {
    if (MustReport(row)) RequestHeartbeat(row.metaserver_id());
  }
  loop_.After(kPublishPause, IfAlive([this] {
                publish_paused_ = false;
                if (publish_due_) PublishLastIds();
              }));
}

void HeartbeatHandler::ConfirmTokenRequirements() {
  std::vector<proto::FsInfo> confirmed;
  for (const auto& [key, fs] : state_.All<proto::FsInfo>()) {
    if (fs.require_token_pending() &&
        fleet_.AccessPending(state_, schedule_, fs.fs_id(), loop_.clock().Steady()).empty())
      confirmed.push_back(fs);
  }
  for (proto::FsInfo& fs : confirmed) {
    fs.set_require_token_pending(false);
    change_([&fs](StateTxn& draft, OpContext&) { return draft.Put(fs), Status(); }, [](const Status&) {});
  }
}

Status HeartbeatHandler::GetAccessStatus(const proto::GetAccessStatusRequest& request,
                                         proto::GetAccessStatusResponse* response) {
  for (const auto& [key, fs] : state_.All<proto::FsInfo>()) {
    if (fs.uuid() != request.fs_uuid()) continue;
    for (const uint32_t id : fleet_.AccessPending(state_, schedule_, fs.fs_id(), loop_.clock().Steady())) {
      proto::Metaserver* pending = response->add_pending();
      pending->set_metaserver_id(id);
      if (const auto* row = state_.Find<proto::Metaserver>(MetaserverKey(id)))
        pending->set_address(row->address());
      RequestHeartbeat(id);
    }
    return {};
  }
  return {Code::kNotFound, "no file system has the uuid " + request.fs_uuid()};
}

void HeartbeatHandler::GetOperators(proto::GetOperatorsResponse* response) const {
  const SteadyTime now = loop_.clock().Steady();
  if (!fleet_.Judges(now))
    response->set_judges_in_ms(Milliseconds(fleet_.begun() + 2 * fleet_.options().interval - now));
  for (const auto& [id, op] : schedule_.operators()) {
    auto* out = response->add_operator_();
    out->set_copyset_id(id);
    out->set_scheduler(ToString(op.by));
    out->set_reason(op.reason);
    if (auto copyset = view_.copysets.find(id); copyset != view_.copysets.end()) {
      const NextStep next = NextStepOf(op, copyset->second, view_);
      out->set_step(ToString(next.step));
      out->set_step_at(next.at);
    }
    out->set_add_replica(op.add);
    out->set_remove_replica(op.remove);
    out->set_lead_metaserver(op.lead);
    out->set_age_ms(Milliseconds(now - op.begun));
    out->set_left_ms(Milliseconds(op.deadline - now));
  }
  for (const auto& [at, notice] : events_) {
    auto* out = response->add_event();
    out->set_age_ms(Milliseconds(now - at));
    out->set_text(notice.text);
    out->set_warning(notice.warning);
  }
}

void HeartbeatHandler::ListMetaservers(proto::ListMetaserversResponse* response) const {
  fleet_.List(state_, loop_.clock().Steady(), response);
}

}  // namespace curvefs::mds
