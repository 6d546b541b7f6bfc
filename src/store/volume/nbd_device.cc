// A BlockDevice on an NBD export, through libnbd. Each request has a connection to itself. A connection is
// closed after any failure other than an error reply, and the next request opens a new one.
#include <libnbd.h>
#include <poll.h>

#include <algorithm>
#include <cerrno>
#include <functional>
#include <utility>
#include <vector>

#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/mutex.h"
#include "common/base/shared_library.h"
#include "store/volume/block_device.h"

namespace curvefs::store {
namespace {

constexpr size_t kMaxNbdConnections = 8;
constexpr Duration kNbdConnectTimeout = std::chrono::seconds(5);
constexpr Duration kNbdRequestTimeout = std::chrono::seconds(15);
constexpr uint64_t kMaxNbdRequestBytes = 32 << 20;  // The protocol's default limit.
constexpr uint64_t kMaxNbdTrimBytes = 1 << 30;
static_assert(kNbdRequestTimeout + std::chrono::seconds(kVolumeLeaseSeconds) <
              std::chrono::seconds(kVolumeQuarantineSeconds));

struct LibNbd : SharedLibrary {
  LibNbd() : SharedLibrary("libnbd.so.0") {}
  CURVEFS_IMPORT(nbd_aio_command_completed);
  CURVEFS_IMPORT(nbd_aio_connect_uri);
  CURVEFS_IMPORT(nbd_aio_flush);
  CURVEFS_IMPORT(nbd_aio_get_direction);
  CURVEFS_IMPORT(nbd_aio_get_fd);
  CURVEFS_IMPORT(nbd_aio_is_closed);
  CURVEFS_IMPORT(nbd_aio_is_dead);
  CURVEFS_IMPORT(nbd_aio_is_ready);
  CURVEFS_IMPORT(nbd_aio_notify_read);
  CURVEFS_IMPORT(nbd_aio_notify_write);
  CURVEFS_IMPORT(nbd_aio_pread);
  CURVEFS_IMPORT(nbd_aio_pwrite);
  CURVEFS_IMPORT(nbd_aio_trim);
  CURVEFS_IMPORT(nbd_can_flush);
  CURVEFS_IMPORT(nbd_can_fua);
  CURVEFS_IMPORT(nbd_can_multi_conn);
  CURVEFS_IMPORT(nbd_can_trim);
  CURVEFS_IMPORT(nbd_close);
  CURVEFS_IMPORT(nbd_create);
  CURVEFS_IMPORT(nbd_get_block_size);
  CURVEFS_IMPORT(nbd_get_errno);
  CURVEFS_IMPORT(nbd_get_error);
  CURVEFS_IMPORT(nbd_get_size);
  CURVEFS_IMPORT(nbd_is_read_only);
  CURVEFS_IMPORT(nbd_set_pread_initialize, /*required=*/false);  // Since libnbd 1.12.
};
constexpr auto Nbd = LoadOnce<LibNbd>;

struct CloseNbd {
  void operator()(nbd_handle* handle) const { Nbd().nbd_close(handle); }
};
using NbdHandle = std::unique_ptr<nbd_handle, CloseNbd>;

std::string LastNbdError() {
  const char* text = Nbd().nbd_get_error();
  return text != nullptr ? text : "the server closed the connection";
}

// Drives the connection until `finished` returns true. Sends nothing after `send_by`: a process that was
// frozen in the middle of a request must not complete it. The message of an error is only the cause.
Status DriveNbd(nbd_handle* handle, const std::function<bool()>& finished, Duration timeout,
                SteadyTime send_by) {
  constexpr int kPollMs = 200;
  const SteadyTime deadline = Clock::System().Steady() + timeout;
  while (!finished()) {
    if (Nbd().nbd_aio_is_dead(handle) != 0 || Nbd().nbd_aio_is_closed(handle) != 0)
      return {Code::kTimedOut, "the connection was lost"};
    if (Clock::System().Steady() > deadline)
      return {Code::kTimedOut, "the server did not reply within " + FormatDuration(timeout)};
    const unsigned direction = Nbd().nbd_aio_get_direction(handle);
    const bool reads = (direction & LIBNBD_AIO_DIRECTION_READ) != 0;
    const bool writes = (direction & LIBNBD_AIO_DIRECTION_WRITE) != 0;
    pollfd fd{.fd = Nbd().nbd_aio_get_fd(handle),
              .events = static_cast<short>((reads ? POLLIN : 0) | (writes ? POLLOUT : 0))};
    if (::poll(&fd, 1, kPollMs) <= 0) {
      AboutToBlock();
      if (IsCancelled()) return {Code::kTimedOut, "the caller stopped waiting"};
      continue;
    }
    if (writes && Clock::System().Steady() > send_by) return {Code::kTimedOut, WriteLeaseExpired().message()};
    const bool readable = reads && (fd.revents & (POLLIN | POLLHUP | POLLERR)) != 0;
    if ((readable ? Nbd().nbd_aio_notify_read(handle) : Nbd().nbd_aio_notify_write(handle)) < 0)
      return {Code::kTimedOut, LastNbdError()};
  }
  return {};
}

class NbdDevice final : public BlockDevice {
 public:
  NbdDevice(std::string url, bool writable) : url_(std::move(url)), writable_(writable) {}

  // The size is fixed for the life of a connection, so this opens a new one.
  Result<uint64_t> Size() override {
    ASSIGN_OR_RETURN(NbdHandle handle, Acquire(~uint64_t{0}));
    const int64_t size = Nbd().nbd_get_size(handle.get());
    Release(std::move(handle));
    return static_cast<uint64_t>(std::max<int64_t>(size, 0));
  }

  Status Read(VolumeExtent range, char* out) override {
    return WithConnection(range, [&](nbd_handle* h) {
      return ForEachPart(h, "read", range, RequestLimit(h), SteadyTime::max(), [&](VolumeExtent part) {
        return Nbd().nbd_aio_pread(h, out + (part.offset - range.offset), part.length, part.offset, {}, 0);
      });
    });
  }

  // The flush uses the same connection, so a server that has restarted cannot confirm a write that it lost.
  Status Write(VolumeExtent range, const char* data, SteadyTime start_by) override {
    return WithConnection(range, [&](nbd_handle* h) -> Status {
      const bool fua = Nbd().nbd_can_fua(h) == 1;
      RETURN_IF_ERROR(ForEachPart(h, "write", range, RequestLimit(h), start_by, [&](VolumeExtent part) {
        return Nbd().nbd_aio_pwrite(h, data + (part.offset - range.offset), part.length, part.offset, {},
                                    fua ? LIBNBD_CMD_FLAG_FUA : 0);
      }));
      if (fua || Nbd().nbd_can_flush(h) != 1) return {};
      return Await(h, "flush", range, Nbd().nbd_aio_flush(h, {}, 0), SteadyTime::max());
    });
  }

  Status Discard(VolumeExtent range, SteadyTime start_by) override {
    return WithConnection(range, [&](nbd_handle* h) {
      if (Nbd().nbd_can_trim(h) != 1) return Status();
      return ForEachPart(h, "discard", range, kMaxNbdTrimBytes, start_by, [&](VolumeExtent part) {
        return Nbd().nbd_aio_trim(h, part.length, part.offset, {}, 0);
      });
    });
  }

 private:
  static uint64_t RequestLimit(nbd_handle* handle) {
    const int64_t limit = Nbd().nbd_get_block_size(handle, LIBNBD_SIZE_MAXIMUM);
    return limit > 0 ? std::min(static_cast<uint64_t>(limit), kMaxNbdRequestBytes) : kMaxNbdRequestBytes;
  }

  Result<NbdHandle> Connect() const {
    NbdHandle handle(Nbd().nbd_create());
    const auto failure = [&](const std::string& cause) {
      return Fail(Code::kUnavailable, fmt::format("failed to connect to {}: {}", url_, cause));
    };
    if (handle == nullptr) return failure(LastNbdError());
    nbd_handle* h = handle.get();
    // The caller ignores the buffer after a failure.
    if (Nbd().nbd_set_pread_initialize != nullptr) Nbd().nbd_set_pread_initialize(h, false);
    if (Nbd().nbd_aio_connect_uri(h, url_.c_str()) < 0) return failure(LastNbdError());
    const Status s =
        DriveNbd(h, [h] { return Nbd().nbd_aio_is_ready(h) != 0; }, kNbdConnectTimeout, SteadyTime::max());
    if (!s.ok()) return failure(s.message());
    if (std::cmp_greater(Nbd().nbd_get_block_size(h, LIBNBD_SIZE_MINIMUM), kVolumeBlockBytes))
      return Fail(Code::kInvalid,
                  fmt::format("{} needs blocks of more than {} bytes", url_, kVolumeBlockBytes));
    if (writable_ && Nbd().nbd_is_read_only(h) == 1)
      return Fail(Code::kReadOnly, url_ + " is read-only; make the export writable, or use --read-only");
    return handle;
  }

  // Returns a new connection, or an idle one on which the export has at least `min_size` bytes.
  Result<NbdHandle> Acquire(uint64_t min_size) {
    NbdHandle handle;
    {
      const MutexLock lock(mu_);
      while (busy_ >= limit_) {
        if (!WaitUnlessCancelled(released_, mu_)) return Fail(CancelledError());
      }
      ++busy_;
      if (!idle_.empty()) {
        handle = std::move(idle_.back());
        idle_.pop_back();
      }
    }
    // An idle connection becomes readable only when the server closes it.
    if (handle != nullptr && std::cmp_greater_equal(Nbd().nbd_get_size(handle.get()), min_size)) {
      pollfd fd{.fd = Nbd().nbd_aio_get_fd(handle.get()), .events = POLLIN};
      if (::poll(&fd, 1, 0) == 0) return handle;
    }
    handle.reset();
    auto connected = Connect();
    if (!connected) Release(nullptr);
    return connected;
  }

  void Release(NbdHandle handle) {
    const MutexLock lock(mu_);
    if (handle != nullptr) {
      limit_ = Nbd().nbd_can_multi_conn(handle.get()) == 1 ? kMaxNbdConnections : 1;
      idle_.push_back(std::move(handle));
    }
    --busy_;
    released_.NotifyAll();
  }

  Status WithConnection(VolumeExtent range, const std::function<Status(nbd_handle*)>& use) {
    ASSIGN_OR_RETURN(NbdHandle handle, Acquire(range.end()));
    const Status s = use(handle.get());
    if (s.code() == Code::kTimedOut) handle.reset();
    Release(std::move(handle));
    return s;
  }

  Status ForEachPart(nbd_handle* handle, std::string_view action, VolumeExtent range, uint64_t limit,
                     SteadyTime start_by, const std::function<int64_t(VolumeExtent)>& submit) const {
    for (uint64_t at = range.offset; at < range.end(); at += limit) {
      const VolumeExtent part{at, std::min(limit, range.end() - at)};
      if (Clock::System().Steady() > start_by) return WriteLeaseExpired();
      RETURN_IF_ERROR(Await(handle, action, part, submit(part), start_by));
    }
    return {};
  }

  // Waits for the reply to the request `cookie`, which is negative if the request could not be submitted.
  Status Await(nbd_handle* handle, std::string_view action, VolumeExtent range, int64_t cookie,
               SteadyTime send_by) const {
    int completed = cookie < 0 ? -1 : 0;
    int error = Nbd().nbd_get_errno();
    std::string cause = cookie < 0 ? LastNbdError() : "";
    const auto finished = [&] {
      if (completed != 0) return true;
      completed = Nbd().nbd_aio_command_completed(handle, static_cast<uint64_t>(cookie));
      if (completed < 0) std::tie(error, cause) = std::pair(Nbd().nbd_get_errno(), LastNbdError());
      return completed != 0;
    };
    Status s = DriveNbd(handle, finished, kNbdRequestTimeout, send_by);
    if (s.ok() && completed > 0) return {};
    if (s.ok()) {
      // A server that is shutting down waits until its clients disconnect.
      const bool lost = Nbd().nbd_aio_is_ready(handle) == 0 || error == ESHUTDOWN;
      s = {lost ? Code::kTimedOut : error == ENOSPC ? Code::kNoSpace : Code::kIo, cause};
    }
    return {s.code(), fmt::format("failed to {} {} bytes at offset {} of {}: {}", action, range.length,
                                  range.offset, url_, s.message())};
  }

  const std::string url_;
  const bool writable_;
  Mutex mu_;  // A leaf in the lock order.
  CondVar released_;
  std::vector<NbdHandle> idle_ CURVEFS_GUARDED_BY(mu_);
  size_t busy_ CURVEFS_GUARDED_BY(mu_) = 0;
  size_t limit_ CURVEFS_GUARDED_BY(mu_) = 1;  // More only if the server allows several connections.
};

}  // namespace

Result<std::unique_ptr<BlockDevice>> OpenNbdDevice(const std::string& url, bool writable) {
  if (const Status& s = Nbd().status(); !s.ok())
    return Fail(s.code(), fmt::format("failed to open {}: {}", url, s.message()));
  auto device = std::make_unique<NbdDevice>(url, writable);
  if (const auto size = device->Size(); !size) return Fail(size.error());
  return device;
}

}  // namespace curvefs::store
