// HostLimit: limits how much of a server resource, such as connections or buffer memory, one remote host can
// hold across all of its connections, so that it cannot starve other hosts. See docs/design/cluster.md.
//
// Thread-safe. Copies of a HostLimit share their state.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string_view>

namespace curvefs::net {

class HostLimit {
 public:
  // A reservation. It is released when its last copy is destroyed, on any thread.
  using Share = std::shared_ptr<void>;

  explicit HostLimit(size_t per_host, size_t total = SIZE_MAX);

  // Reserves `amount` (at least 1) for the host of `peer`, which has the form "host:port". Returns null if
  // that would exceed the per-host or the total limit. A host without other reservations may exceed the
  // per-host limit.
  Share TryAcquire(std::string_view peer, size_t amount) const { return TryAcquire(peer, amount, false); }
  // Like TryAcquire, but ignores the per-host limit. Use it to account for memory that is already allocated.
  Share Overdraw(std::string_view peer, size_t amount) const { return TryAcquire(peer, amount, true); }

 private:
  Share TryAcquire(std::string_view peer, size_t amount, bool overdraw) const;

  struct Rep;
  std::shared_ptr<Rep> rep_;
};

std::string_view HostOf(std::string_view peer);  // Returns `peer` without its port.

// Returns the default connection limit for one listening port: 10,000, or a third of RLIMIT_NOFILE if that is
// less, so that descriptors remain for the server's own files.
size_t DefaultMaxConnections();

}  // namespace curvefs::net
