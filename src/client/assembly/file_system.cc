#include "client/assembly/file_system.h"

#include <unistd.h>

#include <algorithm>
#include <utility>

#include "client/assembly/backend.h"
#include "client/features/buckets/buckets.h"
#include "client/features/cache_group/cache_group.h"
#include "client/features/maintenance/maintainer.h"
#include "client/features/snapshots/snapshot_meta.h"
#include "client/local_state/mount_source.h"
#include "client/meta/walk_tree.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/wording.h"
#include "store/foreign_store.h"

namespace curvefs::fs {
namespace {

// The options of a mount can squash more users than its token does, but never fewer.
Result<meta::Squash> CombineSquash(const meta::Squash& options, meta::Squash token) {
  if (!token.enabled()) return options;
  if ((options.uid != meta::kAnonymousId && options.uid != token.uid) ||
      (options.gid != meta::kAnonymousId && options.gid != token.gid)) {
    return Fail(Code::kInvalid,
                fmt::format("the token squashes users to {}:{}; omit --anon-uid and --anon-gid", token.uid,
                            token.gid));
  }
  token.mode = std::max(token.mode, options.mode);
  return token;
}

Status RefuseToCache(const store::ForeignBlock&, uint64_t, std::span<char>) {
  return {Code::kNotSupported,
          "the disk cache of an encrypted file system holds no imported data; run 'curvefs import --copy'"};
}

}  // namespace

Result<std::unique_ptr<FileSystem>> FileSystem::Open(std::string source, FileSystemOptions options) {
  return Open(Disk::Posix(), Clock::System(), std::move(source), std::move(options));
}

Result<std::unique_ptr<FileSystem>> FileSystem::Open(Disk& disk, const Clock& clock, std::string source,
                                                     FileSystemOptions options,
                                                     std::unique_ptr<store::ObjectStore> store) {
  std::unique_ptr<FileSystem> fs(new FileSystem());
  fs->is_cluster_ = IsClusterSource(source);
  if (fs->is_cluster_) {
    ASSIGN_OR_RETURN(fs->backend_, MakeClusterBackend(disk, source, fs->meters_));
  } else {
    fs->backend_ = MakeStandaloneBackend(disk, clock, std::move(source), std::move(store));
  }
  RETURN_IF_ERROR(fs->Init(disk, clock, std::move(options)));
  return fs;
}

Status FileSystem::Init(Disk& disk, const Clock& clock, FileSystemOptions options) {
  on_pending_uploads_ = std::move(options.on_pending_uploads);
  kernel_read_only_ = std::move(options.kernel_read_only);
  options.vfs.read_only |= !options.snapshot.empty();
  options.objects.deletion_optional = true;

  ASSIGN_OR_RETURN(Backend::Store store, backend_->OpenStore(options));
  opened_ = std::move(store.opened);
  const FsDescription description = store.owner->fs;
  is_fork_ = !store.fork_uuid.empty();
  uuid_ = is_fork_ ? store.fork_uuid : description.uuid;
  // The kernel's inode ids would refer to unrelated files.
  if (options.restart && !options.restart->uuid.empty() && options.restart->uuid != uuid()) {
    return {Code::kStale,
            fmt::format("{} is no longer the file system that was mounted; unmount and mount again",
                        backend_->name())};
  }
  ASSIGN_OR_RETURN(squash_, CombineSquash(options.squash, store.squash));
  opened_.store = store::MakeMeteredStore(std::move(opened_.store), meters_.store);
  uncached_store_ = opened_.store.get();
  if (opened_.volume != nullptr && options.stack.writeback) {
    return {
        Code::kInvalid,
        "--writeback is not available on a volume, where an object has a location only once it is written; "
        "omit it. --cache-dir alone provides a read cache"};
  }
  read_only_ = options.vfs.read_only || store.read_only || !opened_.writable.ok();
  options.vfs.read_only = read_only_;
  const StackUse use = read_only_ ? StackUse::kMountReadOnly : StackUse::kMount;
  buckets_ = std::make_unique<Buckets>(disk, store.url, store.options);
  options.data.foreign_latency = [this] { return buckets_->latency(); };
  // Foreign data is plaintext, so in an encrypted file system it enters the stack above the disk cache.
  const bool encrypted = !description.wrapped_key.empty();
  wrapped_key_ = description.wrapped_key;
  const store::ForeignReader read_foreign = [this](const auto& block, uint64_t offset, std::span<char> out) {
    const SteadyTime began = Clock::System().Steady();
    const Status s = buckets_->Read(block, offset, out);
    meters_.store.Count(store::StoreMeter::kGet, Clock::System().Steady() - began, s, out.size());
    return s;
  };
  opened_.store =
      store::MakeForeignStore(std::move(opened_.store), encrypted ? &RefuseToCache : read_foreign);
  options.stack.skip_hung_cache = options.restart.has_value();
  options.stack.borrow_busy_cache |= store.shares_cache;
  if (group() != nullptr) {
    options.stack.add_group = std::bind_front(&group::GroupReader::Wrap, &group()->reader());
    options.stack.serves_group = store.may_serve_group;
  }
  ASSIGN_OR_RETURN(
      stack_, MakeDataStack(disk, *store.owner, std::move(opened_.store), options.stack, use, store.new_key));
  if (encrypted) stack_.objects = store::MakeForeignStore(std::move(stack_.objects), read_foreign);
  if (stack_.cache == nullptr) options.stack.cache_dirs.clear();  // A borrowed cache is not this client's.
  RETURN_IF_ERROR(backend_->OpenMetadata(options, opened_, stack_));
  const auto top = options.restart
                       ? options.restart->live_root
                       : ResolveDirectory(backend_->meta(), backend_->meta().root(), options.subdir);
  if (!top) {
    return {top.error().code(), fmt::format("cannot mount the directory {} of {}: {}", options.subdir,
                                            backend_->name(), ErrorText(top.error()))};
  }
  backend_->SetRoot(*top);

  if (store.url.in_s3()) TuneForS3(options.objects, &options.data);
  if (stack_.cache != nullptr && store.url.in_s3()) options.data.disk_cache_bytes = options.stack.cache_bytes;
  options.data.store_latency = opened_.latency;
  if (opened_.volume != nullptr) {
    ASSIGN_OR_RETURN(const DiskSpace space, stack_.objects->Space());
    TuneForVolume(space.total_bytes, &options.data);
  }
  options.data.compact_existing_data = !read_only_ && !is_fork_;  // A fork would stop sharing what it reads.
  if (encrypted) {
    options.data.encrypted = true;
    options.data.inline_max = options.data.staged_max = 0;  // The metadata is not encrypted.
  }
  RETURN_IF_ERROR(backend_->ConfigureVfs(&options));
  options.vfs.config_text =
      fmt::format("{}fs.compress = \"{}\"\nfs.encrypted = {}\n{}{}", backend_->ConfigText(),
                  store::CompressionName(description.compress), options.data.encrypted,
                  read_only_ ? "fs.read_only = true\n" : "", options.vfs.config_text);
  if (squash_.enabled()) {
    options.vfs.config_text += fmt::format("fs.squash = \"{}\"\nfs.anon_uid = {}\nfs.anon_gid = {}\n",
                                           squash_.all() ? "all" : "root", squash_.uid, squash_.gid);
    options.vfs.kernel_times = false;  // See SessionOptions::squash.
  }
  options.vfs.stats_text = [this] {
    auto s3 = buckets_->stats();
    if (opened_.s3_stats) s3 = s3.value_or(store::cloud::ClientStats()) += opened_.s3_stats();
    return opened_.stats_text() + (s3 ? store::cloud::StatsText(*s3) : "") +
           (stack_.cache != nullptr ? CacheStatsText(stack_.cache->stats()) : "") +
           (group() != nullptr ? group()->StatsText() : "") + meters_.StatsText();
  };
  buckets_->Attach(backend_->snapshots(), stack_.key);
  meta_ = std::make_unique<client::SnapshotMeta>(backend_->meta(), backend_->snapshots());
  meta_->RestoreParts(options.snapshot_parts, options.on_snapshot_part);
  if (!options.snapshot.empty()) RETURN_IF_ERROR(meta_->MountSnapshot(options.snapshot));
  if (options.run_command) {
    options.vfs.control = [this, run = options.run_command](const std::string& request,
                                                            vfs::ControlReply& reply) {
      ServeControlRequest(request, reply, std::bind_front(run, std::ref(*this)));
    };
  }
  options.vfs.control_uid = ::geteuid();
  if (stack_.cache != nullptr) options.vfs.lost_objects = [cache = stack_.cache] { return cache->lost(); };
  if (opened_.ownership != nullptr)
    options.vfs.check_change = [ownership = opened_.ownership] { return ownership->CheckMetadataChange(); };

  vfs_ = vfs::MakeVfs(*meta_, *stack_.objects, options.data, options.vfs, clock);
  backend_->AttachVfs(*vfs_);
  const Status writable =
      read_only_               ? Status(Code::kReadOnly, "the mount is read-only")
      : store.squash.enabled() ? Status(Code::kAccessDenied, "the token squashes root")
      : backend_->confined()
          ? Status(Code::kAccessDenied,
                   "snapshots and backups cover the whole file system, so they need a token for all of it")
          : Status();
  StartMaintainer(writable, store.url.in_s3(), clock, options.standalone.copyset.background);
  return {};
}

void FileSystem::StartMaintainer(const Status& writable, bool in_s3, const Clock& clock, bool background) {
  Maintainer::Options options;
  options.snapshots = {
      .check_writable = [this, writable] { return writable.ok() ? CheckWritable() : writable; },
      .flush = [this] { return vfs_->SyncFs(); },
      .on_change =
          [this](std::string_view name) {
            vfs_->kernel_cache().NoteExternalChange(kSnapshotsDirectory, name);
          },
      .enable_cuts = [this] { return backend_->RaiseFormat(kDirFormatWithCuts); },
      .on_removed =
          [this](InodeId dir, std::span<const meta::DirEntry> removed) {
            std::vector<std::string_view> names;
            for (const meta::DirEntry& entry : removed) {
              names.push_back(entry.name);
              vfs_->admin().NoteUnlinked(entry.inode);
              vfs_->kernel_cache().NoteExternalChange(entry.inode.id, "");
            }
            vfs_->kernel_cache().NoteExternalChanges(dir, names);
          }};
  options.backups = {.in_s3 = in_s3,
                     .on_volume = opened_.volume != nullptr,
                     .key = stack_.key,
                     .may_delete = opened_.may_delete};
  backend_->ConfigureBackups(&options.backups);
  maintainer_ = std::make_unique<Maintainer>(backend_->snapshots(), *meta_, *uncached_store_,
                                             meta_->SharedClock(clock), std::move(options));
  if (!writable.ok() || !background) return;
  if (backend_->needs_published_key()) {
    if (const Status s = maintainer_->backups().PublishKey(); !s.ok())
      LogWarning("failed to give the servers the key for backups", {{"error", s}});
  }
  maintainer_->Start([this]() -> Maintainer::Duties {
    if (vfs_->admin().remounted_read_only()) return {};
    return backend_->Duties(vfs_->admin().trash_retention());
  });
}

FileSystem::FileSystem() = default;

FileSystem::~FileSystem() {
  if (backend_ == nullptr) return;
  if (maintainer_) maintainer_->Cancel();
  if (buckets_) buckets_->GiveUp();
  backend_->DetachVfs();
  maintainer_.reset();
  vfs_.reset();
  backend_->CloseMetadata();
}

Status FileSystem::CheckWritable() const {
  return read_only_ || vfs_->admin().remounted_read_only() ? Status(Code::kReadOnly, "the mount is read-only")
                                                           : Status();
}

void FileSystem::NoteRemount() {
  if (!kernel_read_only_) return;
  // The flag is read again after each store, so that a concurrent call cannot leave an outdated value.
  for (bool flag; (flag = kernel_read_only_()) != vfs_->admin().remounted_read_only();)
    vfs_->admin().SetRemountedReadOnly(flag);
}

Status FileSystem::Shutdown() {
  // In a cluster a job may be blocked on a metaserver until ShutdownMetadata cancels its request.
  is_cluster_ ? maintainer_->Cancel() : maintainer_->Stop();
  if (Status flushed = vfs_->Shutdown(); !flushed.ok()) {
    backend_->OnFlushFailed();
    opened_.give_up();  // Background retries must not delay the exit.
    return flushed;
  }
  RETURN_IF_ERROR(backend_->ShutdownMetadata());
  maintainer_->Stop();
  if (stack_.cache != nullptr) RETURN_IF_ERROR(FinishUploads());
  if (opened_.ownership) opened_.ownership->Finish();
  opened_.give_up();  // Any remaining request, such as a prefetch, is no longer needed.
  RETURN_IF_ERROR(backend_->MarkClean());
  RETURN_IF_ERROR(CheckNoUploadsLost(stack_.cache));
  return vfs_->CheckLossesReported();
}

Status FileSystem::FinishUploads() {
  const auto keep_waiting = [this](uint64_t objects, uint64_t bytes) {
    return !gave_up_ && (!on_pending_uploads_ || on_pending_uploads_(objects, bytes));
  };
  ASSIGN_OR_RETURN(const bool finished, DrainUploads(*stack_.cache, backend_->name(), keep_waiting));
  return finished ? backend_->OnUploadsFinished() : Status();
}

Result<std::optional<Timestamp>> FileSystem::ProbeStore() {
  if (opened_.volume != nullptr) {
    const auto superblock = opened_.volume->ReadSuperblock();
    if (!superblock) return Fail(superblock.error());
  } else if (!read_only_ && opened_.may_delete()) {
    const Result<Timestamp> now = uncached_store_->StoreTime();
    if (now) return *now;
    if (now.error().code() != Code::kNotSupported) return Fail(now.error());
  } else if (const auto stat = uncached_store_->Stat({}); !stat && stat.error().code() != Code::kNotFound) {
    return Fail(stat.error());
  }
  return std::nullopt;
}

void FileSystem::GiveUp() {
  gave_up_ = true;
  buckets_->GiveUp();
  backend_->GiveUp();
}

client::MetaClient& FileSystem::meta() {
  return *meta_;
}

client::ForkClient* FileSystem::forks() {
  return backend_->forks();
}

group::CacheGroup* FileSystem::group() {
  return backend_->group();
}

store::Warmable* FileSystem::warmable() {
  if (group() != nullptr) return &group()->reader();
  return stack_.cache;
}

InodeId FileSystem::root() const {
  return meta_->root();
}

Status FileSystem::EnableImports() {
  return backend_->RaiseFormat(kDirFormatWithImports);
}

Status FileSystem::CheckRestartable(const std::string& new_token) {
  // A process cannot exit while it waits for a disk.
  if (cache() != nullptr) cache()->ProbeDisks();
  if (const auto stats = cache() != nullptr ? cache()->stats() : store::DiskCacheStats(); stats.disk_stalled)
    return {Code::kUnavailable, stats.disk_problem};
  return backend_->CheckRestartable(new_token);
}

InodeId FileSystem::live_root() const {
  return backend_->meta().root();
}

std::vector<client::HeldLock> FileSystem::HeldLocks() {
  return backend_->HeldLocks();
}

FsDir* FileSystem::dir() const {
  return backend_->dir();
}

metaserver::StandaloneStore* FileSystem::copyset() {
  return backend_->copyset();
}

}  // namespace curvefs::fs
