#include "client/features/trash/trash_expiry.h"

#include <algorithm>
#include <ranges>
#include <set>

#include "common/base/log.h"
#include "meta/model/owner_subject.h"

namespace curvefs::fs {

// Listing the quotas would start to track the usage, so this first checks that there are any.
Result<std::vector<client::Limit>> TrashExpiry::ListLimits() {
  const auto has_quotas = [&](PartitionId partition) {
    return meta_.quotas().HasQuotas(MakeInodeId(partition, 1));
  };
  if (!meta_.quotas().tracks_usage() && std::ranges::none_of(meta_.KnownPartitions(false), has_quotas))
    return std::vector<client::Limit>();
  ASSIGN_OR_RETURN(auto limits, meta_.quotas().ListQuotas());
  ASSIGN_OR_RETURN(const auto owners, meta_.quotas().ListOwners());
  std::ranges::copy_if(owners, std::back_inserter(limits), &meta::Quota::any, &client::Limit::quota);
  return limits;
}

Status TrashExpiry::Visit(const meta::TrashEntry& entry) {
  if (entry.id().time < cutoff_) {
    doomed_.push_back(entry.id());
    return {};
  }
  if (subjects_.empty()) {
    ASSIGN_OR_RETURN(const auto limits, ListLimits());
    for (const client::Limit& limit : limits) subjects_[limit.dir].limit = limit;
    scanned_ = limits.empty();
  }
  // Any other inode is part of the live usage, or has only just left it.
  const meta::Inode& inode = entry.inode;
  if (scanned_ || (inode.flags & meta::kRetired) == 0) return {};
  const auto charge = [&](InodeId subject) {
    const uint64_t bytes = std::min(inode.length, inode.bytes) / std::max(inode.tombstones, 1U);
    if (subjects_.contains(subject)) subjects_[subject].entries.emplace_back(entry.id(), bytes);
  };
  InodeId dir = entry.tombstone.parent;
  std::set<InodeId> ancestors;
  while (dir && dir != kRootInode && ancestors.size() < meta::kMaxAncestorWalk &&
         ancestors.insert(dir).second) {
    const auto [known, added] = parents_.try_emplace(dir);
    if (added) {
      const Result<meta::Inode> found = meta_.Execute(meta::PeekInodeOp{dir});
      if (!found && found.error().code() != Code::kNotFound) return found.error();
      if (found) known->second = found->parent ? found->parent : found->former_parent;
    }
    dir = known->second;
  }
  // No quota would limit an entry without a path. A short cycle only means that directories are being moved.
  if (!dir || ancestors.size() >= meta::kMaxAncestorWalk) {
    doomed_.push_back(entry.id());
    return {};
  }
  std::ranges::for_each(ancestors, charge);
  charge(kRootInode);
  if (!inode.is_dir()) {  // The deleted files of other owners need a directory for their paths.
    charge(meta::UserSubject(inode.uid));
    charge(meta::GroupSubject(inode.gid));
  }
  return {};
}

Status TrashExpiry::ChooseExcess() {
  if (subjects_.empty()) return {};
  ASSIGN_OR_RETURN(auto limits, ListLimits());
  // A tenant's own quota comes before the limits that it shares with others.
  std::erase_if(limits, [&](const client::Limit& limit) { return !subjects_.contains(limit.dir); });
  std::ranges::sort(limits, {}, [&](const client::Limit& limit) {
    return std::pair(limit.dir == kRootInode, subjects_[limit.dir].entries.size());
  });
  std::set<meta::TombstoneId> chosen;
  for (const auto& [id, quota, used] : limits) {
    // A file that was deleted or restored during the scan must not count twice.
    const Subject& subject = subjects_[id];
    uint64_t bytes = std::min(used.bytes, subject.limit.used.bytes);
    uint64_t inodes = std::min(used.entries(), subject.limit.used.entries());
    const size_t before = chosen.size();
    for (const auto& [entry, size] : std::views::reverse(subject.entries)) {
      if (chosen.contains(entry)) continue;
      bytes += std::min(size, UINT64_MAX - bytes);
      ++inodes;
      if ((quota.bytes > 0 && bytes > quota.bytes) || (quota.inodes > 0 && inodes > quota.inodes))
        chosen.insert(entry);
    }
    if (chosen.size() > before) {
      LogInfo("removing the oldest entries from the trash early, because they exceed a quota",
              {{"fs", meta_.fs()}, {"subject", id}, {"entries", chosen.size() - before}});
    }
  }
  doomed_.insert(doomed_.begin(), chosen.rbegin(), chosen.rend());
  return {};
}

Result<uint64_t> TrashExpiry::Step() {
  for (uint32_t i = 0; !scanned_ && i < meta::kMaxTrashEntriesPerOp; ++i) {
    ASSIGN_OR_RETURN(const auto entry, cursor_.Next());
    scanned_ = !entry;
    RETURN_IF_ERROR(entry ? Visit(*entry) : ChooseExcess());
  }
  const size_t n = std::min<size_t>(doomed_.size(), meta::kMaxTrashEntriesPerOp);
  const Result<uint64_t> dropped = client::DropFromTrash(meta_, std::span(doomed_).last(n));
  doomed_.resize(doomed_.size() - n);
  return dropped;
}

}  // namespace curvefs::fs
