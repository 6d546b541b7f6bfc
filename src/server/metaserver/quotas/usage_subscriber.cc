#include "server/metaserver/quotas/usage_subscriber.h"

#include <algorithm>

namespace curvefs::metaserver {
namespace {

constexpr Duration kUsageReportInterval = std::chrono::milliseconds(250);
constexpr Duration kSyncRetryDelay = std::chrono::milliseconds(100);
constexpr Duration kProxySweepInterval = std::chrono::seconds(30);
// A name that exists is refreshed after half its lifetime. Other results are fetched only on demand.
constexpr Duration kNameLifetime = std::chrono::seconds(2),
                   kShortLookupLifetime = std::chrono::milliseconds(100);

}  // namespace

UsageSubscriber::Proxy& UsageSubscriber::ProxyOf(InodeId id) {
  const auto [found, added] = proxies_.try_emplace(id);
  if (added) found->second.created_at = host_.now();
  found->second.idle = false;
  return found->second;
}

void UsageSubscriber::Report(InodeId id, bool urgent) {
  unrouted_[id] |= urgent;
}

// ---- Requests of the leader

bool UsageSubscriber::KnowsQuotasAbove(InodeId subject) {
  const InodeId unresolved = host_.tree().FindUnresolved(subject);
  FinishWarmUp();
  return !warming_up_ && !changing_ &&
         (!unresolved || host_.now() - ProxyOf(unresolved).created_at > kMaxPeerSilence);
}

void UsageSubscriber::RequestQuota(InodeId id, const meta::Allowance& needed) {
  Proxy& proxy = ProxyOf(id);
  if (proxy.needed) return;
  proxy.needed = needed;
  Report(id, /*urgent=*/true);
}

std::optional<InodeId> UsageSubscriber::Lookup(InodeId inode, std::string_view name) {
  const auto entry = names_.try_emplace({inode, std::string(name)}).first;
  Found& found = entry->second;
  const SteadyTime now = host_.now();
  const bool lasting = static_cast<bool>(found.inode);
  const bool valid =
      found.as_of != SteadyTime() && now - found.as_of < (lasting ? kNameLifetime : kShortLookupLifetime);
  const bool asked = found.asked_at > found.as_of && now - found.asked_at < kNameLifetime;
  if (!asked && (!valid || (lasting && now - found.as_of > kNameLifetime / 2))) {
    found.asked_at = now;
    unrouted_names_.insert(entry->first);
  }
  return valid ? std::optional(found.inode) : std::nullopt;
}

std::optional<ObjectId> UsageSubscriber::TakeObjectIds(uint32_t count) {
  if (count <= end_object_id_ - next_object_id_)
    return ObjectId(std::exchange(next_object_id_, next_object_id_ + count));
  wants_object_ids_ = true;
  return std::nullopt;
}

void UsageSubscriber::OnPoke(uint64_t authority, uint64_t incarnation) {
  Link& link = links_[authority];
  link.first |= incarnation > link.incarnation;
  link.incarnation = std::max(link.incarnation, incarnation);
  link.urgent = true;
  link.retry_at = {};
}

// ---- Sending

void UsageSubscriber::Pump() {
  FinishRecalls();
  if (host_.now() - swept_at_ > kProxySweepInterval) Sweep();
  Route();
  FinishWarmUp();
  const SteadyTime now = host_.now();
  for (auto& [authority, link] : links_) {
    const bool due = !link.unreported.empty() && now - link.sent_at >= kUsageReportInterval;
    if (!link.in_flight && (link.urgent || due) && now >= link.retry_at) Send(authority, link);
  }
}

void UsageSubscriber::Route() {
  for (const InodeId id : host_.tree().TakeChangedProxies()) {
    // Mutations wait for a new proxy. Changes of the others are reported at the normal rate.
    Report(id, /*urgent=*/!proxies_.contains(id));
    (void)ProxyOf(id);
  }
  const auto link_of = [this](InodeId id) {
    const uint64_t authority = host_.CopysetOf(id);
    return authority != 0 ? &links_[authority] : nullptr;
  };
  std::erase_if(unrouted_, [&](const auto& entry) {
    Link* link = link_of(entry.first);
    if (link == nullptr) return !proxies_.contains(entry.first);
    link->subjects.insert(entry.first);
    link->unreported.insert(entry.first);
    link->urgent |= entry.second;
    return true;
  });
  std::erase_if(unrouted_names_, [&](const Name& name) {
    Link* link = link_of(name.first);
    if (link == nullptr) return !names_.contains(name);
    link->lookups.insert(name);
    return link->urgent = true;
  });
  if (Link* root = wants_object_ids_ ? link_of(kRootInode) : nullptr; root != nullptr && !root->in_flight)
    root->urgent = true;
}

void UsageSubscriber::FinishWarmUp() {
  if (!warming_up_ || !host_.tree().complete()) return;
  Route();
  const SteadyTime now = host_.now();
  for (const auto& [id, proxy] : proxies_) {
    if (!host_.tree().ParentOfProxy(id) && now - proxy.created_at <= kMaxPeerSilence) return;
  }
  warming_up_ = false;
  for (auto& [authority, link] : links_) link.first = link.urgent = true;
  host_.Wake();
}

void UsageSubscriber::Sweep() {
  swept_at_ = host_.now();
  std::erase_if(proxies_, [this](auto& entry) {
    const InodeId id = entry.first;
    if (!std::exchange(proxies_.at(id).idle, true) || recalling() ||
        host_.Reserved(id) != meta::Allowance() || !host_.tree().EraseProxy(id))
      return false;
    Report(id, /*urgent=*/false);
    return true;
  });
  std::erase_if(names_, [this](const auto& entry) {
    return !changing_ && swept_at_ - entry.second.asked_at > kProxySweepInterval;
  });
}

void UsageSubscriber::FillReport(InodeId id, proto::SyncUsageRequest::Report* out) {
  out->set_subject(id.value);
  const auto found = proxies_.find(id);
  if (found == proxies_.end()) return out->set_dropped(true);
  if (warming_up_) return;
  Proxy& proxy = found->second;
  const Usage used = host_.tree().Describe(id).used;
  const meta::Allowance least = used.amount() + (proxy.quota.any() ? host_.Reserved(id) : meta::Allowance());
  proxy.limit = proxy.release ? least : MaxOf(LimitedPart(proxy.limit, proxy.quota), least);
  if (std::exchange(proxy.release, false)) proxy.released_round = proxy.round;
  InstallLimit(id, proxy);
  UsageToWire(used, out->mutable_used());
  AmountToWire(proxy.limit, out->mutable_limit());
  if (proxy.needed) AmountToWire(*proxy.needed, out->mutable_needed());
  out->set_released_round(proxy.released_round);
}

void UsageSubscriber::Send(uint64_t authority, Link& link) {
  proto::SyncUsageRequest request;
  request.set_sequence(++sequence_);
  request.set_first(std::exchange(link.first, false));
  if (request.first()) {
    link.unreported = link.subjects;
    // The authority may be a new one, whose rounds start again.
    for (const InodeId id : link.subjects) {
      if (const auto proxy = proxies_.find(id); proxy != proxies_.end())
        proxy->second.round = proxy->second.released_round = 0;
    }
  }
  while (!link.unreported.empty() && request.report_size() < kMaxSyncEntries) {
    const InodeId id = link.unreported.extract(link.unreported.begin()).value();
    FillReport(id, request.add_report());
    if (!proxies_.contains(id)) link.subjects.erase(id);
  }
  request.set_complete(link.unreported.empty() && !warming_up_);
  std::vector<Name> lookups;
  while (!link.lookups.empty() && request.lookup_size() < kMaxSyncEntries) {
    const Name& name = lookups.emplace_back(link.lookups.extract(link.lookups.begin()).value());
    proto::SyncUsageRequest::Lookup* lookup = request.add_lookup();
    lookup->set_inode_id(name.first.value);
    lookup->set_name(name.second);
  }
  request.set_wants_object_ids(wants_object_ids_ && authority == host_.CopysetOf(kRootInode));
  link.urgent = !link.unreported.empty() || !link.lookups.empty();
  link.in_flight = true;
  link.sent_at = host_.now();
  // An authority that cannot allocate must not be asked in a tight loop.
  if (request.wants_object_ids()) link.retry_at = link.sent_at + kSyncRetryDelay;
  host_.Send(authority, std::move(request),
             [this, authority, lookups = std::move(lookups)](const Result<proto::SyncUsageResponse>& reply) {
               OnReply(authority, lookups, reply);
             });
}

// ---- Receiving

void UsageSubscriber::OnReply(uint64_t authority, const std::vector<Name>& lookups,
                              const Result<proto::SyncUsageResponse>& reply) {
  Link& link = links_[authority];
  link.in_flight = false;
  // A lower incarnation is a deposed leader, whose successor does not know what it has granted.
  if (!reply || reply->incarnation() < link.incarnation ||
      static_cast<size_t>(reply->found_inode_id_size()) != lookups.size()) {
    link.first = link.urgent = true;
    link.lookups.insert(lookups.begin(), lookups.end());
    if (reply || reply.error().code() != Code::kStale) link.retry_at = host_.now() + kSyncRetryDelay;
    return;
  }
  link.incarnation = reply->incarnation();
  link.urgent |= reply->more();
  if (authority == host_.CopysetOf(kRootInode))
    changing_ |= std::exchange(owner_quotas_, reply->owner_quotas()) != reply->owner_quotas();
  for (const auto& update : reply->update()) Apply(update);
  for (size_t i = 0; i < lookups.size(); ++i) {
    Found& found = names_[lookups[i]];
    const InodeId inode(reply->found_inode_id(static_cast<int>(i)));
    const bool renamed = found.inode && found.inode != inode;
    found.as_of = host_.now();
    found.next = renamed ? std::optional(inode) : std::nullopt;
    if (!renamed) found.inode = inode;
    changing_ |= renamed;
  }
  if (reply->object_ids() > 0) {
    next_object_id_ = reply->first_object_id();
    end_object_id_ = next_object_id_ + reply->object_ids();
    wants_object_ids_ = false;
    link.retry_at = {};
  }
  FinishRecalls();
  host_.Wake();
}

void UsageSubscriber::Apply(const proto::SyncUsageResponse::Update& update) {
  const InodeId id(update.subject());
  const auto found = proxies_.find(id);
  if (found == proxies_.end()) return;
  Proxy& proxy = found->second;
  UsageTree& tree = host_.tree();
  proxy.parent = InodeId(update.parent_inode_id());
  proxy.quota = {update.quota().bytes(), update.quota().inodes()};
  proxy.limit = MaxOf(proxy.limit, AmountFromWire(update.limit()));
  // A holder may need the parent before it can return its delegations, so the first one is set at once.
  if (!tree.ParentOfProxy(id)) tree.ResolveProxy(id, proxy.parent);
  const QuotaUsage current = tree.Describe(id);
  if (current.quota != proxy.quota || tree.ParentOfProxy(id).value_or(proxy.parent) != proxy.parent) {
    deferred_.insert(id);
    changing_ = true;
  }
  InstallLimit(id, proxy);
  if (update.round() > proxy.round) {
    proxy.round = update.round();
    releasing_.insert(id);
  }
  if (!proxy.needed) return;
  if (update.denied()) {
    host_.Deny(id, *std::exchange(proxy.needed, std::nullopt));
  } else if (proxy.limit.Contains(LimitedPart(current.used.amount() + *proxy.needed, proxy.quota))) {
    proxy.needed.reset();
  } else if (update.round() == 0) {
    Report(id, /*urgent=*/false);  // The usage has grown since the request.
  }
}

// A batch of delegated operations must not be rejected, so the limit always covers the reservations.
void UsageSubscriber::InstallLimit(InodeId id, const Proxy& proxy) {
  const QuotaUsage current = host_.tree().Describe(id);
  if (current.quota.any()) host_.tree().Share(id, {}, AmountOf(current.quota) - proxy.limit);
}

void UsageSubscriber::Install(InodeId id) {
  const Proxy& proxy = proxies_.at(id);
  host_.tree().SetQuota(id, proxy.quota);
  host_.tree().ResolveProxy(id, proxy.parent);
  InstallLimit(id, proxy);
}

void UsageSubscriber::FinishRecalls() {
  if (changing_) {
    if (!host_.Recall(InodeId())) return;
    changing_ = false;
    for (const InodeId id : std::exchange(deferred_, {})) Install(id);
    for (auto& [name, found] : names_)
      found.inode = std::exchange(found.next, std::nullopt).value_or(found.inode);
    host_.tree().set_remote_owner_quotas(owner_quotas_);
    host_.Wake();
  }
  std::erase_if(releasing_, [this](InodeId id) {
    if (!host_.Recall(id)) return false;
    proxies_.at(id).release = true;
    Report(id, /*urgent=*/true);
    return true;
  });
}

}  // namespace curvefs::metaserver
