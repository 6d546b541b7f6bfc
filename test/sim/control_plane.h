// ControlPlane: real MDS on a store in memory, in the time of a simulated cluster, and the ways between them
// and its machines: those register, send heartbeats and are told what to do. It watches all the time that no
// copyset is left with fewer than three voters. The world does not run any more once it is gone.
#pragma once

#include <array>
#include <deque>
#include <memory>
#include <string>

#include "mds/etcd/memory_store.h"
#include "mds/mds.h"
#include "test/sim/metaserver.h"

namespace curvefs::sim {

class ControlPlane final : private Loop, private Clock, private mds::Metaservers {
 public:
  static constexpr size_t kZones = 3, kMachines = 7;  // a machine's zone is its number modulo kZones

  explicit ControlPlane(Cluster& cluster);
  ~ControlPlane() override;

  // Again and again, until it returns true: then the cluster has its routes.
  bool MakeFs();
  // Now and then an MDS is killed or cut off from the store for a while, or all leases lapse.
  void MakeTrouble();
  void LoseMachine();  // one with a replica
  // Runs the world until each copyset has three voters that live, in three zones, as the MDS has recorded,
  // and no other replica, and that has stayed so; or fails it.
  void AwaitOrder(Time limit);

 private:
  // MDS n is cut off from those machines that machine n is.
  struct Candidate {
    std::unique_ptr<mds::Coordinator> coordinator;
    std::unique_ptr<mds::Mds> mds;  // null: it is dead
  };
  struct Node {
    Metaserver metaserver;
    proto::HeartbeatRequest identity;  // once it is registered
    uint64_t beats = 0;                // that it waits for no more
  };

  void After(Duration delay, Task task) override;
  const Clock& clock() const override { return *this; }
  Timestamp Wall() const override { return {Steady().time_since_epoch().count()}; }
  SteadyTime Steady() const override { return SteadyTime(std::chrono::microseconds(world_.now() + 1)); }
  // Before the troubles, so nothing is lost.
  void Create(const std::string& address, const proto::CreateCopysetRequest& request, Done done) override;
  void Format(const std::string& address, const proto::FormatCopysetRequest& request, Done done) override;
  void RequestHeartbeat(const std::string& address, Done done) override;  // always lost

  void Start(size_t n);
  size_t AnyThatServes();  // any at all, if none does
  mds::Mds* Leader();
  void Register(size_t machine);
  void Beat(size_t machine);
  void BeatAfter(size_t machine, Time delay);
  void Hear(size_t n, size_t machine, uint64_t beat, const proto::HeartbeatRequest& request);
  void Send(size_t from, size_t to, std::function<void()> arrive);
  void Watch();
  std::string Disorder(GroupId group);  // empty: none

  Cluster& cluster_;
  World& world_;
  mds::MemoryStore store_;
  std::deque<Node> nodes_;  // by machine
  std::array<Candidate, 3> candidates_;
};

}  // namespace curvefs::sim
