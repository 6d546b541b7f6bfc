// UsageTree holds the recursive usage and the quota of every directory, in memory.
//
// Every linked inode is charged once, to its primary parent (see meta::UsageShare) and all ancestors of that.
// A directory is not charged to itself. A file is charged its length, or its announced length if that is
// larger, so that dirty data counts before it is stored.
// An orphan is charged only between ChargeOrphan and ReleaseOrphan.
//
// The tree is built by adding the inodes in id order while mutations continue. Apply ignores a change to an
// inode that has not been added yet, because Add will see its result.
//
// An inode is also charged to its user and its group, which are nodes without a parent
// (meta/model/owner_subject.h).
//
// If the file system spans several copysets, the tree counts only this copyset's inodes. A subject that
// belongs to another copyset appears as a *proxy*, whose parent and quota UsageSubscriber supplies. See
// docs/design/metadata.md.
//
// Not thread-safe.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <unordered_map>
#include <utility>
#include <vector>

#include "common/base/ids.h"
#include "common/base/limits.h"
#include "common/base/status.h"
#include "meta/copyset/usage_forest.h"
#include "meta/model/delegation.h"
#include "meta/model/records.h"
#include "meta/model/txn.h"

namespace curvefs::metaserver {

// The quota of a subject and the usage that counts against it.
struct QuotaUsage {
  InodeId dir;
  meta::Quota quota;
  Usage used;                   // By this copyset.
  Usage remote{};               // By other copysets. Unknown, and zero, for a proxy.
  meta::Allowance elsewhere{};  // The part of the quota that is left to other copysets, or is held.
  bool proxy = false;

  Usage total() const { return used + remote; }

  // Returns the space that is left to this copyset. It is UINT64_MAX in a dimension without a limit.
  meta::Allowance Headroom() const {
    const auto left = [](uint64_t limit, uint64_t n) {
      return limit == 0 ? UINT64_MAX : limit - std::min(limit, n);
    };
    return {left(quota.bytes, used.bytes + elsewhere.bytes),
            left(quota.inodes, used.entries() + elsewhere.inodes)};
  }
};

class UsageTree {
 public:
  // `capacity` is the limit of the whole file system. Exceeding it gives kNoSpace instead of kQuotaExceeded.
  // `partitions` are those of this copyset. If it is empty, there are no proxies.
  explicit UsageTree(const meta::Quota& capacity, std::set<PartitionId> partitions = {})
      : forest_(std::move(partitions)) {
    if (IsLocal(kRootInode)) SetQuota(kRootInode, capacity);
  }
  UsageTree(const UsageTree&) = delete;
  UsageTree& operator=(const UsageTree&) = delete;

  // Counts an inode. Call it in ascending id order, and then call Complete.
  void Add(InodeId inode, const meta::UsageShare& share);
  void Complete() { counted_to_ = InodeId(~uint64_t{0}); }
  InodeId counted_to() const { return counted_to_; }
  bool complete() const { return counted_to_ == InodeId(~uint64_t{0}); }
  // Copies the announced file lengths from another tree.
  void CopyAnnounced(const UsageTree& other) { announced_ = other.announced_; }
  // Copies the parents of proxies and the charges of orphans, which a count of the inodes cannot find.
  void CopyProxiesAndOrphans(const UsageTree& other);

  // Fails with kNoSpace or kQuotaExceeded if the changes would exceed a limit. A change that does not
  // increase usage always passes.
  Status Check(std::span<const meta::UsageChange> changes, meta::QuotaCredit credit = {}) const;
  // Like Check, but lets growth exceed a byte limit. From the moment that a limit is reached, at most
  // kMaxQuotaExcess bytes plus a sixteenth of the limit pass in this way.
  Status CheckWithExcess(std::span<const meta::UsageChange> changes);
  // Returns how many bytes a file with this charge may grow by, as far as this copyset knows. The result is
  // negative if a limit is exceeded, and kUnlimitedHeadroom if none applies.
  int64_t HeadroomBytes(const meta::UsageShare& share) const;
  // Returns the quotas that the changes affect, each with its usage before them and its net increase.
  std::vector<std::pair<QuotaUsage, meta::Allowance>> Growth(
      std::span<const meta::UsageChange> changes) const;
  void Apply(std::span<const meta::UsageChange> changes);

  // Announces that a file will be `end` bytes long once its dirty data is stored. `share` is the file's
  // stored charge. An earlier, larger announcement stays in effect unless `exactly` is set. With `checked`,
  // fails like Check if the growth exceeds a limit.
  Status Announce(InodeId file, const meta::UsageShare& share, uint64_t end, bool exactly, bool checked);

  // Charges a file without a name, regardless of any limit. Apply then follows its length, and moves the
  // charge upward if the directory is removed. If the file is charged already, only its owners are updated.
  void ChargeOrphan(InodeId file, meta::UsageShare share);
  void ReleaseOrphan(InodeId file);  // Does nothing unless the file is charged as an orphan.
  meta::UsageShare ChargeOf(const meta::Inode& inode) const;  // Like meta::ShareOf, but knows the orphans.
  meta::Allowance orphaned() const { return orphaned_; }      // The sum of their charges.

  // These return zeros for an unknown subject. Below includes the usage in other copysets.
  Usage Below(InodeId dir) const { return Describe(dir).total(); }
  QuotaUsage Describe(InodeId subject) const;
  void SetQuota(InodeId dir, const meta::Quota& quota);
  bool has_quotas() const { return quotas_ > 0; }
  // Whether any user or group of the file system has a quota, including those that are not in this tree.
  bool has_owner_quotas() const { return owner_quotas_ > 0 || remote_owner_quotas_; }
  // Returns the quotas of `dir` and its ancestors, nearest first.
  std::vector<QuotaUsage> QuotasAbove(InodeId dir) const;
  // These return the directories that have a quota, and the users and groups that have a quota or any usage.
  // The results omit proxies and are sorted by id.
  std::vector<QuotaUsage> AllQuotas() const;
  std::vector<QuotaUsage> AllOwners() const;
  // Returns up to `max` directories whose usage differs between the two trees.
  std::vector<InodeId> Differences(const UsageTree& other, size_t max) const;

  // ---- Several copysets
  const std::set<PartitionId>& partitions() const { return forest_.partitions(); }
  bool IsLocal(InodeId subject) const { return forest_.IsLocal(subject); }
  bool has_proxies() const { return forest_.has_proxies(); }
  // Returns the first proxy at or above `subject` whose parent is unknown, or 0. Creates the node of a proxy.
  InodeId FindUnresolved(InodeId subject);
  // Returns the parent of a proxy, which is 0 if it has none, or nullopt if that is unknown. Creates its
  // node.
  std::optional<InodeId> ParentOfProxy(InodeId proxy);
  // Sets the parent of a proxy, or 0. If that would close a cycle, some proxy on it becomes unresolved.
  void ResolveProxy(InodeId proxy, InodeId parent);
  // Removes a proxy unless it has usage or children. Returns true if the proxy no longer exists.
  bool EraseProxy(InodeId proxy);
  // Sets QuotaUsage::remote and QuotaUsage::elsewhere. A local directory also starts to report its moves.
  void Share(InodeId subject, const Usage& remote, const meta::Allowance& elsewhere);
  // Adds `amount` to QuotaUsage::elsewhere, in place of the amount of the last call.
  void Hold(InodeId subject, const meta::Allowance& amount);
  void set_remote_owner_quotas(bool any) { remote_owner_quotas_ = any; }
  // Returns and clears the proxies that are new or unresolved or whose usage has changed.
  std::vector<InodeId> TakeChangedProxies() { return forest_.TakeChangedProxies(); }
  // Returns and clears the shared directories that have been moved or removed.
  std::vector<InodeId> TakeMovedDirectories() { return std::exchange(moved_, {}); }
  bool has_moved_directories() const { return !moved_.empty(); }
  // Records that a shared directory has been moved or removed. The caller must do this while the tree is
  // incomplete, because the tree then does not know which directories are shared.
  void NoteMoved(InodeId dir) { moved_.push_back(dir); }

 private:
  using Node = UsageForest::Node;
  struct Delta {
    int64_t entries = 0, bytes = 0;
  };
  uint64_t EffectiveBytes(InodeId inode, const meta::UsageShare& share) const;
  Usage WeightOf(InodeId inode, const meta::UsageShare& share) const;
  std::vector<std::pair<const Node*, Delta>> Deltas(std::span<const meta::UsageChange> changes) const;
  void ApplyOne(const meta::UsageChange& change);
  meta::UsageChange WithOrphanCharge(const meta::UsageChange& change) const;
  void LiftOrphans(const Node& removed);
  static QuotaUsage Describe(const Node& node);
  static Status CheckLimit(const Node& node, const Delta& delta, meta::QuotaCredit credit = {});

  UsageForest forest_;
  std::unordered_map<InodeId, uint64_t> announced_;        // Files with dirty data past their length.
  std::unordered_map<InodeId, meta::UsageShare> orphans_;  // Their bytes include dirty data.
  meta::Allowance orphaned_;
  size_t quotas_ = 0, owner_quotas_ = 0;
  bool remote_owner_quotas_ = false;
  std::vector<InodeId> moved_;
  InodeId counted_to_;
};

}  // namespace curvefs::metaserver
