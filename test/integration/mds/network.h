// A private virtual network for a test. Each node is a network namespace that a veth pair connects to a
// bridge. A cut link drops packets silently, so peers notice only through timeouts. The kernel removes
// everything when the process exits.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

namespace curvefs::test {

class Network {
 public:
  // Moves the process into new network and mount namespaces. Call it once, before starting any thread.
  // Returns an empty string on success, or else the reason for the failure.
  static std::string Enter();

  explicit Network(size_t nodes);  // At most 200 nodes, and one Network at a time. Aborts on failure.
  ~Network();                      // All processes on the nodes must have exited.

  // Returns the IP address of a node. The test process is attached to the bridge and can reach every node.
  static std::string Address(size_t node) { return "10.99.0." + std::to_string(10 + node); }
  // Returns the prefix that makes a command line run on `node`.
  static std::vector<std::string> On(size_t node);

  // Drops all traffic to and from `node`.
  void Isolate(size_t node);
  // Drops the traffic from `from` to `to`, but not in the other direction.
  void DropTraffic(size_t from, size_t to);
  void DropTrafficBothWays(size_t a, size_t b);
  void Heal();  // Restores all links.

 private:
  size_t nodes_;
  std::vector<size_t> pulled_;
  std::vector<std::pair<size_t, size_t>> lost_;
};

}  // namespace curvefs::test
