// The secrets in a file system's record: its S3 credentials and its recovery key.
#include <algorithm>
#include <utility>

#include "common/net/recovery_key.h"
#include "common/net/token.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMaxKeyBytes = 16 << 10;  // Session tokens can have several KiB.

// The purposes to which the master key binds a secret. The file system's uuid follows.
constexpr const char* kS3KeysOf = "s3 keys of ";
constexpr const char* kS3ReadKeysOf = "s3 read keys of ";
constexpr const char* kS3MaintenanceKeysOf = "s3 maintenance keys of ";
constexpr const char* kS3ReplicaKeysOf = "s3 replica keys of ";
constexpr const char* kRecoveryKeyOf = "recovery key of ";

// The credentials become part of HTTP headers, so control characters are rejected.
Status CheckKeys(const proto::S3Keys& keys) {
  const std::string all = keys.access_key() + keys.secret_key() + keys.session_token();
  if (keys.access_key().empty() || keys.secret_key().empty() || keys.ByteSizeLong() > kMaxKeyBytes ||
      std::ranges::any_of(all, [](unsigned char c) { return c < ' '; }))
    return {Code::kInvalid,
            "S3 credentials need an access key and a secret key, without control characters and at most 16 "
            "KiB in total"};
  return {};
}

Status NoMasterKey() {
  return {
      Code::kNotSupported,
      "the MDS leader cannot store or read secrets without --master-key-file; give every MDS the same key"};
}

Result<proto::S3Keys> UnsealS3Keys(const OpContext& context, const std::string& owner,
                                   const proto::SealedS3Keys& stored) {
  if (!context.master_key) return Fail(NoMasterKey());
  ASSIGN_OR_RETURN(const std::string plain, context.master_key->Open(owner, stored.sealed()));
  proto::S3Keys keys;
  if (!keys.ParseFromString(plain))
    return Fail(Code::kCorrupt,
                "the stored S3 credentials are corrupt; replace them with 'curvefs fs keys set'");
  return keys;
}

Status SealS3Keys(const OpContext& context, const std::string& owner, const proto::S3Keys& keys,
                  proto::SealedS3Keys* stored) {
  RETURN_IF_ERROR(CheckKeys(keys));
  if (!context.master_key) return NoMasterKey();
  ASSIGN_OR_RETURN(*stored->mutable_sealed(), context.master_key->Seal(owner, keys.SerializeAsString()));
  stored->set_version(context.random() | 1);
  return {};
}

Result<proto::S3Keys> OpenS3Keys(const OpContext& context, const proto::FsInfo& fs, bool read_only) {
  const proto::SealedS3Keys& stored = read_only ? fs.s3_read_keys() : fs.s3_keys();
  if (stored.sealed().empty())
    return Fail(Code::kNotFound,
                fmt::format("no credentials are stored; add them with 'curvefs fs keys set {}{}'",
                            fs.fs_name(), read_only ? " --read-only" : ""));
  return UnsealS3Keys(context, (read_only ? kS3ReadKeysOf : kS3KeysOf) + fs.uuid(), stored);
}

Status StoreRecoveryKey(const OpContext& context, const std::string& key, proto::FsInfo* fs) {
  proto::RecoveryKey& stored = *fs->mutable_recovery_key();
  stored.set_id(net::RecoveryKeyId(key));
  stored.set_confirmed(false);
  stored.set_sealed(context.master_key.has_value());
  ASSIGN_OR_RETURN(*stored.mutable_secret(), stored.sealed()
                                                 ? context.master_key->Seal(kRecoveryKeyOf + fs->uuid(), key)
                                                 : Result<std::string>(key));
  return {};
}

Result<std::string> OpenRecoveryKey(const OpContext& context, const proto::FsInfo& fs) {
  if (!fs.recovery_key().sealed()) return fs.recovery_key().secret();
  if (!context.master_key) return Fail(NoMasterKey());
  return context.master_key->Open(kRecoveryKeyOf + fs.uuid(), fs.recovery_key().secret());
}

}  // namespace

Result<proto::S3Keys> OpenMaintenanceKeys(const OpContext& context, const proto::FsInfo& fs) {
  if (!fs.has_s3_maintenance_keys()) return OpenS3Keys(context, fs, /*read_only=*/false);
  return UnsealS3Keys(context, kS3MaintenanceKeysOf + fs.uuid(), fs.s3_maintenance_keys());
}

Status SealReplicaKeys(const OpContext& context, const proto::S3Keys& keys, proto::FsInfo* fs) {
  return SealS3Keys(context, kS3ReplicaKeysOf + fs->uuid(), keys, fs->mutable_replica()->mutable_keys());
}

Result<proto::S3Keys> OpenReplicaKeys(const OpContext& context, const proto::FsInfo& fs) {
  if (!fs.replica().has_keys()) return Fail(Code::kNotFound);
  return UnsealS3Keys(context, kS3ReplicaKeysOf + fs.uuid(), fs.replica().keys());
}

Status AdoptReplicaKeys(const OpContext& context, proto::FsInfo* fs) {
  const bool shared = fs->has_s3_keys();
  fs->clear_s3_keys();
  fs->clear_s3_read_keys();
  fs->clear_s3_maintenance_keys();
  if (!fs->replica().has_keys()) return {};
  ASSIGN_OR_RETURN(const proto::S3Keys keys, OpenReplicaKeys(context, *fs));
  return shared ? SealS3Keys(context, kS3KeysOf + fs->uuid(), keys, fs->mutable_s3_keys())
                : SealS3Keys(context, kS3MaintenanceKeysOf + fs->uuid(), keys,
                             fs->mutable_s3_maintenance_keys());
}

Status SetS3Keys(StateTxn& txn, OpContext& context, const proto::SetS3KeysRequest& request,
                 proto::SetS3KeysResponse*) {
  ASSIGN_OR_RETURN(const proto::FsInfo* found, GetFsByName(txn.state(), request.fs_name()));
  RETURN_IF_ERROR(CheckNotFork(txn.state(), *found, "credentials"));
  if (!found->has_s3())
    return {Code::kInvalid, "file system '" + request.fs_name() + "' does not store its data in S3"};
  if (request.read_only() && request.maintenance())
    return {Code::kInvalid, "--read-only and --maintenance exclude each other"};
  proto::FsInfo fs = *found;
  if (request.has_keys()) {
    const auto [keys, purpose] = request.maintenance()
                                     ? std::pair(fs.mutable_s3_maintenance_keys(), kS3MaintenanceKeysOf)
                                 : request.read_only() ? std::pair(fs.mutable_s3_read_keys(), kS3ReadKeysOf)
                                                       : std::pair(fs.mutable_s3_keys(), kS3KeysOf);
    RETURN_IF_ERROR(SealS3Keys(context, purpose + fs.uuid(), request.keys(), keys));
  } else if (request.maintenance()) {
    fs.clear_s3_maintenance_keys();
  } else if (request.read_only()) {
    fs.clear_s3_read_keys();
  } else {
    fs.clear_s3_keys();
  }
  txn.Put(std::move(fs));
  return {};
}

void FillS3Keys(const OpContext& context, const proto::FsInfo& fs, bool read_only,
                proto::MountFsResponse* response) {
  auto keys = OpenS3Keys(context, fs, read_only);
  if (!keys) return response->set_no_s3_keys_reason(keys.error().message());
  *response->mutable_s3_keys() = *std::move(keys);
}

Status UpdateRecoveryKey(StateTxn& txn, OpContext& context, const proto::UpdateRecoveryKeyRequest& request,
                         proto::UpdateRecoveryKeyResponse* response) {
  ASSIGN_OR_RETURN(const proto::FsInfo* found, GetFsByName(txn.state(), request.fs_name()));
  if (found->has_fork() && found->require_token()) {
    if (!request.new_key().empty() || !request.saved_key().empty())
      return CheckNotFork(txn.state(), *found, "recovery key");
    proto::UpdateRecoveryKeyRequest of_family;
    of_family.set_fs_name(FamilyOf(txn.state(), *found).fs_name());
    RETURN_IF_ERROR(UpdateRecoveryKey(txn, context, of_family, response));
    response->set_key(net::RecoveryKeyOfFork(response->key(), found->fork().tag()));
    return {};
  }
  if (!found->require_token() || (found->has_volume() && !found->has_replica()))
    return {Code::kNotSupported,
            fmt::format("file system '{}' has no recovery key, because {}", request.fs_name(),
                        found->require_token() ? "a volume without a replica has no backups"
                                               : "it requires no token")};
  proto::FsInfo fs = *found;
  const bool replaces = !request.new_key().empty() || !fs.has_recovery_key();
  if (replaces) {
    ASSIGN_OR_RETURN(const std::string fresh, request.new_key().empty()
                                                  ? net::NewRecoveryKey()
                                                  : net::ParseRecoveryKey(request.new_key()));
    RETURN_IF_ERROR(StoreRecoveryKey(context, fresh, &fs));
  }
  // A saved copy restores a key that was sealed with a former master key.
  if (!OpenRecoveryKey(context, fs) && net::RecoveryKeyId(request.saved_key()) == fs.recovery_key().id())
    RETURN_IF_ERROR(StoreRecoveryKey(context, request.saved_key(), &fs));
  ASSIGN_OR_RETURN(const std::string key, OpenRecoveryKey(context, fs));
  const bool confirms = !request.saved_key().empty();
  if (confirms && net::TokenHash(request.saved_key()) != net::TokenHash(key))
    return {
        Code::kAccessDenied,
        fmt::format(
            "this is not the current recovery key of '{0}'; get that with 'curvefs fs recovery-key show {0}'",
            request.fs_name())};
  if (confirms) fs.mutable_recovery_key()->set_confirmed(true);
  if (replaces || confirms) txn.Put(std::move(fs));
  response->set_key(key);
  return {};
}

void FillRecoveryKey(StateTxn& txn, OpContext& context, proto::MountFsResponse* response) {
  if (response->read_only() || response->confined() || response->has_squash()) return;
  proto::UpdateRecoveryKeyRequest request;
  request.set_fs_name(response->fs().fs_name());
  proto::UpdateRecoveryKeyResponse current;
  // A mount works without the key, and refuses to create a backup that needs it.
  if (UpdateRecoveryKey(txn, context, request, &current).ok()) response->set_recovery_key(current.key());
}

}  // namespace curvefs::mds
