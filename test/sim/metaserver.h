// Metaserver is a simulated machine as the MDS sees it. It reports the status of its replicas and executes
// the MDS's commands with the same checks as a real metaserver. Its own state survives crashes. Call it only
// while the machine is up.
#pragma once

#include <functional>
#include <map>
#include <string>

#include "meta/proto/heartbeat.pb.h"
#include "test/sim/cluster.h"

namespace curvefs::sim {

class Metaserver {
 public:
  Metaserver(Cluster& cluster, size_t machine)
      : cluster_(cluster), world_(cluster.world), machine_(machine) {}

  void Describe(proto::HeartbeatRequest* heartbeat) const;
  void Execute(const proto::HeartbeatCommand& command);
  Status Create(const proto::CreateCopysetRequest& request);
  void Format(const proto::FormatCopysetRequest& request, std::function<void(Status)> done);

 private:
  bool AcceptEpoch(const proto::CopysetRequestHeader& header);
  raft::Group* Target(const proto::CopysetRequestHeader& header);  // Null if the command is rejected.
  void Change(const proto::ChangePeersRequest& request);
  void Destroy(const proto::DestroyCopysetRequest& request);

  Cluster& cluster_;
  World& world_;
  const size_t machine_;
  uint64_t mds_epoch_ = 0;
  std::map<GroupId, std::string> uuids_;
};

}  // namespace curvefs::sim
