#include "tools/cluster/cluster_tools.h"

#include <unistd.h>

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "client/assembly/cluster_generation.h"
#include "client/assembly/fs_info.h"
#include "client/local_state/mount_identity.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/local_state/token_file.h"
#include "client/meta/mds/mds_client.h"
#include "client/meta/mds/mds_session.h"
#include "common/base/format.h"
#include "store/codec/codec_store.h"
#include "tools/backup/dump.h"
#include "tools/backup/outdated_copy.h"
#include "tools/fsck/cluster_state.h"
#include "tools/fsck/repair_lock.h"

namespace curvefs::tools {
namespace {

constexpr Duration kToolRequestTimeout = std::chrono::seconds(30);

struct OpenedCluster {
  std::unique_ptr<client::MdsClient> mds;
  std::unique_ptr<ClusterState> state;
  fs::OpenedObjects opened;
  proto::FsInfo info;
  std::string token;
  std::shared_ptr<fs::MetadataGeneration> generation;
  fs::ObjectsOptions objects;

  bool encrypted() const { return !info.codes().encrypted_with().empty(); }
};

Result<ClusterState::Options> ToStateOptions(const ClusterAccess& access) {
  ClusterState::Options options;
  options.client.cluster = access.cluster;
  ASSIGN_OR_RETURN(options.client.connection.tls, net::LoadTls(access.tls));
  ASSIGN_OR_RETURN(options.client.token,
                   access.token.empty() ? fs::ReadToken(access.token_file) : access.token);
  options.client.owner = fmt::format("{} {} check", fs::HostName(), ::getpid());
  options.client.timeout = kToolRequestTimeout;
  return options;
}

// The MDS gives the wrapped key only to a client that may mount the file system, so this opens a mount
// session and closes it again.
Result<std::string> FetchWrappedKey(const fs::MountSource& source, const ClusterAccess& access,
                                    const std::string& token) {
  ASSIGN_OR_RETURN(const auto session,
                   client::MdsSession::Begin({.mds = source.servers,
                                              .tls = access.tls,
                                              .fs = source.fs,
                                              .token = token,
                                              .host = fs::HostName(),
                                              .mount_dir = fmt::format("(fsck {})", ::getpid()),
                                              .client = fs::MountIdentity()}));
  return session->fs().codes().wrapped_key();
}

// Unless `read_only` is set, the caller must check `opened.writable` before it modifies anything.
Result<OpenedCluster> OpenCluster(const std::string& name, const ClusterAccess& access, bool read_only) {
  ASSIGN_OR_RETURN(const fs::MountSource source, fs::ParseMountSource(name));
  ASSIGN_OR_RETURN(ClusterState::Options options, ToStateOptions(access));
  fs::ObjectsOptions objects{.s3_ca = access.s3_ca};
  if (!access.data.empty()) objects.data = fs::AbsoluteStoreUrl(access.data);
  OpenedCluster cluster;
  ASSIGN_OR_RETURN(cluster.mds, client::MdsClient::Create({.servers = source.servers, .tls = access.tls}));
  ASSIGN_OR_RETURN(const proto::FsInfo info, fs::FindFs(*cluster.mds, source.fs));
  if (info.state() != proto::FS_INITED) {
    return Fail(
        Code::kUnavailable,
        fmt::format("file system '{0}' is not ready; 'curvefs fs info {0}' shows its state", source.fs));
  }
  ASSIGN_OR_RETURN(auto generation, fs::MakeClusterGeneration({.name = name,
                                                               .fs = FsId(info.fs_id()),
                                                               .mds = source.servers,
                                                               .cluster = access.cluster,
                                                               .tls = access.tls,
                                                               .token = options.client.token}));
  ASSIGN_OR_RETURN(cluster.opened, fs::OpenDataStore(Disk::Posix(), info, objects, read_only, generation));
  cluster.generation = std::move(generation);
  cluster.objects = objects;
  ASSIGN_OR_RETURN(fs::FsDescription description, fs::DescriptionOf(info));
  cluster.info = info;
  cluster.token = options.client.token;
  if (cluster.encrypted() && !access.secret.given()) {
    // Listing objects and reading their sizes needs no key.
    cluster.opened.store =
        store::MakeCodecStore(std::move(cluster.opened.store),
                              {.compression = description.compress, .encrypted = true, .key = std::nullopt});
  } else {
    if (cluster.encrypted()) {
      ASSIGN_OR_RETURN(description.wrapped_key, FetchWrappedKey(source, access, options.client.token));
    }
    ASSIGN_OR_RETURN(fs::DataStack stack,
                     fs::MakeDataStack(Disk::Posix(), {description, name}, std::move(cluster.opened.store),
                                       {.secret = access.secret}, fs::StackUse::kCheck));
    cluster.opened.store = std::move(stack.objects);
  }
  options.client.fs = FsId(info.fs_id());
  ASSIGN_OR_RETURN(options.routes, client::FindRoutes(*cluster.mds, info.fs_id()));
  options.find = [mds = cluster.mds.get(), id = info.fs_id()] { return client::FindRoutes(*mds, id); };
  cluster.state = std::make_unique<ClusterState>(std::move(options));
  return cluster;
}

Status CheckNoPendingUploads(const std::string& source, const proto::FsInfo& info) {
  std::string caches;
  for (const auto& cache : info.writeback_cache())
    caches += (caches.empty() ? "" : ", ") + cache.host() + ":" + cache.dir();
  if (caches.empty()) return {};
  return {Code::kBusy, fmt::format("{} has pending uploads in {}, which fsck would report as lost; run "
                                   "fsck after the uploads have finished",
                                   source, caches)};
}

}  // namespace

Result<FsckReport> RunClusterFsck(const std::string& source, const ClusterAccess& access,
                                  const FsckOptions& options) {
  ASSIGN_OR_RETURN(OpenedCluster cluster, OpenCluster(source, access, !options.repair));
  RETURN_IF_ERROR(cluster.opened.writable);
  if (cluster.encrypted() && options.deep && !access.secret.given()) {
    return Fail(Code::kAccessDenied,
                fmt::format("{} is encrypted, so --deep needs its key; give --encrypt-passphrase-file or "
                            "--encrypt-rsa-key, or set CURVEFS_PASSPHRASE",
                            source));
  }
  RETURN_IF_ERROR(CheckNoPendingUploads(source, cluster.info));
  if (options.repair && cluster.info.mount_num() > 0) {
    return Fail(Code::kBusy, fmt::format("{} is mounted ({}); unmount it everywhere before a repair. {}",
                                         source, fs::DescribeMounts(cluster.info), fs::kDeadMountHint));
  }
  // A mount may commit pending uploads until the metadata is copied.
  const auto check_uploaded = [&]() -> Status {
    ASSIGN_OR_RETURN(const proto::FsInfo info, fs::FindFs(*cluster.mds, cluster.info.fs_name()));
    return CheckNoPendingUploads(source, info);
  };
  ASSIGN_OR_RETURN(const fs::StoreUrl url, cluster.info.has_s3()
                                               ? fs::S3StoreUrl(cluster.info, {.s3_ca = access.s3_ca})
                                               : fs::StoreUrl());
  return FsckCluster(*cluster.state, *cluster.opened.store, options, check_uploaded, url);
}

Result<GcReport> RunClusterGc(const std::string& source, const ClusterAccess& access,
                              const GcOptions& options, bool idle) {
  ASSIGN_OR_RETURN(OpenedCluster cluster, OpenCluster(source, access, !options.remove));
  RETURN_IF_ERROR(cluster.opened.writable);
  if (options.remove && cluster.info.mount_num() > 0 && !idle && options.older_than < kMaxCommitDelay) {
    return Fail(Code::kInvalid,
                fmt::format("{} may be mounted, and a recent object may belong to a write in progress; use "
                            "--older-than 10m or more, unmount the file system everywhere, or pass --idle if "
                            "no client is writing",
                            source));
  }
  if (options.remove && cluster.info.was_forked()) {
    ASSIGN_OR_RETURN(const auto all, cluster.mds->Call<proto::ListFsInfoResponse>(
                                         "MdsService/ListFsInfo", proto::ListFsInfoRequest()));
    for (const proto::FsInfo& fork : all.fs()) {
      if (fs::AwaitsForkDeletion(fork) && fork.fork().family_fs_id() == cluster.info.fs_id())
        RETURN_IF_ERROR(
            fs::FinishForkDeletion(*cluster.mds, fork, {cluster.token, cluster.generation, cluster.objects}));
    }
  }
  return GcCluster(*cluster.state, Clock::System(), *cluster.opened.store, options);
}

Status ImportIntoCluster(const std::string& source, const ClusterAccess& access, const Original& original) {
  ClusterAccess without_key = access;  // Only a mount gets the key, and there can be none yet.
  without_key.secret = {};
  ASSIGN_OR_RETURN(const OpenedCluster cluster, OpenCluster(source, without_key, /*read_only=*/true));
  ASSIGN_OR_RETURN(const auto lock, RepairLock::Acquire(*cluster.state));
  const auto save = [&](const proto::RestoreProgress& progress) {
    proto::UpdateFsInfoRequest request;
    request.set_fs_name(cluster.info.fs_name());
    *request.mutable_restoring() = progress;
    return StatusOnly(cluster.mds->Call<proto::UpdateFsInfoResponse>("MdsService/UpdateFsInfo", request));
  };
  return LoadRecords(original, {cluster.state->fs(), std::bind_front(&RepairLock::Write, lock.get()),
                                cluster.info.restoring(), save});
}

Status DumpCluster(const std::string& source, const ClusterAccess& access, std::ostream& out) {
  ASSIGN_OR_RETURN(const fs::MountSource parsed, fs::ParseMountSource(source));
  ASSIGN_OR_RETURN(const OpenedCluster cluster, OpenCluster(source, access, /*read_only=*/true));
  if (cluster.info.has_fork())
    return {Code::kNotSupported,
            "a fork cannot be dumped, because it depends on its origin; use 'curvefs backup create' or "
            "'curvefs export'"};
  Original header;
  ASSIGN_OR_RETURN(header.description, fs::DescriptionOf(cluster.info));
  ASSIGN_OR_RETURN(header.image, fs::ImageOf(cluster.info));
  if (cluster.encrypted()) {
    ASSIGN_OR_RETURN(*header.image.mutable_wrapped_key(), FetchWrappedKey(parsed, access, cluster.token));
  }
  header.description.url = {.data = fs::DataStoreText(cluster.info)};
  if (cluster.info.has_s3()) {
    ASSIGN_OR_RETURN(header.description.url, fs::S3StoreUrl(cluster.info, {.s3_ca = access.s3_ca}));
  }
  ASSIGN_OR_RETURN(const ClusterState::Copy copy, cluster.state->ReadCopy());
  return WriteDump(*copy.store, cluster.state->fs(), std::move(header), out);
}

Status CheckClusterCopyIsCurrent(const std::string& source, const ClusterAccess& access) {
  ASSIGN_OR_RETURN(const OpenedCluster cluster, OpenCluster(source, access, /*read_only=*/true));
  return CheckCopyIsCurrent(*cluster.opened.store, [&]() -> Result<std::string> {
    ASSIGN_OR_RETURN(client::ConsistentCut cut, cluster.state->Connect());
    std::string encoded;
    RETURN_IF_ERROR(cut.ForAll([&](client::ConsistentCut::Member& member) {
      if (std::ranges::count(member.partitions, PartitionId(0)) == 0) return Status();
      const auto fetch = [&](proto::ReadSnapshotRequest request) {
        return member.client->Read<proto::ReadSnapshotResponse>(proto::MetaCall::kReadSnapshot,
                                                                std::move(request));
      };
      return client::ForEachPage(meta::CatalogKey(cluster.state->fs()), fetch, [&](const auto& page) {
        for (const auto& pair : page.pair()) encoded = pair.value();
        return Status();
      });
    }));
    return encoded;
  });
}

Status TakeOverClusterStore(const std::string& source, const ClusterAccess& access) {
  ASSIGN_OR_RETURN(const OpenedCluster cluster, OpenCluster(source, access, /*read_only=*/false));
  return cluster.opened.ownership->TakeOver();
}

}  // namespace curvefs::tools
