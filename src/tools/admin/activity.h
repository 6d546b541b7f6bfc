// Shows who uses a cluster and how: its clients, their load, the event log, and where the space is.
#pragma once

#include <cstdint>
#include <map>
#include <nlohmann/json.hpp>
#include <set>
#include <string>
#include <vector>

#include "tools/admin/report.h"

namespace curvefs::admin {

using Json = nlohmann::ordered_json;

struct ClientInfo {
  std::string id;  // See meta/proto/client_id.h.
  uint32_t fs_id = 0;
  std::string fs;
  std::string host, path;  // For a client that is not a mount, `path` is its description.
  std::string address;     // Its IP address. Empty if it is unknown.
  uint32_t pid = 0;
  uint32_t token_id = 0;   // 0 if it has no token, or no session with the MDS.
  uint64_t silent_ms = 0;  // The time since it last contacted a server.
  uint64_t open_files = 0, locks = 0, delegations = 0;
  uint64_t requests = 0;      // To the current leaders of its copysets.
  proto::MountReport report;  // Its rates are 0 if the report is outdated.
};
// Splits the description of a session into the id, host, pid and path of its client.
ClientInfo ParseSessionOwner(const std::string& owner);

// Returns the clients that have a session with the MDS or a copyset, ordered by file system, host and path.
// Warns if a copyset has no leader that replies.
Result<std::vector<ClientInfo>> ListClients(const Cluster& cluster, const ClusterReport& report);
// Evicts a client, and waits until no copyset has a session of it. Returns kNotFound if there is no such
// client.
Result<ClientInfo> EvictClient(Cluster& cluster, const std::string& id);

// Returns the events with a number above `after`, oldest first, as `curvefs events --json` prints them.
Result<Json> ListEvents(Cluster& cluster, uint64_t after);

// Reads the directory tree of a file system without a token. The results may be slightly outdated. Not
// thread-safe.
class NamespaceInspector {
 public:
  // The arguments must outlive the inspector.
  NamespaceInspector(Cluster& cluster, const ClusterReport& report) : cluster_(cluster), report_(report) {}

  // Maps each inode to itself if it is a directory, and otherwise to its parent. One that has just been
  // deleted maps to its nearest remaining ancestor. Omits the inodes for which that is unknown.
  std::map<uint64_t, uint64_t> DirectoriesOf(uint32_t fs, const std::vector<uint64_t>& inodes);
  // Returns an empty string if the path cannot be determined.
  std::string PathOf(uint32_t fs, uint64_t dir);
  // Returns the recursive usage of a directory and of its largest entries. Fails with kUnavailable while the
  // usage is being counted.
  Result<proto::InspectDirectoryResponse> UsageBelow(uint32_t fs, uint64_t dir);
  // Returns the snapshots and backups, and the size of the trash in all copysets.
  Result<proto::InspectRetentionResponse> Retention(uint32_t fs);

 private:
  std::map<uint64_t, proto::InspectInodesResponse::Entry> Inspect(uint32_t fs,
                                                                  const std::set<uint64_t>& inodes);
  Result<uint32_t> CopysetOf(uint32_t fs, uint64_t inode);
  template <typename Response, typename Request>
  Result<Response> CallLeader(uint32_t fs, uint32_t copyset, client::AdminCall call, Request request);

  Cluster& cluster_;
  const ClusterReport& report_;
  std::map<uint32_t, proto::ListPartitionResponse> partitions_;
  std::map<std::pair<uint32_t, uint64_t>, std::string> paths_;
};

// Returns the sums of the current rates of all mounts, and their mean latency. Contacts only the MDS.
Result<proto::MountReport> SumMountRates(Cluster& cluster);

// Samples the cluster twice, `interval` apart, and returns the output of `curvefs top --json`. Each of its
// lists has the `max_rows` busiest entries, and omits idle ones.
Result<Json> MeasureLoad(Cluster& cluster, Duration interval, size_t max_rows);

}  // namespace curvefs::admin
