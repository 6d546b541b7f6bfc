// Evaluates the requests for snapshots, clones and imports (metaserver.proto). The standalone copyset and
// the replicated copyset both use these functions. They do not check tokens.
#pragma once

#include <optional>

#include "meta/model/snapshots.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::metaserver {

// The state that a copy is made from: a snapshot of one partition, or the transaction's own view.
class CloneSource {
 public:
  // `applied` is the applied state. Both arguments must outlive this object.
  CloneSource(meta::Txn& txn, const kv::View& applied) : txn_(txn), applied_(applied) {}
  // Does nothing for id 0. Returns kNotFound if the snapshot has been deleted.
  Status UseSnapshot(PartitionId partition, SnapshotId id);
  meta::Reader reader() const { return {snapshot_ ? *snapshot_ : txn_.view(), txn_.fs()}; }

 private:
  meta::Txn& txn_;
  const kv::View& applied_;
  std::optional<meta::SnapshotView> snapshot_;
};

// `applied` must be the applied state, or the pinned state if the request has a pin.
Status ReadSnapshot(const meta::Reader& applied, const meta::VersionIndex& index,
                    const proto::ReadSnapshotRequest& in, proto::ReadSnapshotResponse* out);
Status UpdateSnapshots(meta::Txn& txn, const meta::VersionIndex& index,
                       const proto::UpdateSnapshotsRequest& in, proto::UpdateSnapshotsResponse* out);
Status UpdateDirectoryCatalog(meta::Txn& txn, const proto::UpdateDirectoryCatalogRequest& in);
Status RemoveEntries(meta::Txn& txn, const proto::RemoveEntriesRequest& in,
                     proto::RemoveEntriesResponse* out);
Status CloneEntries(meta::Txn& txn, const kv::View& applied, const proto::CloneEntriesRequest& in,
                    proto::CloneEntriesResponse* out);
Status ImportEntries(meta::Txn& txn, const proto::ImportEntriesRequest& in,
                     proto::ImportEntriesResponse* out);

// Returns kUnsupportedVersion if `state` has the record of an import, and the client does not know imports.
Status CheckClientKnowsImports(const kv::View& state, FsId fs, const proto::RequestHeader& header);

// Returns the catalog of the whole file system, or of `dir`. It is empty if the state has none.
Result<proto::SnapshotCatalog> GetSnapshotCatalog(const meta::Reader& reader, InodeId dir = {});

}  // namespace curvefs::metaserver
