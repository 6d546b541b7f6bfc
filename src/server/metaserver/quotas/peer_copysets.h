// PeerCopysets lets the leader of a copyset reach the leaders of the other copysets of a file system.
#pragma once

#include <cstdint>
#include <vector>

#include "server/metaserver/quotas/usage_host.h"

namespace curvefs::metaserver {

// All methods, and the callbacks, run on the event loop of the copyset.
class PeerCopysets {
 public:
  virtual ~PeerCopysets() = default;

  virtual uint64_t CopysetOf(FsId fs, PartitionId partition) = 0;  // Returns 0 while that is unknown.
  virtual std::vector<uint64_t> Others(FsId fs) = 0;
  // Fills in the header and sends the request to the copyset's leader. `done` runs at most once, never from
  // within this call, and receives the status of the reply's header as an error.
  virtual void Sync(uint64_t copyset, proto::SyncUsageRequest request, SyncDone done) = 0;
};

}  // namespace curvefs::metaserver
