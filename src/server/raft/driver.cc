#include "server/raft/driver.h"

#include <algorithm>
#include <span>
#include <utility>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/log.h"

namespace curvefs::raft {
namespace {

constexpr uint64_t kApplyBatchBytes = 4 << 20;
constexpr char kRemovedReason[] = "this replica was removed from its Raft group";

// A membership change takes effect only after its commit index is durable. Once the change is visible, a
// removed replica may be destroyed. A replica that then forgot the commit in a crash would need that
// replica's vote forever.
bool CommitsChange(const Ready& ready) {
  return std::ranges::any_of(ready.committed,
                             [](const EngineEntry& e) { return e.kind == EntryKind::kChange; });
}

}  // namespace

Driver::Driver(HostContext& host, GroupId group, const EngineGroup& start, StateMachine& machine,
               std::function<void()> pump)
    : host_(host),
      machine_(machine),
      pump_(std::move(pump)),
      state_{.group = group,
             .self = start.self,
             .members = start.members,
             .applied = start.applied,
             .commit = start.hard.commit,
             .checkpoint = start.checkpoint} {
  removed_ = WasRemoved();
  if (!removed_) host_.engine.AddGroup(group, start);
}

// ---- Requests

Status Driver::Propose(Payload payload, Proposed done) {
  CURVEFS_CHECK(!BytesOf(payload).empty());
  if (payload->size() > kMaxEntryBytes) {
    return {Code::kTooBig, fmt::format("a Raft log entry of {} bytes exceeds the limit of {} bytes",
                                       payload->size(), kMaxEntryBytes)};
  }
  return Submit(std::move(payload), nullptr, std::move(done));
}

Status Driver::Submit(Payload payload, const MemberChange* change, Proposed done) {
  Wake();
  if (stopped() || !state_.leads) return Code::kNotLeader;
  const size_t bytes = payload->size();
  if (!proposals_.CanAdd(bytes)) return Code::kUnavailable;
  const Handle handle = payloads_.Add(std::move(payload));
  if (change) {
    host_.engine.ProposeChange(id(), handle, static_cast<uint32_t>(bytes), *change);
  } else {
    host_.engine.Propose(id(), handle, static_cast<uint32_t>(bytes));
  }
  proposals_.Add(handle, bytes, change != nullptr, std::move(done));
  return {};
}

void Driver::Read(std::function<void(Status)> done) {
  if (!state_.leads) Wake();
  const bool serving = !stopped() && state_.leads;
  if (serving && reads_.size() < host_.options.max_reads) return reads_.Add(std::move(done));
  const Code code = serving ? Code::kUnavailable : Code::kNotLeader;
  host_.Defer([done = std::move(done), code] { done(code); });
}

void Driver::ProcessReads() {
  if (!stopped()) reads_.Process();
}

void Driver::ChangeMembers(const MemberChange& change, Proposed done) {
  auto reject = [&](Status error) {
    host_.Defer([done = std::move(done), error = std::move(error)] { done(Fail(error)); });
  };
  if (stopped() || !state_.leads) return reject(Code::kNotLeader);
  if (change.context.size() > kMaxName) {
    return reject({Code::kInvalid, fmt::format("the address of replica {} is longer than {} bytes",
                                               change.replica, kMaxName)});
  }
  if (Members after = state_.members; !ApplyChange(change, &after)) {
    const char* reason =
        change.kind == MemberChange::Kind::kAddLearner ? "it is already a member, or the group is full"
        : change.kind == MemberChange::Kind::kPromote  ? "it is not a learner"
                                                       : "it is not a member, or it is the only voter";
    return reject(
        {Code::kInvalid, fmt::format("cannot change the membership of replica {} in Raft group {}: {}",
                                     change.replica, id(), reason)});
  }
  if (change.kind == MemberChange::Kind::kRemove && change.replica == state_.self) {
    return reject({Code::kInvalid,
                   fmt::format("cannot remove replica {} because it is the leader; transfer leadership first",
                               change.replica)});
  }
  if (promotion_) return reject(ChangeInProgressError());
  Wake();
  if (change.kind != MemberChange::Kind::kPromote) return SubmitChange(change, std::move(done));
  promotion_ = {.change = change, .done = std::move(done)};
  host_.engine.RequestProgress(id());
}

void Driver::SubmitChange(const MemberChange& change, Proposed done) {
  Status s = Submit(MakePayload(EncodeChange(change)), &change, done);
  if (!s.ok()) host_.Defer([done = std::move(done), s] { done(Fail(s)); });
}

// A learner becomes a voter only when it has caught up. Otherwise it would enlarge the quorum without being
// able to acknowledge new entries.
void Driver::FinishPromotion(const std::vector<Progress>& progress) {
  Promotion promotion = *std::exchange(promotion_, std::nullopt);
  const auto it = std::ranges::find(progress, promotion.change.replica, &Progress::replica);
  const Progress learner = it == progress.end() ? Progress() : *it;
  const Index last = host_.log.Info(id())->last;
  if (!learner.active || learner.match == 0 || learner.match + host_.options.promote_lag < last) {
    return promotion.done(
        Fail(Code::kBusy, fmt::format("learner {} has not caught up: its log ends at index {} of {}; "
                                      "try again later",
                                      promotion.change.replica, learner.match, last)));
  }
  SubmitChange(promotion.change, std::move(promotion.done));
}

Status Driver::TransferLeadership(ReplicaId to) {
  if (stopped() || !state_.leads) return Code::kNotLeader;
  if (!state_.members.IsVoter(to)) {
    return {Code::kInvalid,
            fmt::format("cannot transfer leadership to replica {}: it is not a voter of Raft group {}", to,
                        id())};
  }
  if (to == state_.self) return {};
  Wake();
  transfer_ = LeaderTransfer{.to = to};
  ContinueLeaderTransfer();
  return {};
}

// The transfer starts when all granted leases have expired. The engine abandons it after an election timeout.
void Driver::ContinueLeaderTransfer() {
  if (!transfer_->started && !lease_.HasActiveGrants()) {
    transfer_->started = true;
    host_.engine.TransferLeader(id(), transfer_->to);
  } else if (transfer_->started && ++transfer_->ticks > host_.options.election_ticks) {
    transfer_.reset();
  }
}

void Driver::Campaign() {
  Wake();
  if (!stopped() && !lease_.LeaderMayHoldLease() && !installing()) host_.engine.Campaign(id());
}

void Driver::CheckpointNow() {
  checkpoint_policy_.Request();
  MaybeCheckpoint();
}

GroupStatus Driver::status() const {
  GroupStatus s{.self = state_.self,
                .leader = state_.engine.leader,
                .leads = state_.leads,
                .term = state_.engine.hard.term,
                .commit = state_.commit,
                .applied = state_.applied,
                .checkpoint = state_.checkpoint.index,
                .members = state_.members,
                .removed = removed_,
                .failure = failure_,
                .proposals = proposals_.size(),
                .reads = reads_.size(),
                .sending_checkpoints = outgoing_.size(),
                .lease_reads = reads_.lease_reads(),
                .read_rounds = reads_.rounds(),
                .quiescent = quiescence_.quiescent()};
  if (auto info = host_.log.Info(id())) {
    s.first = info->base.index + 1;
    s.last = info->last;
  }
  return s;
}

// Proposals fail with kTimedOut, because a later leader may still commit them. All requests are removed
// before the first callback runs, because callbacks can make new requests.
void Driver::FailRequests(const std::string& reason) {
  std::vector<Proposed> proposals = proposals_.RemoveAll();
  std::vector<ReadQueue::Done> reads = reads_.RemoveAll();
  std::optional<Promotion> promotion = std::exchange(promotion_, std::nullopt);
  for (Proposed& done : proposals) done(Fail(Code::kTimedOut, reason));
  if (promotion) promotion->done(Fail(Code::kNotLeader));
  for (ReadQueue::Done& done : reads) done(Code::kNotLeader);
}

// ---- Ticks and incoming messages

void Driver::Tick() {
  if (stopped() || phase_ == Phase::kRestoring) return;
  if (phase_ == Phase::kBlocked) Persist();
  if (phase_ == Phase::kPersisting && sync_failed_) {
    sync_failed_ = false;
    sync_ticket_ = host_.RequestSync(id());
  }
  outgoing_.Tick();
  reads_.Tick();
  if (transfer_) ContinueLeaderTransfer();
  if (resigning_ticks_ > 0) ResignAfterRemoval();
  // A replica must not start an election while it installs a checkpoint, however long that takes.
  if (stopped() || installing()) return;
  if (const GroupLogInfo log = *host_.log.Info(id()); log.bytes > log.limit_bytes || log.blocks_trim) {
    if (phase_ == Phase::kIdle) outgoing_.CompactLog();
    MaybeCheckpoint();
  }
  quiescence_.CheckPeers();
  if (quiescence_.quiescent()) return;
  ++state_.ticks;
  preferred_.Tick();
  host_.engine.Tick(id());
  if (state_.leads && quiescence_.IsCheckDue() && IsIdle()) quiescence_.RequestProgress();
}

// True if no work is in progress that depends on ticks or heartbeats.
bool Driver::IsIdle() const {
  return reads_.idle() && proposals_.size() == 0 && !promotion_ && !transfer_ && resigning_ticks_ == 0 &&
         outgoing_.size() == 0 && phase_ == Phase::kIdle && state_.applied == state_.commit &&
         host_.log.Info(id())->last == state_.commit;
}

// Raft trusts its peers, but a message can come from an earlier incarnation of the group, from a copied data
// directory, or from a buggy peer. A message that is evidently wrong is dropped as if it were lost. The
// engine detects the remaining cases, such as a commit index beyond our log. They mean that two histories
// have diverged or that this replica lost data, so the group stops.
bool Driver::IsPlausible(const Message& m) const {
  if (m.from == state_.self) return false;
  const bool current_term = m.term == state_.engine.hard.term;
  switch (m.type) {
    case MessageType::kTimeoutNow:
      if (installing()) return false;  // The leader will retry.
      [[fallthrough]];
    case MessageType::kAppend:
    case MessageType::kHeartbeat:
      // A term has only one leader.
      return !current_term || !state_.engine.leader || m.from == state_.engine.leader;
    case MessageType::kAppendReply:
      // A follower cannot acknowledge entries that its leader does not have.
      return !state_.is_leader || !current_term || m.reject || m.index <= host_.log.Info(id())->last;
    default:
      return true;
  }
}

void Driver::Receive(Message message) {
  if (stopped() || message.to != state_.self || message.type == MessageType::kCheckpoint) return;
  if (!IsPlausible(message)) return;
  if (message.type == MessageType::kAppend || message.type == MessageType::kHeartbeat) {
    lease_.OnLeaderSeen();
  }
  quiescence_.OnMessage(message);
  if (lease_.WouldBreakLease(message)) return;
  if (message.type == MessageType::kAppendReply) {
    outgoing_.OnAppendReply(message);
    preferred_.OnAppendReply(message);
  }
  size_t bytes = 0;
  for (const Entry& e : message.entries) bytes += BytesOf(e.payload).size();
  // Drop the message instead of letting a slow disk exhaust memory. The leader will resend it.
  if (bytes > 0 && payloads_.full()) return;
  std::vector<Handle> handles;
  for (const Entry& e : message.entries) handles.push_back(e.payload ? payloads_.AddReceived(e.payload) : 0);
  host_.engine.Step(id(), message, handles);
}

void Driver::Receive(CheckpointChunk chunk) {
  if (stopped() || chunk.to != state_.self || chunk.term < state_.engine.hard.term) return;
  if (phase_ == Phase::kRestoring) return;
  if (!chunk.meta.members.Contains(state_.self)) return;  // The engine would reject the checkpoint.
  Wake();
  if (incoming_.OnChunk(chunk, state_.applied, machine_, host_.transport)) StepReceivedCheckpoint();
}

void Driver::Receive(CheckpointReply reply) {
  if (!stopped() && reply.to == state_.self) outgoing_.OnReply(reply);
}

void Driver::OnUnreachable(ReplicaId peer) {
  if (stopped()) return;
  preferred_.Remove(peer);
  quiescence_.OnUnreachable(peer);
  host_.engine.ReportUnreachable(id(), peer);
}

// ---- The engine's output

void Driver::OnOutput(Output& out, Handle watermark) {
  if (stopped()) return;
  if (!out.panic.empty()) {
    return Stop({Code::kCorrupt, fmt::format("the Raft engine detected an inconsistency: {}", out.panic)});
  }
  for (Handle handle : out.dropped) {
    payloads_.Remove(handle);
    proposals_.OnDropped(handle);
  }
  UpdateRole(out.status);
  if (out.members && *out.members != state_.members) {
    return Stop({Code::kCorrupt, "the Raft engine and its driver disagree about the membership"});
  }
  if (out.progress) {
    quiescence_.OnProgress(*out.progress, IsIdle());
    if (promotion_) FinishPromotion(*out.progress);
  }
  if (out.wants_checkpoint) {
    checkpoint_policy_.OnFollowerWaiting();
    // A checkpoint in progress may be new enough. If it is not, the engine asks again.
    if (!checkpoint_policy_.in_progress()) checkpoint_policy_.Request();
  }
  // An accepted checkpoint is part of the next Ready. Discard one that the engine has rejected.
  if (stepped_checkpoint_ && (out.ready ? !out.ready->checkpoint : phase_ == Phase::kIdle)) {
    stepped_checkpoint_ = false;
    incoming_.Reset();
  }
  if (!out.ready) {
    if (checkpoint_policy_.requested()) MaybeCheckpoint();
    return;
  }
  ready_ = std::move(*out.ready);
  ready_watermark_ = watermark;
  proposals_.OnAppended(ready_.entries, watermark);
  if (ready_.checkpoint) return RestoreCheckpoint();
  Persist();
}

void Driver::UpdateRole(const EngineStatus& status) {
  state_.engine = status;
  state_.commit = std::max(state_.commit, status.hard.commit);
  const bool leader = status.role == Role::kLeader;
  if (state_.is_leader && (!leader || status.hard.term != leader_term_)) {
    state_.is_leader = false;
    const bool led = std::exchange(state_.leads, false);
    lease_.Revoke();
    Wake();
    transfer_.reset();
    preferred_.Clear();
    outgoing_.CancelAll();
    FailRequests("leadership was lost before the result of the request was known");
    if (led) machine_.LeadershipChanged(false, status.hard.term);
  }
  if (leader && !state_.is_leader) {
    state_.is_leader = true;
    leader_term_ = status.hard.term;
    lease_.StartTerm();
  }
}

void Driver::RestoreCheckpoint() {
  if (!incoming_.complete() || incoming_.head().meta != *ready_.checkpoint) {
    return Stop({Code::kCorrupt, "the Raft engine requested a checkpoint that was not received"});
  }
  phase_ = Phase::kRestoring;
  stepped_checkpoint_ = false;
  machine_.Restore(incoming_.ReleaseSink(), *ready_.checkpoint, [this, alive = alive_](Status s) {
    if (!*alive) return;
    if (!s.ok()) return Stop(s);
    // The new state is durable but the log is still the old one. RecoverReplica repairs that after a crash.
    state_.checkpoint = *ready_.checkpoint;
    state_.applied = state_.checkpoint.index;
    state_.members = state_.checkpoint.members;
    checkpoint_policy_.OnRestored();
    Persist();
    pump_();
  });
}

// Writes the Ready's hard state and entries to the log, and requests a sync if the Ready needs one.
void Driver::Persist() {
  LogStore& log = host_.log;
  phase_ = Phase::kBlocked;
  std::optional<HardState> hard = ready_.hard;
  if (hard && InjectedBug("forget_vote")) hard->vote = {};
  const HardState durable = state_.is_leader ? log.Info(id())->hard : HardState();
  Status s;
  if (ready_.checkpoint) {
    HardState after_reset = hard ? *hard : log.Info(id())->hard;
    after_reset.commit = std::max(after_reset.commit, ready_.checkpoint->index);
    s = log.Reset(id(), *ready_.checkpoint, after_reset);
  }
  std::vector<Entry> entries;
  // The engine lists an entry in only one Ready, so its payload is still in payloads_.
  for (const EngineEntry& e : ready_.entries) {
    Payload payload = payloads_.Find(e.handle);
    if (e.handle != 0 && !payload) {
      return Stop({Code::kCorrupt, fmt::format("the Raft engine returned the unknown entry {}", e.index)});
    }
    entries.push_back({.term = e.term, .index = e.index, .kind = e.kind, .payload = std::move(payload)});
  }
  if (s.ok() && (hard || !entries.empty())) s = log.Append(id(), hard ? &*hard : nullptr, entries);
  if (!s.ok()) {
    LogWarning("failed to append to the Raft log; will retry", {{"copyset", id()}, {"error", s}});
    return;
  }
  if (!ready_.must_sync && !ready_.checkpoint && !CommitsChange(ready_)) return FinishReady();
  phase_ = Phase::kPersisting;
  sync_ticket_ = host_.RequestSync(id());
  if (InjectedBug("send_before_persist")) SendMessages(std::exchange(ready_.messages, {}));
  SendBeforeSync(durable);
  if (stopped()) return;
  if (state_.is_leader && InjectedBug("count_unsynced_own")) return FinishReady();
  // Committed entries that were already in the log need not wait for the sync of the new ones.
  if (!ready_.checkpoint && !ready_.entries.empty() && !CommitsChange(ready_)) {
    (void)ApplyCommitted(ready_.entries.front().index);
  }
}

// The leader sends appends and heartbeats in parallel with its own sync (Ongaro's thesis, section 10.2.1).
// This is safe because the engine counts the leader's copy of an entry only at Advance, which follows the
// sync. A message still waits if its commit index covers an entry of this Ready.
void Driver::SendBeforeSync(const HardState& durable) {
  if (!state_.is_leader || ready_.checkpoint || ready_.entries.empty() || CommitsChange(ready_)) return;
  // A new term or vote must be durable before any message is sent.
  if (ready_.hard && (ready_.hard->term != durable.term || ready_.hard->vote != durable.vote)) return;
  const Index first = ready_.entries.front().index;
  std::vector<EngineMessage> now, after_sync;
  for (EngineMessage& m : ready_.messages) {
    const bool safe = (m.type == MessageType::kAppend || m.type == MessageType::kHeartbeat) &&
                      m.commit < first && m.term == durable.term;
    (safe ? now : after_sync).push_back(std::move(m));
  }
  ready_.messages = std::move(after_sync);
  SendMessages(std::move(now));
}

void Driver::OnSynced(Status status, uint64_t ticket) {
  if (stopped() || phase_ != Phase::kPersisting || ticket != sync_ticket_) return;
  if (status.ok()) return FinishReady();
  LogWarning("failed to sync the Raft log; will retry", {{"copyset", id()}, {"error", status}});
  // The replica sends nothing until a sync succeeds, so the others elect a new leader if necessary.
  sync_failed_ = true;
}

// Runs when everything that the Ready's messages depend on is durable.
void Driver::FinishReady() {
  SendMessages(std::exchange(ready_.messages, {}));
  if (stopped() || !ApplyCommitted(~Index{0})) return;
  reads_.OnConfirmed(ready_.reads);
  payloads_.RemoveBelow(ready_watermark_);
  ready_ = {};
  phase_ = Phase::kIdle;
  if (WasRemoved()) {
    if (state_.is_leader && resigning_ticks_ == 0) ResignAfterRemoval();
    if (resigning_ticks_ == 0) return FinishRemoval();
  }
  host_.engine.Advance(id());
  StepReceivedCheckpoint();
  MaybeCheckpoint();
}

void Driver::SendMessages(std::vector<EngineMessage> messages) {
  for (EngineMessage& m : messages) {
    if (m.type == MessageType::kCheckpoint) {
      outgoing_.Start(m);
      continue;
    }
    if (m.type == MessageType::kTimeoutNow) {
      // The receiver campaigns immediately and gets votes despite our lease, so this message must wait until
      // no client relies on the lease. A removed leader, which does not wait for that, retries.
      if (lease_.HasActiveGrants()) continue;
      // The message can be delayed arbitrarily, so no lease is safe for the rest of the term.
      if (!InjectedBug("lease_over_transfer")) lease_.DisableForTerm();
    }
    if (quiescence_.quiescent()) {
      // A plain heartbeat from the tick in which the leader quiesced would wake the followers again.
      if (state_.is_leader && m.type == MessageType::kHeartbeat && m.context.empty()) continue;
      if (m.type != MessageType::kHeartbeatReply) Wake();
    }
    Message out;
    out.allow_batching = CanDelay(m);
    static_cast<MessageHead&>(out) = std::move(m);
    out.group = id();
    if (Status s = payloads_.LoadEntries(m.entries, &out.entries); s.ok()) {
      host_.transport.Send(std::move(out));
    } else if (s.code() != Code::kNotFound) {
      Stop(std::move(s));
    }
  }
}

// True if no commit waits for the message: it carries no entries, or the preferred followers form a quorum
// without its receiver. While other groups keep the disks busy, sync times vary so much that it is faster to
// send entries to all followers at once.
bool Driver::CanDelay(const EngineMessage& m) const {
  if (!state_.is_leader || m.type != MessageType::kAppend || transfer_ || resigning_ticks_ > 0) return false;
  return m.entries.empty() || (!host_.sync_running() && preferred_.CanCommitWithout(m.to));
}

// Applies the Ready's committed entries with indexes below `limit`. Returns false if that stopped the group.
bool Driver::ApplyCommitted(Index limit) {
  if (ready_.committed.empty()) return true;
  const Index end = std::min(ready_.committed.back().index + 1, limit);
  if (ready_.committed.front().index > state_.applied + 1) {
    Stop({Code::kCorrupt, fmt::format("the Raft engine skipped from applied entry {} to committed entry {}",
                                      state_.applied, ready_.committed.front().index)});
    return false;
  }
  while (state_.applied + 1 < end) {
    auto entries = host_.log.Read(id(), state_.applied + 1, end, kApplyBatchBytes);
    if (!entries) {
      Stop(entries.error());
      return false;
    }
    std::span<const Entry> rest = *entries;
    while (!rest.empty()) {
      // A batch ends with a membership change, which must take effect before the next entry is applied.
      size_t n = 0;
      while (n < rest.size() && rest[n++].kind != EntryKind::kChange) {
      }
      const std::span<const Entry> batch = rest.first(n);
      rest = rest.subspan(n);
      if (Status s = machine_.Apply(batch); !s.ok()) {
        Stop(s);
        return false;
      }
      state_.applied = batch.back().index;
      for (const Entry& e : batch) checkpoint_policy_.OnApplied(BytesOf(e.payload).size());
      if (batch.back().kind == EntryKind::kChange) ApplyMemberChange(batch.back());
      // Once a leader has applied an entry of its own term, its state includes all earlier terms.
      if (state_.is_leader && !state_.leads && resigning_ticks_ == 0 && batch.back().term == leader_term_) {
        state_.leads = true;
        machine_.LeadershipChanged(true, leader_term_);
      }
      proposals_.OnApplied(batch);
    }
  }
  state_.commit = std::max(state_.commit, state_.applied);
  return true;
}

void Driver::ApplyMemberChange(const Entry& entry) {
  MemberChange change;
  // All replicas ignore the same invalid changes, so they still agree on the membership.
  if (!DecodeChange(BytesOf(entry.payload), &change) || !ApplyChange(change, &state_.members)) return;
  host_.engine.ApplyChange(id(), entry.index, change);
  reads_.OnMembersChanged();
  preferred_.Clear();
  if (change.kind == MemberChange::Kind::kRemove) outgoing_.Cancel(change.replica);
  machine_.MembersChanged(state_.members, change);
}

// ---- Checkpoints

void Driver::MaybeCheckpoint() {
  if (stopped() || phase_ != Phase::kIdle || incoming_.complete() || !checkpoint_policy_.TryStart()) return;
  machine_.TakeCheckpoint([this, alive = alive_](Result<CheckpointMeta> meta) {
    if (*alive) OnCheckpointTaken(std::move(meta));
  });
}

void Driver::OnCheckpointTaken(Result<CheckpointMeta> taken) {
  checkpoint_policy_.OnFinished(taken.has_value());
  if (stopped()) return;
  if (!taken) {
    LogWarning("failed to take a Raft checkpoint", {{"copyset", id()}, {"error", taken.error()}});
  } else {
    state_.checkpoint = *taken;
    host_.engine.OnCheckpointCreated(id(), *taken);
    outgoing_.CompactLog();
  }
  StepReceivedCheckpoint();
  pump_();
}

// Gives a completely received checkpoint to the engine. That has to wait while a Ready is outstanding or the
// state machine is taking a checkpoint, so FinishReady and OnCheckpointTaken call this function again.
void Driver::StepReceivedCheckpoint() {
  if (!incoming_.complete() || phase_ != Phase::kIdle || checkpoint_policy_.in_progress() ||
      stepped_checkpoint_) {
    return;
  }
  Message m;
  m.type = MessageType::kCheckpoint;
  m.group = id();
  m.to = state_.self;
  m.from = incoming_.head().from;
  m.term = incoming_.head().term;
  m.checkpoint = incoming_.head().meta;
  host_.engine.Step(id(), m, {});
  stepped_checkpoint_ = true;
}

// ---- Removal and shutdown

// A joining replica has no members until it receives its first checkpoint.
bool Driver::WasRemoved() const {
  return !state_.members.voters.empty() && !state_.members.Contains(state_.self);
}

// Runs on every tick after this leader has applied its own removal, which a previous leader proposed. The
// engine would remain the leader indefinitely, so this function offers the leadership to each voter in turn.
void Driver::ResignAfterRemoval() {
  if (state_.leads) {
    state_.leads = false;
    FailRequests(kRemovedReason);
    machine_.LeadershipChanged(false, state_.engine.hard.term);
  }
  const uint32_t timeout = host_.options.election_ticks;
  if (!state_.is_leader) {
    // The next leader may not know yet that the removal is committed, and in a group of two it needs this
    // replica's acknowledgments to find out. It stops sending to this replica once it knows.
    if (lease_.ticks_without_leader() > 2 * timeout) FinishRemoval();
    return;
  }
  lease_.OnLeaderSeen();
  if (resigning_ticks_ > 2 * timeout) return FinishRemoval();
  if (resigning_ticks_ % timeout == 0) {
    const std::vector<ReplicaId>& voters = state_.members.voters;
    host_.engine.TransferLeader(id(), voters[resigning_ticks_ / timeout % voters.size()]);
  }
  ++resigning_ticks_;
}

void Driver::LeaveEngine() {
  host_.engine.RemoveGroup(id());
  state_.engine.leader = {};  // It would become a stale redirect for clients.
  preferred_.Clear();
  outgoing_.CancelAll();
  incoming_.Reset();
}

void Driver::FinishRemoval() {
  removed_ = true;
  LeaveEngine();
  FailRequests(kRemovedReason);
}

void Driver::Stop(Status reason) {
  LogError("Raft replica stopped", {{"copyset", id()}, {"replica", state_.self}, {"error", reason}});
  failure_ = std::move(reason);
  if (state_.is_leader) quiescence_.WakeFollowers();
  LeaveEngine();
  const bool led = std::exchange(state_.leads, false);
  state_.is_leader = false;
  FailRequests("the Raft replica stopped before the result of the request was known");
  if (led) machine_.LeadershipChanged(false, state_.engine.hard.term);
}

void Driver::Close() {
  *alive_ = false;
  if (state_.is_leader) quiescence_.WakeFollowers();
  host_.engine.RemoveGroup(id());
  FailRequests("the Raft group was closed before the result of the request was known");
}

}  // namespace curvefs::raft
