// UsageTracker maintains the directory usage of one file system and enforces its quotas. The standalone
// copyset and the replicated copyset both use it.
//
// Usage is not persisted (see docs/design/metadata.md). After Start, the owner calls CountSlice until
// counting() is false. Mutations may continue in between, provided that the owner passes each one to Apply.
// Quotas are enforced only after the count is complete. A recount builds a second UsageTree in the same way,
// to verify or repair the first.
//
// Not thread-safe. Every `state` argument must contain exactly the mutations that were passed to Apply.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <vector>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/copyset/usage.h"
#include "meta/kv/view.h"
#include "meta/model/records.h"
#include "meta/model/txn.h"

namespace curvefs::metaserver {

class UsageTracker {
 public:
  // The number of inodes to count in one step while requests are waiting.
  static constexpr size_t kCountSlice = 2'000;
  // The maximum number of directories that FinishRecount returns.
  static constexpr size_t kMaxMismatches = 1'000;

  // Returns true if the file system has a capacity limit, or if this state has any other quota.
  static Result<bool> HasQuotas(const kv::View& state, const meta::SuperBlock& super);

  // Discards all counters, loads the quotas and starts counting. Changes nothing if it fails.
  Status Start(const kv::View& state, const meta::SuperBlock& super);
  // Discards all counters.
  void Stop();
  bool started() const { return tree_ != nullptr; }

  // Returns true while the first count or a recount is incomplete.
  bool counting() const { return IncompleteTree() != nullptr; }
  // Counts up to `max_inodes` more inodes. Does nothing unless counting().
  Status CountSlice(const kv::View& state, FsId fs, size_t max_inodes);
  // Returns the counters, or null until the first count is complete.
  const UsageTree* usage() const { return tree_ && tree_->complete() ? tree_.get() : nullptr; }
  // Returns the counters even while they are incomplete. Requires started().
  UsageTree& tree() const { return *tree_; }
  // Changes whenever tree() is replaced.
  uint64_t generation() const { return generation_; }

  // Returns how `txn` changes usage, for a later call to Apply. Fails with kNoSpace or kQuotaExceeded if the
  // transaction would exceed a quota.
  Result<std::vector<meta::UsageChange>> Check(meta::Txn& txn);
  void Apply(std::span<const meta::UsageChange> changes);
  // Records a quota that WriteQuota has persisted.
  void SetQuota(InodeId dir, const meta::Quota& quota);
  // Charges file data that is written but not yet stored. See UsageTree::Announce. With `exactly`, no limit
  // is checked.
  Status AnnounceLength(const meta::Inode& file, uint64_t end, bool exactly);
  // If the file is an orphan and any quota exists, charges it to its owners and to the nearest of its former
  // ancestors that still exists. UsageTree::ReleaseOrphan ends that.
  void ChargeOrphan(const meta::Reader& state, InodeId file);

  // Starts a recount. Requires usage() != nullptr.
  Status StartRecount(const kv::View& state, const meta::SuperBlock& super);
  bool has_recount() const { return recount_ != nullptr; }
  void CancelRecount() { recount_.reset(); }
  // Returns the directories whose counters differ from the recount. With `repair`, the recount replaces the
  // counters. Requires has_recount() && !counting().
  std::vector<InodeId> FinishRecount(bool repair);

 private:
  UsageTree* IncompleteTree() const;

  std::unique_ptr<UsageTree> tree_;
  std::unique_ptr<UsageTree> recount_;  // Null whenever tree_ is null.
  uint64_t generation_ = 0;
};

// Returns true if `subject` is a user, a group, or a directory that has not been removed.
bool SubjectExists(const meta::Reader& state, InodeId subject);

// Adds a quota change for `dir`, which may also be a user or a group, to `txn`. A zero quota removes the
// limits. The quota of the root directory is the capacity of the file system; in that case *super receives
// the updated super block. Fails with kNotFound or kNotDirectory.
Status WriteQuota(meta::Txn& txn, InodeId dir, const meta::Quota& quota, meta::SuperBlock* super);

}  // namespace curvefs::metaserver
