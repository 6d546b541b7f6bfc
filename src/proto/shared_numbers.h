// Numbers on which processes of different kinds agree.
#pragma once

#include <cstddef>
#include <cstdint>

namespace curvefs::proto {

// Ids of chunks: the partition 0 of a file system hands out those below this to its mounts; the MDS, by
// AllocateS3Chunk, those from here on to other clients. So no two objects get one name.
inline constexpr uint64_t kFirstChunkOfMds = uint64_t{1} << 62;

// Terms of office of an MDS are counted from 1. Whoever says one from here on is mistaken, and must not make
// others refuse every MDS that comes.
inline constexpr uint64_t kMostPlausibleOffice = uint64_t{1} << 62;

// Cache directories of a mount: it tells the MDS of all in one request (SetWaitingCaches).
inline constexpr size_t kMostCacheDirs = 64;
inline constexpr size_t kMaxCacheIdBytes = 64;

}  // namespace curvefs::proto
