// Constants that clients, metaservers and the MDS must agree on.
#pragma once

#include <cstddef>
#include <cstdint>

namespace curvefs::proto {

// Partition 0 of a file system allocates the object ids below this value, and the MDS (AllocateS3Chunk) those
// from it upwards, so the two never collide.
inline constexpr uint64_t kFirstMdsObjectId = uint64_t{1} << 62;

// MDS leadership epochs start at 1. An epoch at or above this value is rejected as bogus, because accepting
// it would fence every future MDS.
inline constexpr uint64_t kMaxMdsEpoch = uint64_t{1} << 62;

// The maximum number of cache directories per mount. All of them fit into one SetWritebackCaches request.
inline constexpr size_t kMaxCacheDirs = 64;
inline constexpr size_t kMaxCacheIdBytes = 64;

inline constexpr size_t kMaxCacheGroupMembers = 256;

// The file in a metaserver's directory that holds its copy of the MDS state.
inline constexpr char kMdsStateFile[] = "/mds-state";

// The length of FsUsage.first_change.
inline constexpr size_t kMaxFirstChanges = 8;

// The time between automatic backups of a file system in S3, unless its schedule sets another.
constexpr uint64_t DefaultBackupIntervalSeconds(bool incremental) {
  return incremental ? 60 : 3'600;
}
// The time between the backups in a replica. The argument is that for the data store, or 0.
constexpr uint64_t ReplicaIntervalSeconds(uint64_t backup_interval_s) {
  return backup_interval_s > 0 && backup_interval_s < 60 ? backup_interval_s : 60;
}

// GetBacklog counts at most this many freed objects per copyset.
inline constexpr uint64_t kMaxCountedFreedObjects = 10'000;

inline constexpr size_t kMaxSnapshotName = 128;  // In bytes.
// The snapshots that one directory may have, and how many of those its schedule may retain.
inline constexpr int kMaxDirectorySnapshots = 250, kMaxScheduledDirectorySnapshots = 200;
inline constexpr char kClonePrefix[] = ".curvefs-clone-";  // Starts the name of an incomplete clone.

// The number of generations of forks, the forks in one family, and those that one restricted token may have.
inline constexpr size_t kMaxForkDepth = 8, kMaxForksPerFamily = 10'000, kMaxForksPerTenant = 100;

}  // namespace curvefs::proto
