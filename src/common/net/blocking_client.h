// BlockingClient: a thread-safe wrapper that makes Client usable from blocking code.
//
// One thread at a time drives the event loop. A thread that waits for a reply drives it, which saves two
// context switches (about 40 µs per call). If several threads wait, one drives for all and hands over when
// its own reply arrives. After about a millisecond without calls, a background thread takes over to handle
// keepalives and server pushes.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "common/net/client.h"

namespace curvefs::net {

class BlockingClient {
 public:
  // `events` run on the driving thread, one at a time, and must not call Call.
  explicit BlockingClient(ClientOptions options, Client::Events events = {});
  // Pending calls fail with kTimedOut. No other thread may use the client from here on.
  ~BlockingClient();

  // Sends a request and blocks until it completes. See Client for the possible results.
  Result<std::string> Call(FrameType type, std::string bytes, Duration deadline);
  // Sends a one-way message, like Client::Notify.
  void Notify(FrameType type, std::string bytes);
  // Like Call, but does not block. `done` runs on the driving thread and must not call Call.
  void Start(FrameType type, std::string bytes, Duration deadline, Client::Done done);

 private:
  struct Rep;
  std::unique_ptr<Rep> rep_;
};

}  // namespace curvefs::net
