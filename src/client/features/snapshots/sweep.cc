#include "client/features/snapshots/sweep.h"

#include <absl/container/flat_hash_set.h>

#include <algorithm>
#include <ranges>

#include "client/data/parallel_loop.h"
#include "client/features/snapshots/snapshots.h"
#include "meta/model/delegation.h"
#include "meta/model/forks.h"
#include "meta/model/snapshot_retention.h"

namespace curvefs::client {
namespace {

using meta::KeyKind;

constexpr size_t kKeysPerSweepStep = 1'000, kInodesPerLoad = 10'000;
constexpr uint32_t kChargeThreads = 7;
constexpr uint64_t kRecordChargeUnit = 64 << 10;

KeyRange PrefixRange(std::string prefix) {
  return {prefix, kv::PrefixEnd(prefix)};
}

class Sweeper {
 public:
  Sweeper(SnapshotClient& client, const std::function<Status()>& check_cancelled)
      : client_(client), fs_(client.context().fs), check_cancelled_(check_cancelled) {}

  Status Run() {
    ASSIGN_OR_RETURN(catalog_, ReadCatalog(client_));
    if (catalog_.last_cut_id() == 0) return {};
    ASSIGN_OR_RETURN(const std::vector<PartitionId> partitions, client_.ListPartitions());
    // From here on, the catalogs can only lose snapshots with these ids.
    proto::UpdateSnapshotsRequest seal;
    seal.mutable_sweep()->set_seal_id(catalog_.last_id());
    for (const PartitionId id : partitions) RETURN_IF_ERROR(StatusOnly(client_.UpdateSnapshots(id, seal)));
    RETURN_IF_ERROR(FindCuts(partitions));
    for (const PartitionId id : partitions) RETURN_IF_ERROR(DeleteUnusedCuts(id));
    for (const PartitionId id : partitions) RETURN_IF_ERROR(NoteVersions(id));
    for (const auto& [dir, cuts] : cuts_) retention_.NoteVersion({.key = meta::InodeKey(fs_, dir)});
    RETURN_IF_ERROR(LoadHistories());
    auto forgotten = retention_.Decide(fs_, std::move(partitions_), std::move(cuts_));
    RETURN_IF_ERROR(Send(&forgotten.absent, /*absent=*/true));
    RETURN_IF_ERROR(Send(&forgotten.dropped));
    for (const PartitionId id : partitions) RETURN_IF_ERROR(DropAndMeasure(id));
    RETURN_IF_ERROR(Charge());
    const auto has_schedule = [](const auto& dir) { return dir.second.has_schedule(); };
    if (!used_cuts_.empty() || postponed_ || std::ranges::any_of(catalogs_, has_schedule)) return {};
    return UpdateCatalog(client_, [&](proto::SnapshotCatalog& now) {
      if (now.last_cut_id() == catalog_.last_cut_id()) now.clear_last_cut_id();
      return Status();
    });
  }

 private:
  // Data that the snapshots [first, last] of a directory have, and the live file system does not.
  struct Retained {
    uint64_t bytes = 0;
    SnapshotId first{UINT32_MAX}, last;
    bool counts = false;  // No directory further inside is charged for it.
  };
  struct Directory {
    meta::Inode inode;
    uint64_t charged_bytes = 0, record_bytes = 0;  // The data and the metadata for which it pays.
    std::map<uint32_t, SnapshotSpace> spaces;      // For each snapshot in its catalog.
  };

  // A backup contains the snapshots that the catalogs had at its time, so those remain until it expires.
  Status FindCuts(const std::vector<PartitionId>& partitions) {
    const auto add = [&](InodeId dir, const proto::SnapshotCatalog& catalog) {
      for (std::vector<SnapshotId>& cuts = cuts_[dir]; const proto::Snapshot& snapshot : catalog.snapshot()) {
        const SnapshotId id(snapshot.id());
        const auto at = std::ranges::lower_bound(cuts, id);
        if (id && (at == cuts.end() || *at != id)) used_cuts_.insert(*cuts.insert(at, id));
      }
    };
    ASSIGN_OR_RETURN(catalogs_, ReadDirectoryCatalogs(client_));
    for (const auto& [dir, catalog] : catalogs_) {
      add(dir, catalog);
      for (Directory& directory = directories_[dir]; const proto::Snapshot& snapshot : catalog.snapshot()) {
        if (snapshot.id() != 0) directory.spaces[snapshot.id()];
      }
    }
    const auto add_if_contained = [&](const meta::Version& version, SnapshotId previous) -> Status {
      const auto reads_it = [&](const proto::Snapshot& s) {
        return s.kind() == proto::Snapshot::BACKUP && s.id() > previous.value &&
               s.id() <= version.snapshot.value;
      };
      meta::ParsedKey key;
      proto::SnapshotCatalog old;
      if ((version.snapshot.value > catalog_.last_id() ||
           std::ranges::any_of(catalog_.snapshot(), reads_it)) &&
          meta::ParseKey(version.key, &key) && old.ParseFromString(std::string(version.value.value_or(""))))
        add(key.inode, old);
      return {};
    };
    for (const PartitionId id : partitions)
      RETURN_IF_ERROR(ForEachVersion(client_, id, add_if_contained, KeyKind::kDirectoryCatalog));
    // A fork holds its snapshot before it checks that a catalog still has it, so the holds are read last.
    for (const PartitionId id : partitions) {
      ASSIGN_OR_RETURN(const auto holds, ReadHolds(client_, id));
      for (const proto::SnapshotHold& hold : holds) {
        is_fork_ |= hold.root_inode_id() == 0;
        if (hold.root_inode_id() == 0) continue;
        proto::SnapshotCatalog held;
        held.add_snapshot()->set_id(hold.snapshot_id());
        add(InodeId(hold.root_inode_id()), held);
      }
    }
    return {};
  }

  // Returns true for a snapshot of the whole file system that has outlived its entry because of a fork.
  bool IsUnlisted(SnapshotId id) const {
    // A purge that is about to remove the entry may have skipped the marker.
    const auto lists = [&](const proto::Snapshot& s) {
      return s.id() == id.value && s.state() != proto::Snapshot::DELETING;
    };
    return std::ranges::none_of(catalog_.snapshot(), lists) && (id != meta::kForkStart || !is_fork_);
  }

  // A snapshot with an id above the partition's highest one may still be captured there.
  Status DeleteUnusedCuts(PartitionId id) {
    meta::SnapshotRetention::Partition& partition = partitions_[id];
    std::vector<std::string> unused;
    RETURN_IF_ERROR(ForEachRecord(
        client_, SnapshotId(), id, KeyKind::kMarker,
        [&](std::string_view raw, std::string_view value) -> Status {
          meta::ParsedKey key;
          if (!meta::ParseKey(raw, &key)) return {};
          ASSIGN_OR_RETURN(const meta::SnapshotMarker marker, meta::DecodeMarker(key.snapshot, value));
          if (!marker.id) {
            partition.last = std::min(marker.highest, SnapshotId(catalog_.last_id()));
          } else if (marker.id <= partition.last && !used_cuts_.contains(marker.id) &&
                     (marker.is_cut || IsUnlisted(marker.id))) {
            unused.emplace_back(raw);
          } else {
            partition.markers.push_back(
                {.id = marker.id, .counters = marker.counters, .is_cut = marker.is_cut});
          }
          return {};
        }));
    return Send(&unused);
  }

  // Returns the extent in a version if no live file has its data.
  std::optional<meta::ChunkRecord> RetainedExtent(const meta::Version& version) const {
    if (!version.value || meta::KindOfKey(version.key) != KeyKind::kChunk) return std::nullopt;
    auto extent = meta::DecodeChunk(InodeId(), 0, *version.value);
    const bool retained =
        extent && (extent->is_inline() || retained_objects_.contains(std::pair(
                                              meta::PartitionOfKey(version.key), extent->counted_id())));
    return retained ? std::optional(*std::move(extent)) : std::nullopt;
  }

  // Most versions serve a backup. Their inodes matter only if a directory may have to be charged for them.
  Status NoteVersions(PartitionId id) {
    RETURN_IF_ERROR(
        ForEachRecord(client_, SnapshotId(), id, KeyKind::kRetained, [&](std::string_view raw, auto) {
          if (meta::ParsedKey key; meta::ParseKey(raw, &key)) retained_objects_.emplace(id, key.object_id);
          return check_cancelled_();
        }));
    std::vector<meta::SnapshotMarker> cuts, others;
    for (const meta::SnapshotMarker& marker : partitions_[id].markers)
      (marker.is_cut ? cuts : others).push_back(marker);
    return ForEachVersion(client_, id, [&](const meta::Version& version, SnapshotId previous) {
      if (!meta::IsVersionUsed(version, previous, others) ||
          (version.value && meta::IsVersionUsed(version, previous, cuts)))
        retention_.NoteVersion(version);
      return check_cancelled_();
    });
  }

  Status LoadHistories() {
    for (std::vector<InodeId> inodes; !(inodes = retention_.TakeUnknown()).empty();) {
      std::ranges::sort(inodes);
      for (auto next = inodes.begin(); next != inodes.end();) {
        const PartitionId partition = PartitionOf(*next);
        std::vector<KeyRange> live, versions;
        for (; next != inodes.end() && PartitionOf(*next) == partition && live.size() < kInodesPerLoad;
             ++next) {
          for (const KeyKind kind : {KeyKind::kInode, KeyKind::kLink}) {
            live.push_back(PrefixRange(meta::InodePrefix(fs_, kind, *next)));
            versions.push_back(PrefixRange(meta::VersionPrefix(live.back().first)));
          }
        }
        if (!partitions_.contains(partition)) continue;  // It is newer than all sealed cuts.
        for (std::vector<KeyRange>* ranges : {&live, &versions})
          RETURN_IF_ERROR(ForEachRecordIn(client_, SnapshotId(), partition, std::move(*ranges),
                                          std::bind_front(&Sweeper::AddRecord, this)));
      }
    }
    return {};
  }

  Status AddRecord(std::string_view key, std::string_view value) {
    retention_.AddRecord(key, value);
    const auto dir = meta::KindOfKey(key) == KeyKind::kInode ? directories_.find(meta::SnapshotOwnerOf(key))
                                                             : directories_.end();
    if (dir != directories_.end())
      dir->second.inode = meta::DecodeInode(dir->first, value).value_or(meta::Inode());
    return check_cancelled_();
  }

  // Sends and clears the keys.
  Status Send(std::vector<std::string>* keys, bool absent = false) {
    std::ranges::sort(*keys);
    for (auto next = keys->begin(); next != keys->end();) {
      RETURN_IF_ERROR(check_cancelled_());
      const PartitionId partition = meta::PartitionOfKey(*next);
      proto::UpdateSnapshotsRequest request;
      auto& sweep = *request.mutable_sweep();
      for (size_t n = 0;
           next != keys->end() && meta::PartitionOfKey(*next) == partition && n < kKeysPerSweepStep; ++n)
        *(absent ? sweep.add_absent_key() : sweep.add_dropped_key()) = std::move(*next++);
      RETURN_IF_ERROR(StatusOnly(client_.UpdateSnapshots(partition, std::move(request))));
    }
    keys->clear();
    return {};
  }

  // A backup to the replica copies the objects of all versions since the previous one.
  bool IsBeingReplicated(const meta::Version& version) const {
    uint32_t complete = 0, begun = 0;
    for (const proto::Snapshot& s : catalog_.snapshot()) {
      uint32_t& newest = s.uploaded() ? complete : begun;
      if (s.replica_id() != 0 && s.state() != proto::Snapshot::DELETING) newest = std::max(newest, s.id());
    }
    return complete <= version.snapshot.value && version.snapshot.value < begun && version.PinnedExtent();
  }

  Status DropAndMeasure(PartitionId id) {
    std::vector<std::string> dropped;
    absl::flat_hash_map<std::pair<InodeId, ObjectId>, Retained> objects;
    RETURN_IF_ERROR(
        ForEachVersion(client_, id, [&](const meta::Version& version, SnapshotId previous) -> Status {
          if (meta::KindOfKey(version.key) != KeyKind::kInode && !retention_.IsNeeded(version, previous)) {
            const bool postpones = IsBeingReplicated(version);
            postponed_ |= postpones;
            if (!postpones) dropped.push_back(meta::VersionKey(version.key, version.snapshot));
            return dropped.size() == kKeysPerSweepStep ? Send(&dropped) : Status();
          }
          const std::optional<meta::ChunkRecord> extent = RetainedExtent(version);
          if (!version.value) return {};
          const uint64_t record_bytes =
              version.key.size() + version.value->size() - (extent ? extent->inline_data.size() : 0);
          retention_.ForEachHolder(
              version, previous, [&](InodeId dir, std::span<const SnapshotId> cuts, bool charged) {
                const bool pays = !SpacesOf(dir, {.first = cuts.front(), .last = cuts.back()}).empty();
                if (pays && !charged) directories_[dir].record_bytes += record_bytes;
                if (!extent) return pays;
                Retained inline_data;
                Retained& data = extent->is_inline() ? inline_data : objects[{dir, extent->counted_id()}];
                // A pack also has the data of other directories.
                data = {std::min(data.bytes + extent->len,
                                 extent->is_inline() ? extent->len : extent->object_size),
                        std::min(data.first, cuts.front()), std::max(data.last, cuts.back()),
                        data.counts || !charged};
                if (extent->is_inline()) Count(dir, data);
                return pays;
              });
          return check_cancelled_();
        }));
    for (const auto& [object, data] : objects) Count(object.first, data);
    return Send(&dropped);
  }

  std::ranges::subrange<std::map<uint32_t, SnapshotSpace>::iterator> SpacesOf(InodeId dir,
                                                                              const Retained& data) {
    auto& spaces = directories_[dir].spaces;
    return {spaces.lower_bound(data.first.value), spaces.upper_bound(data.last.value)};
  }

  void Count(InodeId dir, const Retained& data) {
    const auto spaces = SpacesOf(dir, data);
    if (spaces.empty()) return;
    for (auto& [id, space] : spaces) space.retained_bytes += data.bytes;
    if (std::next(spaces.begin()) == spaces.end()) spaces.begin()->second.unique_bytes += data.bytes;
    if (data.counts) directories_[dir].charged_bytes += data.bytes;
  }

  Status Charge() {
    std::vector<proto::UpdateDirectoryCatalogRequest> requests;
    for (const auto& [id, catalog] : catalogs_) {
      Directory& dir = directories_[id];
      proto::UpdateDirectoryCatalogRequest request;
      request.set_inode_id(id.value);
      // Each charge saves a version of the directory, which must not cause another charge.
      dir.charged_bytes += dir.record_bytes - dir.record_bytes % kRecordChargeUnit;
      request.mutable_measured()->set_charged_bytes(dir.charged_bytes);
      for (const proto::Snapshot& snapshot : catalog.snapshot()) {
        const auto [retained, unique] = dir.spaces[snapshot.id()];
        if (retained == snapshot.retained_bytes() && unique == snapshot.unique_bytes()) continue;
        proto::Snapshot& measured = *request.mutable_measured()->add_snapshot();
        measured.set_id(snapshot.id());
        measured.set_retained_bytes(retained);
        measured.set_unique_bytes(unique);
      }
      if (dir.inode.nlink == 0 || dir.inode.snapshot_bytes != dir.charged_bytes ||
          dir.inode.snapshots_digest != catalog.version() || !request.measured().snapshot().empty())
        requests.push_back(std::move(request));
    }
    return UpdateDirectoryCatalogs(client_, requests, check_cancelled_);
  }

  SnapshotClient& client_;
  const FsId fs_;
  const std::function<Status()>& check_cancelled_;
  proto::SnapshotCatalog catalog_;
  DirectoryCatalogs catalogs_;
  std::map<InodeId, Directory> directories_;
  meta::SnapshotRetention retention_;
  meta::SnapshotRetention::Cuts cuts_;
  std::map<PartitionId, meta::SnapshotRetention::Partition> partitions_;
  absl::flat_hash_set<SnapshotId> used_cuts_;
  absl::flat_hash_set<std::pair<PartitionId, ObjectId>> retained_objects_;
  bool is_fork_ = false;
  bool postponed_ = false;  // An unneeded version remains.
};

}  // namespace

Result<DirectoryCatalogs> ReadDirectoryCatalogs(SnapshotClient& client) {
  DirectoryCatalogs catalogs;
  const auto add = [&](std::string_view raw, std::string_view value) -> Status {
    meta::ParsedKey key;
    if (!meta::ParseKey(raw, &key) || catalogs[key.inode].ParseFromString(std::string(value))) return {};
    return {Code::kCorrupt, "the list of a directory's snapshots is malformed"};
  };
  ASSIGN_OR_RETURN(const std::vector<PartitionId> partitions, client.ListPartitions());
  for (const PartitionId id : partitions)
    RETURN_IF_ERROR(ForEachRecord(client, SnapshotId(), id, KeyKind::kDirectoryCatalog, add));
  return catalogs;
}

Status UpdateDirectoryCatalogs(SnapshotClient& client,
                               std::span<const proto::UpdateDirectoryCatalogRequest> requests,
                               const std::function<Status()>& check_cancelled) {
  std::vector<Status> results(requests.size());
  RETURN_IF_ERROR(data::ParallelLoop(kChargeThreads).RunUntilError(requests.size(), [&](size_t i) {
    results[i] = client.UpdateDirectoryCatalog(requests[i]);
    return check_cancelled();
  }));
  for (const Status& s : results) {
    if (s.code() != Code::kNotFound && s.code() != Code::kExists && !IsOutOfSpace(s.code()))
      RETURN_IF_ERROR(s);
  }
  return {};
}

Status Sweep(SnapshotClient& client, const std::function<Status()>& check_cancelled) {
  return Sweeper(client, check_cancelled).Run();
}

}  // namespace curvefs::client
