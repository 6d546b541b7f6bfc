// The object ids of forks (docs/design/snapshots.md).
//
// A family of forks shares one data store. Each member creates, lists and deletes only the objects whose ids
// carry its *fork number*, which is 0 for the file system that is not a fork.
#pragma once

#include <cstdint>

#include "common/base/ids.h"

namespace curvefs {

inline constexpr uint32_t kMaxForkNumber = (1 << 14) - 1;
// The number of ids that each fork has for file data, and for backups.
inline constexpr uint64_t kDataIdsPerFork = uint64_t{1} << 44, kBackupIdsPerFork = uint64_t{1} << 49;

// These return the first id of either range. `number` is from 1 to kMaxForkNumber.
constexpr ObjectId FirstDataIdOfFork(uint32_t number) {
  return ObjectId((uint64_t{1} << 61) + number * kDataIdsPerFork);
}
constexpr ObjectId FirstBackupIdOfFork(uint32_t number) {
  return ObjectId((uint64_t{1} << 63) + number * kBackupIdsPerFork);
}

// Returns the number of the fork that owns the object.
constexpr uint32_t ForkNumberOf(ObjectId id) {
  if (id >= FirstBackupIdOfFork(0))
    return static_cast<uint32_t>((id.value - FirstBackupIdOfFork(0).value) / kBackupIdsPerFork);
  if (id < FirstDataIdOfFork(0) || id >= FirstDataIdOfFork(kMaxForkNumber + 1)) return 0;
  return static_cast<uint32_t>((id.value - FirstDataIdOfFork(0).value) / kDataIdsPerFork);
}

}  // namespace curvefs
