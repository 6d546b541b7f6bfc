// Host runs all Raft groups of one event loop. It batches their inputs into one run of the engine, and their
// log writes into one sync.
//
//   Host host(options, *engine, log, transport, syncer);
//   Group* group = *host.Open(id, self, machine);
//   // On the loop: host.Tick(), host.Receive(message), group->Propose(payload, done), ...
//   host.Pump();  // After each batch of such calls.
//
// Not thread-safe. All calls must be made on the loop.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>

#include "common/base/status.h"
#include "server/raft/context.h"
#include "server/raft/engine.h"
#include "server/raft/group.h"
#include "server/raft/log_store.h"
#include "server/raft/seams.h"

namespace curvefs::raft {

class Driver;

class Host {
 public:
  // All references must outlive the host. `log` may be shared with other hosts.
  Host(GroupOptions options, Engine& engine, LogStore& log, Transport& transport, LogSyncer& syncer);
  ~Host();

  // Durably creates a replica on this disk. For the founding replicas of a group, machine.checkpoint() must
  // be identical and list them as the members. A replica that joins later has an empty checkpoint (index 0,
  // no members) and receives its state from the leader. Returns kExists if the log already has the group.
  //
  // The host owns the returned group, which is valid until Close or Destroy. `machine` must live that long.
  Result<Group*> Create(GroupId group, ReplicaId self, StateMachine& machine);
  // Like Create, but resumes an existing replica. Returns kNotFound if the log does not have the group, and
  // kCorrupt if the log does not match the state machine.
  Result<Group*> Open(GroupId group, ReplicaId self, StateMachine& machine);
  // Returns null if the group is not open.
  Group* Find(GroupId group);
  // Closes the replica and fails its waiting requests. Its log is retained.
  void Close(GroupId group);
  // Closes the replica and deletes its log. The deletion becomes durable with the next sync.
  Status Destroy(GroupId group);
  // Stops the replica as if it had failed: it stays open, takes no part in its group, and reports `why` in
  // its status. Does nothing if it is not here, has already stopped, or was removed.
  void Stop(GroupId group, Status why);

  // Advances the logical clock of all groups. Never make up for missed ticks after a pause, because the
  // leader lease relies on ticks being at least LeaseOptions::tick apart. Skips the groups for which `waits`,
  // if it is set, returns true. Such a group starts no election.
  void Tick(const std::function<bool(GroupId)>& waits = nullptr);
  // Input for a group that is not open, or for a different replica, is dropped.
  void Receive(Message message);
  void Receive(CheckpointChunk chunk);
  void Receive(CheckpointReply reply);
  // Reports that messages to `peer` may have been lost, or that its process has restarted.
  void ReportUnreachable(GroupId group, ReplicaId peer);
  // Processes all queued input, runs the resulting callbacks, and starts a sync if one is needed.
  void Pump();

  // Totals since construction: runs of the engine, and syncs started.
  uint64_t runs() const { return runs_; }
  uint64_t syncs() const { return syncs_; }

 private:
  Result<Group*> Add(GroupId group, ReplicaId self, StateMachine& machine, bool create);
  Driver* FindDriver(GroupId group);
  void StartSync();

  HostContext context_;
  LogSyncer& syncer_;
  std::map<GroupId, std::unique_ptr<Driver>> drivers_;
  bool pumping_ = false;
  uint64_t runs_ = 0, syncs_ = 0;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);  // A sync can finish after destruction.
};

}  // namespace curvefs::raft
