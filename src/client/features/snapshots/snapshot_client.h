// The requests behind snapshots, clones and imports, which metaserver.proto describes. fs::LocalMeta
// evaluates them in this process, and ClusterSnapshots sends them to the metaservers. All methods are
// thread-safe and block.
#pragma once

#include <vector>

#include "client/meta/cache/metadata_budget.h"
#include "meta/model/txn.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::client {

// What a snapshot contains of the work in progress.
enum class Consistency {
  kComplete,  // All operations that have returned. Delegations are recalled, and transactions are awaited.
  kCrash,     // What is committed, as after a crash. No client is disturbed or awaited.
};

class SnapshotClient {
 public:
  virtual ~SnapshotClient() = default;

  virtual meta::FsContext context() const = 0;
  virtual std::shared_ptr<MetadataBudget> budget() const { return std::make_shared<MetadataBudget>(); }
  // The clock for all times in the catalog. See MetaClient::SharedClock.
  virtual Timestamp Now() const { return Clock::System().Wall(); }
  virtual Result<std::vector<PartitionId>> ListPartitions() = 0;

  virtual Result<proto::ReadSnapshotResponse> ReadSnapshot(PartitionId partition,
                                                           proto::ReadSnapshotRequest request) = 0;
  // Returns the id of a visible snapshot, or kNotFound. By default, this reads the catalog each time.
  virtual Result<SnapshotId> ResolveName(std::string_view name);
  // The change is durable when this returns.
  virtual Result<proto::UpdateSnapshotsResponse> UpdateSnapshots(PartitionId partition,
                                                                 proto::UpdateSnapshotsRequest request) = 0;
  // Starts the snapshot in all partitions at one instant. After a failure, some partitions may have it.
  // kStale means that another attempt, with a higher id, may succeed.
  virtual Status Capture(SnapshotId id, const std::string& secret, Consistency consistency) = 0;

  // Whether the token is for a directory. It then reads snapshots only inode by inode.
  virtual bool confined() const { return false; }
  // Returns when the operations that other clients have completed below `dir` are committed.
  virtual Status RecallBelow(InodeId) { return {}; }
  // Adds a cut to all partitions at one instant. Returns kStale if this attempt has failed.
  virtual Result<SnapshotId> TakeCut() = 0;
  // The change is durable when this returns.
  virtual Status UpdateDirectoryCatalog(proto::UpdateDirectoryCatalogRequest request) = 0;

  virtual Result<proto::RemoveEntriesResponse> RemoveEntries(proto::RemoveEntriesRequest request) = 0;
  virtual Result<proto::CloneEntriesResponse> CloneEntries(proto::CloneEntriesRequest request) = 0;
  virtual Result<proto::ImportEntriesResponse> ImportEntries(proto::ImportEntriesRequest request) = 0;
};

}  // namespace curvefs::client
