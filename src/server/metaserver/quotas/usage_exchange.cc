#include "server/metaserver/quotas/usage_exchange.h"

#include <algorithm>
#include <array>
#include <utility>

#include "meta/model/lock_guard.h"
#include "meta/model/owner_subject.h"
#include "meta/model/transaction.h"
#include "meta/proto/meta_wire.h"
#include "server/metaserver/quotas/quota_holds.h"
#include "server/metaserver/quotas/usage_authority.h"
#include "server/metaserver/quotas/usage_subscriber.h"
#include "server/metaserver/replica/recall_wait.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kMaxExchangeWait = std::chrono::seconds(1);  // The client then retries.
constexpr int kIncarnationBitsPerTerm = 24;
// The time for other copysets to learn that a directory has moved, and to report their usage to its new
// ancestors.
constexpr Duration kMoveReportTime = std::chrono::seconds(1);

Status WaitingForPeerError() {
  return {Code::kUnavailable, "the metaserver is waiting for another copyset; retry"};
}

bool MayGrow(const meta::UsageChange& change) {
  const auto& [inode, before, after] = change;
  return after.primary_parent &&
         (after.bytes > before.bytes || after.primary_parent != before.primary_parent ||
          after.user != before.user || after.group != before.group);
}

}  // namespace

// The exchange for one UsageTree.
class UsageExchange::Incarnation final : public UsageHost, public std::enable_shared_from_this<Incarnation> {
  class Ancestry final : public meta::RemoteTree {
   public:
    explicit Ancestry(Incarnation& owner) : owner_(owner) {}

    bool IsRemote(InodeId inode) override { return !owner_.tree_.IsLocal(inode); }
    Result<InodeId> ParentOf(InodeId dir) override { return OrBlock(owner_.tree_.ParentOfProxy(dir)); }
    Result<InodeId> Lookup(InodeId inode, std::string_view name) override {
      return OrBlock(owner_.subscriber.Lookup(inode, name));
    }

   private:
    Result<InodeId> OrBlock(std::optional<InodeId> found) {
      if (found) return *found;
      return Fail(owner_.exchange_.Block());
    }

    Incarnation& owner_;
  };

 public:
  Incarnation(UsageExchange& exchange, FsId fs, const UsageTracker& tracker)
      : exchange_(exchange),
        fs_(fs),
        tree_(tracker.tree()),
        generation_(tracker.generation()),
        number_(++exchange.last_incarnation_) {}

  bool IsFor(const UsageTracker& tracker) const { return tracker.generation() == generation_; }

  // Returns false if the changes must wait. If it returns true, they may still exceed a quota.
  bool Admit(const meta::Txn& txn, std::span<const meta::UsageChange> changes);

  UsageTree& tree() override { return tree_; }
  SteadyTime now() const override { return exchange_.clock_.Steady(); }
  uint64_t incarnation() const override { return number_; }

  InodeId ParentOf(InodeId dir) override { return state().GetDirectory(dir).value_or(meta::Inode()).parent; }
  InodeId Lookup(InodeId id, std::string_view name) override {
    const meta::Dentry entry = state().GetDentry(id, name).value_or(meta::Dentry());
    return S_ISDIR(entry.type << 12) ? entry.inode : InodeId();
  }

  meta::Allowance Reserved(InodeId subject) override {
    return ReservedByDelegations(subject) + holds.Held(subject);
  }
  meta::Allowance ReservedByDelegations(InodeId subject) const {
    meta::Allowance sum;
    for (const auto& [session, amount] : exchange_.delegations_.ReservationsAgainst({fs_, subject}))
      sum += amount;
    return sum;
  }
  bool Recall(InodeId subject) override {
    DelegationTable& table = exchange_.delegations_;
    if (!subject) return table.RecallAll(fs_).ok();
    DelegationConflict conflict;
    for (const auto& [session, amount] : table.ReservationsAgainst({fs_, subject}))
      conflict.sessions.insert(session);
    if (!conflict.empty()) table.Recall(conflict, 0, nullptr);
    return conflict.empty() && !holds.IsHeld(subject);
  }

  bool IsCountDeferred() const override { return exchange_.file_systems_.IsCountDeferred(fs_); }
  void RequireCount() override { exchange_.file_systems_.RequireCount(fs_); }

  uint64_t CopysetOf(InodeId subject) override {
    return exchange_.peers_->CopysetOf(fs_, PartitionOf(subject));
  }
  std::vector<uint64_t> OtherCopysets() override { return exchange_.peers_->Others(fs_); }
  void Send(uint64_t copyset, proto::SyncUsageRequest request, SyncDone done) override {
    request.set_fs_id(fs_.value);
    request.set_from_copyset_id(exchange_.proposals_.group().id().value);
    request.set_incarnation(number_);
    exchange_.peers_->Sync(
        copyset, std::move(request),
        [weak = weak_from_this(), done = std::move(done)](Result<proto::SyncUsageResponse> reply) {
          const std::shared_ptr<Incarnation> self = weak.lock();
          if (self == nullptr || self->exchange_.Current(self->fs_) != self.get()) return;
          done(std::move(reply));
          self->exchange_.Advance();
        });
  }

  void Wake() override { exchange_.wake_ = true; }
  void Deny(InodeId subject, const meta::Allowance& needed) override {
    denied[subject] = needed;
    Wake();
  }

 private:
  meta::Reader state() const {
    return {exchange_.proposals_.proposed_state(), exchange_.file_systems_.ContextOf(fs_)};
  }

  UsageExchange& exchange_;
  const FsId fs_;
  UsageTree& tree_;
  const uint64_t generation_, number_;

 public:
  // These use the members above when they are constructed.
  UsageSubscriber subscriber{*this};
  UsageAuthority authority{*this};
  QuotaHolds holds{tree_};
  Ancestry ancestry{*this};
  std::map<InodeId, meta::Allowance> denied;  // Valid until the waiters have been evaluated.
};

UsageExchange::UsageExchange(std::shared_ptr<PeerCopysets> peers, const ProposalQueue& proposals,
                             FileSystemTable& file_systems, DelegationTable& delegations, const Clock& clock)
    : peers_(std::move(peers)),
      proposals_(proposals),
      file_systems_(file_systems),
      delegations_(delegations),
      clock_(clock) {}

UsageExchange::~UsageExchange() = default;

// ---- Lifetime

void UsageExchange::BecomeLeader(raft::Term term) {
  last_incarnation_ = term << kIncarnationBitsPerTerm;
  Activate();
}

void UsageExchange::StepDown() {
  active_.clear();
  awaited_counts_.clear();
  for (const Waiter& waiter : std::exchange(waiters_, {})) waiter.then(Code::kNotLeader);
}

void UsageExchange::Activate() {
  if (peers_ == nullptr) return;
  std::erase_if(active_, [this](const auto& entry) { return !file_systems_.Contains(entry.first); });
  for (const FsId fs : file_systems_.List()) {
    if (active_.contains(fs)) continue;
    const Status has_root = meta::CheckPartitionPresent(proposals_.applied_state(), fs, PartitionId(0));
    if (has_root.code() != Code::kWrongPartition && peers_->Others(fs).empty()) continue;
    active_[fs] = nullptr;
    (void)Current(fs);
  }
}

UsageExchange::Incarnation* UsageExchange::Current(FsId fs) {
  const auto found = active_.find(fs);
  const UsageTracker* tracker = found != active_.end() ? file_systems_.Track(fs) : nullptr;
  if (tracker == nullptr) return nullptr;
  std::shared_ptr<Incarnation>& current = found->second;
  if (current == nullptr || !current->IsFor(*tracker))
    current = std::make_shared<Incarnation>(*this, fs, *tracker);
  return current.get();
}

void UsageExchange::PumpAll() {
  for (const auto& entry : active_) {
    Incarnation* current = Current(entry.first);
    if (current == nullptr) continue;
    wake_ |= current->holds.Expire(proposals_.proposed_state(), clock_.Steady());
    current->subscriber.Pump();
    current->authority.Pump();
  }
}

// The waiters run before the next report, so that they can use a grant before a round takes it back.
void UsageExchange::Advance() {
  if (std::exchange(advancing_, true)) return;
  do {
    if (std::exchange(wake_, false)) {
      for (const Waiter& waiter : std::exchange(waiters_, {})) waiter.then({});
      for (const auto& [fs, current] : active_) {
        if (!wake_ && current != nullptr) current->denied.clear();
      }
    }
    PumpAll();
  } while (wake_);
  advancing_ = false;
}

void UsageExchange::Tick() {
  if (active_.empty() && waiters_.empty()) return;
  // Usage is needed soon, and one slice takes only a few milliseconds.
  file_systems_.ContinueCounting((awaited_counts_.empty() ? 4 : 25) * UsageTracker::kCountSlice);
  wake_ |= std::exchange(polling_, false);
  wake_ |= std::erase_if(awaited_counts_, [this](FsId fs) {
             const UsageTracker* tracker = file_systems_.FindTracker(fs);
             return tracker == nullptr || tracker->usage() != nullptr || file_systems_.IsCountDeferred(fs);
           }) > 0;
  const auto waiting =
      std::ranges::find_if(waiters_, [now = clock_.Steady()](const Waiter& w) { return w.deadline > now; });
  const std::vector<Waiter> expired(std::make_move_iterator(waiters_.begin()),
                                    std::make_move_iterator(waiting));
  waiters_.erase(waiters_.begin(), waiting);
  for (const Waiter& waiter : expired) waiter.then(WaitingForPeerError());
  Advance();
}

void UsageExchange::BeforeApply(FsId fs, std::span<const meta::UsageChange> changes) {
  for (const meta::UsageChange& change : changes) {
    const auto& [inode, before, after] = change;
    const bool leaves = before.is_dir && before.primary_parent != after.primary_parent;
    Incarnation* current = leaves ? Current(fs) : nullptr;
    if (current == nullptr) continue;
    // A fork may never count its usage, but the other copysets confine tokens by these parents.
    if (!current->tree().complete() && current->authority.IsShared(inode)) current->tree().NoteMoved(inode);
    if (!after.primary_parent) continue;
    const meta::Allowance remote = current->tree().Describe(inode).remote.amount();
    for (const auto& [quota, growth] : current->tree().Growth({&change, 1})) {
      current->holds.Add({.subject = quota.dir,
                          .amount = LimitedPart(MinOf(growth, remote), quota.quota),
                          .until = clock_.Steady() + kMoveReportTime});
    }
  }
}

void UsageExchange::AfterCommit(FsId fs) {
  Incarnation* current = Current(fs);
  if (current != nullptr && (current->tree().has_moved_directories() || current->subscriber.recalling() ||
                             current->authority.recalling()))
    Advance();
}

void UsageExchange::Serve(const proto::SyncUsageRequest& request, const SyncDone& done) {
  if (!proposals_.leads()) return done(Fail(Code::kNotLeader));
  if (request.report_size() > kMaxSyncEntries || request.lookup_size() > kMaxSyncEntries)
    return done(Fail(Code::kTooBig, "the usage report has too many entries"));
  const FsId fs(request.fs_id());
  if (peers_ != nullptr && file_systems_.Contains(fs)) active_.try_emplace(fs);
  Incarnation* current = Current(fs);
  if (current == nullptr)
    return done(Fail(Code::kUnavailable, "the copyset is not tracking this file system's usage"));
  if (request.poke()) {
    current->subscriber.OnPoke(request.from_copyset_id(), request.incarnation());
    request.wants_usage() ? current->RequireCount()
                          : current->authority.NoteCountDeferredBy(request.from_copyset_id());
    if (request.has_quotas()) current->authority.NoteQuotasOf(request.from_copyset_id(), true);
    proto::SyncUsageResponse response;
    response.set_has_quotas(current->tree().has_quotas());
    done(std::move(response));
  } else {
    done(current->authority.Serve(request));
  }
  Advance();
}

// ---- Requests

Status UsageExchange::Block() {
  blocked_ = true;
  return WaitingForPeerError();
}

meta::RemoteTree* UsageExchange::remote_tree(FsId fs) {
  Incarnation* current = Current(fs);
  return current != nullptr ? &current->ancestry : nullptr;
}

Status UsageExchange::CheckUsageComplete(FsId fs) {
  const Incarnation* current = Current(fs);
  return current == nullptr || current->authority.ready() ? Status() : Block();
}

Result<std::optional<ObjectId>> UsageExchange::AllocateObjectIds(FsId fs, uint32_t count) {
  if (!active_.contains(fs)) return std::nullopt;
  Incarnation* current = Current(fs);
  if (current == nullptr) return Fail(Block());
  if (current->tree().IsLocal(kRootInode)) return std::nullopt;
  if (count > UsageSubscriber::kObjectIdsPerRange)
    return Fail(Code::kInvalid, "only partition 0 can allocate that many object ids at once");
  if (const auto first = current->subscriber.TakeObjectIds(count)) return first;
  return Fail(Block());
}

Status UsageExchange::CheckPartitionKnown(FsId fs, PartitionId partition) {
  if (PartitionOf(MakeInodeId(partition, 0)) != partition)
    return {Code::kInvalid, "the partition id is out of range"};
  if (peers_ == nullptr || meta::CheckPartitionPresent(proposals_.proposed_state(), fs, partition).ok() ||
      peers_->CopysetOf(fs, partition) != 0)
    return {};
  return {Code::kUnavailable, "the request names a partition that the metaserver does not know"};
}

Status UsageExchange::ReserveQuotas(const meta::Txn& finished, std::span<const meta::UsageChange> changes,
                                    const std::string& intent_key) {
  const FsId fs = finished.fs().fs;
  if (!Admit(finished, changes)) return Block();
  const UsageTracker* tracker = file_systems_.FindTracker(fs);
  if (tracker == nullptr || tracker->usage() == nullptr) return {};
  RETURN_IF_ERROR(tracker->usage()->Check(changes));
  Incarnation* current = Current(fs);
  if (current == nullptr) return {};
  const auto growths = current->tree().Growth(changes);
  for (const auto& [quota, growth] : growths) {
    if ((quota.Headroom() - current->ReservedByDelegations(quota.dir)).Contains(growth)) continue;
    (void)current->Recall(quota.dir);
    polling_ = true;
    return Block();
  }
  for (const auto& [quota, growth] : growths)
    current->holds.Add({quota.dir, LimitedPart(growth, quota.quota), intent_key});
  return {};
}

bool UsageExchange::Admit(const meta::Txn& txn, std::span<const meta::UsageChange> changes) {
  const FsId fs = txn.fs().fs;
  Incarnation* current = Current(fs);
  const UsageTracker* tracker = file_systems_.FindTracker(fs);
  if (tracker == nullptr) return true;
  if (tracker->usage() != nullptr) return current == nullptr || current->Admit(txn, changes);
  const bool limited =
      tracker->tree().has_quotas() || (current != nullptr && current->authority.PeersMayHaveQuotas());
  if (!limited || txn.bypasses_quotas() || std::ranges::none_of(changes, MayGrow)) return true;
  awaited_counts_.insert(fs);
  return false;
}

bool UsageExchange::Incarnation::Admit(const meta::Txn& txn, std::span<const meta::UsageChange> changes) {
  bool known = true;
  for (const auto& [inode, before, after] : changes) {
    const bool grows = after.bytes > before.bytes;
    if (after.primary_parent && (grows || after.primary_parent != before.primary_parent))
      known &= subscriber.KnowsQuotasAbove(after.primary_parent);
    if (after.user && (grows || after.user != before.user || after.group != before.group)) {
      for (const InodeId owner : {after.user, after.group}) known &= subscriber.KnowsQuotasAbove(owner);
    }
  }
  if (!known || txn.bypasses_quotas()) return known;
  // A transaction that this mutation commits is charged directly.
  if (holds.Expire(txn.view(), now())) Wake();
  std::vector<std::pair<QuotaUsage, meta::Allowance>> missing;
  bool charged = false, exceeded = false;
  for (const auto& [quota, growth] : tree_.Growth(changes)) {
    charged |= growth != meta::Allowance();
    if (LimitedPart(growth, quota.quota) == meta::Allowance()) continue;
    if (!quota.proxy && !authority.ready()) return false;
    if (quota.Headroom().Contains(growth)) continue;
    if (holds.IsHeld(quota.dir)) return false;  // The same usage may be both counted and held for a moment.
    // The check of the quota rejects the mutation.
    const auto denial = denied.find(quota.dir);
    if (denial != denied.end() && growth.Contains(denial->second)) return true;
    exceeded |= !quota.proxy && !authority.IsShared(quota.dir);
    missing.emplace_back(quota, LimitedPart(growth, quota.quota));
  }
  // A directory that moves under a quota is charged with what other copysets have below it now.
  for (const auto& [inode, before, after] : changes) {
    if (!charged || before.primary_parent == after.primary_parent || !authority.IsShared(inode)) continue;
    RecallWait& request = *RecallWait::Current();
    if (std::exchange(request.usage_incarnation, number_) != number_)
      request.usage_round = authority.last_round();
    if (!authority.Refresh(inode, request.usage_round)) return false;
  }
  if (exceeded) return true;
  for (const auto& [quota, needed] : missing) {
    quota.proxy ? subscriber.RequestQuota(quota.dir, needed) : authority.RequestQuota(quota.dir, needed);
  }
  return missing.empty();
}

bool UsageExchange::MustWait(const meta::Txn* txn) {
  if (std::exchange(blocked_, false)) return true;
  if (txn == nullptr) return false;
  const FsId fs = txn->fs().fs;
  const UsageTracker* tracker = file_systems_.FindTracker(fs);
  const bool unrestricted = !active_.contains(fs) && (tracker == nullptr || tracker->usage() != nullptr);
  return !unrestricted && !Admit(*txn, txn->changes_to_check());
}

// This does not wake any waiter, because the caller is still evaluating a request.
void UsageExchange::Wait(std::function<void(Status)> then) {
  waiters_.push_back({clock_.Steady() + kMaxExchangeWait, std::move(then)});
  PumpAll();
}

bool UsageExchange::MayDelegate(FsId fs, const meta::Inode& inode) {
  Incarnation* current = Current(fs);
  if (current == nullptr) return true;
  if (current->subscriber.recalling() || current->authority.recalling()) return false;
  if (!current->tree().complete()) return !current->authority.PeersMayHaveQuotas();
  if (current->tree().has_quotas() && !current->authority.ready()) return false;
  return std::ranges::all_of(std::array{inode.is_dir()    ? inode.id
                                        : inode.nlink > 0 ? meta::ShareOf(inode).primary_parent
                                                          : meta::NearestDirectoryOf(inode),
                                        meta::UserSubject(inode.uid), meta::GroupSubject(inode.gid)},
                             [&](InodeId subject) { return current->subscriber.KnowsQuotasAbove(subject); });
}

void UsageExchange::AnnounceQuota(FsId fs, InodeId subject, std::function<void(Status)> done) {
  // Every subscriber has the root, and learns with it that owners have quotas.
  std::vector<InodeId> subjects{subject};
  if (meta::IsOwnerSubject(subject)) subjects.push_back(kRootInode);
  if (Incarnation* current = Current(fs)) {
    for (const InodeId id : subjects) current->authority.OnQuotaChanged(id);
  }
  AwaitRounds(fs, std::move(subjects), std::move(done));
}

void UsageExchange::AwaitRounds(FsId fs, std::vector<InodeId> subjects, std::function<void(Status)> done) {
  const Incarnation* current = Current(fs);
  if (current == nullptr ||
      std::ranges::none_of(subjects, [&](InodeId id) { return current->authority.InRound(id); }))
    return done({});
  // A round has its own time limit.
  Wait([this, fs, subjects = std::move(subjects), done = std::move(done)](const Status& s) {
    s.code() == Code::kNotLeader ? done(s) : AwaitRounds(fs, subjects, done);
  });
}

}  // namespace curvefs::metaserver
