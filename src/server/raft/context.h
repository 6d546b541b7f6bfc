// State that the components of the Raft driver share. Internal to src/server/raft. Not thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <utility>
#include <vector>

#include "server/raft/engine.h"
#include "server/raft/group.h"
#include "server/raft/log_store.h"
#include "server/raft/seams.h"

namespace curvefs::raft {

// The services that a Host provides to all of its groups, and the queues through which the groups schedule
// work on it.
class HostContext {
 public:
  // Identifies a request for a sync: the group, and a ticket that is unique within the host.
  using SyncRequest = std::pair<GroupId, uint64_t>;

  HostContext(const GroupOptions& o, Engine& e, LogStore& l, Transport& t)
      : options(o), engine(e), log(l), transport(t) {}

  const GroupOptions options;
  Engine& engine;
  LogStore& log;
  Transport& transport;

  // ---- For the groups

  Handle NewHandle() { return next_handle_++; }
  uint64_t NewReadId() { return next_read_id_++; }
  // Runs `call` from Host::Pump, outside the current call stack.
  void Defer(std::function<void()> call) { deferred_.push_back(std::move(call)); }
  // Schedules Driver::ProcessReads before the engine's next run.
  void ScheduleReads(GroupId group) { readers_.push_back(group); }
  // Requests a sync of the log that starts after this call. Driver::OnSynced receives the returned ticket.
  uint64_t RequestSync(GroupId group) { return sync_requests_.emplace_back(group, ++sync_tickets_).second; }
  bool sync_running() const { return sync_running_; }

  // ---- For the host

  // All handles issued so far are less than this.
  Handle next_handle() const { return next_handle_; }
  std::vector<std::function<void()>> DrainDeferred() { return std::exchange(deferred_, {}); }
  std::vector<GroupId> DrainReaders() { return std::exchange(readers_, {}); }
  bool CanStartSync() const { return !sync_running_ && !sync_requests_.empty(); }
  // Returns the requests that the new sync covers.
  std::vector<SyncRequest> BeginSync() {
    sync_running_ = true;
    return std::exchange(sync_requests_, {});
  }
  void EndSync() { sync_running_ = false; }

 private:
  Handle next_handle_ = 1;
  uint64_t next_read_id_ = 1;
  std::vector<std::function<void()>> deferred_;
  std::vector<GroupId> readers_;
  std::vector<SyncRequest> sync_requests_;
  uint64_t sync_tickets_ = 0;
  bool sync_running_ = false;
};

// The Raft state of one replica. The Driver updates it, and its components only read it.
struct ReplicaState {
  const GroupId group;
  const ReplicaId self;
  EngineStatus engine;     // As of the engine's last Output.
  bool is_leader = false;  // The engine has the leader role.
  bool leads = false;      // See Group::leads.
  Members members;         // As of `applied`.
  Index applied = 0, commit = 0;
  CheckpointMeta checkpoint;  // The state machine's newest Raft checkpoint. checkpoint.index <= applied.
  // Ticks since the group was opened. It does not advance while the replica is quiescent or installs a
  // checkpoint.
  uint64_t ticks = 0;
};

}  // namespace curvefs::raft
