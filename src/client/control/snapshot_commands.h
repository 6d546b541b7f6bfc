// The control commands for snapshots, backups and clones.
#pragma once

#include "client/control/control_access.h"

namespace curvefs::fs {

ControlHandler SnapshotCreate, SnapshotList, SnapshotDelete, SnapshotDiff, SetSchedule, BackupCreate,
    BackupList, CloneCommand;

}  // namespace curvefs::fs
