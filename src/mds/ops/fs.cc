// File systems, their mounts, and the ids of chunks.
#include <algorithm>
#include <utility>
#include <vector>

#include "base/layout.h"
#include "base/limits.h"
#include "mds/ops/operations.h"
#include "proto/shared_numbers.h"

namespace curvefs::mds {
namespace {

Status CheckName(const std::string& name) {
  if (name.empty() || name.size() > kMaxFsName)
    return {Code::kInvalid, "the name of a file system has 1 to 255 bytes"};
  if (name == "." || name == "..") return {Code::kInvalid, "'" + name + "' is no name for a file system"};
  for (char c : name) {
    const bool ok = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' ||
                    c == '_' || c == '.';
    if (!ok) return {Code::kInvalid, "the name of a file system is of letters, digits, '-', '_' and '.'"};
  }
  return {};
}

Status CheckTrash(uint64_t seconds) {
  if (seconds <= kMaxTrashSeconds) return {};
  return {Code::kInvalid, "deleted names are kept for 3650 days at most"};
}

// With what answers show besides the record, and without what only a mount needs.
void Fill(const State& state, const proto::FsInfo& fs, proto::FsInfo* out) {
  *out = fs;
  if (out->has_codes()) out->mutable_codes()->clear_wrapped_key();
  if (out->has_s3_keys()) out->mutable_s3_keys()->clear_sealed();
  if (out->has_s3_read_keys()) out->mutable_s3_read_keys()->clear_sealed();
  state.ForEach<proto::Mountpoint>(MountPrefix(fs.fs_id()),
                                   [&](const auto& mount) { *out->add_mountpoints() = mount; });
  state.ForEach<proto::WritebackCacheInfo>(CacheKey(fs.fs_id(), ""), [&](const auto& cache) {
    proto::WritebackCacheInfo* shown = out->add_waiting_cache();
    *shown = cache;
    shown->clear_subdir();
  });
  out->set_mount_num(static_cast<uint32_t>(out->mountpoints_size()));
}

Status CheckCodes(const proto::ObjectCodes& codes) {
  if (codes.compression().size() + codes.encrypted_with().size() + codes.wrapped_key().size() > kMaxText)
    return {Code::kInvalid, "the codes of the objects are longer than any that there are"};
  if (codes.encrypted_with().empty() != codes.wrapped_key().empty())
    return {Code::kInvalid, "an encrypted file system has a wrapped key, and what opens it"};
  return {};
}

// Whether it can be anybody's place for data.
Status CheckPlace(const proto::CreateFsRequest& request) {
  if (request.directory().size() + request.s3().ByteSizeLong() + request.uuid().size() > kMaxText)
    return {Code::kInvalid, "where its data lie is said in 4096 bytes at most"};
  if (request.storage_case() == proto::CreateFsRequest::kDirectory && !request.directory().starts_with('/'))
    return {Code::kInvalid, "the directory for its data, '" + request.directory() + "', is no absolute path"};
  if (request.has_s3() && request.s3().bucket().empty()) return {Code::kInvalid, "data in S3 need a bucket"};
  return {};
}

// The client has verified that the data are there; the MDS never contacts a store.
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

// What a mount is told.
void FillForMount(const State& state, const proto::FsInfo& fs, proto::FsInfo* out) {
  Fill(state, fs, out);
  if (fs.has_codes()) *out->mutable_codes() = fs.codes();
}

// Removes an incomplete file system. None of its copysets has been created, so no tombstones are needed.
void RemoveIncomplete(StateTxn& draft, const proto::FsInfo fs) {
  std::vector<proto::Partition> partitions;
  draft.state().ForEach<proto::Partition>(PartitionPrefix(fs.fs_id()),
                                          [&](const proto::Partition& p) { partitions.push_back(p); });
  for (const proto::Partition& partition : partitions) {
    draft.Remove(partition);
    proto::Copyset copyset;
    copyset.set_copyset_id(partition.copyset_id());
    draft.Remove(copyset);
  }
  proto::Counter counter;
  counter.set_name(PartitionIds(fs.fs_id()));
  draft.Remove(counter);
  draft.Remove(fs);
}

Status Superseded(const std::string& name) {
  return {Code::kExists, "another 'curvefs fs create' has taken over the creation of '" + name +
                             "'; 'curvefs fs info " + name + "' shows the result"};
}

}  // namespace

std::string NewUuid(OpContext& v) {
  char text[37];
  const uint64_t a = v.random(), b = v.random();
  // Version 4, variant 1 (RFC 4122).
  std::snprintf(text, sizeof text, "%08x-%04x-4%03x-%04x-%012llx", static_cast<uint32_t>(a >> 32),
                static_cast<uint32_t>(a >> 16 & 0xffff), static_cast<uint32_t>(a & 0xfff),
                static_cast<uint32_t>(0x8000 | (b >> 48 & 0x3fff)),
                static_cast<unsigned long long>(b & 0xffffffffffff));
  return text;
}

const proto::FsInfo* FindFs(const State& state, const std::string& name) {
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.fs_name() == name && fs.state() != proto::FS_DELETING) return &fs;
  }
  return nullptr;
}

// One that is deleted, but for its objects.
static const proto::FsInfo* WithDataLeft(const State& state, const std::string& name) {
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.fs_name() == name && fs.data_left()) return &fs;
  }
  return nullptr;
}

Result<const proto::FsInfo*> Named(const State& state, const std::string& name) {
  const proto::FsInfo* fs = FindFs(state, name);
  if (fs == nullptr) return Fail(Code::kNotFound, "there is no file system '" + name + "'");
  return fs;
}

Status CheckComplete(const proto::FsInfo& fs) {
  if (!fs.incomplete()) return {};
  return {Code::kBusy, "the creation of '" + fs.fs_name() +
                           "' has not completed; repeat 'curvefs fs create " + fs.fs_name() +
                           "' with its options, or delete the file system"};
}

Status CreateFs(StateTxn& draft, OpContext& v, const proto::CreateFsRequest& request,
                proto::CreateFsResponse* response) {
  RETURN_IF_ERROR(CheckName(request.fs_name()));
  if (request.storage_case() == proto::CreateFsRequest::STORAGE_NOT_SET)
    return {Code::kInvalid, "where its data lie must be said: in S3, in a directory, or on a volume"};
  if (request.has_volume())
    return {Code::kNotSupported, "volumes are not served yet; S3 and directories are"};
  ASSIGN_OR_RETURN(const Layout layout, Layout::Make(request.block_size(), request.chunk_size()));
  RETURN_IF_ERROR(CheckTrash(request.trash_s()));
  RETURN_IF_ERROR(CheckCodes(request.codes()));
  RETURN_IF_ERROR(CheckPlace(request));
  if (const proto::FsInfo* fs = FindFs(draft.state(), request.fs_name())) {
    if (request.uuid().empty() || fs->uuid() != request.uuid())
      return {Code::kExists, "there is a file system '" + request.fs_name() + "'"};
    if (request.attempt() == 0 || request.attempt() == fs->creation_attempt()) {
      Fill(draft.state(), *fs, response->mutable_fs());
      return {};
    }
    if (!fs->incomplete()) return Superseded(request.fs_name());
    RemoveIncomplete(draft, *fs);
  }
  // Metaservers may still hold the access rules of the deleted file system.
  if (draft.state().Find<proto::Counter>(CounterKey(GoneFs(request.uuid()))) != nullptr)
    return {Code::kExists,
            "the uuid " + request.uuid() + " belonged to a deleted file system; use a new one"};
  if (WithDataLeft(draft.state(), request.fs_name()) != nullptr)
    return {Code::kExists, "the data of a file system '" + request.fs_name() +
                               "' are being deleted; if that was interrupted, 'curvefs fs delete " +
                               request.fs_name() + " --yes --data' goes on"};
  for (const auto& [key, other] : draft.state().All<proto::FsInfo>()) {
    if (!request.uuid().empty() && other.uuid() == request.uuid())
      return {Code::kExists, "the uuid " + request.uuid() + " is that of '" + other.fs_name() +
                                 "': whose data are whose is told by it; leave it out, and get a new one"};
  }
  proto::FsInfo fs;
  fs.set_fs_id(static_cast<uint32_t>(draft.NextIds(kFsIds)));
  fs.set_fs_name(request.fs_name());
  fs.set_root_inode_id(kRootInode.value);
  fs.set_capacity(request.capacity());
  fs.set_inodes(request.inodes());
  fs.set_block_size(layout.block_size);
  fs.set_chunk_size(layout.chunk_size);
  if (request.has_s3()) *fs.mutable_s3() = request.s3();
  if (request.storage_case() == proto::CreateFsRequest::kDirectory) fs.set_directory(request.directory());
  fs.set_uuid(request.uuid().empty() ? NewUuid(v) : request.uuid());
  fs.set_state(proto::FS_NEW);
  fs.set_require_token(request.require_token());
  fs.set_trash_s(request.trash_s());
  if (request.has_codes()) *fs.mutable_codes() = request.codes();
  fs.set_unclaimed(!request.claims());
  fs.set_creation_attempt(request.attempt());
  fs.set_incomplete(request.attempt() != 0);
  draft.Put(fs);
  RETURN_IF_ERROR(EnsurePartitions(draft, v, fs.fs_id(),
                                   request.partitions() != 0 ? request.partitions() : kFirstPartitions,
                                   [](const proto::Partition&) {}));
  Fill(draft.state(), fs, response->mutable_fs());
  return {};
}

Status FsIsReady(StateTxn& draft, uint32_t id) {
  const proto::FsInfo* fs = draft.state().Find<proto::FsInfo>(FsKey(id));
  if (fs == nullptr) return Code::kNotFound;
  if (fs->state() != proto::FS_NEW) return Code::kInvalid;
  proto::FsInfo ready = *fs;
  ready.set_state(proto::FS_INITED);
  draft.Put(std::move(ready));
  return {};
}

Status PartitionsAreKnown(StateTxn& draft, uint32_t id, const std::vector<uint32_t>& partitions) {
  std::vector<proto::Partition> known;
  size_t missing = 0;
  draft.state().ForEach<proto::Partition>(PartitionPrefix(id), [&](const proto::Partition& partition) {
    if (partition.formatted()) return;
    if (std::ranges::find(partitions, partition.partition_id()) == partitions.end()) {
      ++missing;
      return;
    }
    known.push_back(partition);
    known.back().set_formatted(true);
  });
  for (proto::Partition& partition : known) draft.Put(std::move(partition));
  const proto::FsInfo* fs = draft.state().Find<proto::FsInfo>(FsKey(id));
  if (fs == nullptr) return Code::kNotFound;
  return missing == 0 && fs->state() == proto::FS_NEW ? FsIsReady(draft, id) : Status();
}

Status MountFs(StateTxn& draft, OpContext& v, const proto::MountFsRequest& request,
               proto::MountFsResponse* response) {
  RETURN_IF_ERROR(v.reports);  // the token may have been revoked since the backup
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, Named(draft.state(), request.fs_name()));
  RETURN_IF_ERROR(CheckComplete(*fs));
  if (request.host().empty() || request.mount_dir().empty() ||
      request.host().size() + request.mount_dir().size() + request.client_uuid().size() > kMaxText)
    return {Code::kInvalid, "a mount has a host and a directory"};
  if (fs->state() != proto::FS_INITED)
    return {Code::kBusy, "the file system '" + request.fs_name() + "' is still being made; try again"};
  ASSIGN_OR_RETURN(const proto::FsToken* token, CheckToken(draft.state(), *fs, request.token(), v.now_s()));
  if (fs->has_codes() && request.data_level() < kKnowsCodes)
    return {Code::kNotSupported, "the objects of '" + request.fs_name() +
                                     "' are compressed or encrypted, which this client is too old to know; "
                                     "mount it with a newer curvefs"};
  if (request.data_level() < kKnowsWaitingCaches && CountWaitingCaches(draft.state(), *fs) > 0)
    return {Code::kNotSupported,
            "objects of '" + request.fs_name() +
                "' wait for their upload on cache disks, which this client is too old to "
                "know; mount it with a newer curvefs"};
  response->set_read_only(token != nullptr && token->read_only());
  if (token != nullptr) response->set_subdir(token->subdir());
  response->set_confined(token != nullptr && token->confined());
  if (fs->has_s3()) HandOutS3Keys(v, *fs, response);
  const uint32_t token_id = token == nullptr ? 0 : token->token_id();
  const proto::Mountpoint* there = nullptr;
  size_t mounts = 0;
  draft.state().ForEach<proto::Mountpoint>(MountPrefix(fs->fs_id()), [&](const proto::Mountpoint& m) {
    ++mounts;
    if (m.host() != request.host() || m.mount_dir() != request.mount_dir()) return;
    // Containers may share a host name and a path, and a restarted container finds its old session here.
    const bool coexists = request.mount_point_verified() && !request.client_uuid().empty() &&
                          !m.client_uuid().empty() && m.client_uuid() != request.client_uuid();
    if (!coexists && (there == nullptr || m.client_uuid() == request.client_uuid())) there = &m;
  });
  response->set_session_time_ms(v.session_time_ms);
  if (there != nullptr) {
    if (there->client_uuid().empty() || there->client_uuid() != request.client_uuid()) {
      return {Code::kExists,
              "'" + request.fs_name() + "' is mounted at " + request.host() + ":" + request.mount_dir() +
                  " already; if that one died, its record " +
                  (there->client_uuid().empty() ? "is to be ended by UmountFs" : "goes by itself")};
    }
    response->set_session_id(there->session_id());
    FillForMount(draft.state(), *fs, response->mutable_fs());
    return {};
  }
  if (mounts >= kMaxSessions)  // no copyset would take more
    return {Code::kNoSpace, "'" + request.fs_name() + "' is mounted " + std::to_string(mounts) +
                                " times, and can be no more; 'curvefs fs info' says where"};
  proto::Mountpoint mount;
  mount.set_fs_id(fs->fs_id());
  mount.set_session_id(draft.NextIds(kSessionIds));
  mount.set_host(request.host());
  mount.set_mount_dir(request.mount_dir());
  mount.set_client_uuid(request.client_uuid());
  mount.set_token_id(token_id);
  mount.set_data_level(request.data_level());
  RETURN_IF_ERROR(CheckRate(v, mount, 1, mount.ByteSizeLong()));
  response->set_session_id(mount.session_id());
  draft.Put(std::move(mount));
  FillForMount(draft.state(), *fs, response->mutable_fs());
  return {};
}

Status UmountFs(StateTxn& draft, OpContext& v, const proto::UmountFsRequest& request) {
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, Named(draft.state(), request.fs_name()));
  const bool by_place = !request.host().empty() && !request.mount_dir().empty();
  const bool by_client = !request.client_uuid().empty();
  if (request.session_id() == 0 && !by_client && !by_place)
    return {Code::kInvalid, "which mount is to end: its session, its client, or its host and directory?"};
  const proto::Mountpoint* mount = nullptr;
  draft.state().ForEach<proto::Mountpoint>(MountPrefix(fs->fs_id()), [&](const proto::Mountpoint& m) {
    const bool is_it = request.session_id() != 0 ? m.session_id() == request.session_id()
                       : by_client               ? m.client_uuid() == request.client_uuid()
                                   : m.host() == request.host() && m.mount_dir() == request.mount_dir();
    if (is_it) mount = &m;
  });
  if (mount == nullptr) return {Code::kNotFound, "there is no such mount, or no more"};
  const bool known = request.session_id() != 0 || by_client || mount->client_uuid().empty();
  if (!known || (by_client && mount->client_uuid() != request.client_uuid()) ||
      (by_place && (mount->host() != request.host() || mount->mount_dir() != request.mount_dir())))
    return {Code::kNotPermitted, "the mount at " + mount->host() + ":" + mount->mount_dir() +
                                     " is another client's; it ends by itself if that one has died"};
  RETURN_IF_ERROR(CheckMountToken(draft.state(), *fs, *mount, request.token(), v.now_s()));
  return EndMount(draft, fs->fs_id(), mount->session_id());
}

Status EndMount(StateTxn& draft, uint32_t fs, uint64_t session) {
  const proto::Mountpoint* found = draft.state().Find<proto::Mountpoint>(MountKey(fs, session));
  if (found == nullptr) return {Code::kNotFound, "there is no such mount, or no more"};
  const proto::Mountpoint mount = *found;
  draft.Remove(mount);
  return {};
}

Status GetFsInfo(const State& state, const proto::GetFsInfoRequest& request,
                 proto::GetFsInfoResponse* response) {
  const proto::FsInfo* fs = request.fs_id() != 0 ? state.Find<proto::FsInfo>(FsKey(request.fs_id()))
                                                 : FindFs(state, request.fs_name());
  if (fs == nullptr || (!request.fs_name().empty() && fs->fs_name() != request.fs_name()))
    return {Code::kNotFound, "there is no such file system"};
  Fill(state, *fs, response->mutable_fs());
  return {};
}

Status ListFsInfo(const State& state, proto::ListFsInfoResponse* response) {
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) Fill(state, fs, response->add_fs());
  return {};
}

Status UpdateFsInfo(StateTxn& draft, const proto::UpdateFsInfoRequest& request,
                    proto::UpdateFsInfoResponse* response) {
  ASSIGN_OR_RETURN(const proto::FsInfo* found, Named(draft.state(), request.fs_name()));
  proto::FsInfo fs = *found;
  if (request.has_capacity()) fs.set_capacity(request.capacity());
  if (request.has_inodes()) fs.set_inodes(request.inodes());
  if (request.has_trash_s()) {
    RETURN_IF_ERROR(CheckTrash(request.trash_s()));
    fs.set_trash_s(request.trash_s());
  }
  for (const std::string& id : request.lost_cache()) {
    if (FindWaitingCache(draft.state(), fs, id) == nullptr)
      return {Code::kNotFound, "nothing of '" + request.fs_name() + "' waits in a cache '" + id + "'"};
    DropWaitingCache(draft, &fs, id);
  }
  if (request.has_s3()) RETURN_IF_ERROR(ChangeS3Endpoint(request.s3(), &fs));
  if (request.claimed()) fs.set_unclaimed(false);
  if (request.completed_attempt() != 0) {
    if (request.completed_attempt() != fs.creation_attempt()) return Superseded(request.fs_name());
    fs.set_incomplete(false);
  }
  if (request.creation_finished() && !fs.incomplete()) fs.clear_creation_attempt();
  Fill(draft.state(), fs, response->mutable_fs());
  draft.Put(std::move(fs));
  return {};
}

Status DeleteFsInfo(StateTxn& draft, const proto::DeleteFsInfoRequest& request) {
  const proto::FsInfo* found = WithDataLeft(draft.state(), request.fs_name());
  if (found == nullptr) {
    ASSIGN_OR_RETURN(found, Named(draft.state(), request.fs_name()));
  }
  if ((!request.uuid().empty() && found->uuid() != request.uuid()) ||
      (request.attempt() != 0 && found->creation_attempt() != request.attempt()))
    return {Code::kNotFound, "the file system of that name is another one"};
  size_t mounts = 0;
  draft.state().ForEach<proto::Mountpoint>(MountPrefix(found->fs_id()), [&](const auto&) { ++mounts; });
  if (mounts > 0)
    return {Code::kBusy, "'" + request.fs_name() + "' is mounted " + std::to_string(mounts) + " times"};
  proto::FsInfo fs = *found;
  fs.set_state(proto::FS_DELETING);
  fs.set_data_left(request.data_left());
  fs.set_store_generation(std::max(fs.store_generation(), request.store_generation()));
  if (request.objects_deleted()) fs.set_objects_deleted(true);
  draft.Put(std::move(fs));
  return {};
}

Status CheckRate(OpContext& v, const proto::Mountpoint& mount, size_t rows, size_t bytes) {
  if (rows == 0) return {};
  constexpr int64_t kPerSecond = 1 << 20, kBurst = 16 << 20, kOfAnyRow = 256;
  OpContext::Written& written = v.written[{mount.fs_id(), mount.token_id()}];
  const int64_t now = v.now_s(), passed = std::max<int64_t>(now - std::exchange(written.at_s, now), 0);
  written.bytes = std::max<int64_t>(written.bytes - passed * kPerSecond, 0);
  if (written.bytes > kBurst)
    return {Code::kUnavailable, "the mounts of this file system change its records too fast; try again"};
  written.bytes += static_cast<int64_t>(bytes) + static_cast<int64_t>(rows) * kOfAnyRow;
  return {};
}

Status AllocateS3Chunk(StateTxn& draft, OpContext& v, const proto::AllocateS3ChunkRequest& request,
                       proto::AllocateS3ChunkResponse* response) {
  const uint32_t count = request.count();
  if (count == 0 || count > kMaxObjectIdsPerRequest)
    return {Code::kInvalid, "1 to 65536 chunk ids are given out at once"};
  RETURN_IF_ERROR(v.reports);  // checked here because a discarded draft does not roll back v.next_chunk
  const auto* fs = draft.state().Find<proto::FsInfo>(FsKey(request.fs_id()));
  if (fs == nullptr) return {Code::kNotFound, "there is no such file system"};
  ASSIGN_OR_RETURN(const proto::FsToken* token, CheckToken(draft.state(), *fs, request.token(), v.now_s()));
  if (token != nullptr && token->read_only())
    return {Code::kNotPermitted, "cannot allocate object ids with a read-only token; use a read-write token"};
  const auto* counter = draft.state().Find<proto::Counter>(CounterKey(kObjectIds));
  const uint64_t ours_end = counter == nullptr ? 0 : counter->value();  // the last one
  if (v.next_chunk == 0) v.next_chunk = ours_end + 1;                   // those before were another's
  if (v.next_chunk + count - 1 > ours_end)
    draft.NextIds(kObjectIds, std::max<uint64_t>(v.chunk_batch, count));
  response->set_first_chunk_id(proto::kFirstChunkOfMds + v.next_chunk);
  response->set_count(count);
  v.next_chunk += count;
  return {};
}

}  // namespace curvefs::mds
