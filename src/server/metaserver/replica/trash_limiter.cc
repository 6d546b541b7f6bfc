#include "server/metaserver/replica/trash_limiter.h"

#include <algorithm>

#include "meta/model/keys.h"

namespace curvefs::metaserver {

void TrashLimiter::NoteDeletions(FsId fs, const kv::WriteBatch& batch) {
  constexpr uint64_t kMinFileBytes = 64 << 10;
  const UsageTracker* tracker = file_systems_.FindTracker(fs);
  if (tracker == nullptr || !tracker->tree().has_quotas()) return;
  const meta::Reader state(proposals_.proposed_state(), file_systems_.ContextOf(fs));
  kv::WriteBatch::ForEachTrusted(
      batch.encoded(), [&](kv::RecordType type, std::string_view raw_key, std::string_view) {
        meta::ParsedKey key;
        if (type != kv::RecordType::kSet || meta::KindOfKey(raw_key) != meta::KeyKind::kTombstone ||
            !meta::ParseKey(raw_key, &key))
          return;
        const meta::Inode file = state.GetInode(key.inode).value_or(meta::Inode());
        const uint64_t bytes = std::min(file.length, file.bytes) / std::max(file.tombstones, 1U);
        if (!file.anchor || bytes < kMinFileBytes) return;
        for (const QuotaUsage& limit : tracker->tree().QuotasAbove(file.anchor)) {
          if (limit.quota.bytes == 0 || limit.dir == kRootInode) continue;
          Account& account = accounts_[{fs, limit.dir}];
          account.files.push_back({{key.time, key.inode}, bytes, clock_.Steady()});
          account.bytes += bytes;
          account.quota_bytes = limit.quota.bytes;
          return;  // The quotas further up are shared with other tenants.
        }
      });
}

bool TrashLimiter::MustWait(const meta::Txn& txn) const {
  const UsageTracker* tracker = accounts_.empty() ? nullptr : file_systems_.FindTracker(txn.fs().fs);
  if (tracker == nullptr || tracker->usage() == nullptr || txn.bypasses_quotas()) return false;
  for (const auto& [limit, growth] : tracker->usage()->Growth(txn.usage_changes())) {
    const auto account = accounts_.find({txn.fs().fs, limit.dir});
    if (growth.bytes == 0 || account == accounts_.end()) continue;
    if (account->second.exceeded() || clock_.Steady() < account->second.freeing_until) return true;
  }
  return false;
}

std::vector<std::pair<FsId, meta::DropTombstonesOp>> TrashLimiter::TakeExcess() {
  constexpr Duration kRecent = std::chrono::minutes(1);
  constexpr Duration kTimeToFree = std::chrono::seconds(3);  // OrphanCollector needs this many scans.
  const SteadyTime now = clock_.Steady();
  std::vector<std::pair<FsId, meta::DropTombstonesOp>> drops;
  for (auto& [dir, account] : accounts_) {
    while (!account.files.empty() && now - account.files.front().when > kRecent) account.PopOldest();
    if (!account.exceeded()) continue;
    // Some of the files may have been restored or dropped.
    for (std::string value; const Deleted& file : std::exchange(account.files, {})) {
      if (proposals_.proposed_state()
              .Get(meta::TombstoneKey(dir.fs, file.id.inode, file.id.time), &value)
              .ok()) {
        account.files.push_back(file);
      } else {
        account.bytes -= file.bytes;
      }
    }
    if (account.exceeded()) account.freeing_until = now + kTimeToFree;
    for (size_t n = 0; account.bytes > account.quota_bytes; account.PopOldest()) {
      if (n++ % meta::kMaxTrashEntriesPerOp == 0) drops.emplace_back().first = dir.fs;
      drops.back().second.ids.push_back(account.files.front().id);
    }
  }
  std::erase_if(accounts_, [&](const auto& entry) {
    return entry.second.files.empty() && now >= entry.second.freeing_until;
  });
  return drops;
}

}  // namespace curvefs::metaserver
