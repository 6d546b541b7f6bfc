// The control commands that list, restore and empty the trash. Every user may send them.
#pragma once

#include "client/fs/commands/control_access.h"

namespace curvefs::fs {

ControlHandler TrashList, TrashRestore, TrashEmpty;

}  // namespace curvefs::fs
