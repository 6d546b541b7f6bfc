// What the MDS stores about the backups and the replica of a file system. See docs/design/snapshots.md.
#include "common/base/hash.h"
#include "common/base/limits.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

void ForEachUserToken(const State& state, uint32_t fs,
                      const std::function<void(const proto::FsToken&)>& visit) {
  state.ForEach<proto::FsToken>(TokenPrefix(fs), [&](const proto::FsToken& token) {
    if (!token.revoked() && token.comment() != kServiceTokenComment) visit(token);
  });
}

Status SetReplica(const OpContext& context, const proto::UpdateReplicaRequest& request, proto::FsInfo* fs) {
  const proto::ReplicaInfo& replica = request.replica();
  if (replica.id() == 0 || replica.retention_s() == 0 || replica.retention_s() > kMaxTrashSeconds ||
      replica.has_keys() || (replica.s3().bucket().empty() && !replica.directory().starts_with('/')) ||
      replica.ByteSizeLong() > kMaxText)
    return {Code::kInvalid,
            "a replica needs an id, a bucket or an absolute path, and a retention of at most 3650 days"};
  if (fs->has_replica() && fs->replica().id() != replica.id())
    return {Code::kExists,
            fmt::format("'{0}' already has a replica; see 'curvefs replica status {0}'", fs->fs_name())};
  const std::optional keys = fs->replica().has_keys() ? std::optional(fs->replica().keys()) : std::nullopt;
  *fs->mutable_replica() = replica;
  if (keys) *fs->mutable_replica()->mutable_keys() = *keys;
  fs->set_incremental_backups(true);
  return request.has_keys() ? SealReplicaKeys(context, request.keys(), fs) : Status();
}

// A client that has uploaded an object to the old store must not commit it afterward.
Status CheckNoWriters(const State& state, const OpContext& context, const proto::FsInfo& fs) {
  if (fs.has_volume())
    return {Code::kNotSupported, "a file system on a volume cannot move; restore it from its replica"};
  if (!ForksOf(state, fs).empty())
    return {Code::kNotSupported,
            "a file system with forks cannot move; delete them, or restore the family from its replica"};
  if (const size_t mounts = state.Count<proto::Mountpoint>(MountPrefix(fs.fs_id())); mounts > 0)
    return {
        Code::kBusy,
        fmt::format("'{0}' is still mounted; unmount it everywhere ('curvefs fs info {0}' lists the mounts)",
                    fs.fs_name())};
  if (state.Count<proto::WritebackCacheInfo>(CacheKey(fs.fs_id(), "")) > 0)
    return {Code::kBusy, fmt::format("'{0}' has pending uploads; see 'curvefs fs info {0}'", fs.fs_name())};
  if (const int64_t left = fs.mount_lost_s() + kMaxCommitDelaySeconds - context.now_s();
      left > 0 && left <= kMaxCommitDelaySeconds)
    return {Code::kBusy,
            fmt::format("a mount of '{}' has stopped responding and may still commit data; try again in {} s",
                        fs.fs_name(), left)};
  return {};
}

}  // namespace

Status CheckNotInTransit(const proto::FsInfo& fs) {
  if (fs.has_restoring())
    return {Code::kBusy,
            fmt::format("the restore of '{}' has not finished; if it was interrupted, repeat that command",
                        fs.fs_name())};
  if (!fs.moving()) return {};
  return {
      Code::kBusy,
      fmt::format(
          "'{0}' is moving to its replica; if that was interrupted, repeat 'curvefs replica promote {0}', "
          "or cancel it with 'curvefs replica remove {0}'",
          fs.fs_name())};
}

Status UpdateReplica(StateTxn& txn, OpContext& context, const proto::UpdateReplicaRequest& request) {
  using Request = proto::UpdateReplicaRequest;
  ASSIGN_OR_RETURN(const proto::FsInfo* found, GetFsByName(txn.state(), request.fs_name()));
  RETURN_IF_ERROR(CheckNotFork(txn.state(), *found, "replica"));
  proto::FsInfo fs = *found;
  const Request::Action action = request.action();
  if (action != Request::SET && (!fs.has_replica() || fs.replica().id() != request.replica().id())) {
    // The request may be a retry.
    return action == Request::BEGIN_MOVE ? Status(Code::kNotFound, "the replica has been removed") : Status();
  }
  if (fs.moving() && (action == Request::SET || action == Request::REMOVE)) return CheckNotInTransit(fs);
  if (action == Request::SET) {
    RETURN_IF_ERROR(SetReplica(context, request, &fs));
  } else if (action == Request::BEGIN_MOVE) {
    if (fs.has_restoring()) return CheckNotInTransit(fs);
    RETURN_IF_ERROR(CheckNoWriters(txn.state(), context, fs));
  } else if (action == Request::FINISH_MOVE) {
    if (!fs.moving()) return {Code::kStale, "the move has been cancelled"};
    RETURN_IF_ERROR(AdoptReplicaKeys(context, &fs));
    fs.replica().has_s3() ? (void)(*fs.mutable_s3() = fs.replica().s3())
                          : fs.set_directory(fs.replica().directory());
    fs.set_unclaimed(false);
  }
  if (action == Request::REMOVE || action == Request::FINISH_MOVE) fs.clear_replica();
  fs.set_moving(action == Request::BEGIN_MOVE);
  txn.Put(std::move(fs));
  return {};
}

Status GetBackupSettings(StateTxn& txn, OpContext& context, const proto::GetBackupSettingsRequest& request,
                         proto::GetBackupSettingsResponse* response) {
  RETURN_IF_ERROR(context.reports);
  const proto::FsInfo* fs = txn.state().FindFs(request.fs_id());
  if (fs == nullptr || fs->state() != proto::FS_INITED) return FsNotFound(request.fs_id());
  ASSIGN_OR_RETURN(const proto::FsToken* token,
                   CheckToken(txn.state(), *fs, request.token(), context.now_s()));
  FillForMount(txn.state(), context, *fs, response->mutable_fs());
  response->mutable_fs()->clear_mountpoints();
  if (!IsUnrestricted(token)) return {};
  if (fs->has_fork()) {
    proto::ForkInfo::Private& info =
        *(*response->mutable_fs()->mutable_fork() = fs->fork()).mutable_private_info();
    info.clear_grant();
    info.clear_secret();
  }
  ForEachUserToken(txn.state(), request.fs_id(),
                   [&](const proto::FsToken& t) { *response->add_token() = t; });
  proto::UpdateRecoveryKeyRequest show;
  show.set_fs_name(fs->fs_name());
  // Without the key, the caller refuses to create a backup that needs it.
  if (proto::UpdateRecoveryKeyResponse key; UpdateRecoveryKey(txn, context, show, &key).ok())
    response->set_recovery_key(key.key());
  return {};
}

uint64_t BackupSettingsDigest(const State& state, const proto::FsInfo& fs) {
  std::string all = WithFamilySettings(state, fs).SerializeAsString();
  ForEachUserToken(state, fs.fs_id(),
                   [&](const proto::FsToken& token) { all += std::to_string(token.token_id()) + ' '; });
  return Xxh3(all);
}

}  // namespace curvefs::mds
