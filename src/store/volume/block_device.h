// BlockDevice is the storage below a volume: a block device, an image file or an NBD export.
//
// Other machines may use the same device, so nothing is cached. Offsets, lengths and buffer addresses must be
// multiples of kVolumeBlockBytes. Implementations are thread-safe, and each call makes one attempt.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/base/volume_extent.h"

namespace curvefs::store {

// The methods return these errors:
//   kIo           The device reported a failure. The request is over.
//   kNoSpace      A thinly provisioned device or the disk of an image file is full.
//   kUnavailable  The device is unreachable, or a deadline had passed. The request had no effect.
//   kTimedOut     There was no reply. A write may still take effect later.
class BlockDevice {
 public:
  virtual ~BlockDevice() = default;

  // Returns the current size in bytes, which may have grown since the device was opened.
  virtual Result<uint64_t> Size() = 0;
  virtual Status Read(VolumeExtent range, char* out) = 0;
  // Writes durably. Sends nothing to the device after `start_by`.
  virtual Status Write(VolumeExtent range, const char* data, SteadyTime start_by) = 0;
  // Notifies the device that the range is unused, which leaves its content undefined. Succeeds without effect
  // if the device does not support that. `start_by` is as for Write.
  virtual Status Discard(VolumeExtent range, SteadyTime start_by) = 0;
  // Returns kBusy if the kernel uses the device, for example because a file system on it is mounted.
  virtual Status CheckUnused() { return {}; }
  // True while a request that has timed out is still in the kernel, which may hold it for any time.
  virtual bool stalled() const { return false; }
};

inline constexpr std::string_view kVolumeScheme = "volume:";
inline constexpr std::string_view kNbdScheme = "nbd://";

// Returns true if `url` is volume:PATH or nbd://HOST[:PORT][/EXPORT].
inline bool IsVolumeUrl(std::string_view url) {
  return url.starts_with(kVolumeScheme) || url.starts_with(kNbdScheme);
}

// Opens the device that `url` names. Returns kNotFound if the path does not exist, kInvalid if it is not a
// usable device, kReadOnly if `writable` is set but the device is read-only, and kUnavailable if the NBD
// server cannot be reached.
Result<std::unique_ptr<BlockDevice>> OpenBlockDevice(const std::string& url, bool writable);
Result<std::unique_ptr<BlockDevice>> OpenNbdDevice(const std::string& url, bool writable);

// The kUnavailable error for a request whose `start_by` has passed.
Status WriteLeaseExpired();

}  // namespace curvefs::store
