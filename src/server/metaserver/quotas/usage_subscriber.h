// UsageSubscriber maintains the proxies of a UsageTree. It reports their usage to their authorities, and
// receives their parents, their quotas, and the part of each quota that this copyset may use. It also fetches
// names and object ids from other copysets. See docs/design/metadata.md.
//
// All state is in memory and belongs to one incarnation. Not thread-safe.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>

#include "server/metaserver/quotas/usage_host.h"

namespace curvefs::metaserver {

class UsageSubscriber {
 public:
  explicit UsageSubscriber(UsageHost& host) : host_(host) {}  // `host` must outlive this object.

  // Sends the requests that are due, and applies the changes that have waited for a recall. Call it every few
  // milliseconds, and after a method that makes its caller wait.
  void Pump();
  void OnPoke(uint64_t authority, uint64_t incarnation);
  // True while delegations are being recalled. None must be granted, or the recall might never end.
  bool recalling() const { return changing_ || !releasing_.empty(); }

  // The following methods return false or nullopt if the caller must wait for UsageHost::Wake.

  // Returns whether the quotas at and above `subject` are known, or have been unavailable for too long.
  bool KnowsQuotasAbove(InodeId subject);
  // Asks for `needed` more of a proxy's quota. The result is UsageHost::Wake or UsageHost::Deny.
  void RequestQuota(InodeId proxy, const meta::Allowance& needed);
  // Like UsageHost::Lookup, for an inode of another copyset. The result is at most two seconds old.
  std::optional<InodeId> Lookup(InodeId inode, std::string_view name);
  // Returns the first of `count` consecutive object ids, which the copyset of partition 0 has allocated.
  std::optional<ObjectId> TakeObjectIds(uint32_t count);

  static constexpr uint32_t kObjectIdsPerRange = 65'536;  // The limit on `count`.

 private:
  struct Proxy {
    InodeId parent;  // This and `quota` are the latest values, which the tree may not have yet.
    meta::Quota quota;
    meta::Allowance limit;
    std::optional<meta::Allowance> needed;  // Until the authority has decided.
    uint64_t round = 0, released_round = 0;
    bool release = false;  // The next report returns the unused limit.
    bool idle = false;     // It has not changed since the last sweep.
    SteadyTime created_at{};
  };
  using Name = std::pair<InodeId, std::string>;
  struct Found {
    InodeId inode;
    std::optional<InodeId> next;  // Replaces `inode` after a recall.
    SteadyTime as_of{}, asked_at{};
  };
  // The exchange with one authority.
  struct Link {
    uint64_t incarnation = 0;  // The highest one seen.
    bool first = true, in_flight = false, urgent = false;
    std::set<InodeId> subjects, unreported;
    std::set<Name> lookups;
    SteadyTime sent_at{}, retry_at{};
  };

  Proxy& ProxyOf(InodeId id);
  void Report(InodeId id, bool urgent);
  void Route();
  void FinishRecalls();
  void FinishWarmUp();
  void Sweep();
  void FillReport(InodeId id, proto::SyncUsageRequest::Report* out);
  void Send(uint64_t authority, Link& link);
  void OnReply(uint64_t authority, const std::vector<Name>& lookups,
               const Result<proto::SyncUsageResponse>& reply);
  void Apply(const proto::SyncUsageResponse::Update& update);
  void Install(InodeId id);
  void InstallLimit(InodeId id, const Proxy& proxy);

  UsageHost& host_;
  std::map<InodeId, Proxy> proxies_;
  std::map<uint64_t, Link> links_;    // By copyset.
  std::map<InodeId, bool> unrouted_;  // Proxies to report, and whether that is urgent.
  std::map<Name, Found> names_;
  std::set<Name> unrouted_names_;
  uint64_t sequence_ = 0;
  // Until all inodes are counted and all proxies have their parents, the usage of a proxy may be too low. The
  // authorities then keep the numbers of the previous incarnation, and this copyset admits no growth.
  bool warming_up_ = true;
  SteadyTime swept_at_ = host_.now();

  // Holders of delegations rely on the quotas and on the extent of their token's subtree. These change only
  // after all delegations have been returned.
  bool changing_ = false, owner_quotas_ = false;
  std::set<InodeId> deferred_;
  std::set<InodeId> releasing_;  // Proxies whose round waits for a recall.

  uint64_t next_object_id_ = 0, end_object_id_ = 0;
  bool wants_object_ids_ = false;
};

}  // namespace curvefs::metaserver
