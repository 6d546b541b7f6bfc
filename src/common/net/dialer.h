// Dialer: connects to an address, and retries with exponential backoff and jitter. All functions must be
// called on the loop, and all callbacks run there.
#pragma once

#include <functional>
#include <memory>

#include "common/net/connection.h"

namespace curvefs::net {

struct DialerOptions {
  Address address;
  std::string unix_path;  // If set, this Unix socket takes the place of `address`. At most 107 bytes.
  ConnectionOptions connection;
  Hello hello;
  std::string tls_name;  // The name that the server's certificate must cover. Defaults to address.host.
  Duration connect_timeout = std::chrono::seconds(3);  // For name resolution and the TCP connect.
  Duration min_pause = std::chrono::milliseconds(50);  // The first backoff.
  Duration max_pause = std::chrono::seconds(2);        // The longest backoff.
};

class Dialer {
 public:
  struct Events {
    // The handshake succeeded. The callee must call Start now, and Redial when the connection closes.
    std::function<void(ConnectionPtr)> connected;
    // An attempt failed. The dialer retries automatically.
    std::function<void(const Status&)> failed;
  };

  // Starts connecting immediately. The loop must outlive the dialer.
  Dialer(AsioLoop& loop, DialerOptions options, Events events);
  ~Dialer();  // Cancels any attempt in progress. An established connection stays open.

  // Reconnects after a backoff. Call this when the connection has closed.
  void Redial();
  // Dials now, unless the last attempt began less than min_pause ago. Call this when there is data to send.
  void SkipBackoff();
  bool dialing() const;  // True while an attempt is in progress.

 private:
  struct Rep;
  std::shared_ptr<Rep> rep_;
};

}  // namespace curvefs::net
