// ControlPlane runs three real MDS instances on an in-memory etcd, in simulated time. The simulated machines
// register with them, send heartbeats and execute their commands. It continuously checks that every copyset
// has at least three voters. The world must not run after the ControlPlane is destroyed.
#pragma once

#include <array>
#include <deque>
#include <memory>
#include <string>

#include "server/mds/mds.h"
#include "test/sim/metaserver.h"
#include "test/support/etcd/memory_store.h"

namespace curvefs::sim {

class ControlPlane final : private Loop, private Clock, private mds::Metaservers {
 public:
  static constexpr size_t kZones = 3, kMachines = 7;  // A machine's zone is its number modulo kZones.

  explicit ControlPlane(Cluster& cluster);
  ~ControlPlane() override;

  // Creates the file system and fills Cluster::routes. Call repeatedly until it returns true.
  bool MakeFs();
  // Soon adds the formatted partitions to Cluster::routes, in the order of their ids. Does nothing without an
  // MDS.
  void RefreshRoutes();
  // Occasionally kills an MDS, disconnects it from etcd for a while, or expires all etcd leases.
  void InjectFault();
  // Permanently fails a machine that has a replica.
  void LoseMachine();
  // Runs the world until each copyset has stably had exactly three replicas, which are live voters in three
  // zones and match the MDS's records. Fails the run after `limit`.
  void AwaitRepair(Time limit);

 private:
  // MDS n shares the network partitions of machine n.
  struct Candidate {
    std::unique_ptr<mds::Coordinator> coordinator;
    std::unique_ptr<mds::Mds> mds;  // Null while the MDS is down.
  };
  struct Node {
    Metaserver metaserver;
    proto::HeartbeatRequest identity;  // Filled in by registration.
    uint64_t beats = 0;                // Heartbeats sent. Replies to earlier ones are ignored.
  };

  void After(Duration delay, Task task) override;
  const Clock& clock() const override { return *this; }
  Timestamp Wall() const override { return {Steady().time_since_epoch().count()}; }
  SteadyTime Steady() const override { return SteadyTime(std::chrono::microseconds(world_.now() + 1)); }
  // During faults, these calls or their replies are sometimes lost.
  void Create(const std::string& address, const proto::CreateCopysetRequest& request, Done done) override;
  void Format(const std::string& address, const proto::FormatCopysetRequest& request, Done done) override;
  void RequestHeartbeat(const std::string& address, Done done) override;  // Always times out.
  void Probe(const std::string&, uint32_t, Done done) override { done({}); }

  void CallMetaserver(const std::string& address, std::function<void(Metaserver&, Done)> call, Done done);
  void Start(size_t n);
  size_t PickServingMds();  // Returns a random MDS if none is serving.
  mds::Mds* Leader();
  void Register(size_t machine);
  void SendHeartbeat(size_t machine);
  void ScheduleHeartbeat(size_t machine, Time delay);
  void DeliverHeartbeat(size_t n, size_t machine, uint64_t beat, const proto::HeartbeatRequest& request);
  void Send(size_t from, size_t to, std::function<void()> arrive);
  void CheckVoterCount();
  std::string FindPlacementProblem(GroupId group);  // Returns "" if there is none.

  Cluster& cluster_;
  World& world_;
  mds::MemoryStore store_;
  std::deque<Node> nodes_;  // Indexed by machine.
  std::array<Candidate, 3> candidates_;
};

}  // namespace curvefs::sim
