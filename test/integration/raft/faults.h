// The faults of every random run: crashes, partitions, a lossy network, slow or failing disks, leadership
// transfers and checkpoints.
#pragma once

#include "test/integration/raft/world.h"

namespace curvefs::sim {

inline constexpr uint64_t kFaultKinds = 11;
// Injects one fault of the given kind, which is less than kFaultKinds. Each kind uses the targets that it
// needs.
void InjectFault(World& world, uint64_t kind, GroupId group, size_t machine, size_t other);

}  // namespace curvefs::sim
