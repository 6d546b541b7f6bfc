#include "client/meta/net/metaserver_connections.h"

#include <random>
#include <utility>

#include "meta/proto/meta_methods.h"

namespace curvefs::client {

struct MetaserverConnections::Connection {
  Connection(net::DialerOptions options, std::shared_ptr<net::ClientLoop> loop)
      : client({std::move(options)},
               {.push = std::bind_front(&Connection::HandlePush, this),
                .down = [this](const Status&) { HandleDown(); }},
               std::move(loop)) {}

  void HandlePush(net::FrameType type, std::string_view bytes) {
    if (type != proto::kLeaseRecallFrame) return;
    proto::LeaseRecall recall;
    if (!recall.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) {
      recall.Clear();
      recall.set_all(true);  // Dropping every lease is safe for any recall.
    }
    const MutexLock lock(mu);
    auto [link, end] = recall.copyset_id() != 0 ? links.equal_range(recall.copyset_id())
                                                : std::pair(links.begin(), links.end());
    for (; link != end; ++link) link->second->recall(client, recall);
  }

  void HandleDown() {
    const MutexLock lock(mu);
    for (const auto& [copyset, events] : links) events->down();
  }

  Mutex mu;                                                        // Held while an event runs.
  std::map<uint64_t, const Events*> links CURVEFS_GUARDED_BY(mu);  // By copyset.
  net::BlockingClient client;
};

MetaserverConnections::Link::Link(std::shared_ptr<Connection> connection, Events events)
    : connection_(std::move(connection)), events_(std::move(events)) {
  const MutexLock lock(connection_->mu);
  CURVEFS_CHECK(!events_.recall || connection_->links.emplace(events_.copyset, &events_).second);
}

MetaserverConnections::Link::~Link() {
  const MutexLock lock(connection_->mu);
  if (events_.recall) connection_->links.erase(events_.copyset);
}

net::BlockingClient& MetaserverConnections::Link::client() const {
  return connection_->client;
}

std::unique_ptr<MetaserverConnections::Link> MetaserverConnections::Connect(net::DialerOptions options,
                                                                            Events events) {
  RelockableMutexLock lock(mu_);
  const std::string address = options.address.ToString();
  std::shared_ptr<Connection> connection = by_address_[address].lock();
  if (!connection) {
    options.hello.lane = std::random_device()();  // Spreads the clients over the server's event loops.
    options.max_pause = std::chrono::minutes(1);  // A call skips the backoff.
    by_address_[address] = connection = std::make_shared<Connection>(std::move(options), loop_);
    std::erase_if(by_address_, [](const auto& entry) { return entry.second.expired(); });
  }
  lock.Unlock();
  return std::make_unique<Link>(std::move(connection), std::move(events));
}

}  // namespace curvefs::client
