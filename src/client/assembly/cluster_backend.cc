// The backend of a cluster file system. The MDS locates the metadata and the data store, and records the
// mount.
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <functional>
#include <utility>
#include <vector>

#include "client/assembly/backend.h"
#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "client/assembly/cluster_generation.h"
#include "client/features/cache_group/cache_group.h"
#include "client/features/snapshots/cluster_snapshots.h"
#include "client/features/snapshots/forks.h"
#include "client/features/volumes/volume_space.h"
#include "client/local_state/mount_identity.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/meta/cluster_meta.h"
#include "client/meta/freed_objects.h"
#include "client/meta/mds/mds_routes.h"
#include "client/meta/mds/mds_session.h"
#include "client/meta/mds/writeback_registry.h"
#include "client/meta/walk_tree.h"
#include "common/base/format.h"
#include "common/base/limits.h"
#include "common/base/log.h"
#include "common/base/mutex.h"
#include "common/base/printable.h"
#include "common/base/wording.h"

namespace curvefs::fs {
namespace {

constexpr Duration kFreedObjectsInterval = std::chrono::seconds(5);
// How long a new token may take to reach the metaservers.
constexpr Duration kTokenPropagationTime = std::chrono::seconds(20);
// The timeout for refreshing the routes. It is short because a request is waiting for the result.
constexpr Duration kRouteRefreshTimeout = std::chrono::seconds(4);

Result<store::cloud::Credentials> CredentialsFromMds(const client::MdsSession* session) {
  const auto keys =
      session != nullptr ? session->s3_keys() : Fail(Code::kNotFound, "the mount is shutting down");
  if (!keys) return Fail(Code::kNotFound, "The MDS provides no S3 credentials: " + keys.error().message());
  return store::cloud::Credentials{keys->access_key(), keys->secret_key(), keys->session_token()};
}

class ClusterBackend final : public Backend {
 public:
  ClusterBackend(Disk& disk, MountSource source, MountMeters& meters)
      : disk_(disk), source_(std::move(source)), meters_(meters) {}

  Result<Store> OpenStore(const FileSystemOptions& options) override {
    tls_ = options.cluster.tls;
    token_ = options.cluster.token;
    const FileSystemOptions::Cluster& cluster = options.cluster;
    ASSIGN_OR_RETURN(mds_, client::MdsClient::Create({.servers = source_.servers, .tls = cluster.tls}));
    auto on_refresh = [this, overrides = options.objects](const proto::FsInfo& fs) {
      ApplySettings(fs);
      SwitchEndpoint(fs, overrides);
    };
    ASSIGN_OR_RETURN(session_, client::MdsSession::Begin({.mds = source_.servers,
                                                          .tls = cluster.tls,
                                                          .fs = source_.fs,
                                                          .token = cluster.token,
                                                          .host = HostName(),
                                                          .mount_dir = cluster.location,
                                                          .client = MountIdentity(),
                                                          .client_id = cluster.client_id,
                                                          .is_gone = IsDeadMount,
                                                          .mount_point_verified = true,
                                                          .on_refresh = std::move(on_refresh),
                                                          .make_report = MakeReporter(options)}));
    const proto::FsInfo& fs = session_->fs();
    fs_ = FsId(fs.fs_id());
    const bool read_only = options.vfs.read_only || session_->read_only();
    ASSIGN_OR_RETURN(description_, DescriptionOf(fs));
    ObjectsOptions objects = options.objects;
    objects.fallback_credentials = [session = std::weak_ptr(session_)] {
      return CredentialsFromMds(session.lock().get());
    };
    objects_options_ = objects;
    if (fs.unclaimed() && !read_only) {
      RETURN_IF_ERROR(ClaimDataStore(disk_, fs, objects));
      proto::UpdateFsInfoRequest request;
      request.set_fs_name(fs.fs_name());
      request.set_claimed(true);
      const auto updated = mds_->Call<proto::UpdateFsInfoResponse>("MdsService/UpdateFsInfo", request);
      if (!updated) return Fail(updated.error());
    }
    ASSIGN_OR_RETURN(auto generation, MakeClusterGeneration({.name = name(),
                                                             .fs = fs_,
                                                             .mds = source_.servers,
                                                             .cluster = cluster.name,
                                                             .tls = cluster.tls,
                                                             .token = cluster.token}));
    Store store;
    ASSIGN_OR_RETURN(store.opened, OpenDataStore(disk_, fs, objects, read_only, std::move(generation)));
    store.owner.emplace(description_, name(), [this] { return registry_->Announce(); });
    store.read_only = session_->read_only();
    if (fs.has_fork()) store.fork_uuid = fs.uuid();
    store.shares_cache = fs.has_fork() || fs.was_forked();
    store.squash = session_->squash();
    ASSIGN_OR_RETURN(store.url, fs.has_s3() ? S3StoreUrl(fs, objects) : StoreUrl());
    store.options = objects;
    if (!cluster.cache_group.empty()) RETURN_IF_ERROR(CreateGroup(options, &store));
    config_text_ = fmt::format("fs.data = \"{}\"\n", DataStoreText(fs));
    if (!options.stack.cache_dirs.empty())
      config_text_ +=
          fmt::format("fs.cache = \"{}/{}\"\n", options.stack.cache_dirs.front(), description_.uuid);
    return store;
  }

  Status OpenMetadata(const FileSystemOptions& options, const OpenedObjects& opened,
                      const DataStack& stack) override {
    opened_ = &opened;
    objects_ = stack.objects.get();
    cache_ = stack.cache;
    read_only_ = options.vfs.read_only;

    RETURN_IF_ERROR(OpenWritebackRegistry(options));
    client::ClusterMetaOptions to;
    ASSIGN_OR_RETURN(to.routes, client::FindRoutes(*mds_, fs_.value));
    ASSIGN_OR_RETURN(mds_, client::MdsClient::Create({.servers = source_.servers,
                                                      .tls = tls_,
                                                      .timeout = kRouteRefreshTimeout,
                                                      .silence = kRouteRefreshTimeout}));
    to.find = [this] { return client::FindRoutes(*mds_, fs_.value); };
    to.token_propagation = kTokenPropagationTime;
    to.client.cluster = options.cluster.name;
    ASSIGN_OR_RETURN(to.client.connection.tls, net::LoadTls(options.cluster.tls));
    to.client.fs = fs_;
    to.client.owner = options.cluster.session_owner;
    to.client.token = options.cluster.token;
    to.client.timeout = options.cluster.timeout;
    to.client.recall_timeout = std::max(to.client.recall_timeout, options.objects.s3_timeout);
    to.delegations.enabled = options.cluster.delegations && !read_only_;
    to.client.budget = std::make_shared<client::MetadataBudget>(options.cluster.metadata_cache_bytes);
    // The reserved space of a volume belongs to a session.
    if (opened.volume == nullptr) to.idle_period = options.cluster.idle_session_period;
    to.client.on_session = options.on_session;
    if (options.restart) to.predecessor = options.restart->predecessor;
    to.client.predecessor_token = to.predecessor.token;
    ASSIGN_OR_RETURN(meta_, client::ClusterMeta::Open(std::move(to)));

    snapshots_.emplace(*meta_, std::bind_front(&vfs::OperationMonitor::CountBulk, &meters_.operations));
    const InodeId fs_root = session_->fs().has_fork() ? InodeId(session_->fs().root_inode_id()) : kRootInode;
    meta_->SetFsRoot(fs_root);
    if (session_->fs().has_fork()) meta_->quotas().SetInFork();
    forks_.emplace(
        *mds_, *meta_,
        client::ForkClient::Base{fs_, source_.ToString(), tls_, token_, session_->subdir(), options.subdir,
                                 session_->fs().require_token(), session_->read_only()});
    InodeId top = options.restart ? options.restart->live_root : fs_root;
    if (!options.restart) {
      const auto found = ResolveDirectory(*meta_, fs_root, session_->subdir());
      if (!found) {
        return {found.error().code(), fmt::format("the token is for the directory {}, but {}",
                                                  session_->subdir(), ErrorText(found.error()))};
      }
      top = *found;
    }
    meta_->SetRoot(top);
    meta_->SetConfined(confined());
    if (const auto inode = meta_->GetInode(top); !inode) {
      return {inode.error().code(),
              fmt::format("cannot read the root directory of {}: {}", name(), ErrorText(inode.error()))};
    }
    if (!read_only_) opened.ownership->Start(/*advance_now=*/true);
    ASSIGN_OR_RETURN(layout_, meta_->FetchLayout());
    if (opened.volume != nullptr) {
      ASSIGN_OR_RETURN(space_, AttachClusterSpace(*meta_, session_->fs(), opened, read_only_));
      if (!read_only_) space_->Start();
    }
    if (layout_ != Layout{session_->fs().block_size(), session_->fs().chunk_size()}) {
      return {Code::kNotSupported,
              fmt::format("the metaservers and the MDS report different block or chunk sizes for {}; check "
                          "that all servers run the same version of curvefs",
                          name())};
    }
    return group_ != nullptr ? JoinGroup(options) : Status();
  }

  void SetRoot(InodeId top) override { meta_->SetRoot(top); }

  Status ConfigureVfs(FileSystemOptions* options) override {
    options->data.layout = layout_;
    options->data.reservation = space_;
    options->data.locate_pending_uploads = [this] { return registry_->DescribeOtherCaches(); };
    if (group_ != nullptr && confined() && !encoded())
      options->data.avoids_whole_packs = [this] { return group_->has_members(); };
    options->vfs.gather_appends = options->cluster.delegations;
    if (session_->fs().has_fork())
      options->vfs.inherited_before = {(session_->fs().fork().created_s() + 1) * 1'000'000'000};
    options->vfs.store_close = true;  // Close-to-open consistency.
    return {};
  }

  void AttachVfs(vfs::Vfs& vfs) override {
    vfs_ = &vfs;
    // Caches the root, so that the virtual files work without the metaservers.
    (void)vfs.GetAttr(meta_->root());
    {
      const MutexLock lock(mu_);
      attached_ = true;
    }
    ApplySettings(session_->fs());
    if (read_only_) return;
    auto rounds = [this] { return registry_->OtherCacheRounds(); };
    freed_ = std::make_unique<client::FreedObjectsTask>(*meta_, *objects_, kFreedObjectsInterval,
                                                        std::move(rounds), deletion_paused_);
  }

  std::string name() const override { return source_.ToString(); }
  std::string ConfigText() const override {
    return fmt::format("fs.place = \"{}\"\n{}", name(), config_text_);
  }
  Maintainer::Duties Duties(Duration trash_retention) const override {
    return {scheduled_by_service_ ? Maintainer::Duties::kNone : Maintainer::Duties::kIfClaimed,
            maintained_by_service_ ? std::nullopt : std::optional(trash_retention)};
  }
  client::MetaClient& meta() override { return *meta_; }
  client::SnapshotClient& snapshots() override { return *snapshots_; }
  client::ForkClient* forks() override { return &*forks_; }
  group::CacheGroup* group() override { return group_.get(); }
  bool confined() const override { return session_->confined(); }
  void ConfigureBackups(BackupService::Options* options) override {
    options->read_settings = [this]() -> Result<BackupService::Settings> {
      auto settings = FetchBackupSettings(*mds_, fs_, token_);
      if (settings || settings.error().code() != Code::kNotSupported) return settings;
      BackupService::Settings known{.recovery_key = session_->recovery_key()};  // The MDS runs version 0.1.0.
      const MutexLock lock(mu_);
      *known.stored.mutable_image() = image_;
      return known;
    };
  }
  bool needs_published_key() const override {
    return !description_.wrapped_key.empty() && !session_->fs().require_token();
  }
  std::vector<client::HeldLock> HeldLocks() override {
    std::vector<client::HeldLock> all;
    for (const auto& [copyset, session] : meta_->router().OpenSessions())
      std::ranges::move(session->meta->locks().All(), std::back_inserter(all));
    return all;
  }

  Status CheckRestartable(const std::string& new_token) override {
    ASSIGN_OR_RETURN(const auto mds, client::MdsClient::Create({.servers = source_.servers, .tls = tls_}));
    proto::GetFsInfoRequest request;
    request.set_fs_id(fs_.value);
    ASSIGN_OR_RETURN(const auto info, mds->Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", request));
    RETURN_IF_ERROR(new_token.empty() ? session_->CheckAdmission() : session_->CheckEquivalent(new_token));
    if (info.fs().has_volume()) return {};  // A device may not allow a second user.
    const auto store = OpenDataStore(disk_, info.fs(), objects_options_, /*read_only=*/true, nullptr);
    return StatusOnly(store);
  }

  Status ShutdownMetadata() override {
    Status finished = meta_->Finish();
    CancelRequests();  // The remaining steps must not wait for unreachable metaservers.
    freed_.reset();
    // Queued operations may still need the reservation. It is then reclaimed after the session has ended.
    if (space_ && finished.ok()) space_->Finish(/*reclaim=*/false);
    return finished;
  }

  Status OnUploadsFinished() override {
    if (!read_only_) registry_->ReportProgress(*cache_);
    return {};
  }

  void GiveUp() override {
    CancelRequests();
    registry_->Stop();
  }

  void DetachVfs() override {
    {
      const MutexLock lock(mu_);
      attached_ = false;
    }
    if (meta_) CancelRequests();  // The vfs waits for a deferred flush that is in progress.
    if (registry_) registry_->Stop();
    if (mds_) mds_->Stop();
    if (group_) group_->Leave();
    freed_.reset();
  }

  void CloseMetadata() override {
    session_.reset();
    if (space_) space_->Stop();
    meta_.reset();
  }

 private:
  std::function<proto::MountReport()> MakeReporter(const FileSystemOptions& options) {
    proto::MountReport fixed;
    fixed.set_version(options.cluster.version);
    fixed.set_pid(static_cast<uint32_t>(::getpid()));
    fixed.set_writes_back(options.stack.writeback);
    for (const std::string& dir : options.stack.cache_dirs) fixed.add_cache_dir(ToPrintable(dir));
    return [this, reporter = std::make_shared<MountReporter>(meters_, std::move(fixed))] {
      proto::MountReport report = reporter->NextReport();
      report.set_certificate_expires_s(net::CertificateExpiry(tls_));
      const MutexLock lock(mu_);
      if (attached_ && cache_ != nullptr) {
        const store::DiskCacheStats stats = cache_->stats();
        report.set_pending_upload_bytes(stats.waiting_bytes);
        report.set_cache_error(TruncatePrintable(stats.disk_problem, /*max_bytes=*/512));
      }
      if (attached_ && group_ != nullptr) *report.mutable_cache_group() = group_->MakeReport();
      if (attached_) AddLosses(vfs_->admin().ListLosses(/*find_paths=*/false), &report);
      return report;
    };
  }

  bool encoded() const {
    return description_.compress != store::Compression::kNone || !description_.wrapped_key.empty();
  }

  Status CreateGroup(const FileSystemOptions& options, Store* store) {
    const FileSystemOptions::Cluster& cluster = options.cluster;
    if (session_->fs().has_volume())
      return {Code::kInvalid, "--cache-group is not available on a volume; omit it"};
    const bool offers = !options.stack.cache_dirs.empty() && cluster.cache_listen != "none";
    store->may_serve_group = offers && session_->serves_cache();
    if (offers && !store->may_serve_group) {
      return {Code::kNotPermitted,
              "the token may not serve a cache group; use one that was created with --serve-cache, or give "
              "--cache-listen none to only read from the group"};
    }
    ASSIGN_OR_RETURN(group_, group::CacheGroup::Create({.name = cluster.cache_group,
                                                        .mds = source_.servers,
                                                        .tls = tls_,
                                                        .fs = fs_,
                                                        .token = cluster.token,
                                                        .subdir = confined() ? session_->subdir() : "",
                                                        .session = [this] { return session_->id(); }}));
    return {};
  }

  Status JoinGroup(const FileSystemOptions& options) {
    Status s;
    if (options.stack.serves_group && cache_ != nullptr) {
      group::MemberOptions member{
          .id_file = fmt::format("{}/{}/member", options.stack.cache_dirs.front(), description_.uuid),
          .capacity = options.stack.cache_bytes,
          .encoded = encoded()};
      if (!options.cluster.cache_listen.empty()) {
        ASSIGN_OR_RETURN(member.listen, net::ParseAddress(options.cluster.cache_listen));
      }
      s = group_->Serve(disk_, *cache_, *meta_, member);
    }
    if (Status joined = group_->Join(); s.ok() && joined != Code::kUnavailable && joined != Code::kFenced)
      s = std::move(joined);
    if (s.ok()) return s;
    if (!options.restart) return {Code::kInvalid, "cannot join the cache group: " + s.message()};
    LogError("failed to join the cache group after a restart", {{"error", s}});
    return {};
  }

  Status OpenWritebackRegistry(const FileSystemOptions& options) {
    ASSIGN_OR_RETURN(registry_,
                     client::WritebackRegistry::Open(disk_, session_->fs(),
                                                     {.mds = source_.servers,
                                                      .tls = options.cluster.tls,
                                                      .token = options.cluster.token,
                                                      .host = HostName(),
                                                      .dirs = options.stack.cache_dirs,
                                                      .session = [this] { return session_->id(); }}));
    if (cache_ != nullptr && !read_only_) registry_->StartReporting(*cache_);
    return {};
  }

  // Applies the settings that the MDS stores for all mounts of the file system.
  void ApplySettings(const proto::FsInfo& fs) {
    const MutexLock lock(mu_);
    if (!attached_) return;
    registry_->Reconcile(fs);
    image_ = ImageOf(fs).value_or(image_);
    image_.set_wrapped_key(session_->codes().wrapped_key());  // Only the reply to the mount request has it.
    // In a fork of a directory, the limits are the quota of that directory.
    if (meta_->fs_root() == kRootInode) meta_->quotas().SetLimits({fs.capacity(), fs.inodes()});
    maintained_by_service_ = !fs.maintenance().worker().empty();
    // A service has no key for the encrypted backups of version 0.1.0.
    scheduled_by_service_ = maintained_by_service_ && fs.maintenance().follows_schedules() &&
                            (fs.incremental_backups() || description_.wrapped_key.empty());
    deletion_paused_ = maintained_by_service_ || confined() || !opened_->may_delete();
    // A service has no key for encrypted data.
    meta_->PauseRepacking(maintained_by_service_ && description_.wrapped_key.empty());
    if (space_) {
      space_->PauseReclaiming(maintained_by_service_);
      space_->GrowLater(fs.volume().volume_size());
    }
    vfs_->admin().SetTrashRetention(std::chrono::seconds(std::min(fs.trash_s(), kMaxTrashSeconds)));
  }

  // Applies 'curvefs fs update --s3-endpoint'. After a failure, the next session refresh tries again.
  void SwitchEndpoint(const proto::FsInfo& fs, const ObjectsOptions& overrides) {
    {
      const MutexLock lock(mu_);
      if (!attached_ || !fs.has_s3()) return;
    }
    const auto url = S3StoreUrl(fs, overrides);
    const Status switched = url ? opened_->switch_endpoint(*url) : url.error();
    if (!std::exchange(endpoint_failed_, !switched.ok()) && !switched.ok()) {
      LogWarning("failed to switch to the new S3 endpoint; the previous one stays in use",
                 {{"endpoint", fs.s3().endpoint()}, {"error", switched}});
    }
  }

  void CancelRequests() {
    meta_->Stop();
    if (space_) space_->CancelWaits();
    mds_->Stop();
  }

  Disk& disk_;
  const MountSource source_;
  MountMeters& meters_;
  net::TlsFiles tls_;
  std::string token_;
  ObjectsOptions objects_options_;
  FsId fs_;
  FsDescription description_;
  Layout layout_;
  std::string config_text_;
  bool read_only_ = false;
  bool endpoint_failed_ = false;  // A failed switch has been logged. Only the session thread uses this.
  std::atomic<bool> maintained_by_service_{false}, scheduled_by_service_{false}, deletion_paused_{false};

  // The FileSystem owns these.
  const OpenedObjects* opened_ = nullptr;
  store::ObjectStore* objects_ = nullptr;
  store::DiskCacheStore* cache_ = nullptr;
  vfs::Vfs* vfs_ = nullptr;

  Mutex mu_;
  proto::FsImage image_ CURVEFS_GUARDED_BY(mu_);
  bool attached_ CURVEFS_GUARDED_BY(mu_) = false;  // The session thread may use `meta_` and `vfs_`.

  // The next three outlive the data stack.
  std::unique_ptr<group::CacheGroup> group_;
  std::unique_ptr<client::MdsClient> mds_;
  std::unique_ptr<client::WritebackRegistry> registry_;
  std::unique_ptr<client::ClusterMeta> meta_;
  std::optional<client::ClusterSnapshots> snapshots_;
  std::optional<client::ForkClient> forks_;
  std::shared_ptr<client::MdsSession> session_;  // The store holds a weak pointer, to fetch credentials.
  std::shared_ptr<client::SpaceManager> space_;  // Null unless the data is on a volume.
  std::unique_ptr<client::FreedObjectsTask> freed_;
};

}  // namespace

Result<std::unique_ptr<Backend>> MakeClusterBackend(Disk& disk, const std::string& source,
                                                    MountMeters& meters) {
  ASSIGN_OR_RETURN(MountSource parsed, ParseMountSource(source));
  return std::make_unique<ClusterBackend>(disk, std::move(parsed), meters);
}

}  // namespace curvefs::fs
