// Connection: an ordered stream of frames between two processes, over TCP or TLS.
//
// Listener and Dialer create connections and perform the handshake. The new owner then calls Start. All
// functions must be called on the connection's loop, and all callbacks run there.
//
// Outgoing frames are queued and written together at the end of the loop's round. The queue is bounded: Send
// fails while it is full, and an event reports when it has drained. The connection is closed if the peer
// stops reading for too long.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "common/net/asio_loop.h"
#include "common/net/frame.h"
#include "common/net/hello.h"
#include "common/net/host_limit.h"
#include "common/net/tls.h"

namespace curvefs::net {

struct ConnectionOptions {
  std::shared_ptr<TlsContext> tls;  // Null for plain TCP.
  Duration handshake_timeout = std::chrono::seconds(5);
  Duration ping_after = std::chrono::seconds(3);      // Send a ping after receiving nothing for this long.
  Duration idle_timeout = std::chrono::seconds(10);   // Close after receiving nothing for this long.
  Duration stall_timeout = std::chrono::seconds(10);  // Close after the peer has read nothing for this long.
  size_t max_payload = kMaxPayload;                   // Bytes per incoming frame. Announced to the peer.
  size_t max_queue = 8 << 20;                         // Queued bytes beyond which Send fails.
  size_t hard_max_queue = 40 << 20;                   // Queued bytes beyond which SendAnyway disconnects.
  // Limits on the buffered bytes of all connections from one host. Frames and queues of up to 64 KiB are
  // exempt. A Listener defaults both limits to 256 MiB. At the incoming limit, reading pauses until there is
  // space. At the outgoing limit, the connection is closed.
  std::optional<HostLimit> incoming, outgoing;
};
static_assert(kMaxPayload < (40 << 20));

struct ConnectionCounters {
  uint64_t bytes_in = 0, bytes_out = 0, writes = 0;
};

class Connection final : public std::enable_shared_from_this<Connection> {
 public:
  struct Events {
    // A frame has arrived. Its payload is valid only during the call.
    std::function<void(Connection&, const Frame&)> frame;
    // The send queue was full and is now at most half full.
    std::function<void(Connection&)> drained;
    // The connection has closed because of `why`. This is the last event. It runs once, and never from within
    // Send or Close.
    std::function<void(Connection&, const Status& why)> closed;
  };

  ~Connection();

  // Starts reading and delivering events. Call once.
  void Start(Events events);

  // Queues a frame. Only small payloads are copied. Returns kWouldBlock and drops the frame if the queue is
  // full; wait for `drained` before retrying. An empty queue accepts a frame of any permitted size. Returns
  // kTooBig if the payload exceeds the peer's limit, and kUnavailable if the connection is closed.
  Status Send(FrameType type, uint16_t flags, uint64_t id, std::string payload);
  // Like Send, but for frames that must not be dropped, such as replies. The queue may grow to
  // hard_max_queue, at which point the connection is closed.
  Status SendAnyway(FrameType type, uint16_t flags, uint64_t id, std::string payload);
  Status SendAnyway(const Frame& frame);  // Retains Frame::buffer, which must not change any more.

  // Applies backpressure to the peer. No frames are delivered while reading is paused. Calls nest: each
  // PauseReading needs its own ResumeReading.
  void PauseReading();
  void ResumeReading();

  // Closes the connection, first sending `why` to the peer if that is possible without blocking. Idempotent.
  void Close(Status why);
  // Like Close, but delivers no further events. For an owner that is being destroyed.
  void Abandon();

  // Call during Events::frame. The frame counts against the `incoming` limit while the caller holds the
  // result.
  HostLimit::Share frame_share() const;

  bool open() const;
  // Returns true while the kernel is repeating data that the peer has not acknowledged. Closing such a
  // connection discards that data, so that it cannot arrive after its sender has given up.
  bool stalled() const;
  bool full() const;  // True if the send queue has reached max_queue.
  size_t queued_bytes() const;
  const Hello& peer_hello() const;    // The handshake message that the peer sent.
  const std::string& remote() const;  // The peer's "host:port".
  // Check the peer's certificate, like the TlsStream methods of the same names. Both return true without TLS.
  bool PeerMayServe() const;
  bool PeerMatchesHost(const std::string& host) const;
  AsioLoop& loop() const;
  const ConnectionCounters& counters() const;

  struct Rep;  // Internal to src/common/net. See connection_rep.h.
  explicit Connection(std::unique_ptr<Rep> rep);
  Rep& rep() { return *rep_; }

 private:
  std::unique_ptr<Rep> rep_;
};

using ConnectionPtr = std::shared_ptr<Connection>;

}  // namespace curvefs::net
