// Delegations: the methods that callers use. delegation_tasks.cc has the background tasks.
#include "client/meta/delegation/delegations.h"

#include <algorithm>

#include "client/meta/request_context.h"
#include "common/base/blocking.h"
#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/wait_times.h"
#include "meta/model/keys.h"

namespace curvefs::client {
namespace {

using Obstacle = DelegationState::Attempt::Result;

// Mutations wait while the queue is full. At a quarter of that, it is sent without delay.
constexpr size_t kMaxQueuedOperations = 4'096;
constexpr size_t kMaxQueuedWeight = 4 << 20;
// With more deferred files, close(2) stores the data itself. At half of that, storing starts without delay.
constexpr size_t kMaxDeferredFiles = 512;
// New directories wait at this many delegations. The sender starts to return some much earlier.
constexpr size_t kMaxHeld = kMaxSessionDelegations * 3 / 4;

constexpr Duration kBackoff = std::chrono::seconds(1);
// A refusal is slow if the leader first waited for the kernel caches of other mounts to expire.
constexpr Duration kSlowRefusal = std::chrono::milliseconds(50),
                   kSlowRefusalBackoff = std::chrono::seconds(30);
// A delegation that is returned for a synchronous mutation after fewer operations was not worth its cost.
constexpr uint64_t kWorthwhileOperations = 8;
constexpr Duration kWaitPollInterval = std::chrono::milliseconds(100);

// Adds `inode` and returns true if it was not there.
bool FirstTime(absl::InlinedVector<InodeId, 4>* seen, InodeId inode) {
  if (std::ranges::find(*seen, inode) != seen->end()) return false;
  seen->push_back(inode);
  return true;
}

}  // namespace

Delegations::Delegations(CopysetClient& copyset, DelegationOptions options, std::function<void()> on_return,
                         LossWatcher on_loss)
    : copyset_(copyset),
      options_(options),
      on_return_(std::move(on_return)),
      on_loss_(std::move(on_loss)),
      state_(copyset.fs(), copyset.inodes()) {
  if (!options_.enabled) return;
  copyset_.OnDelegationRecall([this](const proto::LeaseRecall& recall) { OnRecall(recall); });
}

Delegations::~Delegations() {
  if (!options_.enabled) return;
  copyset_.OnDelegationRecall(nullptr);
  Stop();
  copyset_.Stop();
  sender_.Stop();
  RunSender();  // Reports the lost operations.
  data_writer_.Stop();
}

void Delegations::Stop() {
  const MutexLock lock(mu_);
  stop_ = true;
  changed_.NotifyAll();
  if (active_) sender_.FlushNow();
}

// ---- Waiting

Status Delegations::Await(const std::function<bool()>& done) {
  if (done()) return {};
  const WaitScope wait(WaitKind::kMetadata);
  mu_.Unlock();
  AboutToBlock();
  mu_.Lock();
  const SteadyTime begin = Clock::System().Steady();
  for (SteadyTime next_check = begin; !done();) {
    const SteadyTime now = Clock::System().Steady();
    bool give_up = stop_ || MetadataTimeLimit::Expired();
    if (now >= next_check + kWaitPollInterval) {
      next_check = now;
      mu_.Unlock();
      give_up |= CallerWasKilled() || (options_.timeout > Duration() && now - begin > options_.timeout);
      mu_.Lock();
    }
    if (done()) break;
    // With nothing left to commit, only the data store can be the cause.
    const OperationQueue& queue = state_.queue();
    give_up |= queue.stalled_files() > 0 && queue.committed() == queue.last() &&
               now - begin > copyset_.recall_timeout();
    if (give_up) {
      return {Code::kUnavailable,
              fmt::format("earlier operations are not yet committed by copyset {}; check the metaservers and "
                          "the data store",
                          copyset_.copyset())};
    }
    changed_.WaitUntil(
        mu_, now + std::min(kWaitPollInterval, MetadataTimeLimit::Remaining().value_or(kWaitPollInterval)));
  }
  return {};
}

void Delegations::RequestFlush() {
  if (awaited_ == state_.queue().last()) return;
  flush_to_ = awaited_ = state_.queue().last();
  sender_.FlushNow();
  if (state_.queue().deferred_files() > 0) data_writer_.FlushNow();
}

void Delegations::RequestReturn(InodeId delegation) {
  state_.Drain(delegation);
  returns_due_ = true;
  sender_.FlushNow();
  if (state_.Find(delegation)->last_position > state_.queue().taken()) RequestFlush();
}

// The data writer executes mutations too, but it must not wait for its own work.
Status Delegations::CheckMayAwaitData() {
  if (std::this_thread::get_id() != data_writer_id_ || state_.queue().deferred_files() == 0) return {};
  return {Code::kUnavailable, "the data of other files must be stored first"};
}

Status Delegations::AwaitCommit(bool urgent) {
  RETURN_IF_ERROR(CheckMayAwaitData());
  const uint64_t position = state_.queue().last();
  if (urgent && state_.queue().committed() < position) RequestFlush();
  return Await([&]() CURVEFS_REQUIRES(mu_) { return state_.queue().committed() >= position; });
}

// Waits until the delegation is held or gone.
Status Delegations::AwaitSettled(InodeId inode) {
  const auto* delegation = state_.Find(inode);
  if (delegation != nullptr && delegation->phase == Phase::kDraining) {
    RETURN_IF_ERROR(CheckMayAwaitData());
    RequestReturn(inode);
  }
  return Await([&]() CURVEFS_REQUIRES(mu_) {
    const auto* current = state_.Find(inode);
    return current == nullptr || current->phase == Phase::kHeld;
  });
}

// The sender resets the state, because only it knows the outcome of the batch in flight.
Status Delegations::AwaitReset() {
  session_ended_ = true;
  sender_.FlushNow();
  return Await([&]() CURVEFS_REQUIRES(mu_) { return !session_ended_; });
}

// Returns whether the leader cannot have fenced the session yet.
bool Delegations::IsValid(SteadyTime now) {
  if (session_ended_) return false;
  if (now < valid_until_) return true;
  const CopysetClient::SessionState session = copyset_.session_state();
  if (session.id == session_) valid_until_ = session.confirmed_at + validity_;
  return now < valid_until_ || InjectedBug("ignore_expiry");
}

Status Delegations::Revalidate() {
  if (session_ended_ || copyset_.session() != session_) return AwaitReset();
  mu_.Unlock();
  const Status renewed = copyset_.RenewSession();
  mu_.Lock();
  return renewed;
}

// ---- Mutations

bool Delegations::QueueIsFull() {
  const size_t max_weight = std::min<size_t>(kMaxQueuedWeight, copyset_.budget().DelegationShareBytes() / 8);
  return state_.queue().size() >= kMaxQueuedOperations || state_.queue().weight() >= max_weight ||
         state_.delegations().size() >= kMaxHeld;
}

void Delegations::NoteQueued(SteadyTime now) {
  OperationQueue& queue = state_.queue();
  if (queue.last() == queue.taken()) return;
  if (!queued_at_) {
    queued_at_ = now;
    sender_.ScheduleAt(now + kBatchDelay);
  }
  const bool large = queue.size() >= kMaxQueuedOperations / 4 || queue.weight() >= kMaxQueuedWeight / 4 ||
                     queue.deferred_files() >= kMaxDeferredFiles / 2;
  if (!large || flush_to_ > queue.taken()) return;
  flush_to_ = queue.last();
  sender_.FlushNow();
  data_writer_.FlushNow();
}

Result<bool> Delegations::TryMutate(const DelegableMutation& mutation) {
  using enum DelegableMutation::Kind;
  RETURN_IF_ERROR(MutationPrecondition::Check());
  if (!options_.enabled) return false;
  const MutexLock lock(mu_);
  const InodeId subject = mutation.operands.front().inode;
  if (mutation.kind != kBackground && mutation.kind != kProbe) policy_.NoteMutation(Clock::System().Steady());
  if (mutation.method == proto::MetaCall::kRemoveDirectory)
    policy_.NoteDirectoryRemoval(Clock::System().Steady());
  for (Tried tried;;) {
    RETURN_IF_ERROR(MutationPrecondition::Check());
    const SteadyTime now = Clock::System().Steady();
    if (state_.records().Find(subject) != nullptr) {
      if (stop_) return Fail(Code::kUnavailable, "the mount is shutting down");
      if (!IsValid(now)) {
        RETURN_IF_ERROR(Revalidate());
        continue;
      }
      if (QueueIsFull() && !state_.BlocksDeferredData(mutation)) {
        RequestFlush();
        RETURN_IF_ERROR(Await([&]() CURVEFS_REQUIRES(mu_) { return !QueueIsFull(); }));
        continue;
      }
    }
    const size_t queued = state_.queue().size();
    const Attempt attempt = state_.Mutate(mutation, Clock::System().Wall(), now);
    if (attempt.result == Obstacle::kDone) {
      counters_.operations += state_.queue().size() - queued;
      if (mutation.kind != kBackground) mutated_at_ = now;
      NoteQueued(now);
      return true;
    }
    ASSIGN_OR_RETURN(const bool retry, RemoveObstacle(mutation, attempt, &tried));
    if (retry) continue;
    RETURN_IF_ERROR(PrepareRequest(mutation, attempt));
    RETURN_IF_ERROR(MutationPrecondition::Check());
    return false;
  }
}

// Returns whether another attempt may succeed.
Result<bool> Delegations::RemoveObstacle(const DelegableMutation& mutation, const Attempt& attempt,
                                         Tried* tried) {
  switch (attempt.result) {
    case Obstacle::kMustWait:
      if (state_.Find(attempt.inode)->phase != Phase::kDraining) {
        RETURN_IF_ERROR(AwaitSettled(attempt.inode));
        return true;
      }
      RETURN_IF_ERROR(CheckMayAwaitData());
      RequestReturn(attempt.inode);
      RETURN_IF_ERROR(Await([&]() CURVEFS_REQUIRES(mu_) {
        const auto* delegation = state_.Find(attempt.inode);
        return delegation == nullptr || delegation->phase != Phase::kDraining ||
               state_.queue().stalled_files() > 0;
      }));
      return true;
    case Obstacle::kMissingRange:
      RETURN_IF_ERROR(Fetch(attempt.range));
      return true;
    case Obstacle::kMissingInode:
      return ObtainInode(mutation, attempt.inode, tried);
    case Obstacle::kNeedsAccount:
      if (std::exchange(tried->flushed, true)) return false;
      RETURN_IF_ERROR(AwaitCommit());
      return true;
    default:
      return false;
  }
}

// Fetches an inode that a delegation of this mount covers, or acquires one that does.
Result<bool> Delegations::ObtainInode(const DelegableMutation& mutation, InodeId inode, Tried* tried) {
  using enum DelegableMutation::Kind;
  const InodeId subject = mutation.operands.front().inode;
  const auto operand = std::ranges::find(mutation.operands, inode, &meta::Operand::inode);
  const bool named = operand != mutation.operands.end();  // Otherwise the evaluation found it in a directory.
  if (PartitionOf(inode) != PartitionOf(subject) || state_.BlocksDeferredData(mutation) ||
      (mutation.kind == kBackground && inode == subject))
    return false;

  // The delegation that would cover the inode, if that is known.
  InodeId wanted = named && operand->role == meta::Role::kDirectory ? inode : InodeId();
  if (!wanted && state_.Find(inode) != nullptr) wanted = inode;
  if (const LeasedAttributes* hint = wanted ? nullptr : copyset_.inodes().Get(inode).leased())
    wanted = hint->inode.is_dir() ? inode : meta::CoveringDirectory(hint->inode);

  const auto* delegation = state_.Find(wanted);
  if (delegation != nullptr && delegation->phase != Phase::kHeld) {
    RETURN_IF_ERROR(AwaitSettled(wanted));
    return true;
  }
  if ((delegation != nullptr || (!wanted && !named)) && FirstTime(&tried->fetched, inode)) {
    const std::string key = meta::InodeKey(copyset_.fs(), inode);
    RETURN_IF_ERROR(Fetch({key, kv::PrefixEnd(key)}));
    return true;
  }
  if (delegation != nullptr || mutation.kind == kBackground) return false;

  if (mutation.kind == kProbe || (!wanted && !named)) wanted = inode;
  if (!wanted || !FirstTime(&tried->acquired, wanted)) return false;
  if (!policy_.ShouldAcquire(wanted, Clock::System().Steady())) return false;
  return Acquire(wanted, mutation);
}

Result<bool> Delegations::Acquire(InodeId inode, const DelegableMutation& mutation) {
  if (stop_ || return_all_) return false;
  // The delegation on a directory replaces those on its files.
  std::vector<InodeId> files;
  for (const auto& [file, delegation] : state_.delegations()) {
    if (delegation.parent == inode) files.push_back(file);
  }
  std::ranges::sort(files);
  for (const InodeId file : files) RequestReturn(file);
  for (const InodeId file : files) RETURN_IF_ERROR(AwaitSettled(file));
  if (session_ != 0 && (session_ended_ || copyset_.session() != session_)) RETURN_IF_ERROR(AwaitReset());
  if (state_.Find(inode) != nullptr) return true;
  if (return_all_) return false;
  if (session_ == 0) session_ = copyset_.session();

  active_ = true;
  const SteadyTime begin = Clock::System().Steady();
  proto::AcquireDelegationRequest request;
  request.set_inode_id(inode.value);
  request.set_knows_directory_snapshots(true);
  request.set_regular_file(mutation.kind == DelegableMutation::Kind::kProbe);
  const bool removes =
      mutation.method == proto::MetaCall::kUnlink || mutation.method == proto::MetaCall::kRemoveDirectory;
  std::vector<InodeId> inodes{inode};
  const auto predicted =
      removes && policy_.ShouldAcquireAhead(begin) ? walk_.Predict(inode, begin) : std::vector<InodeId>();
  for (const InodeId next : predicted) {
    if (state_.Find(next) != nullptr) continue;
    inodes.push_back(next);
    request.add_next_inode_id(next.value);
  }
  for (const InodeId wanted : inodes) state_.BeginAcquire(wanted);
  const auto read = state_.BeginRead();
  const uint64_t session = session_;
  mu_.Unlock();
  const auto grant = copyset_.Mutate<proto::AcquireDelegationResponse>(
      proto::MetaCall::kAcquireDelegation, std::move(request), Duration(), nullptr, session);
  mu_.Lock();

  const SteadyTime now = Clock::System().Steady();
  const bool granted = grant && !read->cancelled;
  const std::vector<InodeId> candidates = EndAcquire(inodes, granted ? &*grant : nullptr, *read);
  if (removes) walk_.AddCandidates(candidates, now);
  state_.EndRead(read);
  changed_.NotifyAll();
  if (!granted) {
    const Code code = grant ? Code::kBusy : grant.error().code();
    // The mutation itself would only wait for the same unreachable servers again.
    if (code == Code::kUnavailable || code == Code::kIo)
      return Fail(Code::kUnavailable, grant.error().message());
    ++counters_.refusals;
    policy_.BackOff(inode, now, now - begin > kSlowRefusal ? kSlowRefusalBackoff : kBackoff);
    return false;
  }
  validity_ = std::chrono::milliseconds(std::max(grant->valid_ms(), 1U));
  mutated_at_ = now;
  sender_.FlushNow();
  return true;
}

// `inodes` starts with the one that was needed, and the others were predicted. `grant` is null after a
// failure. Returns the directories that a walk would need next.
std::vector<InodeId> Delegations::EndAcquire(std::span<const InodeId> inodes,
                                             const proto::AcquireDelegationResponse* grant,
                                             const DelegationState::PendingRead& read) {
  const SteadyTime now = Clock::System().Steady();
  std::vector<InodeId> candidates;
  for (int index = 0; const InodeId inode : inodes) {
    const bool served = grant != nullptr && index <= grant->next_size();
    const auto* reply = !served ? nullptr : index == 0 ? grant : &grant->next(index - 1);
    if (index++ > 0 && !served) candidates.push_back(inode);
    const bool granted = served && reply->header().status() == proto::OK;
    const Status learned = state_.EndAcquire(inode, granted ? reply : nullptr, read, now);
    if (!granted) continue;
    ++counters_.grants;
    if (!learned.ok() || state_.Find(inode)->recalled_at != SteadyTime()) RequestReturn(inode);
    if (inode == kRootInode) continue;  // Its subdirectories usually have different users.
    state_.Read([&](const meta::Reader& reader) {
      // The listing fails at the first entry that is not cached.
      (void)meta::ListDirectory(reader, inode, 0, [&](const meta::ListedEntry& entry) {
        if (entry.dentry.type == S_IFDIR >> 12) candidates.push_back(entry.dentry.inode);
        return true;
      });
    });
  }
  return candidates;
}

Status Delegations::Fetch(const DelegatedRecords::Range& range) {
  const auto read = state_.BeginRead();
  const uint64_t session = session_;
  mu_.Unlock();
  proto::ReadDelegatedRequest request;
  request.set_begin(range.begin);
  request.set_end(range.end);
  const auto reply = copyset_.CallInGivenSession<proto::ReadDelegatedResponse>(
      session, proto::MetaCall::kReadDelegated, request);
  mu_.Lock();
  Status status = reply ? state_.Learn(reply->range(), *read) : reply.error();
  if (reply && reply->range().begin() != range.begin)
    status = {Code::kIo, "a metaserver replied with a different key range than was requested"};
  const InodeId owner = meta::OwnerOfKey(copyset_.fs(), range.begin);
  const bool outdated = read->cancelled || read->dropped.contains(owner);
  state_.EndRead(read);
  if (outdated) return {};
  if (status.code() == Code::kFenced) return AwaitReset();
  if (status.code() != Code::kStale) return status;
  // The leader does not consider the inode delegated, so stop relying on the local copy.
  const DelegatedRecords::Node* node = state_.records().Find(owner);
  if (node == nullptr || meta::KindOfKey(range.begin) == meta::KeyKind::kInode) return {};
  const InodeId delegation = node->delegation;
  state_.queue().NoteStored(owner, state_.queue().last());
  RequestReturn(delegation);
  return AwaitSettled(delegation);
}

// Keeps a synchronous mutation in order with the queue. The leader would recall the delegations that it
// needs, so returning them now only saves a round trip.
Status Delegations::PrepareRequest(const DelegableMutation& mutation, const Attempt& attempt) {
  using enum DelegableMutation::Kind;
  if (mutation.kind == kProbe) return {};
  absl::InlinedVector<InodeId, 4> needed = attempt.used;
  for (const meta::Operand& operand : mutation.operands) {
    if (const DelegatedRecords::Node* node = state_.records().Find(operand.inode))
      FirstTime(&needed, node->delegation);
    if (!state_.queue().IsDeferred(operand.inode) || mutation.kind == kMetadata) continue;
    // A compaction is optional, and the files of a pack are retried separately.
    if (mutation.kind == kBackground || (mutation.kind == kAppend && mutation.operands.size() > 1))
      return Code::kBusy;
    // The caller holds the file's flush lock, and has flushed the data that the mutation does not replace.
    if (&operand == &mutation.operands.front()) {
      state_.queue().NoteStored(operand.inode, state_.queue().last());
      sender_.FlushNow();
    }
  }
  if (mutation.kind == kBackground && needed.empty()) return {};
  const SteadyTime now = Clock::System().Steady();
  for (const InodeId inode : needed) {
    const auto* delegation = state_.Find(inode);
    if (delegation == nullptr) continue;
    if (delegation->operations < kWorthwhileOperations) policy_.BackOff(inode, now, kBackoff);
    RequestReturn(inode);
  }
  if (state_.queue().committed() == state_.queue().last() || !InjectedBug("overtake_queue"))
    RETURN_IF_ERROR(AwaitCommit());
  for (const InodeId inode : needed) RETURN_IF_ERROR(AwaitSettled(inode));
  return {};
}

// ---- Reads

Result<bool> Delegations::TryRead(InodeId subject, ReadIf condition,
                                  const std::function<void(const meta::Reader&)>& read) {
  if (!active_) return false;
  const MutexLock lock(mu_);
  for (;;) {
    const DelegatedRecords::Node* node = state_.records().Find(subject);
    if (node == nullptr || (condition == ReadIf::kModified && node->modified == 0)) return false;
    if (!IsValid(Clock::System().Steady())) {
      RETURN_IF_ERROR(Revalidate());
      continue;
    }
    const Attempt attempt = state_.Read(read);
    if (attempt.result == Obstacle::kDone) return true;
    RETURN_IF_ERROR(attempt.result == Obstacle::kMustWait ? AwaitSettled(attempt.inode)
                                                          : Fetch(attempt.range));
  }
}

// The kernel's caches are bounded by the read lease, which takes over when the delegation is returned.
Duration Delegations::LeaseTtl(InodeId delegation) {
  if (state_.Find(delegation)->phase != Phase::kHeld || !IsValid(Clock::System().Steady())) return {};
  if (copyset_.leases().NeedsRenewal()) copyset_.ScheduleLeaseRenewal();
  return copyset_.leases().Remaining();
}

std::optional<Duration> Delegations::AttrTtl(InodeId inode) {
  if (!active_) return std::nullopt;
  const MutexLock lock(mu_);
  const DelegatedRecords::Node* node = state_.records().Find(inode);
  return node == nullptr ? std::nullopt : std::optional(LeaseTtl(node->delegation));
}

std::optional<Duration> Delegations::NameTtl(InodeId dir, std::string_view name, InodeId inode) {
  if (!active_) return std::nullopt;
  const MutexLock lock(mu_);
  if (state_.records().Find(dir) == nullptr) return std::nullopt;
  bool matches = false;
  state_.Read([&](const meta::Reader& reader) {
    matches = reader.GetDentry(dir, name).value_or(meta::Dentry()).inode == inode;
  });
  return matches ? LeaseTtl(dir) : Duration();
}

bool Delegations::Covers(InodeId inode) {
  if (!active_) return false;
  const MutexLock lock(mu_);
  const DelegatedRecords::Node* node = state_.records().Find(inode);
  return node != nullptr && state_.Find(node->delegation)->phase == Phase::kHeld;
}

bool Delegations::IsUncommitted(InodeId inode) {
  if (!active_) return false;
  const MutexLock lock(mu_);
  const DelegatedRecords::Node* node = state_.records().Find(inode);
  return node != nullptr && node->created > state_.queue().committed();
}

bool Delegations::IsExclusive(InodeId inode) {
  mu_.AssertHeld();
  const DelegatedRecords::Node* node = state_.records().Find(inode);
  return node != nullptr &&
         (state_.Find(node->delegation)->phase == Phase::kHeld || node->created > state_.queue().committed());
}

bool Delegations::IsCurrent(const DelegatedInode& inode) {
  mu_.AssertHeld();
  return state_.Find(inode.delegation)->phase == Phase::kHeld && IsValid(Clock::System().Steady());
}

std::optional<int64_t> Delegations::HeadroomBytes(InodeId file) {
  if (!active_) return std::nullopt;
  const MutexLock lock(mu_);
  return state_.HeadroomBytes(file);
}

// ---- Deferred data

bool Delegations::DeferData(InodeId file, std::optional<uint64_t> version) {
  if (!active_) return false;
  const MutexLock lock(mu_);
  const SteadyTime now = Clock::System().Steady();
  const DelegatedRecords::Node* node = state_.records().Find(file);
  if (node == nullptr || version.value_or(node->inode.version) != node->inode.version) return false;
  // Under a quota, close(2) must be able to report that the data does not fit.
  const DelegationState::Delegation& delegation = *state_.Find(node->delegation);
  if (delegation.phase != Phase::kHeld || delegation.under_quota || !IsValid(now)) return false;
  if (delegation.watched.contains(file)) return false;
  OperationQueue& queue = state_.queue();
  if (stop_ || !handler_ || deferrals_paused_ || now < no_deferrals_until_ || queue.stalled_files() > 0 ||
      queue.deferred_files() >= kMaxDeferredFiles)
    return false;
  state_.Defer(file, now);
  if (InjectedBug("cut_before_data")) queue.NoteStalled(file);
  mutated_at_ = now;
  if (!deferred_at_) {
    deferred_at_ = now;
    data_writer_.ScheduleAt(flush_to_ > queue.LastCut() ? now : now + kDataDelay);
  }
  NoteQueued(now);
  return true;
}

bool Delegations::IsDataDeferred(InodeId file) {
  if (!active_) return false;
  const MutexLock lock(mu_);
  return state_.queue().IsDeferred(file);
}

void Delegations::SetDataHandler(DeferredDataHandler handler) {
  // PartitionRouter sets the first handler under its own mutex, which a running handler acquires.
  if (const MutexLock lock(mu_); !std::exchange(handler_, std::move(handler))) return;
  const MutexLock wait_for_old_handler(handler_mu_);
}

// ---- Flushing and recalls

void Delegations::StartFlush() {
  if (!active_) return;
  const MutexLock lock(mu_);
  if (state_.queue().committed() < state_.queue().last()) RequestFlush();
}

Status Delegations::Flush() {
  if (!active_) return {};
  const MutexLock lock(mu_);
  return AwaitCommit();
}

Status Delegations::Sync(bool urgent) {
  if (!active_) return {};
  const MutexLock lock(mu_);
  if (state_.queue().committed() < state_.queue().last() && InjectedBug("sync_does_not_wait")) return {};
  return AwaitCommit(urgent);
}

// Runs on the thread that drives the connection.
void Delegations::OnRecall(const proto::LeaseRecall& recall) {
  mu_.AssertHeld();
  if (recall.session_id() != session_) return;
  std::vector<InodeId> inodes(recall.delegation().begin(), recall.delegation().end());
  if (recall.all_delegations()) {
    for (const auto& [inode, delegation] : state_.delegations()) inodes.push_back(inode);
  }
  const SteadyTime now = Clock::System().Steady();
  const uint64_t earlier_recalls = counters_.recalls;
  for (const InodeId inode : inodes) {
    RequestReturn(inode);
    DelegationState::Delegation& delegation = *state_.Find(inode);
    if (delegation.recalled_at != SteadyTime() || !delegation.granted) continue;
    delegation.recalled_at = now;
    ++counters_.recalls;
  }
  // After two recalls without a mutation in between, another mount is probably taking over this one's tree.
  if (counters_.recalls == earlier_recalls || std::exchange(recalled_at_, now) <= mutated_at_) return;
  for (const auto& [inode, delegation] : state_.delegations()) RequestReturn(inode);
}

// After a loss, the data writer can still be running. It would wait for a new session while the old one waits
// for it.
bool Delegations::IsEmpty() {
  const MutexLock lock(mu_);
  return !in_budget_ && state_.delegations().empty() && state_.queue().committed() == state_.queue().last() &&
         state_.queue().deferred_files() == 0 && !return_all_ && data_writer_id_ == std::thread::id();
}

void Delegations::AddCounters(CounterSums& sums) {
  const MutexLock lock(mu_);
  sums["delegation_held"] += state_.delegations().size();
  sums["delegation_queued_operations"] += state_.queue().size();
  sums["delegation_queued_bytes"] += state_.queue().weight();
  sums["delegation_deferred_files"] += state_.queue().deferred_files();
  sums["delegation_cached_bytes"] += state_.records().bytes();
  sums["delegation_grants"] += counters_.grants;
  sums["delegation_refusals"] += counters_.refusals;
  sums["delegation_recalls"] += counters_.recalls;
  sums["delegation_operations"] += counters_.operations;
  sums["delegation_batches"] += counters_.batches;
  sums["delegation_lost_operations"] += counters_.lost_operations;
  sums["delegation_recall_microseconds"] += counters_.recall_time / std::chrono::microseconds(1);
}

}  // namespace curvefs::client
