// The control commands for snapshots, backups and clones.
#pragma once

#include "client/fs/commands/control_access.h"

namespace curvefs::fs {

ControlHandler SnapshotCreate, SnapshotList, SnapshotDelete, SnapshotDiff, SetSchedule, BackupCreate,
    BackupList, CloneCommand;

}  // namespace curvefs::fs
