// Volume is a BlockDevice that belongs to one file system. Its superblock names that file system, and plays
// the role of the marker curvefs.json in other data stores. See docs/reference/formats.md.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "store/volume/block_device.h"

namespace curvefs::store {

struct VolumeSuperblock {
  std::string uuid;  // Of the file system, in text form.
  std::string name;
  // The owner among the copies of the metadata; see client/stores/store_ownership.h.
  uint64_t generation = 0;
  std::vector<std::string> directories;
};

// Returns kInvalid unless a device of `size` bytes can be a volume. `url` names it in the message.
Status CheckVolumeSize(const std::string& url, uint64_t size);

struct VolumeTimeouts {
  Duration unreachable = std::chrono::seconds(30);  // How long a request is retried without a reply.
  Duration failing = std::chrono::seconds(5);       // How long it is retried after I/O errors.
};

// Thread-safe. All methods block.
class Volume {
 public:
  // `url` names the device in messages, and `uuid` is that of the file system. Does no I/O.
  Volume(std::unique_ptr<BlockDevice> device, std::string url, std::string uuid, VolumeTimeouts timeouts = {})
      : device_(std::move(device)), url_(std::move(url)), uuid_(std::move(uuid)), timeouts_(timeouts) {}

  // Writes the first superblock, unless the volume already belongs to the file system. Leaves the device
  // unchanged and returns kInvalid if it is too small or too large, kBusy if the kernel uses it, and kExists
  // if it holds another file system, a partition table or the like.
  Status Claim(const std::string& name);
  // Erases the superblock and discards the data.
  Status Unclaim();

  // Returns kNotFound if there is no superblock, kExists if it names another file system, kCorrupt if both
  // copies are damaged, and kUnsupportedVersion.
  Result<VolumeSuperblock> ReadSuperblock();
  Status WriteSuperblock(const VolumeSuperblock& superblock);

  // Calls `attempt` until it succeeds, fails permanently or the timeout passes, and converts the transient
  // errors of BlockDevice to kIo. Before each retry it verifies that the device still has this file system,
  // because a new connection may lead to another one.
  Status Retry(const std::function<Status()>& attempt);
  // Makes Retry return after one attempt from now on.
  void GiveUp() { gave_up_ = true; }

  BlockDevice& device() { return *device_; }
  const std::string& url() const { return url_; }
  uint64_t retries() const { return retries_; }

 private:
  Result<VolumeSuperblock> ReadSuperblockOnce();
  Status WriteSlots(const std::string& content);
  Status RetryLoop(const std::function<Status()>& attempt, bool verify);
  Status CheckNoSignature(uint64_t size);

  const std::unique_ptr<BlockDevice> device_;
  const std::string url_, uuid_;
  const VolumeTimeouts timeouts_;
  std::atomic<bool> gave_up_{false};
  std::atomic<uint64_t> retries_{0};
};

}  // namespace curvefs::store
