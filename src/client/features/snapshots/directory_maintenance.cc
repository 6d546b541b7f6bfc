#include "client/features/snapshots/directory_maintenance.h"

#include <algorithm>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/log.h"

namespace curvefs::fs {
namespace {

constexpr int64_t kHourNs = Duration(std::chrono::hours(1)).count();

}  // namespace

Result<Duration> DirectoryMaintenance::TimeUntilDue(const proto::SnapshotCatalog& catalog) {
  std::string state = std::to_string(catalog.last_id());
  for (const proto::Snapshot& snapshot : catalog.snapshot()) state += snapshot.SerializeAsString();
  bool is_used = catalog.last_cut_id() != 0;
  ASSIGN_OR_RETURN(const std::vector<PartitionId> partitions, client_.ListPartitions());
  for (const PartitionId partition : partitions) {
    proto::ReadSnapshotRequest request;
    request.set_max_pairs(1);
    auto& range = *request.add_range();
    range.set_begin(meta::KindPrefix(client_.context().fs, partition, meta::KeyKind::kDirectoryCatalog));
    range.set_end(kv::PrefixEnd(range.begin()));
    const auto response = client_.ReadSnapshot(partition, std::move(request));
    if (!response && response.error().code() == Code::kInvalid) return Duration::max();  // Version 0.1.0.
    if (!response) return Fail(response.error());
    is_used |= !response->part().empty() && !response->part(0).pair().empty();
    state += fmt::format("/{}", response->changes());
  }
  state_ = Xxh3(state);
  if (!is_used) return Duration::max();
  const Duration until_due = due_ ? Duration(due_->ns - client_.Now().ns) : Duration::max();
  return state_ == swept_state_ ? until_due
                                : std::min<Duration>(until_due, rests_until_ - Clock::System().Steady());
}

// One failing step must not keep the others from running.
Status DirectoryMaintenance::Run() {
  const Timestamp now = client_.Now();
  ASSIGN_OR_RETURN(client::DirectoryCatalogs catalogs, client::ReadDirectoryCatalogs(client_));
  std::vector<Status> results;
  for (const auto kind : {proto::Snapshot::HOURLY, proto::Snapshot::DAILY, proto::Snapshot::WEEKLY})
    results.push_back(TakeScheduled(kind, now, &catalogs));
  due_ = {now.ns - now.ns % kHourNs + kHourNs};
  results.push_back(Expire(catalogs, now));
  const SteadyTime began = Clock::System().Steady();
  results.push_back(client::Sweep(client_, check_cancelled_));
  // The sweeps take at most a tenth of the time.
  const SteadyTime ended = Clock::System().Steady();
  rests_until_ = ended + std::max<Duration>(9 * (ended - began), std::chrono::seconds(5));
  swept_state_ = std::ranges::all_of(results, &Status::ok) ? state_ : 0;
  for (const Status& s : results) RETURN_IF_ERROR(s);
  return client::UpdateCatalog(client_, [&](proto::SnapshotCatalog& catalog) {
    const Duration age(client_.Now().ns - catalog.swept_ns());
    if (catalog.last_cut_id() != 0 && std::chrono::abs(age) > std::chrono::minutes(5))
      catalog.set_swept_ns(client_.Now().ns);
    return Status();
  });
}

// All directories share one cut. No delegation is recalled for it.
Status DirectoryMaintenance::TakeScheduled(proto::Snapshot::Kind kind, Timestamp now,
                                           client::DirectoryCatalogs* catalogs) {
  const auto find_due = [&] {
    std::vector<proto::UpdateDirectoryCatalogRequest> due;
    for (const auto& [dir, catalog] : *catalogs) {
      if (std::ranges::count(FindScheduledWork(catalog, now).missing, kind) > 0 &&
          catalog.schedule().skipped_ns() / kHourNs != now.ns / kHourNs)
        due.emplace_back().set_inode_id(dir.value);
    }
    return due;
  };
  auto requests = find_due();
  if (requests.empty()) return {};
  ASSIGN_OR_RETURN(const SnapshotId cut, client_.TakeCut());
  proto::Snapshot entry;
  entry.set_id(cut.value);
  entry.set_name(ScheduledName(kind, now));
  entry.set_kind(kind);
  for (auto& request : requests) *request.add_add() = entry;
  const Status added = client::UpdateDirectoryCatalogs(client_, requests, check_cancelled_);
  service_.NoteChange(entry.name());
  RETURN_IF_ERROR(added);
  // Another process may have been faster, so the catalogs are read again before anything expires.
  ASSIGN_OR_RETURN(*catalogs, client::ReadDirectoryCatalogs(client_));
  // A limit has stopped the directories that are still due. They get the next attempt in the next hour.
  std::set<uint64_t> attempted;
  for (const auto& request : std::exchange(requests, find_due())) attempted.insert(request.inode_id());
  std::erase_if(requests, [&](const auto& request) { return !attempted.contains(request.inode_id()); });
  for (auto& request : requests) request.set_skips(true);
  return client::UpdateDirectoryCatalogs(client_, requests, check_cancelled_);
}

Status DirectoryMaintenance::Expire(const client::DirectoryCatalogs& catalogs, Timestamp now) {
  std::vector<proto::UpdateDirectoryCatalogRequest> requests;
  std::set<std::string> names;
  for (const auto& [dir, catalog] : catalogs) {
    const std::set<uint32_t> expired = FindScheduledWork(catalog, now).expired;
    proto::UpdateDirectoryCatalogRequest request;
    request.set_inode_id(dir.value);
    for (const proto::Snapshot& entry : catalog.snapshot()) {
      if (entry.kind() == proto::Snapshot::CLONE) {
        const Timestamp expires{entry.created_ns() + kCloneLifetime.count()};
        const Status s = expires > now ? Code::kBusy : RemoveClone(dir, entry);
        if (!s.ok())
          due_ = std::min(*due_, expires > now ? expires : Timestamp{now.ns + kCloneLifetime.count()});
        if (!s.ok()) continue;
      } else if (!expired.contains(entry.id())) {
        continue;
      }
      names.insert((*request.add_remove() = entry).name());
    }
    if (!request.remove().empty()) requests.push_back(std::move(request));
  }
  const Status removed = client::UpdateDirectoryCatalogs(client_, requests, check_cancelled_);
  for (const std::string& name : names) service_.NoteChange(name);
  return removed;
}

// The rename decides the race with a creator that is only slow: it can then no longer publish the clone.
Status DirectoryMaintenance::RemoveClone(InodeId dir, const proto::Snapshot& clone) {
  const std::string abandoned = clone.name() + "-abandoned";
  const TreeRemoval how{.uid = clone.uid(),
                        .on_removed = service_.removal_watcher(),
                        .progress = [this](uint64_t) { return check_cancelled_(); }};
  RETURN_IF_ERROR(RemoveTree(meta_, client_, dir, abandoned, how));  // From an interrupted attempt.
  const auto renamed = meta_.Execute(meta::RenameOp{.parent = dir,
                                                    .name = clone.name(),
                                                    .new_parent = dir,
                                                    .new_name = abandoned,
                                                    .kind = meta::RenameKind::kNoReplace});
  if (!renamed) return IsNoReply(renamed.error().code()) ? renamed.error() : Status();
  if (how.on_removed)
    how.on_removed(dir, std::array{meta::DirEntry{.name = clone.name(), .inode = renamed->moved}});
  LogInfo("removing an abandoned clone", {{"fs", meta_.fs()}, {"directory", dir}, {"name", clone.name()}});
  return RemoveTree(meta_, client_, dir, abandoned, how);
}

}  // namespace curvefs::fs
