// UsageTree holds the recursive usage and the quota of every directory, in memory.
//
// Every linked inode is charged once, to its primary parent (see meta::UsageShare) and all ancestors of that.
// A directory is not charged to itself. A file is charged its length, or its announced length if that is
// larger, so that dirty data counts before it is stored.
//
// The tree is built by adding the inodes in id order while mutations continue. Apply ignores a change to an
// inode that has not been added yet, because Add will see its result.
//
// Not thread-safe.
#pragma once

#include <cstdint>
#include <span>
#include <unordered_map>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "meta/delegation.h"
#include "meta/records.h"
#include "meta/txn.h"

namespace curvefs::metaserver {

struct Usage {
  uint64_t files = 0;    // All inodes other than directories.
  uint64_t subdirs = 0;  // Directories, excluding the directory itself.
  uint64_t bytes = 0;    // The total length of regular files.
  uint64_t entries() const { return files + subdirs; }
  friend bool operator==(const Usage&, const Usage&) = default;
};

// The quota of a directory and the usage that counts against it.
struct QuotaUsage {
  InodeId dir;
  meta::Quota quota;
  Usage used;

  // Returns the space that is left. It is UINT64_MAX in a dimension without a limit.
  meta::Allowance Headroom() const {
    const auto left = [](uint64_t limit, uint64_t n) {
      return limit == 0 ? UINT64_MAX : limit - std::min(limit, n);
    };
    return {left(quota.bytes, used.bytes), left(quota.inodes, used.entries())};
  }
};

class UsageTree {
 public:
  // `capacity` is the limit of the whole file system. Exceeding it gives kNoSpace instead of kQuotaExceeded.
  explicit UsageTree(const meta::Quota& capacity) { SetQuota(kRootInode, capacity); }
  UsageTree(const UsageTree&) = delete;
  UsageTree& operator=(const UsageTree&) = delete;

  // Counts an inode. Call it in ascending id order, and then call Complete.
  void Add(InodeId inode, const meta::UsageShare& share);
  // Declares that all inodes up to and including `inode` have been added.
  void AdvanceTo(InodeId inode) { counted_to_ = inode; }
  void Complete() { counted_to_ = InodeId(~uint64_t{0}); }
  InodeId counted_to() const { return counted_to_; }
  bool complete() const { return counted_to_ == InodeId(~uint64_t{0}); }
  // Copies the announced file lengths from another tree.
  void CopyAnnounced(const UsageTree& other) { announced_ = other.announced_; }

  // Fails with kNoSpace or kQuotaExceeded if the changes would exceed a limit. A change that does not
  // increase usage always passes.
  Status Check(std::span<const meta::UsageChange> changes) const;
  // Returns the quotas that the changes affect, each with its usage before them and its net increase.
  std::vector<std::pair<QuotaUsage, meta::Allowance>> Growth(
      std::span<const meta::UsageChange> changes) const;
  void Apply(std::span<const meta::UsageChange> changes);

  // Announces that a file will be `end` bytes long once its dirty data is stored. `share` is the file's
  // stored charge. An earlier, larger announcement stays in effect unless `exactly` is set. With `checked`,
  // fails like Check if the growth exceeds a limit.
  Status Announce(InodeId file, const meta::UsageShare& share, uint64_t end, bool exactly, bool checked);

  Usage Below(InodeId dir) const;  // Returns zeros for an unknown directory.
  void SetQuota(InodeId dir, const meta::Quota& quota);
  bool has_quotas() const { return quotas_ > 0; }
  // Returns the quotas of `dir` and its ancestors, nearest first.
  std::vector<QuotaUsage> QuotasAbove(InodeId dir) const;
  std::vector<QuotaUsage> AllQuotas() const;  // Sorted by inode id.
  // Returns up to `max` directories whose usage differs between the two trees.
  std::vector<InodeId> Differences(const UsageTree& other, size_t max) const;

 private:
  struct Node {
    InodeId id;
    Node* parent = nullptr;  // Null for the root and while unknown. The parent links have no cycle.
    size_t children = 0;     // A node is not erased while it has children.
    Usage below;
    meta::Quota quota;
  };
  struct Delta {
    int64_t entries = 0, bytes = 0;
  };
  Node* NodeOf(InodeId dir);
  const Node* Find(InodeId dir) const;
  uint64_t EffectiveBytes(InodeId inode, const meta::UsageShare& share) const;
  Usage WeightOf(InodeId inode, const meta::UsageShare& share) const;
  std::vector<std::pair<const Node*, Delta>> Deltas(std::span<const meta::UsageChange> changes) const;
  void ApplyOne(const meta::UsageChange& change);
  static void SetParent(Node* node, Node* parent);
  static void AddToAncestors(Node* from, const Usage& what);
  static void SubtractFromAncestors(Node* from, const Usage& what);
  static Status CheckLimit(const Node& node, const Delta& delta);

  std::unordered_map<InodeId, Node> nodes_;
  std::unordered_map<InodeId, uint64_t> announced_;  // Files with dirty data past their length.
  size_t quotas_ = 0;
  InodeId counted_to_;
};

}  // namespace curvefs::metaserver
