// The commands that a mount accepts through its control file.
#pragma once

#include "client/commands/control_access.h"
#include "client/features/backup/backup_reader.h"

namespace curvefs::fs {

// Returns all commands, with their operands and the rights that they need.
const std::vector<ControlCommand>& ControlCommands();

// Authorizes and executes a request. Returns kNotSupported for an unknown command. Thread-safe.
Result<ControlFields> RunControlCommand(FileSystem& fs, const ControlRequest& request,
                                        ControlProgress& progress);

// The handlers in the other files of this directory. Only RunControlCommand may call them.
ControlHandler SnapshotCreate, SnapshotList, SnapshotDelete, SnapshotDiff, SnapshotRollback, SnapshotSchedule,
    ForkCreate, ForkDelete, SetSchedule, EmptyTreeCommand, BackupCreate, BackupList, CloneCommand, TrashList,
    TrashRestore, TrashEmpty, ImportCommand, ImportCopyCommand, ExportCommand;

// Returns the row that "backup_list" reports for a backup, without what only the catalog knows.
ControlFields BackupFields(const ListedBackup& backup);

}  // namespace curvefs::fs
