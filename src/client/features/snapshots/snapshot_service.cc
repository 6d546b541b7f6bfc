#include "client/features/snapshots/snapshot_service.h"

#include <algorithm>
#include <ctime>
#include <set>

#include "common/base/log.h"
#include "common/net/recovery_key.h"
#include "meta/proto/shared_numbers.h"

namespace curvefs::fs {
namespace {

constexpr Duration kScheduleTick = std::chrono::seconds(1), kScheduleInterval = std::chrono::minutes(1);
constexpr Duration kAbandonedAfter = std::chrono::hours(24);

// The name identifies the period, so only one mount succeeds in taking its snapshot.
std::string ScheduledName(proto::Snapshot::Kind kind, Timestamp now) {
  const char* format = kind == proto::Snapshot::HOURLY  ? "hourly-%Y-%m-%d-%H"
                       : kind == proto::Snapshot::DAILY ? "daily-%Y-%m-%d"
                                                        : "weekly-%G-W%V";
  const time_t seconds = now.sec();
  tm parts{};
  char text[64];
  return {text, std::strftime(text, sizeof text, format, ::gmtime_r(&seconds, &parts))};
}

// Returns true for a snapshot whose creator has probably crashed. Its time is in the future if the clock has
// been set back.
bool IsAbandoned(const proto::Snapshot& snapshot, Timestamp now) {
  const Duration age = std::chrono::abs(Duration(now.ns - snapshot.created_ns()));
  if (snapshot.state() == proto::Snapshot::CREATING) return age > std::chrono::minutes(10);
  return snapshot.kind() == proto::Snapshot::TEMPORARY && age > kAbandonedAfter;
}

}  // namespace

void SnapshotService::Start() {
  if (!options_.writable.ok()) return;
  task_ = std::make_unique<DeferredTask>(kScheduleTick, [this] {
    if (schedule_changed_.exchange(false) || Clock::System().Steady() >= next_run_) RunSchedule();
    task_->Schedule();
  });
  task_->Schedule();
}

void SnapshotService::Stop() {
  Cancel();
  if (task_) task_->Stop();
}

Status SnapshotService::CheckWritable() const {
  return vfs_.admin().remounted_read_only() ? Status(Code::kReadOnly, "the mount is read-only")
                                            : options_.writable;
}

Result<BackupSite> SnapshotService::Site() {
  if (options_.on_volume)
    return Fail(Code::kNotSupported,
                "a volume cannot store backups, because its objects have no names; use 'curvefs dump'");
  BackupSite site{
      client_, store_, {options_.key, options_.recovery_key()}, options_.describe(), options_.may_delete()};
  if (site.image.uuid().empty())
    return Fail(Code::kNotSupported, "backups need a mount with an mds:// source");
  return site;
}

Result<proto::Snapshot> SnapshotService::Create(std::string_view name, proto::Snapshot::Kind kind) {
  RETURN_IF_ERROR(CheckWritable());
  RETURN_IF_ERROR(vfs_.SyncFs());
  proto::Snapshot entry;
  entry.set_name(std::string(name));
  entry.set_kind(kind);
  ASSIGN_OR_RETURN(entry, client::CreateSnapshot(client_, entry));
  if (!name.empty()) vfs_.kernel_cache().NoteExternalChange(kSnapshotsDirectory, name);
  return entry;
}

Result<proto::BackupManifest> SnapshotService::Backup(
    const BackupProgress& progress,
    const std::function<Status(const proto::SnapshotCatalog&)>& precondition) {
  RETURN_IF_ERROR(CheckWritable());
  ASSIGN_OR_RETURN(const BackupSite site, Site());
  RETURN_IF_ERROR(vfs_.SyncFs());
  ASSIGN_OR_RETURN(const proto::BackupManifest manifest, CreateBackup(site, progress, precondition));
  Status expired = ExpireBackups(site);
  if (expired.ok())
    expired = client::PurgeSnapshots(client_, [&] { return !progress(manifest.records()).ok(); });
  if (!expired.ok())
    LogWarning("failed to delete old backups; will retry after the next one", {{"error", expired}});
  return manifest;
}

Status SnapshotService::Delete(const std::function<bool(const proto::Snapshot&)>& which,
                               const std::function<bool()>& cancelled) {
  RETURN_IF_ERROR(CheckWritable());
  std::set<std::string> names;
  RETURN_IF_ERROR(client::MarkDeleted(client_, [&](const proto::Snapshot& snapshot) {
    if (!which(snapshot)) return false;
    if (!snapshot.name().empty()) names.insert(snapshot.name());
    return true;
  }));
  for (const std::string& name : names) vfs_.kernel_cache().NoteExternalChange(kSnapshotsDirectory, name);
  return client::PurgeSnapshots(client_, [&] { return cancelled_ || (cancelled && cancelled()); });
}

Status SnapshotService::RecordVerification(uint64_t backup_id, bool intact) {
  if (!CheckWritable().ok()) return {};
  return client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) {
    for (proto::Snapshot& snapshot : *catalog.mutable_snapshot()) {
      if (snapshot.kind() == proto::Snapshot::BACKUP && snapshot.backup_id() == backup_id)
        snapshot.set_verified_ns(intact ? client_.Now().ns : 0);
    }
    return Status();
  });
}

Status SnapshotService::UpdateSchedule(const std::function<void(proto::SnapshotSchedule&)>& change) {
  RETURN_IF_ERROR(CheckWritable());
  RETURN_IF_ERROR(client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) {
    proto::SnapshotSchedule& schedule = *catalog.mutable_schedule();
    const proto::SnapshotSchedule old = schedule;
    change(schedule);
    if ((schedule.hourly() && !old.hourly()) || (schedule.daily() && !old.daily()) ||
        (schedule.weekly() && !old.weekly()))
      schedule.set_enabled_ns(client_.Now().ns);
    return Status();
  }));
  schedule_changed_ = true;
  return {};
}

Duration SnapshotService::BackupInterval(const proto::SnapshotSchedule& schedule) const {
  if (schedule.has_backup_interval_s() && !options_.on_volume)
    return std::chrono::seconds(schedule.backup_interval_s());
  return std::chrono::seconds(options_.in_s3 ? proto::kDefaultBackupIntervalSeconds : 0);
}

Status SnapshotService::TakeScheduled(const proto::SnapshotCatalog& catalog, proto::Snapshot::Kind kind,
                                      uint32_t retained) {
  if (retained == 0) return {};
  const std::string name = ScheduledName(kind, client_.Now());
  std::set<uint32_t> ids;
  for (const proto::Snapshot& snapshot : catalog.snapshot()) {
    if (snapshot.kind() == kind && client::IsVisible(snapshot)) ids.insert(snapshot.id());
  }
  if (std::ranges::count(catalog.snapshot(), name, &proto::Snapshot::name) == 0) {
    const auto created = Create(name, kind);
    if (!created) return created.error().code() == Code::kExists ? Status() : created.error();
    ids.insert(created->id());
  }
  if (ids.size() <= retained) return {};
  ids.erase(std::prev(ids.end(), retained), ids.end());
  return Delete([&](const proto::Snapshot& snapshot) { return ids.contains(snapshot.id()); });
}

Status SnapshotService::BackUpIfDue(const proto::SnapshotCatalog& catalog) {
  const Duration interval = BackupInterval(catalog.schedule());
  if (interval == Duration()) return {};
  next_run_ = std::min(next_run_, Clock::System().Steady() + interval / 4);
  // A time that is far in the future comes from a wrong clock, and must not postpone the next backup.
  const auto is_recent = [&](int64_t time_ns) {
    return std::chrono::abs(Duration(client_.Now().ns - time_ns)) < interval;
  };
  const auto is_backup = [](const proto::Snapshot& s) {
    return s.kind() == proto::Snapshot::BACKUP && s.state() != proto::Snapshot::DELETING;
  };
  // Backups from before the current recovery key are replaced at once.
  const auto has_old_key = [key = net::RecoveryKeyId(options_.recovery_key())](const proto::Snapshot& s) {
    return s.kind() == proto::Snapshot::BACKUP && key != 0 && s.recovery_key_id() != key;
  };
  const auto check_due = [&](const proto::SnapshotCatalog& current) {
    const proto::Snapshot* newest = nullptr;
    for (const proto::Snapshot& s : current.snapshot()) {
      if (is_backup(s) && !has_old_key(s)) newest = &s;
    }
    return newest != nullptr && is_recent(newest->created_ns()) ? Status(Code::kWouldBlock) : Status();
  };
  Status s = check_due(catalog);
  // The first backup is due one interval after the creation of the file system.
  if (s.ok() && std::ranges::none_of(catalog.snapshot(), has_old_key)) {
    s = client::ForEachRecord(client_, SnapshotId(), PartitionId(0), meta::KeyKind::kSuperBlock,
                              [&](std::string_view, std::string_view value) {
                                const auto super = meta::DecodeSuperBlock(value);
                                return super && is_recent(super->created.ns) ? Code::kWouldBlock : Code::kOk;
                              });
  }
  if (s.ok()) {
    const auto manifest =
        Backup([this](uint64_t) { return cancelled_ ? Status(Code::kInterrupted) : Status(); }, check_due);
    if (manifest) LogInfo("created a backup", {{"backup", manifest->id()}, {"inodes", manifest->inodes()}});
    if (!manifest) s = manifest.error();
  }
  return s.code() == Code::kWouldBlock ? Status() : s;
}

// One failing job must not keep the others from running.
void SnapshotService::RunSchedule() {
  next_run_ = Clock::System().Steady() + kScheduleInterval;
  if (cancelled_ || !CheckWritable().ok()) return;
  const auto catalog = client::ReadCatalog(client_);
  std::vector<Status> results{StatusOnly(catalog)};
  if (catalog) {
    const proto::SnapshotSchedule& schedule = catalog->schedule();
    results = {TakeScheduled(*catalog, proto::Snapshot::HOURLY, schedule.hourly()),
               TakeScheduled(*catalog, proto::Snapshot::DAILY, schedule.daily()),
               TakeScheduled(*catalog, proto::Snapshot::WEEKLY, schedule.weekly()), BackUpIfDue(*catalog)};
    const Timestamp now = client_.Now();
    results.push_back(
        ReleaseInterruptedBackups({client_, store_}, *catalog, {now.ns - kAbandonedAfter.count()}));
    if (!catalog->snapshot().empty())
      results.push_back(Delete([now](const auto& snapshot) { return IsAbandoned(snapshot, now); }));
  }
  const auto failure = std::ranges::find(results, false, &Status::ok);
  if (!std::exchange(failing_, failure != results.end()) && failing_ && !cancelled_)
    LogWarning("failed to follow the schedule of snapshots and backups; will retry", {{"error", *failure}});
}

}  // namespace curvefs::fs
