// ClientNetwork connects simulated mounts to the real request handlers of the copyset in group 0 of a World.
//
// A connection behaves like TCP. Messages arrive in order, and once one is lost, so are all later ones. The
// client notices a broken connection after a delay, and its calls then fail with an unknown outcome.
#pragma once

#include <memory>
#include <set>
#include <vector>

#include "client/cluster/rpc/server_connection.h"
#include "test/sim/client/process.h"
#include "test/sim/world.h"

namespace curvefs::sim {

class ClientNetwork {
 public:
  struct Options {
    double lost_request_percent = 0, lost_reply_percent = 0;  // Each loss breaks the connection.
    double slow_percent = 1;                                  // A slow message takes up to 30 ms.
    // Sabotage: the lease recalls that a grant of a delegation causes are acknowledged, but not delivered.
    bool grants_keep_read_leases = false;
  };

  ClientNetwork(World& world, Options options);

  std::vector<net::Address> addresses() const;
  // Returns the transport for the clients in `process`.
  client::Connector ConnectorFor(Process& process);

  // An isolated process can neither connect nor exchange messages, and gets no error from its connections.
  void SetIsolated(Process& process, bool isolated);
  // Breaks the connections of a process permanently. The requests in flight still arrive.
  void Disconnect(Process& process);
  // Breaks the connections to crashed machines. Call it every few milliseconds.
  void Tick();

  // The number of batches of delegated operations that were committed, but whose reply was lost.
  uint64_t lost_batch_replies() const { return lost_batch_replies_; }

 private:
  class Link;
  class Connection;

  void Serve(const std::shared_ptr<Link>& link, net::FrameType type, const std::string& request,
             uint64_t call);
  void BreakLinksOf(const Process& process);

  World& world_;
  const Options options_;
  std::vector<std::shared_ptr<Link>> links_;
  std::set<const Process*> isolated_;
  uint64_t links_opened_ = 0, lost_batch_replies_ = 0;
  bool granting_ = false;  // The handler of AcquireDelegation is running.
};

}  // namespace curvefs::sim
