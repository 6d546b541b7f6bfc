#include "server/mds/election/election_rules.h"

#include <algorithm>
#include <utility>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/wording.h"

namespace curvefs::mds {
namespace {

constexpr Duration kRoundPause = std::chrono::milliseconds(200);  // Between two rounds.

using Kind = ElectionRules::Effect::Kind;

}  // namespace

Status ElectionOptions::Check() const {
  if (prefix.empty() || name.empty())
    return {Code::kInvalid, "the election needs a key prefix and the name of this MDS"};
  if (lease_time * 2 < election_timeout * 3)
    return {Code::kInvalid, "the lease time must be at least 1.5 times the election timeout of etcd"};
  if (lease_time < std::chrono::seconds(1) || periodic_get_time <= Duration() || get_timeout <= Duration())
    return {Code::kInvalid,
            "the lease time must be at least 1 s, and the other election timeouts must be positive"};
  return {};
}

ElectionRules::ElectionRules(ElectionOptions options) : options_(std::move(options)) {}

ElectionRules::Effect ElectionRules::InRound(Effect effect) const {
  effect.round = round_;
  return effect;
}

ElectionRules::Effects ElectionRules::Start(SteadyTime now) {
  if (phase_ != Phase::kIdle) return {};
  phase_ = Phase::kRoundPause;
  begin_round_ = now;
  return Tick(now);
}

// Leadership ends immediately, even if etcd still has the key. Revoking the lease then admits the successor.
ElectionRules::Effects ElectionRules::EndRound(SteadyTime now, const std::string& reason) {
  Effects effects;
  if (leads()) effects.push_back(InRound({.kind = Kind::kStop, .reason = reason}));
  if (lease_)
    effects.push_back(InRound({.kind = Kind::kRevoke, .lease = lease_, .timeout = options_.lease_time}));
  ++round_;
  phase_ = Phase::kRoundPause;
  begin_round_ = now + kRoundPause;
  lease_ = {};
  key_.clear();
  created_ = 0;
  keeping_alive_ = getting_ = false;
  return effects;
}

ElectionRules::Effects ElectionRules::OnLeaseGranted(SteadyTime now, uint64_t round,
                                                     const Result<LeaseId>& lease) {
  if (IsStale(round) || phase_ != Phase::kGrant) {
    // The round has ended. Revoke the lease instead of waiting for it to expire.
    if (lease) return {Effect{.kind = Kind::kRevoke, .lease = *lease, .timeout = options_.lease_time}};
    return {};
  }
  if (!lease) return EndRound(now, ErrorText(lease.error()));
  lease_ = *lease;
  key_ = fmt::format("{}{:x}", options_.prefix, static_cast<uint64_t>(lease_.value));
  phase_ = Phase::kPutKey;
  // Count the lease from before the request was sent, so that it ends here before it ends in etcd.
  lease_until_ = begin_round_ + options_.lease_time;
  keep_alive_at_ = begin_round_ + options_.lease_time / 3;
  return {InRound({.kind = Kind::kPutKey, .lease = lease_, .timeout = options_.lease_time})};
}

ElectionRules::Effects ElectionRules::OnKeyCreated(SteadyTime now, uint64_t round,
                                                   const Result<Revision>& created) {
  if (IsStale(round) || phase_ != Phase::kPutKey) return {};
  if (!created) {
    // The outcome may be unknown, but the key cannot exist once its lease has been revoked.
    return EndRound(now, ErrorText(created.error()));
  }
  created_ = *created;
  phase_ = Phase::kListCandidates;
  return {InRound({.kind = Kind::kList, .timeout = options_.get_timeout})};
}

ElectionRules::Effects ElectionRules::OnCandidatesListed(SteadyTime now, uint64_t round,
                                                         const Result<Listing>& listing) {
  if (IsStale(round) || phase_ != Phase::kListCandidates) return {};
  if (!listing) return EndRound(now, ErrorText(listing.error()));
  const Entry* predecessor = nullptr;  // The newest key that is older than ours.
  for (const Entry& entry : listing->entries) {
    if (entry.created < created_ && (predecessor == nullptr || entry.created > predecessor->created))
      predecessor = &entry;
  }
  if (predecessor != nullptr) {
    phase_ = Phase::kWait;
    return {InRound(
        {.kind = Kind::kWatchPredecessor, .key = predecessor->key, .revision = listing->revision + 1})};
  }
  if (InjectedBug("skip_key_check")) {
    phase_ = Phase::kLead;
    get_at_ = now + options_.periodic_get_time;
    return {InRound({.kind = Kind::kLead})};
  }
  phase_ = Phase::kCheck;
  return {InRound({.kind = Kind::kReadOwnKey, .timeout = options_.get_timeout})};
}

ElectionRules::Effects ElectionRules::OnPredecessorGone(SteadyTime, uint64_t round) {
  if (IsStale(round) || phase_ != Phase::kWait) return {};
  phase_ = Phase::kListCandidates;
  return {InRound({.kind = Kind::kList, .timeout = options_.get_timeout})};
}

ElectionRules::Effects ElectionRules::OnOwnKeyRead(SteadyTime now, uint64_t round,
                                                   const Result<std::optional<Entry>>& entry) {
  if (IsStale(round) || (phase_ != Phase::kCheck && phase_ != Phase::kLead)) return {};
  getting_ = false;
  if (!entry) return EndRound(now, "failed to read the election key from etcd: " + ErrorText(entry.error()));
  if (!*entry || (*entry)->created != created_)
    return EndRound(now, "the election key no longer exists in etcd");
  if ((*entry)->value != options_.name || (*entry)->lease != lease_)
    return EndRound(now, "another etcd client modified the election key");
  get_at_ = now + options_.periodic_get_time;
  if (leads()) return {};
  phase_ = Phase::kLead;
  return {InRound({.kind = Kind::kLead})};
}

ElectionRules::Effects ElectionRules::OnLeaseRenewed(SteadyTime now, uint64_t round, SteadyTime sent_at,
                                                     const Result<Duration>& time) {
  if (IsStale(round)) return {};
  keeping_alive_ = false;
  if (time) {
    // etcd counts from when it received the request, which is later than `sent_at`.
    lease_until_ = std::max(lease_until_, sent_at + options_.lease_time);
    keep_alive_at_ = std::max(now, sent_at + options_.lease_time / 3);
  } else if (time.error().code() == Code::kNotFound) {
    return EndRound(now, "the etcd lease expired");
  } else {
    keep_alive_at_ = now + options_.lease_time / 10;  // Retry until lease_until_.
  }
  return {};
}

ElectionRules::Effects ElectionRules::OnOwnKeyDeleted(SteadyTime now, Revision revision) {
  if (!leads() && InjectedBug("skip_key_check")) return {};
  if (created_ != 0 && revision > created_) return EndRound(now, "the election key was deleted from etcd");
  return {};
}

ElectionRules::Effects ElectionRules::Tick(SteadyTime now) {
  if (phase_ == Phase::kIdle) return {};
  if (phase_ == Phase::kRoundPause) {
    if (now < begin_round_) return {};
    ++round_;
    phase_ = Phase::kGrant;
    begin_round_ = now;
    return {InRound({.kind = Kind::kGrant, .timeout = options_.lease_time})};
  }
  if (phase_ == Phase::kGrant) return {};
  if (now >= lease_until_) return EndRound(now, "failed to renew the etcd lease before it expired");
  if (leads() && getting_ && now >= get_deadline_)
    return EndRound(now, "timed out reading the election key from etcd");
  Effects effects;
  if (!keeping_alive_ && now >= keep_alive_at_) {
    keeping_alive_ = true;
    effects.push_back(
        InRound({.kind = Kind::kKeepAlive, .lease = lease_, .timeout = options_.lease_time / 3}));
  }
  if (leads() && !getting_ && now >= get_at_) {
    getting_ = true;
    get_deadline_ = now + options_.get_timeout;
    effects.push_back(InRound({.kind = Kind::kReadOwnKey, .timeout = options_.get_timeout}));
  }
  return effects;
}

ElectionRules::Effects ElectionRules::StepDown(SteadyTime now, const std::string& reason) {
  return leads() ? EndRound(now, reason) : Effects();
}

ElectionRules::Effects ElectionRules::Resign(SteadyTime now) {
  if (phase_ == Phase::kIdle) return {};
  Effects effects = EndRound(now, "resigned");
  phase_ = Phase::kIdle;
  return effects;
}

std::optional<SteadyTime> ElectionRules::next_tick() const {
  switch (phase_) {
    case Phase::kIdle:
    case Phase::kGrant:
      return std::nullopt;
    case Phase::kRoundPause:
      return begin_round_;
    default:
      break;
  }
  SteadyTime next = lease_until_;
  if (!keeping_alive_) next = std::min(next, keep_alive_at_);
  if (leads()) next = std::min(next, getting_ ? get_deadline_ : get_at_);
  return next;
}

}  // namespace curvefs::mds
