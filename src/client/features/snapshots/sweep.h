// A *sweep* drops the versions that the cuts have saved but no snapshot of a directory needs, and charges
// each directory for what its snapshots retain. See docs/design/snapshots.md.
#pragma once

#include <functional>
#include <map>
#include <span>

#include "client/features/snapshots/snapshot_client.h"

namespace curvefs::client {

using DirectoryCatalogs = std::map<InodeId, proto::SnapshotCatalog>;
Result<DirectoryCatalogs> ReadDirectoryCatalogs(SnapshotClient& client);
// Sends the requests in parallel, all of them even if some fail. Returns the first error, except that a
// directory has been removed or is at a limit, or a name is in use.
Status UpdateDirectoryCatalogs(SnapshotClient& client,
                               std::span<const proto::UpdateDirectoryCatalogRequest> requests,
                               const std::function<Status()>& check_cancelled);

// Blocks, and needs a token for the whole file system. Its time and memory depend on the number of versions.
// It may be interrupted at any time, and several processes may run it at once. It stops with any error of
// `check_cancelled`, which must be thread-safe.
Status Sweep(SnapshotClient& client, const std::function<Status()>& check_cancelled);

}  // namespace curvefs::client
