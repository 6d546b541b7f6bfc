#include "client/features/maintenance/maintainer.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "common/net/recovery_key.h"

namespace curvefs::fs {
namespace {

constexpr Duration kJobRetryPause = std::chrono::seconds(10), kTrashInterval = std::chrono::seconds(10);
// How often backups are examined for expiry while nothing changes.
constexpr Duration kExpiryInterval = std::chrono::minutes(5);

// A time in the future comes from a wrong clock, and must not postpone anything for longer than `interval`.
Duration TimeUntilNext(int64_t last_ns, Duration interval, Timestamp now) {
  return interval - std::chrono::abs(Duration(now.ns - last_ns));
}

// Returns the newest backup in a store, or null. In the data store, it may be one that is still in progress.
const proto::Snapshot* FindLastAttempt(const proto::SnapshotCatalog& catalog, uint64_t replica_id) {
  const proto::Snapshot* last = nullptr;
  for (const proto::Snapshot& s : catalog.snapshot()) {
    if (s.kind() == proto::Snapshot::BACKUP && s.replica_id() == replica_id &&
        s.state() != proto::Snapshot::DELETING && (replica_id == 0 || s.uploaded()))
      last = &s;
  }
  return last;
}

Result<Timestamp> ReadCreationTime(client::SnapshotClient& client) {
  Timestamp created;
  RETURN_IF_ERROR(
      client::ForEachRecord(client, SnapshotId(), PartitionId(0), meta::KeyKind::kSuperBlock,
                            [&](std::string_view, std::string_view value) {
                              created = meta::DecodeSuperBlock(value).value_or(meta::SuperBlock()).created;
                              return Status();
                            }));
  return created;
}

Status ForgetOtherReplicas(client::SnapshotClient& client, const std::function<bool(uint64_t)>& is_other) {
  RETURN_IF_ERROR(
      client::MarkDeleted(client, [&](const proto::Snapshot& s) { return is_other(s.replica_id()); }));
  return client::UpdateCatalog(client, [&](proto::SnapshotCatalog& catalog) {
    auto& all = *catalog.mutable_status();
    all.erase(std::remove_if(all.begin(), all.end(),
                             [&](const auto& status) { return is_other(status.replica_id()); }),
              all.end());
    return Status();
  });
}

std::string DescribeBackupProblem(const proto::SnapshotCatalog& catalog, const Maintainer::Backlog& behind) {
  for (const proto::BackupStatus& status : catalog.status()) {
    const bool of_replica = status.replica_id() != 0;
    const std::string where = of_replica ? "the replica" : "the data store";
    if (!status.drill_error().empty())
      return fmt::format("the newest backup in {} could not be restored: {}", where, status.drill_error());
    if (!status.error().empty() &&
        behind[of_replica ? BackupService::kReplica : BackupService::kDataStore].value_or(Timestamp()).ns !=
            0)
      return fmt::format("the last backup to {} failed: {}", where, ToPrintable(status.error()));
  }
  return "";
}

}  // namespace

Maintainer::Maintainer(client::SnapshotClient& snapshots, client::MetaClient& meta, store::ObjectStore& store,
                       const Clock& clock, Options options)
    : client_(snapshots),
      meta_(meta),
      clock_(clock),
      options_(std::move(options)),
      snapshots_(snapshots, options_.snapshots),
      backups_(snapshots, store, options_.backups) {}

void Maintainer::Cancel() {
  cancelled_ = true;
  snapshots_.Cancel();
  backups_.Cancel();
}

void Maintainer::Stop() {
  Cancel();
  poll_task_.Stop();
  trash_task_.Stop();
  schedule_job_.task.Stop();
  directory_job_.task.Stop();
  for (Job& job : backup_jobs_) job.task.Stop();
  for (Job& job : long_jobs_) job.task.Stop();
}

bool Maintainer::busy() const {
  const auto running = [](const Job& job) { return job.running.load(); };
  return in_trash_pass_ || schedule_job_.running || directory_job_.running ||
         std::ranges::any_of(backup_jobs_, running) || std::ranges::any_of(long_jobs_, running);
}

std::string Maintainer::backup_problem() const {
  const MutexLock lock(mu_);
  return backup_problem_;
}

// ---- Jobs

void Maintainer::Plan::Add(Job& job, Duration delay, std::function<Status()> work) {
  if (job.running) return;  // Its end causes another poll.
  delay = std::max(delay, Duration(job.retry_at - std::min(job.retry_at, Clock::System().Steady())));
  if (delay > Duration()) {
    wait = std::min(wait, delay);
  } else if (std::ranges::count(due, &job, &decltype(due)::value_type::first) == 0) {
    due.emplace_back(&job, std::move(work));
  }
}

// A job that has succeeded pauses briefly too, so that it cannot spin if its work still seems due.
void Maintainer::Run(Job& job) {
  const Status s = job.work();
  const bool failed = !s.ok() && s.code() != Code::kWouldBlock && s.code() != Code::kStale && !cancelled_;
  if (!std::exchange(job.failing, failed) && failed)
    LogWarning("scheduled work failed; will retry", {{"fs", meta_.fs()}, {"job", job.name}, {"error", s}});
  job.retry_at =
      Clock::System().Steady() + (failed ? kJobRetryPause : std::chrono::milliseconds(s.ok() ? 200 : 1'000));
  has_results_ = true;
  job.running = false;
  Wake();
}

Status Maintainer::RunLongJob(const std::function<Status()>& work) {
  const Status s = --*options_.spare_long_jobs >= 0 ? work() : Code::kWouldBlock;
  ++*options_.spare_long_jobs;
  return s;
}

Status Maintainer::BackUp(BackupService::Target target, uint64_t replica_id, Duration interval) {
  // Another host may have started a backup since the poll.
  const auto check_due = [&, polled = client_.Now()](const proto::SnapshotCatalog& catalog) {
    const proto::Snapshot* last = FindLastAttempt(catalog, replica_id);
    return last != nullptr && TimeUntilNext(last->created_ns(), interval, polled) > Duration()
               ? Code::kWouldBlock
               : Code::kOk;
  };
  ASSIGN_OR_RETURN(const auto manifest, backups_.BackUp(target, nullptr, check_due));
  if (manifest.base_id() == 0)
    LogInfo("created a backup", {{"fs", meta_.fs()},
                                 {"backup", manifest.id()},
                                 {"inodes", manifest.inodes()},
                                 {"replica", replica_id != 0}});
  return {};
}

// ---- Finding work

Status Maintainer::PlanBackups(BackupService::Target target, const BackupSite& site,
                               const proto::SnapshotCatalog& catalog, Plan* plan,
                               std::optional<Timestamp>* behind) {
  const Timestamp now = client_.Now();
  const uint64_t replica_id = site.replica_id();
  const auto complete = BackupsIn(catalog, replica_id);
  const proto::BackupStatus& status = StatusIn(catalog, replica_id);
  // Only mounts have the key for the backups of version 0.1.0.
  const bool has_keys = CheckBackupKeys(site).ok();
  if (Duration interval = backups_.Interval(target, catalog.schedule(), site.settings);
      interval > Duration() && (has_keys || site.settings.incremental())) {
    plan->shortest_interval = std::min(plan->shortest_interval, interval);
    const proto::Snapshot* last = FindLastAttempt(catalog, replica_id);
    // The first backup is due one interval after the creation of the file system.
    Timestamp start{site.settings.replica().added_ns()};
    if (replica_id == 0 && (complete.empty() || complete.back()->restored())) {
      ASSIGN_OR_RETURN(start, ReadCreationTime(client_));
    }
    const bool starts = last == nullptr || last->restored();
    // Backups from before the current recovery key are replaced at once.
    const bool has_old_key =
        last != nullptr && has_keys && last->recovery_key_id() != net::RecoveryKeyId(site.keys.recovery);
    if (has_old_key || (starts && replica_id != 0)) interval = Duration();
    const Duration delay = TimeUntilNext(starts ? start.ns : last->created_ns(), interval, now);
    bool changed = true;
    if (delay <= Duration() && !complete.empty() && !backup_jobs_[target].running) {
      ASSIGN_OR_RETURN(changed, HasChangedSince(site, catalog, *complete.back()));
    }
    if (changed)
      plan->Add(backup_jobs_[target], delay, [=, this] { return BackUp(target, replica_id, interval); });
    *behind = !changed ? Timestamp() : complete.empty() ? start : Timestamp{complete.back()->created_ns()};
  }
  if (!FindExpired(site, catalog).empty())
    plan->Add(backup_jobs_[target], Duration(), [=, this] { return backups_.Expire(target); });
  if (complete.empty()) return {};
  if (complete.size() > 1 || (complete.back()->has_chain() && !complete.back()->merged()))
    plan->wait = std::min(plan->wait, kExpiryInterval);
  if (!has_keys || complete.back()->recovery_key_id() != net::RecoveryKeyId(site.keys.recovery)) return {};
  if (FindBackupToMerge(catalog, replica_id, site.retention(catalog.schedule()), now) != nullptr)
    plan->Add(long_jobs_[target], Duration(),
              [=, this] { return RunLongJob([=, this] { return backups_.Merge(target); }); });
  // A service cannot read the backup that a mount of version 0.1.0 has encrypted with the data key.
  if (!complete.back()->has_chain() && !site.keys.data && !site.settings.image().wrapped_key().empty())
    return {};
  if (!backups_.can_drill(target)) return {};
  const Duration until_drill(status.drill_due_ns() - now.ns);
  plan->Add(long_jobs_[target], until_drill > std::chrono::hours(25) ? Duration() : until_drill,
            [=, this] { return RunLongJob([=, this] { return backups_.Drill(target); }); });
  return {};
}

// Returns kBusy if another mount has the claim.
Status Maintainer::Claim(Duration time) {
  if (claimant_ == 0) {
    ASSIGN_OR_RETURN(const DataKey random, DataKey::Random());
    claimant_ = GetBe(random.view().data(), 8) | 1;
  }
  return client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) -> Status {
    const Timestamp now = client_.Now();
    const Duration left(catalog.claimed_until_ns() - now.ns);
    if (catalog.claimant() != claimant_ && left > Duration() && left <= std::chrono::minutes(1))
      return Code::kBusy;
    if (catalog.claimant() == claimant_ && left > time * 2 / 3 && left <= time) return {};
    catalog.set_claimant(claimant_);
    catalog.set_claimed_until_ns(now.ns + time.count());
    return {};
  });
}

Result<SteadyTime> Maintainer::Poll(bool needs_claim, Backlog* backlog) {
  has_results_ = false;
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client_));
  Plan plan;
  Backlog behind;
  plan.Add(schedule_job_, snapshots_.TimeUntilDue(catalog), [this] { return snapshots_.FollowSchedule(); });
  // The many mounts of a cluster must not all poll each partition only for abandoned clones.
  if (!directory_job_.running && (!needs_claim || catalog.last_cut_id() != 0))
    plan.Add(directory_job_, directories_.TimeUntilDue(catalog).value_or(kJobRetryPause),
             [this] { return directories_.Run(); });
  // Snapshots do not depend on the MDS, which has the settings of the backups.
  const Status planned = [&]() -> Status {
    ASSIGN_OR_RETURN(BackupSite site, backups_.Site(catalog));
    if (backups_.CheckStoresBackups().ok())
      RETURN_IF_ERROR(
          PlanBackups(BackupService::kDataStore, site, catalog, &plan, &behind[BackupService::kDataStore]));
    const auto is_other = [own = site.settings.replica().id()](uint64_t id) { return id != 0 && id != own; };
    const auto is_stale = [&](const proto::Snapshot& s) {
      return is_other(s.replica_id()) && s.state() != proto::Snapshot::DELETING;
    };
    if (std::ranges::any_of(catalog.snapshot(), is_stale) ||
        std::ranges::any_of(catalog.status(), is_other, &proto::BackupStatus::replica_id))
      plan.Add(backup_jobs_[BackupService::kReplica], Duration(),
               [=, this] { return ForgetOtherReplicas(client_, is_other); });
    site.in_replica = true;
    if (!site.settings.has_replica() || !backups_.can_replicate()) return {};
    return PlanBackups(BackupService::kReplica, site, catalog, &plan, &behind[BackupService::kReplica]);
  }();
  if (backlog != nullptr && planned.ok()) *backlog = behind;
  if (const MutexLock lock(mu_); !needs_claim)  // Otherwise the cluster reports it.
    backup_problem_ = planned.ok() ? DescribeBackupProblem(catalog, behind) : planned.message();
  mount_pause_ = plan.shortest_interval / 4;
  if (needs_claim && (!plan.due.empty() || (claimant_ != 0 && busy()))) {
    const Status claimed = Claim(std::max<Duration>(plan.shortest_interval, std::chrono::seconds(2)));
    if (claimed.code() == Code::kBusy) return Clock::System().Steady() + mount_pause_;
    RETURN_IF_ERROR(claimed);
  }
  for (auto& [job, work] : plan.due) {
    job->running = true;
    job->work = std::move(work);
    job->task.FlushNow();
  }
  if (planned.code() != Code::kNotSupported) RETURN_IF_ERROR(planned);
  return Clock::System().Steady() + plan.wait;
}

// ---- Mounts

void Maintainer::Start(std::function<Duties()> duties) {
  duties_ = std::move(duties);
  trash_task_.FlushNow();
  poll_task_.ScheduleAt(Clock::System().Steady() + std::chrono::seconds(1));
}

void Maintainer::PollForMount() {
  if (duties_ == nullptr || cancelled_) return;
  mount_pause_ = std::chrono::seconds(15);
  Result<SteadyTime> next = SteadyTime::max();
  if (const auto role = duties_().schedules; role != Duties::kNone)
    next = Poll(role == Duties::kIfClaimed, nullptr);
  if (!std::exchange(poll_failing_, !next) && !next && !cancelled_)
    LogWarning("failed to follow the schedule of snapshots and backups; will retry",
               {{"error", next.error()}});
  poll_task_.ScheduleAt(std::min(next.value_or(SteadyTime::max()), Clock::System().Steady() + mount_pause_));
}

// ---- The trash

void Maintainer::ExpireTrash(Duration retention) {
  if (in_trash_pass_.exchange(true)) return;
  trash_pass_.emplace(meta_, TrashCutoff(clock_.Wall(), retention));
  trash_task_.FlushNow();
}

void Maintainer::StepTrash() {
  const SteadyTime began = Clock::System().Steady();
  const std::optional<Duration> retention = duties_ ? duties_().trash : std::nullopt;
  if (!in_trash_pass_ && retention) return ExpireTrash(*retention);
  if (in_trash_pass_ && (retention || !duties_) && !cancelled_) {
    const Result<uint64_t> removed = trash_pass_->Step();
    if (!removed && !cancelled_)
      LogWarning("failed to remove expired entries from the trash", {{"error", removed.error()}});
    const SteadyTime now = Clock::System().Steady();
    if (removed) options_.on_trash_step(*removed);
    if (removed && !trash_pass_->done()) return trash_task_.ScheduleAt(now + 4 * (now - began));
  }
  trash_pass_.reset();
  in_trash_pass_ = false;
  const Duration pause = retention > Duration()
                             ? std::clamp<Duration>(*retention, std::chrono::seconds(1), kTrashInterval)
                             : kTrashInterval;
  if (duties_) trash_task_.ScheduleAt(Clock::System().Steady() + pause);
}

}  // namespace curvefs::fs
