// UsageForest holds the nodes of a UsageTree. It maintains their parent links, propagates usage along them,
// and records which proxies have changed. UsageTree decides what is charged to which node. Not thread-safe.
#pragma once

#include <cstdint>
#include <memory>
#include <set>
#include <unordered_map>
#include <utility>
#include <vector>

#include "common/base/ids.h"
#include "meta/model/delegation.h"
#include "meta/model/records.h"

namespace curvefs::metaserver {

struct Usage {
  uint64_t files = 0;           // All inodes other than directories.
  uint64_t subdirs = 0;         // Directories, excluding the directory itself.
  uint64_t bytes = 0;           // The total length of regular files, plus `snapshot_bytes`.
  uint64_t snapshot_bytes = 0;  // See meta::Inode. It is known only for this copyset.
  uint64_t entries() const { return files + subdirs; }
  meta::Allowance amount() const { return {bytes, entries()}; }
  friend Usage operator+(const Usage& a, const Usage& b) {
    return {a.files + b.files, a.subdirs + b.subdirs, a.bytes + b.bytes, a.snapshot_bytes + b.snapshot_bytes};
  }
  friend bool operator==(const Usage&, const Usage&) = default;
};

class UsageForest {
 public:
  struct Node {
    InodeId id;
    Node* parent = nullptr;  // Null for the root and while unknown. The parent links have no cycle.
    uint32_t children = 0;   // A node is not erased while it has children.
    bool proxy = false, resolved = false, changed = false;  // The last two apply only to a proxy.
    Usage below;
    meta::Quota quota;
    struct Shared {
      Usage remote;
      meta::Allowance elsewhere, held;
      uint64_t excess_bytes = 0;  // See CheckWithExcess.
    };
    std::unique_ptr<Shared> shared;  // Null for most nodes.
  };

  explicit UsageForest(std::set<PartitionId> partitions) : partitions_(std::move(partitions)) {}

  const std::set<PartitionId>& partitions() const { return partitions_; }
  bool IsLocal(InodeId subject) const {
    return partitions_.empty() || partitions_.contains(PartitionOf(subject));
  }
  bool has_proxies() const { return proxies_ > 0; }
  const std::unordered_map<InodeId, Node>& nodes() const { return nodes_; }

  Node* NodeOf(InodeId dir);  // Creates the node if necessary.
  const Node* Find(InodeId dir) const;
  // Erases a node that has no parent. Does nothing if it has children or does not exist.
  void EraseIfChildless(InodeId dir);
  void SetParent(Node* node, Node* parent);            // Moves no usage.
  void AddToAncestors(Node* from, const Usage& what);  // The ancestors include `from`.
  void SubtractFromAncestors(Node* from, const Usage& what);
  bool BreakCycle(Node* node, Node* parent);
  void DetachProxy(Node* proxy);
  void MarkChanged(Node* node);
  std::vector<InodeId> TakeChangedProxies();

 private:
  const std::set<PartitionId> partitions_;
  std::unordered_map<InodeId, Node> nodes_;
  size_t proxies_ = 0;
  std::vector<InodeId> changed_;
};

}  // namespace curvefs::metaserver
