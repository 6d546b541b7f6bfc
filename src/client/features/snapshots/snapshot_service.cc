#include "client/features/snapshots/snapshot_service.h"

#include <algorithm>
#include <ctime>
#include <set>

namespace curvefs::fs {
namespace {

// Returns true for a snapshot whose creator has probably crashed. Its time is in the future if the clock has
// been set back.
bool IsAbandoned(const proto::Snapshot& snapshot, Timestamp now) {
  const Duration age = std::chrono::abs(Duration(now.ns - snapshot.created_ns()));
  if (snapshot.state() == proto::Snapshot::CREATING) return age > std::chrono::minutes(10);
  return snapshot.kind() == proto::Snapshot::TEMPORARY && age > std::chrono::hours(24);
}

}  // namespace

std::string ScheduledName(proto::Snapshot::Kind kind, Timestamp now) {
  const char* format = kind == proto::Snapshot::HOURLY  ? "hourly-%Y-%m-%d-%H"
                       : kind == proto::Snapshot::DAILY ? "daily-%Y-%m-%d"
                                                        : "weekly-%G-W%V";
  const time_t seconds = now.sec();
  tm parts{};
  char text[64];
  return {text, std::strftime(text, sizeof text, format, ::gmtime_r(&seconds, &parts))};
}

ScheduledWork FindScheduledWork(const proto::SnapshotCatalog& catalog, Timestamp now) {
  const proto::SnapshotSchedule& schedule = catalog.schedule();
  ScheduledWork work;
  for (const auto& [kind, retained] : {std::pair(proto::Snapshot::HOURLY, schedule.hourly()),
                                       std::pair(proto::Snapshot::DAILY, schedule.daily()),
                                       std::pair(proto::Snapshot::WEEKLY, schedule.weekly())}) {
    if (retained == 0) continue;
    if (std::ranges::count(catalog.snapshot(), ScheduledName(kind, now), &proto::Snapshot::name) == 0)
      work.missing.push_back(kind);
    std::set<uint32_t> ids;
    for (const proto::Snapshot& snapshot : catalog.snapshot()) {
      if (snapshot.kind() == kind && client::IsVisible(snapshot)) ids.insert(snapshot.id());
    }
    if (ids.size() > retained) work.expired.insert(ids.begin(), std::prev(ids.end(), retained));
  }
  for (const proto::Snapshot& snapshot : catalog.snapshot()) {
    if (snapshot.state() == proto::Snapshot::DELETING || IsAbandoned(snapshot, now))
      work.expired.insert(snapshot.id());
  }
  return work;
}

Result<proto::Snapshot> SnapshotService::Create(std::string_view name, proto::Snapshot::Kind kind,
                                                InodeId dir, bool for_command) {
  RETURN_IF_ERROR(dir ? options_.enable_cuts() : CheckWritable());
  RETURN_IF_ERROR(options_.flush());
  proto::Snapshot entry;
  entry.set_name(std::string(name));
  entry.set_kind(kind);
  ASSIGN_OR_RETURN(entry, dir ? client::CreateSnapshotOf(client_, dir, entry, for_command)
                              : client::CreateSnapshot(client_, entry));
  NoteChange(name);
  return entry;
}

Status SnapshotService::Delete(const proto::Snapshot& snapshot, InodeId dir,
                               const std::function<bool()>& cancelled) {
  if (!dir)
    return Delete([&](const proto::Snapshot& other) { return other.id() == snapshot.id(); }, cancelled);
  proto::UpdateDirectoryCatalogRequest request;
  request.set_inode_id(dir.value);
  *request.add_remove() = snapshot;
  RETURN_IF_ERROR(client_.UpdateDirectoryCatalog(std::move(request)));
  NoteChange(snapshot.name());
  return {};
}

// The cut makes every maintainer look for the catalogs of directories.
Status SnapshotService::SetScheduleOf(InodeId dir, const proto::SnapshotSchedule& schedule) {
  RETURN_IF_ERROR(options_.enable_cuts());
  proto::UpdateDirectoryCatalogRequest request;
  request.set_inode_id(dir.value);
  *request.mutable_schedule() = schedule;
  RETURN_IF_ERROR(client_.UpdateDirectoryCatalog(std::move(request)));
  return client::WithNewCut(client_, [](SnapshotId) { return Status(); });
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
  for (const std::string& name : names) options_.on_change(name);
  return client::PurgeSnapshots(client_, [&] { return cancelled_ || (cancelled && cancelled()); });
}

Status SnapshotService::UpdateSchedule(const std::function<void(proto::SnapshotSchedule&)>& change) {
  RETURN_IF_ERROR(CheckWritable());
  return client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) {
    proto::SnapshotSchedule& schedule = *catalog.mutable_schedule();
    const proto::SnapshotSchedule old = schedule;
    change(schedule);
    if ((schedule.hourly() && !old.hourly()) || (schedule.daily() && !old.daily()) ||
        (schedule.weekly() && !old.weekly()))
      schedule.set_enabled_ns(client_.Now().ns);
    return Status();
  });
}

Duration SnapshotService::TimeUntilDue(const proto::SnapshotCatalog& catalog) const {
  constexpr Duration kHour = std::chrono::hours(1);
  const Timestamp now = client_.Now();
  if (const ScheduledWork work = FindScheduledWork(catalog, now);
      !work.missing.empty() || !work.expired.empty())
    return {};
  const proto::SnapshotSchedule& schedule = catalog.schedule();
  const bool may_be_abandoned =
      std::ranges::any_of(catalog.snapshot(), [](const auto& s) { return IsAbandoned(s, {}); });
  if (schedule.hourly() + schedule.daily() + schedule.weekly() == 0 && !may_be_abandoned)
    return Duration::max();
  return kHour - Duration(now.ns) % kHour;
}

// One failing step must not keep the others from running.
Status SnapshotService::FollowSchedule() {
  ASSIGN_OR_RETURN(proto::SnapshotCatalog catalog, client::ReadCatalog(client_));
  Status failure;
  for (const proto::Snapshot::Kind kind : FindScheduledWork(catalog, client_.Now()).missing) {
    const Status s = StatusOnly(Create(ScheduledName(kind, client_.Now()), kind));
    if (!s.ok() && s.code() != Code::kExists) failure = s;
  }
  ASSIGN_OR_RETURN(catalog, client::ReadCatalog(client_));
  const std::set<uint32_t> expired = FindScheduledWork(catalog, client_.Now()).expired;
  RETURN_IF_ERROR(Delete([&](const proto::Snapshot& snapshot) { return expired.contains(snapshot.id()); }));
  return failure;
}

}  // namespace curvefs::fs
