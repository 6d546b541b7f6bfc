#include "server/raft/net_transport.h"

#include <algorithm>
#include <atomic>
#include <map>
#include <optional>
#include <random>
#include <unordered_map>
#include <variant>

#include "common/base/format.h"
#include "common/base/log.h"
#include "server/raft/peer_queue.h"

namespace curvefs::raft {
namespace {

constexpr Duration kBatchDelay = std::chrono::milliseconds(5);  // See Message::allow_batching.
constexpr Duration kOverflowReportDelay = std::chrono::milliseconds(100);
constexpr Duration kChunkIdleTimeout = std::chrono::seconds(60);  // Closes an unused checkpoint connection.
constexpr size_t kChunkQueueBytes = 2 << 20;                      // The send queue of that connection.
constexpr size_t kMaxRoutes = 2 * kMaxMembers;                    // For each group.

using net::ConnectionPtr;
using Item = std::variant<Message, CheckpointReply, CheckpointChunk>;

struct Peer {
  Peer(ProcessId i, PeerQueue::Limits limits) : id(i), queue(limits) {}
  const ProcessId id;
  PeerQueue queue;
  std::atomic<bool> overflowed = false;    // A report of dropped messages is scheduled.
  std::atomic<int64_t> last_frame_at = 0;  // On the loop's steady clock. 0 while there is no connection.

  // The remaining fields belong to the loop.
  std::optional<net::Address> address;
  std::unique_ptr<net::Dialer> dialer;
  ConnectionPtr link;
  std::string info_sent;         // The last info sent on `link`.
  bool sent_recently = false;    // A bundle was sent since the last SendKeepalives.
  std::optional<Code> reported;  // The last dial error that was logged.
  std::unique_ptr<net::Dialer> chunk_dialer;
  ConnectionPtr chunks_out_link, chunks_in_link;
  SteadyTime last_chunk_at{};
};
using PeerPtr = std::shared_ptr<Peer>;

std::string AddressText(const Peer& peer) {
  return peer.address ? peer.address->ToString() : "unknown";
}

}  // namespace

struct NetTransport::Rep : std::enable_shared_from_this<NetTransport::Rep> {
  Rep(net::AsioLoop& l, ProcessId s, NetTransportOptions o) : loop(l), self(s), options(std::move(o)) {
    if (options.incarnation == 0) {
      std::random_device entropy;
      options.incarnation = (uint64_t{entropy()} << 32 | entropy()) | 1;
    }
  }

  net::AsioLoop& loop;
  const ProcessId self;
  NetTransportOptions options;
  Receiver* receiver = nullptr;
  bool closed = false;

  mutable SharedMutex mu;  // Acquired before the mutex of any PeerQueue.
  std::unordered_map<ProcessId, PeerPtr> peers CURVEFS_GUARDED_BY(mu);
  std::unordered_map<GroupId, std::vector<std::pair<ReplicaId, ProcessId>>> routes CURVEFS_GUARDED_BY(mu);

  struct {
    std::atomic<uint64_t> messages_out, messages_in, frames_out, frames_in, bytes_out, bytes_in, dropped,
        malformed;
  } counters{};

  // The token bucket that limits checkpoint traffic, in bytes. It can become negative.
  double tokens = 0;
  SteadyTime filled{};
  bool pump_scheduled = false;
  std::atomic<bool> flush_scheduled = false;

  // Wraps a callback so that it does nothing once the transport has been destroyed.
  template <typename F>
  auto Guard(F f) {
    return [weak = weak_from_this(), f](auto&&... args) {
      if (const auto rep = weak.lock(); rep && !rep->closed) f(std::forward<decltype(args)>(args)...);
    };
  }

  PeerPtr FindPeer(ProcessId id, bool make);
  PeerPtr PeerOf(GroupId group, ReplicaId replica) const;
  std::vector<PeerPtr> Peers() const;
  void LearnRoute(GroupId group, ReplicaId replica, ProcessId process);
  void OnLoop(std::function<void()> call);

  net::DialerOptions DialOptions(const Peer& peer, net::Role role) const;
  void SetAddress(const PeerPtr& peer, net::Address address);
  void MaybeDial(const PeerPtr& peer);
  void Dial(const PeerPtr& peer);
  void UseLink(const PeerPtr& peer, ConnectionPtr connection);
  void OnLinkClosed(const PeerPtr& peer, const Status& why);
  void DropLinks(const PeerPtr& peer);
  void Flush(const PeerPtr& peer);
  void FlushSoon();
  void SendInfo(Peer& peer);
  void SendKeepalives();
  void MarkAlive(Peer& peer) { peer.last_frame_at = loop.clock().Steady().time_since_epoch().count(); }
  void ReportLost(const PeerPtr& peer);
  void ReportOverflow(const PeerPtr& peer);

  void UseChunkLink(const PeerPtr& peer, ConnectionPtr connection);
  void DialChunkLink(const PeerPtr& peer);
  void ScheduleIdleCheck(const PeerPtr& peer, Duration after);
  void PumpChunks();
  bool SendChunk(Peer& peer);

  Status CheckSender(const Peer& peer, ReplicaId from) const;
  void OnBundle(const PeerPtr& peer, net::Connection& c, const net::Frame& frame);
  void OnChunk(const PeerPtr& peer, net::Connection& c, const net::Frame& frame);
  void DeliverBatches(std::vector<std::pair<Loop*, std::vector<Item>>> batches);
};

using Rep = NetTransport::Rep;

// ---- Peers and routes

PeerPtr Rep::FindPeer(ProcessId id, bool make) {
  {
    ReaderLock lock(mu);
    auto it = peers.find(id);
    if (it != peers.end()) return it->second;
  }
  if (!make) return nullptr;
  WriterLock lock(mu);
  PeerPtr& peer = peers[id];
  if (!peer) {
    peer = std::make_shared<Peer>(id, PeerQueue::Limits{.bytes = options.max_peer_bytes,
                                                        .bundle = options.bundle_bytes,
                                                        .checkpoint_bytes = options.max_checkpoint_bytes});
  }
  return peer;
}

PeerPtr Rep::PeerOf(GroupId group, ReplicaId replica) const {
  ReaderLock lock(mu);
  auto it = routes.find(group);
  if (it == routes.end()) return nullptr;
  for (const auto& [r, process] : it->second) {
    if (r != replica) continue;
    auto peer = peers.find(process);
    return peer == peers.end() ? nullptr : peer->second;
  }
  return nullptr;
}

std::vector<PeerPtr> Rep::Peers() const {
  ReaderLock lock(mu);
  std::vector<PeerPtr> all;
  for (const auto& [id, peer] : peers) all.push_back(peer);
  return all;
}

// Records that `process` hosts the replica.
void Rep::LearnRoute(GroupId group, ReplicaId replica, ProcessId process) {
  {
    ReaderLock lock(mu);
    auto it = routes.find(group);
    if (it != routes.end()) {
      const auto& known = it->second;
      if (std::find(known.begin(), known.end(), std::pair(replica, process)) != known.end()) return;
    }
  }
  WriterLock lock(mu);
  auto& known = routes[group];
  auto it = std::find_if(known.begin(), known.end(), [&](const auto& r) { return r.first == replica; });
  if (it != known.end()) {
    it->second = process;
  } else if (known.size() < kMaxRoutes) {
    known.emplace_back(replica, process);
  }
}

// Runs `call` on the loop, at the end of the current round if the caller is on the loop.
void Rep::OnLoop(std::function<void()> call) {
  if (loop.InLoop()) return loop.AtRoundEnd(std::move(call));
  loop.Post(std::move(call));
}

// ---- The message connection

net::DialerOptions Rep::DialOptions(const Peer& peer, net::Role role) const {
  net::DialerOptions dial{.address = *peer.address,
                          .connection = options.connection,
                          .hello = {.role = role,
                                    .sender = self,
                                    .receiver = peer.id,
                                    .incarnation = options.incarnation,
                                    .cluster = options.cluster},
                          .min_pause = options.min_pause,
                          .max_pause = options.max_pause};
  if (role == net::Role::kPeerCheckpoints) dial.connection.max_queue = kChunkQueueBytes;
  return dial;
}

void Rep::SetAddress(const PeerPtr& peer, net::Address address) {
  if (closed || peer->address == address) return;
  if (peer->address) DropLinks(peer);
  peer->address = std::move(address);
  MaybeDial(peer);
}

// The process with the smaller id dials. The other one dials after a grace period, because its peer may not
// know its address.
void Rep::MaybeDial(const PeerPtr& peer) {
  if (closed || !peer->address || peer->link || peer->dialer) return;
  if (self < peer->id) return Dial(peer);
  loop.After(options.dial_grace, Guard([this, peer] {
               if (peer->address && !peer->link && !peer->dialer) Dial(peer);
             }));
}

void Rep::Dial(const PeerPtr& peer) {
  net::Dialer::Events events;
  events.connected = Guard(std::bind_front(&Rep::UseLink, this, peer));
  events.failed = Guard([this, peer](const Status& why) {
    if (peer->reported == why.code()) return;
    peer->reported = why.code();
    LogWarning("failed to connect to Raft peer",
               {{"metaserver", peer->id}, {"address", AddressText(*peer)}, {"error", why}});
    ReportLost(peer);
  });
  peer->dialer = std::make_unique<net::Dialer>(loop, DialOptions(*peer, net::Role::kPeer), std::move(events));
}

// The newest connection replaces the previous one, because its dialer must have given up on that one. Both
// ends therefore converge on the same connection, and messages of two connections never interleave.
void Rep::UseLink(const PeerPtr& peer, ConnectionPtr connection) {
  if (closed) return connection->Abandon();
  if (peer->link) {
    std::exchange(peer->link, nullptr)->Abandon();
    peer->queue.Close();
    ReportLost(peer);
  }
  peer->link = connection;
  peer->reported.reset();
  connection->Start({.frame = Guard(std::bind_front(&Rep::OnBundle, this, peer)),
                     .drained = Guard([this, peer](net::Connection&) { Flush(peer); }),
                     .closed = Guard([this, peer](net::Connection& c, const Status& why) {
                       if (peer->link.get() == &c) OnLinkClosed(peer, why);
                     })});
  MarkAlive(*peer);
  peer->info_sent.clear();
  SendInfo(*peer);
  peer->queue.Open();
  LogInfo("connected to Raft peer", {{"metaserver", peer->id}, {"address", AddressText(*peer)}});
}

void Rep::OnLinkClosed(const PeerPtr& peer, const Status& why) {
  LogWarning("lost the connection to Raft peer",
             {{"metaserver", peer->id}, {"address", AddressText(*peer)}, {"error", why}});
  peer->link = nullptr;
  peer->last_frame_at = 0;
  peer->queue.Close();
  ReportLost(peer);
  if (peer->dialer) return peer->dialer->Redial();
  MaybeDial(peer);
}

void Rep::DropLinks(const PeerPtr& peer) {
  peer->dialer.reset();
  peer->chunk_dialer.reset();
  for (ConnectionPtr* c : {&peer->link, &peer->chunks_out_link, &peer->chunks_in_link}) {
    if (*c) std::exchange(*c, nullptr)->Abandon();
  }
  peer->last_frame_at = 0;
  peer->queue.Close();
  peer->queue.DropChunks();
}

void Rep::Flush(const PeerPtr& peer) {
  // If the connection is full, its `drained` event calls this function again.
  while (peer->link && peer->link->open() && !peer->link->full()) {
    auto bundle = peer->queue.TakeBundle();
    if (!bundle) return;
    SendInfo(*peer);
    if (!peer->link) return;
    peer->sent_recently = true;
    ++counters.frames_out;
    counters.bytes_out += bundle->size() + net::kFrameHeaderSize;
    (void)peer->link->SendAnyway(kBundle, 0, 0, *std::move(bundle));
  }
}

// Flushes all peers after kBatchDelay. Thread-safe.
void Rep::FlushSoon() {
  if (flush_scheduled.exchange(true)) return;
  loop.After(kBatchDelay, Guard([this] {
               flush_scheduled = false;
               for (const PeerPtr& peer : Peers()) Flush(peer);
             }));
}

void Rep::SendInfo(Peer& peer) {
  if (!options.make_info || !peer.link || !peer.link->open() || peer.link->full()) return;
  std::string info = options.make_info(peer.id);
  if (info == peer.info_sent) return;
  peer.info_sent = info;
  (void)peer.link->SendAnyway(kInfo, 0, 0, std::move(info));
}

// Sends an empty bundle to each peer that got no bundle during the last interval.
void Rep::SendKeepalives() {
  for (const PeerPtr& peer : Peers()) {
    SendInfo(*peer);
    if (!std::exchange(peer->sent_recently, false) && peer->link && peer->link->open() && !peer->link->full())
      (void)peer->link->SendAnyway(kBundle, 0, 0, {});
  }
  loop.After(options.keepalive_interval, Guard([this] { SendKeepalives(); }));
}

// Notifies every group with a replica on the peer that messages may have been lost.
void Rep::ReportLost(const PeerPtr& peer) {
  if (receiver == nullptr) return;
  std::map<Loop*, std::vector<std::pair<GroupId, ReplicaId>>> lost;
  std::vector<std::pair<GroupId, ReplicaId>> there;
  {
    ReaderLock lock(mu);
    for (const auto& [group, replicas] : routes) {
      for (const auto& [replica, process] : replicas) {
        if (process == peer->id) there.emplace_back(group, replica);
      }
    }
  }
  for (const auto& [group, replica] : there) {
    if (Loop* owner = receiver->LoopOf(group)) lost[owner].emplace_back(group, replica);
  }
  for (auto& [owner, replicas] : lost) {
    owner->Post([to = receiver, replicas = std::move(replicas)] {
      for (const auto& [group, replica] : replicas) to->OnUnreachable(group, replica);
    });
  }
}

// Schedules ReportLost after the peer's queue has overflowed. Thread-safe.
void Rep::ReportOverflow(const PeerPtr& peer) {
  if (peer->overflowed.exchange(true)) return;
  loop.After(kOverflowReportDelay, Guard([this, peer] {
               peer->overflowed = false;
               ReportLost(peer);
             }));
}

// ---- The checkpoint connection, which the sender of the checkpoints dials

void Rep::DialChunkLink(const PeerPtr& peer) {
  if (closed || peer->chunk_dialer || peer->chunks_out_link) return;
  peer->last_chunk_at = loop.clock().Steady();
  if (!peer->address) return peer->queue.DropChunks();
  net::Dialer::Events events;
  events.connected = Guard(std::bind_front(&Rep::UseChunkLink, this, peer));
  events.failed = [peer](const Status&) {
    peer->queue.DropChunks();  // The CheckpointSender will resend the chunk.
    peer->chunk_dialer.reset();
  };
  peer->chunk_dialer =
      std::make_unique<net::Dialer>(loop, DialOptions(*peer, net::Role::kPeerCheckpoints), std::move(events));
}

void Rep::UseChunkLink(const PeerPtr& peer, ConnectionPtr connection) {
  peer->chunk_dialer.reset();
  peer->chunks_out_link = connection;
  connection->Start({.frame =
                         [](net::Connection& c, const net::Frame&) {
                           c.Close({Code::kCorrupt, "unexpected frame from a checkpoint receiver"});
                         },
                     .drained = Guard([this](net::Connection&) { PumpChunks(); }),
                     .closed =
                         [peer](net::Connection& c, const Status&) {
                           if (peer->chunks_out_link.get() != &c) return;
                           peer->chunks_out_link = nullptr;
                           peer->queue.DropChunks();
                         }});
  ScheduleIdleCheck(peer, kChunkIdleTimeout);
  PumpChunks();
}

void Rep::ScheduleIdleCheck(const PeerPtr& peer, Duration after) {
  loop.After(after, Guard([this, peer, c = std::weak_ptr(peer->chunks_out_link)] {
               if (c.expired() || c.lock() != peer->chunks_out_link) return;
               const Duration idle = loop.clock().Steady() - peer->last_chunk_at;
               if (idle < kChunkIdleTimeout) return ScheduleIdleCheck(peer, kChunkIdleTimeout - idle);
               std::exchange(peer->chunks_out_link, nullptr)->Abandon();
             }));
}

// Sends chunks round-robin across the peers, as fast as the rate limit allows.
void Rep::PumpChunks() {
  if (closed) return;
  const auto rate = static_cast<double>(options.checkpoint_bytes_per_second);
  const SteadyTime now = loop.clock().Steady();
  if (rate > 0) {
    const double most = rate / 20;
    tokens = std::min(most, tokens + rate * std::chrono::duration<double>(now - filled).count());
    filled = now;
  }
  const std::vector<PeerPtr> all = Peers();
  for (bool sent = true; sent;) {
    sent = false;
    for (const PeerPtr& peer : all) {
      if (!peer->chunks_out_link || !peer->chunks_out_link->open() || peer->chunks_out_link->full()) continue;
      if (rate == 0 || tokens > 0) {
        sent |= SendChunk(*peer);
        continue;
      }
      if (std::exchange(pump_scheduled, true)) return;
      const auto wait = static_cast<int64_t>((1 - tokens) / rate * 1e9);
      loop.After(std::max<Duration>(Duration(wait), std::chrono::milliseconds(1)), Guard([this] {
                   pump_scheduled = false;
                   PumpChunks();
                 }));
      return;
    }
  }
}

bool Rep::SendChunk(Peer& peer) {
  auto chunk = peer.queue.TakeChunk();
  if (!chunk) return false;
  std::string bytes;
  bytes.reserve(chunk->data.size() + 256);
  EncodeChunk(*chunk, &bytes);
  tokens -= static_cast<double>(bytes.size());
  peer.last_chunk_at = loop.clock().Steady();
  (void)peer.chunks_out_link->SendAnyway(kChunkFrame, 0, 0, std::move(bytes));
  return true;
}

// ---- Receiving

// Without this check, a forged sender id would redirect the route to that replica.
Status Rep::CheckSender(const Peer& peer, ReplicaId from) const {
  if (!options.process_of || options.process_of(from) == peer.id) return {};
  return {Code::kCorrupt,
          fmt::format("metaserver {} sent a message from replica {}, which it does not host", peer.id, from)};
}

void Rep::OnBundle(const PeerPtr& peer, net::Connection& c, const net::Frame& frame) {
  MarkAlive(*peer);
  ++counters.frames_in;
  counters.bytes_in += frame.payload.size() + net::kFrameHeaderSize;
  std::vector<std::pair<Loop*, std::vector<Item>>> batches;
  auto add = [&](GroupId group, ReplicaId from, Item item) {
    ++counters.messages_in;
    Loop* owner = receiver->LoopOf(group);
    if (owner == nullptr) return;
    LearnRoute(group, from, peer->id);
    auto it = std::find_if(batches.begin(), batches.end(), [&](auto& b) { return b.first == owner; });
    if (it == batches.end()) it = batches.insert(batches.end(), {owner, {}});
    it->second.push_back(std::move(item));
  };
  Status s = frame.type == kBundle && frame.flags == 0
                 ? Status()
                 : Status(Code::kCorrupt, "unexpected frame on a Raft connection");
  if (frame.type == kInfo && frame.flags == 0 && options.on_info) {
    s = options.on_info(peer->id, frame.payload);
  } else if (s.ok()) {
    s = ParseBundle(frame.payload, [&](BundleItem kind, std::string_view bytes) -> Status {
      if (kind == BundleItem::kMessage) {
        ASSIGN_OR_RETURN(Message message, DecodeMessage(bytes));
        RETURN_IF_ERROR(CheckSender(*peer, message.from));
        add(message.group, message.from, std::move(message));
      } else {
        ASSIGN_OR_RETURN(CheckpointReply reply, DecodeReply(bytes));
        RETURN_IF_ERROR(CheckSender(*peer, reply.from));
        add(reply.group, reply.from, reply);
      }
      return {};
    });
  }
  DeliverBatches(std::move(batches));
  if (s.ok()) return;
  ++counters.malformed;
  LogWarning("closing the connection to a Raft peer that sent an invalid frame",
             {{"metaserver", peer->id}, {"address", AddressText(*peer)}, {"error", s}});
  c.Close(s);
}

void Rep::OnChunk(const PeerPtr& peer, net::Connection& c, const net::Frame& frame) {
  Result<CheckpointChunk> chunk = Fail(Code::kCorrupt, "unexpected frame on a checkpoint connection");
  if (frame.type == kChunkFrame && frame.flags == 0) chunk = DecodeChunk(frame.payload);
  Status s = chunk ? CheckSender(*peer, chunk->from) : chunk.error();
  if (!s.ok()) {
    ++counters.malformed;
    return c.Close(std::move(s));
  }
  Loop* owner = receiver->LoopOf(chunk->group);
  if (owner == nullptr) return;
  LearnRoute(chunk->group, chunk->from, peer->id);
  std::vector<std::pair<Loop*, std::vector<Item>>> batches(1);
  batches[0].first = owner;
  batches[0].second.push_back(*std::move(chunk));
  DeliverBatches(std::move(batches));
}

void Rep::DeliverBatches(std::vector<std::pair<Loop*, std::vector<Item>>> batches) {
  for (auto& [owner, items] : batches) {
    auto receive = [to = receiver, items = std::move(items)]() mutable {
      for (Item& item : items) std::visit([&](auto& i) { to->Receive(std::move(i)); }, item);
    };
    if (owner == &loop) {
      receive();
    } else {
      owner->Post(std::move(receive));
    }
  }
}

// ---- NetTransport

NetTransport::NetTransport(net::AsioLoop& loop, ProcessId self, NetTransportOptions options)
    : rep_(std::make_shared<Rep>(loop, self, std::move(options))) {
  CURVEFS_CHECK(self != 0);
}

NetTransport::~NetTransport() {
  rep_->closed = true;
  for (const PeerPtr& peer : rep_->Peers()) rep_->DropLinks(peer);
}

void NetTransport::Start(Receiver& receiver) {
  CURVEFS_CHECK(rep_->receiver == nullptr);
  rep_->receiver = &receiver;
  for (const PeerPtr& peer : rep_->Peers()) rep_->MaybeDial(peer);
  if (rep_->options.keepalive_interval > Duration()) rep_->SendKeepalives();
}

Status NetTransport::Admit(const net::Hello& theirs, net::Hello* reply) {
  if (theirs.sender == 0 || theirs.sender == rep_->self)
    return {Code::kInvalid,
            fmt::format("the connecting peer has the invalid or duplicate metaserver id {}", theirs.sender)};
  if (rep_->receiver == nullptr) return {Code::kUnavailable, "the metaserver is still starting"};
  reply->sender = rep_->self;
  reply->incarnation = rep_->options.incarnation;
  return {};
}

void NetTransport::Adopt(net::ConnectionPtr connection) {
  Rep& rep = *rep_;
  const net::Hello& theirs = connection->peer_hello();
  net::Hello reply;
  if (rep.closed || !Admit(theirs, &reply).ok()) return connection->Abandon();
  PeerPtr peer = rep.FindPeer(theirs.sender, true);
  // Apply the same host name check as when we dial this peer.
  if (peer->address && !connection->PeerMatchesHost(peer->address->host)) {
    const Status why(Code::kNotPermitted,
                     fmt::format("the TLS certificate is not valid for metaserver {} at {}", peer->id,
                                 AddressText(*peer)));
    LogWarning("rejected a connection from a Raft peer", {{"address", connection->remote()}, {"error", why}});
    connection->Start({});
    return connection->Close(why);
  }
  if (theirs.role == net::Role::kPeer) {
    peer->dialer.reset();
    return rep.UseLink(peer, std::move(connection));
  }
  if (theirs.role != net::Role::kPeerCheckpoints) return connection->Abandon();
  if (peer->chunks_in_link) peer->chunks_in_link->Abandon();
  peer->chunks_in_link = connection;
  connection->Start({.frame = rep.Guard(std::bind_front(&Rep::OnChunk, &rep, peer)),
                     .closed = [peer](net::Connection& c, const Status&) {
                       if (peer->chunks_in_link.get() == &c) peer->chunks_in_link = nullptr;
                     }});
}

void NetTransport::SetPeer(ProcessId id, net::Address address) {
  CURVEFS_CHECK(id != 0 && id != rep_->self);
  rep_->loop.Post([rep = rep_, peer = rep_->FindPeer(id, true), address = std::move(address)] {
    rep->SetAddress(peer, address);
  });
}

void NetTransport::SetRoute(GroupId group, ReplicaId replica, ProcessId process) {
  rep_->LearnRoute(group, replica, process);
}

void NetTransport::RemoveRoutes(GroupId group) {
  WriterLock lock(rep_->mu);
  rep_->routes.erase(group);
}

template <typename T>
static void SendTo(const std::shared_ptr<Rep>& rep, const T& what) {
  PeerPtr peer = rep->PeerOf(what.group, what.to);
  if (!peer) {
    ++rep->counters.dropped;
    return;
  }
  bool first = false;
  Status s = peer->queue.Add(what, &first);
  if (!s.ok()) {
    ++rep->counters.dropped;
    if (s.code() != Code::kUnavailable) rep->ReportOverflow(peer);  // A lost connection was already reported.
    return;
  }
  ++rep->counters.messages_out;
  if (!first) return;
  if constexpr (std::is_same_v<T, Message>) {
    if (what.allow_batching) return rep->FlushSoon();
  }
  rep->OnLoop([rep, peer] { rep->Flush(peer); });
}

void NetTransport::Send(Message message) {
  SendTo(rep_, message);
}

void NetTransport::Send(CheckpointReply reply) {
  SendTo(rep_, reply);
}

void NetTransport::Send(CheckpointChunk chunk) {
  PeerPtr peer = rep_->PeerOf(chunk.group, chunk.to);
  bool first = false;
  if (!peer || !peer->queue.Add(std::move(chunk), &first).ok() || !first) return;
  rep_->OnLoop([rep = rep_, peer] {
    if (rep->closed) return;
    rep->DialChunkLink(peer);
    rep->PumpChunks();
  });
}

bool NetTransport::IsPeerAlive(GroupId group, ReplicaId replica) const {
  PeerPtr peer = rep_->PeerOf(group, replica);
  if (!peer || rep_->options.keepalive_interval == Duration()) return false;
  const int64_t at = peer->last_frame_at;
  return at != 0 && rep_->loop.clock().Steady() - SteadyTime(Duration(at)) < rep_->options.liveness_timeout;
}

bool NetTransport::connected(ProcessId id) const {
  PeerPtr peer = rep_->FindPeer(id, false);
  return peer && peer->queue.open();
}

NetTransportCounters NetTransport::counters() const {
  const auto& c = rep_->counters;
  return {.messages_out = c.messages_out,
          .messages_in = c.messages_in,
          .frames_out = c.frames_out,
          .frames_in = c.frames_in,
          .bytes_out = c.bytes_out,
          .bytes_in = c.bytes_in,
          .dropped = c.dropped,
          .malformed = c.malformed};
}

}  // namespace curvefs::raft
