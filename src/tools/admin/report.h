// Collects the state of all servers of a cluster, from which health.h and activity.h derive their results.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "client/meta/mds/mds_client.h"
#include "common/base/status.h"
#include "meta/proto/copyset.pb.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/mds.pb.h"
#include "meta/proto/topology.pb.h"
#include "tools/admin/cluster.h"

namespace curvefs::admin {

// The reply of one server.
template <typename Response>
struct Probed {
  Result<Response> reply = Fail(Code::kUnavailable);
  Duration round_trip{};    // Includes connecting.
  Duration clock_offset{};  // Its clock minus this machine's, accurate to half the round trip.
};

struct MdsReport : Probed<proto::GetMdsReportResponse> {
  std::string address;
  bool leads = false;
};

// Returns true if the copyset has partitions of the file system. `copyset` must come from ListCopysets.
bool HoldsFs(const proto::Copyset& copyset, uint32_t fs);
// Returns the entry of CopysetStatus.file_system for `fs`, or an empty one.
const proto::FsUsage& UsageIn(const proto::CopysetStatus& replica, uint32_t fs);

struct ClusterReport {
  // Returns null if the replica's metaserver did not report it.
  const proto::CopysetStatus* FindReplica(uint32_t copyset, uint64_t replica) const;
  // Returns the running member that leads the copyset in the highest term, or null.
  const proto::CopysetStatus* FindLeader(const proto::Copyset& copyset) const;
  // Returns why a running replica does not follow its leader, or an empty string if it does.
  std::string DescribeLag(const proto::CopysetStatus& replica, const proto::CopysetStatus& leader) const;
  // Returns the address of a metaserver, or of the metaserver of a replica. Empty if it is unknown.
  std::string AddressOf(uint64_t metaserver_or_replica) const;
  const proto::FsInfo* FindFs(uint32_t id) const;
  std::vector<const proto::FsInfo*> FileSystemsIn(const proto::Copyset& copyset) const;
  std::string mds_leader() const;  // Its address, or empty.
  // The sum over the file system's copysets, without quotas. Unset if a copyset has no running replica.
  std::optional<proto::FsUsage> UsageOf(uint32_t fs) const;

  Timestamp time;
  std::vector<MdsReport> mds;
  // These come from the MDS leader, and are empty if there is none.
  proto::ListTopologyResponse topology;
  proto::ListCopysetResponse copysets;
  proto::ListFsInfoResponse file_systems;
  proto::ListMetaserversResponse heartbeats;
  std::map<uint64_t, proto::ListMountReportsResponse::Entry> mounts;  // By session id.

  std::map<uint32_t, Probed<proto::ListCopysetsResponse>> metaservers;  // By id.
  // The commit index of each copyset's leader when the collection began. A working replica reaches it at
  // once.
  std::map<uint64_t, uint64_t> committed;
};

// The addresses in the --etcd option of the MDS servers.
struct EtcdMembers {
  std::set<std::string> all, working;         // A working member serves the reads of at least one MDS.
  std::map<std::string, std::string> errors;  // For the members that some MDS cannot read from.
};
EtcdMembers ListEtcdMembers(const ClusterReport& report);

inline constexpr uint64_t kMountSilenceMs = 6'000;  // A mount with a disk cache reports every two seconds.

std::string MountName(const proto::Mountpoint& mount);

// Calls f(file system, mount, its entry in `report.mounts`) for each mount that has reported.
template <typename F>
void ForEachMountReport(const ClusterReport& report, F f) {
  for (const proto::FsInfo& fs : report.file_systems.fs()) {
    for (const proto::Mountpoint& mount : fs.mountpoints()) {
      if (const auto entry = report.mounts.find(mount.session_id()); entry != report.mounts.end())
        f(fs, mount, entry->second);
    }
  }
}

enum class Verification {
  kNone,      // Takes one sample, in which replicas may lag.
  kReplicas,  // Gives replicas two seconds to catch up, and scrubs those that have not been scrubbed yet.
  kScrub,     // Scrubs all copysets, and waits for that until the cluster's timeout.
};

// Queries every MDS and every metaserver. Waits for an MDS leader until the cluster's timeout, and returns a
// partial report if there is none. Fails if no MDS is reachable.
Result<ClusterReport> CollectClusterReport(Cluster& cluster, Verification verification);

// Probes the metaservers in `report->topology`, except those that have already failed to reply.
void ProbeMetaservers(const Cluster& cluster, ClusterReport* report);

inline constexpr Duration kServerProbeTimeout = std::chrono::seconds(3);
// Calls f(0) to f(count - 1) on several threads.
void ForEachInParallel(size_t count, const std::function<void(size_t)>& f);

// Sends one administrative request to the metaserver at `address`.
template <typename Response, typename Request>
Result<Response> CallMetaserver(const Cluster& cluster, const std::string& address, client::AdminCall call,
                                const Request& request) {
  ASSIGN_OR_RETURN(auto metaserver, cluster.ConnectMetaserver(address, kServerProbeTimeout));
  return metaserver.template Call<Response>(call, request);
}

}  // namespace curvefs::admin
