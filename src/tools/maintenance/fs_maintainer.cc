#include "tools/maintenance/fs_maintainer.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <utility>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "client/assembly/cluster_generation.h"
#include "client/assembly/data_stack.h"
#include "client/features/volumes/volume_space.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "meta/proto/maintenance_session.h"

namespace curvefs::maintenance {
namespace {

// What other work costs, in bytes of the rate limit.
constexpr uint64_t kDeletionCost = 16 << 10;
constexpr uint64_t kTrashEntryCost = 64 << 10;
constexpr uint64_t kChunkCheckCost = 64 << 10;
constexpr uint64_t kScanSliceCost = 2
                                    << 20;  // By default a leader spends a few percent of its time on scans.

constexpr uint64_t kMaintainerCacheBytes = 32 << 20;
// A new token reaches the metaservers with their next heartbeat.
constexpr Duration kServiceTokenPropagation = std::chrono::seconds(20);

}  // namespace

// The metadata as the compactor sees it. The maintainer has no dirty data, so it never appends.
class FsMaintainer::Index final : public data::ChunkIndex {
 public:
  explicit Index(FsMaintainer& owner) : owner_(owner), meta_(*owner.meta_) {}

  Result<std::vector<meta::ChunkRecord>> Records(InodeId inode, uint64_t offset, uint64_t len) override {
    auto records = meta_.GetChunkRecords(inode, offset, len);
    if (records && records->empty()) return Fail(Code::kNotFound);
    return records;
  }
  Result<std::vector<Appended>> Append(std::vector<meta::AppendRequest>,
                                       const std::function<bool()>&) override {
    return Fail(Code::kReadOnly);
  }

  Result<std::vector<Status>> Replace(std::vector<meta::ReplaceRequest> chunks) override {
    uint64_t bytes = 0;
    for (const meta::ReplaceRequest& chunk : chunks) {
      for (const meta::ChunkRecord& record : chunk.after) bytes += record.len;
    }
    auto statuses = meta_.ReplaceChunks(chunks);
    if (statuses)
      owner_.counters_.rewrites += static_cast<uint64_t>(std::ranges::count_if(*statuses, &Status::ok));
    owner_.counters_.rewritten_bytes += bytes;
    owner_.options_.throttle(bytes);
    return statuses;
  }

  void SetUnderusedPacks(std::vector<meta::SharedObject> packs) { packs_ = std::move(packs); }
  std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t) override { return std::exchange(packs_, {}); }
  Result<ObjectId> AllocateObjectIds(InodeId file, uint32_t n) override {
    return meta_.AllocateObjectIds(PartitionOf(file), n);
  }
  FsId fs() const override { return meta_.object_fs(); }
  bool commits_durably() const override { return true; }

 private:
  FsMaintainer& owner_;
  client::ClusterMeta& meta_;
  std::vector<meta::SharedObject> packs_;
};

Status CheckMaintainable(const proto::FsInfo& fs, const fs::ObjectsOptions& store) {
  if (fs.unclaimed()) return {Code::kNotFound, "the file system has never been mounted"};
  ASSIGN_OR_RETURN(const fs::OpenedObjects opened,
                   fs::OpenDataStore(Disk::Posix(), fs, store, /*read_only=*/true));
  if (fs.storage_case() != proto::FsInfo::kDirectory) return {};
  // Objects are private to their creator, so the mounts could not read what another user has compacted.
  struct stat st{};
  if (::stat((fs.directory() + "/objects").c_str(), &st) == 0 && st.st_uid == ::geteuid()) return {};
  return {Code::kAccessDenied, fs.directory() + " belongs to another user"};
}

Result<std::shared_ptr<fs::MetadataGeneration>> OpenGeneration(admin::Cluster& cluster,
                                                               const proto::FsInfo& fs,
                                                               const std::string& token) {
  const admin::ClusterOptions& connection = cluster.options();
  ASSIGN_OR_RETURN(auto servers, client::ParseMdsList(connection.mds));
  return fs::MakeClusterGeneration({.name = fmt::format("mds://{}/{}", connection.mds, fs.fs_name()),
                                    .fs = FsId(fs.fs_id()),
                                    .mds = std::move(servers),
                                    .cluster = connection.name,
                                    .tls = connection.tls,
                                    .token = token});
}

Result<std::unique_ptr<client::ClusterMeta>> OpenMetadata(admin::Cluster& cluster, const proto::FsInfo& fs,
                                                          const MaintainerOptions& options) {
  client::ClusterMetaOptions to;
  to.find = [&mds = cluster.mds(), id = fs.fs_id()] { return client::FindRoutes(mds, id); };
  ASSIGN_OR_RETURN(to.routes, to.find());
  to.token_propagation = kServiceTokenPropagation;
  to.delegations.enabled = false;
  to.client.leases = false;
  to.client.fs = FsId(fs.fs_id());
  to.client.cluster = cluster.options().name;
  to.client.owner = std::string(proto::kMaintenanceOwnerPrefix) + options.name;
  to.client.token = options.token;
  to.client.timeout = cluster.options().timeout;
  ASSIGN_OR_RETURN(to.client.connection.tls, net::LoadTls(cluster.options().tls));
  ASSIGN_OR_RETURN(auto meta, client::ClusterMeta::Open(std::move(to)));
  RETURN_IF_ERROR(StatusOnly(meta->FetchLayout()));  // Object names depend on it.
  return meta;
}

fs::BackupService::Options BackupOptionsOf(admin::Cluster& cluster, const proto::FsInfo& fs,
                                           const MaintainerOptions& options) {
  const auto read_settings = [&cluster, id = FsId(fs.fs_id()),
                              options]() -> Result<fs::BackupService::Settings> {
    ASSIGN_OR_RETURN(auto settings, fs::FetchBackupSettings(cluster.mds(), id, options.token));
    if (auto keys = options.replica_keys()) *settings.stored.mutable_replica_keys() = *std::move(keys);
    return settings;
  };
  const auto open_replica = [&cluster, fs,
                             options](const proto::BackupSettings& settings) -> Result<fs::OpenedObjects> {
    ASSIGN_OR_RETURN(auto generation, OpenGeneration(cluster, fs, options.token));
    return fs::OpenReplicaStore(Disk::Posix(), settings, {.s3_ca = options.store.s3_ca},
                                std::move(generation));
  };
  return {.in_s3 = fs.has_s3(),
          .on_volume = fs.has_volume(),
          .read_settings = read_settings,
          .open_replica = open_replica};
}

// ---- Lifetime

FsMaintainer::FsMaintainer(MaintainerOptions options, Counters& counters)
    : options_(std::move(options)), counters_(counters) {}

Status FsMaintainer::OpenStore(admin::Cluster& cluster, const proto::FsInfo& fs) {
  ASSIGN_OR_RETURN(const auto generation, OpenGeneration(cluster, fs, options_.token));
  const std::string source = generation->name();
  ASSIGN_OR_RETURN(opened_,
                   fs::OpenDataStore(Disk::Posix(), fs, options_.store, /*read_only=*/false, generation));
  uncoded_store_ = opened_.store.get();
  RETURN_IF_ERROR(opened_.writable);
  if (!fs.codes().encrypted_with().empty()) return {};  // Deleting needs no codecs.
  ASSIGN_OR_RETURN(const fs::FsDescription description, fs::DescriptionOf(fs));
  ASSIGN_OR_RETURN(fs::DataStack stack,
                   fs::MakeDataStack(Disk::Posix(), {description, source}, std::move(opened_.store), {},
                                     fs::StackUse::kMount));
  opened_.store = std::move(stack.objects);
  return {};
}

Result<std::unique_ptr<FsMaintainer>> FsMaintainer::Open(admin::Cluster& cluster, const proto::FsInfo& fs,
                                                         MaintainerOptions options, Counters& counters) {
  std::unique_ptr<FsMaintainer> self(new FsMaintainer(std::move(options), counters));
  RETURN_IF_ERROR(self->OpenStore(cluster, fs));
  ASSIGN_OR_RETURN(self->meta_, OpenMetadata(cluster, fs, self->options_));
  const auto on_trash_step = [&counters, throttle = self->options_.throttle](uint64_t removed) {
    counters.trash_entries_removed += removed;
    throttle((removed + 1) * kTrashEntryCost);
  };
  self->maintainer_ = std::make_unique<fs::Maintainer>(
      self->snapshots_.emplace(*self->meta_), *self->meta_, *self->uncoded_store_, self->meta_->clock(),
      fs::Maintainer::Options{.backups = BackupOptionsOf(cluster, fs, self->options_),
                              .on_trash_step = on_trash_step,
                              .spare_long_jobs = self->options_.spare_long_jobs});
  self->opened_.ownership->Start(/*advance_now=*/false);
  if (fs.has_volume()) {
    // A rewrite must not wait for space, because the same thread has to free it.
    const client::SpaceManagerOptions space{.max_rewrite_wait = Duration()};
    ASSIGN_OR_RETURN(self->space_,
                     fs::AttachClusterSpace(*self->meta_, fs, self->opened_, /*read_only=*/false, space));
    self->space_->PauseReclaiming(true);  // FreeSpace does it.
    self->space_->Start();
  }
  const auto rounds = [&mds = cluster.mds(), id = fs.fs_id()]() -> Result<client::CacheRounds> {
    proto::GetFsInfoRequest request;
    request.set_fs_id(id);
    ASSIGN_OR_RETURN(const auto info, mds.Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", request));
    client::CacheRounds all;
    for (const proto::WritebackCacheInfo& cache : info.fs().writeback_cache())
      all[cache.id()] = {cache.round(), cache.of_subtree()};
    return all;
  };
  self->freed_ = std::make_unique<client::FreedObjects>(*self->meta_, *self->opened_.store, rounds);
  if (!fs.codes().encrypted_with().empty()) return self;

  data::DataOptions data{
      .read_cache_bytes = kMaintainerCacheBytes, .compact_existing_data = false, .flush_threads = 1};
  ASSIGN_OR_RETURN(data.layout, self->meta_->FetchLayout());
  data.high_latency_store = fs.has_s3();
  self->index_ = std::make_unique<Index>(*self);
  self->data_ = std::make_unique<data::DataCache>(*self->index_, *self->opened_.store, data);
  return self;
}

FsMaintainer::~FsMaintainer() {
  if (maintainer_ && maintainer_->busy()) Cancel();
  maintainer_.reset();
  data_.reset();
  if (opened_.ownership) opened_.ownership->Finish();
  if (meta_) meta_->Stop();
  if (space_) space_->Finish(/*reclaim=*/false);
}

void FsMaintainer::Cancel() {
  maintainer_->Cancel();
  meta_->Stop();
  if (space_) space_->CancelWaits();
  opened_.give_up();
}

Status FsMaintainer::ApplySettings(const proto::FsInfo& fs) {
  trash_retention_ = std::chrono::seconds(std::min(fs.trash_s(), kMaxTrashSeconds));
  uploads_pending_ = !fs.writeback_cache().empty();
  if (space_) space_->GrowLater(fs.volume().volume_size());
  meta_->RunMaintenance();
  if (!fs.has_s3()) return {};
  ASSIGN_OR_RETURN(const fs::StoreUrl url, fs::S3StoreUrl(fs, options_.store));
  return opened_.switch_endpoint(url);
}

// ---- Work

Result<bool> FsMaintainer::FreeSpace() {
  ASSIGN_OR_RETURN(const size_t deleted, freed_->DeleteSome());
  counters_.objects_deleted += deleted;
  if (space_ == nullptr) {
    options_.throttle(deleted * kDeletionCost);
    return deleted > 0;
  }
  // On a volume, a deletion does no I/O, and a writer may be waiting for the space.
  ASSIGN_OR_RETURN(const uint64_t reclaimed, space_->Reclaim());
  counters_.reclaimed_bytes += reclaimed;
  return deleted > 0 || reclaimed > 0;
}

void FsMaintainer::BeginPass() {
  partitions_ = meta_->KnownPartitions(/*refresh=*/true);
  maintainer_->ExpireTrash(trash_retention_);
  phase_ = data_ ? Phase::kChunks : Phase::kDone;
  skipped_chunks_ = false;
}

Status FsMaintainer::ContinuePass() {
  if (!chunks_.empty()) return CompactNextChunk();
  switch (phase_) {
    case Phase::kChunks:
      return ScanChunks(partitions_.back());
    case Phase::kPacks:
      return Repack(partitions_.back());
    case Phase::kDone:
      break;
  }
  return {};
}

Status FsMaintainer::ScanChunks(PartitionId partition) {
  ASSIGN_OR_RETURN(const client::CopysetSessionPtr session, meta_->router().SessionFor(partition));
  proto::ListFragmentedChunksRequest request;
  request.mutable_header()->set_partition_id(partition.value);
  request.set_after(cursor_);
  ASSIGN_OR_RETURN(const auto found, session->client->Read<proto::ListFragmentedChunksResponse>(
                                         proto::MetaCall::kListFragmentedChunks, std::move(request)));
  for (const proto::FragmentedChunk& chunk : found.chunk())
    chunks_.push_back({InodeId(chunk.inode_id()), chunk.chunk_index()});
  skipped_chunks_ |= found.recent() > 0;
  cursor_ = found.last();
  if (cursor_.empty()) phase_ = Phase::kPacks;
  options_.throttle(cursor_.empty() ? 0 : kScanSliceCost);
  return {};
}

Status FsMaintainer::CompactNextChunk() {
  const auto [inode, chunk_index] = chunks_.front();
  chunks_.pop_front();
  const Status s = data_->Compact(inode, chunk_index, data::CompactionGoal::kFewRecords);
  ++counters_.chunks_checked;
  options_.throttle(kChunkCheckCost);
  return HandleRewriteResult(s);
}

Status FsMaintainer::Repack(PartitionId partition) {
  ASSIGN_OR_RETURN(const client::CopysetSessionPtr session, meta_->router().SessionFor(partition));
  ASSIGN_OR_RETURN(auto packs, session->meta->ListUnderusedPacks(partition, &cursor_));
  if (cursor_.empty()) {
    partitions_.pop_back();
    phase_ = partitions_.empty() ? Phase::kDone : Phase::kChunks;
  }
  options_.throttle(cursor_.empty() ? 0 : kScanSliceCost);
  index_->SetUnderusedPacks(std::move(packs));
  return HandleRewriteResult(data_->Repack());
}

// Returns an error only if the whole file system is affected. A client can cause almost any error for its own
// files, by what it does or does not put into the store.
Status FsMaintainer::HandleRewriteResult(const Status& s) {
  const Code code = s.code();
  if (s.ok() || code == Code::kTooBig || code == Code::kNotFound) return {};
  const bool transient = code == Code::kBusy || code == Code::kStale || IsOutOfSpace(code);
  // CheckDelete reads the marker, which shows whether the store works.
  const bool general =
      !transient && ((IsNoReply(code) && code != Code::kIo) || !opened_.ownership->CheckDelete().ok());
  skipped_chunks_ |= transient || general || uploads_pending_;
  if (general) return s;
  if (!transient && !uploads_pending_ && !std::exchange(logged_rewrite_failure_, true))
    LogWarning("failed to compact a file; 'curvefs fsck --deep' lists damaged files",
               {{"fs", meta_->fs()}, {"error", s}});
  return {};
}

}  // namespace curvefs::maintenance
