// WriteReservation sets volume space aside for data that a write cache has accepted, like the delayed
// allocation of a local file system. The writer then gets ENOSPC, and the later flush does not, however many
// clients compete for the space. See docs/design/data.md.
#pragma once

#include <algorithm>
#include <cstdint>
#include <functional>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "common/base/volume_extent.h"
#include "store/object_format.h"

namespace curvefs::store {

// Returns the bytes of a volume that new writes must leave free. Compaction needs them to free more, and
// they absorb the padding of objects. Except on the smallest volumes, one object of any size fits.
inline uint64_t WorkingSpaceBytes(uint64_t volume_bytes) {
  const uint64_t wanted = std::clamp<uint64_t>(volume_bytes / 64, kMaxObjectFile, 32 << 20);
  return RoundUpToVolumeBlocks(std::min(wanted, volume_bytes / 30));
}

// Implementations are thread-safe. All sizes are in bytes.
class WriteReservation {
 public:
  virtual ~WriteReservation() = default;

  struct Unstored {
    uint64_t dirty = 0;   // In memory. Its space is never returned to other clients.
    uint64_t staged = 0;  // Durable in the metadata, and waiting for compaction.
  };
  // Sets the function that reports the data that is not in committed objects yet. It must not block or call
  // this object. Passing an empty function removes it and waits for a running call.
  virtual void TrackUnstored(std::function<Unstored()> unstored) = 0;

  // Reserves space for a write of `bytes` to a file in `partition`, in addition to the unstored data. After
  // success, the caller must call EndReserve once the write counts as dirty or has failed. Usually sends no
  // request, but may wait for other clients and for deletions. Returns kNoSpace if the volume is full.
  virtual Status Reserve(PartitionId partition, uint64_t bytes) = 0;
  virtual void EndReserve(uint64_t bytes) = 0;
  virtual bool is_remote() const = 0;  // Whether Reserve may wait for a server.
  // Returns true if space is reserved for all dirty data. Never blocks.
  virtual bool CoversDirtyData() = 0;
};

}  // namespace curvefs::store
