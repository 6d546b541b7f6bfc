// Reads how much maintenance work is waiting in a file system.
#pragma once

#include <cstdint>
#include <map>
#include <string>

#include "client/meta/mds/mds_routes.h"
#include "common/base/status.h"
#include "tools/admin/cluster.h"

namespace curvefs::admin {

// The sum over the copysets of a file system; see GetBacklogResponse in meta/proto/copyset.proto.
struct Backlog {
  uint64_t freed_objects = 0;
  bool truncated = false;  // There are more freed objects than were counted.
  uint64_t unclaimed_accounts = 0;
  uint64_t fingerprint = 0;
  uint64_t saved_versions = 0;
};

// Reuses its connections to the metaservers. Not thread-safe.
class BacklogReader {
 public:
  // `cluster` must outlive the reader.
  explicit BacklogReader(Cluster& cluster) : cluster_(cluster) {}

  // Asks the leader of each copyset, or any replica if no leader replies. Returns the error of the last
  // replica if a copyset has none that replies.
  Result<Backlog> Read(uint32_t fs_id, const client::Routes& routes);
  // Fetches the routes first.
  Result<Backlog> Read(uint32_t fs_id);

 private:
  Result<proto::GetBacklogResponse> Ask(const std::string& server, const proto::GetBacklogRequest& request);

  Cluster& cluster_;
  std::map<std::string, client::AdminClient> clients_;  // By address.
  std::map<uint64_t, std::string> leaders_;             // The last known address, by copyset.
};

}  // namespace curvefs::admin
