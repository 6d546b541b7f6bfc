#include "common/net/connection.h"

#include <netinet/tcp.h>

#include <algorithm>
#include <array>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/net/connection_rep.h"

namespace curvefs::net {
namespace {

constexpr size_t kReadBytes = 64 << 10;  // The size of one read, and of an idle receive buffer.
constexpr size_t kLargeFrame = 256 << 10;
constexpr size_t kMaxHello = 64 << 10;  // The payload limit during the handshake.
constexpr size_t kMaxCopiedPayload =
    8 << 10;  // Payloads up to this size are copied and coalesced; larger ones are moved.
constexpr size_t kPieceBytes = 64 << 10;     // The size at which a coalescing buffer is full.
constexpr size_t kEncryptAhead = 256 << 10;  // Ciphertext that may be buffered beyond the queue limit.
constexpr size_t kMaxGather = 64;            // Buffers per write. asio passes no more to the kernel.
constexpr Duration kReserveRetryDelay = std::chrono::milliseconds(200);

// A fixed-capacity buffer sequence for asio.
struct Gather {
  std::array<asio::const_buffer, kMaxGather> buffers;
  size_t count = 0;
  const asio::const_buffer* begin() const { return buffers.data(); }
  const asio::const_buffer* end() const { return buffers.data() + count; }
};

}  // namespace

using Rep = Connection::Rep;

// ---- Setup

Connection::Connection(std::unique_ptr<Rep> rep) : rep_(std::move(rep)) {}

// A closed connection may be destroyed on any thread, so it must not touch the loop's state.
Connection::~Connection() {
  if (rep_->state != Rep::State::kClosed) rep_->core->sockets.erase(this);
}

namespace {

ConnectionPtr NewConnection(AsioLoop& loop, Rep::Socket socket, const ConnectionOptions& options,
                            Hello local_hello) {
  auto rep = std::make_unique<Rep>(loop, std::move(socket), options);
  asio::error_code error;
  rep->socket.non_blocking(true, error);
  rep->socket.set_option(asio::ip::tcp::no_delay(true), error);
  rep->remote = RemoteAddress(rep->socket);
  rep->local_hello = std::move(local_hello);
  rep->local_hello.max_payload = static_cast<uint32_t>(options.max_payload);
  return std::make_shared<Connection>(std::move(rep));
}

}  // namespace

ConnectionPtr Rep::Dialed(AsioLoop& loop, Socket socket, const ConnectionOptions& options, Hello local_hello,
                          const std::string& tls_name, Ready ready) {
  ConnectionPtr self = NewConnection(loop, std::move(socket), options, std::move(local_hello));
  Rep& rep = self->rep();
  rep.dials = true;
  rep.ready = std::move(ready);
  if (options.tls) rep.tls = std::make_unique<TlsStream>(*options.tls, true, tls_name);
  rep.StartHandshake(self);
  return self;
}

ConnectionPtr Rep::Accepted(AsioLoop& loop, Socket socket, const ConnectionOptions& options,
                            Hello local_hello, Admit admit, Ready ready) {
  ConnectionPtr self = NewConnection(loop, std::move(socket), options, std::move(local_hello));
  Rep& rep = self->rep();
  rep.admit = std::move(admit);
  rep.ready = std::move(ready);
  if (options.tls) rep.tls = std::make_unique<TlsStream>(*options.tls, false, "");
  rep.StartHandshake(self);
  return self;
}

void Rep::StartHandshake(const ConnectionPtr& self) {
  RegisterWithLoop(self);
  loop->After(options.handshake_timeout, [weak = std::weak_ptr(self)] {
    ConnectionPtr c = weak.lock();
    if (c && c->rep().state != State::kOpen)
      c->rep().Shutdown(c, {Code::kTimedOut, fmt::format("the handshake with {} timed out", c->rep().remote)},
                        false);
  });
  if (tls) {
    state = State::kTls;
    if (dials) {
      (void)tls->Handshake();
      QueueFlush(self);
    }
  } else if (dials) {
    SendHello(self);
  }
  Read(self);
}

void Rep::RegisterWithLoop(const ConnectionPtr& self) {
  core->sockets[self.get()] = [weak = std::weak_ptr(self)] {
    if (ConnectionPtr c = weak.lock())
      c->rep().Shutdown(c, {Code::kUnavailable, "the event loop was shut down"}, false);
  };
}

// Transfers the socket to a new Connection. The old one was never started, so it closes without an event.
void Rep::Move(ConnectionPtr c, AsioLoop& to, std::function<void(ConnectionPtr)> then) {
  Rep& old = c->rep();
  CURVEFS_CHECK(!old.started && !old.parsing && !old.reading);
  if (&to == old.loop || old.state != State::kOpen) return then(std::move(c));
  old.core->sockets.erase(c.get());
  asio::error_code error;
  const auto protocol = old.socket.local_endpoint(error).protocol();
  Socket socket(to.core()->io);
  const auto handle = old.socket.release(error);
  if (!error) socket.assign(protocol, handle, error);
  if (!error) socket.non_blocking(true, error);
  if (error) return old.Shutdown(c, FromAsio(error, old.remote), false);
  auto rep = std::make_unique<Rep>(to, std::move(socket), old.options);
  rep->dials = old.dials;
  rep->state = std::exchange(old.state, State::kClosed);
  rep->local_hello = old.local_hello;
  rep->peer_hello = old.peer_hello;
  rep->remote = old.remote;
  rep->counted = std::move(old.counted);
  rep->counters = old.counters;
  rep->tls = std::move(old.tls);
  rep->in = std::move(old.in);
  rep->in_begin = old.in_begin;
  rep->in_end = old.in_end;
  rep->preface_seen = true;
  rep->out = std::exchange(old.out, {});
  rep->out_bytes = std::exchange(old.out_bytes, 0);
  rep->cipher = std::exchange(old.cipher, {});
  rep->cipher_sent = std::exchange(old.cipher_sent, 0);
  to.Post([moved = std::make_shared<Connection>(std::move(rep)), then = std::move(then)] {
    moved->rep().RegisterWithLoop(moved);
    moved->rep().QueueFlush(moved);
    then(moved);
  });
}

void Connection::Start(Events events) {
  Rep& rep = *rep_;
  CURVEFS_CHECK(!rep.started);
  rep.started = true;
  rep.events = std::move(events);
  ConnectionPtr self = shared_from_this();
  if (rep.state == Rep::State::kClosed) {
    rep.loop->Post([self] {
      if (auto closed = std::move(self->rep().events.closed))
        closed(*self, {Code::kUnavailable, "the connection is closed"});
    });
    return;
  }
  const Duration interval =
      std::min({rep.options.ping_after, rep.options.idle_timeout, rep.options.stall_timeout}) / 2;
  rep.received = true;
  rep.ScheduleLivenessCheck(self, interval);
  // Frames may have arrived with the handshake. Post the work, so that no event runs within Start.
  rep.loop->Post([self] {
    self->rep().Parse(self);
    self->rep().Read(self);
  });
}

// ---- Receiving

void Rep::Read(const ConnectionPtr& self) {
  if (reading || state == State::kClosed) return;
  if (dials && !large && in_wanted >= kLargeFrame && in_end - in_begin < in_wanted) {
    large = Buffer::Make(std::exchange(in_wanted, kFrameHeaderSize));
    large_end = in.copy(large->data(), in_end - in_begin, in_begin);
    in_begin = in_end;
  }
  const size_t have = in_end - in_begin;
  if (in.size() > 4 * kReadBytes + 2 * std::max(in_wanted, have)) {  // Shrink the buffer after a large frame.
    in.erase(0, std::exchange(in_begin, 0));
    in.resize(in_end = have);
    in.shrink_to_fit();
  } else if (have == 0) {
    in_begin = in_end = 0;
  } else if (in_begin > 0 && in.size() - in_end < kReadBytes / 2) {
    in.erase(0, std::exchange(in_begin, 0));
    in_end = have;
  }
  // There is no frame handler between the handshake and Start.
  if (pauses > 0 || (state == State::kOpen && !started) || !ReserveIncoming(self)) return;
  reading = true;
  // Grow the buffer as data arrives, so that a header alone cannot force a large allocation.
  const size_t space = std::max(kReadBytes, std::min(in_wanted > have ? in_wanted - have : 0, have));
  if (in.size() < in_end + space) in.resize(in_end + space);
  auto done = [self](const asio::error_code& error, size_t n) { self->rep().OnRead(self, error, n); };
  if (tls) {
    raw.resize(kReadBytes);
    socket.async_read_some(asio::buffer(raw), std::move(done));
  } else if (large) {
    socket.async_read_some(asio::buffer(large->data() + large_end, large->size() - large_end),
                           std::move(done));
  } else {
    socket.async_read_some(asio::buffer(in.data() + in_end, in.size() - in_end), std::move(done));
  }
}

// Reserves memory for the whole frame at once, so that partly received frames cannot deadlock each other.
bool Rep::ReserveIncoming(const ConnectionPtr& self) {
  if (!options.incoming || state != State::kOpen || in_wanted <= kReadBytes || in_share) return true;
  if ((in_share = options.incoming->TryAcquire(LimitKey(), in_wanted))) return true;
  self->PauseReading();
  loop->After(kReserveRetryDelay, [self] { self->ResumeReading(); });
  return false;
}

void Rep::OnRead(const ConnectionPtr& self, const asio::error_code& error, size_t n) {
  reading = false;
  if (state == State::kClosed || (state == State::kOpen && !started && error)) return;
  if (error && state == State::kHello && dials && !tls && counters.bytes_in == 0) {
    // A server that requires TLS drops the connection when it receives a plaintext hello.
    const std::string what = fmt::format("the handshake with {} failed (the server may require TLS)", remote);
    return Shutdown(self, FromAsio(error, what), false);
  }
  if (error) return Shutdown(self, FromAsio(error, remote), false);
  received = true;
  counters.bytes_in += n;
  if (!tls) {
    (large ? large_end : in_end) += n;
  } else {
    tls->Feed({raw.data(), n});
    if (!Decrypt(self)) return;
  }
  Parse(self);
  Read(self);
}

bool Rep::Decrypt(const ConnectionPtr& self) {
  if (state == State::kTls) {
    auto complete = tls->Handshake();
    QueueFlush(self);
    if (!complete) {
      Flush(self);  // Send the TLS alert to the peer.
      Shutdown(self, {complete.error().code(), fmt::format("{}: {}", remote, complete.error().message())},
               false);
      return false;
    }
    if (!*complete) return true;
    state = State::kHello;
    if (dials) SendHello(self);
  }
  for (;;) {
    if (in.size() - in_end < kReadBytes / 4) in.resize(in_end + kReadBytes);
    const size_t missing = large ? large->size() - large_end : 0;
    auto n = missing > 0 ? tls->Read(large->data() + large_end, missing)
                         : tls->Read(in.data() + in_end, in.size() - in_end);
    if (!n) {
      Shutdown(self, {n.error().code(), fmt::format("{}: {}", remote, n.error().message())}, false);
      return false;
    }
    if (*n == 0) return true;
    (missing > 0 ? large_end : in_end) += *n;
  }
}

void Rep::Parse(const ConnectionPtr& self) {
  if (parsing) return;
  parsing = true;
  while (state == State::kHello || state == State::kOpen) {
    if (pauses > 0 || (state == State::kOpen && !started)) break;
    std::string_view bytes(in.data() + in_begin, in_end - in_begin);
    if (large && large_end < large->size()) break;
    if (large) bytes = {large->data(), large_end};
    if (!preface_seen) {
      const size_t n = std::min(bytes.size(), kPreface.size());
      if (bytes.substr(0, n) != kPreface.substr(0, n)) {
        Shutdown(self,
                 {Code::kCorrupt,
                  fmt::format("{} does not speak the CurveFS protocol; check the port and the TLS options",
                              remote)},
                 false);
        break;
      }
      if (n < kPreface.size()) break;
      preface_seen = true;
      in_begin += n;
      continue;
    }
    Frame frame;
    // Limit the memory that a peer can use before it has completed the handshake.
    const size_t max_payload =
        state == State::kOpen ? options.max_payload : std::min(options.max_payload, kMaxHello);
    auto size = ParseFrame(bytes, max_payload, &frame, &in_wanted);
    if (!size) {
      Shutdown(self, {size.error().code(), fmt::format("{}: {}", remote, size.error().message())}, true);
      break;
    }
    if (*size == 0) break;
    frame.buffer = std::move(large);
    if (!frame.buffer) in_begin += *size;
    in_wanted = kFrameHeaderSize;
    OnFrame(self, frame);
    in_share.reset();
  }
  parsing = false;
}

void Rep::OnFrame(const ConnectionPtr& self, const Frame& frame) {
  if (state == State::kHello) return OnHello(self, frame);
  switch (frame.type) {
    case kPing:
      // Do not let a peer that pings without reading grow the queue.
      if (out_bytes < options.max_queue) (void)Queue(self, {.type = kPong, .id = frame.id}, nullptr);
      return;
    case kPong:
      return;
    case kGoodbye:
      return Shutdown(self, DecodeStatus(frame.payload), false);
    default:
      break;
  }
  if ((frame.type < kFirstUserType && frame.type != kCancel) || (frame.flags & ~kKnownFlags) != 0) {
    return Shutdown(self,
                    {Code::kCorrupt, fmt::format("{} sent an unexpected frame (type {}, flags {:#x})", remote,
                                                 frame.type, frame.flags)},
                    true);
  }
  if (events.frame) events.frame(*self, frame);
}

void Rep::OnHello(const ConnectionPtr& self, const Frame& frame) {
  if (frame.type == kGoodbye) return Shutdown(self, DecodeStatus(frame.payload), false);
  if (frame.type != kHello)
    return Shutdown(self, {Code::kCorrupt, fmt::format("{} sent a frame before the handshake", remote)},
                    true);
  auto hello = DecodeHello(frame.payload);
  Status s = hello ? CheckHello(local_hello, *hello) : hello.error();
  if (s.ok()) peer_hello = *std::move(hello);
  if (s.ok() && !dials && tls && peer_hello.role != Role::kSession && !tls->PeerMayServe())
    s = {Code::kNotPermitted,
         "a client-only certificate cannot be used to connect as a server; use one whose extended key usage "
         "includes serverAuth"};
  if (s.ok() && !dials && admit) s = admit(peer_hello, &local_hello);
  if (!s.ok()) return Shutdown(self, s, true);
  if (!dials) SendHello(self);
  state = State::kOpen;
  admit = nullptr;
  if (auto call = std::move(ready)) {
    ready = nullptr;
    call({}, self);
  }
}

void Rep::SendHello(const ConnectionPtr& self) {
  std::string bytes(kPreface);
  const std::string hello = EncodeHello(local_hello);
  AppendFrame({.type = kHello, .payload = hello}, &bytes);
  out_bytes += bytes.size();
  out.push_back({.bytes = std::move(bytes)});
  QueueFlush(self);
}

void Connection::PauseReading() {
  ++rep_->pauses;
}

void Connection::ResumeReading() {
  CURVEFS_CHECK(rep_->pauses > 0);
  if (--rep_->pauses > 0) return;
  rep_->loop->Post([self = shared_from_this()] {
    self->rep().Parse(self);
    self->rep().Read(self);
  });
}

// ---- Sending

Status Connection::Send(FrameType type, uint16_t flags, uint64_t id, std::string payload) {
  if (rep_->out_bytes > 0 && rep_->out_bytes + payload.size() + kFrameHeaderSize > rep_->options.max_queue) {
    rep_->was_full = true;
    return Code::kWouldBlock;
  }
  return rep_->Queue(shared_from_this(), {.type = type, .flags = flags, .id = id, .payload = payload},
                     &payload);
}

Status Connection::SendAnyway(FrameType type, uint16_t flags, uint64_t id, std::string payload) {
  return rep_->QueueAnyway(shared_from_this(), {.type = type, .flags = flags, .id = id, .payload = payload},
                           &payload);
}

Status Connection::SendAnyway(const Frame& frame) {
  return rep_->QueueAnyway(shared_from_this(), frame, nullptr);
}

Status Rep::QueueAnyway(const ConnectionPtr& self, const Frame& frame, std::string* payload) {
  if (out_bytes + frame.payload.size() + kFrameHeaderSize > options.hard_max_queue) {
    Status why(Code::kUnavailable,
               fmt::format("the send queue for {} overflowed: the peer is not reading", remote));
    Shutdown(self, why, false);
    return why;
  }
  Status s = Queue(self, frame, payload);
  was_full |= self->full();
  return s;
}

// If `payload` is not null, it is the string behind frame.payload and may be moved from.
Status Rep::Queue(const ConnectionPtr& self, const Frame& frame, std::string* payload) {
  CURVEFS_CHECK(core->IsOnLoop());
  if (state != State::kOpen) return {Code::kUnavailable, "the connection is closed"};
  if (frame.payload.size() > peer_hello.max_payload) {
    return {Code::kTooBig, fmt::format("a frame of {} bytes exceeds the peer's limit of {} bytes",
                                       frame.payload.size(), peer_hello.max_payload)};
  }
  if (!ReserveOutgoing(out_bytes + kFrameHeaderSize + frame.payload.size())) {
    Status why(Code::kUnavailable,
               fmt::format("the send queues for the host of {} overflowed: the host is not reading", remote));
    Shutdown(self, why, false);
    return why;
  }
  if (out.empty() || !out.back().coalescing || out.back().bytes.size() >= kPieceBytes)
    out.push_back({.coalescing = true});
  char header[kFrameHeaderSize];
  EncodeFrameHeader(frame, header);
  out_bytes += kFrameHeaderSize + frame.payload.size();
  std::string& tail = out.back().bytes;
  tail.append(header, kFrameHeaderSize);
  if (frame.payload.size() <= kMaxCopiedPayload || (payload == nullptr && !frame.buffer)) {
    tail.append(frame.payload);
  } else if (frame.buffer) {
    out.push_back({.shared = RetainPayload(frame)});
  } else {
    out.push_back({.bytes = std::move(*payload)});
  }
  QueueFlush(self);
  return {};
}

bool Rep::ReserveOutgoing(size_t bytes) {
  if (!options.outgoing || bytes <= kPieceBytes + out_shared) return true;
  out_share.reset();
  out_share = options.outgoing->TryAcquire(LimitKey(), out_shared = bytes);
  return out_share != nullptr;
}

void Rep::QueueFlush(const ConnectionPtr& self) {
  if (flush_queued || blocked) return;
  flush_queued = true;
  loop->AtRoundEnd([self] {
    self->rep().flush_queued = false;
    self->rep().Flush(self);
  });
}

void Rep::Flush(const ConnectionPtr& self) {
  if (blocked) return;
  bool more = true;
  while (more && state != State::kClosed) {
    if (tls && !Encrypt(self)) return;
    if (!WriteSome(self, &more)) return;
  }
  out_share.reset();
  out_shared = 0;
  if (was_full && out_bytes <= options.max_queue / 2) {
    was_full = false;
    loop->Post([self] {
      if (self->rep().state == State::kOpen && self->rep().events.drained) self->rep().events.drained(*self);
    });
  }
}

// Encrypts queued pieces from `out` into `cipher`. Returns false if the connection has closed.
bool Rep::Encrypt(const ConnectionPtr& self) {
  if (cipher_sent == cipher.size()) {
    cipher.clear();
    cipher_sent = 0;
  }
  tls->DrainOutput(&cipher);
  while (state != State::kTls && !out.empty() && cipher.size() < kEncryptAhead) {
    Piece& piece = out.front();
    const std::string_view plain = piece.view().substr(piece.sent, kEncryptAhead);
    if (Status s = tls->Write(plain); !s.ok()) {
      Shutdown(self, s, false);
      return false;
    }
    out_bytes -= plain.size();
    piece.sent += plain.size();
    if (piece.sent == piece.view().size()) out.pop_front();
    tls->DrainOutput(&cipher);
  }
  return true;
}

// Performs one write. Returns false if the socket is full or the connection has closed.
bool Rep::WriteSome(const ConnectionPtr& self, bool* more) {
  Gather gather;
  size_t total = 0;
  auto add = [&](std::string_view bytes, size_t sent) {
    if (sent == bytes.size()) return;
    gather.buffers[gather.count++] = asio::buffer(bytes.data() + sent, bytes.size() - sent);
    total += bytes.size() - sent;
  };
  if (tls) {
    add(cipher, cipher_sent);
  } else {
    for (auto it = out.begin(); it != out.end() && gather.count < kMaxGather; ++it) add(it->view(), it->sent);
  }
  *more = false;
  if (total == 0) return true;
  asio::error_code error;
  size_t n = socket.write_some(gather, error);
  if (error && error != asio::error::would_block && error != asio::error::try_again) {
    Shutdown(self, FromAsio(error, remote), false);
    return false;
  }
  ++counters.writes;
  counters.bytes_out += n;
  const bool all = n == total;
  if (tls) {
    cipher_sent += n;
  } else {
    out_bytes -= n;
    while (n > 0) {
      Piece& piece = out.front();
      const size_t part = std::min(n, piece.view().size() - piece.sent);
      piece.sent += part;
      n -= part;
      if (piece.sent == piece.view().size()) out.pop_front();
    }
  }
  *more = !out.empty();
  if (all) return true;
  blocked = true;
  socket.async_wait(Socket::wait_write, [self](const asio::error_code& waited) {
    Rep& rep = self->rep();
    rep.blocked = false;
    if (rep.state == State::kClosed) return;
    if (waited) return rep.Shutdown(self, FromAsio(waited, rep.remote), false);
    rep.Flush(self);
  });
  return false;
}

// ---- Liveness

void Rep::ScheduleLivenessCheck(const ConnectionPtr& self, Duration interval) {
  loop->After(interval, [weak = std::weak_ptr(self), interval] {
    ConnectionPtr c = weak.lock();
    if (!c || c->rep().state == State::kClosed) return;
    Rep& rep = c->rep();
    // While reading is paused, the peer's silence proves nothing.
    rep.silent =
        std::exchange(rep.received, false) || rep.pauses > 0 ? Duration::zero() : rep.silent + interval;
    const bool waits = rep.blocked && rep.counters.bytes_out == rep.bytes_out_at_last_check;
    rep.stalled = waits ? rep.stalled + interval : Duration::zero();
    rep.bytes_out_at_last_check = rep.counters.bytes_out;
    if (rep.silent >= rep.options.idle_timeout) {
      return rep.Shutdown(c,
                          {Code::kTimedOut,
                           fmt::format("{} has sent nothing for {}", rep.remote, FormatDuration(rep.silent))},
                          false);
    }
    if (rep.stalled >= rep.options.stall_timeout) {
      return rep.Shutdown(c,
                          {Code::kTimedOut, fmt::format("{} has read nothing for {}", rep.remote,
                                                        FormatDuration(rep.stalled))},
                          false);
    }
    if (rep.silent >= rep.options.ping_after && !rep.blocked) (void)rep.Queue(c, {.type = kPing}, nullptr);
    rep.ScheduleLivenessCheck(c, interval);
  });
}

// ---- Closing

void Connection::Close(Status why) {
  if (why.ok()) why = {Code::kUnavailable, "the connection was closed"};
  rep_->Shutdown(shared_from_this(), why, true);
}

void Connection::Abandon() {
  rep_->started = true;
  rep_->events = {};
  rep_->ready = nullptr;
  rep_->Shutdown(shared_from_this(), {Code::kUnavailable, "the connection was closed"}, true);
}

void Rep::Shutdown(const ConnectionPtr& self, const Status& why, bool notify_peer) {
  if (state == State::kClosed) return;
  if (notify_peer && state != State::kTls && !blocked) {
    const std::string status = EncodeStatus(why);
    std::string bytes;
    // The acceptor has not sent its hello, so the preface is still missing.
    if (state == State::kHello && !dials) bytes.append(kPreface);
    AppendFrame({.type = kGoodbye, .payload = status}, &bytes);
    out_bytes += bytes.size();
    out.push_back({.bytes = std::move(bytes)});
    Flush(self);
    if (state == State::kClosed) return;
  }
  state = State::kClosed;
  asio::error_code ignored;
  if (self->stalled()) socket.set_option(Socket::linger(true, 0), ignored);
  socket.shutdown(Socket::shutdown_both, ignored);
  socket.close(ignored);
  core->sockets.erase(self.get());
  out.clear();
  out_bytes = 0;
  in_share.reset();
  out_share.reset();
  admit = nullptr;
  // Move the callbacks into the task. They may own this connection's owner, and that reference cycle must be
  // broken even if the task never runs.
  auto call = std::exchange(ready, nullptr);
  if (!started && !call) return;
  loop->Post([self, why, call = std::move(call), closed = std::exchange(events, {}).closed] {
    if (call) call(why, nullptr);
    if (closed) closed(*self, why);
  });
}

bool Connection::stalled() const {
  tcp_info info{};
  socklen_t size = sizeof(info);
  return getsockopt(rep_->socket.native_handle(), IPPROTO_TCP, TCP_INFO, &info, &size) == 0 &&
         (info.tcpi_retransmits > 0 || info.tcpi_probes > 0 || info.tcpi_backoff > 0) &&
         !InjectedBug("failed_commit_arrives_late");
}

HostLimit::Share Connection::frame_share() const {
  return rep_->in_share;
}
bool Connection::open() const {
  return rep_->state == Rep::State::kOpen;
}
bool Connection::full() const {
  return rep_->out_bytes >= rep_->options.max_queue;
}
size_t Connection::queued_bytes() const {
  return rep_->out_bytes;
}
const Hello& Connection::peer_hello() const {
  return rep_->peer_hello;
}
const std::string& Connection::remote() const {
  return rep_->remote;
}
bool Connection::PeerMayServe() const {
  return !rep_->tls || rep_->tls->PeerMayServe();
}
bool Connection::PeerMatchesHost(const std::string& host) const {
  return !rep_->tls || rep_->tls->PeerMatchesHost(host);
}
AsioLoop& Connection::loop() const {
  return *rep_->loop;
}
const ConnectionCounters& Connection::counters() const {
  return rep_->counters;
}

}  // namespace curvefs::net
