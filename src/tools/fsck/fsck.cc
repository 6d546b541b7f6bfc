#include "tools/fsck/fsck.h"

#include <algorithm>
#include <functional>
#include <memory>
#include <utility>

#include "client/features/buckets/buckets.h"
#include "meta/copyset/standalone_store.h"
#include "meta/model/txn.h"
#include "tools/fsck/cluster_state.h"
#include "tools/fsck/fsck_checker.h"
#include "tools/fsck/offline.h"
#include "tools/fsck/repair_lock.h"

namespace curvefs::tools {
namespace {

constexpr int kMaxPasses = 8;  // Each repair exposes only a short chain of further errors.
constexpr uint32_t kBatchRecords = 1000;
constexpr size_t kBatchBytes = 1 << 20;

using Commit = std::function<Status(const kv::WriteBatch&)>;

Checker::Depth DepthOf(bool deep) {
  return deep ? Checker::Depth::kBytes : Checker::Depth::kSizes;
}

Status Apply(const Commit& commit, const Checker& checker) {
  kv::WriteBatch batch;
  for (const auto& [key, value] : checker.repairs()) {
    if (value) {
      batch.Set(key, *value);
    } else {
      batch.Del(key);
    }
    if (batch.count() < kBatchRecords && batch.encoded().size() < kBatchBytes) continue;
    RETURN_IF_ERROR(commit(batch));
    batch.Clear();
  }
  return commit(batch);
}

// Runs passes until one finds nothing to repair. `view` must reflect the batches passed to `commit`. With
// `keep_objects`, unreferenced objects are not deleted.
Status Repair(const kv::View& view, const Commit& commit, store::ObjectStore& objects, fs::Buckets& buckets,
              const FsckOptions& options, bool keep_objects, bool is_cluster, FsckReport* report) {
  uint64_t damaged = 0;  // Found by reading the objects, which only the first pass does.
  for (int pass = 1; pass < kMaxPasses; ++pass) {
    Checker checker(view, objects, DepthOf(options.deep && pass == 1), options.progress);
    RETURN_IF_ERROR(checker.Run());
    if (is_cluster) RETURN_IF_ERROR(checker.CheckComplete());
    if (pass == 1) {
      RETURN_IF_ERROR(checker.CheckImports(buckets));
      *report = checker.Report();
      damaged = checker.errors_of_deep_reads();
    } else {
      const FsckReport now = checker.Report();
      report->errors_left = now.errors + damaged;
      static_cast<FsckTotals&>(*report) = now;
      report->leaked += now.leaked;
      report->leaked_bytes += now.leaked_bytes;
    }
    const bool delete_leaked = !keep_objects && !checker.leaked().empty();
    if (checker.repairs().empty() && !delete_leaked) return {};
    RETURN_IF_ERROR(Apply(commit, checker));
    report->repaired += checker.repairs().size();
    if (!delete_leaked) continue;
    std::vector<store::ObjectName> leaked;
    for (const auto& object : checker.leaked()) leaked.push_back(object.name);
    RETURN_IF_ERROR(objects.DeleteMany(leaked));
    report->repaired += leaked.size();
  }
  return {Code::kCorrupt,
          "the repair did not converge; this is a bug in curvefs, so keep the metadata and report it"};
}

// Removes the malformed or misplaced session and transaction records from a copy. The repair lock does not
// allow deleting them in the cluster, and the attempt would fail the whole repair.
Status OmitUnrepairableRecords(kv::KVStore& copy) {
  kv::WriteBatch batch;
  RETURN_IF_ERROR(copy.Scan("", "", [&](std::string_view raw, std::string_view) {
    using enum meta::KeyKind;
    meta::ParsedKey key;
    if (!meta::ParseKey(raw, &key)) return true;
    for (const meta::KeyKind kind :
         {kSession, kReplyCache, kGrant, kTenant, kDelegation, kAccount, kIntent, kDecision, kMutex}) {
      if (key.kind == kind) batch.Del(raw);
    }
    return true;
  }));
  return batch.empty() ? Status() : copy.Apply(batch.encoded(), copy.applied() + 1);
}

Result<FsckReport> RepairCluster(RepairLock& lock, const ClusterState::Copy& copy,
                                 store::ObjectStore& objects, fs::Buckets& buckets,
                                 const FsckOptions& options) {
  RETURN_IF_ERROR(OmitUnrepairableRecords(*copy.store));
  meta::VersionKeeper versions;
  const auto commit = [&](const kv::WriteBatch& batch) -> Status {
    RETURN_IF_ERROR(lock.Write(batch));
    return meta::ApplyWithVersions(*copy.store, versions, batch.encoded(), copy.store->applied() + 1);
  };
  FsckReport report;
  RETURN_IF_ERROR(Repair(*copy.store, commit, objects, buckets, options, /*keep_objects=*/true,
                         /*is_cluster=*/true, &report));
  report.leaked = report.leaked_bytes = 0;
  return report;
}

Result<uint64_t> HighestObjectId(store::ObjectStore& objects) {
  uint64_t highest = 0;
  RETURN_IF_ERROR(objects.List(ObjectId(0), [&](const store::ObjectName& name) {
    if (!store::IsBackupObject(name)) highest = std::max(highest, name.object_id.value);
    return true;
  }));
  return highest;
}

// The next mount deletes the unreferenced objects with the most recent ids, as leftovers of a crash.
// Advancing the id counter past `highest` protects them.
Status ProtectFromSweep(OfflineStore& store, uint64_t highest) {
  const meta::FsContext fs{};
  ASSIGN_OR_RETURN(meta::PartitionRecord counters,
                   meta::Reader(store.view(), fs).GetPartition(PartitionId(0)));
  counters.next_object_id = std::max(counters.next_object_id, highest + 1 + metaserver::kObjectIdWindow);
  counters.sweep_from = 0;
  kv::WriteBatch batch;
  batch.Set(meta::PartitionKey(fs.fs, PartitionId(0)), meta::EncodePartition(counters));
  return store.Commit(batch);
}

}  // namespace

Status Checker::Run() {
  RETURN_IF_ERROR(ScanAll());
  CheckSuper();
  RETURN_IF_ERROR(ScanEntries());
  CheckReachability();
  for (auto& [number, facts] : inodes_) {
    const InodeId id(number);
    CheckLinks(id, facts);
    CheckPrimaryParent(id, facts);
    CheckAttributes(id, facts);
  }
  CheckLoans();
  CheckPartitions();
  CheckSpace();
  RETURN_IF_ERROR(CheckObjects());
  for (const auto& [id, inode] : edited_inodes_) Set(meta::InodeKey(fs_, id), meta::EncodeInode(inode));
  return {};
}

void Checker::AddFinding(Finding::Level level, std::string_view kind, std::string what) {
  ++report_.counts[std::string(kind)];
  report_.errors += level != Finding::Level::kNote;
  if (report_.findings.size() < FsckReport::kMaxFindings)
    report_.findings.push_back({level, std::string(kind), std::move(what)});
}

Checker::InodeFacts* Checker::Find(InodeId id) {
  auto found = inodes_.find(id.value);
  return found == inodes_.end() ? nullptr : &found->second;
}

meta::Inode* Checker::EditInode(InodeId id) {
  auto [it, fresh] = edited_inodes_.try_emplace(id);
  if (fresh) {
    std::string value;
    if (view_.Get(meta::InodeKey(fs_, id), &value).ok()) {
      if (auto inode = meta::DecodeInode(id, value)) it->second = *std::move(inode);
    }
    it->second.id = id;
  }
  return &it->second;
}

Checker::ObjectCounts Checker::CountObjects() const {
  ObjectCounts counts;
  for (const auto& [id, object] : object_facts_) {
    if (IsInherited(ObjectId(id))) continue;
    counts.in_use += object.needed();
    counts.found += object.needed() && object.listed_in_store;
    counts.freed += !object.needed() && object.freed;
  }
  return counts;
}

FsckReport Checker::Report() const {
  FsckReport report = report_;
  for (const auto& [id, facts] : inodes_) {
    (facts.is_dir() ? report.directories : facts.is_file() ? report.files : report.others) += 1;
    report.bytes += facts.chunk_bytes;
  }
  for (const auto& [object_id, object] : object_facts_) report.objects += object.uses > 0;
  report.errors_left = report.errors;
  report.leaked = leaked_.size();
  return report;
}

Result<FsckReport> Fsck(Disk& disk, const std::string& path, const FsckOptions& options,
                        store::ObjectStore* objects) {
  fs::DirLockHolder user{.command = "fsck"};
  ASSIGN_OR_RETURN(auto dir, fs::FsDir::Open(disk, path, fs::FsDir::Create::kNo, {}, user, !options.repair));
  std::unique_ptr<store::ObjectStore> own;
  if (objects == nullptr) {
    ASSIGN_OR_RETURN(own, OpenOfflineObjects(disk, *dir, options.repair, options.secret));
    objects = own.get();
  }
  fs::Buckets buckets(disk, dir->description().url, {});
  FsckReport report;
  uint64_t highest = 0;
  if (options.repair) {
    // Start with a read-only pass. Metadata that is missing rather than damaged cannot be repaired, and the
    // remains must stay untouched so that the operator can restore it.
    ASSIGN_OR_RETURN(auto preview,
                     OfflineStore::Open(disk, *dir, {.write = false, .truncate_at_corruption = true}));
    Checker checker(preview->view(), *objects, Checker::Depth::kNames);
    RETURN_IF_ERROR(checker.Run());
    if (!preview->recovery().corruption.empty()) {
      ASSIGN_OR_RETURN(highest, HighestObjectId(*objects));
    }
    if (!checker.has_super()) {
      RETURN_IF_ERROR(dir->MarkClean());
      return checker.Report();
    }
  }
  ASSIGN_OR_RETURN(
      auto store,
      OfflineStore::Open(disk, *dir, {.write = options.repair, .truncate_at_corruption = options.repair}));
  const std::string& cut = store->recovery().corruption;
  if (options.repair) {
    // The discarded part of the journal may have referenced objects that now look leaked. Protect them at
    // once, because the repair may be interrupted, and again afterward, because the counters may need repair
    // first.
    if (!cut.empty() && ProtectFromSweep(*store, highest).ok()) RETURN_IF_ERROR(store->Finish());
    auto commit = [&](const kv::WriteBatch& batch) { return store->Commit(batch); };
    RETURN_IF_ERROR(Repair(store->view(), commit, *objects, buckets, options,
                           /*keep_objects=*/!cut.empty() || dir->IsMarkedCopy(), /*is_cluster=*/false,
                           &report));
    if (!cut.empty()) {
      RETURN_IF_ERROR(ProtectFromSweep(*store, highest));
      report.findings.insert(report.findings.begin(),
                             {Finding::Level::kRepairable, "journal", "truncated at the corruption: " + cut});
      ++report.counts["journal"];
      ++report.errors;
      ++report.repaired;
    }
    RETURN_IF_ERROR(store->Finish());
  } else {
    Checker checker(store->view(), *objects, DepthOf(options.deep), options.progress);
    RETURN_IF_ERROR(checker.Run());
    RETURN_IF_ERROR(checker.CheckImports(buckets));
    report = checker.Report();
  }
  report.journal_batches = store->recovery().batches;
  RETURN_IF_ERROR(dir->MarkClean());
  return report;
}

Result<FsckReport> FsckCluster(ClusterState& state, store::ObjectStore& objects, const FsckOptions& options,
                               const std::function<Status()>& check_uploaded, const fs::StoreUrl& url) {
  fs::Buckets buckets(Disk::Posix(), url, {});
  std::unique_ptr<RepairLock> lock;
  if (options.repair) {
    ASSIGN_OR_RETURN(lock, RepairLock::Acquire(state));
  }
  ASSIGN_OR_RETURN(const ClusterState::Copy copy, state.ReadCopy());
  if (check_uploaded) RETURN_IF_ERROR(check_uploaded());
  if (options.repair) return RepairCluster(*lock, copy, objects, buckets, options);
  Checker checker(*copy.store, objects, DepthOf(options.deep), options.progress,
                  [&](const auto& candidates) { return state.ReferencedObjects(candidates); });
  for (const Finding& found : copy.findings) checker.AddFinding(found.level, found.kind, found.what);
  RETURN_IF_ERROR(checker.Run());
  RETURN_IF_ERROR(checker.CheckComplete());
  RETURN_IF_ERROR(checker.CheckImports(buckets));
  FsckReport report = checker.Report();
  report.leaked = report.leaked_bytes = 0;
  return report;
}

}  // namespace curvefs::tools
