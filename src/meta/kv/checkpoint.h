// The checkpoint file of the memory engine.
// The file consists of the magic "CURVEFS", a version, the number of pairs, the pairs in key order, an end
// marker, and a checksum of all preceding bytes. See docs/reference/formats.md.
//
// The applied sequence number is stored as an ordinary pair under the reserved key kAppliedKey.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "common/base/disk.h"
#include "common/base/status.h"

namespace curvefs::kv {

inline constexpr std::string_view kCheckpointMagic = "CURVEFS";
inline constexpr uint32_t kCheckpointVersion = 1;
inline constexpr std::string_view kAppliedKey{"\0applied", 8};  // The value is 8 bytes, little-endian.

// Streams a checkpoint to a temporary file, which Finish syncs and renames to `path`. Not thread-safe.
class CheckpointWriter {
 public:
  // `pairs` is the exact number of Add calls that will follow.
  static Result<std::unique_ptr<CheckpointWriter>> Create(Disk& disk, const std::string& path,
                                                          uint64_t pairs);
  // Removes the temporary file unless Finish has renamed it.
  virtual ~CheckpointWriter() = default;
  // Keys must be added in strictly ascending order.
  virtual Status Add(std::string_view key, std::string_view value) = 0;
  // Call once. Aborts if fewer pairs were added than were announced to Create.
  virtual Status Finish() = 0;
};

// Calls `visit` for every pair. Before the first call, verifies the structure, key order and checksum of the
// whole file, using bounded memory. Returns kNotFound if the file does not exist, kCorrupt with the path and
// offset if it is damaged, and kUnsupportedVersion if its format is newer.
Status ReadCheckpoint(Disk& disk, const std::string& path,
                      const std::function<void(std::string_view key, std::string_view value)>& visit);

}  // namespace curvefs::kv
