// Restores the forks of a file system from their own backups. See docs/design/snapshots.md.
#pragma once

#include <optional>
#include <set>
#include <string>

#include "tools/admin/cluster.h"
#include "tools/cluster/cluster_tools.h"

namespace curvefs::admin {

struct ForkRestore {
  tools::OpenBackupOptions backups;     // As for the first file system of the family, but without an id.
  std::string name_prefix;              // Precedes the name that each fork had.
  std::vector<std::string> restored{};  // Receives the names of the forks.
};

// Restores the forks that `backup` has selected, and theirs. `base` must have been loaded from that backup,
// and its restore must not have been finished. `access.token` is an unrestricted token for it. A fork whose
// backup is unusable is left out with a warning. After a failure, the call can be repeated.
Status RestoreForks(Cluster& cluster, const proto::FsInfo& base, const fs::BackupReader& backup,
                    const tools::ClusterAccess& access, ForkRestore* restore);

// Returns the names of the forks that a takeover by `family` would damage. These have a backup in its data
// store that the family does not know, or belong to another copy of the family in this cluster and are
// missing from this one.
Result<std::set<std::string>> FindForksLeftBehind(Cluster& cluster, const std::string& family,
                                                  fs::ObjectsOptions store);

}  // namespace curvefs::admin
