// The racer makes random calls on a few names from all mounts, in bursts that are long enough for
// delegations. At the end of the run, it checks their history (call_history.h).
#pragma once

#include "test/sim/system/programs.h"

namespace curvefs::sim {

// `directory` must exist and be empty. The caller syncs what this function creates in it.
std::unique_ptr<Program> CreateRacer(Mount& mount, const std::string& directory);

}  // namespace curvefs::sim
