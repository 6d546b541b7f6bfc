// Listener: accepts connections, performs the handshake, and hands each connection to the event loop ("lane")
// that the peer requested.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "common/net/connection.h"

namespace curvefs::net {

struct ListenerOptions {
  Address address;        // Port 0 means any free port. An empty host means all interfaces.
  std::string unix_path;  // If set, a new Unix socket takes the place of `address`. At most 107 bytes.
  ConnectionOptions connection;
  Hello hello;  // Sent to each peer. The listener fills in `lanes`.
  // The limit on open connections, including those already handed over. One host may use half of it.
  size_t max_connections = DefaultMaxConnections();
};

class Listener {
 public:
  struct Events {
    // Optional. Runs on the listener's loop for each compatible peer. It may modify `reply`, or reject the
    // peer by returning an error, which is sent to the peer.
    std::function<Status(const Hello& peer_hello, Hello* reply)> admit;
    // The handshake succeeded. Runs on the requested lane, which is now the connection's loop. The callee
    // must call Start before it returns.
    std::function<void(ConnectionPtr)> connected;
  };

  // Starts listening. Must be called on `loop`. Connections are handed to `lanes`, or stay on `loop` if
  // `lanes` is empty. All loops must outlive the listener. Returns kUnavailable if the address cannot be
  // resolved or bound.
  static Result<std::unique_ptr<Listener>> Open(AsioLoop& loop, ListenerOptions options, Events events,
                                                std::vector<AsioLoop*> lanes = {});
  ~Listener();  // Must be called on the loop. Connections that were handed over stay open.

  const Address& address() const;  // Includes the port that was actually bound.

 private:
  struct Rep;
  explicit Listener(std::shared_ptr<Rep> rep) : rep_(std::move(rep)) {}
  std::shared_ptr<Rep> rep_;
};

}  // namespace curvefs::net
