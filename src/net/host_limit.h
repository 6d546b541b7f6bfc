// HostLimit: how much of something one machine may have at a server, over however many connections, so that
// there is room for the others (docs/adr/0031-shares-of-machines.md). Thread-safe; copies are the same limit.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string_view>

namespace curvefs::net {

class HostLimit {
 public:
  using Share = std::shared_ptr<void>;  // is given back when its last copy goes, on any thread

  explicit HostLimit(size_t each, size_t all = SIZE_MAX);

  // `peer`: anything, a colon and a port. Null: that machine, or all together, would have too much. A
  // machine's only share may be larger than `each`.
  Share Take(std::string_view peer, size_t amount) const { return Take(peer, amount, false); }
  // Also beyond `each`: for what is there already.
  Share Overdraw(std::string_view peer, size_t amount) const { return Take(peer, amount, true); }

 private:
  Share Take(std::string_view peer, size_t amount, bool overdraw) const;

  struct Rep;
  std::shared_ptr<Rep> rep_;
};

std::string_view HostOf(std::string_view peer);  // without its port

// For one port of a server: 10,000, or a third of the files that the process may have open, so that some are
// left for its log.
size_t MostConnections();

}  // namespace curvefs::net
