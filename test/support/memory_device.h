// A sparse BlockDevice in memory. Blocks that were never written or have been discarded read as garbage.
#pragma once

#include <cstring>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>

#include "common/base/mutex.h"
#include "store/volume/block_device.h"

namespace curvefs::test {

// The content, which outlives the devices that are opened on it. Thread-safe.
class MemoryDisk {
 public:
  enum class Op { kRead, kWrite, kDiscard };
  // Runs before each request, without a lock. An error fails the request.
  using Hook = std::function<Status(Op, VolumeExtent)>;

  explicit MemoryDisk(uint64_t size) : size_(size) {}

  // This object must outlive the result.
  std::unique_ptr<store::BlockDevice> Open() { return std::make_unique<Device>(*this); }
  // Returns a function for ObjectsOptions::open_device.
  auto Opener() {
    return [this](const std::string&, bool) -> Result<std::unique_ptr<store::BlockDevice>> { return Open(); };
  }
  void SetHook(Hook hook) {
    const MutexLock lock(mu_);
    hook_ = std::move(hook);
  }
  // Inverts one byte of a block that has been written.
  void Damage(uint64_t offset) {
    const MutexLock lock(mu_);
    blocks_.at(offset - offset % kVolumeBlockBytes)[offset % kVolumeBlockBytes] ^= '\xff';
  }

 private:
  class Device final : public store::BlockDevice {
   public:
    explicit Device(MemoryDisk& disk) : disk_(disk) {}
    Result<uint64_t> Size() override { return disk_.size_; }
    Status Read(VolumeExtent range, char* out) override {
      return disk_.Access(Op::kRead, range, out, nullptr, SteadyTime::max());
    }
    Status Write(VolumeExtent range, const char* data, SteadyTime start_by) override {
      return disk_.Access(Op::kWrite, range, nullptr, data, start_by);
    }
    Status Discard(VolumeExtent range, SteadyTime start_by) override {
      return disk_.Access(Op::kDiscard, range, nullptr, nullptr, start_by);
    }

   private:
    MemoryDisk& disk_;
  };

  Status Access(Op op, VolumeExtent range, char* out, const char* data, SteadyTime start_by) {
    const auto address = reinterpret_cast<uintptr_t>(op == Op::kRead ? out : data);
    CURVEFS_CHECK(range.IsValid() && range.end() <= size_ && address % kVolumeBlockBytes == 0);
    if (Clock::System().Steady() > start_by) return store::WriteLeaseExpired();
    RelockableMutexLock lock(mu_);
    if (const Hook hook = hook_) {
      lock.Unlock();
      RETURN_IF_ERROR(hook(op, range));
      lock.Lock();
    }
    if (op == Op::kDiscard)
      blocks_.erase(blocks_.lower_bound(range.offset), blocks_.lower_bound(range.end()));
    for (uint64_t at = 0; op != Op::kDiscard && at < range.length; at += kVolumeBlockBytes) {
      if (op == Op::kWrite) {
        blocks_[range.offset + at].assign(data + at, kVolumeBlockBytes);
      } else if (const auto block = blocks_.find(range.offset + at); block != blocks_.end()) {
        block->second.copy(out + at, kVolumeBlockBytes);
      } else {
        std::memset(out + at, '?', kVolumeBlockBytes);
      }
    }
    return {};
  }

  const uint64_t size_;
  Mutex mu_;
  std::map<uint64_t, std::string> blocks_ CURVEFS_GUARDED_BY(mu_);  // By offset.
  Hook hook_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::test
