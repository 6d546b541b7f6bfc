// SimulatedMount runs the real client in a Process: a VfsImpl with its data cache, on a ClusterMeta with
// delegations. Only the kernel, the transport and the object store are simulated.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "client/cluster/cluster_meta.h"
#include "store/object_store.h"
#include "test/sim/client/application.h"
#include "test/sim/client/network.h"
#include "test/sim/client/process.h"

namespace curvefs::sim {

class SimulatedMount {
 public:
  using Program = std::function<void(SimulatedMount&, Application&)>;

  // Mounts the file system, runs `program` and then fsync on each of `threads` threads, and unmounts. The
  // references must outlive the mount.
  SimulatedMount(World& world, ClientNetwork& network, object::ObjectStore& objects, std::string name,
                 client::DelegationOptions delegations, size_t threads, Program program);

  // Simulates kill -9. The threads continue until they have exited, but nothing that they do has an effect.
  void Kill();
  // Stops the mount's threads for `time`, or with `isolate` only its messages to and from the metaservers.
  void Silence(Time time, bool isolate);

  bool killed() const { return logs_.front().sealed; }
  bool exited() const { return process_.exited(); }
  // Only the program may call this.
  bool IsDelegated(InodeId inode) { return meta_->IsDelegated(inode); }

  // The methods below require exited().

  // Returns the first violation of the rules that concern this mount alone, or an empty string. No call may
  // take longer than `max_wait`, unless the mount itself was silent.
  std::string FindViolation(Time max_wait) const;
  // Returns the calls of each thread, and marks those that the contract allows to be lost. Those that ended
  // more than `max_loss` before a fault are never among them. A mount with faults must have a single thread.
  std::vector<CallSequence> History(Time max_loss) const;
  // Returns a counter of ClusterMeta::StatsText at the time of the unmount.
  uint64_t Counter(std::string_view name) const;
  // The number of times that a call returned while the data of a closed file was deferred.
  uint64_t deferrals() const { return deferrals_; }
  uint64_t failed_syncs() const;

  // Updates deferrals(). Only the program may call this.
  void SampleDeferrals();

 private:
  // A period in which the leader does not hear from the mount.
  struct Outage {
    Time begin = 0, end = FsCall::kNever;
    bool MayFence() const;
  };

  void Main(client::DelegationOptions delegations, const Program& program);
  bool MayBeFencedBy(Time time) const;
  std::string FindViolationIn(const Application::Log& log, Time max_wait) const;
  CallSequence MarkLosableCalls(const Application::Log& log, Time max_loss) const;

  World& world_;
  ClientNetwork& network_;
  object::ObjectStore& objects_;
  const std::string name_;
  std::vector<Application::Log> logs_;  // By thread.
  std::vector<Outage> outages_;
  std::unique_ptr<client::ClusterMeta> meta_;
  std::string stats_;
  uint64_t deferrals_ = 0;
  Process process_;
};

}  // namespace curvefs::sim
