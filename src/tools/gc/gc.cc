#include "tools/gc/gc.h"

#include <algorithm>
#include <memory>
#include <ranges>
#include <span>
#include <utility>

#include "client/features/backup/backup.h"
#include "common/base/format.h"
#include "tools/fsck/cluster_state.h"
#include "tools/fsck/fsck_checker.h"
#include "tools/fsck/offline.h"

namespace curvefs::tools {
namespace {

constexpr size_t kDeleteSlice = 1'000;
constexpr Duration kMinLeaderTenure = std::chrono::seconds(
    15);  // Mounts retry several times a second, so all have reached a leader of this age.

Status WithAdvice(const Status& s) {
  if (s.code() != Code::kNotSupported && !IsOutOfSpace(s.code())) return s;
  return {s.code(), s.message() + "; if nothing has been written recently, give --older-than 0s"};
}

// No snapshot protects the objects of the backups that precede the one from which the file system was
// restored. Returns when the last of those backups was written, by the store's clock, or nullopt if there is
// none.
Result<std::optional<Timestamp>> FindEndOfEarlierBackups(const kv::View& state, FsId fs,
                                                         store::ObjectStore& objects) {
  ASSIGN_OR_RETURN(const auto encoded, state.FindValue(meta::CatalogKey(fs)));
  proto::SnapshotCatalog catalog;
  if (!catalog.ParseFromString(encoded.value_or("")))
    return Fail(Code::kCorrupt, "malformed snapshot catalog");
  const auto backups = fs::BackupsIn(catalog, /*replica_id=*/0);
  std::optional<Timestamp> end;
  if (backups.empty() || !backups.front()->restored()) return end;
  ASSIGN_OR_RETURN(const std::vector<fs::Archive> archives, fs::ListArchives(objects));
  for (const fs::Archive& archive : archives | std::views::reverse) {
    if (archive.id >= backups.front()->backup_id() || !archive.has_manifest()) continue;
    ASSIGN_OR_RETURN(end, objects.WrittenAt(archive.objects.front()));
    break;
  }
  return end;
}

// Returns the unreferenced objects that are old enough, and that no such backup can need. One that compaction
// has written must also have the age `compacted_older_than`.
Result<std::vector<GcObject>> OldEnough(const Checker& checker, const kv::View& state, const Clock& clock,
                                        store::ObjectStore& objects, const GcOptions& options,
                                        Duration compacted_older_than, GcReport* report) {
  const auto min_age = [&](const store::ObjectDetails& object) {
    return std::max(options.older_than, object.name.compaction > 0 ? compacted_older_than : Duration());
  };
  const bool needs_ages =
      std::ranges::any_of(checker.leaked(), [&](const auto& o) { return min_age(o).count() > 0; });
  ASSIGN_OR_RETURN(const auto backups_end, FindEndOfEarlierBackups(state, checker.fs(), objects));
  std::vector<GcObject> old;
  Timestamp now = clock.Wall();
  // A deletion must not depend on the local clock. Reading the store's clock needs a write, so a dry run does
  // not.
  if (options.remove && needs_ages) {
    auto store_time = objects.StoreTime();
    if (!store_time) return Fail(WithAdvice(store_time.error()));
    now = *store_time;
  }
  uint64_t examined = 0;
  for (const auto& leaked : checker.leaked()) {
    if (options.progress) options.progress(++examined, checker.leaked().size());
    GcObject object{.name = leaked.name, .size = leaked.size.value_or(0)};
    if (min_age(leaked).count() > 0 || backups_end) {
      Result<Timestamp> written =
          leaked.written.ns != 0 ? Result<Timestamp>(leaked.written) : objects.WrittenAt(leaked.name);
      if (!written && written.error().code() == Code::kNotFound) continue;
      if (!written) return Fail(WithAdvice(written.error()));
      if (backups_end && written->ns <= backups_end->ns) {
        ++report->kept_for_backups;
        continue;
      }
      object.age = Duration(now.ns - written->ns);
      if (min_age(leaked).count() > 0 && object.age < min_age(leaked)) {
        ++report->kept_young;
        continue;
      }
    }
    old.push_back(object);
  }
  return old;
}

// Adds `old` to the report, and deletes the objects if `options` says so.
Status ReportAndDelete(const Checker& checker, const std::vector<GcObject>& old, store::ObjectStore& objects,
                       const GcOptions& options, GcReport* report) {
  const Checker::ObjectCounts counts = checker.CountObjects();
  report->in_use = counts.in_use;
  report->waiting = counts.freed;
  std::vector<store::ObjectName> remove;
  for (const GcObject& object : old) {
    ++report->found;
    report->bytes += object.size;
    remove.push_back(object.name);
    if (report->objects.size() < GcReport::kMaxListed) report->objects.push_back(object);
  }
  if (!options.remove) return {};
  const std::span<const store::ObjectName> all(remove);
  for (size_t at = 0; at < all.size(); at += kDeleteSlice) {
    const auto slice = all.subspan(at, std::min(kDeleteSlice, all.size() - at));
    RETURN_IF_ERROR(objects.DeleteMany(slice));
    report->deleted += slice.size();
    if (options.progress) options.progress(report->deleted, all.size());
  }
  return {};
}

}  // namespace

Result<GcReport> Gc(Disk& disk, const Clock& clock, const std::string& path, const GcOptions& options,
                    store::ObjectStore* objects) {
  fs::DirLockHolder user{.command = "gc"};
  ASSIGN_OR_RETURN(auto dir, fs::FsDir::Open(disk, path, fs::FsDir::Create::kNo, {}, user, !options.remove));
  std::unique_ptr<store::ObjectStore> own;
  if (objects == nullptr) {
    ASSIGN_OR_RETURN(own, OpenOfflineObjects(disk, *dir, options.remove, {}));
    objects = own.get();
  }
  ASSIGN_OR_RETURN(auto store, OfflineStore::Open(disk, *dir, {.write = false}));
  Checker checker(store->view(), *objects, Checker::Depth::kNames, options.progress);
  RETURN_IF_ERROR(checker.Run());
  if (!checker.has_super() || checker.metadata_errors() > 0) {
    RETURN_IF_ERROR(dir->MarkClean());
    return Fail(
        Code::kCorrupt,
        fmt::format("the metadata of {0} has errors, so gc cannot determine which objects are in use; "
                    "run 'curvefs fsck --repair {0}' first",
                    path));
  }
  GcReport report;
  ASSIGN_OR_RETURN(const auto old,
                   OldEnough(checker, store->view(), clock, *objects, options, Duration(), &report));
  RETURN_IF_ERROR(ReportAndDelete(checker, old, *objects, options, &report));
  if (options.remove && report.kept_young + report.kept_for_backups == 0)
    RETURN_IF_ERROR(dir->MarkCopy(false));
  RETURN_IF_ERROR(dir->MarkClean());
  return report;
}

Result<GcReport> GcCluster(ClusterState& state, const Clock& clock, store::ObjectStore& objects,
                           const GcOptions& options) {
  ASSIGN_OR_RETURN(const ClusterState::Copy copy, state.ReadCopy());
  Checker checker(*copy.store, objects, Checker::Depth::kNames, options.progress);
  RETURN_IF_ERROR(checker.Run());
  RETURN_IF_ERROR(checker.CheckComplete());
  if (!checker.has_super() || checker.metadata_errors() > 0) {
    return Fail(
        Code::kCorrupt,
        "the metadata has errors, so gc cannot determine which objects are in use; run 'curvefs fsck' to "
        "list them");
  }
  GcReport report;
  // A maintenance service may be compacting even if the file system is not mounted.
  ASSIGN_OR_RETURN(std::vector<GcObject> old,
                   OldEnough(checker, *copy.store, clock, objects, options, kMaxCommitDelay, &report));
  std::erase_if(old, [&](const GcObject& object) { return object.name.fs != checker.object_fs(); });
  if (const auto counts = checker.CountObjects(); !old.empty() && counts.in_use > 0 && counts.found == 0) {
    return Fail(Code::kInvalid,
                "the data store has objects, but none that the metadata references; check that it is not the "
                "store of another file system");
  }
  // A mount may have uploaded an object and then waited for an election. It commits the extent as soon as it
  // finds the new leader.
  if (!old.empty()) {
    std::unordered_set<uint64_t> candidates;
    for (const GcObject& object : old) candidates.insert(object.name.object_id.value);
    ASSIGN_OR_RETURN(const auto referenced, state.ReferencedObjects(candidates, kMinLeaderTenure));
    std::erase_if(old,
                  [&](const GcObject& object) { return referenced.contains(object.name.object_id.value); });
  }
  RETURN_IF_ERROR(ReportAndDelete(checker, old, objects, options, &report));
  return report;
}

}  // namespace curvefs::tools
