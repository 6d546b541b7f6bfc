// Client: an asynchronous RPC client for one server. It multiplexes concurrent calls over one connection,
// receives server pushes, and reconnects automatically.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "common/net/dialer.h"

namespace curvefs::net {

struct ClientOptions {
  DialerOptions dialer;
  size_t max_outstanding = 10'000;  // The limit on pending calls. Further calls fail with kUnavailable.
};

// A call completes with one of these results:
//   - The server's reply or error.
//   - kUnavailable: the request was not sent, because there is no connection or too many calls are pending.
//   - kTooBig: the request was not sent, because it exceeds the server's payload limit.
//   - kTimedOut: the deadline passed or the connection was lost. The server may have executed the request.
//
// The constructor, the destructor and counters() must be called on the loop. The other functions are
// thread-safe. Callbacks run on the loop.
class Client {
 public:
  using Done = std::function<void(Result<std::string>)>;
  struct Events {
    // The server sent a message that is not a reply. `bytes` is valid only during the call.
    std::function<void(FrameType type, std::string_view bytes)> push;
    // A connection was established.
    std::function<void(const Hello& server)> up;
    // The connection was lost, or an attempt to connect failed.
    std::function<void(const Status& why)> down;
  };

  Client(AsioLoop& loop, ClientOptions options, Events events = {});
  ~Client();  // Pending calls fail with kTimedOut.

  // Sends a request, first waiting for any connection attempt in progress. `deadline` is relative to now.
  // `done` runs exactly once, on the loop, and never from within Call.
  void Call(FrameType type, std::string bytes, Duration deadline, Done done);
  // Like Call, but a large reply is not copied. Must be called on the loop.
  using BufferDone = std::function<void(Result<BufferSlice>)>;
  void CallForBuffer(FrameType type, std::string bytes, Duration deadline, BufferDone done);
  // Sends a one-way message. It is dropped if there is no connection or the send queue is full.
  void Notify(FrameType type, std::string bytes);

  bool connected() const;
  ConnectionCounters counters() const;  // Of the current connection; all zeros if there is none.

 private:
  struct Rep;
  std::shared_ptr<Rep> rep_;
};

}  // namespace curvefs::net
