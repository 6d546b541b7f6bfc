#include "server/metaserver/replica/change_finder.h"

#include <algorithm>
#include <tuple>

#include "meta/model/delegation.h"
#include "meta/model/snapshots.h"
#include "meta/proto/shared_numbers.h"

namespace curvefs::metaserver {
namespace {

// A request can cover many file systems. Either amount blocks the event loop for a few milliseconds.
constexpr size_t kVersionsPerRequest = 500, kVersionsPerSecond = 20'000;

// Every change by a user modifies a quota or an inode with a name: a file, or the directory of an entry.
bool DiffersForUsers(const kv::View& state, const meta::Version& version) {
  if (meta::KindOfKey(version.key) == meta::KeyKind::kQuota) return true;
  const auto visible_fields = [](std::optional<std::string_view> value) {
    meta::Inode i = value ? meta::DecodeInode(InodeId(), *value).value_or(meta::Inode()) : meta::Inode();
    if (i.nlink == 0) i = {};
    return std::tuple(i.nlink, i.ctime, i.mtime, i.version, i.length, i.mode, i.uid, i.gid);
  };
  const auto live = state.FindValue(version.key);
  return !live || visible_fields(version.value) != visible_fields(*live);
}

}  // namespace

SnapshotId ChangeFinder::NewestOutdatedSnapshot(FsId fs, PartitionId partition) {
  auto& entry = *passes_.try_emplace({fs, partition}).first;
  Advance(entry, kVersionsPerRequest);
  return entry.second.outdated;
}

ChangeFinder::FirstChanges ChangeFinder::ListFirstChanges(FsId fs, SteadyTime now) {
  NoteFirstChanges(now);
  FirstChanges changes = first_changes_->contains(fs) ? first_changes_->at(fs) : FirstChanges();
  for (auto it = passes_.lower_bound({fs, PartitionId()}); it != passes_.end() && it->first.first == fs;
       ++it) {
    if (it->second.possibly_changed != SnapshotId()) changes.try_emplace(it->second.possibly_changed);
    if (changes.size() > proto::kMaxFirstChanges) changes.erase(changes.begin());
  }
  return changes;
}

void ChangeFinder::NoteFirstChanges(SteadyTime now) {
  const SteadyTime seen = first_changes_ ? now : SteadyTime();  // An earlier change can be of any age.
  if (!first_changes_) first_changes_.emplace();
  for (const auto& [fs, saved] : index_.saved()) {
    FirstChanges& changes = (*first_changes_)[fs];
    changes.try_emplace(saved.newest, seen);
    if (changes.size() > proto::kMaxFirstChanges) changes.erase(changes.begin());
  }
}

void ChangeFinder::Continue(SteadyTime now) {
  NoteFirstChanges(now);
  const auto next = std::ranges::find_if(passes_, [](const auto& e) { return !e.second.cursor.empty(); });
  if (next != passes_.end()) Advance(*next, kVersionsPerSecond);
}

void ChangeFinder::Advance(Passes::value_type& entry, size_t max_versions) {
  const auto [fs, partition] = entry.first;
  Pass& pass = entry.second;
  const std::string from = std::exchange(pass.cursor, {});
  const meta::FsContext context{.fs = fs};
  const auto history = meta::GetMarker({state_, context}, partition, SnapshotId());
  if (!history) {  // The partition has never had a snapshot.
    pass.is_first = false;
    return;
  }
  bool failed = false;
  for (const meta::KeyKind kind : {meta::KeyKind::kInode, meta::KeyKind::kQuota}) {
    const std::string begin = meta::VersionPrefix(meta::KindPrefix(fs, partition, kind));
    const std::string end = kv::PrefixEnd(begin);
    if (pass.outdated >= history->highest || !pass.cursor.empty() || from >= end) continue;
    // After an error, the next pass starts over.
    const Status s =
        state_.Scan(std::max(from, begin), end, [&](std::string_view key, std::string_view value) {
          if (max_versions-- == 0) {
            pass.cursor = key;
            return false;
          }
          const auto version = meta::DecodeVersion(key, value);
          if (version && pass.is_first)
            pass.newest_in_first = std::max(pass.newest_in_first, version->snapshot);
          if (version && version->snapshot > pass.outdated && DiffersForUsers(state_, *version))
            pass.outdated = version->snapshot;
          return pass.outdated < history->highest;
        });
    failed |= !s.ok();
  }
  if (!pass.is_first) return;
  pass.is_first = failed || !pass.cursor.empty();
  pass.possibly_changed = pass.is_first ? history->highest : pass.newest_in_first;
}

}  // namespace curvefs::metaserver
