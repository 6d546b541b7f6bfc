#include "client/features/backup/backup_records.h"

#include <algorithm>
#include <atomic>

#include "client/data/parallel_loop.h"
#include "client/features/backup/replica.h"
#include "common/base/bytes.h"
#include "common/base/injected_bug.h"
#include "meta/model/delegation.h"
#include "meta/model/forks.h"
#include "meta/model/transaction.h"

namespace curvefs::fs {
namespace {

using meta::KeyKind;

constexpr uint32_t kPartitionThreads = 7;

// The part of one partition in an archive. A delta has the records that have a version since its base, and
// all records of the later inodes. Not thread-safe.
class PartitionBackup {
 public:
  // `contained` has the ids of the snapshots that the backup contains, apart from the cuts. `copier` may be
  // null.
  PartitionBackup(client::SnapshotClient& client, PartitionId partition, meta::SnapshotRange range,
                  const std::set<SnapshotId>& contained, bool has_cuts, bool is_fork, ArchiveWriter& writer,
                  ObjectCopier* copier)
      : client_(client),
        partition_(partition),
        range_(range),
        contained_(contained),
        has_cuts_(has_cuts),
        is_fork_(is_fork),
        out_(writer),
        copier_(copier) {}

  // Writes the records of the files and directories. Without `has_markers`, the snapshot's marker is not
  // read, which a metaserver of version 0.1.0 would refuse.
  Status WriteFiles(bool has_markers) {
    RETURN_IF_ERROR(has_markers ? ReadMarkers() : Status());
    if (has_markers && !marker_) return {};  // The partition is newer than the snapshot.
    std::vector<client::KeyRange> ranges;
    for (const KeyKind kind : meta::kSnapshotKinds) {
      if (kind == (has_markers ? KeyKind::kSuperBlock : KeyKind::kDirectoryCatalog)) continue;
      const std::string all = meta::KindPrefix(client_.context().fs, partition_, kind);
      std::string begin = all;
      if (base_ && kind != KeyKind::kPartition) {
        if (!meta::BelongsToInode(kind) || base_->first_later_inode() > kInodeCounterMask) continue;
        PutBe(&begin, base_->first_later_inode(), meta::kInodePrefix - meta::kKeyHeader);
      }
      ranges.emplace_back(begin, kv::PrefixEnd(all));
    }
    const Status s = client::ForEachRecordIn(client_, range_.to, partition_, std::move(ranges),
                                             std::bind_front(&PartitionBackup::Write, this));
    if (s.code() != Code::kNotFound) RETURN_IF_ERROR(s);  // The caller checks that the snapshot still exists.
    if (base_) RETURN_IF_ERROR(WriteChanges());
    return Flush();
  }

  // Writes the markers, and the versions that the contained snapshots need.
  Status WriteSnapshots() {
    if (!marker_) return {};
    const FsId fs = client_.context().fs;
    RETURN_IF_ERROR(Write(meta::MarkerKey(fs, partition_, marker_->id), meta::EncodeMarker(*marker_)));
    for (const meta::SnapshotMarker& marker : markers_) {
      if (!base_ || marker.id > base_->id)
        RETURN_IF_ERROR(Write(meta::MarkerKey(fs, partition_, marker.id), meta::EncodeMarker(marker)));
    }
    if (markers_.empty()) return Flush();
    const std::string all = meta::KindPrefix(fs, partition_, KeyKind::kVersion);
    std::vector<client::KeyRange> ranges;
    for (const std::string& key : changed_)
      ranges.emplace_back(meta::VersionPrefix(key) + '\0', meta::VersionsEnd(key));
    if (!base_) ranges.emplace_back(all, kv::PrefixEnd(all));
    meta::Version previous;
    const auto write = [&](std::string_view key, std::string_view value) -> Status {
      auto version = meta::DecodeVersion(key, value);
      if (!version || meta::KindOfKey(version->key) == KeyKind::kSuperBlock) return {};
      // If the pages of two ranges alternate, a version lacks its predecessor, and is at worst written in
      // vain.
      const SnapshotId before = version->key == previous.key ? previous.snapshot : SnapshotId();
      previous = *std::move(version);
      const bool wanted = previous.snapshot < range_.to && (!base_ || previous.snapshot >= base_->id);
      return wanted && meta::IsVersionUsed(previous, before, markers_) ? Write(key, value) : Status();
    };
    RETURN_IF_ERROR(client::ForEachRecordIn(client_, SnapshotId(), partition_, std::move(ranges), write));
    return Flush();
  }

  uint64_t inodes() const { return inodes_; }

 private:
  // There can be many cuts. Instead of reading the earlier ones, a delta treats its base as one of them.
  Status ReadMarkers() {
    const FsId fs = client_.context().fs;
    const std::string begin = meta::MarkerKey(fs, partition_, has_cuts_ ? range_.from : SnapshotId());
    return client::ForEachRecordIn(
        client_, SnapshotId(), partition_, {{begin, meta::MarkerKey(fs, partition_, range_.to) + '\0'}},
        [&](std::string_view key, std::string_view value) -> Status {
          meta::ParsedKey parsed;
          if (!meta::ParseKey(key, &parsed) || !parsed.snapshot) return {};
          ASSIGN_OR_RETURN(meta::SnapshotMarker marker, meta::DecodeMarker(parsed.snapshot, value));
          if (marker.id == range_.from) base_ = marker;
          if (marker.id == range_.to) marker_ = marker;
          if (contained_.contains(marker.id) || marker.is_cut || (has_cuts_ && marker.id == range_.from))
            markers_.push_back(std::move(marker));
          return {};
        });
  }

  // A restore finishes the transactions from the archives alone, which in a fork lack the inherited records.
  void AddKeysOfTransactions() {
    kv::WriteBatch::ForEachTrusted(marker_->transactions, [&](auto, std::string_view key,
                                                              std::string_view value) {
      const auto intent =
          meta::KindOfKey(key) == KeyKind::kIntent ? meta::DecodeIntent(value) : Fail(Code::kNotFound);
      kv::WriteBatch::ForEachTrusted(intent ? intent->writes : "", [&](auto, std::string_view written, auto) {
        if (std::ranges::count(meta::kInheritedKinds, meta::KindOfKey(written)) > 0)
          changed_.emplace(written);
      });
    });
  }

  Status WriteChanges() {
    RETURN_IF_ERROR(client::ForEachChangedKey(client_, partition_, range_, [&](std::string_view key) {
      if (meta::KindOfKey(key) != KeyKind::kSuperBlock) changed_.emplace(key);
      return Status();
    }));
    if (is_fork_) AddKeysOfTransactions();
    std::set<std::string_view> deleted;
    std::vector<client::KeyRange> ranges;
    for (const std::string& key : changed_) {
      if (!base_->Covers(key)) continue;
      deleted.insert(key);
      ranges.emplace_back(key, key + '\0');
    }
    RETURN_IF_ERROR(client::ForEachRecordIn(client_, range_.to, partition_, std::move(ranges),
                                            [&](std::string_view key, std::string_view value) {
                                              deleted.erase(key);
                                              return Write(key, value);
                                            }));
    if (InjectedBug("delta_omits_deletions")) return {};
    for (const std::string_view key : deleted) RETURN_IF_ERROR(out_.Add(key, std::nullopt));
    return {};
  }

  Status Write(std::string_view key, std::string_view value) {
    constexpr size_t kExtentsPerCopy = 1'024;
    if (meta::KindOfKey(key) == KeyKind::kPartition)
      inodes_ = meta::DecodePartition(value).value_or(meta::PartitionRecord()).inodes;
    // The formats of version 0.1.0 contain no snapshots.
    if (auto dir = !marker_ && meta::KindOfKey(key) == KeyKind::kInode ? meta::DecodeInode(InodeId(), value)
                                                                       : meta::Inode();
        dir && (std::exchange(dir->snapshots_digest, 0) | std::exchange(dir->snapshot_bytes, 0)) != 0)
      return out_.Add(key, meta::EncodeInode(*dir));
    if (auto extent = copier_ != nullptr ? meta::ExtentInRecord(key, value) : std::nullopt)
      extents_.push_back(*std::move(extent));
    if (extents_.size() == kExtentsPerCopy) RETURN_IF_ERROR(copier_->Copy(std::exchange(extents_, {})));
    return out_.Add(key, value);
  }

  Status Flush() {
    if (!extents_.empty()) RETURN_IF_ERROR(copier_->Copy(std::exchange(extents_, {})));
    return out_.Flush();
  }

  client::SnapshotClient& client_;
  const PartitionId partition_;
  const meta::SnapshotRange range_;  // From the base, or 0, to the backup.
  const std::set<SnapshotId>& contained_;
  const bool has_cuts_, is_fork_;
  ArchiveWriter::Buffer out_;
  ObjectCopier* const copier_;
  std::optional<meta::SnapshotMarker> marker_, base_;
  std::vector<meta::SnapshotMarker> markers_;  // Of the contained snapshots.
  std::set<std::string, std::less<>> changed_;
  std::vector<meta::ChunkRecord> extents_;  // Their objects have yet to be copied.
  uint64_t inodes_ = 0;
};

Status WriteCatalogAndSettings(const proto::SnapshotCatalog& catalog, const proto::BackupSettings& settings,
                               FsId fs, ArchiveWriter::Buffer& out) {
  constexpr size_t kBytesPerRecord = 64 << 10;
  RETURN_IF_ERROR(out.Add(meta::CatalogKey(fs), catalog.SerializeAsString()));
  const std::string encoded = settings.SerializeAsString();
  for (size_t offset = 0; offset < encoded.size(); offset += kBytesPerRecord) {
    std::string key = meta::KindPrefix(fs, PartitionId(0), kSettingsKind);
    PutBe(&key, offset, 4);
    RETURN_IF_ERROR(out.Add(key, std::string_view(encoded).substr(offset, kBytesPerRecord)));
  }
  return {};
}

// Returns the current catalog, or kStale if it lacks one of the snapshots. Their markers are pruned only
// later.
Result<proto::SnapshotCatalog> ReadCatalogWith(client::SnapshotClient& client, meta::SnapshotRange range) {
  ASSIGN_OR_RETURN(proto::SnapshotCatalog catalog, client::ReadCatalog(client));
  for (const SnapshotId id : {range.from, range.to}) {
    const auto entry = std::ranges::find(catalog.snapshot(), id.value, &proto::Snapshot::id);
    if (id && (entry == catalog.snapshot().end() || entry->state() == proto::Snapshot::DELETING))
      return Fail(Code::kStale, "the backup took so long that a later one replaced it");
  }
  return catalog;
}

}  // namespace

Result<proto::BackupSettings> CurrentSettings(const BackupSite& site) {
  proto::BackupSettings settings = site.settings;
  settings.clear_replica_keys();
  if (settings.has_replica()) settings.mutable_replica()->clear_keys();
  RETURN_IF_ERROR(client::ForEachRecord(site.client, SnapshotId(), PartitionId(0), KeyKind::kSuperBlock,
                                        [&](std::string_view, std::string_view value) -> Status {
                                          ASSIGN_OR_RETURN(const meta::SuperBlock super,
                                                           meta::DecodeSuperBlock(value));
                                          DescribeImage(super, settings.mutable_image());
                                          return {};
                                        }));
  return settings;
}

Result<proto::SnapshotCatalog> WithHolds(client::SnapshotClient& client, proto::SnapshotCatalog catalog) {
  if (catalog.last_cut_id() == 0) return catalog;
  ASSIGN_OR_RETURN(const auto holds, client::ReadHolds(client, PartitionId(0)));
  for (const proto::SnapshotHold& hold : holds) {
    if (hold.root_inode_id() != 0) *catalog.add_hold() = hold;
  }
  return catalog;
}

proto::SnapshotCatalog CatalogOfBackup(const proto::SnapshotCatalog& catalog, SnapshotId backup) {
  proto::SnapshotCatalog contained;
  *contained.mutable_schedule() = catalog.schedule();
  for (const proto::Snapshot& snapshot : catalog.snapshot()) {
    if (!client::IsContainedIn(snapshot, backup) || snapshot.state() == proto::Snapshot::CREATING) continue;
    proto::Snapshot& added = *contained.add_snapshot() = snapshot;
    added.set_state(proto::Snapshot::READY);
    added.clear_hidden_at_id();
  }
  for (const proto::SnapshotHold& hold : catalog.hold()) {
    if (hold.snapshot_id() < backup.value) *contained.add_hold() = hold;
  }
  return contained;
}

Result<proto::BackupManifest> WriteArchive(const BackupSite& site, const proto::BackupSettings& settings,
                                           const proto::Snapshot& backup, const proto::Snapshot* base,
                                           const BackupProgress& progress, bool* published) {
  const bool incremental = backup.state() == proto::Snapshot::CRASH_CONSISTENT;
  const meta::SnapshotRange range{SnapshotId(base != nullptr ? base->id() : 0), SnapshotId(backup.id())};
  ASSIGN_OR_RETURN(proto::SnapshotCatalog catalog, ReadCatalogWith(site.client, range));
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog held, WithHolds(site.client, catalog));
  // The full archive of a fork is a delta to its start.
  const bool is_fork = settings.image().fork_number() != 0;
  const meta::SnapshotRange written{is_fork && base == nullptr ? meta::kForkStart : range.from, range.to};
  std::set<SnapshotId> contained;
  for (const proto::SnapshotHold& hold : held.hold()) contained.emplace(hold.snapshot_id());
  for (const proto::Snapshot& snapshot : catalog.snapshot()) {
    if (client::IsContainedIn(snapshot, range.to)) contained.emplace(snapshot.id());
  }
  ASSIGN_OR_RETURN(const std::vector<PartitionId> ids, site.client.ListPartitions());
  // Sources are never deleted, so the live ones include those of the snapshot.
  std::map<std::string, std::string> sources;
  RETURN_IF_ERROR(client::ForEachRecord(site.client, SnapshotId(), PartitionId(0), KeyKind::kSource,
                                        [&](std::string_view key, std::string_view value) {
                                          sources.emplace(key, value);
                                          return Status();
                                        }));
  proto::FsImage image = settings.image();
  image.set_partitions(ids.back().value + 1);
  proto::BackupManifest manifest;
  manifest.set_format(incremental ? 4 : !sources.empty() ? 3 : !site.keys.recovery.empty() ? 2 : 1);
  manifest.set_id(backup.backup_id());
  manifest.set_created_ns(backup.created_ns());
  manifest.set_image(image.SerializeAsString());
  manifest.set_schedule(catalog.schedule().SerializeAsString());
  if (incremental) manifest.set_snapshot_id(backup.id());
  if (base != nullptr) manifest.set_base_id(base->backup_id());
  if (site.replica_id() != 0) manifest.set_replica_retention_s(settings.replica().retention_s());
  ASSIGN_OR_RETURN(const auto writer, ArchiveWriter::Create(site.store, site.keys, std::move(manifest),
                                                            FsId(image.object_fs_id()), progress));

  // The objects of a complete backup are already in the replica.
  ObjectCopier* const copier = backup.uploaded() ? nullptr : site.copier;
  std::vector<PartitionBackup> partitions;
  for (const PartitionId id : ids)
    partitions.emplace_back(site.client, id, written, contained, catalog.last_cut_id() != 0, is_fork, *writer,
                            copier);
  data::ParallelLoop loop(kPartitionThreads);
  RETURN_IF_ERROR(
      loop.RunUntilError(ids.size(), [&](size_t i) { return partitions[i].WriteFiles(incremental); }));
  if (incremental && !written.from) RETURN_IF_ERROR(writer->EndPlainParts());
  RETURN_IF_ERROR(loop.RunUntilError(ids.size(), [&](size_t i) { return partitions[i].WriteSnapshots(); }));

  ArchiveWriter::Buffer out(*writer);
  for (const auto& [key, value] : sources) RETURN_IF_ERROR(out.Add(key, value));
  // A client of version 0.1.0 may have deleted a contained snapshot and its versions meanwhile.
  ASSIGN_OR_RETURN(catalog, ReadCatalogWith(site.client, range));
  *catalog.mutable_hold() = held.hold();
  if (incremental)
    RETURN_IF_ERROR(
        WriteCatalogAndSettings(CatalogOfBackup(catalog, range.to), settings, site.client.context().fs, out));
  RETURN_IF_ERROR(out.Flush());
  RETURN_IF_ERROR(writer->EndParts());
  uint64_t inodes = 1;  // The counters omit the root.
  for (const PartitionBackup& partition : partitions) inodes += partition.inodes();
  *published = true;
  return writer->Publish(inodes);
}

}  // namespace curvefs::fs
