#include "meta/copyset/usage_forest.h"

namespace curvefs::metaserver {

UsageForest::Node* UsageForest::NodeOf(InodeId dir) {
  Node& node = nodes_[dir];
  if (node.id == dir) return &node;
  node.id = dir;
  node.proxy = !IsLocal(dir);
  proxies_ += node.proxy;
  MarkChanged(&node);
  return &node;
}

const UsageForest::Node* UsageForest::Find(InodeId dir) const {
  auto found = nodes_.find(dir);
  return found == nodes_.end() ? nullptr : &found->second;
}

void UsageForest::EraseIfChildless(InodeId dir) {
  const auto found = nodes_.find(dir);
  if (found == nodes_.end() || found->second.children > 0) return;
  proxies_ -= found->second.proxy;
  nodes_.erase(found);
}

// Records may be corrupt or written by a client, so refuse to form a cycle. The worst result is wrong usage.
void UsageForest::SetParent(Node* node, Node* parent) {
  if (node->parent != nullptr) --std::exchange(node->parent, nullptr)->children;
  for (const Node* at = parent; at != nullptr; at = at->parent) {
    if (at == node) return;
  }
  node->parent = parent;
  if (parent != nullptr) ++parent->children;
}

void UsageForest::AddToAncestors(Node* from, const Usage& what) {
  for (Node* at = from; at != nullptr; at = at->parent) {
    at->below = at->below + what;
    MarkChanged(at);
  }
}

void UsageForest::SubtractFromAncestors(Node* from, const Usage& what) {
  for (Node* at = from; at != nullptr; at = at->parent) {
    at->below.files -= what.files;
    at->below.subdirs -= what.subdirs;
    at->below.bytes -= what.bytes;
    at->below.snapshot_bytes -= what.snapshot_bytes;
    MarkChanged(at);
  }
}

// The parent of a proxy may be outdated, and then contradict a newer move. Returns true if `node` can now get
// the parent `parent`.
bool UsageForest::BreakCycle(Node* node, Node* parent) {
  Node* proxy = nullptr;
  for (Node* at = parent; at != node; at = at->parent) {
    if (at == nullptr) return true;
    if (at->proxy) proxy = at;
  }
  if (proxy == nullptr) return false;
  DetachProxy(proxy);
  proxy->resolved = false;
  MarkChanged(proxy);
  return true;
}

void UsageForest::DetachProxy(Node* proxy) {
  SubtractFromAncestors(proxy->parent, proxy->below);
  SetParent(proxy, nullptr);
}

void UsageForest::MarkChanged(Node* node) {
  if (node->proxy && !std::exchange(node->changed, true)) changed_.push_back(node->id);
}

std::vector<InodeId> UsageForest::TakeChangedProxies() {
  std::erase_if(changed_, [this](InodeId id) {
    const auto found = nodes_.find(id);
    return found == nodes_.end() || !std::exchange(found->second.changed, false);
  });
  return std::exchange(changed_, {});
}

}  // namespace curvefs::metaserver
