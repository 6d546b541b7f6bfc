#include "meta/copyset/usage_tracker.h"

#include <string>
#include <string_view>
#include <utility>

#include "meta/copyset/space.h"
#include "meta/model/keys.h"
#include "meta/model/lock_guard.h"
#include "meta/model/owner_subject.h"

namespace curvefs::metaserver {
namespace {

Result<std::set<PartitionId>> LocalPartitions(const kv::View& state, FsId fs) {
  ASSIGN_OR_RETURN(const auto listed, ListPartitions(state, fs));
  std::set<PartitionId> partitions(listed.begin(), listed.end());
  partitions.emplace(0);
  // Every copyset has a super block, whose key is in partition 0.
  const Status root = meta::CheckPartitionPresent(state, fs, PartitionId(0));
  if (!root.ok() && root.code() != Code::kWrongPartition) return Fail(root);
  if (!root.ok()) partitions.erase(PartitionId(0));
  return partitions;
}

// Returns a tree that has the quotas of the file system but has not counted any inode.
Result<std::unique_ptr<UsageTree>> NewUsageTree(const kv::View& state, const meta::SuperBlock& super) {
  ASSIGN_OR_RETURN(std::set<PartitionId> partitions, LocalPartitions(state, super.fs));
  auto tree = std::make_unique<UsageTree>(meta::Quota{super.capacity_bytes, super.capacity_inodes},
                                          std::move(partitions));
  for (const PartitionId partition : tree->partitions()) {
    const std::string begin = meta::KindPrefix(super.fs, partition, meta::KeyKind::kQuota);
    RETURN_IF_ERROR(state.ScanPrefix(begin, [&](std::string_view key, std::string_view value) {
      meta::ParsedKey parsed;
      auto quota = meta::DecodeQuota(value);
      if (quota && meta::ParseKey(key, &parsed)) tree->SetQuota(parsed.inode, *quota);
      return true;
    }));
  }
  return tree;
}

}  // namespace

Result<bool> UsageTracker::HasQuotas(const kv::View& state, const meta::SuperBlock& super) {
  if (super.capacity_bytes > 0 || super.capacity_inodes > 0) return true;
  ASSIGN_OR_RETURN(const std::unique_ptr<UsageTree> tree, NewUsageTree(state, super));
  return tree->has_quotas();
}

Status UsageTracker::Start(const kv::View& state, const meta::SuperBlock& super) {
  ASSIGN_OR_RETURN(tree_, NewUsageTree(state, super));
  ++generation_;
  recount_.reset();
  return {};
}

void UsageTracker::Stop() {
  tree_.reset();
  recount_.reset();
}

UsageTree* UsageTracker::IncompleteTree() const {
  for (UsageTree* tree : {tree_.get(), recount_.get()}) {
    if (tree != nullptr && !tree->complete()) return tree;
  }
  return nullptr;
}

Status UsageTracker::CountSlice(const kv::View& state, FsId fs, size_t max_inodes) {
  UsageTree* tree = IncompleteTree();
  if (tree == nullptr) return {};
  size_t seen = 0;
  Status failure;
  const auto count = [&](std::string_view key, std::string_view value) {
    meta::ParsedKey parsed;
    if (!meta::ParseKey(key, &parsed)) return true;
    auto inode = meta::DecodeInode(parsed.inode, value);
    if (!inode) {
      failure = inode.error();
      return false;
    }
    tree->Add(parsed.inode, meta::ShareOf(*inode));
    return ++seen < max_inodes;
  };
  for (const PartitionId partition : tree->partitions()) {
    const InodeId next = std::max(InodeId(tree->counted_to().value + 1), MakeInodeId(partition, 0));
    if (PartitionOf(next) != partition || seen >= max_inodes) continue;
    const std::string end = kv::PrefixEnd(meta::KindPrefix(fs, partition, meta::KeyKind::kInode));
    RETURN_IF_ERROR(state.Scan(meta::InodeKey(fs, next), end, count));
    RETURN_IF_ERROR(failure);
  }
  if (seen < max_inodes) tree->Complete();
  return {};
}

Result<std::vector<meta::UsageChange>> UsageTracker::Check(meta::Txn& txn) {
  std::vector<meta::UsageChange> changes;
  if (!tree_) return changes;
  changes = txn.usage_changes();
  // Txn::PutInode charges an inherited hard link to the root of a fork if in doubt. It must not escape a
  // quota.
  for (const auto& [id, before, after] :
       txn.fs().root != kRootInode ? changes : std::vector<meta::UsageChange>()) {
    if (after.primary_parent != txn.fs().root || !before.primary_parent ||
        before.primary_parent == after.primary_parent || tree_->QuotasAbove(before.primary_parent).empty())
      continue;
    meta::Inode file = txn.GetInode(id).value_or(meta::Inode());
    if (file.anchor != txn.fs().root || file.parent != before.primary_parent) continue;
    file.anchor = kRootInode;
    txn.PutInode(file);
    changes = txn.usage_changes();
  }
  if (!tree_->complete() || txn.bypasses_quotas()) return changes;
  if (txn.required_space()) RETURN_IF_ERROR(tree_->Check(txn.changes_to_check(), txn.quota_credit()));
  RETURN_IF_ERROR(txn.allows_quota_excess() ? tree_->CheckWithExcess(changes)
                                            : tree_->Check(changes, txn.quota_credit()));
  return changes;
}

void UsageTracker::Apply(std::span<const meta::UsageChange> changes) {
  if (tree_) tree_->Apply(changes);
  if (recount_) recount_->Apply(changes);
}

void UsageTracker::SetQuota(InodeId dir, const meta::Quota& quota) {
  if (tree_) tree_->SetQuota(dir, quota);
  if (recount_) recount_->SetQuota(dir, quota);
}

Status UsageTracker::AnnounceLength(const meta::Inode& file, uint64_t end, bool exactly) {
  if (!tree_ || !file.is_file()) return {};
  const meta::UsageShare share = meta::ShareOf(file);
  RETURN_IF_ERROR(tree_->Announce(file.id, share, end, exactly, /*checked=*/tree_->complete() && !exactly));
  if (recount_) (void)recount_->Announce(file.id, share, end, exactly, /*checked=*/false);
  return {};
}

void UsageTracker::ChargeOrphan(const meta::Reader& state, InodeId file) {
  if (!tree_ || (!tree_->has_quotas() && !tree_->has_owner_quotas())) return;
  const meta::Inode orphan = state.GetInode(file).value_or(meta::Inode());
  if (!orphan.is_file() || orphan.nlink > 0 || (orphan.flags & meta::kRetired) != 0) return;
  InodeId dir = orphan.former_parent;
  for (int steps = 0; dir && tree_->IsLocal(dir) && steps < meta::kMaxAncestorWalk; ++steps) {
    const meta::Inode ancestor = state.GetInode(dir).value_or(meta::Inode());
    if (ancestor.nlink > 0) break;
    dir = ancestor.former_parent;
  }
  meta::UsageShare share = meta::ShareIn(dir ? dir : orphan.anchor ? orphan.anchor : kRootInode, orphan);
  // The orphan may have grown, or its space may have been reused, while it was not charged. Charging more
  // than fits would take the space of other tenants, and a link would retain it without a check.
  for (const QuotaUsage& limit : tree_->QuotasAbove(orphan.anchor ? orphan.anchor : share.primary_parent)) {
    if (limit.Headroom().inodes == 0) return;
    share.bytes = std::min(share.bytes, limit.Headroom().bytes);
  }
  tree_->ChargeOrphan(file, share);
}

Status UsageTracker::StartRecount(const kv::View& state, const meta::SuperBlock& super) {
  CURVEFS_CHECK(usage() != nullptr);
  ASSIGN_OR_RETURN(recount_, NewUsageTree(state, super));
  recount_->CopyAnnounced(*tree_);
  return {};
}

std::vector<InodeId> UsageTracker::FinishRecount(bool repair) {
  CURVEFS_CHECK(has_recount() && !counting());
  recount_->CopyProxiesAndOrphans(*tree_);
  std::vector<InodeId> mismatches = tree_->Differences(*recount_, kMaxMismatches);
  if (repair && !mismatches.empty()) {
    tree_ = std::move(recount_);
    ++generation_;
  }
  recount_.reset();
  return mismatches;
}

bool SubjectExists(const meta::Reader& state, InodeId subject) {
  return meta::IsOwnerSubject(subject) || state.GetInode(subject).value_or(meta::Inode()).nlink > 0;
}

Status WriteQuota(meta::Txn& txn, InodeId dir, const meta::Quota& quota, meta::SuperBlock* super) {
  const FsId fs = txn.fs().fs;
  if (meta::IsOwnerSubject(dir)) {
    quota.any() ? txn.Set(meta::QuotaKey(fs, dir), meta::EncodeQuota(quota))
                : txn.Del(meta::QuotaKey(fs, dir));
    return {};
  }
  ASSIGN_OR_RETURN(meta::Inode inode, txn.GetDirectory(dir));
  if (inode.nlink == 0) return Code::kNotFound;
  txn.BypassQuotas();
  if (dir == kRootInode) {
    // The caller's copy may predate the last change of store_generation.
    std::string value;
    RETURN_IF_ERROR(txn.view().Get(meta::SuperBlockKey(fs), &value));
    ASSIGN_OR_RETURN(*super, meta::DecodeSuperBlock(value));
    super->capacity_bytes = quota.bytes;
    super->capacity_inodes = quota.inodes;
    txn.Set(meta::SuperBlockKey(fs), meta::EncodeSuperBlock(*super));
    return {};
  }
  if (quota.any()) {
    txn.Set(meta::QuotaKey(fs, dir), meta::EncodeQuota(quota));
    inode.flags |= meta::kHasQuota;
  } else {
    txn.DropQuota(&inode);
  }
  txn.PutInode(inode);
  return {};
}

}  // namespace curvefs::metaserver
