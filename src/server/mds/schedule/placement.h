// Chooses the metaservers for a new copyset. These are pure functions.
#pragma once

#include <cstdint>
#include <set>
#include <vector>

#include "server/mds/state/state.h"

namespace curvefs::mds {

struct Placement {
  uint32_t pool = 0;
  std::vector<uint32_t> metaservers;  // Each in a different zone.
};

// Returns the number of replicas of a new copyset: `wanted` if a pool has that many zones, and otherwise 1,
// because two voters are less available than one. Zones count even if their metaservers are down, so that an
// outage never lowers the number.
size_t CountInitialReplicas(const State& state, size_t wanted);

// Chooses the pool, then its zones, with the fewest replicas per metaserver, and in each zone the least
// loaded metaserver. `random` breaks ties. Retired metaservers and those in `unreachable` are never chosen,
// and manually registered ones only if there are too few others. Returns kUnavailable if no pool has usable
// metaservers in `replicas` zones.
Result<Placement> ChoosePlacement(const State& state, size_t replicas, const std::set<uint32_t>& unreachable,
                                  uint64_t random);

const proto::Zone* ZoneOf(const State& state,
                          const proto::Metaserver& metaserver);  // Null if it has no zone.

}  // namespace curvefs::mds
