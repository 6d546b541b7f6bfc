#include "store/volume/block_device.h"

#include <fcntl.h>
#include <linux/fs.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <cstring>
#include <utility>

#include "common/base/buffer.h"
#include "common/base/format.h"
#include "common/base/timed_calls.h"

namespace curvefs::store {
namespace {

// A block device or an image file.
class LocalDevice final : public BlockDevice {
 public:
  LocalDevice(int fd, std::string path, bool is_file) : fd_(fd), path_(std::move(path)), is_file_(is_file) {}
  ~LocalDevice() override { ::close(fd_); }

  Result<uint64_t> Size() override {
    const off_t end = ::lseek(fd_, 0, SEEK_END);
    if (end < 0) return Fail(FromErrno(errno, "get the size of " + path_));
    return known_size_ = static_cast<uint64_t>(end);
  }

  Status Read(VolumeExtent range, char* out) override {
    return Transfer("read", range, [&](uint64_t done) {
      return ::pread(fd_, out + done, range.length - done, static_cast<off_t>(range.offset + done));
    });
  }

  // The descriptor has O_DSYNC.
  Status Write(VolumeExtent range, const char* data, SteadyTime start_by) override {
    bool expired = false;
    const Status s = Transfer("write", range, [&](uint64_t done) -> ssize_t {
      expired = Clock::System().Steady() > start_by;
      if (expired) return 0;
      return ::pwrite(fd_, data + done, range.length - done, static_cast<off_t>(range.offset + done));
    });
    return expired ? WriteLeaseExpired() : s;
  }

  Status Discard(VolumeExtent range, SteadyTime start_by) override {
    if (!discards_) return {};
    uint64_t argument[] = {range.offset, range.length};
    if (Clock::System().Steady() > start_by) return WriteLeaseExpired();
    const int result = is_file_
                           ? ::fallocate(fd_, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE,
                                         static_cast<off_t>(range.offset), static_cast<off_t>(range.length))
                           : ::ioctl(fd_, BLKDISCARD, argument);
    if (result == 0) return {};
    if (errno != EOPNOTSUPP && errno != ENOTTY) return Failure("discard", range, errno);
    discards_ = false;
    return {};
  }

  Status CheckUnused() override {
    if (is_file_) return {};
    const int exclusive = ::open(path_.c_str(), O_RDONLY | O_EXCL | O_CLOEXEC);
    if (exclusive >= 0) ::close(exclusive);
    if (exclusive >= 0 || errno != EBUSY) return {};
    return {Code::kBusy, path_ + " is mounted or is part of another device; choose an unused device"};
  }

 private:
  Status Failure(std::string_view action, VolumeExtent range, int error) const {
    return {error == ENOSPC || error == EDQUOT ? Code::kNoSpace : Code::kIo,
            fmt::format("failed to {} {} bytes at offset {} of {}: {}", action, range.length, range.offset,
                        path_, std::strerror(error))};
  }

  // Calls `io(bytes_done)` until the range is complete. Never extends an image file.
  template <typename Io>
  Status Transfer(std::string_view action, VolumeExtent range, Io io) {
    if (range.end() > known_size_ && range.end() > Size().value_or(0)) {
      return {Code::kIo, fmt::format("{} ends before offset {}; if the volume has grown, make this machine "
                                     "rescan the device",
                                     path_, range.end())};
    }
    for (uint64_t done = 0; done < range.length;) {
      const ssize_t n = io(done);
      if (n < 0 && errno == EINTR) continue;
      if (n <= 0) return Failure(action, range, n < 0 ? errno : ENXIO);
      done += static_cast<uint64_t>(n);
    }
    return {};
  }

  const int fd_;
  const std::string path_;
  const bool is_file_;
  std::atomic<uint64_t> known_size_{0};
  std::atomic<bool> discards_{true};
};

// Gives up on a device that does not respond. An abandoned request must not touch the caller's memory.
class TimedDevice final : public BlockDevice {
 public:
  TimedDevice(std::unique_ptr<BlockDevice> device, const std::string& path)
      : device_(std::move(device)),
        calls_(path, {.full = std::chrono::seconds(30)}, TimedCalls::Use::kRequired) {}
  ~TimedDevice() override { calls_.Release(std::move(device_)); }

  Result<uint64_t> Size() override {
    return calls_.Run([device = device_] { return device->Size(); });
  }
  Status Read(VolumeExtent range, char* out) override {
    return StatusOnly(
        calls_.RunRead(out, range.length, [device = device_, range](char* to) -> Result<size_t> {
          RETURN_IF_ERROR(device->Read(range, to));
          return range.length;
        }));
  }
  Status Write(VolumeExtent range, const char* data, SteadyTime start_by) override {
    const BufferSlice bytes = BufferSlice::CopyOf({data, range.length});
    return calls_.Run(
        [device = device_, range, bytes, start_by] { return device->Write(range, bytes.data(), start_by); });
  }
  Status Discard(VolumeExtent range, SteadyTime start_by) override {
    return calls_.Run([device = device_, range, start_by] { return device->Discard(range, start_by); });
  }
  Status CheckUnused() override { return device_->CheckUnused(); }
  bool stalled() const override { return calls_.stalled(); }

 private:
  std::shared_ptr<BlockDevice> device_;
  TimedCalls calls_;
};

Result<std::unique_ptr<BlockDevice>> OpenLocalDevice(const std::string& path, bool writable) {
  if (!path.starts_with('/'))
    return Fail(Code::kInvalid, fmt::format("volume:PATH needs an absolute path, not '{}'", path));
  struct stat st{};
  if (::stat(path.c_str(), &st) != 0) return Fail(FromErrno(errno, "open the volume " + path));
  const bool is_file = S_ISREG(st.st_mode);
  if (!is_file && !S_ISBLK(st.st_mode))
    return Fail(Code::kInvalid, "the volume " + path + " is neither a block device nor an image file");
  const int flags = (writable ? O_RDWR | O_DSYNC : O_RDONLY) | O_CLOEXEC;
  int fd = ::open(path.c_str(), flags | O_DIRECT);
  // A file system without direct I/O, such as tmpfs, is local, so all its users share the page cache.
  if (fd < 0 && errno == EINVAL && is_file) fd = ::open(path.c_str(), flags);
  if (fd < 0) return Fail(FromErrno(errno, "open the volume " + path));
  auto device = std::make_unique<TimedDevice>(std::make_unique<LocalDevice>(fd, path, is_file), path);
  if (is_file) return device;
  int sector_bytes = 0, read_only = 0;
  if (::ioctl(fd, BLKSSZGET, &sector_bytes) == 0 && std::cmp_greater(sector_bytes, kVolumeBlockBytes)) {
    return Fail(Code::kInvalid, fmt::format("{} has sectors of {} bytes, but a volume supports at most {}",
                                            path, sector_bytes, kVolumeBlockBytes));
  }
  if (writable && ::ioctl(fd, BLKROGET, &read_only) == 0 && read_only != 0)
    return Fail(Code::kReadOnly,
                "the device " + path + " is read-only; make it writable, or use --read-only");
  return device;
}

}  // namespace

Status WriteLeaseExpired() {
  return {Code::kUnavailable, "the lease on the volume space expired before the write was sent"};
}

Result<std::unique_ptr<BlockDevice>> OpenBlockDevice(const std::string& url, bool writable) {
  if (url.starts_with(kNbdScheme)) return OpenNbdDevice(url, writable);
  if (url.starts_with(kVolumeScheme)) return OpenLocalDevice(url.substr(kVolumeScheme.size()), writable);
  return Fail(Code::kInvalid, fmt::format("'{}' is neither volume:PATH nor nbd://HOST:PORT/EXPORT", url));
}

}  // namespace curvefs::store
