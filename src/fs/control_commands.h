// The commands that a mount accepts through its control file: remount, warmup, compact and the quota
// commands.
#pragma once

#include "fs/control_server.h"

namespace curvefs::fs {

class FileSystem;

// Registers the commands. `fs` may still be opening, and must outlive the last request of `server`.
void AddControlCommands(ControlServer& server, FileSystem& fs);

}  // namespace curvefs::fs
