#include "meta/model/snapshot_retention.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/injected_bug.h"
#include "meta/model/delegation.h"

namespace curvefs::meta {
namespace {

// Returns the ids in (after, until] from the entry for `key`.
template <typename Map, typename Key>
std::span<const SnapshotId> IdsBetween(const Map& ids, Key key, SnapshotId after, SnapshotId until) {
  const auto found = ids.find(key);
  if (found == ids.end() || after >= until) return {};
  return {std::ranges::upper_bound(found->second, after), std::ranges::upper_bound(found->second, until)};
}

}  // namespace

InodeId SnapshotOwnerOf(std::string_view key) {
  if (key.size() < kInodePrefix) return {};
  if (KindOfKey(key) != KeyKind::kQuota)
    return OwnerOfKey(FsId(static_cast<uint32_t>(GetBe(key.data(), 4))), key);
  return MakeInodeId(PartitionOfKey(key), GetBe(key.data() + kKeyHeader, kInodePrefix - kKeyHeader));
}

SnapshotRetention::History& SnapshotRetention::HistoryOf(InodeId inode) {
  const auto [history, added] = histories_.try_emplace(inode);
  if (added) unknown_.push_back(inode);
  return history->second;
}

void SnapshotRetention::NoteVersion(const Version& version) {
  const InodeId inode = SnapshotOwnerOf(version.key);
  if (!inode) return;
  History& history = HistoryOf(inode);
  history.newest_version = std::max(history.newest_version, version.snapshot);
}

void SnapshotRetention::AddRecord(std::string_view key, std::string_view value) {
  const std::optional<Version> version = KindOfKey(key) == KeyKind::kVersion
                                             ? DecodeVersion(key, value)
                                             : Version{std::string(key), kLive, value};
  ParsedKey parsed;
  if (!version || !ParseKey(version->key, &parsed) ||
      (parsed.kind != KeyKind::kInode && parsed.kind != KeyKind::kLink))
    return;
  Period period{.until = version->snapshot, .exists = version->value.has_value(), .parent = parsed.parent};
  if (parsed.kind == KeyKind::kInode && period.exists && parsed.inode != kRootInode)
    period.parent = DecodeInode(parsed.inode, *version->value).value_or(Inode()).parent;
  if (period.exists && period.parent) HistoryOf(period.parent);
  History& history = HistoryOf(parsed.inode);
  Periods& periods =
      parsed.kind == KeyKind::kInode ? history.periods : links_.try_emplace(version->key, 1).first->second;
  const auto at = std::ranges::lower_bound(periods, period.until, {}, &Period::until);
  *(at->until == period.until ? at : periods.emplace(at)) = period;
}

// ---- Deciding

void SnapshotRetention::AddPlaces(const Periods& periods, History* history) {
  std::vector<Place>& places = history->places;
  for (SnapshotId end; const Period& period : periods) {
    const SnapshotId after = std::exchange(end, period.until);
    if (!period.exists || !period.parent) continue;
    if (places.empty() || places.back().parent != period.parent || places.back().until != after)
      places.push_back({after, after, period.parent});
    places.back().until = period.until;
  }
}

// A mount reaches a directory in a snapshot from its own root, and checks the permissions on the way.
void SnapshotRetention::MarkAncestors() {
  for (const auto& [dir, cuts] : cuts_) {
    for (const SnapshotId cut : cuts) {
      InodeId at = dir;
      // Only corrupt records form a cycle.
      for (size_t steps = 0; steps < histories_.size() && histories_.contains(at); ++steps) {
        const std::vector<Place>& places = histories_.at(at).places;
        const auto place = std::ranges::lower_bound(places, cut, {}, &Place::until);
        if (place == places.end() || place->after >= cut) break;
        cuts_below_[at = place->parent].push_back(cut);
      }
    }
  }
  for (auto& [dir, cuts] : cuts_below_) std::ranges::sort(cuts);
}

SnapshotRetention::Forgotten SnapshotRetention::Decide(FsId fs, std::map<PartitionId, Partition> partitions,
                                                       Cuts cuts) {
  partitions_ = std::move(partitions);
  cuts_ = std::move(cuts);
  for (const auto& [id, partition] : partitions_) {
    for (const SnapshotMarker& marker : partition.markers) {
      if (!marker.is_cut) whole_markers_[id].push_back(marker.id);
    }
  }
  for (auto& [inode, history] : histories_) AddPlaces(history.periods, &history);
  for (const auto& [key, periods] : std::exchange(links_, {})) {
    if (!InjectedBug("sweep_ignores_links")) AddPlaces(periods, &histories_.at(SnapshotOwnerOf(key)));
  }
  MarkAncestors();
  Forgotten forgotten;
  for (auto& [inode, history] : histories_) DecideInode(fs, inode, &history, &forgotten);
  return forgotten;
}

void SnapshotRetention::DecideInode(FsId fs, InodeId inode, History* history, Forgotten* forgotten) const {
  const PartitionId partition = PartitionOf(inode);
  const SnapshotId last = partitions_.contains(partition) ? partitions_.at(partition).last : SnapshotId();
  const std::string key = InodeKey(fs, inode);
  Periods& periods = history->periods;
  // Compaction, for example, changes only the other records. The inode then needs a version to become absent.
  const SnapshotId newest = std::min(history->newest_version, last);
  const bool splits = newest > (periods.size() > 1 ? periods[periods.size() - 2].until : SnapshotId());
  if (splits) periods.emplace(periods.end() - 1, Period(periods.back()))->until = newest;

  const SnapshotId born = LastBefore(key);
  bool next_is_absent = false;
  for (size_t i = periods.size(); i-- > 0;) {
    Period& period = periods[i];
    const SnapshotId after = std::max(born, i > 0 ? periods[i - 1].until : SnapshotId());
    bool retained = period.until > last || HasWholeMarker(partition, after, period.until);
    if (!retained && period.exists) {
      retained = !IdsBetween(cuts_below_, inode, after, period.until).empty();
      VisitHolders(inode, after, period.until, [&](auto, auto, bool) { return retained = true; });
    }
    period.needed = retained && period.exists;
    if (!retained && (next_is_absent || !HasMarker(partition, after, period.until))) {
      if (!splits || period.until != newest) forgotten->dropped.push_back(VersionKey(key, period.until));
      continue;
    }
    if (!retained && period.exists) forgotten->absent.push_back(VersionKey(key, period.until));
    next_is_absent = !period.needed;
  }
}

// ---- Queries

SnapshotId SnapshotRetention::LastBefore(std::string_view key) const {
  const auto found = partitions_.find(PartitionOfKey(key));
  if (found == partitions_.end()) return {};
  const auto& markers = found->second.markers;
  const auto first = std::ranges::partition_point(markers, [&](const auto& m) { return !m.Covers(key); });
  return first == markers.begin() ? SnapshotId() : std::prev(first)->id;
}

bool SnapshotRetention::HasMarker(PartitionId partition, SnapshotId after, SnapshotId until) const {
  const auto& markers = partitions_.at(partition).markers;
  const auto first = std::ranges::upper_bound(markers, after, {}, &SnapshotMarker::id);
  return first != markers.end() && first->id <= until;
}

bool SnapshotRetention::HasWholeMarker(PartitionId partition, SnapshotId after, SnapshotId until) const {
  return !IdsBetween(whole_markers_, partition, after, until).empty();
}

void SnapshotRetention::VisitHolders(InodeId inode, SnapshotId after, SnapshotId until,
                                     const HolderVisitor& visit) const {
  struct Step {
    Place place;
    size_t depth;
    bool charged;
  };
  for (std::vector<Step> stack{{{after, until, inode}, 0, false}}; !stack.empty();) {
    auto [at, depth, charged] = stack.back();
    stack.pop_back();
    if (const auto cuts = IdsBetween(cuts_, at.parent, at.after, at.until); !cuts.empty())
      charged |= visit(at.parent, cuts, charged);
    for (const Place& place : histories_.at(at.parent).places) {
      const Place above{std::max(at.after, place.after), std::min(at.until, place.until), place.parent};
      if (above.after < above.until && depth < histories_.size())
        stack.push_back({above, depth + 1, charged});
    }
  }
}

bool SnapshotRetention::IsNeeded(const Version& version, SnapshotId previous) const {
  const PartitionId partition = PartitionOfKey(version.key);
  if (!partitions_.contains(partition) || version.snapshot > partitions_.at(partition).last) return true;
  SnapshotId after = std::max(previous, LastBefore(version.key));
  if (HasWholeMarker(partition, after, version.snapshot)) return true;
  const InodeId inode = SnapshotOwnerOf(version.key);
  if (!inode) return false;
  if (!Knows(inode)) return true;  // The version is newer than the calls of NoteVersion.
  const Periods& periods = histories_.at(inode).periods;
  for (auto period = std::ranges::upper_bound(periods, after, {}, &Period::until); after < version.snapshot;
       after = period++->until) {
    if (period->needed && HasMarker(partition, after, std::min(period->until, version.snapshot))) return true;
  }
  return false;
}

void SnapshotRetention::ForEachHolder(const Version& version, SnapshotId previous,
                                      const HolderVisitor& visit) const {
  const InodeId inode = SnapshotOwnerOf(version.key);
  if (Knows(inode)) VisitHolders(inode, std::max(previous, LastBefore(version.key)), version.snapshot, visit);
}

}  // namespace curvefs::meta
