#include "metaserver/usage.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/format.h"

namespace curvefs::metaserver {
namespace {

bool RemovesDirectory(const meta::UsageChange& change) {
  return change.before.is_dir && !change.after.primary_parent;
}

}  // namespace

UsageTree::Node* UsageTree::NodeOf(InodeId dir) {
  Node& node = nodes_[dir];
  node.id = dir;
  return &node;
}

const UsageTree::Node* UsageTree::Find(InodeId dir) const {
  auto found = nodes_.find(dir);
  return found == nodes_.end() ? nullptr : &found->second;
}

uint64_t UsageTree::EffectiveBytes(InodeId inode, const meta::UsageShare& share) const {
  if (announced_.empty()) return share.bytes;
  auto found = announced_.find(inode);
  return found == announced_.end() ? share.bytes : std::max(share.bytes, found->second);
}

// Returns what the inode is charged to its primary parent: itself and, for a directory, its whole subtree.
Usage UsageTree::WeightOf(InodeId inode, const meta::UsageShare& share) const {
  if (!share.is_dir) return {.files = 1, .bytes = EffectiveBytes(inode, share)};
  const Node* node = Find(inode);
  Usage weight = node != nullptr ? node->below : Usage();
  ++weight.subdirs;
  return weight;
}

// Records may be corrupt or written by a client, so refuse to form a cycle. The worst result is wrong usage.
void UsageTree::SetParent(Node* node, Node* parent) {
  if (node->parent != nullptr) --std::exchange(node->parent, nullptr)->children;
  for (const Node* at = parent; at != nullptr; at = at->parent) {
    if (at == node) return;
  }
  node->parent = parent;
  if (parent != nullptr) ++parent->children;
}

void UsageTree::AddToAncestors(Node* from, const Usage& what) {
  for (Node* at = from; at != nullptr; at = at->parent) {
    at->below.files += what.files;
    at->below.subdirs += what.subdirs;
    at->below.bytes += what.bytes;
  }
}

void UsageTree::SubtractFromAncestors(Node* from, const Usage& what) {
  for (Node* at = from; at != nullptr; at = at->parent) {
    at->below.files -= what.files;
    at->below.subdirs -= what.subdirs;
    at->below.bytes -= what.bytes;
  }
}

void UsageTree::Add(InodeId inode, const meta::UsageShare& share) {
  counted_to_ = inode;
  if (share.primary_parent) ApplyOne({inode, {}, share});
}

void UsageTree::ApplyOne(const meta::UsageChange& change) {
  const meta::UsageShare &before = change.before, &after = change.after;
  if (before.primary_parent) {
    SubtractFromAncestors(NodeOf(before.primary_parent), WeightOf(change.inode, before));
    if (before.is_dir) SetParent(NodeOf(change.inode), nullptr);
  }
  if (!after.primary_parent) {
    announced_.erase(change.inode);
    if (auto node = nodes_.find(change.inode); before.is_dir && node != nodes_.end()) {
      SetQuota(change.inode, {});
      SetParent(&node->second, nullptr);
      if (node->second.children == 0) nodes_.erase(node);
    }
    return;
  }
  if (after.bytes < before.bytes) announced_.erase(change.inode);  // Truncation discards dirty data.
  AddToAncestors(NodeOf(after.primary_parent), WeightOf(change.inode, after));
  if (after.is_dir) SetParent(NodeOf(change.inode), NodeOf(after.primary_parent));
  if (auto a = announced_.find(change.inode); a != announced_.end() && a->second <= after.bytes)
    announced_.erase(a);
}

void UsageTree::Apply(std::span<const meta::UsageChange> changes) {
  for (const auto& c : changes) {
    if (c.inode <= counted_to_ && !RemovesDirectory(c)) ApplyOne(c);
  }
  // A directory goes after its former contents. Its node stays while that of a subdirectory refers to it.
  for (auto c = changes.rbegin(); c != changes.rend(); ++c) {
    if (c->inode <= counted_to_ && RemovesDirectory(*c)) ApplyOne(*c);
  }
  for (const auto& c : changes) {
    const auto node = RemovesDirectory(c) && c.inode <= counted_to_ ? nodes_.find(c.inode) : nodes_.end();
    if (node != nodes_.end() && node->second.children == 0) nodes_.erase(node);
  }
}

Status UsageTree::CheckLimit(const Node& node, const Delta& delta) {
  const auto over = [](uint64_t used, int64_t more, uint64_t limit) {
    return more > 0 && limit > 0 && (used >= limit || static_cast<uint64_t>(more) > limit - used);
  };
  const bool bytes = over(node.below.bytes, delta.bytes, node.quota.bytes);
  if (!bytes && !over(node.below.entries(), delta.entries, node.quota.inodes)) return {};
  const char* unit = bytes ? "bytes" : "inodes";
  const uint64_t limit = bytes ? node.quota.bytes : node.quota.inodes;
  if (node.id == kRootInode) {
    return {Code::kNoSpace,
            fmt::format("the file system has reached its limit of {} {}; delete files or raise the limit",
                        limit, unit)};
  }
  return {Code::kQuotaExceeded,
          fmt::format("directory {} has reached its quota of {} {}; delete files or raise the quota", node.id,
                      limit, unit)};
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
    for (const Node* at = Find(dir); at != nullptr; at = at->parent) {
      if (!at->quota.any()) continue;
      auto it = std::ranges::find(deltas, at, [](const auto& d) { return d.first; });
      if (it == deltas.end()) it = deltas.insert(it, {at, {}});
      it->second.entries += sign * static_cast<int64_t>(weight.entries());
      it->second.bytes += sign * static_cast<int64_t>(weight.bytes);
    }
  };
  for (const auto& c : changes) {
    // The former contents of a removed directory have changes of their own.
    const Usage weight = RemovesDirectory(c) ? Usage{.subdirs = 1} : WeightOf(c.inode, c.before);
    if (c.before.primary_parent) count(c.before.primary_parent, weight, -1);
    if (c.after.primary_parent) count(c.after.primary_parent, WeightOf(c.inode, c.after), +1);
  }
  return deltas;
}

Status UsageTree::Check(std::span<const meta::UsageChange> changes) const {
  for (const auto& [node, delta] : Deltas(changes)) RETURN_IF_ERROR(CheckLimit(*node, delta));
  return {};
}

std::vector<std::pair<QuotaUsage, meta::Allowance>> UsageTree::Growth(
    std::span<const meta::UsageChange> changes) const {
  const auto positive = [](int64_t n) { return static_cast<uint64_t>(std::max<int64_t>(n, 0)); };
  std::vector<std::pair<QuotaUsage, meta::Allowance>> growth;
  for (const auto& [node, delta] : Deltas(changes))
    growth.push_back(
        {{node->id, node->quota, node->below}, {positive(delta.bytes), positive(delta.entries)}});
  return growth;
}

Status UsageTree::Announce(InodeId file, const meta::UsageShare& share, uint64_t end, bool exactly,
                           bool checked) {
  if (!share.primary_parent || share.is_dir) return {};
  const uint64_t before = EffectiveBytes(file, share);
  const uint64_t after = exactly ? std::max(share.bytes, end) : std::max(before, end);
  if (after == before) return {};
  const bool counted = file <= counted_to_;
  if (checked && counted && quotas_ > 0 && after > before) {
    const Delta delta{.bytes = static_cast<int64_t>(after - before)};
    for (const Node* at = Find(share.primary_parent); at != nullptr; at = at->parent) {
      if (at->quota.any()) RETURN_IF_ERROR(CheckLimit(*at, delta));
    }
  }
  if (counted) {
    SubtractFromAncestors(NodeOf(share.primary_parent), {.bytes = before});
    AddToAncestors(NodeOf(share.primary_parent), {.bytes = after});
  }
  if (after > share.bytes) {
    announced_[file] = after;
  } else {
    announced_.erase(file);
  }
  return {};
}

Usage UsageTree::Below(InodeId dir) const {
  const Node* node = Find(dir);
  return node != nullptr ? node->below : Usage();
}

void UsageTree::SetQuota(InodeId dir, const meta::Quota& quota) {
  Node* node = NodeOf(dir);
  quotas_ += quota.any();
  quotas_ -= node->quota.any();
  node->quota = quota;
}

std::vector<QuotaUsage> UsageTree::QuotasAbove(InodeId dir) const {
  std::vector<QuotaUsage> found;
  for (const Node* at = Find(dir); at != nullptr; at = at->parent) {
    if (at->quota.any()) found.push_back({at->id, at->quota, at->below});
  }
  return found;
}

std::vector<QuotaUsage> UsageTree::AllQuotas() const {
  std::vector<QuotaUsage> all;
  for (const auto& [id, node] : nodes_) {
    if (node.quota.any()) all.push_back({id, node.quota, node.below});
  }
  std::ranges::sort(all, {}, &QuotaUsage::dir);
  return all;
}

std::vector<InodeId> UsageTree::Differences(const UsageTree& other, size_t max) const {
  std::vector<InodeId> differ;
  for (const UsageTree* tree : {this, &other}) {
    for (const auto& [id, node] : tree->nodes_) {
      if (Below(id) == other.Below(id)) continue;
      if (std::ranges::find(differ, id) == differ.end()) differ.push_back(id);
      if (differ.size() >= max) return differ;
    }
  }
  return differ;
}

}  // namespace curvefs::metaserver
