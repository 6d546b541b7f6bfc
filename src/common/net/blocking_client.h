// BlockingClient: a thread-safe wrapper that makes Client usable from blocking code. Several clients can
// share one event loop.
//
// One thread at a time drives the loop. A thread that waits for a reply drives it, which saves two
// context switches (about 40 µs per call). If several threads wait, one drives for all and hands over when
// its own reply arrives. While none waits, a standby thread sleeps outside the loop, and drives it only to
// handle a timer or a server push.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "common/net/client.h"

namespace curvefs::net {

// An event loop with its standby thread.
class ClientLoop;
std::shared_ptr<ClientLoop> NewClientLoop();

// Any method but the constructor may drive the loop, and so run the callbacks of all of its clients.
class BlockingClient {
 public:
  // `events` run on the driving thread, one at a time. They must neither call Call nor destroy a client.
  explicit BlockingClient(ClientOptions options, Client::Events events = {},
                          std::shared_ptr<ClientLoop> loop = NewClientLoop());
  // Pending calls fail with kTimedOut. No other thread may use the client from here on.
  ~BlockingClient();
  BlockingClient(const BlockingClient&) = delete;

  // Sends a request and blocks until it completes. See Client for the possible results.
  Result<std::string> Call(FrameType type, std::string bytes, Duration deadline);
  // Sends a one-way message, like Client::Notify.
  void Notify(FrameType type, std::string bytes);
  // Like Call, but does not block. `done` runs like an event.
  void Start(FrameType type, std::string bytes, Duration deadline, Client::Done done);

 private:
  const std::shared_ptr<ClientLoop> loop_;
  std::optional<Client> client_;  // Accessed only on the loop.
};

}  // namespace curvefs::net
