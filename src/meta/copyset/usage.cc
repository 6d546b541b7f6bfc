#include "meta/copyset/usage.h"

#include <algorithm>
#include <string>
#include <utility>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "meta/model/owner_subject.h"

namespace curvefs::metaserver {
namespace {

Usage SnapshotWeight(const meta::UsageShare& share) {
  return {.bytes = share.snapshot_bytes, .snapshot_bytes = share.snapshot_bytes};
}

// Returns what an inode of `bytes` bytes is charged to its owners.
Usage OwnWeight(const meta::UsageShare& share, uint64_t bytes) {
  return share.is_dir ? Usage{.subdirs = 1} + SnapshotWeight(share) : Usage{.files = 1, .bytes = bytes};
}

std::string SubjectName(InodeId id) {
  if (!meta::IsOwnerSubject(id)) return fmt::format("directory {}", id);
  return fmt::format("{} {}", meta::IsGroupSubject(id) ? "group" : "user", meta::UidOrGidOf(id));
}

bool RemovesDirectory(const meta::UsageChange& change) {
  return change.before.is_dir && !change.after.primary_parent;
}

}  // namespace

uint64_t UsageTree::EffectiveBytes(InodeId inode, const meta::UsageShare& share) const {
  if (announced_.empty()) return share.bytes;
  auto found = announced_.find(inode);
  return found == announced_.end() ? share.bytes : std::max(share.bytes, found->second);
}

// Returns what the inode is charged to its primary parent: itself and, for a directory, its whole subtree.
Usage UsageTree::WeightOf(InodeId inode, const meta::UsageShare& share) const {
  if (!share.is_dir) return {.files = 1, .bytes = EffectiveBytes(inode, share)};
  const Node* node = forest_.Find(inode);
  Usage weight = node != nullptr ? node->below : Usage();
  ++weight.subdirs;
  return weight;
}

void UsageTree::Add(InodeId inode, const meta::UsageShare& share) {
  counted_to_ = inode;
  if (share.primary_parent) ApplyOne({inode, {}, share});
}

void UsageTree::ChargeOrphan(InodeId file, meta::UsageShare share) {
  if (const auto known = orphans_.find(file); known != orphans_.end()) {
    share.primary_parent = known->second.primary_parent;
    share.bytes = known->second.bytes;
    if (share == known->second) return;
    ReleaseOrphan(file);
  }
  orphans_[file] = share;
  orphaned_ += {share.bytes, 1};
  for (const InodeId subject : {share.primary_parent, share.user, share.group})
    forest_.AddToAncestors(forest_.NodeOf(subject), OwnWeight(share, share.bytes));
}

void UsageTree::ReleaseOrphan(InodeId file) {
  const auto known = orphans_.extract(file);
  if (!known) return;
  const meta::UsageShare& share = known.mapped();
  orphaned_ = orphaned_ - meta::Allowance{share.bytes, 1};
  for (const InodeId subject : {share.primary_parent, share.user, share.group})
    forest_.SubtractFromAncestors(forest_.NodeOf(subject), OwnWeight(share, share.bytes));
}

meta::UsageShare UsageTree::ChargeOf(const meta::Inode& inode) const {
  const auto known = orphans_.find(inode.id);
  return known != orphans_.end() ? known->second : meta::ShareOf(inode);
}

// A transaction does not know which orphans are charged.
meta::UsageChange UsageTree::WithOrphanCharge(const meta::UsageChange& change) const {
  const auto known = orphans_.find(change.inode);
  if (known == orphans_.end()) return change;
  meta::UsageShare resized = known->second;
  const bool truncates = change.after.bytes < change.before.bytes;
  resized.bytes = truncates ? change.after.bytes : std::max(resized.bytes, change.after.bytes);
  return {change.inode, known->second, change.after.primary_parent ? change.after : resized};
}

// Charges the orphans below a directory that is being removed to its parent.
void UsageTree::LiftOrphans(const Node& removed) {
  if (removed.below.files == 0) return;
  for (auto& [file, share] : orphans_) {
    const Node* at = forest_.Find(share.primary_parent);
    while (at != nullptr && at != &removed) at = at->parent;
    if (at == nullptr) continue;
    forest_.SubtractFromAncestors(forest_.NodeOf(share.primary_parent), OwnWeight(share, share.bytes));
    share.primary_parent = removed.parent != nullptr ? removed.parent->id : kRootInode;
    forest_.AddToAncestors(forest_.NodeOf(share.primary_parent), OwnWeight(share, share.bytes));
  }
}

void UsageTree::ApplyOne(const meta::UsageChange& change) {
  const meta::UsageShare &before = change.before, &after = change.after;
  if (const Node* node = before.is_dir && before.primary_parent != after.primary_parent
                             ? forest_.Find(change.inode)
                             : nullptr;
      node != nullptr && node->shared)
    moved_.push_back(change.inode);
  if (RemovesDirectory(change)) LiftOrphans(*forest_.NodeOf(change.inode));
  if (after.is_dir && after.primary_parent && has_proxies())
    (void)forest_.BreakCycle(forest_.NodeOf(change.inode), forest_.NodeOf(after.primary_parent));
  if (before.user) {
    for (const InodeId owner : {before.user, before.group})
      forest_.SubtractFromAncestors(forest_.NodeOf(owner),
                                    OwnWeight(before, EffectiveBytes(change.inode, before)));
  }
  if (before.primary_parent) {
    forest_.SubtractFromAncestors(forest_.NodeOf(before.primary_parent), WeightOf(change.inode, before));
    if (before.is_dir) forest_.SetParent(forest_.NodeOf(change.inode), nullptr);
  }
  if (before.snapshot_bytes != after.snapshot_bytes) {  // The node has no parent at this point.
    forest_.SubtractFromAncestors(forest_.NodeOf(change.inode), SnapshotWeight(before));
    forest_.AddToAncestors(forest_.NodeOf(change.inode), SnapshotWeight(after));
  }
  if (!after.primary_parent) {
    announced_.erase(change.inode);
    if (before.is_dir && forest_.Find(change.inode) != nullptr) {
      SetQuota(change.inode, {});
      forest_.SetParent(forest_.NodeOf(change.inode), nullptr);
      forest_.EraseIfChildless(change.inode);
    }
    return;
  }
  if (after.bytes < before.bytes) announced_.erase(change.inode);  // Truncation discards dirty data.
  forest_.AddToAncestors(forest_.NodeOf(after.primary_parent), WeightOf(change.inode, after));
  if (after.is_dir) forest_.SetParent(forest_.NodeOf(change.inode), forest_.NodeOf(after.primary_parent));
  if (after.user) {
    for (const InodeId owner : {after.user, after.group})
      forest_.AddToAncestors(forest_.NodeOf(owner), OwnWeight(after, EffectiveBytes(change.inode, after)));
  }
  if (auto a = announced_.find(change.inode); a != announced_.end() && a->second <= after.bytes)
    announced_.erase(a);
}

void UsageTree::Apply(std::span<const meta::UsageChange> changes) {
  for (const auto& c : changes) {
    if (orphans_.contains(c.inode)) {
      const meta::UsageShare after = WithOrphanCharge(c).after;
      ReleaseOrphan(c.inode);
      if (!c.after.primary_parent) ChargeOrphan(c.inode, after);
    }
    if (c.inode <= counted_to_ && !RemovesDirectory(c)) ApplyOne(c);
  }
  // A directory goes after its former contents. Its node stays while that of a subdirectory refers to it.
  for (auto c = changes.rbegin(); c != changes.rend(); ++c) {
    if (c->inode <= counted_to_ && RemovesDirectory(*c)) ApplyOne(*c);
  }
  for (const auto& c : changes) {
    if (RemovesDirectory(c) && c.inode <= counted_to_) forest_.EraseIfChildless(c.inode);
  }
}

Status UsageTree::CheckLimit(const Node& node, const Delta& delta, meta::QuotaCredit credit) {
  QuotaUsage usage = Describe(node);
  if (credit == meta::QuotaCredit::kRetained) usage.used.bytes -= usage.used.snapshot_bytes;
  if (credit == meta::QuotaCredit::kDouble)
    usage.quota.bytes = 2 * std::min(usage.quota.bytes, UINT64_MAX / 2);
  const meta::Allowance left = usage.Headroom();
  const auto over = [](int64_t more, uint64_t headroom) {
    return more > 0 && static_cast<uint64_t>(more) > headroom;
  };
  const bool bytes = over(delta.bytes, left.bytes);
  if (!bytes && !over(delta.entries, left.inodes)) return {};
  const char* unit = bytes ? "bytes" : "inodes";
  const uint64_t limit = bytes ? node.quota.bytes : node.quota.inodes;
  if (node.id == kRootInode) {
    return {Code::kNoSpace,
            fmt::format("the file system has reached its limit of {} {}; delete files or raise the limit",
                        limit, unit)};
  }
  return {Code::kQuotaExceeded,
          fmt::format("{} has reached its quota of {} {}; delete files or raise the quota",
                      SubjectName(node.id), limit, unit)};
}

// Returns the change below each directory that has a quota. One transaction can create or remove whole trees.
std::vector<std::pair<const UsageTree::Node*, UsageTree::Delta>> UsageTree::Deltas(
    std::span<const meta::UsageChange> changes) const {
  std::vector<std::pair<const Node*, Delta>> deltas;
  if (quotas_ == 0) return deltas;
  std::unordered_map<InodeId, InodeId> parent_of_new;
  for (const auto& c : changes) {
    if (c.after.is_dir && !c.before.primary_parent) parent_of_new[c.inode] = c.after.primary_parent;
  }
  auto count = [&](InodeId dir, const Usage& weight, int64_t sign) {
    for (size_t steps = 0; steps < parent_of_new.size() && parent_of_new.contains(dir); ++steps)
      dir = parent_of_new[dir];
    for (const Node* at = forest_.Find(dir); at != nullptr; at = at->parent) {
      if (!at->quota.any()) continue;
      auto it = std::ranges::find(deltas, at, [](const auto& d) { return d.first; });
      if (it == deltas.end()) it = deltas.insert(it, {at, {}});
      it->second.entries += sign * static_cast<int64_t>(weight.entries());
      // The lengths of a few dozen sparse files can overflow the sum.
      const int64_t bytes = sign * static_cast<int64_t>(std::min<uint64_t>(weight.bytes, INT64_MAX));
      if (__builtin_add_overflow(it->second.bytes, bytes, &it->second.bytes))
        it->second.bytes = sign * INT64_MAX;
    }
  };
  for (const auto& change : changes) {
    const meta::UsageChange c = WithOrphanCharge(change);
    // The former contents of a removed directory have changes of their own.
    const Usage weight = RemovesDirectory(c) ? Usage{.subdirs = 1} : WeightOf(c.inode, c.before);
    const Usage remote = c.after.is_dir && c.after.primary_parent ? Describe(c.inode).remote : Usage();
    if (c.before.primary_parent) count(c.before.primary_parent, weight + remote, -1);
    if (c.after.primary_parent) count(c.after.primary_parent, WeightOf(c.inode, c.after) + remote, +1);
    if (owner_quotas_ == 0) continue;
    for (const auto& [share, sign] : {std::pair(&c.before, -1), std::pair(&c.after, +1)}) {
      for (const InodeId owner : {share->user, share->group})
        count(owner, OwnWeight(*share, EffectiveBytes(c.inode, *share)), sign);
    }
  }
  return deltas;
}

Status UsageTree::Check(std::span<const meta::UsageChange> changes, meta::QuotaCredit credit) const {
  for (const auto& [node, delta] : Deltas(changes)) RETURN_IF_ERROR(CheckLimit(*node, delta, credit));
  return {};
}

std::vector<std::pair<QuotaUsage, meta::Allowance>> UsageTree::Growth(
    std::span<const meta::UsageChange> changes) const {
  const auto positive = [](int64_t n) { return static_cast<uint64_t>(std::max<int64_t>(n, 0)); };
  std::vector<std::pair<QuotaUsage, meta::Allowance>> growth;
  for (const auto& [node, delta] : Deltas(changes))
    growth.push_back({Describe(*node), {positive(delta.bytes), positive(delta.entries)}});
  return growth;
}

Status UsageTree::CheckWithExcess(std::span<const meta::UsageChange> changes) {
  std::vector<std::pair<InodeId, uint64_t>> excesses;
  for (const auto& [node, delta] : Deltas(changes)) {
    const Status fits = CheckLimit(*node, delta);
    if (fits.ok()) continue;
    RETURN_IF_ERROR(CheckLimit(*node, {.entries = delta.entries}));
    const uint64_t left = Describe(*node).Headroom().bytes;
    const uint64_t before = left == 0 && node->shared ? node->shared->excess_bytes : 0;
    const uint64_t excess = before + static_cast<uint64_t>(delta.bytes) - left;
    if (excess > kMaxQuotaExcess + node->quota.bytes / 16 || InjectedBug("quota_discards_write")) return fits;
    excesses.emplace_back(node->id, excess);
  }
  for (const auto& [subject, excess] : excesses) {
    auto& shared = forest_.NodeOf(subject)->shared;
    if (!shared) shared = std::make_unique<Node::Shared>();
    shared->excess_bytes = excess;
  }
  return {};
}

int64_t UsageTree::HeadroomBytes(const meta::UsageShare& share) const {
  const auto clamp = [](uint64_t bytes) {
    return static_cast<int64_t>(std::min<uint64_t>(bytes, kUnlimitedHeadroom));
  };
  int64_t headroom = kUnlimitedHeadroom;
  for (const InodeId subject : {share.primary_parent, share.user, share.group}) {
    for (const QuotaUsage& limit : QuotasAbove(subject)) {
      if (limit.quota.bytes == 0) continue;
      headroom = std::min(headroom, limit.proxy ? clamp(limit.Headroom().bytes)
                                                : clamp(limit.quota.bytes) - clamp(limit.total().bytes));
    }
  }
  return headroom;
}

Status UsageTree::Announce(InodeId file, const meta::UsageShare& share, uint64_t end, bool exactly,
                           bool checked) {
  if (const auto known = orphans_.find(file); known != orphans_.end()) {
    const uint64_t charged = known->second.bytes;
    const meta::UsageChange change{
        file, {.bytes = charged}, {.bytes = std::max(exactly ? share.bytes : charged, end)}};
    if (checked) RETURN_IF_ERROR(Check({&change, 1}));
    Apply({&change, 1});
  }
  if (!share.primary_parent || share.is_dir) return {};
  const uint64_t before = EffectiveBytes(file, share);
  const uint64_t after = exactly ? std::max(share.bytes, end) : std::max(before, end);
  if (after == before) return {};
  const bool counted = file <= counted_to_;
  if (checked && counted && quotas_ > 0 && after > before) {
    const Delta delta{.bytes = static_cast<int64_t>(after - before)};
    for (const InodeId subject : {share.primary_parent, share.user, share.group}) {
      for (const Node* at = forest_.Find(subject); at != nullptr; at = at->parent) {
        if (at->quota.any()) RETURN_IF_ERROR(CheckLimit(*at, delta));
      }
    }
  }
  for (const InodeId subject : {share.primary_parent, share.user, share.group}) {
    if (!counted || !subject) continue;
    forest_.SubtractFromAncestors(forest_.NodeOf(subject), {.bytes = before});
    forest_.AddToAncestors(forest_.NodeOf(subject), {.bytes = after});
  }
  if (after > share.bytes) {
    announced_[file] = after;
  } else {
    announced_.erase(file);
  }
  return {};
}

QuotaUsage UsageTree::Describe(const Node& node) {
  const Node::Shared shared = node.shared ? *node.shared : Node::Shared();
  return {node.id, node.quota, node.below, shared.remote, shared.elsewhere + shared.held, node.proxy};
}

QuotaUsage UsageTree::Describe(InodeId subject) const {
  const Node* node = forest_.Find(subject);
  return node != nullptr ? Describe(*node) : QuotaUsage{.dir = subject, .quota = {}, .used = {}};
}

void UsageTree::SetQuota(InodeId dir, const meta::Quota& quota) {
  Node* node = forest_.NodeOf(dir);
  quotas_ += quota.any();
  quotas_ -= node->quota.any();
  if (meta::IsOwnerSubject(dir)) owner_quotas_ = owner_quotas_ + quota.any() - node->quota.any();
  node->quota = quota;
}

std::vector<QuotaUsage> UsageTree::QuotasAbove(InodeId dir) const {
  std::vector<QuotaUsage> found;
  for (const Node* at = forest_.Find(dir); at != nullptr; at = at->parent) {
    if (at->quota.any()) found.push_back(Describe(*at));
  }
  return found;
}

std::vector<QuotaUsage> UsageTree::AllQuotas() const {
  std::vector<QuotaUsage> all;
  for (const auto& [id, node] : forest_.nodes()) {
    if (node.quota.any() && !node.proxy && !meta::IsOwnerSubject(id)) all.push_back(Describe(node));
  }
  std::ranges::sort(all, {}, &QuotaUsage::dir);
  return all;
}

std::vector<QuotaUsage> UsageTree::AllOwners() const {
  std::vector<QuotaUsage> all;
  for (const auto& [id, node] : forest_.nodes()) {
    if (meta::IsOwnerSubject(id) && !node.proxy && (node.quota.any() || Below(id) != Usage()))
      all.push_back(Describe(node));
  }
  std::ranges::sort(all, {}, &QuotaUsage::dir);
  return all;
}

std::vector<InodeId> UsageTree::Differences(const UsageTree& other, size_t max) const {
  std::vector<InodeId> differ;
  for (const UsageTree* tree : {this, &other}) {
    for (const auto& [id, node] : tree->forest_.nodes()) {
      if (Describe(id).used == other.Describe(id).used) continue;
      if (std::ranges::find(differ, id) == differ.end()) differ.push_back(id);
      if (differ.size() >= max) return differ;
    }
  }
  return differ;
}

// ---- Several copysets

InodeId UsageTree::FindUnresolved(InodeId subject) {
  for (const Node* at = IsLocal(subject) ? forest_.Find(subject) : forest_.NodeOf(subject); at != nullptr;
       at = at->parent) {
    if (at->proxy && !at->resolved) return at->id;
  }
  return {};
}

std::optional<InodeId> UsageTree::ParentOfProxy(InodeId proxy) {
  const Node* node = forest_.NodeOf(proxy);
  if (!node->resolved) return std::nullopt;
  return node->parent != nullptr ? node->parent->id : InodeId();
}

void UsageTree::ResolveProxy(InodeId proxy, InodeId parent) {
  Node* node = forest_.NodeOf(proxy);
  Node* above = parent ? forest_.NodeOf(parent) : nullptr;
  node->resolved = true;
  if (node->parent == above) return;
  if (above == nullptr) LiftOrphans(*node);
  forest_.DetachProxy(node);
  if (!forest_.BreakCycle(node, above)) {
    node->resolved = false;
    return forest_.MarkChanged(node);
  }
  forest_.SetParent(node, above);
  forest_.AddToAncestors(above, node->below);
}

bool UsageTree::EraseProxy(InodeId proxy) {
  const Node* node = forest_.Find(proxy);
  if (node == nullptr) return true;
  if (node->children > 0 || node->below != Usage()) return false;
  SetQuota(proxy, {});
  forest_.SetParent(forest_.NodeOf(proxy), nullptr);
  forest_.EraseIfChildless(proxy);
  return true;
}

void UsageTree::CopyProxiesAndOrphans(const UsageTree& other) {
  for (const auto& [id, node] : other.forest_.nodes()) {
    if (node.proxy && node.parent != nullptr) ResolveProxy(id, node.parent->id);
  }
  for (const auto& [file, share] : other.orphans_) ChargeOrphan(file, share);
}

void UsageTree::Share(InodeId subject, const Usage& remote, const meta::Allowance& elsewhere) {
  // A directory without a node has been removed, or has not been counted yet.
  if (forest_.Find(subject) == nullptr && !meta::IsOwnerSubject(subject) && subject != kRootInode) return;
  Node* node = forest_.NodeOf(subject);
  if (!node->shared) node->shared = std::make_unique<Node::Shared>();
  node->shared->remote = remote;
  node->shared->elsewhere = elsewhere;
}

void UsageTree::Hold(InodeId subject, const meta::Allowance& amount) {
  if (forest_.Find(subject) == nullptr) return;
  auto& shared = forest_.NodeOf(subject)->shared;
  if (!shared) shared = std::make_unique<Node::Shared>();
  shared->held = amount;
}

}  // namespace curvefs::metaserver
