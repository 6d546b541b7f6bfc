// Byte ranges of a block volume, and the location of an object on one. See docs/design/data.md.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <span>
#include <vector>

#include "common/base/limits.h"

namespace curvefs {

// The bytes [offset, offset + length) of a volume.
struct VolumeExtent {
  uint64_t offset = 0;
  uint64_t length = 0;

  uint64_t end() const { return offset + length; }
  // Returns true if the extent is not empty, consists of whole blocks and ends within kMaxVolumeBytes.
  bool IsValid() const;
  friend auto operator<=>(const VolumeExtent&, const VolumeExtent&) = default;
};
using VolumeExtents = std::vector<VolumeExtent>;

uint64_t TotalLength(std::span<const VolumeExtent> extents);

inline constexpr uint64_t RoundUpToVolumeBlocks(uint64_t bytes) {
  return (bytes + kVolumeBlockBytes - 1) / kVolumeBlockBytes * kVolumeBlockBytes;
}

// Where an object is stored on a volume. It is empty for an object in any other data store.
struct VolumeLocation {
  uint64_t owner = 0;       // The owner of the reservation that the extents were taken from.
  uint64_t data_bytes = 0;  // The size of the data as stored, that is, after compression and encryption.
  VolumeExtents extents;    // Concatenated, they hold the data and then the checksums.

  bool empty() const { return extents.empty(); }
  // Returns true if the location is empty, or if its extents are valid and can hold `data_bytes`.
  bool IsValid() const;
  friend bool operator==(const VolumeLocation&, const VolumeLocation&) = default;
};

// Returns the parts of the volume that hold the bytes [offset, offset + length) of the concatenated
// `extents`. The result is shorter if the range ends beyond them.
VolumeExtents SliceExtents(std::span<const VolumeExtent> extents, uint64_t offset, uint64_t length);

// A set of bytes of a volume, stored as maximal extents. Not thread-safe.
class ExtentSet {
 public:
  ExtentSet() = default;
  explicit ExtentSet(std::span<const VolumeExtent> extents);

  // These return the number of bytes that were added or removed.
  uint64_t Add(VolumeExtent extent);
  uint64_t Remove(VolumeExtent extent) { return MoveTo(extent, nullptr); }
  // Like Remove, and adds the removed bytes to `target` unless it is null.
  uint64_t MoveTo(VolumeExtent extent, ExtentSet* target);

  // Removes and returns exactly `length` bytes, which must be at most bytes(). Uses the first extent that is
  // long enough, or else the longest ones.
  VolumeExtents Take(uint64_t length);

  VolumeExtents extents() const;  // In ascending order.
  uint64_t bytes() const { return bytes_; }
  bool empty() const { return bytes_ == 0; }

 private:
  std::map<uint64_t, uint64_t> ends_;  // Maps the offset of each extent to its end.
  uint64_t bytes_ = 0;
};

}  // namespace curvefs
