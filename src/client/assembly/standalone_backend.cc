// The backend of a standalone file system: a local directory and one copyset inside this process.
#include <absl/strings/str_split.h>
#include <unistd.h>

#include <random>
#include <utility>

#include "client/assembly/backend.h"
#include "client/assembly/backup_settings.h"
#include "client/assembly/local_meta.h"
#include "client/features/backup/backup.h"
#include "client/features/volumes/volume_space.h"
#include "client/local_state/token_file.h"
#include "common/base/format.h"
#include "common/base/uuid.h"
#include "meta/model/store_generation.h"

namespace curvefs::fs {
namespace {

// The SplitMix64 generator (Steele, Lea and Flood, 2014).
uint64_t SplitMix(uint64_t* state) {
  uint64_t z = *state += 0x9e3779b97f4a7c15;
  z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9;
  z = (z ^ z >> 27) * 0x94d049bb133111eb;
  return z ^ z >> 31;
}

uint64_t RandomSeed() {
  std::random_device device;
  return uint64_t{device()} << 32 | device();
}

// Returns the last component of `path`.
std::string DefaultFsName(const std::string& path) {
  const std::vector<std::string> names = absl::StrSplit(path, '/', absl::SkipEmpty());
  return names.empty() ? "curvefs" : names.back();
}

class StandaloneBackend final : public Backend {
 public:
  StandaloneBackend(Disk& disk, const Clock& clock, std::string path,
                    std::unique_ptr<store::ObjectStore> store)
      : disk_(disk), clock_(clock), path_(std::move(path)), test_store_(std::move(store)) {}

  Result<Store> OpenStore(const FileSystemOptions& options) override {
    objects_options_ = options.objects;
    Store store;
    RETURN_IF_ERROR(OpenDirectory(options, &store.new_key));
    if (test_store_) {
      store.opened.store = std::move(test_store_);
    } else {
      ASSIGN_OR_RETURN(store.opened, OpenObjectStore(options));
    }
    const FsDescription& description = dir_->description();
    if (!description.ready()) RETURN_IF_ERROR(store.opened.writable);
    store.owner.emplace(*dir_);
    store.url = description.url;
    store.options = options.objects;
    return store;
  }

  Status OpenMetadata(const FileSystemOptions& options, const OpenedObjects& opened,
                      const DataStack& stack) override {
    opened_ = &opened;
    const bool read_only = options.vfs.read_only;
    const uint64_t generation = dir_->description().store_generation;
    RETURN_IF_ERROR(OpenCopyset(options, *stack.objects));
    if (!read_only) RETURN_IF_ERROR(SkipObjectIds(generation, options.stack.writeback));
    if (!read_only && options.restart && options.restart->crashed) RETURN_IF_ERROR(SkipInodeIds());
    if (opened.volume != nullptr) {
      ASSIGN_OR_RETURN(space_, AttachLocalSpace(*copyset_, opened, read_only));
    }
    if (!dir_->description().ready()) {
      RETURN_IF_ERROR(copyset_->Sync());
      proto::BackupSettings settings;
      settings.set_incremental(true);
      RETURN_IF_ERROR(WriteBackupSettings(disk_, path_, settings));
      RETURN_IF_ERROR(dir_->MarkReady());
    }
    if (opened.ownership && !read_only) opened.ownership->Start(opened.reached());
    meta_ = std::make_unique<LocalMeta>(*copyset_, options.standalone.sync_metadata);
    return {};
  }

  void SetRoot(InodeId top) override { meta_->SetRoot(top); }

  Status ConfigureVfs(FileSystemOptions* options) override {
    options->data.max_commit_delay = Duration::max();  // gc cannot run while the directory is locked.
    // A copy of a cluster file system has the layout of its original.
    options->data.layout = {dir_->description().block_size, dir_->description().chunk_size};
    options->data.reservation = space_;
    DescribeImage(dir_->description(), &image_);
    ASSIGN_OR_RETURN(const bool has_key, disk_.Exists(path_ + kRecoveryKeyFile));
    if (has_key) {
      ASSIGN_OR_RETURN(recovery_key_, ReadRecoveryKey(path_ + kRecoveryKeyFile));
    }
    image_.set_require_token(has_key);
    image_.set_trash_s(static_cast<uint64_t>(options->vfs.trash / std::chrono::seconds(1)));
    return {};
  }

  std::string name() const override { return dir_->path(); }

  std::string ConfigText() const override {
    const FsDescription& d = dir_->description();
    const StoreUrl& url = d.url;
    std::string text = fmt::format(
        "fs.dir = \"{}\"\nfs.uuid = \"{}\"\nfs.name = \"{}\"\nfs.engine = \"{}\"\nfs.format = {}\n"
        "fs.chunk_size = {}\nfs.block_size = {}\nfs.data = \"{}\"\n",
        dir_->path(), d.uuid, d.name, EngineName(d.engine), d.format, d.chunk_size, d.block_size,
        url.data.empty() ? dir_->objects_dir() : url.data);
    if (url.in_s3()) {
      text += fmt::format(
          "fs.s3_endpoint = \"{}\"\nfs.s3_region = \"{}\"\nfs.s3_style = \"{}\"\nfs.s3_ca = \"{}\"\n"
          "fs.s3_sse = \"{}\"\nfs.s3_storage_class = \"{}\"\n",
          url.s3_endpoint, url.s3_region, url.s3_style, url.s3_ca, url.s3_sse, url.s3_storage_class);
    }
    return text;
  }

  Maintainer::Duties Duties(Duration trash_retention) const override {
    return {Maintainer::Duties::kAlways,
            trash_retention > Duration() ? std::optional(trash_retention) : std::nullopt};
  }
  client::MetaClient& meta() override { return *meta_; }
  client::SnapshotClient& snapshots() override { return *meta_; }
  void ConfigureBackups(BackupService::Options* options) override {
    options->read_settings = [this]() -> Result<BackupService::Settings> {
      ASSIGN_OR_RETURN(proto::BackupSettings stored, ReadBackupSettings(disk_, path_));
      *stored.mutable_image() = image_;
      // The last step of a move to the replica may have been interrupted.
      const StoreUrl& url = dir_->description().url;
      if (ReplicaUrl(stored.replica()) == url.data && stored.replica().s3().endpoint() == url.s3_endpoint)
        stored.clear_replica();
      ASSIGN_OR_RETURN(const bool writes_back, disk_.Exists(path_ + "/writeback"));
      return BackupService::Settings{std::move(stored), recovery_key_, writes_back};
    };
    options->open_replica = [this](const proto::BackupSettings& settings) {
      return OpenReplicaStore(disk_, settings,
                              {.s3_ca = objects_options_.s3_ca, .mount_point = objects_options_.mount_point},
                              MakeDirGeneration(*dir_));
    };
  }
  Status RaiseFormat(uint32_t format) override { return dir_->RaiseFormat(format); }
  FsDir* dir() const override { return dir_.get(); }
  metaserver::StandaloneStore* copyset() override { return copyset_.get(); }

  Status CheckRestartable(const std::string&) override {
    constexpr size_t kMaxBytes = 1 << 20;
    const std::string file = path_ + "/curvefs.toml";
    ASSIGN_OR_RETURN(const std::string text, disk_.ReadWholeFile(file, kMaxBytes));
    ASSIGN_OR_RETURN(const FsDescription found, ParseDescription(text, file));
    if (found.uuid != dir_->description().uuid)
      return {Code::kStale, fmt::format("{} now contains another file system", path_)};
    if (!found.url.in_s3()) return {};
    ASSIGN_OR_RETURN(const StoreUrl url,
                     ResolveStoreUrl(found.url, /*fresh=*/false, objects_options_, path_));
    const auto store = OpenS3Objects(disk_, found, url, objects_options_, ObjectsUse::kRead);
    return StatusOnly(store);
  }

  // Preserves the metadata of the files that were flushed.
  void OnFlushFailed() override { (void)copyset_->Sync(); }
  Status ShutdownMetadata() override {
    RETURN_IF_ERROR(copyset_->Shutdown());
    if (space_ == nullptr) return {};
    space_->Finish(/*reclaim=*/true);
    return copyset_->Sync();
  }
  Status OnUploadsFinished() override { return RemoveWritebackMark(disk_, *dir_); }

  Status MarkClean() override {
    // The objects that a crash left behind have been deleted only if the store was reachable and writable.
    if (opened_->reached() && opened_->writable.ok()) dir_->MarkRecovered();
    return dir_->MarkClean();
  }

  void CloseMetadata() override {
    if (space_) space_->Stop();
    meta_.reset();
    copyset_.reset();
  }

 private:
  // Locks the directory, and describes a new file system in it if it is empty.
  Status OpenDirectory(const FileSystemOptions& options, std::optional<DataKey>* new_key) {
    const FileSystemOptions::Standalone& local = options.standalone;
    random_ = local.seed != 0 ? local.seed : RandomSeed();
    FsDescription fresh;
    const uint64_t high = SplitMix(&random_);
    fresh.uuid = UuidFromBits(high, SplitMix(&random_));
    fresh.name = DefaultFsName(path_);
    fresh.engine = local.engine.value_or(metaserver::MetaEngine::kMemory);
    if (options.objects.data) {
      ASSIGN_OR_RETURN(fresh.url, ResolveStoreUrl({}, /*fresh=*/true, options.objects, path_));
    }
    ASSIGN_OR_RETURN(const bool exists, disk_.Exists(path_ + "/curvefs.toml"));
    if (!exists) RETURN_IF_ERROR(InitCodecs(options.stack, &fresh, new_key));

    const FsDir::Create create = options.restart ? FsDir::Create::kNo : FsDir::Create::kIfEmpty;
    ASSIGN_OR_RETURN(dir_, FsDir::Open(disk_, path_, create, fresh, local.holder, options.vfs.read_only));
    const metaserver::MetaEngine engine = dir_->description().engine;
    if (!local.engine || *local.engine == engine) return {};
    return {Code::kInvalid,
            fmt::format("{} was created with the {} engine, which a mount cannot change; omit --meta-engine, "
                        "or convert the metadata with 'curvefs dump' and 'curvefs load --meta-engine'",
                        dir_->path(), EngineName(engine))};
  }

  Result<OpenedObjects> OpenObjectStore(const FileSystemOptions& options) {
    const FsDescription& description = dir_->description();
    const bool read_only = options.vfs.read_only;
    ASSIGN_OR_RETURN(const StoreUrl url,
                     ResolveStoreUrl(description.url, !description.ready(), options.objects, dir_->path()));
    const ObjectsUse use = read_only             ? ObjectsUse::kRead
                           : description.ready() ? ObjectsUse::kUse
                                                 : ObjectsUse::kCreate;
    // A disk cache can serve reads during an outage of a known endpoint. New settings must be verified.
    const bool may_be_unreachable =
        use != ObjectsUse::kCreate && url == description.url && !options.stack.cache_dirs.empty();
    auto opened = OpenObjects(disk_, *dir_, url, options.objects, use, may_be_unreachable);
    if (!opened) {
      const std::string at = options.objects.mount_point.empty() ? "MNT" : options.objects.mount_point;
      return Fail(SuggestImport(
          opened.error(), options.objects,
          fmt::format("mount --standalone {} {}", QuoteForShell(dir_->path()), QuoteForShell(at)), at));
    }
    // New settings are saved only after OpenObjects has confirmed that they lead to the same store.
    if (!read_only && url != description.url) RETURN_IF_ERROR(dir_->SetStoreUrl(url));
    return opened;
  }

  // Recovers the metadata, or formats it if the file system is new.
  Status OpenCopyset(const FileSystemOptions& options, store::ObjectStore& objects) {
    const FsDescription& description = dir_->description();
    const std::optional<meta::Quota>& limits = options.standalone.limits;
    meta::SuperBlock format;
    format.fs = FsId(1);
    format.name = description.name;
    ASSIGN_OR_RETURN(format.uuid, UuidBytes(description.uuid));
    format.encrypted = !description.wrapped_key.empty();
    format.chunk_size = description.chunk_size;
    format.block_size = description.block_size;
    format.created = clock_.Wall();
    format.hash_seed = SplitMix(&random_);
    if (limits) {
      format.capacity_bytes = limits->bytes;
      format.capacity_inodes = limits->inodes;
    }

    metaserver::StandaloneStoreOptions copyset = options.standalone.copyset;
    copyset.engine = description.engine;
    copyset.root_uid = ::geteuid();  // The creator of a file system owns its root directory.
    copyset.root_gid = ::getegid();
    copyset.read_only = options.vfs.read_only;
    copyset.store_reachable = opened_->reached;
    copyset.keep_unknown = [this] { return dir_->IsMarkedCopy(); };
    copyset.late_puts = description.url.in_s3() && dir_->crashed_holder().pid != 0;
    if (options.restart) {
      const std::vector<InodeId>& open = options.restart->predecessor.open_inodes;
      copyset.open_inodes.insert(open.begin(), open.end());
    }
    ASSIGN_OR_RETURN(copyset_, metaserver::StandaloneStore::Open(disk_, dir_->meta_dir(), objects,
                                                                 description.ready() ? nullptr : &format,
                                                                 copyset, clock_));

    const meta::SuperBlock& super = copyset_->super();
    if (super.uuid != format.uuid) {
      return {Code::kCorrupt, fmt::format("{0}/curvefs.toml and {0}/meta belong to two different file "
                                          "systems; restore both from the same backup",
                                          dir_->path())};
    }
    if (limits && *limits != meta::Quota{super.capacity_bytes, super.capacity_inodes}) {
      return {Code::kInvalid,
              fmt::format("{} has a capacity of {} bytes and {} inodes (0 means no limit); mount it without "
                          "--capacity and --inodes, then change the limits with 'curvefs quota set MNT'",
                          dir_->path(), super.capacity_bytes, super.capacity_inodes)};
    }
    return {};
  }

  // Skips the object ids that another copy of the metadata may have used. A full disk is not an error,
  // because the user must be able to mount the file system to free space.
  Status SkipObjectIds(uint64_t generation, bool writeback) {
    if (meta::StoreEpoch(generation) > 0) {
      Status s =
          copyset_->Mutate([&](meta::Txn& txn) { return meta::SkipObjectIdsToEpoch(txn, generation); });
      if (s.ok()) s = copyset_->Sync();
      if (!IsOutOfSpace(s.code())) RETURN_IF_ERROR(s);
    }
    if (!writeback) return {};
    // Pending uploads are not visible in the store. A restored backup of the directory would reuse their
    // names, and a late upload would then overwrite its objects. A random gap makes that unlikely.
    const auto gap = static_cast<uint32_t>((1 << 20) + SplitMix(&random_) % (1 << 24));
    const auto skipped =
        copyset_->Mutate([gap](meta::Txn& txn) { return txn.AllocateObjectIds(PartitionId(0), gap); });
    const Status s = skipped ? copyset_->Sync() : skipped.error();
    return IsOutOfSpace(s.code()) ? Status() : s;
  }

  // The kernel still knows the inodes whose creation the crash undid, so their ids must not be used again.
  Status SkipInodeIds() {
    constexpr uint64_t kMaxLostInodes = 1 << 24;
    const auto skipped =
        copyset_->Mutate([](meta::Txn& txn) { return txn.ReserveInodeIds(PartitionId(0), kMaxLostInodes); });
    const Status s = skipped ? copyset_->Sync() : skipped.error();
    return IsOutOfSpace(s.code()) ? Status() : s;
  }

  Disk& disk_;
  const Clock& clock_;
  const std::string path_;
  ObjectsOptions objects_options_;
  std::unique_ptr<store::ObjectStore> test_store_;
  uint64_t random_ = 0;  // The state of SplitMix.
  std::string recovery_key_;
  proto::FsImage image_;
  const OpenedObjects* opened_ = nullptr;
  std::unique_ptr<FsDir> dir_;
  std::unique_ptr<metaserver::StandaloneStore> copyset_;
  std::unique_ptr<LocalMeta> meta_;
  std::shared_ptr<client::SpaceManager> space_;  // Null unless the data is on a volume.
};

}  // namespace

std::unique_ptr<Backend> MakeStandaloneBackend(Disk& disk, const Clock& clock, std::string dir,
                                               std::unique_ptr<store::ObjectStore> store) {
  return std::make_unique<StandaloneBackend>(disk, clock, std::move(dir), std::move(store));
}

}  // namespace curvefs::fs
