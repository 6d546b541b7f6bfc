// PeerRoutes knows where the copysets of each sharded file system are, and lets their leaders call each
// other.
//
// The MDS supplies the routes with each heartbeat reply. They are stored in DIR/routes, so that a metaserver
// can restart while the MDS is down.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "common/base/disk.h"
#include "common/base/mutex.h"
#include "common/net/client.h"
#include "server/metaserver/quotas/peer_copysets.h"

namespace curvefs::metaserver {

// Thread-safe.
class PeerRoutes {
 public:
  struct FileSystem {
    std::map<PartitionId, uint64_t> copyset_of;
    std::map<uint64_t, std::vector<std::string>> addresses;  // Of the replicas, by copyset.
  };

  // Loads the stored routes, and ignores a file that it cannot read. `request_update` must not block.
  PeerRoutes(Disk& disk, const std::string& dir, std::function<void()> request_update);

  void Update(const proto::CopysetRoutes& routes);  // Blocks for the disk if they have changed.
  std::shared_ptr<const FileSystem> Find(const std::string& fs_uuid) const;  // Never null.
  void RequestUpdate();  // Has an effect at most a few times per second.

 private:
  void Install(const proto::CopysetRoutes& routes, std::string encoded);

  Disk& disk_;
  const std::string path_;
  const std::function<void()> request_update_;
  mutable Mutex mu_;
  std::string encoded_ CURVEFS_GUARDED_BY(mu_);
  std::map<std::string, std::shared_ptr<const FileSystem>> file_systems_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime requested_at_ CURVEFS_GUARDED_BY(mu_){};
};

// The connections of one event loop to other metaservers. Use and destroy it on that loop, or after the loop
// has stopped.
class PeerConnections {
 public:
  // `dialer` is the template for each connection. `loop` and `routes` must outlive this object.
  PeerConnections(net::AsioLoop& loop, PeerRoutes& routes, net::DialerOptions dialer)
      : loop_(loop), routes_(routes), dialer_(std::move(dialer)) {}

  // Thread-safe. The result must not be used after this object has been destroyed. It calls `uuid_of` on the
  // loop.
  std::shared_ptr<PeerCopysets> PeersOf(uint64_t copyset, std::function<std::string(FsId)> uuid_of);

  struct Request {
    std::string fs_uuid;
    uint64_t copyset = 0;
    uint16_t method = 0;
    std::string bytes;
    Duration timeout = std::chrono::seconds(1);  // Of one attempt.
    int attempts = 3;
  };
  // Sends the request to the leader of the copyset, which executes it at most once. `done` runs at most once,
  // and never from within this call.
  void Call(Request request, net::Client::Done done);

 private:
  class Peers;

  net::AsioLoop& loop_;
  PeerRoutes& routes_;
  const net::DialerOptions dialer_;
  std::map<uint64_t, std::string> leaders_;  // The address to try first, by copyset.
  // Destroying a client completes its calls, which must then do nothing.
  std::map<std::string, std::unique_ptr<net::Client>> clients_;  // By address.
  const std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace curvefs::metaserver
