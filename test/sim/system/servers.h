// The server programs. Each function starts a new host, which exists until the end of the run.
#pragma once

#include "test/sim/system/host.h"

namespace curvefs::sim {

inline constexpr uint16_t kMdsPort = 8300;

// Call it before the simulation starts, because it waits for the Go runtime.
void SeedRaftEngines(uint64_t seed);
Host* StartMds(int number);
// The metaserver's first process waits for `delay`, unless a fault ends it.
Host* StartMetaserver(int number, const std::vector<std::string>& mds_addresses, Duration delay = {});

}  // namespace curvefs::sim
