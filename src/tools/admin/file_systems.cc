#include "tools/admin/file_systems.h"

#include <unistd.h>

#include <algorithm>
#include <memory>
#include <random>

#include "client/assembly/cluster_data.h"
#include "client/assembly/cluster_generation.h"
#include "client/assembly/fs_info.h"
#include "client/features/snapshots/forks.h"
#include "client/features/volumes/cluster_space.h"
#include "client/meta/cluster_meta.h"
#include "client/meta/mds/mds_routes.h"
#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/layout.h"
#include "common/base/uuid.h"
#include "common/base/wording.h"
#include "store/codec/data_key.h"

namespace curvefs::admin {
namespace {

constexpr Duration kFsPollInterval = std::chrono::milliseconds(100);
constexpr Duration kSetLimitsDeadline = std::chrono::seconds(3);  // For one attempt at one metaserver.

template <typename Request>
void SetLimits(const FsLimits& limits, Request* request) {
  if (limits.capacity_bytes) request->set_capacity(*limits.capacity_bytes);
  if (limits.inodes) request->set_inodes(*limits.inodes);
  if (limits.trash_seconds) request->set_trash_s(*limits.trash_seconds);
}

Result<proto::FsInfo> SendUpdate(Cluster& cluster, const proto::UpdateFsInfoRequest& request) {
  ASSIGN_OR_RETURN(const auto reply,
                   cluster.mds().Call<proto::UpdateFsInfoResponse>("MdsService/UpdateFsInfo", request));
  return reply.fs();
}

// Waits until the MDS has created the copysets and the root directory.
Result<proto::FsInfo> AwaitFsReady(Cluster& cluster, proto::FsInfo fs) {
  const std::string name = fs.fs_name();
  const SteadyTime deadline = Clock::System().Steady() + cluster.options().timeout;
  while (fs.state() == proto::FS_NEW) {
    if (fs.incomplete()) {
      return Fail(Code::kBusy,
                  fmt::format("the creation of '{0}' has not completed; repeat 'curvefs fs create "
                              "{0}' with its options",
                              name));
    }
    if (Clock::System().Steady() > deadline) {
      return Fail(
          Code::kUnavailable,
          fmt::format("'{}' is recorded, but its copysets do not exist yet because some metaservers are "
                      "unreachable. The MDS creates them when the metaservers are back; see 'curvefs "
                      "status' and the MDS log",
                      name));
    }
    SleepFor(kFsPollInterval);
    ASSIGN_OR_RETURN(fs, fs::FindFs(cluster.mds(), name));
  }
  return fs;
}

// The progress of a deletion. The MDS retains the record until kDone, so that a repeated command resumes.
enum class Deletion {
  kObjectsLeft,
  kMarkerLeft,
  kDone,
  kAbandoned,  // Like kDone, but only if no other command has taken over the creation.
};

Status RecordDeletion(Cluster& cluster, const proto::FsInfo& fs, Deletion step) {
  proto::DeleteFsInfoRequest request;
  request.set_fs_name(fs.fs_name());
  request.set_uuid(fs.uuid());
  request.set_data_left(step == Deletion::kObjectsLeft || step == Deletion::kMarkerLeft);
  request.set_objects_deleted(step == Deletion::kMarkerLeft);
  if (step == Deletion::kAbandoned) request.set_attempt(fs.creation_attempt());
  request.set_store_generation(fs.store_generation());
  auto deleted = cluster.mds().Call<proto::DeleteFsInfoResponse>("MdsService/DeleteFsInfo", request);
  // kNotFound means that an earlier attempt succeeded and its reply was lost.
  if (deleted || deleted.error().code() == Code::kNotFound) return {};
  if (deleted.error().code() != Code::kBusy) return deleted.error();
  const std::string mounts = fs::DescribeMounts(fs);
  return {Code::kBusy, fmt::format("{}{}. {}", deleted.error().message(),
                                   mounts.empty() ? "" : ". It is mounted at " + mounts, fs::kDeadMountHint)};
}

Result<proto::CreateFsRequest> MakeCreateRequest(const std::string& name, const CreateFsOptions& options) {
  proto::CreateFsRequest request;
  request.set_root_uid(::geteuid());
  request.set_root_gid(::getegid());
  request.set_fs_name(name);
  request.set_uuid(NewUuid());
  std::random_device random;
  request.set_attempt(uint64_t{random()} << 32 | random() | 1);
  request.set_claims(true);
  request.set_incremental_backups(true);
  request.set_partitions(std::max(options.partitions, 1u));
  request.set_require_token(options.require_token);
  SetLimits(options.limits, &request);
  if (options.block_size) request.set_block_size(*options.block_size);
  if (options.chunk_size) request.set_chunk_size(*options.chunk_size);
  RETURN_IF_ERROR(fs::SetRequestedStore(options.store, &request));
  RETURN_IF_ERROR(fs::SetRequestedCodecs(options.codecs, &request));
  return request;
}

// A restored etcd can list a file system as incomplete that has since been completed and filled.
Status CheckStoreHasNoObjects(const proto::FsInfo& fs, fs::ObjectsOptions store) {
  if (fs.has_s3()) store.data.reset();
  ASSIGN_OR_RETURN(const fs::OpenedObjects opened,
                   fs::OpenDataStore(Disk::Posix(), fs, store, /*read_only=*/true));
  bool found = false;
  RETURN_IF_ERROR(opened.store->List(
      ObjectId(0),
      [&](const store::ObjectName&) {
        found = true;
        return false;
      },
      nullptr));
  if (!found) return {};
  return {
      Code::kExists,
      fmt::format("cannot complete '{}' because {} already holds its objects, as after an etcd restore from "
                  "an older backup. Restore a newer backup of etcd, or choose another location with --data",
                  fs.fs_name(), fs::DataStoreText(fs))};
}

// Records the file system as incomplete, claims its data store, and then lets the MDS create its copysets. If
// `resumes` is set, the request replaces the incomplete record of an earlier command.
Result<proto::FsInfo> RecordAndClaim(Cluster& cluster, const proto::CreateFsRequest& request,
                                     const fs::ObjectsOptions& store, bool resumes) {
  ASSIGN_OR_RETURN(const auto created,
                   cluster.mds().Call<proto::CreateFsResponse>("MdsService/CreateFs", request));
  const proto::FsInfo& fs = created.fs();
  if (const Status s = fs::ClaimDataStore(Disk::Posix(), fs, store); !s.ok()) {
    // The earlier command may have claimed a data store. Only the record knows the UUID of that claim.
    if (!resumes && RecordDeletion(cluster, fs, Deletion::kAbandoned).ok()) {
      const std::string& mds = cluster.options().mds;
      return Fail(fs::SuggestImport(s, store, fmt::format("fs create {} --mds {}", fs.fs_name(), mds),
                                    fmt::format("curvefs://{}/{}", mds, fs.fs_name())));
    }
    return Fail(s.code(),
                fmt::format("{}; '{}' remains incomplete: repeat the command, or delete the file system",
                            s.message(), fs.fs_name()));
  }
  if (resumes) RETURN_IF_ERROR(CheckStoreHasNoObjects(fs, store));
  proto::UpdateFsInfoRequest complete;
  complete.set_fs_name(fs.fs_name());
  complete.set_completed_attempt(request.attempt());
  return SendUpdate(cluster, complete);
}

// Returns whether `fs` has the settings that `request` asks for. Encryption keys cannot be compared.
bool HasSameSettings(const proto::FsInfo& fs, const proto::CreateFsRequest& request) {
  const auto layout = Layout::Make(request.block_size(), request.chunk_size());
  return layout && layout->block_size == fs.block_size() && layout->chunk_size == fs.chunk_size() &&
         fs.directory() == request.directory() &&
         fs.volume().volume_name() == request.volume().volume_name() &&
         fs.s3().SerializeAsString() == request.s3().SerializeAsString() &&
         fs.capacity() == request.capacity() && fs.inodes() == request.inodes() &&
         fs.trash_s() == request.trash_s() &&
         (fs.require_token() || !request.require_token()) &&  // The MDS may require tokens anyway.

         fs.codes().compression() == request.codes().compression() &&
         fs.codes().encrypted_with() == request.codes().encrypted_with();
}

// Creates the file system, or continues where an interrupted command stopped.
Result<proto::FsInfo> CreateOrResume(Cluster& cluster, const std::string& name,
                                     const CreateFsOptions& options) {
  ASSIGN_OR_RETURN(proto::CreateFsRequest request, MakeCreateRequest(name, options));
  const auto earlier = fs::FindFs(cluster.mds(), name);
  if (!earlier && earlier.error().code() != Code::kNotFound) return earlier;
  if (earlier && earlier->incomplete()) {
    // The data store may have been claimed with the earlier UUID, and the wrapped key depends on the UUID.
    request.set_uuid(earlier->uuid());
    RETURN_IF_ERROR(fs::SetRequestedCodecs(options.codecs, &request));
    return RecordAndClaim(cluster, request, options.store, /*resumes=*/true);
  }
  if (!earlier || earlier->creation_attempt() == 0 || !HasSameSettings(*earlier, request))
    return RecordAndClaim(cluster, request, options.store, /*resumes=*/false);
  ASSIGN_OR_RETURN(const auto partitions, ListPartitions(cluster, earlier->fs_id()));
  if (static_cast<uint32_t>(partitions.partition_size()) != request.partitions()) {
    return Fail(Code::kExists,
                fmt::format("file system '{}' already exists with a different number of partitions", name));
  }
  if (!earlier->codes().encrypted_with().empty()) {
    cluster.Warn(fmt::format("'{}' is encrypted with the {} that the interrupted command was given", name,
                             earlier->codes().encrypted_with()));
  }
  return earlier;
}

// The MDS only records the limits. The copyset that holds the root directory enforces them.
Status SendLimitsToRoot(Cluster& cluster, const proto::FsInfo& fs) {
  ASSIGN_OR_RETURN(const client::CopysetRoute root,
                   client::FindRoot(cluster.mds(), fs.fs_id(), InodeId(fs.root_inode_id())));
  proto::SetLimitsRequest request;
  request.mutable_header()->set_copyset_id(root.copyset);
  request.mutable_header()->set_fs_id(fs.fs_id());
  request.mutable_header()->set_fs_uuid(fs.uuid());
  request.set_bytes(fs.capacity());
  request.set_inodes(fs.inodes());
  Status error;
  const SteadyTime deadline = Clock::System().Steady() + cluster.options().timeout;
  do {
    for (const net::Address& address : root.servers) {
      ASSIGN_OR_RETURN(auto metaserver, cluster.ConnectMetaserver(address.ToString(), kSetLimitsDeadline));
      const auto reply = metaserver.Call<proto::SetLimitsResponse>(client::AdminCall::kSetLimits, request);
      if (reply) return {};
      if (reply.error().code() != Code::kNotLeader || error.ok()) error = reply.error();
    }
    SleepFor(kFsPollInterval);
  } while (Clock::System().Steady() < deadline);
  return {
      error.code(),
      fmt::format("the limits of '{0}' are recorded but not enforced, because they could not be sent to the "
                  "copyset of the root directory: {1}; repeat 'curvefs fs update {0}' with the same limits",
                  fs.fs_name(), error.message())};
}

Status RemoveLostMount(Cluster& cluster, const proto::FsInfo& fs, const std::string& mount) {
  const auto lost = std::ranges::find(fs.mountpoints(), mount, &fs::DescribeMount);
  if (lost == fs.mountpoints().end()) {
    return {Code::kNotFound,
            fmt::format("--lost-mount: '{0}' has no mount '{1}'; 'curvefs fs info {0}' lists its mounts as "
                        "HOST:DIR",
                        fs.fs_name(), mount)};
  }
  proto::UmountFsRequest request;
  request.set_fs_name(fs.fs_name());
  request.set_host(lost->host());
  request.set_mount_dir(lost->mount_dir());
  ASSIGN_OR_RETURN(*request.mutable_token(), cluster.AccessToken());
  return StatusOnly(cluster.mds().Call<proto::UmountFsResponse>("MdsService/UmountFs", request));
}

Result<std::unique_ptr<client::ClusterMeta>> OpenMetadata(Cluster& cluster, const proto::FsInfo& fs,
                                                          client::Routes routes) {
  client::ClusterMetaOptions options;
  options.routes = std::move(routes);
  options.client.fs = FsId(fs.fs_id());
  options.client.cluster = cluster.options().name;
  options.client.owner = "curvefs fs";
  options.client.timeout = cluster.options().timeout;
  ASSIGN_OR_RETURN(options.client.connection.tls, net::LoadTls(cluster.options().tls));
  ASSIGN_OR_RETURN(options.client.token, cluster.AccessToken());
  return client::ClusterMeta::Open(std::move(options));
}

// Makes the recorded size of the volume available at once. Without a token, that is left to the mounts.
Status InitVolumeSpace(Cluster& cluster, const proto::FsInfo& fs) {
  ASSIGN_OR_RETURN(client::Routes routes, client::FindRoutes(cluster.mds(), fs.fs_id()));
  const auto meta = OpenMetadata(cluster, fs, std::move(routes));
  const Status s = meta ? client::ClusterSpace(**meta).GrowTo(fs.volume().volume_size()) : meta.error();
  return s.code() == Code::kNotPermitted ? Status() : s;
}

Result<uint64_t> MeasureVolume(const proto::FsInfo& fs, const fs::ObjectsOptions& store) {
  if (!fs.has_volume()) {
    return Fail(Code::kInvalid, fmt::format("'{}' stores its data in {}, not on a volume; omit --grow",
                                            fs.fs_name(), fs::DataStoreText(fs)));
  }
  ASSIGN_OR_RETURN(const auto opened, fs::OpenDataStore(Disk::Posix(), fs, store, /*read_only=*/true));
  ASSIGN_OR_RETURN(const uint64_t size, opened.volume->device().Size());
  return size - size % kVolumeBlockBytes;
}

// Returns once mounts can use `count` writable partitions.
Status AddPartitions(Cluster& cluster, const proto::FsInfo& fs, uint32_t count) {
  ASSIGN_OR_RETURN(client::Routes routes, client::FindRoutes(cluster.mds(), fs.fs_id()));
  auto writable = [&] { return std::ranges::count_if(routes.partitions, &client::Routes::Partition::grows); };
  if (writable() > count) {
    return {Code::kInvalid, fmt::format("'{}' already has {}, and partitions cannot be removed", fs.fs_name(),
                                        CountOf(writable(), "writable partition"))};
  }
  proto::CreatePartitionRequest request;
  request.set_fs_id(fs.fs_id());
  request.set_count(count);
  RETURN_IF_ERROR(StatusOnly(
      cluster.mds().Call<proto::CreatePartitionResponse>("TopologyService/CreatePartition", request)));
  for (const SteadyTime deadline = Clock::System().Steady() + cluster.options().timeout;
       writable() < count;) {
    if (Clock::System().Steady() > deadline) {
      return {
          Code::kUnavailable,
          fmt::format("the new partitions of '{}' are recorded, but some metaservers are unreachable. The "
                      "MDS creates the partitions when the metaservers are back; see 'curvefs status'",
                      fs.fs_name())};
    }
    SleepFor(kFsPollInterval);
    ASSIGN_OR_RETURN(routes, client::FindRoutes(cluster.mds(), fs.fs_id()));
  }
  return {};
}

// Returns the S3 settings of `fs` with `changes` applied, if its data store can be opened with them.
Result<proto::S3Info> VerifyS3Settings(const proto::FsInfo& fs, const fs::ObjectsOptions& changes) {
  if (!fs.has_s3()) {
    return Fail(Code::kInvalid, fmt::format("'{}' stores its data in {}, not in S3; omit the --s3-* options",
                                            fs.fs_name(), fs::DataStoreText(fs)));
  }
  ASSIGN_OR_RETURN(const fs::StoreUrl url, fs::S3StoreUrl(fs, changes));
  const auto opened = fs::OpenDataStore(Disk::Posix(), fs, changes, /*read_only=*/true);
  // The store of an unclaimed file system has no marker yet.
  if (!opened && !(fs.unclaimed() && opened.error().code() == Code::kNotFound)) {
    return Fail(opened.error().code(), fmt::format("the endpoint of '{}' was not changed to {}: {}",
                                                   fs.fs_name(), url.s3_endpoint, opened.error().message()));
  }
  proto::S3Info s3 = fs.s3();
  s3.set_endpoint(url.s3_endpoint);
  s3.set_region(url.s3_region);
  s3.set_style(url.s3_style);
  s3.set_sse(url.s3_sse);
  s3.set_storage_class(url.s3_storage_class);
  return s3;
}

// Fails unless the file system owns its store. Sets fs->store_generation, which the MDS is to record.
Result<fs::OpenedObjects> OpenStoreToDelete(Cluster& cluster, const DeleteFsOptions& options,
                                            proto::FsInfo* fs) {
  const std::string source = fmt::format("mds://{}/{}", cluster.options().mds, fs->fs_name());
  std::shared_ptr<fs::MetadataGeneration> metadata = fs::MakeFinalGeneration(source, fs->store_generation());
  if (fs->state() == proto::FS_INITED) {
    ASSIGN_OR_RETURN(auto servers, client::ParseMdsList(cluster.options().mds));
    ASSIGN_OR_RETURN(metadata, fs::MakeClusterGeneration({.name = source,
                                                          .fs = FsId(fs->fs_id()),
                                                          .mds = std::move(servers),
                                                          .cluster = cluster.options().name,
                                                          .tls = cluster.options().tls}));
  }
  ASSIGN_OR_RETURN(fs::OpenedObjects opened,
                   fs::OpenDataStore(Disk::Posix(), *fs, {.s3_ca = options.s3_ca, .with_forks = true},
                                     /*read_only=*/false, metadata));
  if (!opened.writable.ok()) {
    return Fail(Code::kNotOwner,
                fmt::format("{}. To delete only the metadata, leave out --data", opened.writable.message()));
  }
  fs->set_store_generation(opened.ownership->generation());
  return opened;
}

// Returns whether an error of OpenDataStore means that the store has no marker of this file system.
bool IsUnclaimed(const Status& status) {
  return status.code() == Code::kNotFound || status.code() == Code::kExists;
}

}  // namespace

Result<proto::FsInfo> CreateFs(Cluster& cluster, const std::string& name, const CreateFsOptions& options) {
  ASSIGN_OR_RETURN(proto::FsInfo fs, CreateOrResume(cluster, name, options));
  // Each replica receives the access rules when it is created, so `require_token` needs no further wait.
  if (options.wait) {
    ASSIGN_OR_RETURN(fs, AwaitFsReady(cluster, std::move(fs)));
    if (fs.has_volume()) RETURN_IF_ERROR(InitVolumeSpace(cluster, fs));
  }
  proto::UpdateFsInfoRequest finish;
  finish.set_fs_name(name);
  finish.set_creation_finished(true);
  // The file system is usable without this; a repeated command would then succeed instead of failing.
  (void)SendUpdate(cluster, finish);
  return fs;
}

Result<proto::FsInfo> CreateFsForImport(Cluster& cluster, const std::string& name,
                                        const proto::FsImage& image, const fs::ObjectsOptions& store,
                                        uint64_t backup_id, bool incremental_backups) {
  constexpr uint32_t kPartitionsPerRequest = 16;
  const auto existing = fs::FindFs(cluster.mds(), name);
  const bool resumes = existing && backup_id != 0 && existing->restoring().backup_id() == backup_id &&
                       existing->origin().uuid() == image.uuid();
  if (existing && !resumes) {
    const bool is_copy = fs::StoreUuidOf(*existing) == image.uuid();
    return Fail(
        Code::kExists,
        fmt::format("file system '{}' already exists{}", name,
                    is_copy ? ", as the original or an earlier copy. If it is a read-only copy, see "
                              "'curvefs help takeover'. For a further copy, give another name, and omit "
                              "--takeover unless the existing one is to become read-only"
                            : "; give the new one another name"));
  }
  ASSIGN_OR_RETURN(
      proto::CreateFsRequest request,
      MakeCreateRequest(name, {.store = store,
                               .limits = {image.capacity_bytes(), image.capacity_inodes(), image.trash_s()},
                               .block_size = image.block_size(),
                               .chunk_size = image.chunk_size(),
                               .partitions = std::min(image.partitions(), kPartitionsPerRequest),
                               .require_token = image.require_token()}));
  request.clear_attempt();
  if (resumes) request.set_uuid(existing->uuid());
  if (backup_id != 0) request.mutable_restoring()->set_backup_id(backup_id);
  request.set_incremental_backups(incremental_backups);
  request.mutable_origin()->set_uuid(image.uuid());
  request.mutable_origin()->set_fs_id(image.object_fs_id());
  request.mutable_origin()->set_hash_seed(image.hash_seed());
  if (image.compression() != "none") request.mutable_codes()->set_compression(image.compression());
  if (!image.wrapped_key().empty()) {
    ASSIGN_OR_RETURN(*request.mutable_codes()->mutable_encrypted_with(),
                     store::WrappedWith(image.wrapped_key()));
    request.mutable_codes()->set_wrapped_key(image.wrapped_key());
  }
  if (request.storage_case() == proto::CreateFsRequest::kDirectory)
    RETURN_IF_ERROR(fs::AdoptDataDirectory(Disk::Posix(), request.directory(), image));
  ASSIGN_OR_RETURN(const auto created,
                   cluster.mds().Call<proto::CreateFsResponse>("MdsService/CreateFs", request));
  Result<proto::FsInfo> fs = AwaitFsReady(cluster, created.fs());
  for (uint32_t have = request.partitions(); fs && have < image.partitions();) {
    have = std::min(have + kPartitionsPerRequest, image.partitions());
    fs = UpdateFs(cluster, name, {.store = {.s3_ca = store.s3_ca}, .partitions = have});
  }
  return fs;
}

Result<proto::FsInfo> UpdateFs(Cluster& cluster, const std::string& name, const UpdateFsOptions& options) {
  const fs::ObjectsOptions& store = options.store;
  const bool changes_limits = options.limits.capacity_bytes || options.limits.inodes;
  const bool changes_s3 =
      store.s3_endpoint || store.s3_region || store.s3_style || store.s3_sse || store.s3_storage_class;
  if (!changes_limits && !changes_s3 && !options.grow && options.partitions == 0 &&
      !options.limits.trash_seconds && options.lost_caches.empty() && options.lost_mounts.empty()) {
    return Fail(Code::kInvalid,
                "nothing to update; give an option such as --capacity, --inodes, --trash, --partitions or "
                "--s3-endpoint");
  }
  if (store.data && !options.grow) return Fail(Code::kInvalid, "--data applies only to --grow");
  proto::UpdateFsInfoRequest request;
  request.set_fs_name(name);
  SetLimits(options.limits, &request);
  for (const std::string& id : options.lost_caches) request.add_lost_cache(id);
  ASSIGN_OR_RETURN(proto::FsInfo fs, fs::FindFs(cluster.mds(), name));
  if (changes_s3) {
    ASSIGN_OR_RETURN(*request.mutable_s3(), VerifyS3Settings(fs, store));
  }
  if (options.grow) {
    ASSIGN_OR_RETURN(const uint64_t size, MeasureVolume(fs, store));
    if (size == fs.volume().volume_size())
      cluster.Warn(fmt::format("the device of '{}' still has {} bytes on this machine", name, size));
    request.set_volume_size(size);
  }
  for (const std::string& mount : options.lost_mounts) RETURN_IF_ERROR(RemoveLostMount(cluster, fs, mount));
  ASSIGN_OR_RETURN(fs, SendUpdate(cluster, request));
  ASSIGN_OR_RETURN(fs, AwaitFsReady(cluster, std::move(fs)));
  if (options.grow) RETURN_IF_ERROR(InitVolumeSpace(cluster, fs));
  if (changes_limits) RETURN_IF_ERROR(SendLimitsToRoot(cluster, fs));
  if (options.partitions != 0) RETURN_IF_ERROR(AddPartitions(cluster, fs, options.partitions));
  return fs;
}

Result<proto::ListFsInfoResponse> ListFileSystems(Cluster& cluster) {
  return cluster.mds().Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest());
}

Result<proto::ListPartitionResponse> ListPartitions(Cluster& cluster, uint32_t fs_id) {
  proto::ListPartitionRequest request;
  request.set_fs_id(fs_id);
  return cluster.mds().Call<proto::ListPartitionResponse>("TopologyService/ListPartition", request);
}

Status AbandonPartition(Cluster& cluster, const proto::FsInfo& fs, uint32_t partition) {
  constexpr Duration kReplicaTimeout = std::chrono::seconds(5);
  ASSIGN_OR_RETURN(client::Routes routes, client::FindRoutes(cluster.mds(), fs.fs_id()));
  const auto find = [&] {
    return std::ranges::find(routes.partitions, PartitionId(partition), &client::Routes::Partition::id);
  };
  if (find() == routes.partitions.end())
    return {Code::kNotFound, fmt::format("'{}' has no partition {}", fs.fs_name(), partition)};
  const uint64_t copyset = find()->copyset;
  for (const net::Address& address : routes.copysets[copyset]) {
    ASSIGN_OR_RETURN(client::AdminClient server,
                     cluster.ConnectMetaserver(address.ToString(), kReplicaTimeout));
    proto::GetCopysetStatusRequest request;
    request.mutable_header()->set_copyset_id(copyset);
    const auto status = server.Call<proto::GetCopysetStatusResponse>(client::AdminCall::kStatus, request);
    if (status) {
      return {Code::kBusy,
              fmt::format(
                  "partition {} is not lost: {} has a replica of its copyset {}. If the other replicas are "
                  "gone, use 'curvefs copyset recover'",
                  partition, address.ToString(), copyset)};
    }
    // A server that rejects this client may have a replica.
    const Code code = status.error().code();
    if (code == Code::kNotPermitted || code == Code::kAccessDenied || code == Code::kInvalid)
      return status.error();
  }
  proto::AbandonCopysetRequest request;
  request.set_copyset_id(static_cast<uint32_t>(copyset));
  RETURN_IF_ERROR(StatusOnly(
      cluster.mds().Call<proto::AbandonCopysetResponse>("TopologyService/AbandonCopyset", request)));
  for (const SteadyTime deadline = Clock::System().Steady() + cluster.options().timeout;
       find() == routes.partitions.end() || find()->copyset == copyset;) {
    if (Clock::System().Steady() > deadline) {
      return {
          Code::kUnavailable,
          fmt::format("partition {} is abandoned, but its empty copyset is not ready yet; run 'curvefs fsck "
                      "--repair' when 'curvefs status' reports that it is",
                      partition)};
    }
    SleepFor(kFsPollInterval);
    ASSIGN_OR_RETURN(routes, client::FindRoutes(cluster.mds(), fs.fs_id()));
  }
  return {};
}

Result<proto::FsInfo> FindFsToDelete(Cluster& cluster, const std::string& name) {
  auto found = fs::FindFs(cluster.mds(), name);
  if (found || found.error().code() != Code::kNotFound) return found;
  ASSIGN_OR_RETURN(const auto all, ListFileSystems(cluster));
  for (const auto& fs : all.fs()) {
    if (fs.fs_name() == name && fs.data_left()) return fs;
  }
  return found;
}

Result<DeleteFsReport> DeleteFs(Cluster& cluster, proto::FsInfo fs, const DeleteFsOptions& options) {
  if (fs.has_fork()) {
    ASSIGN_OR_RETURN(const std::string token, cluster.AccessToken());
    RETURN_IF_ERROR(client::DeleteFork(cluster.mds(), fs.fs_name(), token));
    return DeleteFsReport();
  }
  // Open the store before the irreversible step, so that an unreachable store fails the command harmlessly.
  fs::OpenedObjects opened;
  if (options.delete_data) {
    auto store = OpenStoreToDelete(cluster, options, &fs);
    // If objects may exist, a missing marker can mean that the disk is not mounted.
    const bool has_no_objects = fs.incomplete() || fs.objects_deleted();
    if (!store && !(has_no_objects && IsUnclaimed(store.error()))) return Fail(store.error());
    if (store) opened = *std::move(store);
  }
  RETURN_IF_ERROR(RecordDeletion(cluster, fs, opened.store ? Deletion::kObjectsLeft : Deletion::kDone));
  DeleteFsReport report;
  if (!opened.store) return report;
  const auto progress = [&](uint64_t count) {
    if (options.progress) options.progress(count);
  };
  const auto deleted = fs::DeleteAllObjects(fs, *opened.store, progress, &report.foreign_files);
  Status s = deleted ? RecordDeletion(cluster, fs, Deletion::kMarkerLeft) : deleted.error();
  if (s.ok() && report.foreign_files == 0) s = opened.unclaim();
  if (s.ok()) s = RecordDeletion(cluster, fs, Deletion::kDone);
  if (!s.ok()) {
    return Fail(s.code(),
                fmt::format("'{}' is deleted, but some of its data may remain in {}: {}. Repeat the "
                            "command to delete the rest, or repeat it without --data to leave it there",
                            fs.fs_name(), fs::DataStoreText(fs), ErrorText(s)));
  }
  report.objects_deleted = *deleted;
  opened.give_up();
  return report;
}

}  // namespace curvefs::admin
