// Driver runs one replica of a Raft group. It passes requests and peer messages to the engine, and it
// processes each Ready that the engine produces in this order: persist, send, apply, advance.
// docs/design/metadata.md lists the rules that it follows.
//
// It delegates to the components at the end of the class. Only Host uses this class directly; other code
// sees it as a Group. Not thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "server/raft/checkpoint_policy.h"
#include "server/raft/checkpoint_transfer.h"
#include "server/raft/context.h"
#include "server/raft/group.h"
#include "server/raft/leader_lease.h"
#include "server/raft/outgoing_checkpoints.h"
#include "server/raft/pending_payloads.h"
#include "server/raft/preferred_followers.h"
#include "server/raft/proposal_tracker.h"
#include "server/raft/quiescence.h"
#include "server/raft/read_queue.h"

namespace curvefs::raft {

class Driver final : public Group {
 public:
  // Adds the group to the engine, in the state that RecoverReplica returned. `host` and `machine` must
  // outlive the driver. The driver calls `pump` when a callback of the state machine has produced work for
  // Host::Pump.
  Driver(HostContext& host, GroupId group, const EngineGroup& start, StateMachine& machine,
         std::function<void()> pump);
  ~Driver() override { *alive_ = false; }

  // ---- Group

  Status Propose(Payload payload, Proposed done) override;
  void Read(std::function<void(Status)> done) override;
  void ChangeMembers(const MemberChange& change, Proposed done) override;
  Status TransferLeadership(ReplicaId to) override;
  LeaseGrant GrantableLease() const override { return transfer_ ? LeaseGrant() : lease_.Grantable(); }
  void RecordGrant(SteadyTime until) override { lease_.RecordGrant(until); }
  void Campaign() override;
  void Wake() override { quiescence_.Wake(); }
  void CheckpointNow() override;
  GroupStatus status() const override;
  GroupId id() const override { return state_.group; }
  const Members& members() const override { return state_.members; }
  bool leads() const override { return state_.leads; }

  // ---- Events from the Host

  void Tick();
  void Receive(Message message);
  void Receive(CheckpointChunk chunk);
  void Receive(CheckpointReply reply);
  void OnUnreachable(ReplicaId peer);
  // The engine had seen all handles below `watermark` when it produced `out`.
  void OnOutput(Output& out, Handle watermark);
  // See HostContext::RequestSync and HostContext::ScheduleReads.
  void OnSynced(Status status, uint64_t ticket);
  void ProcessReads();
  // Stops the replica permanently and fails all waiting requests. status() then reports `reason`.
  void Stop(Status reason);
  // Fails all waiting requests, in preparation for destroying the driver.
  void Close();
  // True if the replica was stopped or removed from its group. It then ignores all events.
  bool stopped() const { return removed_ || !failure_.ok(); }

 private:
  // How far the outstanding Ready has been processed.
  enum class Phase : uint8_t {
    kIdle,        // No Ready is outstanding.
    kRestoring,   // The state machine is installing the Ready's checkpoint.
    kBlocked,     // The log rejected the write. The next tick retries it.
    kPersisting,  // The write is waiting for a sync.
  };
  // A promotion that is waiting for the engine to report the learner's progress.
  struct Promotion {
    MemberChange change;
    Proposed done;
  };
  struct LeaderTransfer {
    ReplicaId to;
    bool started = false;  // False while it waits for granted leases to expire.
    uint32_t ticks = 0;    // Since it started.
  };

  // Requests. `change` is null for a data entry.
  Status Submit(Payload payload, const MemberChange* change, Proposed done);
  void SubmitChange(const MemberChange& change, Proposed done);
  void FinishPromotion(const std::vector<Progress>& progress);
  void ContinueLeaderTransfer();
  void FailRequests(const std::string& reason);

  // Incoming messages.
  bool IsPlausible(const Message& message) const;

  // Processing a Ready.
  void RestoreCheckpoint();
  void Persist();
  void SendBeforeSync(const HardState& durable);
  void FinishReady();
  void SendMessages(std::vector<EngineMessage> messages);
  bool CanDelay(const EngineMessage& message) const;
  bool ApplyCommitted(Index limit);
  void ApplyMemberChange(const Entry& entry);

  // Checkpoints.
  void MaybeCheckpoint();
  void OnCheckpointTaken(Result<CheckpointMeta> taken);
  void StepReceivedCheckpoint();
  // True from when the engine is given a checkpoint until the log has been durably reset to follow it.
  bool installing() const {
    return stepped_checkpoint_ || (phase_ != Phase::kIdle && ready_.checkpoint.has_value());
  }

  // Role changes.
  void UpdateRole(const EngineStatus& status);
  bool IsIdle() const;
  bool WasRemoved() const;
  void ResignAfterRemoval();
  void FinishRemoval();
  void LeaveEngine();

  HostContext& host_;
  StateMachine& machine_;
  const std::function<void()> pump_;
  // Becomes false on Close or destruction. Callbacks of the state machine can run after that.
  const std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);

  ReplicaState state_;
  Term leader_term_ = 0;          // The last term in which this replica was the leader.
  uint32_t resigning_ticks_ = 0;  // Nonzero once this leader has applied its own removal.
  bool removed_ = false;
  Status failure_;
  std::optional<Promotion> promotion_;
  std::optional<LeaderTransfer> transfer_;

  Phase phase_ = Phase::kIdle;
  Ready ready_;
  Handle ready_watermark_ = 0;
  uint64_t sync_ticket_ = 0;  // Identifies the sync that kPersisting waits for.
  bool sync_failed_ = false;
  bool stepped_checkpoint_ = false;  // The engine was given the checkpoint in incoming_.

  PendingPayloads payloads_{host_, state_.group};
  ProposalTracker proposals_{host_.options};
  Quiescence quiescence_{host_, state_};
  LeaderLease lease_{host_.options, state_};
  ReadQueue reads_{host_, state_, lease_, quiescence_};
  PreferredFollowers preferred_{state_};
  CheckpointPolicy checkpoint_policy_{host_, state_, machine_};
  OutgoingCheckpoints outgoing_{host_, state_, machine_, checkpoint_policy_};
  CheckpointReceiver incoming_;
};

}  // namespace curvefs::raft
