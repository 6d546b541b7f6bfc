// The control commands for snapshots, backups and clones.
#pragma once

#include "fs/control_server.h"

namespace curvefs::fs {

class FileSystem;

// `fs` must outlive `server`. It need not be open yet.
void AddSnapshotCommands(ControlServer& server, FileSystem& fs);

}  // namespace curvefs::fs
