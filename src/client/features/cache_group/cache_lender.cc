#include "client/features/cache_group/cache_lender.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <optional>

#include "client/features/cache_group/loop_thread.h"
#include "client/features/cache_group/protocol.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/timed_calls.h"
#include "common/net/blocking_client.h"
#include "common/net/listener.h"
#include "common/net/server.h"
#include "store/forwarding_store.h"

namespace curvefs::group {
namespace {

// Names the socket through a descriptor of its directory, because the path of a socket must be short.
class LenderSocket {
 public:
  explicit LenderSocket(const std::string& dir)
      : fd_(::open(dir.c_str(), O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)) {}
  LenderSocket(const LenderSocket&) = delete;
  ~LenderSocket() { ::close(fd_); }
  std::string path() const { return fmt::format("/proc/self/fd/{}/socket", fd_); }

 private:
  const int fd_;
};

class Lender final : public store::ForwardingStore {
 public:
  Lender(std::unique_ptr<ObjectStore> inner, const std::string& dir)
      : ForwardingStore(std::move(inner)), dir_(dir), socket_(std::make_shared<LenderSocket>(dir)) {
    constexpr size_t kMaxQueuedBytes = size_t{1} << 30;
    ::unlink(socket_->path().c_str());
    listener_ = net::Listener::Open(loop_,
                                    {.unix_path = socket_->path(),
                                     .connection = {.max_payload = kMaxRequestBytes,
                                                    .max_queue = kMaxQueuedBytes,
                                                    .hard_max_queue = kMaxQueuedBytes,
                                                    .outgoing = net::HostLimit(kMaxQueuedBytes)}},
                                    {.connected = std::bind_front(&net::Server::Adopt, &server_)});
    if (listener_) {
      ::chmod(socket_->path().c_str(), 0600);
      thread_.emplace(loop_, "cfs-lend");
    } else {
      LogInfo("other processes cannot fill the disk cache", {{"path", dir}, {"error", listener_.error()}});
    }
  }
  ~Lender() override {
    // Best effort: the next owner removes the socket too.
    (void)TimedCalls(dir_, {}, TimedCalls::Use::kOptional).Run([socket = socket_] {
      return Disk::Posix().Remove(socket->path());
    });
  }

 private:
  Result<std::string> Serve(const std::string& encoded) {
    CacheRequest request;
    if (!request.ParseFromString(encoded)) return Fail(Code::kInvalid);
    ASSIGN_OR_RETURN(const store::ObjectName name, ObjectOf(request));
    if (request.size() == 0) {
      ASSIGN_OR_RETURN(const auto whole, inner_->ReadWhole(name, request.digest()));
      return std::string(whole->data(), whole->size());
    }
    std::string bytes(request.size(), '\0');
    RETURN_IF_ERROR(inner_->Read(name, request.digest(), request.offset(), bytes.data(), bytes.size()));
    return bytes;
  }

  const std::string dir_;
  const std::shared_ptr<const LenderSocket> socket_;
  net::AsioLoop loop_;
  net::Server server_{{.request = [this](net::Session&, const net::Request& frame, net::Reply reply) {
    pool_.Post([this, request = std::string(frame.bytes), reply] { reply(Serve(request)); });
  }}};
  Result<std::unique_ptr<net::Listener>> listener_;
  TaskQueue pool_{64, TaskQueue::OnStop::kCancel};
  std::optional<LoopThread> thread_;
};

class Borrower final : public store::ForwardingStore {
 public:
  Borrower(std::unique_ptr<ObjectStore> inner, const std::string& dir)
      : ForwardingStore(std::move(inner)), socket_(dir) {}

  Status Read(const store::ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override {
    const auto bytes = CallOwner(name, digest, offset, n);
    if (!bytes || bytes->size() != n) return inner_->Read(name, digest, offset, out, n);
    bytes->copy(out, n);
    return {};
  }
  Result<std::shared_ptr<Buffer>> ReadWhole(const store::ObjectName& name, uint32_t digest) override {
    const auto bytes = CallOwner(name, digest, 0, 0);
    return bytes ? BufferSlice::CopyOf(*bytes).buffer : inner_->ReadWhole(name, digest);
  }

 private:
  static constexpr Duration kSilence = std::chrono::seconds(1);  // Then the owner is considered frozen.
  static constexpr Duration kTimeout = std::chrono::seconds(20);

  Result<std::string> CallOwner(const store::ObjectName& name, uint32_t digest, uint64_t offset, size_t n) {
    if (down_ || name.location != VolumeLocation() || offset > kMaxObjectData)
      return Fail(Code::kUnavailable);
    CacheRequest request = MakeRequest(CacheRequest::READ, name, digest);
    request.set_offset(static_cast<uint32_t>(offset));
    request.set_size(static_cast<uint32_t>(n));
    return owner_.Call(kCacheRequest, request.SerializeAsString(), kTimeout);
  }

  const LenderSocket socket_;
  std::atomic<bool> down_ = false;
  net::BlockingClient owner_{
      {.dialer = {.unix_path = socket_.path(),
                  .connection = {.handshake_timeout = kSilence,
                                 .ping_after = kSilence / 4,
                                 .idle_timeout = kSilence}}},
      {.up = [this](const net::Hello&) { down_ = false; }, .down = [this](const Status&) { down_ = true; }}};
};

}  // namespace

std::unique_ptr<store::ObjectStore> LendCache(std::unique_ptr<store::ObjectStore> store,
                                              const std::string& dir) {
  return std::make_unique<Lender>(std::move(store), dir);
}

std::unique_ptr<store::ObjectStore> ReadThroughOwner(std::unique_ptr<store::ObjectStore> inner,
                                                     const std::string& dir) {
  return std::make_unique<Borrower>(std::move(inner), dir);
}

}  // namespace curvefs::group
