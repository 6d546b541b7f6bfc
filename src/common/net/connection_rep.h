// The internals of Connection, for Listener and Dialer.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <utility>

#include "common/net/asio_core.h"
#include "common/net/connection.h"

namespace curvefs::net {

struct Connection::Rep {
  using Socket = asio::ip::tcp::socket;
  // Receives the result of the handshake: ok and an open connection, or an error and null.
  using Ready = std::function<void(const Status&, ConnectionPtr)>;
  // Lets the accepting side reject the peer or modify its own hello.
  using Admit = std::function<Status(const Hello& peer_hello, Hello* reply)>;

  // Both start the handshake on a connected socket and call `ready` once when it ends.
  static ConnectionPtr Dialed(AsioLoop& loop, Socket socket, const ConnectionOptions& options,
                              Hello local_hello, const std::string& tls_name, Ready ready);
  static ConnectionPtr Accepted(AsioLoop& loop, Socket socket, const ConnectionOptions& options,
                                Hello local_hello, Admit admit, Ready ready);
  // Moves an open connection that has not been started to the loop `to`, and calls `then` there. Must be
  // called on the connection's current loop, but not from one of its callbacks.
  static void Move(ConnectionPtr connection, AsioLoop& to, std::function<void(ConnectionPtr)> then);

  Rep(AsioLoop& l, Socket s, const ConnectionOptions& o)
      : loop(&l), core(l.core()), socket(std::move(s)), options(o) {}

  enum class State : uint8_t { kTls, kHello, kOpen, kClosed };
  struct Piece {
    std::string bytes;
    size_t sent = 0;
    bool coalescing = false;  // More small frames may be appended to this piece.
    BufferSlice shared;       // If it has a buffer, it takes the place of `bytes`.
    std::string_view view() const { return shared.buffer ? shared.view() : bytes; }
  };

  AsioLoop* loop;
  std::shared_ptr<AsioLoop::Core> core;
  Socket socket;
  const ConnectionOptions options;
  bool dials = false;  // This side initiated the connection.
  State state = State::kHello;
  Hello local_hello, peer_hello;
  std::string remote;
  Admit admit;
  Ready ready;
  Connection::Events events;
  HostLimit::Share counted;  // Counts against the listener's connection limit.
  bool started = false;
  ConnectionCounters counters;

  // Receiving.
  std::unique_ptr<TlsStream> tls;
  std::string raw;  // Ciphertext read from the socket.
  std::string in;   // Plaintext. The range [in_begin, in_end) has not been parsed yet.
  size_t in_begin = 0, in_end = 0, in_wanted = kFrameHeaderSize;
  // A dialer receives a large frame in a recycled buffer, which saves copies and page faults. The frame
  // precedes the data in `in`.
  std::shared_ptr<Buffer> large;
  size_t large_end = 0;
  HostLimit::Share in_share;  // The memory reservation for the frame being received.
  bool reading = false;
  bool preface_seen = false;
  int pauses = 0;
  bool parsing = false;
  bool received = true;  // Data has arrived since the last liveness check.
  Duration silent{}, stalled{};

  // Sending.
  std::deque<Piece> out;
  size_t out_bytes = 0;
  HostLimit::Share out_share;
  size_t out_shared = 0;  // The size of out_share in bytes.
  std::string cipher;     // With TLS, ciphertext that precedes the data in `out`.
  size_t cipher_sent = 0;
  bool flush_queued = false, blocked = false, was_full = false;
  uint64_t bytes_out_at_last_check = 0;

  // The key for HostLimit. Servers are accounted separately from mounts on the same host, because a mount's
  // requests wait for messages between servers and must not starve them.
  std::string LimitKey() const { return peer_hello.role == Role::kSession ? remote : "server " + remote; }

  // In all of these, `self` keeps the connection alive.
  void StartHandshake(const ConnectionPtr& self);
  void RegisterWithLoop(const ConnectionPtr& self);
  void ScheduleLivenessCheck(const ConnectionPtr& self, Duration interval);
  void Read(const ConnectionPtr& self);
  bool ReserveIncoming(const ConnectionPtr& self);
  void OnRead(const ConnectionPtr& self, const asio::error_code& error, size_t n);
  bool Decrypt(const ConnectionPtr& self);
  void Parse(const ConnectionPtr& self);
  void OnFrame(const ConnectionPtr& self, const Frame& frame);
  void OnHello(const ConnectionPtr& self, const Frame& frame);
  void SendHello(const ConnectionPtr& self);
  Status Queue(const ConnectionPtr& self, const Frame& frame, std::string* payload);
  Status QueueAnyway(const ConnectionPtr& self, const Frame& frame, std::string* payload);
  bool ReserveOutgoing(size_t bytes);
  void QueueFlush(const ConnectionPtr& self);
  void Flush(const ConnectionPtr& self);
  bool Encrypt(const ConnectionPtr& self);
  bool WriteSome(const ConnectionPtr& self, bool* more);
  void Shutdown(const ConnectionPtr& self, const Status& why, bool notify_peer);
};

}  // namespace curvefs::net
