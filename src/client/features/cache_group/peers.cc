#include "client/features/cache_group/peers.h"

#include <algorithm>
#include <utility>

#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/log.h"
#include "common/base/printable.h"

namespace curvefs::group {
namespace {

using namespace std::chrono_literals;  // NOLINT

constexpr Duration kPeerTick = 50ms;
constexpr int kPatienceTicks = 14;
constexpr uint64_t kBusyBytes = 8 << 20;  // A member that sends this much in that time is busy, not slow.
constexpr Duration kCallTimeout = 20s, kIdleConnectionTime = 60s;
constexpr Duration kMinAvoidance = 2s, kMaxAvoidance = 5min;

// Passes one result from the loop to a blocked thread, which may stop waiting.
class PendingReply {
 public:
  void Set(Result<Reply> reply) {
    const MutexLock lock(mu_);
    reply_ = std::move(reply);
    arrived_.NotifyOne();
  }
  Result<Reply> Wait() {
    AboutToBlock();
    const MutexLock lock(mu_);
    while (!reply_) {
      if (!WaitUnlessCancelled(arrived_, mu_)) return Fail(CancelledError());
    }
    return *std::move(reply_);
  }

 private:
  Mutex mu_;
  CondVar arrived_;
  std::optional<Result<Reply>> reply_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace

Peers::Peers(std::shared_ptr<net::TlsContext> tls, std::string subdir)
    : tls_(std::move(tls)), subdir_(std::move(subdir)) {
  ProbeAndClose();
  thread_.emplace(loop_, "cfs-group");
}

Peers::~Peers() {
  thread_.reset();
  for (const auto& [id, peer] : peers_) peer->client.reset();
}

std::shared_ptr<const Peers::View> Peers::view() const {
  const MutexLock lock(mu_);
  return view_;
}

void Peers::Publish() {
  View view{own_id_};
  for (const auto& [id, peer] : peers_) {
    if (peer->fault.empty()) {
      view.usable.push_back({id, std::max<uint64_t>(peer->info.capacity(), 1)});
    } else {
      view.avoided[peer->info.address()] = peer->fault;
    }
  }
  const MutexLock lock(mu_);
  view_ = std::make_shared<View>(std::move(view));
}

void Peers::SetMembers(const proto::JoinCacheGroupResponse& list) {
  const auto applied = std::make_shared<PendingReply>();
  loop_.Post([this, list, applied] {
    auto former = std::exchange(peers_, {});
    for (const proto::CacheMember& member : list.member()) {
      PeerPtr& peer = peers_[member.id()];
      if (peer != nullptr) continue;
      const auto known = former.find(member.id());
      const bool same = known != former.end() && known->second->info.incarnation() == member.incarnation() &&
                        known->second->info.address() == member.address();
      peer = same ? former.extract(known).mapped() : std::make_shared<Peer>();
      peer->info = member;
    }
    for (const auto& [id, peer] : former) {
      if (!list.partial() || !peer->fault.empty() || !peers_.emplace(id, peer).second) peer->client.reset();
    }
    own_id_ = list.own_id();
    Publish();
    applied->Set({});
  });
  (void)applied->Wait();
}

Result<Reply> Peers::Call(uint64_t member, CacheRequest request) {
  const auto pending = std::make_shared<PendingReply>();
  loop_.Post([=, this, request = std::move(request)]() mutable {
    SendIfUsable(member, std::move(request), std::bind_front(&PendingReply::Set, pending));
  });
  return pending->Wait();
}

void Peers::Notify(uint64_t member, CacheRequest request) {
  loop_.Post([=, this] { SendIfUsable(member, request, [](const Result<Reply>&) {}); });
}

void Peers::Distrust(uint64_t member, std::string reason) {
  loop_.Post([=, this] {
    const auto found = peers_.find(member);
    if (found == peers_.end()) return;
    Avoid(found->second, reason);
    found->second->retry_at = loop_.clock().Steady() + kMaxAvoidance;
  });
}

void Peers::SendIfUsable(uint64_t member, CacheRequest request, Done done) {
  const auto found = peers_.find(member);
  if (found == peers_.end() || !found->second->fault.empty())
    return done(Fail(Code::kUnavailable, "the member of the cache group is unavailable"));
  Send(found->second, std::move(request), std::move(done));
}

void Peers::Send(const PeerPtr& peer, CacheRequest request, Done done) {
  if (peer->client == nullptr) {
    const net::DialerOptions dial{
        .address = net::ParseAddress(peer->info.address()).value_or(net::Address{"invalid"}),
        .connection = {.tls = tls_, .max_payload = Reply::kHeaderBytes + store::kMaxObjectFile},
        .hello = {.receiver = peer->info.incarnation()},
        .tls_name = peer->info.certificate()};
    const auto down = [this, weak = std::weak_ptr(peer)](const Status& why) {
      Avoid(weak.lock(), "it is unreachable: " + why.message());
    };
    peer->client =
        std::make_unique<net::Client>(loop_, net::ClientOptions{dial}, net::Client::Events{.down = down});
    peer->silent_ticks = peer->late_ticks = 0;
    peer->received = 0;
  }
  request.set_ticket(peer->info.ticket());
  request.set_subdir(peer->info.subdir().empty() ? subdir_ : peer->info.subdir());
  const auto call = peer->calls.insert(peer->used = loop_.clock().Steady());
  const auto finish = [this, peer, call, done = std::move(done)](Result<BufferSlice> payload) {
    Duration latency = loop_.clock().Steady() - *call;
    peer->calls.erase(call);
    if (!payload && payload.error() == Code::kTimedOut) {
      if (latency >= kCallTimeout) Avoid(peer, "it does not reply");
      return done(Fail(Code::kUnavailable, payload.error().message()));
    }
    Result<Reply> reply = payload ? Reply::Parse(*std::move(payload)) : Fail(payload.error());
    if (payload && !reply) {
      Avoid(peer, reply.error().message());
      return done(Fail(Code::kUnavailable, reply.error().message()));
    }
    latency -= reply ? std::chrono::milliseconds(reply->held_ms) : kMaxHold;
    if (!IsLate(*peer, latency)) peer->late_ticks = 0;
    if (reply && reply->has_data())
      peer->latency = std::max(latency, peer->latency.value_or(latency) * 7 / 8);
    if (reply && reply->held_ms > 0 && !RecordDownload(peer, *reply))
      return done(Fail(Code::kUnavailable, "the member downloads slowly"));
    done(std::move(reply));
  };
  peer->client->CallForBuffer(kCacheRequest, request.SerializeAsString(), kCallTimeout, finish);
  if (!std::exchange(ticking_, true)) loop_.After(kPeerTick, [this] { Tick(); });
}

// Fails the outstanding requests, so that their callers turn to the next member.
void Peers::Avoid(const PeerPtr& peer, std::string reason) {
  constexpr size_t kMaxReasonBytes = 160;
  if (peer == nullptr) return;
  loop_.Post([peer] { peer->client.reset(); });  // This may be one of the client's callbacks.
  if (!peer->fault.empty()) return;
  const SteadyTime now = loop_.clock().Steady();
  peer->pause = now - peer->retry_at > kMaxAvoidance
                    ? kMinAvoidance
                    : std::clamp(2 * peer->pause, kMinAvoidance, kMaxAvoidance);
  peer->retry_at = now + peer->pause;
  peer->fault = TruncatePrintable(reason, kMaxReasonBytes);
  peer->latency.reset();
  LogWarning("avoiding a member of the cache group",
             {{"member", peer->info.address()}, {"reason", peer->fault}});
  Publish();
}

// Compares with the median of the other members, because this machine or its link may be the slow part.
bool Peers::IsLate(const Peer& peer, Duration latency) const {
  constexpr Duration kAlwaysTimely = 100ms, kLateWithoutOthers = 2s;
  constexpr int kSlowFactor = 4;
  if (latency <= kAlwaysTimely) return false;
  const SteadyTime now = loop_.clock().Steady();
  std::vector<Duration> others;
  for (const auto& [id, other] : peers_) {
    if (other.get() != &peer && other->latency)
      others.push_back(
          std::max(*other->latency, other->calls.empty() ? Duration() : now - *other->calls.begin()));
  }
  if (others.empty()) return latency > kLateWithoutOthers;
  const auto median = others.begin() + std::ssize(others) / 2;
  std::ranges::nth_element(others, median);
  return latency > kSlowFactor * *median;
}

// Returns false if another member would finish the download sooner. A slow store delays all members alike.
bool Peers::RecordDownload(const PeerPtr& peer, const Reply& reply) {
  constexpr Duration kAlwaysTimely = 750ms, kMemory = 10s;
  constexpr int kSlowFactor = 8, kMaxLateDownloads = 3;
  const bool finished = reply.kind != Reply::Kind::kDownloading;
  const Duration time =
      std::chrono::milliseconds(finished ? reply.held_ms : static_cast<uint32_t>(reply.value));
  const SteadyTime now = peer->download_seen = loop_.clock().Steady();
  peer->download_time = std::max(time, finished ? peer->download_time * 7 / 8 : peer->download_time);
  if (finished) peer->late_downloads = 0;
  if (finished || time <= kAlwaysTimely) return true;
  int faster = 0;  // How many more of the others are much faster than are not.
  for (const auto& [id, other] : peers_) {
    if (other != peer && other->download_time > Duration() && now - other->download_seen < kMemory)
      faster += time > kSlowFactor * other->download_time ? 1 : -1;
  }
  if (faster <= 0) return true;
  if (++peer->late_downloads >= kMaxLateDownloads) Avoid(peer, "it downloads slowly from the data store");
  return false;
}

void Peers::Tick() {
  ticking_ = false;
  for (const auto& [id, peer] : peers_) {
    if (peer->calls.empty() || peer->client == nullptr) continue;
    ticking_ = true;
    const uint64_t total = peer->client->counters().bytes_in;
    const uint64_t arrived = total - std::min(total, std::exchange(peer->received, total));
    peer->silent_ticks = arrived > 0 ? 0 : peer->silent_ticks + 1;
    peer->received_while_late = peer->late_ticks == 0 ? 0 : peer->received_while_late + arrived;
    peer->late_ticks += IsLate(*peer, loop_.clock().Steady() - *peer->calls.begin());
    if (peer->received_while_late >= kBusyBytes) peer->late_ticks = 0;
    if (peer->silent_ticks >= kPatienceTicks) Avoid(peer, "it does not reply");
    if (peer->late_ticks >= kPatienceTicks) Avoid(peer, "it is slow");
  }
  if (ticking_) loop_.After(kPeerTick, [this] { Tick(); });
}

// Pings the avoided members whose pause has ended, and closes idle connections. Runs once a second.
void Peers::ProbeAndClose() {
  const SteadyTime now = loop_.clock().Steady();
  for (const auto& [id, peer] : peers_) {
    if (!peer->calls.empty()) continue;
    if (now - peer->used > kIdleConnectionTime) peer->client.reset();
    if (peer->fault.empty() || now < peer->retry_at) continue;
    Send(peer, {}, [this, peer](const Result<Reply>& reply) {
      if (!reply || peer->late_ticks > 0) return;
      peer->fault.clear();
      LogInfo("using a member of the cache group again", {{"member", peer->info.address()}});
      Publish();
    });
  }
  loop_.After(1s, [this] { ProbeAndClose(); });
}

}  // namespace curvefs::group
