// Creates, deletes and measures snapshots. See docs/design/snapshots.md.
//
// The *catalog* in partition 0 lists the snapshots. Clients modify it with compare-and-swap, so any number of
// them may call these functions at once. All functions block.
#pragma once

#include <functional>
#include <map>
#include <string>

#include "client/features/snapshots/snapshot_reader.h"
#include "meta/model/snapshots.h"
#include "meta/proto/shared_numbers.h"

namespace curvefs::client {

inline constexpr int kMaxSnapshots = 1'000;  // Including those of backups.
using proto::kMaxSnapshotName;

// Returns whether the snapshot is complete and appears in /.snapshots.
bool IsVisible(const proto::Snapshot& snapshot);
// Returns whether the backup of the snapshot `backup` contains `snapshot`, or will once that is complete.
bool IsContainedIn(const proto::Snapshot& snapshot, SnapshotId backup);
// Returns kInvalid unless a user may give a snapshot this name.
Status CheckSnapshotName(std::string_view name);

// Returns the catalog of the whole file system, or that of `dir`.
Result<proto::SnapshotCatalog> ReadCatalog(SnapshotClient& client, InodeId dir = {});
// Returns the visible snapshot with this name, or kNotFound.
Result<proto::Snapshot> FindSnapshot(SnapshotClient& client, std::string_view name);
// Returns the current holds of a partition. A metaserver of version 0.1.0 has none.
Result<std::vector<proto::SnapshotHold>> ReadHolds(SnapshotClient& client, PartitionId partition);
// Applies `change`, again if another client was faster. If `change` fails, nothing is written.
Status UpdateCatalog(SnapshotClient& client, const std::function<Status(proto::SnapshotCatalog&)>& change);

// Takes a snapshot with the name, kind and backup id of `entry`. It lacks this
// process's dirty data. `precondition`, which may be null, is evaluated
// atomically with adding the entry. Returns kExists if the name is in use, and kUnavailable if no instant was
// found at which all copysets could pause.
Result<proto::Snapshot> CreateSnapshot(
    SnapshotClient& client, proto::Snapshot entry,
    const std::function<Status(const proto::SnapshotCatalog&)>& precondition = nullptr,
    Consistency consistency = Consistency::kComplete);

// Takes a snapshot of a directory with the name and kind of `entry`. It lacks this process's dirty data. The
// errors are those of CreateSnapshot and of UpdateDirectoryCatalogRequest.
Result<proto::Snapshot> CreateSnapshotOf(SnapshotClient& client, InodeId dir, proto::Snapshot entry,
                                         bool for_command);
// Takes a cut, and passes it to `use`. Starts again for a while if either returns kStale.
Status WithNewCut(SnapshotClient& client, const std::function<Status(SnapshotId)>& use);

// Calls `visit` with each version of the partition, or those of one kind of record, and with the id of the
// previous version of the same record, or 0.
Status ForEachVersion(SnapshotClient& client, PartitionId partition,
                      const std::function<Status(const meta::Version&, SnapshotId)>& visit,
                      std::optional<meta::KeyKind> kind = std::nullopt);

// Hides the snapshots that match. PurgeSnapshots releases their space once no retained backup contains them.
Status MarkDeleted(SnapshotClient& client, const std::function<bool(const proto::Snapshot&)>& which);
// Finishes the deletion of all marked snapshots. Returns kInterrupted once `cancelled`, which may be null, is
// true.
Status PurgeSnapshots(SnapshotClient& client, const std::function<bool()>& cancelled = nullptr);

// The file data that a snapshot has and the live file system does not.
struct SnapshotSpace {
  uint64_t retained_bytes = 0;
  uint64_t unique_bytes = 0;  // The part that no other snapshot has, which deleting this one returns.
};
Result<std::map<SnapshotId, SnapshotSpace>> MeasureSnapshots(SnapshotClient& client,
                                                             const proto::SnapshotCatalog& catalog);

}  // namespace curvefs::client
