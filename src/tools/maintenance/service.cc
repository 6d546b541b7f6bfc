#include "tools/maintenance/service.h"

#include <algorithm>
#include <random>
#include <utility>

#include "client/assembly/backup_settings.h"
#include "common/base/log.h"
#include "common/base/metrics.h"
#include "common/base/wording.h"
#include "common/net/token.h"

namespace curvefs::maintenance {
namespace {

using std::chrono::seconds;

constexpr Duration kClaimInterval = seconds(3);
constexpr Duration kVisitInterval = seconds(2);
constexpr Duration kTimeSlice = seconds(2);
constexpr Duration kRoutesLifetime = seconds(30);
constexpr Duration kCloseAfterIdle = seconds(30);
// Each client has its own threads. Beyond this number, a client is closed as soon as it has no work.
constexpr long kMaxIdleClients = 8;
// The pause after a pass is this long, or as long as the pass took.
constexpr Duration kMinPassPause = seconds(10);
// A file system gets a pass this often even if its counters have not changed.
constexpr Duration kMaxPassPause = std::chrono::hours(6);
// A worker that has not finished a step for this long may be stuck, so its claim is left to expire.
constexpr Duration kMaxStepTime = std::chrono::minutes(3);
constexpr uint32_t kFailuresToDecline = 3;
constexpr Duration kFirstDeclinePause = seconds(10), kMaxDeclinePause = std::chrono::hours(1);
constexpr size_t kMaxObstacleBytes = 1'000;

SteadyTime Now() {
  return Clock::System().Steady();
}

uint64_t RandomClaimant() {
  std::random_device random;
  return uint64_t{random()} << 32 | random() | 1;
}

// Changes whenever the trash of an idle file system should be expired again.
int64_t TrashPeriod(const proto::FsInfo& fs) {
  if (fs.trash_s() == 0) return 0;
  return Clock::System().Wall().sec() / static_cast<int64_t>(std::min<uint64_t>(fs.trash_s(), 3'600));
}

// The MDS accepts only valid UTF-8, and a path need not be.
std::string ToAscii(std::string text) {
  text.resize(std::min(text.size(), kMaxObstacleBytes));
  std::ranges::replace_if(text, [](unsigned char c) { return c < ' ' || c > '~'; }, '?');
  return text;
}

}  // namespace

Service::Service(admin::Cluster& cluster, ServiceOptions options)
    : cluster_(cluster),
      options_(std::move(options)),
      claimant_(RandomClaimant()),
      limiter_(options_.bytes_per_second),
      spare_long_jobs_(std::make_shared<std::atomic<int>>(options_.workers)) {
  threads_.emplace_back([this] { RunCoordinator(); });
  for (uint32_t i = 0; i < options_.workers; ++i) threads_.emplace_back([this] { RunWorker(); });
}

Service::~Service() {
  std::vector<EntryPtr> all, claimed;
  std::vector<std::shared_ptr<FsMaintainer>> working;
  {
    const MutexLock lock(mu_);
    stop_ = true;
    changed_.NotifyAll();
    for (const auto& [id, entry] : entries_) {
      all.push_back(entry);
      if (std::exchange(entry->claim, Entry::Claim::kNone) != Entry::Claim::kNone) claimed.push_back(entry);
      if (entry->maintainer && (entry->visiting || entry->maintainer->maintainer().busy()))
        working.push_back(entry->maintainer);
    }
  }
  for (const auto& maintainer : working) maintainer->Cancel();
  // Otherwise the claims expire.
  (void)std::ranges::all_of(claimed, [this](const EntryPtr& entry) { return SendClaim(*entry).ok(); });
  cluster_.mds().Stop();
  for (std::thread& thread : threads_) thread.join();
  // Their jobs use the other members.
  working.clear();
  for (const EntryPtr& entry : all) CloseMaintainer(*entry);
}

bool Service::SleepUntil(SteadyTime time) {
  const MutexLock lock(mu_);
  while (!stop_ && Now() < time) changed_.WaitUntil(mu_, time);
  return !stop_;
}

// ---- Claims

// Sends the entry's current state. If another service has the claim, records that this one has lost it.
Status Service::SendClaim(Entry& entry) {
  const MutexLock in_order(claim_mu_);
  proto::ClaimMaintenanceRequest request;
  request.set_claimant(claimant_);
  {
    const MutexLock lock(mu_);
    request.set_fs_id(entry.info.fs_id());
    proto::MaintenanceStatus& status = *request.mutable_status();
    if (entry.claim != Entry::Claim::kNone) status.set_worker(ToAscii(options_.name));
    if (entry.claim != Entry::Claim::kHeld) status.set_obstacle(ToAscii(entry.obstacle));
    status.set_fragmented_chunks(entry.queued_chunks);
    status.set_follows_schedules(true);
    if (!entry.token.empty()) request.set_token_hash(net::TokenHash(entry.token));
  }
  const auto reply =
      cluster_.mds().Call<proto::ClaimMaintenanceResponse>("MdsService/ClaimMaintenance", request);
  const MutexLock lock(mu_);
  if (reply && reply->has_s3_keys()) entry.s3_keys = reply->s3_keys();
  if (reply && !request.status().worker().empty()) {
    entry.replica_keys = reply->has_replica_keys() ? std::optional(reply->replica_keys()) : std::nullopt;
    entry.settings_digest = reply->settings_digest();
  }
  if (reply) return {};
  if (!IsNoReply(reply.error().code())) entry.claim = Entry::Claim::kNone;
  return reply.error();
}

Status Service::UpdateEntries() {
  ASSIGN_OR_RETURN(const auto all, cluster_.mds().Call<proto::ListFsInfoResponse>(
                                       "MdsService/ListFsInfo", proto::ListFsInfoRequest()));
  std::vector<EntryPtr> to_send;
  {
    const MutexLock lock(mu_);
    for (const auto& [id, entry] : entries_) entry->listed = false, entry->deleted_forks.clear();
    for (const proto::FsInfo& fs : all.fs()) {
      if (const auto family = entries_.find(fs.fork().family_fs_id());
          family != entries_.end() && fs::AwaitsForkDeletion(fs))
        family->second->deleted_forks.push_back(fs);
      if (fs.state() != proto::FS_INITED) continue;
      EntryPtr& entry = entries_[fs.fs_id()];
      if (entry == nullptr) entry = std::make_shared<Entry>();
      // An id can be reused after an etcd restore. The old entry is then dropped first.
      if (!entry->info.uuid().empty() && entry->info.uuid() != fs.uuid()) continue;
      // New credentials may remove the reason for declining.
      if (entry->info.s3_keys().version() != fs.s3_keys().version() ||
          entry->info.s3_maintenance_keys().version() != fs.s3_maintenance_keys().version())
        entry->due = Now();
      entry->info = fs;
      entry->listed = true;
      if (fs.moving() || fs.has_restoring()) continue;  // A worker ends the claim.
      const bool stuck = entry->visiting && Now() - entry->progress_at > kMaxStepTime;
      const bool unexplained = fs.maintenance().worker().empty() && fs.maintenance().obstacle().empty();
      if (entry->claim != Entry::Claim::kNone ? !stuck : unexplained && !entry->obstacle.empty())
        to_send.push_back(entry);
    }
    std::erase_if(entries_, [](const auto& e) {
      return !e.second->listed && !e.second->visiting && !e.second->maintainer;
    });
    changed_.NotifyAll();
  }
  for (const EntryPtr& entry : to_send) {
    if (const Status s = SendClaim(*entry); IsNoReply(s.code())) return s;
  }
  return {};
}

void Service::RunCoordinator() {
  bool failing = false;
  do {
    const Status s = UpdateEntries();
    if (s.code() == Code::kInterrupted) return;
    if (!s.ok() && !failing) LogInfo("failed to reach the MDS for maintenance; will retry", {{"error", s}});
    failing = !s.ok();
  } while (SleepUntil(Now() + kClaimInterval));
}

fs::ObjectsOptions Service::StoreOptions(Entry& entry) {
  const auto from_mds = [this, &entry]() -> Result<store::cloud::Credentials> {
    const MutexLock lock(mu_);
    if (!entry.s3_keys)
      return Fail(Code::kNotFound, "The MDS provides none either; see 'curvefs help fs keys'");
    return store::cloud::Credentials{entry.s3_keys->access_key(), entry.s3_keys->secret_key(),
                                     entry.s3_keys->session_token()};
  };
  return {.s3_ca = options_.s3_ca, .fallback_credentials = from_mds};
}

// Mounts continue the work while the claim is tentative. A token is installed only for a usable data store.
Status Service::Acquire(Entry& entry, const proto::FsInfo& fs) {
  const auto claim = [&](Entry::Claim state, std::string token) {
    {
      const MutexLock lock(mu_);
      if (stop_) return Status(Code::kInterrupted);
      entry.claim = state;
      entry.token = std::move(token);
      if (state == Entry::Claim::kHeld) entry.obstacle.clear();
      if (state == Entry::Claim::kTentative && entry.obstacle.empty())
        entry.obstacle = options_.name + " is checking the data store";
    }
    return SendClaim(entry);
  };
  RETURN_IF_ERROR(claim(Entry::Claim::kTentative, ""));
  RETURN_IF_ERROR(CheckMaintainable(fs, StoreOptions(entry)));
  ASSIGN_OR_RETURN(std::string token, net::NewToken());
  RETURN_IF_ERROR(claim(Entry::Claim::kHeld, std::move(token)));
  LogInfo("started maintaining a file system", {{"fs", fs.fs_name()}});
  entry.passed.reset();
  entry.next_poll = {};
  return {};
}

// Leaves the file system to other services and to its mounts. Returns the time until the next attempt.
Duration Service::Decline(Entry& entry, const Status& why) {
  CloseMaintainer(entry);
  const std::string reason = ErrorText(why);
  std::string name;
  {
    const MutexLock lock(mu_);
    name = entry.info.fs_name();
    entry.claim = Entry::Claim::kNone;
    entry.obstacle = options_.name + ": " + reason;
  }
  if (entry.declines == 0)
    LogInfo("cannot maintain a file system; another service or its mounts will",
            {{"fs", name}, {"reason", reason}});
  (void)SendClaim(entry);
  entry.failures = 0;
  return std::min<Duration>(kFirstDeclinePause * (1 << std::min(entry.declines++, 10u)), kMaxDeclinePause);
}

// ---- Visits

Result<std::shared_ptr<FsMaintainer>> Service::OpenMaintainer(Entry& entry, const proto::FsInfo& fs) {
  MaintainerOptions options{
      .name = options_.name, .store = StoreOptions(entry), .spare_long_jobs = spare_long_jobs_};
  options.replica_keys = [this, &entry] {
    const MutexLock lock(mu_);
    return entry.replica_keys;
  };
  options.throttle = [this, &entry](uint64_t bytes) {
    const SteadyTime resume = limiter_.Charge(bytes, Now());
    {
      const MutexLock lock(mu_);
      entry.progress_at = std::max(resume, Now());
    }
    (void)SleepUntil(resume);
  };
  {
    const MutexLock lock(mu_);
    if (entry.maintainer) return entry.maintainer;
    options.token = entry.token;
  }
  ASSIGN_OR_RETURN(std::shared_ptr<FsMaintainer> opened,
                   FsMaintainer::Open(cluster_, fs, std::move(options), counters_));
  const MutexLock lock(mu_);
  return entry.maintainer = std::move(opened);
}

void Service::CloseMaintainer(Entry& entry) {
  std::shared_ptr<FsMaintainer> closing;  // Destroyed after the lock is released.
  const MutexLock lock(mu_);
  closing.swap(entry.maintainer);
  if (closing && (closing->in_pass() || closing->maintainer().busy())) entry.passed.reset();
  if (closing && (closing->maintainer().busy() || closing->maintainer().has_results())) entry.next_poll = {};
  entry.queued_chunks = 0;
}

void Service::CloseMaintainerUnlessBusy(Entry& entry) {
  {
    const MutexLock lock(mu_);
    if (entry.maintainer &&
        (entry.maintainer->maintainer().busy() || entry.maintainer->maintainer().has_results()))
      return;
  }
  CloseMaintainer(entry);
}

bool Service::HasTooManyClients() const {
  const MutexLock lock(mu_);
  return std::ranges::count_if(entries_, [](const auto& e) { return e.second->maintainer != nullptr; }) >
         kMaxIdleClients;
}

// Lets the Maintainer look for work if something has changed or is due.
Status Service::FollowSchedules(Entry& entry, const proto::FsInfo& fs, const admin::Backlog& backlog) {
  std::tuple<uint64_t, uint64_t, uint64_t> state;
  {
    const MutexLock lock(mu_);
    state = {backlog.fingerprint, backlog.saved_versions, entry.settings_digest};
    const bool changed = entry.polled != state;
    for (auto& since : entry.unprotected) {
      if (changed && since == Timestamp()) since = Clock::System().Wall();
    }
    const bool wanted = entry.maintainer ? changed || entry.maintainer->maintainer().has_results()
                                         : changed && Now() - entry.polled_at >= kMinPassPause;
    if (!wanted && Now() < entry.next_poll) return {};
  }
  ASSIGN_OR_RETURN(const std::shared_ptr<FsMaintainer> opened, OpenMaintainer(entry, fs));
  RETURN_IF_ERROR(opened->ApplySettings(fs));
  fs::Maintainer::Backlog unprotected;
  ASSIGN_OR_RETURN(entry.next_poll, opened->maintainer().Poll(&unprotected));
  entry.polled = state;
  entry.polled_at = entry.worked_at = Now();
  const MutexLock lock(mu_);
  // After a quiet time, the lag starts with the first change.
  for (size_t i = 0; i < unprotected.size(); ++i)
    entry.unprotected[i] =
        unprotected[i] > Timestamp() ? std::max(unprotected[i], entry.unprotected[i]) : unprotected[i];
  return {};
}

// Works for about one time slice. A failure must not stop the other work, because it may concern only the
// replica.
void Service::FinishForkDeletions(Entry& entry, const proto::FsInfo& fs) {
  fs::ForkDeletion how{.store = StoreOptions(entry)};
  how.progress = [&](uint64_t) {
    const MutexLock lock(mu_);
    entry.progress_at = Now();
  };
  std::vector<proto::FsInfo> forks;
  if (const MutexLock lock(mu_); Now() >= entry.next_fork_deletion) {
    forks.swap(entry.deleted_forks);
    how.token = entry.token;
    how.replica_keys = entry.replica_keys;
  }
  const SteadyTime end = Now() + kTimeSlice;
  for (auto fork = forks.begin(); fork != forks.end() && Now() < end; ++fork) {
    const auto generation = how.metadata != nullptr ? how.metadata : OpenGeneration(cluster_, fs, how.token);
    how.metadata = generation.value_or(nullptr);
    const Status s = generation ? fs::FinishForkDeletion(cluster_.mds(), *fork, how) : generation.error();
    if (s.ok()) continue;
    ++counters_.errors;
    entry.next_fork_deletion = Now() + kFirstDeclinePause;
    return LogInfo("failed to delete the objects of a fork; will retry",
                   {{"fs", fork->fs_name()}, {"error", s}});
  }
}

// Works for one time slice. Returns true if more work is ready.
Result<bool> Service::Maintain(Entry& entry, const proto::FsInfo& fs, admin::BacklogReader& reader) {
  if (!entry.routes || entry.failures > 0 || Now() - entry.routes_at > kRoutesLifetime) {
    ASSIGN_OR_RETURN(entry.routes, client::FindRoutes(cluster_.mds(), fs.fs_id()));
    entry.routes_at = Now();
  }
  ASSIGN_OR_RETURN(const admin::Backlog backlog, reader.Read(fs.fs_id(), *entry.routes));
  RETURN_IF_ERROR(FollowSchedules(entry, fs, backlog));
  FinishForkDeletions(entry, fs);
  bool in_pass;
  {
    const MutexLock lock(mu_);
    entry.freed_objects = backlog.freed_objects;
    in_pass = entry.maintainer && entry.maintainer->in_pass();
  }
  const std::pair state{backlog.fingerprint, TrashPeriod(fs)};
  const bool pass_due = !in_pass && Now() >= entry.next_pass &&
                        (entry.passed != state || Now() >= entry.next_pass + kMaxPassPause);
  bool freeing = backlog.freed_objects > 0 || backlog.unclaimed_accounts > 0;
  if (!freeing && !in_pass && !pass_due) {
    if (Now() - entry.worked_at > kCloseAfterIdle) CloseMaintainerUnlessBusy(entry);
    return false;
  }

  ASSIGN_OR_RETURN(const std::shared_ptr<FsMaintainer> maintainer, OpenMaintainer(entry, fs));
  RETURN_IF_ERROR(maintainer->ApplySettings(fs));
  entry.worked_at = Now();
  if (pass_due) {
    maintainer->BeginPass();
    entry.passed = state;
    entry.pass_began = Now();
  }
  if (freeing) {
    ASSIGN_OR_RETURN(freeing, maintainer->FreeSpace());
    if (freeing) entry.declines = 0;
  }
  if (!maintainer->in_pass()) return freeing;
  for (const SteadyTime end = Now() + kTimeSlice; maintainer->in_pass() && Now() < end;) {
    RETURN_IF_ERROR(maintainer->ContinuePass());
    const MutexLock lock(mu_);
    entry.queued_chunks = maintainer->queued_chunks();
    if (stop_ || entry.claim != Entry::Claim::kHeld) return false;
  }
  if (maintainer->in_pass()) return true;
  entry.next_pass = Now() + std::max<Duration>(kMinPassPause, Now() - entry.pass_began);
  if (maintainer->skipped_chunks()) entry.passed.reset();
  return freeing;
}

// Returns the time until the next visit.
Duration Service::Visit(Entry& entry, admin::BacklogReader& backlog) {
  proto::FsInfo fs;
  bool held, listed;
  {
    const MutexLock lock(mu_);
    fs = entry.info;
    held = entry.claim == Entry::Claim::kHeld;
    listed = entry.listed;
  }
  const bool in_transit = fs.moving() || fs.has_restoring();
  if (!held || !listed || in_transit) CloseMaintainer(entry);
  // A move waits until the service has said that it has stopped.
  if (in_transit && (held || fs.maintenance().worker() == ToAscii(options_.name))) {
    {
      const MutexLock lock(mu_);
      entry.claim = Entry::Claim::kNone;
    }
    (void)SendClaim(entry);
  }
  if (!listed || in_transit) return kVisitInterval;
  if (!held) {
    const std::string& worker = fs.maintenance().worker();
    if (!worker.empty()) return kVisitInterval;
    const Status acquired = Acquire(entry, fs);
    if (acquired.code() == Code::kBusy || acquired.code() == Code::kInterrupted) {
      const MutexLock lock(mu_);
      if (entry.declines == 0) entry.obstacle.clear();
      return kVisitInterval;
    }
    if (!acquired.ok()) return Decline(entry, acquired);
  }
  const Result<bool> more = Maintain(entry, fs, backlog);
  if (more) {
    entry.failures = 0;
    if (!*more && HasTooManyClients()) CloseMaintainerUnlessBusy(entry);
    return *more ? Duration() : kVisitInterval;
  }
  ++counters_.errors;
  if (entry.failures == 0)
    LogInfo("maintenance failed; will retry", {{"fs", fs.fs_name()}, {"error", more.error()}});
  return ++entry.failures < kFailuresToDecline ? kVisitInterval : Decline(entry, more.error());
}

// Returns the entry that has waited longest, or null when the service stops.
Service::EntryPtr Service::AwaitDueEntry() {
  const MutexLock lock(mu_);
  while (!stop_) {
    EntryPtr next;
    for (const auto& [id, entry] : entries_) {
      if (!entry->visiting && (next == nullptr || entry->due < next->due)) next = entry;
    }
    if (next != nullptr && next->due <= Now()) {
      next->visiting = true;
      next->progress_at = Now();
      return next;
    }
    changed_.WaitUntil(mu_, next != nullptr ? next->due : Now() + kVisitInterval);
  }
  return nullptr;
}

void Service::RunWorker() {
  admin::BacklogReader backlog(cluster_);
  while (const EntryPtr entry = AwaitDueEntry()) {
    const Duration pause = Visit(*entry, backlog);
    const MutexLock lock(mu_);
    entry->visiting = false;
    entry->due = Now() + pause;
  }
}

std::string Service::MetricsText() const {
  uint64_t maintained = 0, declined = 0, chunks = 0, objects = 0;
  std::array<std::map<std::string, double>, 2> lags;  // By BackupService::Target and file system.
  {
    const MutexLock lock(mu_);
    for (const auto& [id, entry] : entries_) {
      const bool held = entry->claim == Entry::Claim::kHeld;
      maintained += held;
      declined += entry->claim == Entry::Claim::kNone && !entry->obstacle.empty();
      chunks += held ? entry->queued_chunks : 0;
      objects += held ? entry->freed_objects : 0;
      // A service that has declined goes on reporting, because the backups have probably stopped.
      for (size_t i = 0;
           i < lags.size() && entry->listed && (held || entry->info.maintenance().worker().empty()); ++i) {
        if (const auto since = entry->unprotected[i])
          lags[i][entry->info.fs_name()] =
              *since == Timestamp()
                  ? 0
                  : std::max<double>(static_cast<double>(Clock::System().Wall().sec() - since->sec()), 0);
      }
    }
  }
  MetricsPage page;
  const auto add = [&](std::string_view name, std::string_view help, uint64_t value) {
    page.Add("curvefs_maintenance_" + std::string(name), name.ends_with("_total") ? "counter" : "gauge", help,
             value);
  };
  add("file_systems", "File systems that this service maintains.", maintained);
  add("declined_file_systems", "File systems that this service cannot maintain.", declined);
  add("waiting_objects", "Freed objects that wait to be deleted.", objects);
  add("waiting_chunks", "Fragmented chunks that were found and not yet compacted.", chunks);
  add("deleted_objects_total", "Freed objects that were deleted.", counters_.objects_deleted);
  add("reclaimed_bytes_total", "Volume space that was made available again.", counters_.reclaimed_bytes);
  add("trash_entries_total", "Expired entries that were removed from the trash.",
      counters_.trash_entries_removed);
  add("checked_chunks_total", "Chunks that were examined for compaction.", counters_.chunks_checked);
  add("rewrites_total", "Committed rewrites of chunks, by compaction or repacking.", counters_.rewrites);
  add("rewritten_bytes_total", "Data that compaction and repacking have written.", counters_.rewritten_bytes);
  add("errors_total", "Visits to a file system that ended with an error.", counters_.errors);
  page.Begin("curvefs_backup_lag_seconds", "gauge",
             "The age of the oldest change that the newest backup may lack.");
  for (const auto& [fs, lag] : lags[fs::BackupService::kDataStore]) page.Sample({{"fs", fs}}, lag);
  page.Begin("curvefs_replica_lag_seconds", "gauge",
             "The age of the oldest change that the replica may lack.");
  for (const auto& [fs, lag] : lags[fs::BackupService::kReplica]) page.Sample({{"fs", fs}}, lag);
  return page.text();
}

}  // namespace curvefs::maintenance
