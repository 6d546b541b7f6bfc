// SessionManager opens, renews and fences client sessions, and runs their mutations exactly once.
//
// The result of a mutation is written to the reply cache in the same batch as the mutation itself (see
// meta/model/session.h), so a retry gets the first result from any leader. Errors are cached too: the retry
// of a create that failed with kExists must not succeed because the name was removed in between. The
// exceptions are the errors after which the client retries the same request: kNotLeader, kUnavailable,
// kTimedOut, kIo, kCorrupt, kNoMemory, kInterrupted, kWrongPartition and kLocked.
//
// Open files and advisory locks exist only in the leader's memory. After a failover, clients have a grace
// period to replay them. It ends when all have done so, or after one session timeout. Locks also wait until
// the late sessions are fenced, because such a session could replay a lock that another has held meanwhile.
//
// Not thread-safe; it belongs to the event loop of the copyset. A callback may run before the call returns.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <set>
#include <string>
#include <utility>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/model/file_locks.h"
#include "meta/model/txn.h"
#include "server/metaserver/replica/file_system_table.h"
#include "server/metaserver/replica/proposal_queue.h"
#include "server/metaserver/replica/read_lease_manager.h"
#include "server/metaserver/replica/read_views.h"
#include "server/metaserver/replica/repair_lock_table.h"
#include "server/metaserver/replica/request_mode.h"
#include "server/metaserver/replica/request_pipeline.h"
#include "server/metaserver/session/lock_table.h"
#include "server/metaserver/session/session_table.h"

namespace curvefs::metaserver {

class SessionManager {
 public:
  // Evaluates a mutation and returns its encoded reply, of at most kMaxReply bytes.
  using Evaluate = std::function<Result<std::string>(meta::Txn&)>;
  using Done = SessionTable::Done;

  // All references must outlive the manager. See ReplicatedOptions for `timeout` and `handle_salt`.
  SessionManager(SessionTable& table, RequestPipeline& pipeline, ProposalQueue& proposals,
                 FileSystemTable& file_systems, RepairLockTable& repair_locks, DelegationTable& delegations,
                 ReadLeaseManager& read_leases, ReadViews& pins, const Clock& clock, Duration timeout,
                 std::function<uint64_t()> handle_salt)
      : table_(table),
        pipeline_(pipeline),
        proposals_(proposals),
        file_systems_(file_systems),
        repair_locks_(repair_locks),
        delegations_(delegations),
        read_leases_(read_leases),
        pins_(pins),
        clock_(clock),
        timeout_(timeout),
        handle_salt_(std::move(handle_salt)) {}

  // Loads the sessions from the applied state, gives each a full timeout, and starts the grace period.
  Status BecomeLeader();
  void StepDown();
  // Fences the sessions that have expired, or that have not replayed their locks within two timeouts. Also
  // trims the reply cache. Call it about once a second on the leader.
  void RunMaintenance();

  // Like RequestPipeline::Mutate, but a retry of `id` gets the result of the first attempt, whether that is
  // cached or still in flight. Fails with kFenced if the session does not exist, and with kInvalid if the
  // client has already acknowledged the request. `evaluate` may run more than once, and after this call has
  // returned.
  void MutateOnce(FsId fs, const RequestId& id, Evaluate evaluate, Done done, RequestMode mode);

  // Creates a session and returns its id. `owner` describes the client to operators, in at most
  // kMaxSessionOwner bytes. `machine` is the client's address; all clients with an empty one count as one
  // machine. `principal` identifies the caller's token. Fails with kUnavailable at kMaxSessions or
  // kMaxMachineSessions.
  void OpenSession(const std::string& owner, const std::string& machine, uint64_t principal,
                   std::function<void(Result<uint64_t>)> done);
  // Fences a session and releases everything that it holds. Requests that arrive later have no effect.
  // Succeeds if the session does not exist.
  void EndSession(uint64_t session, std::function<void(Status)> done);
  // Renews a session. The client has received the replies to all requests below `acknowledged`. Returns false
  // if the session does not exist or is ending.
  bool KeepAlive(uint64_t session, uint64_t acknowledged) {
    return table_.Touch(session, acknowledged, clock_.Steady());
  }
  // Keeps sessions from expiring because this process stalled for `stall`.
  void ExtendDeadlines(Duration stall) {
    table_.ExtendDeadlines(stall, clock_.Steady());
    replay_deadline_ += stall;
  }

  Duration timeout() const { return timeout_; }
  Duration time_as_leader() const { return clock_.Steady() - elected_at_; }
  // Returns true while sessions from earlier terms may still replay their open files and locks.
  bool in_grace_period() const { return !unreplayed_.empty() && time_as_leader() <= timeout_; }
  // Records that a session has replayed all of them in this term.
  void OnReplayed(uint64_t session) {
    unreplayed_.erase(session);
    locks_.FinishReplay(session);
  }

  // Returns false while a session may hold advisory locks that it has not replayed yet.
  bool locks_known() const { return !locks_.awaiting_replay(); }
  // See LockTable::Set.
  Status SetLock(uint64_t order, OpenFile file, const meta::FileLock& lock) {
    return locks_.Set(order, file, lock, clock_.Steady());
  }
  LockTable& locks() { return locks_; }
  const LockTable& locks() const { return locks_; }

  size_t opening() const { return opening_; }  // The calls of OpenSession that are in flight.

 private:
  void EvaluateAndCommit(FsId fs, const RequestId& id, const Evaluate& evaluate, Done done, RequestMode mode);
  Result<std::string> ReadCachedReply(const RequestId& id) const;

  SessionTable& table_;
  RequestPipeline& pipeline_;
  ProposalQueue& proposals_;
  FileSystemTable& file_systems_;
  RepairLockTable& repair_locks_;
  DelegationTable& delegations_;
  ReadLeaseManager& read_leases_;
  ReadViews& pins_;
  const Clock& clock_;
  const Duration timeout_;
  const std::function<uint64_t()> handle_salt_;

  LockTable locks_;
  size_t opening_ = 0;  // The number of OpenSession calls in flight.
  SteadyTime elected_at_{}, replay_deadline_{};
  std::set<uint64_t> unreplayed_;  // Sessions from earlier terms that have neither replayed nor ended.
};

}  // namespace curvefs::metaserver
