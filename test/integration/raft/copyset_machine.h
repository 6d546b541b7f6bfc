// Machines that store the simulator's registers as files in a real ReplicatedCopyset. A write is a metadata
// mutation, and a read is a lookup.
#pragma once

#include <memory>
#include <string>
#include <utility>

#include "server/metaserver/replica/replicated_copyset.h"
#include "test/integration/raft/machine.h"

namespace curvefs::sim {

// The copyset's wall clock jumps by a second on every reading, which exposes any dependence of a replica's
// state on its own clock.
std::unique_ptr<Machine> MakeCopysetMachine(Disk& disk, const Clock& clock, const std::string& dir,
                                            const raft::Members& first, Watcher watcher);

}  // namespace curvefs::sim
