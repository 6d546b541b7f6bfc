#include "fs/cluster_fs.h"

#include <unistd.h>

#include <algorithm>
#include <utility>

#include "base/limits.h"
#include "base/log.h"
#include "cli/base64.h"
#include "fs/cluster_data.h"
#include "fs/cluster_generation.h"
#include "fs/control_commands.h"
#include "fs/find_copyset.h"
#include "fs/mount_identity.h"
#include "mount/mounts.h"

namespace curvefs::fs {
namespace {

constexpr Duration kLookForFreed = std::chrono::seconds(5);
constexpr Duration kTokenSpreads = std::chrono::seconds(20);
constexpr Duration kFind = std::chrono::seconds(4);  // to ask the MDS again, while a call waits

std::string DataFact(const std::string& data) {
  return "fs.data = \"" + data + "\"\n";
}

Result<object::s3::Credentials> KeysOf(const client::MdsSession* session) {
  const auto keys = session != nullptr ? session->s3_keys() : Fail(Code::kNotFound, "the mount ends");
  if (!keys) return Fail(Code::kNotFound, "The MDS hands out none: " + keys.error().message());
  return object::s3::Credentials{keys->access_key(), keys->secret_key(), keys->session_token()};
}

}  // namespace

Result<ClusterFs::Found> ClusterFs::FindByCopyset(Disk& disk, const ClusterFsOptions& options) {
  ASSIGN_OR_RETURN(FoundCopyset found, FindCopyset(disk, options.place, options.cluster, options.tls,
                                                   options.token, options.objects, options.vfs.read_only));
  opened_ = std::move(found.opened);
  objects_ = std::move(opened_.store);
  return Found{.fs = found.fs,
               .routes = std::move(found.routes),
               .find = nullptr,
               .facts = DataFact(std::string(kDirectoryData) + found.directory),
               .far = false};
}

Result<ClusterFs::Found> ClusterFs::FindByName(Disk& disk, const ClusterFsOptions& options) {
  ASSIGN_OR_RETURN(mds_, client::MdsClient::To({.servers = options.place.servers, .tls = options.tls}));
  auto news = [this, overrides = options.objects](const proto::FsInfo& fs) {
    Learn(fs);
    FollowEndpoint(fs, overrides);
  };
  ASSIGN_OR_RETURN(session_, client::MdsSession::Begin({.mds = options.place.servers,
                                                        .tls = options.tls,
                                                        .fs = options.place.fs,
                                                        .token = options.token,
                                                        .host = mount::HostName(),
                                                        .mount_dir = cli::AsText(options.mount_point),
                                                        .client = MountIdentity(),
                                                        .is_gone = IsGone,
                                                        .mount_point_verified = true,
                                                        .news = std::move(news)}));
  const proto::FsInfo& fs = session_->fs();
  bool read_only = options.vfs.read_only || session_->read_only();
  ASSIGN_OR_RETURN(const FsDescription description, DescriptionOf(fs));
  ObjectsOptions objects = options.objects;
  objects.other_keys = [session = std::weak_ptr(session_)] { return KeysOf(session.lock().get()); };
  if (fs.unclaimed() && !read_only) {
    RETURN_IF_ERROR(ClaimData(disk, fs, objects));
    proto::UpdateFsInfoRequest request;
    request.set_fs_name(fs.fs_name());
    request.set_claimed(true);
    const auto updated = mds_->Call<proto::UpdateFsInfoResponse>("MdsService/UpdateFsInfo", request);
    if (!updated) return Fail(updated.error());
  }
  ASSIGN_OR_RETURN(auto metadata, MakeClusterGeneration({.name = options.place.ToString(),
                                                         .fs = FsId(fs.fs_id()),
                                                         .mds = options.place.servers,
                                                         .cluster = options.cluster,
                                                         .tls = options.tls,
                                                         .token = options.token}));
  ASSIGN_OR_RETURN(opened_, OpenData(disk, fs, objects, read_only, std::move(metadata)));
  read_only |= !opened_.writable.ok();
  ASSIGN_OR_RETURN(
      DataStack stack,
      MakeDataStack(
          disk, StackOwner(description, options.place.ToString(), [this] { return waiting_->Announce(); }),
          std::move(opened_.store), options.stack, read_only ? StackUse::kMountReadOnly : StackUse::kMount));
  objects_ = std::move(stack.objects);
  cache_ = stack.cache;
  ASSIGN_OR_RETURN(waiting_, client::WritebackRegistry::Open(disk, fs,
                                                             {.mds = options.place.servers,
                                                              .tls = options.tls,
                                                              .token = options.token,
                                                              .host = mount::HostName(),
                                                              .dirs = options.stack.cache_dirs,
                                                              .session = [this] { return session_->id(); }}));
  if (cache_ != nullptr && !read_only) waiting_->Follow(*cache_);
  Found found{.fs = FsId(fs.fs_id()),
              .facts = DataFact(DataText(fs)) + CodesText(description),
              .far = fs.has_s3(),
              .encrypted = !description.wrapped_key.empty()};
  if (cache_ != nullptr) {
    found.facts += "fs.cache = \"" + options.stack.cache_dirs.front() + "/" + fs.uuid() + "\"\n";
  }
  ASSIGN_OR_RETURN(found.routes, client::FindRoutes(*mds_, fs.fs_id()));
  // Calls that wait for the copyset ask with a short patience of their own.
  ASSIGN_OR_RETURN(
      mds_, client::MdsClient::To(
                {.servers = options.place.servers, .tls = options.tls, .timeout = kFind, .silence = kFind}));
  found.find = [this, id = fs.fs_id()] { return client::FindRoutes(*mds_, id); };
  return found;
}

// What holds for all mounts of the file system.
void ClusterFs::Learn(const proto::FsInfo& fs) {
  const MutexLock lock(news_mu_);
  if (!takes_news_) return;
  meta_->SetLimits({fs.capacity(), fs.inodes()});
  vfs_->KeepTrash(std::chrono::seconds(std::min(fs.trash_s(), kMaxTrashSeconds)));
}

// Applies 'curvefs fs update --s3-endpoint'. After a failure, the next session refresh tries again.
void ClusterFs::FollowEndpoint(const proto::FsInfo& fs, const ObjectsOptions& overrides) {
  {
    const MutexLock lock(news_mu_);
    if (!takes_news_ || !fs.has_s3()) return;
  }
  const auto place = S3Place(fs, overrides);
  const Status switched = place ? opened_.switch_endpoint(*place) : place.error();
  if (!std::exchange(endpoint_failed_, !switched.ok()) && !switched.ok()) {
    Log(LogLevel::kWarning,
        "failed to switch to the new S3 endpoint; the previous one stays in use endpoint=" +
            fs.s3().endpoint() + " error=" + switched.ToString());
  }
}

// The directory that a token is for.
Result<InodeId> ClusterFs::FindRootOf(const std::string& subdir) {
  InodeId at = kRootInode;
  for (size_t begin = 1; begin < subdir.size();) {
    const std::string name = subdir.substr(begin, subdir.find('/', begin) - begin);
    begin += name.size() + 1;
    auto inode = meta_->Lookup(at, name);
    if (inode && !inode->is_dir()) inode = Fail(Code::kNotDirectory);
    if (!inode)
      return Fail(inode.error().code(), "the token is for the directory " + subdir + ", and '" + name +
                                            "' of it: " + inode.error().ToString());
    at = inode->id;
  }
  return at;
}

// Those that a mount takes when it is alone. Gives who says which closed files may wait; null: none may.
Result<vfs::KeptBack*> ClusterFs::UseLeases(const ClusterFsOptions& options) {
  const bool confined = session_ && session_->confined();
  client::CopysetClient* sole = meta_->SoleCopyset().copyset;
  if (options.write_lease && (confined || sole == nullptr))
    return Fail(
        Code::kNotSupported,
        (confined ? "--write-lease takes the whole file system, and the token is for a directory"
                  : "--write-lease is for file systems of one partition, and " + place_ + " has several") +
            "; leave it out, or take --early-answers");
  if (read_only_ || confined || sole == nullptr) return nullptr;
  auto store = [this](const std::vector<InodeId>& inodes) { return vfs_->Store(inodes).ok(); };
  if (options.write_lease) {
    leased_ = std::make_unique<client::LeasedMeta>(
        *meta_, client::WriteLease::Options{.store = store, .timeout = options.timeout});
    return options.keep_back ? &leased_->kept_back() : nullptr;
  }
  if (options.keep_back)
    content_ = std::make_unique<client::ContentLease>(*sole, client::ContentLease::Options{.store = store});
  return content_.get();
}

Result<std::unique_ptr<ClusterFs>> ClusterFs::Open(Disk& disk, ClusterFsOptions options) {
  std::unique_ptr<ClusterFs> fs(new ClusterFs);
  const bool by_name = options.place.by_name();
  fs->draining_ = std::move(options.draining);
  fs->place_ = options.place.ToString();
  ASSIGN_OR_RETURN(Found found, by_name ? fs->FindByName(disk, options) : fs->FindByCopyset(disk, options));
  options.vfs.read_only |= (fs->session_ && fs->session_->read_only()) || !fs->opened_.writable.ok();
  fs->read_only_ = options.vfs.read_only;
  if (fs->read_only_) found.facts += "fs.read_only = true\n";
  options.vfs.gather_appends = options.keep_back && !options.write_lease;
  client::ClusterMetaOptions to;
  to.client.cluster = options.cluster;
  ASSIGN_OR_RETURN(to.client.connection.tls, net::LoadTls(options.tls));
  to.client.fs = found.fs;
  to.client.owner = options.owner;
  to.client.token = options.token;
  to.client.timeout = options.timeout;
  to.client.early = options.early_answers;
  to.routes = std::move(found.routes);
  to.find = std::move(found.find);
  if (by_name) to.token_spreads = kTokenSpreads;
  ASSIGN_OR_RETURN(fs->meta_, client::ClusterMeta::Open(std::move(to)));
  InodeId root = kRootInode;
  if (fs->session_) {
    ASSIGN_OR_RETURN(root, fs->FindRootOf(fs->session_->subdir()));
  }
  fs->meta_->SetRoot(root);
  if (auto found = fs->meta_->GetInode(root); !found) {
    return Fail(found.error().code(), "the root directory of " + options.place.ToString() +
                                          " cannot be read: " + found.error().ToString());
  }
  if (!fs->read_only_) fs->opened_.ownership->Start(/*advance_now=*/true);
  ASSIGN_OR_RETURN(options.cache.layout, fs->meta_->LearnLayout());
  if (by_name &&
      options.cache.layout != Layout{fs->session_->fs().block_size(), fs->session_->fs().chunk_size()})
    return Fail(Code::kNotSupported, "the metaservers of " + fs->place_ +
                                         " are older than the MDS, or were when it was made, and do not know "
                                         "its sizes of blocks and chunks");
  if (found.far) TuneForS3(options.objects, &options.cache);
  if (found.encrypted) RETURN_IF_ERROR(TuneForEncryption(&options.cache));
  // What others have in the store must not come to depend on a cache disk of this machine.
  options.cache.tidies = !options.vfs.read_only && !options.stack.writeback;
  std::function<Result<client::CacheRounds>()> rounds;
  if (by_name) {
    options.cache.elsewhere = [caches = fs->waiting_.get()] { return caches->Elsewhere(); };
    rounds = [caches = fs->waiting_.get()] { return caches->Others(); };
  }
  options.vfs.stats_text = [p = fs.get()] {
    return p->opened_.stats_text() + (p->content_ ? p->content_->StatsText() : std::string()) +
           (p->cache_ != nullptr ? CacheStatsText(p->cache_->stats()) : std::string());
  };
  if (fs->cache_ != nullptr) options.vfs.lost_objects = [cache = fs->cache_] { return cache->lost(); };
  options.vfs.store_close = true;  // what one mount has closed another reads
  options.vfs.config_text =
      "fs.place = \"" + options.place.ToString() + "\"\n" + found.facts + options.vfs.config_text;
  AddControlCommands(fs->control_, *fs);
  options.vfs.control = [server = &fs->control_](const std::string& request, vfs::ControlReply& reply) {
    server->Serve(request, reply);
  };
  options.vfs.control_uid = ::geteuid();
  ASSIGN_OR_RETURN(options.vfs.kept_back, fs->UseLeases(options));
  fs->vfs_ =
      std::make_unique<vfs::Vfs>(fs->meta(), *fs->objects_, options.cache, options.vfs, Clock::System());
  (void)fs->vfs_->GetAttr(root);  // from now on the virtual files are reachable without the metaservers
  if (fs->session_) {
    {
      const MutexLock lock(fs->news_mu_);
      fs->takes_news_ = true;
    }
    fs->Learn(fs->session_->fs());
  }
  if (!options.vfs.read_only) {
    fs->freed_ = std::make_unique<client::FreedObjects>(*fs->meta_, *fs->objects_, found.fs, kLookForFreed,
                                                        std::move(rounds));
    if (by_name && !fs->session_->confined()) fs->trash_ = std::make_unique<TrashLoop>(*fs->vfs_);
  }
  return fs;
}

void ClusterFs::StopCalls() {
  if (content_) content_->Stop();
  if (leased_) leased_->Stop();
  meta_->Stop();
  if (mds_) mds_->Stop();
}

void ClusterFs::GiveUp() {
  gave_up_ = true;
  StopCalls();
  if (waiting_) waiting_->Stop();
}

Status ClusterFs::FinishUploads() {
  ASSIGN_OR_RETURN(const bool all, FinishUploads(*cache_, place_, [&](uint64_t objects, uint64_t bytes) {
                     return !gave_up_ && (!draining_ || draining_(objects, bytes));
                   }));
  if (all && !read_only_) waiting_->Say(*cache_);
  return {};
}

Status ClusterFs::Shutdown() {
  if (Status stored = vfs_->Shutdown(); !stored.ok()) {
    opened_.give_up();  // background retries must not delay the exit
    return stored;
  }
  if (content_) content_->Finish();
  if (leased_) leased_->Finish();
  meta_->Finish();
  StopCalls();  // nothing that is left to do is worth waiting for metaservers that are away
  trash_.reset();
  freed_.reset();
  if (cache_ != nullptr) RETURN_IF_ERROR(FinishUploads());
  if (opened_.ownership) opened_.ownership->Finish();
  opened_.give_up();  // whoever still asks the store does so for nothing
  return CheckNoUploadsLost(cache_);
}

ClusterFs::~ClusterFs() {
  {
    const MutexLock lock(news_mu_);
    takes_news_ = false;
  }
  if (content_ || leased_) StopCalls();  // they use the vfs
  if (content_) content_->Finish();
  if (leased_) leased_->Finish();
  if (waiting_) waiting_->Stop();
  if (mds_) mds_->Stop();
}

}  // namespace curvefs::fs
