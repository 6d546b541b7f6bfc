// Detects a copy of the metadata that is older than a backup in its data store. If it took over the store, it
// would treat the files of that backup as garbage, and its own backups would replace it. All functions block.
#pragma once

#include <functional>
#include <string>

#include "common/base/disk.h"
#include "store/object_store.h"

namespace curvefs::tools {

// Returns kNotPermitted if the store has a complete backup that is newer than all that the metadata knows.
// `read_catalog` returns its encoded SnapshotCatalog, or an empty string if there is none.
Status CheckCopyIsCurrent(store::ObjectStore& store,
                          const std::function<Result<std::string>()>& read_catalog);
// The same for the unmounted standalone file system in `path`. It also applies CheckHasNoForks.
Status CheckCopyIsCurrent(Disk& disk, const std::string& path);
// Returns kNotPermitted if the store has backups of forks, which a standalone owner would destroy. `store`
// must have been opened with ObjectsOptions::with_forks.
Status CheckHasNoForks(store::ObjectStore& store);

}  // namespace curvefs::tools
