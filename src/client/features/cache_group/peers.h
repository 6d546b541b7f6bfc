// Peers sends requests to the members of a cache group, and avoids those that are dead, slow or corrupt.
//
// A member replies to every request within kMaxHold, if only to say that it is still downloading. It is
// *dead* if it owes a reply and sends nothing for 700 ms. It is *slow* if, for as long, it is several times
// slower than the others and sends little data, or if its downloads are much slower than theirs. An avoided
// member is used again after a pause, which doubles with each incident, and after it has replied to a ping.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <set>
#include <vector>

#include "client/features/cache_group/loop_thread.h"
#include "client/features/cache_group/protocol.h"
#include "common/net/client.h"
#include "meta/proto/mds.pb.h"

namespace curvefs::group {

// Thread-safe.
class Peers {
 public:
  struct View {
    uint64_t own_id = 0;                         // 0 unless this process is a member.
    std::vector<Candidate> usable;               // Includes this process.
    std::map<std::string, std::string> avoided;  // The reason, by address.
  };

  // `tls` may be null. `subdir` is as in CacheRequest.
  Peers(std::shared_ptr<net::TlsContext> tls, std::string subdir);
  ~Peers();  // No call may be in progress.

  // Replaces the list of members, and returns when view() shows it.
  void SetMembers(const proto::JoinCacheGroupResponse& list);
  std::shared_ptr<const View> view() const;
  const std::string& subdir() const { return subdir_; }

  // Blocks for the reply. Returns the member's error, kUnavailable if it is unknown or avoided or becomes so,
  // or kInterrupted if the thread is cancelled.
  Result<Reply> Call(uint64_t member, CacheRequest request);
  // Like Call, but does not wait.
  void Notify(uint64_t member, CacheRequest request);
  // Avoids a member for the longest pause, because of what it has sent.
  void Distrust(uint64_t member, std::string reason);

 private:
  using Done = std::function<void(Result<Reply>)>;
  struct Peer {
    proto::CacheMember info;
    std::unique_ptr<net::Client> client;  // Null while it is not needed.
    std::multiset<SteadyTime> calls;      // When each outstanding request began.
    SteadyTime used{};
    std::optional<Duration>
        latency;               // The recent peak for replies with data, without the time for downloads.
    Duration download_time{};  // The recent peak, as of `download_seen`.
    SteadyTime download_seen{};
    int late_downloads = 0;  // In a row.
    // Ticks measure the delays, so that a pause of this process does not count against the member.
    int silent_ticks = 0, late_ticks = 0;
    uint64_t received = 0, received_while_late = 0;  // In bytes.
    std::string fault;                               // Why it is avoided, or empty.
    Duration pause{};
    SteadyTime retry_at{};
  };
  using PeerPtr = std::shared_ptr<Peer>;

  // These run on the loop.
  void SendIfUsable(uint64_t member, CacheRequest request, Done done);
  void Send(const PeerPtr& peer, CacheRequest request, Done done);
  void Avoid(const PeerPtr& peer, std::string reason);
  bool IsLate(const Peer& peer, Duration latency) const;
  bool RecordDownload(const PeerPtr& peer, const Reply& reply);
  void Tick();
  void ProbeAndClose();
  void Publish();

  const std::shared_ptr<net::TlsContext> tls_;
  const std::string subdir_;
  mutable Mutex mu_;  // A leaf in the lock order.
  std::shared_ptr<const View> view_ CURVEFS_GUARDED_BY(mu_) = std::make_shared<View>();

  net::AsioLoop loop_;  // Owns the next three members.
  std::map<uint64_t, PeerPtr> peers_;
  uint64_t own_id_ = 0;
  bool ticking_ = false;
  std::optional<LoopThread> thread_;
};

}  // namespace curvefs::group
