// Operations on file systems and their mounts, and the allocation of object ids.
#include <algorithm>
#include <utility>
#include <vector>

#include "common/base/layout.h"
#include "common/base/limits.h"
#include "common/base/uuid.h"
#include "common/base/wording.h"
#include "meta/proto/client_id.h"
#include "meta/proto/shared_numbers.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMaxMountsPerSubtreeToken = 1'000;

Status CheckTrash(uint64_t seconds) {
  if (seconds <= kMaxTrashSeconds) return {};
  return {Code::kInvalid, "the trash retention must be at most 3650 days"};
}

// Copies a file system's record for a reply. Adds its mounts and write-back caches, and removes its secrets.
void Fill(const State& state, const proto::FsInfo& fs, proto::FsInfo* out) {
  *out = WithFamilySettings(state, fs);
  if (out->has_fork()) {
    out->mutable_fork()->clear_private_info();
    out->clear_recovery_key();
  }
  if (out->has_codes()) out->mutable_codes()->clear_wrapped_key();
  if (out->has_volume()) out->mutable_volume()->clear_password();
  if (out->has_s3_keys()) out->mutable_s3_keys()->clear_sealed();
  if (out->has_s3_read_keys()) out->mutable_s3_read_keys()->clear_sealed();
  if (out->has_s3_maintenance_keys()) out->mutable_s3_maintenance_keys()->clear_sealed();
  if (out->replica().has_keys()) out->mutable_replica()->mutable_keys()->clear_sealed();
  if (out->has_recovery_key()) out->mutable_recovery_key()->clear_secret();
  state.ForEach<proto::Mountpoint>(MountPrefix(fs.fs_id()),
                                   [&](const auto& mount) { *out->add_mountpoints() = mount; });
  // A fork may have inherited files whose data is still in the cache of an ancestor's mount.
  for (const proto::FsInfo* owner : LineageOf(state, fs)) {
    state.ForEach<proto::WritebackCacheInfo>(CacheKey(owner->fs_id(), ""), [&](const auto& cache) {
      proto::WritebackCacheInfo* shown = out->add_writeback_cache();
      *shown = cache;
      shown->set_of_subtree(!cache.subdir().empty());
      shown->clear_subdir();
    });
  }
  out->set_mount_num(static_cast<uint32_t>(out->mountpoints_size()));
}

Status CheckCodecs(const proto::ObjectCodes& codes) {
  if (codes.compression().size() + codes.encrypted_with().size() + codes.wrapped_key().size() > kMaxText)
    return {Code::kInvalid, "the compression and encryption settings exceed 4096 bytes"};
  if (codes.encrypted_with().empty() != codes.wrapped_key().empty())
    return {Code::kInvalid, "encryption needs both a wrapped key and the kind of secret that unwraps it"};
  return {};
}

Status CheckVolumeSize(uint64_t bytes) {
  if (bytes >= kMinVolumeBytes && bytes <= kMaxVolumeBytes) return {};
  return {Code::kInvalid, fmt::format("a volume must have 64 MiB to 1 PiB, not {} bytes", bytes)};
}

Status GrowVolume(uint64_t bytes, proto::FsInfo* fs) {
  if (!fs->has_volume())
    return {Code::kInvalid, "'" + fs->fs_name() + "' does not store its data on a volume"};
  RETURN_IF_ERROR(CheckVolumeSize(bytes));
  if (bytes < fs->volume().volume_size()) {
    return {Code::kInvalid, fmt::format("the volume of '{}' has {} bytes and cannot shrink to {}",
                                        fs->fs_name(), fs->volume().volume_size(), bytes)};
  }
  fs->mutable_volume()->set_volume_size(bytes);
  return {};
}

// Checks the syntax of the data store's location.
Status CheckStoreLocation(const proto::CreateFsRequest& request) {
  if (request.directory().size() + request.s3().ByteSizeLong() + request.volume().ByteSizeLong() +
          request.uuid().size() >
      kMaxText)
    return {Code::kInvalid, "the location of the data store exceeds 4096 bytes"};
  if (request.storage_case() == proto::CreateFsRequest::kDirectory && !request.directory().starts_with('/'))
    return {Code::kInvalid, "the data directory '" + request.directory() + "' must be an absolute path"};
  if (request.has_s3() && request.s3().bucket().empty())
    return {Code::kInvalid, "the S3 data store needs a bucket name"};
  if (!request.has_volume()) return {};
  const proto::Volume& volume = request.volume();
  if (volume.volume_name().empty()) return {Code::kInvalid, "the volume needs a name"};
  if (volume.block_size() != 0 && volume.block_size() != kVolumeBlockBytes)
    return {Code::kInvalid, "the block size of a volume must be 4096"};
  return volume.volume_size() == 0 ? Status() : CheckVolumeSize(volume.volume_size());
}

// The client has verified that the new endpoint serves the data; the MDS never contacts a store.
Status ChangeS3Endpoint(const proto::S3Info& s3, proto::FsInfo* fs) {
  if (!fs->has_s3() || s3.bucket() != fs->s3().bucket() || s3.prefix() != fs->s3().prefix()) {
    return {Code::kInvalid, "the bucket and prefix of '" + fs->fs_name() +
                                "' cannot change; create a new file system and copy the files"};
  }
  if (s3.endpoint().empty() || s3.ByteSizeLong() > kMaxText)
    return {Code::kInvalid,
            "the S3 endpoint must not be empty, and the S3 settings are limited to 4096 bytes"};
  *fs->mutable_s3() = s3;
  return {};
}

// Removes an incomplete file system. None of its partitions has been created, so no tombstones are needed.
void RemoveIncomplete(StateTxn& txn, const proto::FsInfo fs) {
  std::vector<proto::Partition> partitions;
  txn.state().ForEach<proto::Partition>(PartitionPrefix(fs.fs_id()),
                                        [&](const proto::Partition& p) { partitions.push_back(p); });
  for (const proto::Partition& partition : partitions) {
    txn.Remove(partition);
    if (IsSharedCopyset(txn.state(), partition.copyset_id())) continue;
    proto::Copyset copyset;
    copyset.set_copyset_id(partition.copyset_id());
    txn.Remove(copyset);
  }
  proto::Counter counter;
  counter.set_name(PartitionIds(fs.fs_id()));
  txn.Remove(counter);
  txn.Remove(fs);
}

Status Superseded(const std::string& name) {
  return {Code::kExists, "another 'curvefs fs create' has taken over the creation of '" + name +
                             "'; 'curvefs fs info " + name + "' shows the result"};
}

}  // namespace

void FillForMount(const State& state, const OpContext& context, const proto::FsInfo& fs, proto::FsInfo* out) {
  Fill(state, fs, out);
  FillStatus(context, out);
  if (fs.has_codes()) *out->mutable_codes() = FamilyOf(state, fs).codes();
  if (fs.has_volume()) *out->mutable_volume() = fs.volume();
}

std::string NewUuid(OpContext& context) {
  const uint64_t high = context.random(), low = context.random();
  return UuidFromBits(high, low);
}

Status FsNotFound(uint32_t fs) {
  return {Code::kNotFound, fmt::format("file system {} does not exist", fs)};
}

const proto::FsInfo* FindFs(const State& state, const std::string& name) {
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.fs_name() == name && fs.state() != proto::FS_DELETING) return &fs;
  }
  return nullptr;
}

// Returns the deleted file system with this name whose objects are still being deleted, or null.
static const proto::FsInfo* FindDeletedFsWithData(const State& state, const std::string& name) {
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.fs_name() == name && fs.data_left()) return &fs;
  }
  return nullptr;
}

Result<const proto::FsInfo*> GetFsByName(const State& state, const std::string& name) {
  const proto::FsInfo* fs = FindFs(state, name);
  if (fs == nullptr)
    return Fail(Code::kNotFound, "file system '" + name + "' does not exist; see 'curvefs fs list'");
  return fs;
}

Status CheckComplete(const proto::FsInfo& fs) {
  if (!fs.incomplete()) return {};
  return {Code::kBusy, "the creation of '" + fs.fs_name() +
                           "' has not completed; repeat 'curvefs fs create " + fs.fs_name() +
                           "' with its options, or delete the file system"};
}

Status CheckFsName(const std::string& name) {
  if (name.empty() || name.size() > kMaxFsName)
    return {Code::kInvalid, "a file system name must have 1 to 255 bytes"};
  if (name == "." || name == "..") return {Code::kInvalid, "'" + name + "' is not a valid file system name"};
  for (char c : name) {
    const bool ok = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' ||
                    c == '_' || c == '.';
    if (!ok) return {Code::kInvalid, "a file system name may contain only letters, digits, '-', '_' and '.'"};
  }
  return {};
}

Status CheckFsIsNew(const State& state, const std::string& name, const std::string& uuid) {
  if (FindFs(state, name) != nullptr) return {Code::kExists, "file system '" + name + "' already exists"};
  // Metaservers may still hold the access rules of the deleted file system.
  if (state.ValueOf(FsTombstone(uuid)) != 0)
    return {Code::kExists, "the uuid " + uuid + " belonged to a deleted file system; use a new one"};
  if (FindDeletedFsWithData(state, name) != nullptr)
    return {Code::kExists,
            fmt::format("the data of an earlier file system '{0}' is still being deleted; if the deletion "
                        "was interrupted, resume it with 'curvefs fs delete {0} --yes --data'",
                        name)};
  for (const auto& [key, other] : state.All<proto::FsInfo>()) {
    if (!uuid.empty() && other.uuid() == uuid)
      return {Code::kExists,
              fmt::format("the uuid {} already identifies file system '{}' and its data; omit it to get "
                          "a new one",
                          uuid, other.fs_name())};
  }
  return {};
}

Status CheckDeletable(const State& state, const proto::FsInfo& fs) {
  constexpr size_t kMaxListed = 10;
  if (const size_t mounts = state.Count<proto::Mountpoint>(MountPrefix(fs.fs_id())); mounts > 0)
    return {Code::kBusy, fmt::format("file system '{0}' has {1}; unmount it first ('curvefs fs "
                                     "info {0}' lists the mounts)",
                                     fs.fs_name(), CountOf(mounts, "mount"))};
  std::string names;
  for (size_t listed = 0; const proto::FsInfo* fork : ForksOf(state, fs)) {
    if (++listed <= kMaxListed + 1)
      names += (listed > 1 ? ", " : "") + (listed > kMaxListed ? "..." : fork->fs_name());
  }
  if (names.empty()) return {};
  return {Code::kNotEmpty,
          fmt::format("file system '{}' has forks ({}); delete them first with 'curvefs fork delete'",
                      fs.fs_name(), names)};
}

Status CreateFs(StateTxn& txn, OpContext& context, const proto::CreateFsRequest& request,
                proto::CreateFsResponse* response) {
  RETURN_IF_ERROR(CheckFsName(request.fs_name()));
  if (request.storage_case() == proto::CreateFsRequest::STORAGE_NOT_SET)
    return {Code::kInvalid, "a file system needs a data store; specify one with --data"};
  ASSIGN_OR_RETURN(const Layout layout, Layout::Make(request.block_size(), request.chunk_size()));
  RETURN_IF_ERROR(CheckTrash(request.trash_s()));
  RETURN_IF_ERROR(CheckCodecs(request.codes()));
  RETURN_IF_ERROR(CheckStoreLocation(request));
  if (const proto::FsInfo* fs = FindFs(txn.state(), request.fs_name())) {
    if (request.uuid().empty() || fs->uuid() != request.uuid())
      return {Code::kExists, "file system '" + request.fs_name() + "' already exists"};
    if (request.attempt() == 0 || request.attempt() == fs->creation_attempt()) {
      Fill(txn.state(), *fs, response->mutable_fs());
      return {};
    }
    if (!fs->incomplete()) return Superseded(request.fs_name());
    RemoveIncomplete(txn, *fs);
  }
  RETURN_IF_ERROR(CheckFsIsNew(txn.state(), request.fs_name(), request.uuid()));
  proto::FsInfo fs;
  fs.set_fs_id(static_cast<uint32_t>(txn.NextIds(kFsIds)));
  fs.set_fs_name(request.fs_name());
  fs.set_root_inode_id(kRootInode.value);
  fs.set_root_uid(request.root_uid());
  fs.set_root_gid(request.root_gid());
  fs.set_capacity(request.capacity());
  fs.set_inodes(request.inodes());
  fs.set_block_size(layout.block_size);
  fs.set_chunk_size(layout.chunk_size);
  if (request.has_s3()) *fs.mutable_s3() = request.s3();
  if (request.has_volume()) {
    *fs.mutable_volume() = request.volume();
    fs.mutable_volume()->set_block_size(kVolumeBlockBytes);
  }
  if (request.storage_case() == proto::CreateFsRequest::kDirectory) fs.set_directory(request.directory());
  fs.set_uuid(request.uuid().empty() ? NewUuid(context) : request.uuid());
  fs.set_state(proto::FS_NEW);
  fs.set_require_token(request.require_token() || context.require_tokens);
  fs.set_trash_s(request.trash_s());
  if (request.has_codes()) *fs.mutable_codes() = request.codes();
  if (request.has_origin()) *fs.mutable_origin() = request.origin();
  if (request.has_restoring()) *fs.mutable_restoring() = request.restoring();
  fs.set_incremental_backups(request.incremental_backups());
  fs.set_unclaimed(!request.claims());
  fs.set_creation_attempt(request.attempt());
  fs.set_incomplete(request.attempt() != 0);
  txn.Put(fs);
  // A restored file system brings its own hash seed, but all tenants of a copyset have the same one.
  if (request.partitions() == 1 && !request.has_origin())
    RETURN_IF_ERROR(JoinSharedCopyset(txn, context, fs.fs_id()));
  RETURN_IF_ERROR(EnsurePartitions(txn, context, fs.fs_id(),
                                   request.partitions() != 0 ? request.partitions() : kInitialPartitions));
  Fill(txn.state(), fs, response->mutable_fs());
  return {};
}

Status MarkFsReady(StateTxn& txn, uint32_t id) {
  const proto::FsInfo* fs = txn.state().FindFs(id);
  if (fs == nullptr) return Code::kNotFound;
  if (fs->state() != proto::FS_NEW) return Code::kInvalid;
  txn.Update(fs, [](auto& row) { row.set_state(proto::FS_INITED); });
  return {};
}

Status MarkPartitionsFormatted(StateTxn& txn, uint32_t id, const std::vector<uint32_t>& partitions) {
  for (const uint32_t partition : partitions)
    txn.Update(txn.state().Find<proto::Partition>(PartitionKey(id, partition)),
               [](auto& row) { row.set_formatted(true); });
  size_t missing = 0;
  txn.state().ForEach<proto::Partition>(PartitionPrefix(id),
                                        [&](const auto& p) { missing += !p.formatted(); });
  const proto::FsInfo* fs = txn.state().FindFs(id);
  if (fs == nullptr) return Code::kNotFound;
  return missing == 0 && fs->state() == proto::FS_NEW ? MarkFsReady(txn, id) : Status();
}

Status MountFs(StateTxn& txn, OpContext& context, const proto::MountFsRequest& request,
               proto::MountFsResponse* response) {
  RETURN_IF_ERROR(context.reports);  // the token may have been revoked since the backup
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, GetFsByName(txn.state(), request.fs_name()));
  RETURN_IF_ERROR(CheckComplete(*fs));
  RETURN_IF_ERROR(CheckNotInTransit(*fs));
  // Its `gc` would delete the objects of the forks.
  if ((fs->has_fork() || fs->was_forked()) && !request.knows_forks())
    return {Code::kUnsupportedVersion, "the file system is a fork or has been forked; use a newer curvefs"};
  if (request.host().empty() || request.mount_dir().empty() ||
      request.host().size() + request.mount_dir().size() + request.client_uuid().size() > kMaxText)
    return {Code::kInvalid, "the host name or mount point of the mount is missing or too long"};
  if (!request.client_id().empty() && !proto::IsClientId(request.client_id()))
    return {Code::kInvalid, "a client id must have 12 hexadecimal digits"};
  if (txn.state().Find<proto::EvictedClient>(EvictedClientKey(request.client_id())) != nullptr)
    return {Code::kNotPermitted, proto::kEvictedError};
  if (fs->state() != proto::FS_INITED)
    return {Code::kBusy, "file system '" + request.fs_name() + "' is still being created; try again"};
  ASSIGN_OR_RETURN(const proto::FsToken* token,
                   CheckToken(txn.state(), *fs, request.token(), context.now_s()));
  response->set_read_only(token != nullptr && token->read_only());
  if (token != nullptr) response->set_subdir(token->subdir());
  response->set_serves_cache(token == nullptr || token->serves_cache());
  response->set_confined(token != nullptr && token->confined());
  if (token != nullptr && token->has_squash()) *response->mutable_squash() = token->squash();
  if (fs->has_s3())
    FillS3Keys(context, FamilyOf(txn.state(), *fs),
               response->read_only() || fs->fork().private_info().read_only_keys(), response);
  const uint32_t token_id = token == nullptr ? 0 : token->token_id();
  const proto::Mountpoint* existing = nullptr;
  size_t mounts = 0, own_mounts = 0;
  txn.state().ForEach<proto::Mountpoint>(MountPrefix(fs->fs_id()), [&](const proto::Mountpoint& m) {
    ++mounts;
    // A client can claim any host, path and uuid, so the record of another token is never a conflict.
    if (m.token_id() != token_id) return;
    ++own_mounts;
    if (m.host() != request.host() || m.mount_dir() != request.mount_dir()) return;
    // Containers may share a host name and a path, and a restarted container finds its old session here.
    const bool coexists = request.mount_point_verified() && !request.client_uuid().empty() &&
                          !m.client_uuid().empty() && m.client_uuid() != request.client_uuid();
    if (!coexists && (existing == nullptr || m.client_uuid() == request.client_uuid())) existing = &m;
  });
  response->set_session_time_ms(context.session_time_ms);
  if (existing != nullptr) {
    if (existing->client_uuid().empty() || existing->client_uuid() != request.client_uuid()) {
      return {Code::kExists,
              fmt::format("file system '{}' is already mounted at {}:{}; if that mount has died, {}",
                          request.fs_name(), request.host(), request.mount_dir(),
                          existing->client_uuid().empty() ? "remove its record with UmountFs"
                                                          : "wait for its session to expire")};
    }
    response->set_session_id(existing->session_id());
    FillForMount(txn.state(), context, *fs, response->mutable_fs());
    FillRecoveryKey(txn, context, response);
    return {};
  }
  if (mounts >= kMaxSessions)  // Each mount needs a session on the copysets.
    return {
        Code::kNoSpace,
        fmt::format("file system '{0}' has reached the limit of {1} mounts; 'curvefs fs info {0}' lists them",
                    request.fs_name(), mounts)};
  if (token != nullptr && !token->subdir().empty() && own_mounts >= kMaxMountsPerSubtreeToken)
    return {Code::kNoSpace,
            fmt::format("token {} of file system '{}' has reached the limit of {} mounts; use another token",
                        token_id, request.fs_name(), own_mounts)};
  proto::Mountpoint mount;
  mount.set_fs_id(fs->fs_id());
  mount.set_session_id(txn.NextIds(kSessionIds));
  mount.set_host(request.host());
  mount.set_mount_dir(request.mount_dir());
  mount.set_client_uuid(request.client_uuid());
  mount.set_token_id(token_id);
  mount.set_client_id(request.client_id());
  RETURN_IF_ERROR(CheckRate(context, mount, 1, mount.ByteSizeLong()));
  response->set_session_id(mount.session_id());
  txn.Put(std::move(mount));
  FillForMount(txn.state(), context, *fs, response->mutable_fs());
  FillRecoveryKey(txn, context, response);
  return {};
}

Status UmountFs(StateTxn& txn, OpContext& context, const proto::UmountFsRequest& request) {
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, GetFsByName(txn.state(), request.fs_name()));
  const bool by_place = !request.host().empty() && !request.mount_dir().empty();
  const bool by_client = !request.client_uuid().empty();
  if (request.session_id() == 0 && !by_client && !by_place)
    return {Code::kInvalid,
            "identify the mount by its session id, its client uuid, or its host and mount point"};
  const proto::Mountpoint* mount = nullptr;
  txn.state().ForEach<proto::Mountpoint>(MountPrefix(fs->fs_id()), [&](const proto::Mountpoint& m) {
    const bool matches = request.session_id() != 0 ? m.session_id() == request.session_id()
                         : by_client ? m.client_uuid() == request.client_uuid()
                                     : m.host() == request.host() && m.mount_dir() == request.mount_dir();
    if (matches) mount = &m;
  });
  if (mount == nullptr) return {Code::kNotFound, "the mount does not exist, or its session has ended"};
  const bool known = request.session_id() != 0 || by_client || mount->client_uuid().empty();
  if (!known || (by_client && mount->client_uuid() != request.client_uuid()) ||
      (by_place && (mount->host() != request.host() || mount->mount_dir() != request.mount_dir())))
    return {Code::kNotPermitted,
            fmt::format("the mount at {}:{} belongs to another client; if that client has died, wait "
                        "for its session to expire",
                        mount->host(), mount->mount_dir())};
  RETURN_IF_ERROR(CheckMountToken(txn.state(), *fs, *mount, request.token(), context.now_s()));
  return EndMount(txn, fs->fs_id(), mount->session_id());
}

Status EndMount(StateTxn& txn, uint32_t fs, uint64_t session, int64_t lost_s) {
  const proto::Mountpoint* found = txn.state().Find<proto::Mountpoint>(MountKey(fs, session));
  if (found == nullptr) return {Code::kNotFound, "the mount does not exist, or its session has ended"};
  txn.Remove(*found);
  if (lost_s != 0)
    txn.Update(txn.state().FindFs(fs), [&](proto::FsInfo& row) { row.set_mount_lost_s(lost_s); });
  return {};
}

Status GetFsInfo(const State& state, const proto::GetFsInfoRequest& request,
                 proto::GetFsInfoResponse* response) {
  const proto::FsInfo* fs =
      request.fs_id() != 0 ? state.FindFs(request.fs_id()) : FindFs(state, request.fs_name());
  if (fs == nullptr || (!request.fs_name().empty() && fs->fs_name() != request.fs_name())) {
    if (request.fs_id() != 0) return FsNotFound(request.fs_id());
    return {Code::kNotFound, "file system '" + request.fs_name() + "' does not exist; see 'curvefs fs list'"};
  }
  Fill(state, *fs, response->mutable_fs());
  return {};
}

Status ListFsInfo(const State& state, proto::ListFsInfoResponse* response) {
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) Fill(state, fs, response->add_fs());
  return {};
}

Status UpdateFsInfo(StateTxn& txn, const proto::UpdateFsInfoRequest& request,
                    proto::UpdateFsInfoResponse* response) {
  ASSIGN_OR_RETURN(const proto::FsInfo* found, GetFsByName(txn.state(), request.fs_name()));
  proto::FsInfo fs = *found;
  if (request.has_capacity()) fs.set_capacity(request.capacity());
  if (request.has_inodes()) fs.set_inodes(request.inodes());
  if (request.has_trash_s()) {
    RETURN_IF_ERROR(CheckTrash(request.trash_s()));
    fs.set_trash_s(request.trash_s());
  }
  for (const std::string& id : request.lost_cache()) {
    if (!DropWritebackCache(txn, fs.fs_id(), id))
      return {
          Code::kNotFound,
          fmt::format("file system '{0}' has no pending uploads in cache '{1}'; see 'curvefs fs info {0}'",
                      request.fs_name(), id)};
  }
  if (request.has_s3() || request.has_codes()) RETURN_IF_ERROR(CheckNotFork(txn.state(), fs, "data store"));
  if (request.has_s3()) RETURN_IF_ERROR(ChangeS3Endpoint(request.s3(), &fs));
  if (request.volume_size() != 0) RETURN_IF_ERROR(GrowVolume(request.volume_size(), &fs));
  if (request.has_codes() && request.codes().wrapped_key() != fs.codes().wrapped_key()) {
    if (fs.codes().wrapped_key().empty() || request.codes().wrapped_key().empty() ||
        request.codes().compression() != fs.codes().compression())
      return {Code::kInvalid, "only the secret of an encrypted file system can be replaced"};
    if (request.codes().key_version() != fs.codes().key_version() + 1)
      return {Code::kStale, "another command has just replaced the secret"};
    *fs.mutable_codes() = request.codes();
  }
  if (request.claimed()) fs.set_unclaimed(false);
  if (request.incremental_backups()) fs.set_incremental_backups(true);
  if (request.has_restoring() && fs.has_restoring()) *fs.mutable_restoring() = request.restoring();
  if (fs.restoring().backup_id() == 0) fs.clear_restoring();
  if (request.completed_attempt() != 0) {
    if (request.completed_attempt() != fs.creation_attempt()) return Superseded(request.fs_name());
    fs.set_incomplete(false);
  }
  if (request.creation_finished() && !fs.incomplete()) fs.clear_creation_attempt();
  Fill(txn.state(), fs, response->mutable_fs());
  if (fs.has_codes()) *response->mutable_fs()->mutable_codes() = FamilyOf(txn.state(), fs).codes();
  txn.Put(std::move(fs));
  return {};
}

Status DeleteFsInfo(StateTxn& txn, const proto::DeleteFsInfoRequest& request) {
  const proto::FsInfo* found = FindDeletedFsWithData(txn.state(), request.fs_name());
  if (found == nullptr) {
    ASSIGN_OR_RETURN(found, GetFsByName(txn.state(), request.fs_name()));
  }
  if ((!request.uuid().empty() && found->uuid() != request.uuid()) ||
      (request.attempt() != 0 && found->creation_attempt() != request.attempt()))
    return {Code::kNotFound,
            "file system '" + request.fs_name() + "' has been replaced by another one with the same name"};
  if (found->has_fork())
    return {Code::kInvalid,
            fmt::format("'{0}' is a fork; delete it with 'curvefs fork delete {0}'", found->fs_name())};
  RETURN_IF_ERROR(CheckDeletable(txn.state(), *found));
  proto::FsInfo fs = *found;
  fs.set_state(proto::FS_DELETING);
  fs.set_data_left(request.data_left());
  fs.set_store_generation(std::max(fs.store_generation(), request.store_generation()));
  if (request.objects_deleted()) fs.set_objects_deleted(true);
  txn.Put(std::move(fs));
  return {};
}

Status CheckRate(OpContext& context, const proto::Mountpoint& mount, size_t rows, size_t bytes) {
  if (rows == 0) return {};
  constexpr int64_t kPerSecond = 1 << 20, kBurst = 16 << 20, kRowOverheadBytes = 256;
  OpContext::Written& written = context.written[{mount.fs_id(), mount.token_id()}];
  const int64_t now = context.now_s(), passed = std::max<int64_t>(now - std::exchange(written.at_s, now), 0);
  written.bytes = std::max<int64_t>(written.bytes - passed * kPerSecond, 0);
  if (written.bytes > kBurst)
    return {Code::kUnavailable, "mounts of this file system are updating the MDS too often; try again"};
  written.bytes += static_cast<int64_t>(bytes) + static_cast<int64_t>(rows) * kRowOverheadBytes;
  return {};
}

Status AllocateS3Chunk(StateTxn& txn, OpContext& context, const proto::AllocateS3ChunkRequest& request,
                       proto::AllocateS3ChunkResponse* response) {
  const uint32_t count = request.count();
  if (count == 0 || count > kMaxObjectIdsPerRequest)
    return {Code::kInvalid, "a request must allocate 1 to 65536 object ids"};
  RETURN_IF_ERROR(
      context.reports);  // Checked here because a rollback does not restore context.next_object_id.
  const auto* fs = txn.state().FindFs(request.fs_id());
  if (fs == nullptr) return FsNotFound(request.fs_id());
  if (fs->has_fork()) return {Code::kNotSupported, "a fork gets its object ids from AllocateObjectIds"};
  ASSIGN_OR_RETURN(const proto::FsToken* token,
                   CheckToken(txn.state(), *fs, request.token(), context.now_s()));
  if (token != nullptr && token->read_only())
    return {Code::kNotPermitted, "cannot allocate object ids with a read-only token; use a read-write token"};
  const uint64_t ours_end = txn.state().ValueOf(kObjectIds);  // The last reserved id.
  if (context.next_object_id == 0)
    context.next_object_id = ours_end + 1;  // Lower ids belong to earlier leaders.
  if (context.next_object_id + count - 1 > ours_end)
    txn.NextIds(kObjectIds, std::max<uint64_t>(context.object_id_batch, count));
  response->set_first_chunk_id(proto::kFirstMdsObjectId + context.next_object_id);
  response->set_count(count);
  context.next_object_id += count;
  return {};
}

}  // namespace curvefs::mds
