#include "server/metaserver/quotas/usage_authority.h"

#include <algorithm>
#include <utility>

#include "meta/model/owner_subject.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kPokeInterval = std::chrono::milliseconds(200);  // While the subscriber does not react.
constexpr Duration kPeerCheckInterval = std::chrono::seconds(1);

}  // namespace

// ---- Requests

Result<proto::SyncUsageResponse> UsageAuthority::Serve(const proto::SyncUsageRequest& request) {
  const uint64_t from = request.from_copyset_id();
  Subscriber& subscriber = subscribers_[from];
  if (std::pair(request.incarnation(), request.sequence()) <=
      std::pair(subscriber.incarnation, subscriber.sequence))
    return Fail(Code::kUnavailable, "a later usage report has arrived already");
  if (!request.first() && request.incarnation() != subscriber.incarnation) return Fail(Code::kStale);
  subscriber.incarnation = request.incarnation();
  subscriber.sequence = request.sequence();
  subscriber.unreachable_since.reset();
  subscriber.poke_at = request.complete() ? SteadyTime() : host_.now() + kPokeInterval;
  if (request.first()) {
    ++subscriber.report;
    subscriber.complete = false;
  }
  for (const auto& report : request.report()) Record(from, subscriber, report);
  if (request.complete() && !std::exchange(subscriber.complete, true)) {
    subscriber.heard = true;
    for (const InodeId id : std::set(subscriber.subjects)) {
      if (subjects_.at(id).holdings.at(from).report != subscriber.report) Drop(from, id);
    }
    UpdateReadiness();
  }

  proto::SyncUsageResponse response;
  while (!subscriber.updates.empty() && response.update_size() < kMaxSyncEntries)
    FillUpdate(from, subscriber.updates.extract(subscriber.updates.begin()).value(), response.add_update());
  response.set_more(!subscriber.updates.empty());
  if (response.more()) subscriber.poke_at = host_.now() + kPokeInterval;
  for (const auto& lookup : request.lookup())
    response.add_found_inode_id(host_.Lookup(InodeId(lookup.inode_id()), lookup.name()).value);
  response.set_incarnation(host_.incarnation());
  response.set_owner_quotas(host_.tree().has_owner_quotas());
  return response;
}

void UsageAuthority::Record(uint64_t from, Subscriber& subscriber,
                            const proto::SyncUsageRequest::Report& report) {
  const InodeId id(report.subject());
  if (report.dropped() || !id || !host_.tree().IsLocal(id)) return Drop(from, id);
  Subject& subject = subjects_[id];
  Holding& holding = subject.holdings[from];
  if (report.has_used()) {  // Otherwise the subscriber is warming up, and its earlier numbers remain valid.
    holding.used = {report.used().files(), report.used().subdirs(), report.used().bytes()};
    holding.limit = AmountFromWire(report.limit());
    holding.released_round = report.released_round();
  }
  holding.report = subscriber.report;
  if (!report.has_needed()) {
    holding.need.reset();
    holding.denied = false;
  } else if (const meta::Allowance needed = AmountFromWire(report.needed());
             !holding.denied && (!holding.need || holding.need->amount != needed)) {
    holding.need = {needed, last_round_ + 1};
  }
  subscriber.subjects.insert(id);
  subscriber.updates.insert(id);
  Settle(id);
}

void UsageAuthority::Drop(uint64_t from, InodeId id) {
  Subscriber& subscriber = subscribers_.at(from);
  if (subscriber.subjects.erase(id) == 0) return;
  subscriber.updates.erase(id);
  subjects_.at(id).holdings.erase(from);
  Settle(id);
  if (!subjects_.at(id).holdings.empty()) return;
  subjects_.erase(id);
  rounds_.erase(id);
  host_.Wake();
}

void UsageAuthority::FillUpdate(uint64_t to, InodeId id, proto::SyncUsageResponse::Update* out) {
  Subject& subject = subjects_.at(id);
  Holding& holding = subject.holdings.at(to);
  const QuotaUsage local = host_.tree().Describe(id);
  // A subscriber that is active gets a share in advance, so that its mutations seldom wait.
  if (ready_ && local.quota.any() && !InRound(id)) {
    const meta::Allowance free = AmountOf(local.quota) - (local.used.amount() + host_.Reserved(id) +
                                                          Committed(subject) + subject.kept);
    const uint64_t parts = 2 * (subject.holdings.size() + 1);
    holding.granted = MaxOf(holding.granted,
                            holding.used.amount() + meta::Allowance{free.bytes / parts, free.inodes / parts});
    Publish(id, subject);
  }
  holding.limit = holding.committed();
  holding.granted = {};
  out->set_subject(id.value);
  out->set_parent_inode_id(id == kRootInode || meta::IsOwnerSubject(id) ? 0 : host_.ParentOf(id).value);
  if (counted_) AmountToWire(AmountOf(local.quota), out->mutable_quota());
  AmountToWire(holding.limit, out->mutable_limit());
  if (InRound(id) && holding.released_round < subject.round) out->set_round(subject.round);
  out->set_denied(std::exchange(holding.denied, false));
}

void UsageAuthority::RequestQuota(InodeId id, const meta::Allowance& needed) {
  Subject& subject = subjects_.at(id);
  if (subject.own_need) return;
  subject.own_need = {needed, last_round_ + 1};
  Settle(id);
}

void UsageAuthority::OnQuotaChanged(InodeId id) {
  if (!IsShared(id)) return;
  StartRound(id, subjects_.at(id));
  Settle(id);
}

bool UsageAuthority::Refresh(InodeId id, uint64_t round) {
  if (!IsShared(id) || subjects_.at(id).finished_round > round) return true;
  if (subjects_.at(id).round <= round) OnQuotaChanged(id);
  return false;
}

bool UsageAuthority::PeersMayHaveQuotas() const {
  const bool waiting = host_.now() - began_ <= kMaxPeerSilence;
  // Without the root, there is another copyset, to which the metaserver has no route yet.
  if (waiting && subscribers_.empty() && !host_.tree().IsLocal(kRootInode)) return true;
  return peers_checked_at_ == SteadyTime() || std::ranges::any_of(subscribers_, [&](const auto& entry) {
           return entry.second.has_quotas.value_or(waiting);
         });
}

void UsageAuthority::NoteQuotasOf(uint64_t copyset, bool any) {
  subscribers_[copyset].has_quotas = any;
  if (any) host_.RequireCount();
  if (!counted_) host_.Wake();
}

// ---- Dividing a quota

void UsageAuthority::NotifyAll(InodeId id) {
  for (const auto& [copyset, holding] : subjects_.at(id).holdings)
    subscribers_.at(copyset).updates.insert(id);
}

void UsageAuthority::StartRound(InodeId id, Subject& subject) {
  subject.round = ++last_round_;
  // Each retry of a waiting request starts a round. That must not postpone the timeout forever.
  if (rounds_.insert(id).second) subject.round_began = host_.now();
  NotifyAll(id);
}

meta::Allowance UsageAuthority::Committed(const Subject& subject) const {
  meta::Allowance sum;
  for (const auto& [copyset, holding] : subject.holdings) sum += holding.committed();
  return sum;
}

// Grants or denies the waiting requests. Returns true if one of them needs another round.
bool UsageAuthority::Grant(InodeId id, Subject& subject, const QuotaUsage& local, meta::Allowance free) {
  bool waiting = false;
  // Returns whether the request fits, or nullopt if that is not decided yet.
  const auto decide = [&](const Need& need, const meta::Allowance& missing) -> std::optional<bool> {
    const meta::Allowance limited = LimitedPart(missing, local.quota);
    const bool fits = free.Contains(limited);
    if (fits) free = free - limited;
    if (fits || subject.finished_round >= need.round) return fits;
    waiting = true;
    return std::nullopt;
  };
  if (const auto fits =
          subject.own_need ? decide(*subject.own_need, subject.own_need->amount) : std::nullopt) {
    if (*fits) subject.kept = subject.own_need->amount;
    *fits ? host_.Wake() : host_.Deny(id, subject.own_need->amount);
    subject.own_need.reset();
  }
  for (auto& [copyset, holding] : subject.holdings) {
    if (!holding.need) continue;
    const meta::Allowance wanted = holding.used.amount() + holding.need->amount;
    const auto fits = decide(*holding.need, wanted - holding.committed());
    if (!fits) continue;
    if (*fits) holding.granted = MaxOf(holding.granted, wanted);
    holding.denied = !*fits;
    holding.need.reset();
    subscribers_.at(copyset).updates.insert(id);
  }
  return waiting;
}

void UsageAuthority::Settle(InodeId id) {
  Subject& subject = subjects_.at(id);
  const QuotaUsage local = host_.tree().Describe(id);
  if (InRound(id)) {
    const bool recalled = host_.Recall(id);
    recalling_ |= !recalled;
    // An unreachable subscriber keeps its limit, but does not delay the round.
    const bool released = std::ranges::all_of(subject.holdings, [&](const auto& entry) {
      const SteadyTime since = subscribers_.at(entry.first).unreachable_since.value_or(host_.now());
      return entry.second.released_round >= subject.round || host_.now() - since > kMaxPeerSilence;
    });
    // The timeout is longer than it takes to fence a dead holder.
    if ((recalled && released) || host_.now() - subject.round_began > 2 * kMaxPeerSilence) {
      subject.finished_round = subject.round;
      rounds_.erase(id);
      host_.Wake();
    }
  }
  if (ready_ && !InRound(id)) {
    const meta::Allowance quota = AmountOf(local.quota);
    const meta::Allowance taken =
        LimitedPart(local.used.amount() + Committed(subject) +
                        (local.quota.any() ? host_.Reserved(id) : meta::Allowance()),
                    local.quota);
    meta::Allowance used = local.used.amount();
    for (const auto& [copyset, holding] : subject.holdings) used += holding.used.amount();
    // Usage can exceed the limits when a directory moves or a quota is lowered.
    const meta::Allowance excess = taken - quota;
    const bool overcommitted = MinOf(excess, taken - used) != meta::Allowance();
    if (Grant(id, subject, local, quota - taken) || overcommitted) StartRound(id, subject);
  }
  Publish(id, subject);
}

void UsageAuthority::Publish(InodeId id, const Subject& subject) {
  const QuotaUsage local = host_.tree().Describe(id);
  Usage remote;
  for (const auto& [copyset, holding] : subject.holdings) remote = remote + holding.used;
  meta::Allowance elsewhere;
  // A batch of delegated operations must not be rejected, so the local reservations always fit.
  if (local.quota.any())
    elsewhere = MinOf(Committed(subject), AmountOf(local.quota) - (local.used.amount() + host_.Reserved(id)));
  host_.tree().Share(id, remote, elsewhere);
}

// ---- Background work

void UsageAuthority::UpdateReadiness() {
  const SteadyTime now = host_.now();
  if (host_.IsCountDeferred()) count_began_ = now;
  if (subscribers_.empty() || peers_checked_at_ == SteadyTime() ||
      now - peers_checked_at_ >= kPeerCheckInterval) {
    peers_checked_at_ = now;
    for (const uint64_t copyset : host_.OtherCopysets()) subscribers_.try_emplace(copyset);
  }
  if (ready_ || !host_.tree().complete()) return;
  const bool was_counted = std::exchange(counted_, true);
  ready_ = now - count_began_ > kMaxPeerSilence ||
           std::ranges::all_of(subscribers_, [](const auto& entry) { return entry.second.heard; });
  if (was_counted && !ready_) return;
  for (auto& [id, subject] : subjects_) {
    Settle(id);
    NotifyAll(id);
  }
  host_.Wake();
}

void UsageAuthority::Pump() {
  UpdateReadiness();
  for (const InodeId id : host_.tree().TakeMovedDirectories()) {
    if (IsShared(id)) NotifyAll(id);
  }
  recalling_ = false;
  for (const InodeId id : std::set(rounds_)) Settle(id);
  const SteadyTime now = host_.now();
  for (auto& [copyset, subscriber] : subscribers_) {
    const bool lacks_usage = (!subscriber.heard || subscriber.count_deferred) && !host_.IsCountDeferred();
    const bool due = lacks_usage || !subscriber.updates.empty() || (!subscriber.has_quotas && !counted_);
    if (due && !subscriber.poking && now >= subscriber.poke_at) Poke(copyset, subscriber);
  }
}

void UsageAuthority::Poke(uint64_t copyset, Subscriber& subscriber) {
  subscriber.poking = true;
  subscriber.poke_at = host_.now() + kPokeInterval;
  proto::SyncUsageRequest request;
  request.set_poke(true);
  request.set_wants_usage(!host_.IsCountDeferred());
  request.set_has_quotas(host_.tree().has_quotas());
  const bool starts_count = request.wants_usage() && std::exchange(subscriber.count_deferred, false);
  host_.Send(copyset, std::move(request), [this, copyset, starts_count, &subscriber](const auto& reply) {
    subscriber.poking = false;
    subscriber.count_deferred |= starts_count && !reply;
    if (reply) {
      NoteQuotasOf(copyset, reply->has_quotas());
      return subscriber.unreachable_since.reset();
    }
    subscriber.unreachable_since = subscriber.unreachable_since.value_or(host_.now());
  });
}

}  // namespace curvefs::metaserver
