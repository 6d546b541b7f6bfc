// ServerConnection is the transport between a CopysetClient and one metaserver. The simulator replaces it.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/net/client.h"

namespace curvefs::client {

// Implementations are thread-safe, and reconnect as needed. They deliver replies and pushes in the order in
// which the server sent them: the callback for a push has returned before the call that gets a later reply.
class ServerConnection {
 public:
  virtual ~ServerConnection() = default;
  // Sends a request and waits for the reply. Fails with kUnavailable if the request was not sent, and with
  // kTimedOut if it may have been.
  virtual Result<std::string> Call(net::FrameType type, std::string bytes, Duration timeout) = 0;
  // Sends a request whose reply is ignored. May be called from the callback for a push.
  virtual void Notify(net::FrameType type, std::string bytes) = 0;
};

// Creates a connection. `events` report pushes and lost connections until it is destroyed.
using Connector =
    std::function<std::unique_ptr<ServerConnection>(const net::Address&, net::Client::Events events)>;

}  // namespace curvefs::client
