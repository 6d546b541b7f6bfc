#include "server/metaserver/replica/file_system_table.h"

#include <chrono>
#include <string>
#include <utility>

#include "common/base/log.h"
#include "meta/copyset/space.h"
#include "meta/model/keys.h"

namespace curvefs::metaserver {

meta::FsContext FileSystemTable::MakeContext(const meta::SuperBlock& super) {
  return {.fs = super.fs,
          .hash_seed = super.hash_seed,
          .chunk_size = super.chunk_size,
          .encrypted = super.encrypted,
          .root = super.root,
          .base = super.base};
}

Status FileSystemTable::BecomeLeader() {
  RETURN_IF_ERROR(Reload());
  for (auto& [id, fs] : file_systems_) {
    ASSIGN_OR_RETURN(const bool has_quotas, UsageTracker::HasQuotas(proposals_.applied_state(), fs.super));
    fs.count_deferred = fs.super.base.fs && !has_quotas;
    if (has_quotas && !repair_locks_.IsLocked(id)) RETURN_IF_ERROR(StartTracking(&fs));
  }
  ContinueCounting(UsageTracker::kCountSlice);
  return {};
}

void FileSystemTable::StepDown() {
  for (auto& [id, fs] : file_systems_) {
    fs.usage.Stop();
    fs.context.track_usage = false;
  }
}

Status FileSystemTable::Reload() {
  const kv::View& state = proposals_.applied_state();
  std::map<FsId, FileSystem> found;
  Status failure;
  FsId last;
  RETURN_IF_ERROR(ForEachPartition(state, [&](FsId fs, PartitionId) {
    if (fs == std::exchange(last, fs)) return true;
    const meta::FsContext context{.fs = fs};
    auto super = meta::Reader(state, context).GetSuperBlock();
    if (!super) {
      if (super.error().code() != Code::kNotFound) failure = super.error();
      return failure.ok();
    }
    FileSystem& entry = found[fs];
    entry.context = MakeContext(*super);
    entry.super = *std::move(super);
    entry.count_deferred = static_cast<bool>(entry.super.base.fs);
    if (auto old = file_systems_.find(fs); old != file_systems_.end()) {
      entry.usage = std::move(old->second.usage);
      entry.recount_polled_at = old->second.recount_polled_at;
      entry.count_deferred = old->second.count_deferred;
      entry.context.track_usage = entry.usage.started();
    }
    return true;
  }));
  RETURN_IF_ERROR(failure);
  file_systems_ = std::move(found);
  return {};
}

std::vector<FsId> FileSystemTable::List() const {
  std::vector<FsId> ids;
  for (const auto& [id, fs] : file_systems_) ids.push_back(id);
  return ids;
}

const meta::FsContext& FileSystemTable::ContextOf(FsId fs) const {
  // A request of a fork that has just been dropped must not reach the records of its origin.
  static constexpr meta::FsContext kUnknown{.fs = FsId(0)};
  auto found = file_systems_.find(fs);
  return found != file_systems_.end() ? found->second.context : fs == default_fs_.fs ? default_fs_ : kUnknown;
}

// An ordinary mutation may have created the file system since the last reload.
Result<FileSystemTable::FileSystem*> FileSystemTable::FindOrReload(FsId fs) {
  auto found = file_systems_.find(fs);
  if (found == file_systems_.end()) {
    RETURN_IF_ERROR(Reload());
    found = file_systems_.find(fs);
  }
  if (found == file_systems_.end()) return Fail(Code::kNotFound);
  return &found->second;
}

UsageTracker* FileSystemTable::FindTracker(FsId fs) {
  auto found = file_systems_.find(fs);
  return found != file_systems_.end() && found->second.usage.started() ? &found->second.usage : nullptr;
}

Status FileSystemTable::StartTracking(FileSystem* fs) {
  // The holder of a repair lock would bypass the counters.
  RETURN_IF_ERROR(repair_locks_.Admit(fs->super.fs, 0));
  RETURN_IF_ERROR(fs->usage.Start(proposals_.proposed_state(), fs->super));
  fs->context.track_usage = true;
  return {};
}

UsageTracker* FileSystemTable::Track(FsId id) {
  const auto found = file_systems_.find(id);
  if (found == file_systems_.end()) return nullptr;
  if (!found->second.usage.started() && StartTracking(&found->second).ok())
    ContinueCounting(UsageTracker::kCountSlice);
  return FindTracker(id);
}

void FileSystemTable::RestartTracking(FsId fs) {
  auto found = file_systems_.find(fs);
  if (found != file_systems_.end() && found->second.usage.started()) (void)StartTracking(&found->second);
}

void FileSystemTable::RecountAfterRepair(FsId fs) {
  auto found = file_systems_.find(fs);
  if (found == file_systems_.end()) return;
  const auto has_quotas = UsageTracker::HasQuotas(proposals_.applied_state(), found->second.super);
  if (!found->second.usage.started() && has_quotas && !*has_quotas) return;
  if (has_quotas != false) RequireCount(fs);
  if (Status s = StartTracking(&found->second); !s.ok())
    LogWarning("failed to count directory usage", {{"fs", fs}, {"error", s}});
}

bool FileSystemTable::IsCountDeferred(FsId fs) const {
  const auto found = file_systems_.find(fs);
  return found != file_systems_.end() && found->second.count_deferred;
}

void FileSystemTable::RequireCount(FsId fs) {
  if (const auto found = file_systems_.find(fs); found != file_systems_.end())
    found->second.count_deferred = false;
}

void FileSystemTable::ContinueCounting(size_t max_inodes) {
  constexpr Duration kAbandonRecountAfter = std::chrono::seconds(10);
  for (auto& [id, fs] : file_systems_) {
    if (fs.usage.has_recount() && clock_.Steady() - fs.recount_polled_at > kAbandonRecountAfter)
      fs.usage.CancelRecount();
    if (fs.count_deferred || !fs.usage.counting()) continue;
    if (Status s = fs.usage.CountSlice(proposals_.proposed_state(), id, max_inodes); !s.ok())
      LogWarning("failed to count directory usage", {{"fs", id}, {"error", s}});
    return;
  }
}

Result<const UsageTree*> FileSystemTable::GetUsage(FsId id) {
  ASSIGN_OR_RETURN(FileSystem * fs, FindOrReload(id));
  fs->count_deferred = false;
  if (!fs->usage.started()) RETURN_IF_ERROR(StartTracking(fs));
  if (fs->usage.usage() == nullptr) ContinueCounting();
  if (fs->usage.usage() == nullptr)
    return Fail(Code::kUnavailable, "directory usage is still being counted; retry later");
  return fs->usage.usage();
}

Result<std::vector<InodeId>> FileSystemTable::CheckUsage(FsId id, bool repair) {
  if (const auto usage = GetUsage(id); !usage) return Fail(usage.error());
  FileSystem& fs = file_systems_.at(id);
  if (!fs.usage.has_recount()) RETURN_IF_ERROR(fs.usage.StartRecount(proposals_.proposed_state(), fs.super));
  fs.recount_polled_at = clock_.Steady();
  ContinueCounting();
  if (!fs.usage.has_recount() || fs.usage.counting())
    return Fail(Code::kUnavailable, "directory usage is still being recounted; retry later");
  return fs.usage.FinishRecount(repair);
}

Result<meta::SuperBlock> FileSystemTable::PrepareQuotaChange(FsId id) {
  ASSIGN_OR_RETURN(FileSystem * fs, FindOrReload(id));
  fs->count_deferred = false;
  if (!fs->usage.started()) {
    RETURN_IF_ERROR(StartTracking(fs));
    ContinueCounting(UsageTracker::kCountSlice);
  }
  return fs->super;
}

void FileSystemTable::CommitQuotaChange(FsId id, InodeId dir, const meta::Quota& quota,
                                        const meta::SuperBlock& super) {
  auto found = file_systems_.find(id);
  if (found == file_systems_.end() || !found->second.usage.started()) return;
  FileSystem& fs = found->second;
  if (dir == kRootInode) fs.super = super;
  // A later mutation may have removed the directory, and its quota with it.
  if (SubjectExists(meta::Reader(proposals_.proposed_state(), fs.context), dir))
    fs.usage.SetQuota(dir, quota);
}

}  // namespace curvefs::metaserver
