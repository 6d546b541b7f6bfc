// What goes wrong in every random life: crashes, cuts, a bad network, bad disks, transfers, snapshots.
#pragma once

#include "test/sim/world.h"

namespace curvefs::sim {

inline constexpr uint64_t kSortsOfTrouble = 11;
// One deed, of a sort below kSortsOfTrouble, to those of the others that it needs.
void MakeTrouble(World& world, uint64_t sort, GroupId group, size_t machine, size_t other);

}  // namespace curvefs::sim
