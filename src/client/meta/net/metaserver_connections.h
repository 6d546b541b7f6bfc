// MetaserverConnections holds one connection to each metaserver that a client uses, whatever the number of
// copysets there. All connections share one event loop. A connection closes when its last link is destroyed.
// Thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>

#include "common/base/mutex.h"
#include "common/net/blocking_client.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::client {

class MetaserverConnections {
  struct Connection;

 public:
  // They run like the events of a net::BlockingClient, and must neither create nor destroy a link.
  struct Events {
    uint64_t copyset = 0;  // Selects the recalls.
    std::function<void(net::BlockingClient& from, const proto::LeaseRecall&)> recall;
    std::function<void()> down;  // The connection was lost, or could not be established.
  };

  // One copyset's use of a connection. It may outlive the MetaserverConnections.
  class Link {
   public:
    Link(std::shared_ptr<Connection> connection, Events events);
    ~Link();  // Waits for a running event.
    Link(const Link&) = delete;
    net::BlockingClient& client() const;

   private:
    const std::shared_ptr<Connection> connection_;
    const Events events_;
  };

  // Does not block. Only the first link to an address determines the other options. `events` may be empty.
  // Only one link to an address may have those of a copyset, because each would acknowledge the recalls for
  // the other.
  std::unique_ptr<Link> Connect(net::DialerOptions options, Events events);

 private:
  const std::shared_ptr<net::ClientLoop> loop_ = net::NewClientLoop();
  Mutex mu_;
  std::map<std::string, std::weak_ptr<Connection>> by_address_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
