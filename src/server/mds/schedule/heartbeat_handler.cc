#include "server/mds/schedule/heartbeat_handler.h"

#include <algorithm>
#include <utility>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/log.h"
#include "common/base/wording.h"
#include "server/mds/state/state_copy.h"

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
      alive_.Guard([this, first](const Status& s) {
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
            alive_.Guard([this, id](const Status&) { recording_.erase(id); }));
  }
}

void HeartbeatHandler::RecordEvent(Notice notice) {
  Log(notice.warning ? LogLevel::kWarning : LogLevel::kInfo, notice.text);
  if (!notice.kind.empty()) context_.record_event(notice.kind, notice.text, notice.warning);
  if (events_.size() == kMaxEvents) events_.pop_front();
  events_.push_back({loop_.clock().Steady(), std::move(notice)});
}

void HeartbeatHandler::AddPartitions(uint32_t fs, std::string reason, Mutation change) {
  if (!extending_.insert(fs).second) return;
  mutate_(std::move(change), alive_.Guard([this, fs, reason = std::move(reason)](const Status& s) {
    extending_.erase(fs);
    const std::string text =
        s.ok() ? FormatLogLine("added partitions", {{"fs", fs}, {"reason", reason}})
               : FormatLogLine("failed to add partitions", {{"fs", fs}, {"reason", reason}, {"error", s}});
    if (logged_.size() > kMaxLoggedEvents) logged_.clear();
    if (logged_.insert(text).second) RecordEvent({text, !s.ok(), "fs"});
  }));
}

// The first leader that this MDS sees for a copyset may have been elected long ago.
void HeartbeatHandler::RecordElections(const proto::HeartbeatRequest& heartbeat) {
  for (const proto::CopysetStatus& replica : heartbeat.copyset()) {
    if (!replica.leads()) continue;
    uint64_t& term = leader_terms_.try_emplace(replica.copyset_id(), replica.term()).first->second;
    if (replica.term() <= term) continue;
    term = replica.term();
    context_.record_event(
        "election",
        FormatLogLine(
            "a copyset has a new leader",
            {{"copyset", replica.copyset_id()}, {"metaserver", heartbeat.metaserver_id()}, {"term", term}}),
        false);
  }
}

void HeartbeatHandler::DeleteReplacedMetaservers() {
  std::vector<uint32_t> replaced;
  for (const auto& [key, row] : state_.All<proto::Metaserver>()) {
    if (row.replaced()) replaced.push_back(row.metaserver_id());
  }
  for (const uint32_t id : replaced) {
    proto::DeleteMetaserverRequest request;
    request.set_metaserver_id(id);
    // This fails for as long as the metaserver is a member of a copyset.
    mutate_([request](StateTxn& txn, OpContext& context) { return DeleteMetaserver(txn, context, request); },
            alive_.Guard([this, id](const Status& s) {
              if (s.ok())
                RecordEvent({FormatLogLine("deleted a metaserver that was reinstalled", {{"metaserver", id}}),
                             false, "metaserver"});
            }));
  }
}

void HeartbeatHandler::Grow(uint32_t fs, size_t metaservers) {
  constexpr size_t kMaxMarksPerRound = 32;  // Bounds the size of the transaction.
  std::vector<proto::Partition> partitions;
  std::map<uint32_t, size_t> index_of;  // By copyset.
  std::vector<OpenCopyset> copysets;
  state_.ForEach<proto::Partition>(PartitionPrefix(fs), [&](const proto::Partition& p) {
    if (p.state() != proto::PARTITION_READ_WRITE) return;
    partitions.push_back(p);
    if (!index_of.try_emplace(p.copyset_id(), copysets.size()).second) return;
    copysets.push_back(tracker_.Measure(p.copyset_id(), fs, loop_.clock().Steady()));
    copysets.back().crowded = p.crowded();
  });
  if (partitions.empty() || !std::ranges::all_of(partitions, &proto::Partition::formatted)) return;
  if (const uint32_t first = partitions.front().copyset_id();
      IsSharedCopyset(state_, first) &&
      OutgrowsSharedCopyset(copysets.front(), tracker_.options().copyset_records / kMaxTenants)) {
    return AddPartitions(
        fs, fmt::format("the file system has outgrown the shared copyset {}", first),
        [fs, first](StateTxn& txn, OpContext& context) { return SealCopyset(txn, context, fs, first); });
  }
  const GrowthPlan plan = PlanGrowth(copysets, metaservers, tracker_.options().copyset_records);
  if (const size_t more = std::min<size_t>(plan.copysets - copysets.size(), kMaxPartitionsPerTxn); more > 0) {
    return AddPartitions(
        fs, fmt::format("the file system has outgrown {}", CountOf(copysets.size(), "copyset")),
        [fs, wanted = static_cast<uint32_t>(partitions.size() + more)](StateTxn& txn, OpContext& context) {
          return EnsurePartitions(txn, context, fs, wanted);
        });
  }
  std::erase_if(partitions,
                [&](const auto& p) { return p.crowded() == plan.crowded[index_of.at(p.copyset_id())]; });
  if (partitions.empty()) return;
  partitions.resize(std::min(partitions.size(), kMaxMarksPerRound));
  // The operation runs before mutate_ returns. After a failure, the next round tries again.
  mutate_(
      [&](StateTxn& txn, OpContext&) {
        for (proto::Partition& partition : partitions) {
          partition.set_crowded(!partition.crowded());
          txn.Put(partition);
        }
        return Status();
      },
      [](const Status&) {});
}

void HeartbeatHandler::RunMaintenance() {
  DeleteReplacedMetaservers();
  const auto usable = static_cast<size_t>(std::ranges::count_if(view_.metaservers, [](const auto& entry) {
    return entry.second.health == Health::kOnline && !entry.second.retired && !entry.second.full;
  }));
  std::vector<uint32_t> file_systems;
  for (const auto& [key, fs] : state_.All<proto::FsInfo>()) {
    if (fs.state() == proto::FS_INITED && !fs.has_fork()) file_systems.push_back(fs.fs_id());
  }
  for (const uint32_t fs : file_systems) Grow(fs, usable);
  for (const auto& [fs, id] : CopysetsToSeal(state_, tracker_.FullCopysets())) {
    AddPartitions(fs, fmt::format("copyset {} is full", id),
                  [fs, id](StateTxn& txn, OpContext& context) { return SealCopyset(txn, context, fs, id); });
  }
  for (const auto& [fs, wanted] : PartitionsNeeded(state_)) {
    AddPartitions(fs, "too few partitions are writable", [fs, wanted](StateTxn& txn, OpContext& context) {
      return EnsurePartitions(txn, context, fs, wanted);
    });
  }
  for (const uint32_t id : CopysetsToReplan(state_, context_)) {
    if (!replanning_.insert(id).second) continue;
    mutate_([id](StateTxn& txn, OpContext& context) { return ReplanCopyset(txn, context, id); },
            alive_.Guard([this, id](const Status& s) {
              replanning_.erase(id);
              if (s.ok()) {
                LogInfo("moved a planned copyset away from a silent metaserver", {{"copyset", id}});
              } else if (logged_.insert(fmt::format("replan {} {}", id, s)).second) {
                LogInfo("cannot yet move a planned copyset away from a silent metaserver",
                        {{"copyset", id}, {"error", s}});
              }
            }));
  }
  if (std::ranges::any_of(state_.All<proto::FsInfo>(), [](const auto& row) { return row.second.has_fork(); }))
    mutate_(&ExpireForks, [](const Status&) {});
  std::erase_if(context_.fork_usage, [this](const auto& part) { return !state_.FindFs(part.first.first); });
  PurgeNext();
}

// The delay covers a heartbeat, or a request to create the fork, that was in flight when it was deleted.
bool HeartbeatHandler::MayPurge(const proto::FsInfo& fs) {
  if (!fs.has_fork()) return true;
  const SteadyTime since = deleted_forks_.try_emplace(fs.fs_id(), loop_.clock().Steady()).first->second;
  bool dropped = true;
  state_.ForEach<proto::Partition>(PartitionPrefix(fs.fs_id()), [&](const proto::Partition& partition) {
    const proto::Copyset* copyset = state_.FindCopyset(partition.copyset_id());
    const Duration delay =
        partition.formatted() ? std::chrono::seconds(3) : tracker_.options().unstable_after;
    dropped &= copyset == nullptr || copyset->fs_id() == fs.fs_id() ||
               tracker_.HasDropped(partition.copyset_id(), fs.fs_id(), since + delay);
  });
  return dropped;
}

void HeartbeatHandler::PurgeNext() {
  std::vector<uint32_t> deleted = FileSystemsToPurge(state_);
  std::erase_if(deleted, [this](uint32_t id) { return !MayPurge(*state_.FindFs(id)); });
  if (deleted.empty() || std::exchange(purging_, true)) return;
  mutate_([id = deleted.front()](StateTxn& txn, OpContext&) { return PurgeFs(txn, id); },
          alive_.Guard([this, id = deleted.front()](const Status& s) {
            purging_ = false;
            if (!s.ok()) return;
            if (state_.FindFs(id) == nullptr) {
              LogInfo("removed the last record of a deleted file system", {{"fs", id}});
              deleted_forks_.erase(id);
            }
            PurgeNext();
          }));
}

void HeartbeatHandler::RecordForks(const proto::HeartbeatRequest& heartbeat) {
  for (const proto::CopysetStatus& replica : heartbeat.copyset()) {
    for (const proto::FsUsage& tenant : replica.file_system()) {
      if (const auto* fs = state_.FindFs(tenant.fs_id()); replica.leads() && fs != nullptr && fs->has_fork())
        context_.fork_usage[{tenant.fs_id(), static_cast<uint32_t>(replica.copyset_id())}] = tenant;
    }
  }
  context_.without_forks.insert(heartbeat.metaserver_id());
  std::erase_if(context_.without_forks, [&](uint32_t id) {
    return state_.FindMetaserver(id) == nullptr ||
           (id == heartbeat.metaserver_id() && heartbeat.knows_forks());
  });
}

void HeartbeatHandler::Round() {
  const SteadyTime now = loop_.clock().Steady();
  if (const Status reports = CheckReports(); !reports.ok()) {
    for (const uint32_t id : Unreported()) RequestHeartbeat(id);
    if (tracker_.GracePeriodOver(now) && logged_.insert(reports.message()).second)
      RecordEvent({reports.message(), true, "metaserver"});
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
  loop_.After(tracker_.options().interval, alive_.Guard([this] { Round(); }));
}

void HeartbeatHandler::OfferStateCopy(const proto::HeartbeatRequest& request,
                                      proto::HeartbeatResponse* response) {
  constexpr size_t kMaxCopyBytes = 3 << 20;  // gRPC rejects messages above 4 MiB.
  if (const SteadyTime now = loop_.clock().Steady(); now >= state_copy_due_) {
    const bool was_too_large = state_copy_.size() > kMaxCopyBytes;
    const proto::MdsStateCopy copy = MakeStateCopy(state_);
    if (const uint64_t rows = Xxh3(copy.SerializeAsString()); rows != std::exchange(state_rows_hash_, rows)) {
      state_copy_ = EncodeStateCopy(copy, loop_.clock().Wall());
      state_copy_hash_ = Xxh3(state_copy_);
    }
    state_copy_due_ = now + std::chrono::milliseconds(250);
    if (!was_too_large && state_copy_.size() > kMaxCopyBytes)
      LogWarning("the MDS state is too large for the metaservers' copies; back up etcd",
                 {{"bytes", state_copy_.size()}});
  }
  if (request.mds_state_hash() != state_copy_hash_ && state_copy_.size() <= kMaxCopyBytes)
    response->set_mds_state(state_copy_);
}

Status HeartbeatHandler::CheckNewestCopy(const proto::MdsStateCopy& copy) const {
  // The metaservers still use the interval of the former MDS, which may have had the default.
  const Duration wait = 3 * std::max(tracker_.options().interval, HeartbeatOptions().interval);
  const auto reported =
      std::ranges::count_if(copy.metaserver_id(), [&](uint32_t id) { return foreign_copies_.contains(id); });
  if (loop_.clock().Steady() < created_ + wait && reported < copy.metaserver_id_size())
    return {Code::kWouldBlock, "not all metaservers have reported the age of their copy"};
  if (2 * reported <= copy.metaserver_id_size())
    return {Code::kStale,
            "too few metaservers are running to verify that this copy of the MDS state is the newest; choose "
            "the metaserver whose file 'mds-state' was modified last, and pass --force"};
  const auto newest =
      std::ranges::max_element(foreign_copies_, {}, [](const auto& entry) { return entry.second; });
  if (newest == foreign_copies_.end() || newest->second <= copy.changed_ns()) return {};
  return {Code::kStale,
          fmt::format("metaserver {} has a newer copy of the MDS state; run the command with its directory",
                      newest->first)};
}

Status HeartbeatHandler::Heartbeat(const proto::HeartbeatRequest& report,
                                   proto::HeartbeatResponse* response) {
  const SteadyTime now = loop_.clock().Steady();
  const proto::HeartbeatRequest request = HeartbeatTracker::WithoutForeignReplicas(state_, report);
  const auto* cluster = state_.Find<proto::ClusterInfo>(kClusterKey);
  if (cluster == nullptr || cluster->uuid() != report.cluster_uuid()) {
    if (foreign_.size() > kMaxLoggedEvents) foreign_.clear();
    if (foreign_.empty()) foreign_copies_.clear();
    foreign_[report.metaserver_id()] = now;
    foreign_copies_[report.metaserver_id()] = report.mds_state_ns();
  }
  RETURN_IF_ERROR(tracker_.RecordHeartbeat(state_, request, now));
  RecordElections(request);
  RecordForks(request);
  response->set_all_upgraded(context_.without_forks.empty());
  OfferStateCopy(request, response);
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
        RecordEvent({text, true, "replica"});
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
  const auto* row = state_.FindMetaserver(id);
  if (metaservers_ == nullptr || row == nullptr || row->grpc_address().empty() ||
      !requesting_.insert(id).second)
    return;
  // A failure only means waiting for the regular heartbeat.
  metaservers_->RequestHeartbeat(row->grpc_address(),
                                 alive_.Guard([this, id](const Status&) { requesting_.erase(id); }));
}

void HeartbeatHandler::RequestAllHeartbeats() {
  for (const auto& [key, row] : state_.All<proto::Metaserver>()) {
    if (!row.token().empty()) RequestHeartbeat(row.metaserver_id());
  }
}

void HeartbeatHandler::PublishLastIds() {
  publish_due_ = std::exchange(publish_paused_, true);
  if (publish_due_) return;
  RequestAllHeartbeats();
  loop_.After(kPublishPause, alive_.Guard([this] {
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
      if (const auto* row = state_.FindMetaserver(id)) pending->set_address(row->address());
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
  for (const auto& [id, at] : foreign_) {
    if (loop_.clock().Steady() - at < tracker_.options().unstable_after)
      response->add_foreign_metaserver_id(id);
  }
  tracker_.List(state_, loop_.clock().Steady(), response);
}

}  // namespace curvefs::mds
