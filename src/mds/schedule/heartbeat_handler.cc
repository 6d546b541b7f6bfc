#include "mds/schedule/heartbeat_handler.h"

#include <algorithm>
#include <utility>

#include "base/log.h"

namespace curvefs::mds {
namespace {

constexpr uint64_t kGenerations = 1000;  // Replica generations reserved at a time.
constexpr size_t kMaxLoggedEvents = 1000;
constexpr size_t kMaxEvents = 200;
constexpr uint64_t kMaxGeneration = (1u << 31) - 1;  // Replica ids must be below 2^63.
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
  return FormatLogLine(
      "replica failed",
      {{"copyset", replica.copyset_id()},
       {"replica", replica.replica_id()},
       {"error", error.size() <= kMaxErrorBytes ? error : "(see the log of its metaserver)"}});
}

}  // namespace

HeartbeatHandler::HeartbeatHandler(Loop& loop, const State& state, OpContext& context,
                                   Metaservers* metaservers, uint64_t epoch,
                                   const HeartbeatOptions& heartbeat, const ScheduleOptions& schedule,
                                   MutateFn mutate)
    : loop_(loop),
      state_(state),
      context_(context),
      metaservers_(metaservers),
      epoch_(epoch),
      mutate_(std::move(mutate)),
      tracker_(heartbeat, loop.clock().Steady()),
      schedule_(schedule) {
  Round();
}

// Returns 0 while a new range is being reserved.
uint32_t HeartbeatHandler::NextGeneration() {
  if (context_.next_generation < context_.end_generation)
    return static_cast<uint32_t>(context_.next_generation++);
  if (std::exchange(reserving_, true)) return 0;
  auto first = std::make_shared<uint64_t>(0);
  mutate_(
      [first](StateTxn& txn, OpContext&) -> Status {
        *first = txn.NextIds(kReplicaGenerations, kGenerations);
        if (*first + kGenerations > kMaxGeneration)
          return {Code::kNoSpace, "the cluster has used up all replica ids"};
        return {};
      },
      IfAlive([this, first](const Status& s) {
        reserving_ = false;
        if (!s.ok()) return LogWarning("failed to reserve ids for new replicas", {{"error", s}});
        context_.next_generation = *first;
        context_.end_generation = *first + kGenerations;
      }));
  return 0;
}

void HeartbeatHandler::RecordMembers() {
  for (auto& [id, members] : tracker_.MembersToRecord(state_)) {
    if (!recording_.insert(id).second) continue;
    mutate_([id, members](StateTxn& txn, OpContext&) { return mds::RecordMembers(txn, id, members); },
            IfAlive([this, id](const Status&) { recording_.erase(id); }));
  }
}

void HeartbeatHandler::RecordEvent(Notice notice) {
  Log(notice.warning ? LogLevel::kWarning : LogLevel::kInfo, notice.text);
  if (events_.size() == kMaxEvents) events_.pop_front();
  events_.push_back({loop_.clock().Steady(), std::move(notice)});
}

void HeartbeatHandler::AddPartitions(uint32_t fs, std::string reason,
                                     std::function<Status(StateTxn&, OpContext&)> change) {
  if (!extending_.insert(fs).second) return;
  mutate_(std::move(change), IfAlive([this, fs, reason = std::move(reason)](const Status& s) {
            extending_.erase(fs);
            const std::string text = s.ok()
                                         ? FormatLogLine("added partitions", {{"fs", fs}, {"reason", reason}})
                                         : FormatLogLine("failed to add partitions",
                                                         {{"fs", fs}, {"reason", reason}, {"error", s}});
            if (logged_.size() > kMaxLoggedEvents) logged_.clear();
            if (logged_.insert(text).second) RecordEvent({text, !s.ok()});
          }));
}

void HeartbeatHandler::RunMaintenance() {
  for (const auto& [fs, id] : CopysetsToSeal(state_, tracker_.FullCopysets())) {
    AddPartitions(fs, fmt::format("copyset {} is full", id),
                  [fs, id](StateTxn& txn, OpContext& context) { return SealCopyset(txn, context, fs, id); });
  }
  for (const auto& [fs, wanted] : PartitionsNeeded(state_)) {
    AddPartitions(fs, "too few partitions are writable", [fs, wanted](StateTxn& txn, OpContext& context) {
      return EnsurePartitions(txn, context, fs, wanted, [](const proto::Partition&) {});
    });
  }
  for (const uint32_t id : CopysetsToReplan(state_, context_)) {
    if (!replanning_.insert(id).second) continue;
    mutate_([id](StateTxn& txn, OpContext& context) { return ReplanCopyset(txn, context, id); },
            IfAlive([this, id](const Status& s) {
              replanning_.erase(id);
              if (s.ok()) {
                LogInfo("moved a planned copyset away from a silent metaserver", {{"copyset", id}});
              } else if (logged_.insert(fmt::format("replan {} {}", id, s)).second) {
                LogInfo("cannot yet move a planned copyset away from a silent metaserver",
                        {{"copyset", id}, {"error", s}});
              }
            }));
  }
  const auto deleted = FileSystemsToPurge(state_);
  if (deleted.empty() || std::exchange(purging_, true)) return;
  mutate_([id = deleted.front()](StateTxn& txn, OpContext&) { return PurgeFs(txn, id); },
          IfAlive([this, id = deleted.front()](const Status& s) {
            purging_ = false;
            if (!s.ok()) return;
            if (state_.Find<proto::FsInfo>(FsKey(id)) == nullptr) {
              LogInfo("removed the last record of a deleted file system", {{"fs", id}});
            } else {
              RunMaintenance();  // Remove the next batch.
            }
          }));
}

void HeartbeatHandler::Round() {
  const SteadyTime now = loop_.clock().Steady();
  if (const Status reports = CheckReports(); !reports.ok()) {
    for (const uint32_t id : Unreported()) RequestHeartbeat(id);
    if (tracker_.GracePeriodOver(now) && logged_.insert(reports.message()).second)
      RecordEvent({reports.message(), true});
  }
  RecordMembers();
  tracker_.TrackNewMetaservers(state_, now);
  view_ = tracker_.View(state_, now);
  auto events = tracker_.HealthChanges(view_, now);
  for (Notice& stuck : tracker_.StuckReplicas(view_, now)) events.push_back(std::move(stuck));
  context_.unreachable = HeartbeatTracker::Unreachable(view_);
  context_.silent = HeartbeatTracker::Silent(view_);
  if (tracker_.GracePeriodOver(now)) {
    for (Notice& event : schedule_.Tick(view_, now, [this] { return NextGeneration(); }))
      events.push_back(std::move(event));
    RunMaintenance();
  }
  for (Notice& event : events) RecordEvent(std::move(event));
  loop_.After(tracker_.options().interval, IfAlive([this] { Round(); }));
}

Status HeartbeatHandler::Heartbeat(const proto::HeartbeatRequest& report,
                                   proto::HeartbeatResponse* response) {
  const SteadyTime now = loop_.clock().Steady();
  const proto::HeartbeatRequest request = HeartbeatTracker::WithoutForeignReplicas(state_, report);
  RETURN_IF_ERROR(tracker_.RecordHeartbeat(state_, request, now));
  LogDebug("received a heartbeat",
           {{"metaserver", report.metaserver_id()}, {"replicas", report.copyset_size()}});
  // Without a digest, the metaserver has not yet compared its access rules with ours.
  if (CatchUpWith(report) && !report.access_digest().empty()) reported_.insert(report.metaserver_id());
  ConfirmTokenRequirements();
  // Update the view of the last round with this heartbeat.
  for (const auto& replica : request.copyset()) {
    auto copyset = view_.copysets.find(static_cast<uint32_t>(replica.copyset_id()));
    if (copyset == view_.copysets.end()) continue;
    copyset->second.present.push_back(replica.replica_id());
    if (replica.failure() != proto::OK) {
      if (logged_.size() > kMaxLoggedEvents) logged_.clear();
      if (const std::string text = FailureEvent(replica); logged_.insert(text).second)
        RecordEvent({text, true});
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
  tracker_.FillReply(state_, view_, schedule_, request.metaserver_id(), CommandEpoch(state_, epoch_),
                     tracker_.GracePeriodOver(now), response);
  return {};
}

// After an etcd restore, the counters are too low and the metaservers know of things that the state lacks.
bool HeartbeatHandler::CatchUpWith(const proto::HeartbeatRequest& heartbeat) {
  for (int step = 0; step < kMaxCatchUpSteps; ++step) {
    const bool behind = IsBehind(state_, heartbeat, CommandEpoch(state_, epoch_));
    if (!behind && heartbeat.extra_access().fs().empty()) return true;
    bool changed = false, caught_up = false;
    // The operation runs before mutate_ returns. The response to the heartbeat waits until it is durable.
    mutate_(
        [&](StateTxn& txn, OpContext& context) -> Status {
          if (behind) {
            RETURN_IF_ERROR(CatchUp(txn, heartbeat, epoch_));
            context.next_object_id = context.next_generation = context.end_generation =
                0;  // these reservations may be in use
          } else {
            caught_up = !RestoreAccessRule(txn, heartbeat.extra_access());
          }
          changed = txn.size() > 0;
          return {};
        },
        [](const Status&) {});
    if (!changed) return caught_up;
    if (step == 0)
      LogWarning("recovering state that is missing from etcd, as after a restore from a backup",
                 {{"metaserver", heartbeat.metaserver_id()}});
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
  const Duration grace = std::min(kReportGrace, 2 * tracker_.options().interval);
  reports_complete_ = missing.empty() || (majority && loop_.clock().Steady() - tracker_.begun() >= grace);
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
        tracker_.AccessPending(state_, schedule_, fs.fs_id(), loop_.clock().Steady()).empty())
      confirmed.push_back(fs);
  }
  for (proto::FsInfo& fs : confirmed) {
    fs.set_require_token_pending(false);
    mutate_([&fs](StateTxn& txn, OpContext&) { return txn.Put(fs), Status(); }, [](const Status&) {});
  }
}

Status HeartbeatHandler::GetAccessStatus(const proto::GetAccessStatusRequest& request,
                                         proto::GetAccessStatusResponse* response) {
  for (const auto& [key, fs] : state_.All<proto::FsInfo>()) {
    if (fs.uuid() != request.fs_uuid()) continue;
    for (const uint32_t id : tracker_.AccessPending(state_, schedule_, fs.fs_id(), loop_.clock().Steady())) {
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
  if (!tracker_.GracePeriodOver(now))
    response->set_grace_period_left_ms(
        Milliseconds(tracker_.begun() + 2 * tracker_.options().interval - now));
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
  tracker_.List(state_, loop_.clock().Steady(), response);
}

}  // namespace curvefs::mds
