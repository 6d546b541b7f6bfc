// The control commands that list, restore and empty the trash. Every user may send them.
#pragma once

#include "fs/control_server.h"

namespace curvefs::fs {

class FileSystem;

// `fs` must outlive all calls to the server.
void AddTrashCommands(ControlServer& server, FileSystem& fs);

}  // namespace curvefs::fs
