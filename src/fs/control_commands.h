// The commands behind .control of a mount.
#pragma once

#include "fs/control_server.h"

namespace curvefs::fs {

class ClusterFs;
class Standalone;

// `fs` outlives the server's last request.
void AddControlCommands(ControlServer& server, Standalone& fs);
void AddControlCommands(ControlServer& server, ClusterFs& fs);

}  // namespace curvefs::fs
