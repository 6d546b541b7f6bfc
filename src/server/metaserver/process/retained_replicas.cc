#include "server/metaserver/process/retained_replicas.h"

#include <algorithm>
#include <memory>
#include <set>

#include "common/base/format.h"
#include "common/base/log.h"
#include "server/metaserver/replica/state_files.h"

namespace curvefs::metaserver {
namespace {

constexpr const char* kSavedLog = "/log";
constexpr uint64_t kCopyBytes = 4 << 20;  // The size of one read.

Result<std::unique_ptr<raft::LogStore>> OpenSavedLog(Disk& disk, const std::string& replica_dir) {
  raft::LogOptions options;
  options.journal.segment_bytes = 256 << 10;  // segments are preallocated, and most logs are short
  options.journal.prepare_ahead = false;
  options.cache_bytes = kCopyBytes;
  return raft::LogStore::Open(disk, replica_dir + kSavedLog, options, nullptr);
}

// Replaces the log of the group in `to`. Durable when it returns.
Status CopyLog(const raft::LogStore& from, raft::LogStore& to, raft::GroupId id) {
  const auto info = from.Info(id);
  if (!info) return {Code::kNotFound, fmt::format("the Raft log of copyset {} is missing", id)};
  raft::HardState start = info->hard;
  start.commit = info->base.index;
  RETURN_IF_ERROR(to.Reset(id, info->base, start));
  for (raft::Index next = info->base.index + 1; next <= info->last;) {
    ASSIGN_OR_RETURN(const auto entries, from.Read(id, next, info->last + 1, kCopyBytes));
    RETURN_IF_ERROR(to.Append(id, nullptr, entries));
    next += entries.size();
  }
  RETURN_IF_ERROR(to.Append(id, &info->hard, {}));
  return to.Sync();
}

Status SaveLog(Disk& disk, const raft::LogStore& log, raft::GroupId id, const std::string& replica_dir) {
  RETURN_IF_ERROR(RemoveTree(disk, replica_dir + kSavedLog));  // Left by an interrupted attempt.
  RETURN_IF_ERROR(disk.MakeDir(replica_dir + kSavedLog));
  ASSIGN_OR_RETURN(const auto saved, OpenSavedLog(disk, replica_dir));
  RETURN_IF_ERROR(CopyLog(log, *saved, id));
  return disk.SyncDir(replica_dir);
}

Result<RetainedReplica> ChooseReplica(const ServerDir& dir, raft::GroupId id, const std::string& uuid) {
  ASSIGN_OR_RETURN(auto replicas, dir.Retained());
  std::erase_if(replicas, [&](const RetainedReplica& replica) {
    return replica.description.id != id || (!uuid.empty() && replica.description.uuid != uuid);
  });
  const std::string name = fmt::format("copyset {}{}{}", id, uuid.empty() ? "" : " with uuid ", uuid);
  if (replicas.empty())
    return Fail(
        Code::kNotFound,
        fmt::format("{} has no destroyed replica of {}; they are deleted after a day", dir.path(), name));
  std::set<std::string> uuids;
  for (const RetainedReplica& replica : replicas) uuids.insert(replica.description.uuid);
  if (uuids.size() == 1) return replicas.back();
  std::string list;
  for (const std::string& one : uuids) list += (list.empty() ? "" : ", ") + one;
  return Fail(Code::kInvalid,
              fmt::format("several destroyed copysets had the id {}; choose one with --uuid: {}", id, list));
}

}  // namespace

Status RetainReplica(Disk& disk, ServerDir& dir, raft::LogStore& log, raft::GroupId id) {
  // If the copyset has been created again, the log belongs to the new replica.
  ASSIGN_OR_RETURN(const bool recreated, disk.Exists(dir.CopysetDir(id) + "/copyset.toml"));
  if (!recreated && log.Info(id)) {
    const Status saved = SaveLog(disk, log, id, dir.WithdrawnDir(id));
    if (!saved.ok()) {
      RETURN_IF_ERROR(RemoveTree(disk, dir.WithdrawnDir(id) + kSavedLog));
      // A damaged log must not keep the replica from being replaced.
      if (saved.code() != Code::kCorrupt) return saved;
      LogWarning("retaining a destroyed replica without its corrupt log",
                 {{"copyset", id}, {"error", saved}});
    }
    RETURN_IF_ERROR(log.Remove(id));
  }
  RETURN_IF_ERROR(log.Sync());
  return dir.Retain(id, Clock::System().Wall());
}

void RetainReplicaOrWarn(Disk& disk, ServerDir& dir, raft::LogStore& log, raft::GroupId id) {
  if (const Status s = RetainReplica(disk, dir, log, id); !s.ok())
    LogWarning("failed to move a destroyed replica aside", {{"path", dir.WithdrawnDir(id)}, {"error", s}});
}

Result<CopysetDescription> RestoreReplica(Disk& disk, const std::string& path, raft::GroupId id,
                                          const std::string& uuid) {
  ASSIGN_OR_RETURN(const bool is_metaserver, disk.Exists(path + "/curvefs-metaserver.toml"));
  if (!is_metaserver) return Fail(Code::kNotFound, path + " is not the directory of a metaserver");
  ASSIGN_OR_RETURN(const auto dir, ServerDir::Open(disk, path, 0));
  ASSIGN_OR_RETURN(const auto live, dir->Copysets());
  if (std::ranges::find(live, id, &CopysetDescription::id) != live.end())
    return Fail(Code::kExists,
                fmt::format("{} has a live replica of copyset {}; destroy it first if the retained one is to "
                            "replace it",
                            path, id));
  ASSIGN_OR_RETURN(const auto log, raft::LogStore::Open(disk, dir->log_dir(), {}, nullptr));
  ASSIGN_OR_RETURN(const bool withdrawn, dir->IsWithdrawn(id));
  if (withdrawn) RETURN_IF_ERROR(RetainReplica(disk, *dir, *log, id));
  ASSIGN_OR_RETURN(const RetainedReplica replica, ChooseReplica(*dir, id, uuid));
  ASSIGN_OR_RETURN(const bool has_log, disk.Exists(replica.path + kSavedLog));
  if (!has_log)
    return Fail(Code::kCorrupt,
                replica.path + " has no Raft log and cannot rejoin its group; restore another replica");
  {
    ASSIGN_OR_RETURN(const auto saved, OpenSavedLog(disk, replica.path));
    RETURN_IF_ERROR(CopyLog(*saved, *log, id));
  }
  RETURN_IF_ERROR(RemoveTree(disk, dir->CopysetDir(id)));  // Left by an interrupted creation.
  RETURN_IF_ERROR(disk.Rename(replica.path, dir->CopysetDir(id)));
  RETURN_IF_ERROR(disk.SyncDir(path + "/copysets"));
  RETURN_IF_ERROR(RemoveTree(disk, dir->CopysetDir(id) + kSavedLog));
  return replica.description;
}

}  // namespace curvefs::metaserver
