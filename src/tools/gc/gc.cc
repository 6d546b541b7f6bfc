#include "tools/gc/gc.h"

#include <algorithm>
#include <memory>
#include <span>
#include <utility>

#include "fs/data_stack.h"
#include "fs/objects.h"
#include "tools/cluster_state.h"
#include "tools/fsck/fsck_checker.h"
#include "tools/offline.h"

namespace curvefs::tools {
namespace {

constexpr size_t kDeleteSlice = 1'000;
constexpr Duration kHeardFromAll = std::chrono::seconds(15);  // mounts try a few times a second

Status WithAdvice(const Status& s) {
  if (s.code() != Code::kNotSupported && !IsOutOfSpace(s.code())) return s;
  return {s.code(), s.message() + "; if nothing can have been written lately, give --older-than 0s"};
}

// Those of the objects that nothing names that are old enough.
Result<std::vector<GcObject>> OldEnough(const Checker& checker, const Clock& clock,
                                        object::ObjectStore& objects, const GcOptions& options,
                                        GcReport* report) {
  std::vector<GcObject> old;
  Timestamp now = clock.Wall();
  // What is deleted must not depend on how right that is. To ask the store is to write there.
  if (options.remove && options.older_than.count() > 0 && !checker.leaked().empty()) {
    auto there = objects.StoreTime();
    if (!there) return Fail(WithAdvice(there.error()));
    now = *there;
  }
  uint64_t looked_at = 0;
  for (const auto& leaked : checker.leaked()) {
    if (options.progress) options.progress(++looked_at, checker.leaked().size());
    GcObject object{.name = leaked.name, .size = leaked.size.value_or(0)};
    if (options.older_than.count() > 0) {
      Result<Timestamp> written =
          leaked.written.ns != 0 ? Result<Timestamp>(leaked.written) : objects.WrittenAt(leaked.name);
      if (!written && written.error().code() == Code::kNotFound) continue;
      if (!written) return Fail(WithAdvice(written.error()));
      object.age = Duration(now.ns - written->ns);
      if (object.age < options.older_than) {
        ++report->kept_young;
        continue;
      }
    }
    old.push_back(object);
  }
  return old;
}

// Counts them, and deletes them if that is wanted.
Status Finish(const Checker& checker, const std::vector<GcObject>& old, object::ObjectStore& objects,
              const GcOptions& options, GcReport* report) {
  report->in_use = checker.objects_in_use();
  report->waiting = checker.objects_waiting();
  std::vector<object::ObjectName> remove;
  for (const GcObject& object : old) {
    ++report->found;
    report->bytes += object.size;
    remove.push_back(object.name);
    if (report->objects.size() < GcReport::kMaxListed) report->objects.push_back(object);
  }
  if (!options.remove) return {};
  const std::span<const object::ObjectName> all(remove);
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
                    object::ObjectStore* objects) {
  fs::DirUser user{.command = "gc"};
  ASSIGN_OR_RETURN(auto dir, fs::FsDir::Open(disk, path, fs::FsDir::Create::kNo, {}, user, !options.remove));
  std::unique_ptr<object::ObjectStore> own;
  if (objects == nullptr) {
    ASSIGN_OR_RETURN(fs::OpenedObjects opened,
                     fs::OpenObjects(disk, *dir, dir->description().place, {},
                                     options.remove ? fs::ObjectsUse::kUse : fs::ObjectsUse::kRead));
    if (!opened.writable.ok()) RETURN_IF_ERROR(dir->Clean());
    RETURN_IF_ERROR(opened.writable);
    ASSIGN_OR_RETURN(fs::DataStack stack,
                     fs::MakeDataStack(disk, *dir, std::move(opened.store), {},
                                       options.remove ? fs::StackUse::kRepair : fs::StackUse::kCheck));
    own = std::move(stack.objects);
    objects = own.get();
  }
  ASSIGN_OR_RETURN(auto store, OfflineStore::Open(disk, *dir, {.write = false}));
  Checker checker(store->view(), *objects, Checker::Depth::kNames, options.progress);
  RETURN_IF_ERROR(checker.Run());
  if (!checker.has_super() || checker.metadata_errors() > 0) {
    RETURN_IF_ERROR(dir->Clean());
    return Fail(Code::kCorrupt,
                path +
                    ": the metadata have errors, so they cannot say which objects are used; run "
                    "'curvefs fsck --repair' first");
  }
  GcReport report;
  ASSIGN_OR_RETURN(const auto old, OldEnough(checker, clock, *objects, options, &report));
  RETURN_IF_ERROR(Finish(checker, old, *objects, options, &report));
  if (options.remove && report.kept_young == 0) RETURN_IF_ERROR(dir->MarkCopy(false));
  RETURN_IF_ERROR(dir->Clean());
  return report;
}

Result<GcReport> GcCluster(ClusterState& state, const Clock& clock, object::ObjectStore& objects,
                           const GcOptions& options) {
  ASSIGN_OR_RETURN(const ClusterState::Taken taken, state.Take());
  Checker checker(*taken.store, objects, Checker::Depth::kNames, options.progress);
  RETURN_IF_ERROR(checker.Run());
  RETURN_IF_ERROR(checker.CheckComplete());
  if (!checker.has_super() || checker.metadata_errors() > 0) {
    return Fail(Code::kCorrupt,
                "the metadata have errors, so they cannot say which objects are used; 'curvefs fsck' names "
                "them");
  }
  GcReport report;
  ASSIGN_OR_RETURN(std::vector<GcObject> old, OldEnough(checker, clock, objects, options, &report));
  std::erase_if(old, [&](const GcObject& object) { return object.name.fs != checker.fs(); });
  if (!old.empty() && checker.objects_in_use() > 0 && !checker.found_any_in_use()) {
    return Fail(Code::kInvalid,
                "none of the objects that the metadata name is there, but others are: is this the place of "
                "another file system?");
  }
  // A mount may have stored them, and waited for the metaservers ever since: it names them as soon as it
  // finds a leader.
  if (!old.empty()) {
    ASSIGN_OR_RETURN(const auto named, state.NamedObjects(kHeardFromAll));
    std::erase_if(old, [&](const GcObject& object) { return named.contains(object.name.chunk.value); });
  }
  RETURN_IF_ERROR(Finish(checker, old, objects, options, &report));
  return report;
}

}  // namespace curvefs::tools
