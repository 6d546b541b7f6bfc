#include "server/metaserver/replica/orphan_collector.h"

#include <iterator>
#include <utility>
#include <vector>

#include "common/base/log.h"
#include "meta/copyset/space.h"

namespace curvefs::metaserver {

OrphanCollector::OrphanCollector(RequestPipeline& pipeline, const ProposalQueue& proposals,
                                 FileSystemTable& file_systems, const RepairLockTable& repair_locks,
                                 const SessionTable& sessions, ReadViews& pins)
    : pipeline_(pipeline),
      proposals_(proposals),
      file_systems_(file_systems),
      repair_locks_(repair_locks),
      sessions_(sessions),
      pins_(pins),
      purger_(OrphanPurger::Policy{
          .may_purge =
              [this](InodeRef orphan) {
                UpdateCharge(orphan);  // A session may have expired, or a quota may be new.
                return MayPurge(orphan);
              },
          // Assume the worst case of one extent per page.
          .estimate_records =
              [this](InodeRef orphan) {
                return ProposedState(orphan.fs).GetInode(orphan.inode).value_or(meta::Inode()).length / 4096;
              }}) {}

void OrphanCollector::StepDown() {
  purger_.Reset();
  intact_.clear();
  for (auto& parents : former_parents_) parents = {};
}

bool OrphanCollector::MayPurge(InodeRef orphan) const {
  if (repair_locks_.IsLocked(orphan.fs)) return false;
  if (auto intact = intact_.find(orphan); intact != intact_.end() && intact->second >= scans_) return false;
  return !sessions_.IsOpen(orphan);
}

void OrphanCollector::UpdateCharge(InodeRef inode) {
  UsageTracker* usage = file_systems_.FindTracker(inode.fs);
  if (usage == nullptr) return;
  const auto intact = intact_.find(inode);
  if (sessions_.IsOpen(inode) || (intact != intact_.end() && intact->second > scans_ + 1)) {
    usage->ChargeOrphan(ProposedState(inode.fs), inode.inode);
  } else {
    usage->tree().ReleaseOrphan(inode.inode);
  }
}

bool OrphanCollector::HasPendingPurge(FsId fs) const {
  for (auto it = intact_.lower_bound({fs, InodeId()}); it != intact_.end() && it->first.fs == fs; ++it) {
    if (it->second <= scans_ + 2 && !sessions_.IsOpen(it->first)) return true;
  }
  return purger_.has_steps_in_flight();
}

InodeId OrphanCollector::FormerParentOf(InodeRef purged) const {
  for (const auto& parents : former_parents_) {
    if (const auto found = parents.find(purged); found != parents.end()) return found->second;
  }
  return {};
}

void OrphanCollector::Scan() {
  constexpr size_t kMaxOrphansPerPartition = 20'000;
  constexpr uint64_t kScansToRememberParents = 8;  // Longer than the samples of a mount are valid.
  if (++scans_ % kScansToRememberParents == 0) former_parents_[1] = std::exchange(former_parents_[0], {});
  for (auto it = intact_.begin(); it != intact_.end();) {
    auto& [orphan, until] = *it;
    // The retention time does not run while the orphan is open, or while clients cannot report opens.
    if (until >= scans_ && (sessions_.IsOpen(orphan) || repair_locks_.IsLocked(orphan.fs))) ++until;
    const bool linked =
        until + 1 == scans_ && !ProposedState(orphan.fs).IsOrphan(orphan.inode).value_or(true);
    it = linked ? intact_.erase(it) : std::next(it);
  }
  purger_.ClearQueue();
  const kv::View& state = proposals_.applied_state();
  const Status s = ForEachPartition(state, [&](FsId fs, PartitionId partition) {
    const bool dropped = !file_systems_.ContextOf(fs).fs;
    return dropped || repair_locks_.IsLocked(fs) ||
           purger_.EnqueueAll(state, fs, partition, kMaxOrphansPerPartition).ok();
  });
  if (!s.ok()) LogWarning("failed to list orphans", {{"copyset", proposals_.group().id()}, {"error", s}});
  PurgeNextBatch();
}

void OrphanCollector::PurgeNextBatch() {
  constexpr size_t kMaxRememberedParents = 100'000;
  const std::vector<OrphanPurger::Step> steps = purger_.NextBatch();
  for (const OrphanPurger::Step& step : steps) {
    MarkPurgeStarted(step.orphan);
    const auto inode = ProposedState(step.orphan.fs).GetInode(step.orphan.inode);
    // Most samples are directories, so files must leave space for them.
    if (inode && former_parents_[0].size() < kMaxRememberedParents / (inode->is_dir() ? 1 : 2))
      former_parents_[0][step.orphan] = inode->former_parent;
  }
  for (const OrphanPurger::Step& step : steps) {
    pipeline_.Mutate(
        step.orphan.fs, [step](meta::Txn& txn) { return step.Run(txn); },
        [this, step](const Result<bool>& gone) {
          // The next scan finds an orphan whose step failed.
          purger_.FinishStep(step, gone);
          if (gone && !purger_.has_steps_in_flight()) pins_.WhenResumed([this] { PurgeNextBatch(); });
        },
        kClientRequest);
  }
}

}  // namespace curvefs::metaserver
