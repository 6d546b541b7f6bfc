#include "meta/copyset/orphan_purger.h"

#include <algorithm>
#include <string>
#include <string_view>

#include "common/base/log.h"
#include "meta/model/keys.h"
#include "meta/model/ops/file_data.h"

namespace curvefs::metaserver {

Result<bool> OrphanPurger::Step::Run(meta::Txn& txn) const {
  return meta::PurgeOrphan(txn, orphan.inode, max_records);
}

OrphanPurger::OrphanPurger() = default;

Status OrphanPurger::EnqueueAll(const kv::View& state, FsId fs, PartitionId partition, size_t max) {
  const std::string begin = meta::KindPrefix(fs, partition, meta::KeyKind::kOrphan);
  size_t added = 0;
  return state.ScanPrefix(begin, [&](std::string_view key, std::string_view) {
    meta::ParsedKey parsed;
    if (meta::ParseKey(key, &parsed) && MayPurge({fs, parsed.inode})) {
      queue_.push_back({fs, parsed.inode});
      ++added;
    }
    return added < max;
  });
}

void OrphanPurger::Reset() {
  queue_.clear();
  in_flight_.clear();
  corrupt_.clear();
}

bool OrphanPurger::MayPurge(InodeRef orphan) const {
  return policy_.may_purge(orphan) && !in_flight_.contains(orphan) && !corrupt_.contains(orphan);
}

std::vector<OrphanPurger::Step> OrphanPurger::NextBatch() {
  std::vector<Step> steps;
  for (uint32_t records = 0; !queue_.empty() && records < kBatchRecords; queue_.pop_front()) {
    const InodeRef orphan = queue_.front();
    if (!MayPurge(orphan)) continue;
    // A step reads a whole chunk however few records it deletes, so a large file gets a large step.
    const auto max_records = static_cast<uint32_t>(
        std::clamp<uint64_t>(policy_.estimate_records(orphan), kBatchRecords / kBatchOrphans, kBatchRecords));
    steps.push_back({orphan, max_records});
    records += max_records;
    in_flight_.insert(orphan);
  }
  return steps;
}

void OrphanPurger::FinishStep(const Step& step, const Result<bool>& gone) {
  in_flight_.erase(step.orphan);
  if (gone) {
    if (!*gone) queue_.push_back(step.orphan);
  } else if (gone.error().code() == Code::kCorrupt) {
    corrupt_.insert(step.orphan);
    LogWarning("a deleted inode is corrupt, so its space cannot be freed; run `curvefs fsck`",
               {{"fs", step.orphan.fs}, {"inode", step.orphan.inode}, {"error", gone.error()}});
  }
}

}  // namespace curvefs::metaserver
