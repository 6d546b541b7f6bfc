// The connection on which a request arrived. The leader uses it to push lease recalls to the client.
#pragma once

#include <cstdint>
#include <string>

namespace curvefs::metaserver {

// Implementations are thread-safe.
class ClientLink {
 public:
  virtual ~ClientLink() = default;

  // Identifies the connection. A newer connection has a higher number.
  virtual uint64_t number() const = 0;
  // Returns the client's IP address, or an empty string if it is unknown.
  virtual std::string machine() const { return {}; }
  // Queues a message behind all replies that were sent before. Closes the connection if that fails.
  virtual void Send(uint16_t type, std::string bytes) = 0;
};

}  // namespace curvefs::metaserver
