#include "client/features/backup/backup_service.h"

#include <algorithm>
#include <set>

#include "client/features/backup/backup_records.h"
#include "client/features/backup/replica.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "common/base/wording.h"
#include "meta/model/forks.h"
#include "meta/proto/shared_numbers.h"

namespace curvefs::fs {
namespace {

constexpr Duration kDrillInterval = std::chrono::hours(24), kDrillRetry = std::chrono::minutes(10);
// A write-back cache that is not stuck uploads an object within this time.
constexpr Duration kUploadWait = std::chrono::seconds(20);

std::string DescribeBackupError(const Status& s) {
  return TruncatePrintable(ErrorText(s), /*max_bytes=*/400);
}

// Reads the inode and link records that a fork had when it was created. Later partitions do not hold its
// start.
Status ReadStartOfFork(client::SnapshotClient& client, const RecordSink& sink) {
  ASSIGN_OR_RETURN(const std::vector<PartitionId> partitions, client.ListPartitions());
  for (const PartitionId id : partitions) {
    ASSIGN_OR_RETURN(const auto holds, client::ReadHolds(client, id));
    if (std::ranges::all_of(holds, &proto::SnapshotHold::root_inode_id)) continue;
    for (const meta::KeyKind kind : {meta::KeyKind::kInode, meta::KeyKind::kLink})
      RETURN_IF_ERROR(client::ForEachRecord(client, meta::kForkStart, id, kind, sink));
  }
  return {};
}

}  // namespace

BackupService::~BackupService() {
  if (replica_ != nullptr && replica_->ownership && !cancelled_) replica_->ownership->Finish();
}

void BackupService::Cancel() {
  cancelled_ = true;
  const MutexLock lock(mu_);
  if (replica_ != nullptr) replica_->give_up();
}

Status BackupService::CheckStoresBackups() const {
  if (!options_.on_volume) return {};
  return {Code::kNotSupported,
          "a volume cannot store backups, because its objects have no names; they go to its replica, so use "
          "'curvefs replica add', and then the replica's URL with 'backup list' and 'backup verify'"};
}

Result<BackupSite> BackupService::SiteWith(const proto::SnapshotCatalog& catalog, bool* uploads_pending) {
  ASSIGN_OR_RETURN(Settings settings, options_.read_settings());
  if (settings.stored.image().uuid().empty())
    return Fail(Code::kNotSupported, "backups need a mount with an mds:// source");
  *uploads_pending = settings.uploads_pending;
  settings.stored.mutable_image()->set_on_volume(options_.on_volume);
  const bool encrypted = !settings.stored.image().wrapped_key().empty();
  return BackupSite{client_,
                    store_,
                    {options_.key, settings.recovery_key, encrypted ? catalog.backup_key() : ""},
                    std::move(settings.stored)};
}

Result<BackupSite> BackupService::Site(const proto::SnapshotCatalog& catalog) {
  bool uploads_pending;
  return SiteWith(catalog, &uploads_pending);
}

Duration BackupService::Interval(Target target, const proto::SnapshotSchedule& schedule,
                                 const proto::BackupSettings& settings) const {
  constexpr uint64_t kMaxSeconds = 3650 * 86'400;
  uint64_t seconds = options_.in_s3 ? proto::DefaultBackupIntervalSeconds(settings.incremental()) : 0;
  if (schedule.has_backup_interval_s()) seconds = std::min(schedule.backup_interval_s(), kMaxSeconds);
  if (target == kReplica)
    return std::chrono::seconds(settings.has_replica() ? proto::ReplicaIntervalSeconds(seconds) : 0);
  return std::chrono::seconds(options_.on_volume ? 0 : seconds);
}

Status BackupService::PublishKey() {
  return client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) {
    if (options_.key) catalog.set_backup_key(DeriveBackupKey(*options_.key));
    return Status();
  });
}

Result<std::shared_ptr<OpenedObjects>> BackupService::OpenReplica(const proto::BackupSettings& settings) {
  if (!settings.has_replica() || !can_replicate())
    return Fail(Code::kNotFound, "the file system has no replica; see 'curvefs help replica'");
  const std::string wanted =
      settings.replica().SerializeAsString() + settings.replica_keys().SerializeAsString();
  {
    const MutexLock lock(mu_);
    if (replica_settings_ == wanted) return replica_;
  }
  ASSIGN_OR_RETURN(OpenedObjects opened, options_.open_replica(settings));
  RETURN_IF_ERROR(opened.writable);
  // The replica's marker must have the owner's epoch, so that a takeover there starts a later one.
  if (opened.ownership) opened.ownership->Start(/*advance_now=*/true);
  const auto replica = std::make_shared<OpenedObjects>(std::move(opened));
  std::shared_ptr<OpenedObjects> previous;  // Destroyed after the lock is released.
  const MutexLock lock(mu_);
  RETURN_IF_ERROR(CheckCancelled());
  replica_settings_ = wanted;
  previous = std::exchange(replica_, replica);
  return replica;
}

Status BackupService::WithSite(Target target, const std::function<Status(const BackupSite&)>& work) {
  if (target == kDataStore) RETURN_IF_ERROR(CheckStoresBackups());
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client_));
  bool uploads_pending;
  ASSIGN_OR_RETURN(const BackupSite site, SiteWith(catalog, &uploads_pending));
  Status s;
  if (target == kDataStore) {
    s = work(site);
  } else if (const auto replica = OpenReplica(site.settings); !replica) {
    s = replica.error();
  } else {
    ASSIGN_OR_RETURN(const proto::BackupSettings current, CurrentSettings(site));
    ObjectCopier copier(
        store_, *(*replica)->store,
        {.object_fs = FsId(current.image().object_fs_id()),
         .bytes_per_second = site.settings.replica().bytes_per_second(),
         .await_until = uploads_pending ? Clock::System().Steady() + kUploadWait : SteadyTime(),
         .check_cancelled = [this] { return CheckCancelled(); }});
    s = work({client_, *(*replica)->store, site.keys, site.settings, /*in_replica=*/true, &copier});
  }
  return cancelled_ && !s.ok() ? Code::kInterrupted : s;
}

Result<proto::BackupManifest> BackupService::BackUp(
    Target target, const BackupProgress& progress,
    const std::function<Status(const proto::SnapshotCatalog&)>& precondition) {
  proto::BackupManifest manifest;
  uint64_t missing = 0;
  const Status s = WithSite(target, [&](const BackupSite& site) -> Status {
    const auto until_cancelled = [&](uint64_t records) {
      return cancelled_ || !progress ? CheckCancelled() : progress(records);
    };
    ASSIGN_OR_RETURN(manifest, CreateBackup(site, until_cancelled, precondition));
    missing = site.copier != nullptr ? site.copier->missing_objects() : 0;
    if (const Status expired = ExpireBackups(site); !expired.ok() && !cancelled_)
      LogWarning("failed to delete old backups; will retry after the next one", {{"error", expired}});
    return {};
  });
  if (s.ok() && missing == 0) return manifest;
  if (s.ok()) return Fail(Code::kIo, fmt::format("the data store lacks {} of the backup's objects", missing));
  if (s.code() == Code::kInterrupted || s.code() == Code::kWouldBlock || s.code() == Code::kStale)
    return Fail(s);
  ASSIGN_OR_RETURN(const Settings settings, options_.read_settings());
  (void)client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) {
    MutableStatusIn(catalog, target == kReplica ? settings.stored.replica().id() : 0)
        .set_error(DescribeBackupError(s));
    return Status();
  });
  return Fail(s);
}

Status BackupService::Expire(Target target) {
  return WithSite(target, &ExpireBackups);
}

Status BackupService::Merge(Target target) {
  return WithSite(target, [&](const BackupSite& site) -> Status {
    RETURN_IF_ERROR(MergeBackups(site, until_cancelled_));
    return ExpireBackups(site);
  });
}

Result<BackupFamily> BackupService::ReadFamily(const BackupSite& site,
                                               const proto::SnapshotCatalog& catalog) {
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog current, WithHolds(site.client, catalog));
  std::set<std::pair<uint32_t, uint32_t>> forks;
  for (const proto::SnapshotHold& hold : current.hold()) forks.emplace(hold.fork_number(), hold.fork_tag());
  BackupFamily family;
  family.with_fork = [forks = std::move(forks)](const proto::SnapshotHold& hold) {
    return forks.contains({hold.fork_number(), hold.fork_tag()});
  };
  if (site.settings.image().fork_number() != 0)
    family.read_inherited = std::bind_front(&ReadStartOfFork, std::ref(site.client));
  return family;
}

Status BackupService::VerifyNewest(const BackupSite& site, uint64_t* backup_id) {
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, client::ReadCatalog(client_));
  const auto backups = BackupsIn(catalog, site.replica_id());
  if (backups.empty()) return {};
  *backup_id = backups.back()->backup_id();
  ASSIGN_OR_RETURN(const std::vector<Archive> archives, ListArchives(site.store));
  ASSIGN_OR_RETURN(const BackupFamily family, ReadFamily(site, catalog));
  ASSIGN_OR_RETURN(const auto reader,
                   BackupReader::Open(site.store, archives, *backup_id, site.keys, family));
  ASSIGN_OR_RETURN(MissingObjects missing,
                   reader->Verify(until_cancelled_, [](auto, auto) { return Status(); }));
  if (missing.examples.empty()) return {};
  const store::ObjectName example{missing.examples[0].object_id, missing.examples[0].block,
                                  missing.examples[0].compaction, FsId(reader->image().object_fs_id()),
                                  missing.examples[0].object_inode};
  if (site.copier != nullptr) RETURN_IF_ERROR(site.copier->Copy(std::move(missing.examples)));
  return {Code::kNotFound,
          fmt::format("objects are missing or damaged, such as {}; 'curvefs fsck' lists the files",
                      example.ToString())};
}

// A first failure proves nothing: the backup may just have expired, and its objects may just have been
// uploaded or copied.
Status BackupService::Drill(Target target) {
  return WithSite(target, [&](const BackupSite& site) -> Status {
    RETURN_IF_ERROR(client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) {
      MutableStatusIn(catalog, site.replica_id()).set_drill_due_ns(client_.Now().ns + kDrillRetry.count());
      return Status();
    }));
    // The creator of the last backup may have been unable to delete the expired ones.
    (void)ExpireBackups(site);
    uint64_t backup_id = 0;
    Status s = VerifyNewest(site, &backup_id);
    if (s.code() == Code::kNotFound && options_.read_settings().value_or(Settings()).uploads_pending) {
      for (const SteadyTime until = Clock::System().Steady() + kUploadWait;
           !cancelled_ && Clock::System().Steady() < until;)
        SleepFor(std::chrono::milliseconds(200));
    }
    if (s.code() == Code::kNotFound || s.code() == Code::kCorrupt) s = VerifyNewest(site, &backup_id);
    RETURN_IF_ERROR(CheckCancelled());
    RETURN_IF_ERROR(RecordVerification(site.replica_id(), backup_id, s));
    if (s.code() == Code::kNotFound || s.code() == Code::kCorrupt)
      LogError("the newest backup cannot be restored",
               {{"backup", backup_id}, {"replica", site.in_replica}, {"error", s}});
    if (!site.in_replica || (!s.ok() && s.code() != Code::kNotFound))
      return s.code() == Code::kNotFound ? Status(Code::kCorrupt, s.message()) : s;
    const Result<uint64_t> deleted = SweepReplica(site, until_cancelled_);
    if (!deleted && deleted.error() != Code::kCorrupt && deleted.error() != Code::kAccessDenied)
      return deleted.error();
    if (!deleted)  // A backup from before the current recovery key is the usual cause.
      LogWarning("the replica retains all objects until an unreadable backup has expired",
                 {{"error", deleted.error()}});
    if (deleted.value_or(0) > 0)
      LogInfo("deleted unneeded objects from the replica", {{"objects", *deleted}});
    return s.ok() ? s : Status(Code::kCorrupt, s.message());
  });
}

Status BackupService::RecordVerification(uint64_t replica_id, uint64_t backup_id, const Status& result) {
  return client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) {
    const int64_t now_ns = client_.Now().ns;
    const auto backups = BackupsIn(catalog, replica_id);
    if (backups.empty()) return Status();
    bool later_verified = false;
    for (proto::Snapshot& snapshot : *catalog.mutable_snapshot()) {
      if (snapshot.kind() != proto::Snapshot::BACKUP || snapshot.replica_id() != replica_id) continue;
      if (snapshot.backup_id() == backup_id) snapshot.set_verified_ns(result.ok() ? now_ns : 0);
      later_verified |= snapshot.backup_id() > backup_id && snapshot.verified_ns() != 0;
    }
    if (later_verified) return Status();
    proto::BackupStatus& status = MutableStatusIn(catalog, replica_id);
    // A later backup may have requested a drill since this one began.
    if (replica_id != 0 && status.drill_due_ns() == 0 && backup_id < backups.back()->backup_id())
      return Status();
    // The pause doubles with each further failure.
    const Duration since_failure(status.drill_error().empty() ? 0 : now_ns - status.drilled_ns());
    const Duration pause = std::clamp<Duration>(2 * since_failure, std::chrono::seconds(5), kDrillRetry);
    status.set_drilled_ns(now_ns);
    status.set_drill_error(result.ok() ? "" : DescribeBackupError(result));
    status.set_drill_due_ns(now_ns + (result.ok() ? kDrillInterval : pause).count());
    if (result.code() == Code::kCorrupt) status.set_needs_full(true);
    return Status();
  });
}

}  // namespace curvefs::fs
