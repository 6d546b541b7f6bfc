// UsageAuthority adds the usage that other copysets report to the local subjects of a UsageTree, and divides
// each quota among the copysets. See docs/design/metadata.md.
//
// For each subject with a quota, it maintains: local usage + local reservations + the limits of all
// subscribers <= quota. If a request does not fit, it starts a *round*, in which all copysets return what
// they do not use, and denies the request only if it still does not fit.
//
// All state is in memory and belongs to one incarnation. Not thread-safe.
#pragma once

#include <map>
#include <optional>
#include <set>

#include "server/metaserver/quotas/usage_host.h"

namespace curvefs::metaserver {

class UsageAuthority {
 public:
  explicit UsageAuthority(UsageHost& host) : host_(host) {}  // `host` must outlive this object.

  // Advances the rounds, and pokes the subscribers that have updates. Call it every few milliseconds, and
  // after any other method.
  void Pump();
  // Handles a request that is not a poke. Returns kStale if the sender must start its report again.
  Result<proto::SyncUsageResponse> Serve(const proto::SyncUsageRequest& request);

  // True once the local usage is counted, and every other copyset has reported or has been silent too long.
  bool ready() const { return ready_; }
  bool IsShared(InodeId subject) const { return subjects_.contains(subject); }
  // Asks for `needed` more of a shared subject's quota. The result is UsageHost::Wake or UsageHost::Deny.
  void RequestQuota(InodeId subject, const meta::Allowance& needed);
  // Starts a round, which makes all subscribers enforce the new quota.
  void OnQuotaChanged(InodeId subject);
  // Returns true if the subject's remote usage was reported in a round after `round`. Otherwise fetches it;
  // the result is UsageHost::Wake.
  bool Refresh(InodeId subject, uint64_t round);
  uint64_t last_round() const { return last_round_; }
  // Returns false once every other copyset has reported that it has no quotas, or has been silent too long.
  bool PeersMayHaveQuotas() const;
  // Records whether another copyset knows of a quota.
  void NoteQuotasOf(uint64_t copyset, bool any);
  // Records that `copyset` has deferred counting its usage, as every new leader of a fork does. Once this
  // copyset counts its own usage, it asks that copyset to count too.
  void NoteCountDeferredBy(uint64_t copyset) { subscribers_[copyset].count_deferred = true; }
  bool InRound(InodeId subject) const { return rounds_.contains(subject); }
  bool recalling() const { return recalling_; }  // See UsageSubscriber::recalling.

 private:
  // A request for quota.
  struct Need {
    meta::Allowance amount;
    uint64_t round = 0;  // It is denied if it does not fit after this round.
  };
  // One subscriber's part of a subject.
  struct Holding {
    Usage used;
    meta::Allowance limit;    // As reported.
    meta::Allowance granted;  // A higher limit that has not been sent yet.
    std::optional<Need> need;
    bool denied = false;  // Until that has been sent.
    uint64_t released_round = 0;
    uint64_t report = 0;  // The Subscriber::report that last included the subject.
    meta::Allowance committed() const { return MaxOf(limit, granted); }
  };
  struct Subject {
    std::map<uint64_t, Holding> holdings;  // By copyset.
    std::optional<Need> own_need;
    // The last request of this copyset that fitted. It is not shared in advance, or its retry might never
    // fit.
    meta::Allowance kept;
    uint64_t round = 0, finished_round = 0;
    SteadyTime round_began{};
  };
  struct Subscriber {
    bool count_deferred = false;
    uint64_t incarnation = 0, sequence = 0;
    uint64_t report = 0;  // Counts the requests with `first`.
    bool complete = false, heard = false, poking = false;
    std::optional<bool> has_quotas;  // As of the last poke.
    std::set<InodeId> subjects, updates;
    std::optional<SteadyTime> unreachable_since;
    SteadyTime poke_at{};  // The earliest time of the next poke.
  };

  void Record(uint64_t from, Subscriber& subscriber, const proto::SyncUsageRequest::Report& report);
  void Drop(uint64_t from, InodeId id);
  void NotifyAll(InodeId id);
  void StartRound(InodeId id, Subject& subject);
  meta::Allowance Committed(const Subject& subject) const;
  void Settle(InodeId id);
  bool Grant(InodeId id, Subject& subject, const QuotaUsage& local, meta::Allowance free);
  void Publish(InodeId id, const Subject& subject);
  void FillUpdate(uint64_t to, InodeId id, proto::SyncUsageResponse::Update* out);
  void UpdateReadiness();
  void Poke(uint64_t copyset, Subscriber& subscriber);

  UsageHost& host_;
  const SteadyTime began_ = host_.now();
  SteadyTime count_began_ = began_, peers_checked_at_{};
  std::map<InodeId, Subject> subjects_;
  std::map<uint64_t, Subscriber> subscribers_;  // By copyset.
  std::set<InodeId> rounds_;                    // The subjects whose round is running.
  uint64_t last_round_ = 0;
  bool counted_ = false, ready_ = false, recalling_ = false;
};

}  // namespace curvefs::metaserver
