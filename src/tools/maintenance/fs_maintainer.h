// FsMaintainer is a client of one cluster file system that only does maintenance: it hosts the Maintainer,
// deletes freed objects, reclaims volume space, compacts fragmented chunks and repacks underused packs.
//
// It is not a mount: the MDS does not record it, and it takes neither read leases nor delegations. Every step
// is one that a mount could take, so it may be killed at any time. See docs/design/cluster.md.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "client/data/data_cache.h"
#include "client/features/maintenance/maintainer.h"
#include "client/features/snapshots/cluster_snapshots.h"
#include "client/features/volumes/space_manager.h"
#include "client/meta/cluster_meta.h"
#include "client/meta/freed_objects.h"
#include "client/stores/objects.h"
#include "meta/proto/mds.pb.h"
#include "tools/admin/cluster.h"

namespace curvefs::maintenance {

// Totals since the service started.
struct Counters {
  std::atomic<uint64_t> objects_deleted{0}, reclaimed_bytes{0}, trash_entries_removed{0};
  std::atomic<uint64_t> chunks_checked{0}, rewrites{0}, rewritten_bytes{0}, errors{0};
};

struct MaintainerOptions {
  std::string name;  // Describes the sessions to operators.
  std::string token;
  fs::ObjectsOptions store;
  // Called after each piece of work with its cost in bytes. It blocks to enforce the rate limit.
  std::function<void(uint64_t bytes)> throttle;
  std::function<std::optional<proto::S3Keys>()> replica_keys;
  std::shared_ptr<std::atomic<int>> spare_long_jobs;  // See Maintainer::Options.
};

// The parts of a maintenance client, which the move to a replica uses too. `cluster` must outlive the
// results.
Result<std::shared_ptr<fs::MetadataGeneration>> OpenGeneration(admin::Cluster& cluster,
                                                               const proto::FsInfo& fs,
                                                               const std::string& token);
Result<std::unique_ptr<client::ClusterMeta>> OpenMetadata(admin::Cluster& cluster, const proto::FsInfo& fs,
                                                          const MaintainerOptions& options);
fs::BackupService::Options BackupOptionsOf(admin::Cluster& cluster, const proto::FsInfo& fs,
                                           const MaintainerOptions& options);

// Returns an error if this process cannot maintain `fs`, without using a token. The reasons are
// a data store that is unreachable, and a data directory of another user.
Status CheckMaintainable(const proto::FsInfo& fs, const fs::ObjectsOptions& store);

// Not thread-safe, except for Cancel.
class FsMaintainer {
 public:
  // `cluster` and `counters` must outlive the result. Returns kNotOwner if another copy of the metadata owns
  // the data store, and the errors of fs::OpenDataStore and ClusterMeta::Open.
  static Result<std::unique_ptr<FsMaintainer>> Open(admin::Cluster& cluster, const proto::FsInfo& fs,
                                                    MaintainerOptions options, Counters& counters);
  ~FsMaintainer();

  // Applies changes to the S3 endpoint, the size of the volume and the retention of the trash.
  Status ApplySettings(const proto::FsInfo& fs);
  // Deletes one batch of freed objects, and reclaims one batch of volume space. Returns true if there was
  // any.
  Result<bool> FreeSpace();

  fs::Maintainer& maintainer() { return *maintainer_; }

  // A pass has the Maintainer expire the trash. Unless the data is encrypted, it scans each partition for
  // chunks and packs to rewrite.
  void BeginPass();
  // Takes a bounded step of the pass. After an error, the next call continues the pass.
  Status ContinuePass();
  bool in_pass() const { return phase_ != Phase::kDone; }
  // Whether the pass left out chunks or packs that a later pass should examine.
  bool skipped_chunks() const { return skipped_chunks_; }
  size_t queued_chunks() const { return chunks_.size(); }

  // Makes current and future requests fail soon.
  void Cancel();

 private:
  class Index;
  enum class Phase { kChunks, kPacks, kDone };

  FsMaintainer(MaintainerOptions options, Counters& counters);
  Status OpenStore(admin::Cluster& cluster, const proto::FsInfo& fs);
  Status ScanChunks(PartitionId partition);
  Status CompactNextChunk();
  Status Repack(PartitionId partition);
  Status HandleRewriteResult(const Status& s);

  const MaintainerOptions options_;
  Counters& counters_;
  Duration trash_retention_{};
  bool uploads_pending_ = false;  // Some write-back cache may have objects that the store lacks.
  bool logged_rewrite_failure_ = false;

  // Each member uses those above it.
  fs::OpenedObjects opened_;
  store::ObjectStore* uncoded_store_ = nullptr;  // A layer of `opened_.store`.
  std::unique_ptr<client::ClusterMeta> meta_;
  std::optional<client::ClusterSnapshots> snapshots_;
  std::unique_ptr<fs::Maintainer> maintainer_;
  std::shared_ptr<client::SpaceManager> space_;  // Null unless the data is on a volume.
  std::unique_ptr<client::FreedObjects> freed_;
  std::unique_ptr<Index> index_;
  std::unique_ptr<data::DataCache> data_;  // Null if the data is encrypted.

  Phase phase_ = Phase::kDone;
  std::vector<PartitionId> partitions_;  // Those that the pass has not finished. It works on the last one.
  std::string cursor_;
  std::deque<meta::SharedObject::User> chunks_;
  bool skipped_chunks_ = false;
};

}  // namespace curvefs::maintenance
