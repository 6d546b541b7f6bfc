// Metaserver: a simulated machine as the MDS sees it. It says what its replicas say and carries out commands
// on them, by the rules of metaserver/process/admin_calls.cc. What it knows itself outlives crashes. Calls
// only while the machine is up.
#pragma once

#include <functional>

#include "proto/heartbeat.pb.h"
#include "test/sim/cluster.h"

namespace curvefs::sim {

class Metaserver {
 public:
  Metaserver(Cluster& cluster, size_t machine)
      : cluster_(cluster), world_(cluster.world), machine_(machine) {}

  void Describe(proto::HeartbeatRequest* heartbeat) const;
  void Carry(const proto::HeartbeatCommand& command);
  Status Create(const proto::CreateCopysetRequest& request);
  void Format(const proto::FormatCopysetRequest& request, std::function<void(Status)> done);

 private:
  bool InOffice(const proto::CopysetRequestHeader& header);
  raft::Group* Target(const proto::CopysetRequestHeader& header);  // null: the command is refused
  void Change(const proto::ChangePeersRequest& request);
  void Destroy(const proto::DestroyCopysetRequest& request);

  Cluster& cluster_;
  World& world_;
  const size_t machine_;
  uint64_t office_term_ = 0;
};

}  // namespace curvefs::sim
