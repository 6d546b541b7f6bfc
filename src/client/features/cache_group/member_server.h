// MemberServer serves a disk cache to the clients of a cache group, and downloads the objects that it lacks.
// It accepts no data from them.
#pragma once

#include <atomic>
#include <deque>
#include <list>
#include <map>
#include <memory>
#include <optional>

#include "client/features/cache_group/loop_thread.h"
#include "client/features/cache_group/protocol.h"
#include "common/net/listener.h"
#include "common/net/server.h"
#include "store/cache/disk_cache_store.h"
#include "store/object_lru.h"

namespace curvefs::group {

// Thread-safe.
class MemberServer {
 public:
  struct Options {
    net::Address address;
    std::shared_ptr<net::TlsContext> tls;  // Null for plain TCP.
    uint64_t incarnation = 0;  // Clients must expect it, because another member may have had the port.
    // Returns true if the metadata permits a request of a confined token, or the download of a foreign block.
    // May block.
    std::function<bool(const CacheRequest&, const store::ObjectName&)> authorize;
    std::function<void()> on_joined;  // Runs for a JOINED request. Must not block. May be null.
  };

  // `cache` must outlive the server. Returns kUnavailable if the address cannot be bound.
  static Result<std::unique_ptr<MemberServer>> Start(store::DiskCacheStore& cache, Options options);

  // Accepts `ticket` and the one from the previous call.
  void SetTicket(std::string ticket);
  // Returns the id of the member that has reported writing the object, or 0.
  uint64_t FindWriter(const store::ObjectName& name);

  uint16_t port() const { return listener_->address().port; }
  uint64_t served_bytes() const { return served_bytes_; }

 private:
  struct Call {
    CacheRequest request;
    store::ObjectName name;
    std::weak_ptr<net::Session> session;
    net::Reply reply;
    SteadyTime held_since{};
    uint32_t held_ms = 0;
  };
  using CallPtr = std::shared_ptr<Call>;
  // The context of a session. Its requests wait here, so that a client that does not read its replies
  // occupies little memory and few threads.
  struct Backlog {
    std::deque<CallPtr> reads;
    size_t reading = 0;
    bool polling = false;
  };
  // The work for the tokens of one directory. Each tenant can occupy only a part of the threads.
  struct Tenant {
    std::deque<CallPtr> checks;
    size_t checking = 0, downloading = 0;
  };
  struct Download {
    SteadyTime began;
    std::list<CallPtr> waiters;
  };

  MemberServer(store::DiskCacheStore& cache, Options options);

  // These run on the loop.
  Status Admit(net::Session& session, const net::Request& frame, const net::Reply& reply);
  bool IsTicketValid(const CacheRequest& request);
  void StartChecks(Tenant& tenant);
  void Dispatch(const CallPtr& call);
  void AwaitDownload(const CallPtr& call);
  void EndDownload(const store::ObjectName& name, const Status& status);
  void EnqueueRead(const CallPtr& call);
  void Pump(const std::weak_ptr<net::Session>& session);
  static void SendReply(const Call& call, Reply::Kind kind, uint64_t value = 0);

  Result<BufferSlice> Execute(const Call& call);  // Blocks for the cache disk.

  store::DiskCacheStore& cache_;
  const Options options_;
  std::atomic<uint64_t> served_bytes_ = 0;
  store::ObjectLru<uint64_t> writers_{1 << 16};
  Mutex mu_;  // A leaf in the lock order.
  std::array<std::string, 2> tickets_ CURVEFS_GUARDED_BY(mu_);

  // Each member uses those above it. The loop owns the next six.
  net::AsioLoop loop_;
  std::map<store::ObjectName, Download> downloads_;
  SteadyTime download_progress_{};         // When one last succeeded, or the first began.
  std::map<std::string, Tenant> tenants_;  // By CacheRequest.subdir, which the MDS has authenticated.
  store::RecentObjects recently_read_;
  net::Server server_;
  std::unique_ptr<net::Listener> listener_;
  // Separate pools keep an outage of the store or of the metaservers from delaying cached reads.
  TaskQueue readers_{16, TaskQueue::OnStop::kCancel}, downloaders_{48, TaskQueue::OnStop::kCancel},
      checkers_{48, TaskQueue::OnStop::kCancel};
  std::optional<LoopThread> thread_;
};

}  // namespace curvefs::group
