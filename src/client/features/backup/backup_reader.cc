#include "client/features/backup/backup_reader.h"

#include <algorithm>
#include <unordered_map>
#include <unordered_set>

#include "client/data/parallel_loop.h"
#include "client/features/backup/backup_records.h"
#include "common/base/bytes.h"
#include "common/base/fork_objects.h"
#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/injected_bug.h"
#include "common/base/uuid.h"
#include "meta/kv/store.h"
#include "meta/model/delegation.h"
#include "meta/model/forks.h"
#include "meta/model/transaction.h"

namespace curvefs::fs {
namespace {

using meta::KeyKind;

constexpr uint32_t kArchiveReadThreads = 7;
constexpr char kPresent = 1, kAbsent = 0;

Status InArchive(const Archive& archive, uint64_t backup, const Status& s) {
  if (s.code() != Code::kCorrupt || archive.id == backup) return s;
  return {s.code(), fmt::format("it depends on backup {}: {}", archive.id, s.message())};
}

Result<proto::BackupManifest> ReadAuthentic(store::ObjectStore& store, const Archive& archive,
                                            const BackupKeys& keys) {
  ASSIGN_OR_RETURN(proto::BackupManifest manifest, ReadManifest(store, archive));
  RETURN_IF_ERROR(AuthenticateBackup(manifest, keys));
  return manifest;
}

// The objects of a volume have been copied to a store that finds them by name. Returns nullopt if the record
// does not change.
std::optional<std::string> WithoutVolume(std::string_view key, std::string_view value) {
  const KeyKind kind = meta::KindOfKey(key);
  if (kind == KeyKind::kPartition) {
    auto counters = meta::DecodePartition(value);
    if (!counters || std::exchange(counters->volume_bytes, 0) == 0) return std::nullopt;
    return meta::EncodePartition(*counters);
  }
  auto extent = meta::ExtentInRecord(key, value);
  if (!extent || std::exchange(extent->location, {}).empty()) return std::nullopt;
  return (kind == KeyKind::kVersion ? std::string(value.substr(0, 1)) : "") +
         meta::EncodeChunk(InodeId(), *extent);
}

bool IsInodeOrLink(std::string_view key) {
  return meta::KindOfKey(key) == KeyKind::kInode || meta::KindOfKey(key) == KeyKind::kLink;
}

// `record` is an entry of BackupReader::rest_. The result is empty unless it is a version.
meta::Version VersionIn(const auto& record) {
  if (meta::KindOfKey(record.first) != KeyKind::kVersion) return {};
  return meta::DecodeVersion(record.first, std::string_view(record.second).substr(1))
      .value_or(meta::Version());
}

// The original fork may have used more ids since the backup, and so may other copies of it.
std::optional<std::string> WithNewObjectIds(std::string_view key, std::string_view value) {
  constexpr uint64_t kMinGap = kDataIdsPerFork / 64;
  auto counters =
      meta::KindOfKey(key) == KeyKind::kPartition ? meta::DecodePartition(value) : Fail(Code::kNotFound);
  if (!counters || meta::PartitionOfKey(key) != PartitionId(0)) return std::nullopt;
  counters->next_object_id += kMinGap + Xxh3(NewUuid()) % kMinGap;
  return meta::EncodePartition(*counters);
}

}  // namespace

Result<std::vector<ListedBackup>> ListBackups(store::ObjectStore& store) {
  ASSIGN_OR_RETURN(const std::vector<Archive> archives, ListArchives(store));
  std::map<uint64_t, const Archive*> last;
  std::map<uint64_t, Timestamp> created;
  for (const Archive& archive : archives) {
    if (archive.has_manifest()) created[archive.id] = TimeOfBackup(archive.id);
    if (archive.has_manifest() || !last.contains(archive.id)) last[archive.id] = &archive;
  }
  const auto newest =
      created.empty() ? Fail(Code::kNotFound) : ReadManifest(store, *last[created.rbegin()->first]);
  if (proto::SnapshotSchedule schedule;
      newest && newest->format() > kLastCompleteFormat && schedule.ParseFromString(newest->schedule())) {
    const Retention retention = newest->replica_retention_s() != 0
                                    ? Retention{.age = std::chrono::seconds(newest->replica_retention_s())}
                                    : RetentionOf(schedule, /*incremental=*/true);
    const std::set<uint64_t> retained = SelectRetained(created, retention, {newest->created_ns()});
    std::erase_if(last, [&](const auto& backup) {
      const auto is_its_delta = [&](const Archive& archive) { return archive.base_id == backup.first; };
      return !retained.contains(backup.first) && std::ranges::any_of(archives, is_its_delta);
    });
  }
  std::vector<ListedBackup> backups;
  for (const auto& [id, archive] : last)
    backups.push_back({id, Fail(Code::kCorrupt, "an archive that it depends on is missing")});
  data::ParallelLoop(kArchiveReadThreads).Run(backups.size(), [&](size_t i) {
    const Archive* archive = last.at(backups[i].id);
    const auto chain = FindChain(archives, archive->id);
    if (!chain.empty() || !archive->has_manifest())
      backups[i].manifest = ReadManifest(store, chain.empty() ? *archive : *chain.back());
  });
  return backups;
}

// ---- Opening

Result<std::unique_ptr<BackupReader>> BackupReader::Open(store::ObjectStore& store,
                                                         std::span<const Archive> all, uint64_t id,
                                                         const BackupKeys& keys, const BackupFamily& family) {
  std::unique_ptr<BackupReader> reader(new BackupReader(store, keys));
  reader->read_inherited_ = family.read_inherited;
  reader->chain_ = FindChain(all, id);
  if (reader->chain_.empty()) return Fail(Code::kCorrupt, "an archive that it depends on is missing");
  RETURN_IF_ERROR(reader->ReadArchives());
  RETURN_IF_ERROR(reader->SelectSnapshots(family));
  RETURN_IF_ERROR(reader->SelectVersions());
  RETURN_IF_ERROR(reader->SelectTransactions());
  return reader;
}

Result<proto::BackupSettings> BackupReader::ReadSettings(store::ObjectStore& store, const Archive& archive,
                                                         const BackupKeys& keys) {
  ASSIGN_OR_RETURN(const proto::BackupManifest manifest, ReadAuthentic(store, archive, keys));
  std::map<std::string, std::string> pieces;
  const auto collect = [&](std::string_view key, std::optional<std::string_view> value) {
    if (meta::KindOfKey(key) == kSettingsKind) pieces.emplace(key, value.value_or(""));
    return Status();
  };
  // The settings are the last records, and the key of the first piece ends with the offset 0.
  const auto is_complete = [&] {
    return !pieces.empty() && pieces.begin()->first.ends_with(std::string(4, '\0'));
  };
  for (int i = manifest.part_digest_size();
       manifest.format() > kLastCompleteFormat && !is_complete() && i-- > 0;)
    RETURN_IF_ERROR(ReadPart(store, archive, manifest, keys, i, collect));
  std::string encoded;
  for (const auto& [key, piece] : pieces) encoded += piece;
  proto::BackupSettings settings;
  if (!settings.ParseFromString(encoded)) return Fail(Code::kCorrupt, "its settings are malformed");
  return settings;
}

// Fetches the parts in parallel, and applies them in order.
Status BackupReader::ReadArchives() {
  constexpr size_t kPartsAtOnce = 32;
  data::ParallelLoop loop(kPartsAtOnce - 1);
  const uint64_t id = chain_.back()->id;
  manifests_.resize(chain_.size());
  RETURN_IF_ERROR(loop.RunUntilError(chain_.size(), [&](size_t i) -> Status {
    auto manifest = ReadAuthentic(store_, *chain_[i], keys_);
    if (!manifest) return InArchive(*chain_[i], id, manifest.error());
    manifests_[i] = *std::move(manifest);
    return {};
  }));
  if (!image_.ParseFromString(manifest().image())) return {Code::kCorrupt, "its manifest is malformed"};
  const proto::BackupManifest& full = manifests_.front();
  plain_parts_ =
      full.format() > kLastCompleteFormat ? static_cast<int>(full.plain_parts()) : full.part_digest_size();
  std::vector<std::pair<size_t, int>> parts;
  for (size_t i = 0; i < chain_.size(); ++i) {
    for (int part = i == 0 ? plain_parts_ : 0; part < manifests_[i].part_digest_size(); ++part)
      parts.emplace_back(i, part);
  }
  for (size_t first = 0; first < parts.size(); first += kPartsAtOnce) {
    std::vector<std::vector<std::pair<std::string, std::string>>> records(
        std::min(kPartsAtOnce, parts.size() - first));
    RETURN_IF_ERROR(loop.RunUntilError(records.size(), [&](size_t i) {
      const auto [archive, part] = parts[first + i];
      const auto collect = [&](std::string_view key, std::optional<std::string_view> value) {
        records[i].emplace_back(key, value ? kPresent + std::string(*value) : std::string(1, kAbsent));
        return Status();
      };
      return InArchive(*chain_[archive], id,
                       ReadPart(store_, *chain_[archive], manifests_[archive], keys_, part, collect));
    }));
    for (const auto& part : records) {
      for (const auto& [key, value] : part) {
        if (meta::KindOfKey(key) != kSettingsKind) rest_[std::pmr::string(key, &memory_)] = value;
      }
    }
  }
  return {};
}

// Moves the catalog and the markers out of `rest_`.
Status BackupReader::SelectSnapshots(const BackupFamily& family) {
  const SnapshotId own(std::max(manifest().snapshot_id(), 1U));
  if (!catalog_.mutable_schedule()->ParseFromString(manifest().schedule()))
    return {Code::kCorrupt, "its manifest is malformed"};
  std::set<SnapshotId> contained;
  // The catalog is in the first partition, and precedes its markers.
  for (auto record = rest_.begin(); record != rest_.end();) {
    const std::string_view key = record->first, value = std::string_view(record->second).substr(1);
    const KeyKind kind = meta::KindOfKey(key);
    const PartitionId partition = meta::PartitionOfKey(key);
    const bool retain = kind != KeyKind::kCatalog && kind != KeyKind::kMarker;
    if (meta::ParsedKey parsed; !retain && meta::ParseKey(key, &parsed)) {
      fs_.fs = parsed.fs;
      if (kind == KeyKind::kCatalog) {
        if (!catalog_.ParseFromString(std::string(value)))
          return {Code::kCorrupt, "its list of snapshots is malformed"};
        for (const proto::Snapshot& snapshot : catalog_.snapshot()) contained.emplace(snapshot.id());
        for (const proto::SnapshotHold& hold : catalog_.hold()) {
          if (family.with_fork && family.with_fork(hold))
            contained.emplace(forks_.emplace_back(hold).snapshot_id());
        }
        omitted_forks_ = static_cast<size_t>(catalog_.hold_size()) - forks_.size();
        catalog_.clear_hold();
        if (!forks_.empty()) catalog_.set_last_cut_id(own.value);
      } else if (parsed.snapshot <= own) {
        ASSIGN_OR_RETURN(meta::SnapshotMarker marker, meta::DecodeMarker(parsed.snapshot, value));
        if (marker.is_cut) catalog_.set_last_cut_id(own.value);
        if (marker.id == own || marker.is_cut || contained.contains(marker.id))
          markers_[partition].push_back(std::move(marker));
      }
    }
    record = retain ? std::next(record) : rest_.erase(record);
  }
  RetainAtLeast(std::chrono::seconds(manifest().replica_retention_s()), catalog_.mutable_schedule());
  catalog_.set_last_id(own.value);
  proto::Snapshot& backup = *catalog_.add_snapshot();
  backup.set_id(own.value);
  backup.set_kind(proto::Snapshot::BACKUP);
  backup.set_state(manifest().format() > kLastCompleteFormat ? proto::Snapshot::CRASH_CONSISTENT
                                                             : proto::Snapshot::READY);
  backup.set_created_ns(manifest().created_ns());
  backup.set_backup_id(manifest().id());
  backup.set_uploaded(true);
  backup.set_restored(true);
  backup.set_recovery_key_id(manifest().recovery_key_id());
  return {};
}

// The earlier archives have versions that a sweep has dropped since, and whose objects are gone. This repeats
// the decisions of a sweep, which costs one more pass over the full archive.
Status BackupReader::SelectCuts(meta::SnapshotRetention* retention, bool reads_inherited) {
  for (const auto& record : rest_) retention->NoteVersion(VersionIn(record));
  meta::SnapshotRetention::Cuts cuts;
  std::set<SnapshotId> used;
  const auto add = [&](std::string_view raw, std::string_view value) -> Status {
    meta::ParsedKey key;
    if (!meta::ParseKey(raw, &key)) return {};
    if (key.kind == KeyKind::kVersion || retention->Knows(key.inode) ||
        (key.kind == KeyKind::kInode && meta::DecodeInode(key.inode, value).value_or(meta::Inode()).is_dir()))
      retention->AddRecord(raw, value);
    if (key.kind != KeyKind::kDirectoryCatalog) return {};
    proto::SnapshotCatalog catalog;
    if (!catalog.ParseFromString(std::string(value)))
      return {Code::kCorrupt, "a list of snapshots is malformed"};
    for (const proto::Snapshot& snapshot : catalog.snapshot())
      used.insert(cuts[key.inode].emplace_back(snapshot.id()));
    return {};
  };
  if (reads_inherited) RETURN_IF_ERROR(ReadInherited(add));
  RETURN_IF_ERROR(Scan([](uint64_t) { return Status(); }, add));
  for (const proto::SnapshotHold& hold : forks_)
    used.insert(cuts[InodeId(hold.root_inode_id())].emplace_back(hold.snapshot_id()));
  for (auto& [dir, ids] : cuts) {
    std::ranges::sort(ids);
    ids.erase(std::ranges::unique(ids).begin(), ids.end());
  }
  std::map<PartitionId, meta::SnapshotRetention::Partition> partitions;
  for (auto& [id, markers] : markers_) {
    std::erase_if(markers, [&](const auto& marker) { return marker.is_cut && !used.contains(marker.id); });
    partitions[id] = {markers, SnapshotId(catalog_.last_id())};
  }
  const auto forgotten = retention->Decide(fs_.fs, std::move(partitions), std::move(cuts));
  if (is_fork()) return {};  // A restored fork retains all versions until its first sweep.
  for (const std::string& key : forgotten.absent)
    rest_[std::pmr::string(key, &memory_)] = kPresent + std::string(meta::kAbsentVersion);
  for (const std::string& key : forgotten.dropped) rest_.erase(std::pmr::string(key));
  return {};
}

// The archives of a fork lack the directories that it has not changed, so this reads them from its base.
Result<std::vector<std::string>> BackupReader::FindNeededVersions(std::vector<std::string> keys) {
  if (keys.empty()) return keys;
  meta::SnapshotRetention retention;
  RETURN_IF_ERROR(SelectCuts(&retention, /*reads_inherited=*/true));
  std::erase_if(keys, [&](std::string_view key) {
    const auto record = rest_.find(key);
    const meta::Version version = VersionIn(*record),
                        previous = record != rest_.begin() ? VersionIn(*std::prev(record)) : meta::Version();
    return !retention.IsNeeded(version, previous.key == version.key ? previous.snapshot : SnapshotId());
  });
  return keys;
}

// Drops the versions that no contained snapshot needs.
Status BackupReader::SelectVersions() {
  meta::SnapshotRetention retention;
  const bool has_cuts = catalog_.last_cut_id() != 0;
  if (has_cuts) RETURN_IF_ERROR(SelectCuts(&retention));
  meta::Version previous;
  for (auto record = rest_.begin(); record != rest_.end();) {
    bool retain = meta::KindOfKey(record->first) != KeyKind::kVersion;
    if (auto version = retain
                           ? std::nullopt
                           : meta::DecodeVersion(record->first, std::string_view(record->second).substr(1))) {
      const PartitionId partition = meta::PartitionOfKey(version->key);
      const SnapshotId before = version->key == previous.key ? previous.snapshot : SnapshotId();
      retain = meta::IsVersionUsed(*version, before, markers_[partition]) &&
               (!has_cuts || is_fork() || meta::KindOfKey(version->key) == KeyKind::kInode ||
                retention.IsNeeded(*version, before));
      if (auto extent = retain ? version->PinnedExtent() : std::nullopt) {
        Pin& pin = pins_[{partition, extent->counted_id()}];
        pin = {pin.versions + 1, *std::move(extent)};
      }
      previous = {.key = std::move(version->key), .snapshot = version->snapshot};
    }
    record = retain ? std::next(record) : rest_.erase(record);
  }
  return {};
}

// A transaction without a decision to commit is aborted, which needs no record.
Status BackupReader::SelectTransactions() {
  std::map<std::string, std::string> records;
  for (auto& [partition, markers] : markers_) {
    const std::string batch = markers.empty() ? "" : std::exchange(markers.back().transactions, {});
    if (!batch.empty() && !kv::WriteBatch::Verify(batch))
      return {Code::kCorrupt, "it has a malformed transaction"};
    kv::WriteBatch::ForEachTrusted(batch, [&](kv::RecordType, std::string_view key, std::string_view value) {
      records.emplace(key, value);
    });
  }
  for (const auto& [key, value] : records) {
    meta::ParsedKey parsed;
    if (!meta::ParseKey(key, &parsed) || parsed.kind != KeyKind::kIntent) continue;
    ASSIGN_OR_RETURN(const meta::Intent intent, meta::DecodeIntent(value));
    if (!records.contains(meta::DecisionKey(parsed.fs, intent.coordinator, parsed.transaction)) ||
        InjectedBug("restore_drops_transactions"))
      continue;
    unfinished_[key] = value;
    kv::WriteBatch::ForEachTrusted(intent.writes,
                                   [&](kv::RecordType, std::string_view written, std::string_view) {
                                     unfinished_.try_emplace(std::string(written));
                                   });
  }
  return {};
}

uint64_t BackupReader::records() const {
  uint64_t sum = 0;
  for (const proto::BackupManifest& manifest : manifests_) sum += manifest.records();
  return sum;
}

uint64_t BackupReader::fingerprint() const {
  std::string salts;
  for (const proto::BackupManifest& manifest : manifests_) salts += manifest.salt();
  return Xxh3(salts);
}

// ---- Scanning

Status BackupReader::ReadPlainPart(int index, const RecordSink& sink) const {
  const Status s = ReadPart(store_, *chain_.front(), manifests_.front(), keys_, index,
                            [&](std::string_view key, std::optional<std::string_view> value) {
                              return rest_.contains(key) ? Status() : sink(key, value.value_or(""));
                            });
  return InArchive(*chain_.front(), manifest().id(), s);
}

Status BackupReader::ReadRest(const RecordSink& sink) const {
  for (const auto& [key, value] : rest_) {
    if (value.front() == kPresent) RETURN_IF_ERROR(sink(key, std::string_view(value).substr(1)));
  }
  return {};
}

Status BackupReader::ReadInherited(const RecordSink& sink) const {
  if (!read_inherited_) return {};
  std::string key;
  return read_inherited_([&](std::string_view in_base, std::string_view value) {
    return rest_.contains(std::string_view(meta::MoveToFs(fs_.fs, in_base, &key))) ? Status()
                                                                                   : sink(key, value);
  });
}

Status BackupReader::ReadHeld(const proto::SnapshotHold& hold, const RecordSink& sink) const {
  const SnapshotId id(hold.snapshot_id());
  std::map<std::string, std::optional<std::string_view>, std::less<>> changed;  // Since the snapshot.
  for (const auto& record : rest_) {
    const meta::Version version = VersionIn(record);
    if (version.snapshot >= id && IsInodeOrLink(version.key)) changed.emplace(version.key, version.value);
  }
  const auto if_unchanged = [&](std::string_view key, std::string_view value) {
    const auto markers = IsInodeOrLink(key) ? markers_.find(meta::PartitionOfKey(key)) : markers_.end();
    const auto covers = [&](const auto& marker) { return marker.id == id && marker.Covers(key); };
    return markers != markers_.end() && std::ranges::any_of(markers->second, covers) && !changed.contains(key)
               ? sink(key, value)
               : Status();
  };
  RETURN_IF_ERROR(ReadInherited(if_unchanged));
  for (int i = 0; i < plain_parts_; ++i) RETURN_IF_ERROR(ReadPlainPart(i, if_unchanged));
  RETURN_IF_ERROR(ReadRest(if_unchanged));
  for (const auto& [key, value] : changed) RETURN_IF_ERROR(value ? sink(key, *value) : Status());
  return {};
}

// Collects what the last steps need.
void BackupReader::NoteRecord(std::string_view key, std::string_view value) {
  const KeyKind kind = meta::KindOfKey(key);
  if (kind == KeyKind::kOrphan) orphans_.emplace(key);
  if (const auto found = unfinished_.find(key); found != unfinished_.end()) found->second = value;
  if (kind == KeyKind::kPartition && manifest().format() <= kLastCompleteFormat) {
    fs_.fs = FsId(static_cast<uint32_t>(GetBe(key.data(), 4)));
    markers_[meta::PartitionOfKey(key)] = {
        {.id = SnapshotId(1), .counters = meta::DecodePartition(value).value_or(meta::PartitionRecord())}};
  }
  if (pins_.empty() || kind == KeyKind::kVersion) return;
  if (const auto extent = meta::ExtentInRecord(key, value)) {
    const auto pin = pins_.find({meta::PartitionOfKey(key), extent->counted_id()});
    if (pin != pins_.end()) pin->second.live = true;
  }
}

Status BackupReader::Scan(const BackupProgress& progress, const RecordSink& sink) {
  uint64_t records = 0;
  const auto visit = [&](std::string_view key, std::string_view value) -> Status {
    if (records++ % 4096 == 0) RETURN_IF_ERROR(progress(records));
    NoteRecord(key, value);
    return sink(key, value);
  };
  Mutex mu;
  RETURN_IF_ERROR(
      data::ParallelLoop(kArchiveReadThreads).RunUntilError(parallel_steps(), [&](size_t i) -> Status {
        kv::WriteBatch part;
        RETURN_IF_ERROR(ReadPlainPart(static_cast<int>(i), [&](std::string_view key, std::string_view value) {
          part.Set(key, value);
          return Status();
        }));
        const MutexLock lock(mu);
        Status s;
        kv::WriteBatch::ForEachTrusted(part.encoded(),
                                       [&](kv::RecordType, std::string_view key, std::string_view value) {
                                         if (s.ok()) s = visit(key, value);
                                       });
        return s;
      }));
  return ReadRest(visit);
}

Result<MissingObjects> BackupReader::Verify(const BackupProgress& progress, const RecordSink& sink) {
  constexpr size_t kMaxExamples = 100'000;
  kv::ScratchMemory scratch;
  std::pmr::unordered_set<uint64_t> reported(&scratch);
  std::pmr::unordered_map<uint64_t, uint64_t> sizes(&scratch);
  Status failure;
  RETURN_IF_ERROR(store_.ListDetails(ObjectId(0), [&](const store::ObjectDetails& object) {
    if (store::IsBackupObject(object.name)) return false;
    const Result<uint64_t> size = object.size ? *object.size : store_.Size(object.name);
    if (size) sizes.emplace(object.name.object_id.value, *size);
    if (!size && size.error() != Code::kNotFound && size.error() != Code::kCorrupt) failure = size.error();
    return failure.ok() && (sizes.size() % 4096 != 0 || (failure = progress(0)).ok());
  }));
  RETURN_IF_ERROR(failure);
  const bool encoded = !image_.wrapped_key().empty() ||
                       store::ParseCompression(image_.compression()) != store::Compression::kNone;
  const auto is_stored = [&](const meta::ChunkRecord& extent) {
    const auto found = sizes.find(extent.object_id.value);
    return found != sizes.end() && (encoded || found->second == extent.object_size);
  };
  MissingObjects missing;
  const auto report = [&](std::string_view key, meta::ChunkRecord extent) {
    ++(meta::KindOfKey(key) == KeyKind::kVersion ? missing.snapshot_extents : missing.extents);
    if (missing.examples.size() < kMaxExamples && reported.insert(extent.object_id.value).second)
      missing.examples.push_back(std::move(extent));
  };
  std::vector<std::string> maybe_swept;
  RETURN_IF_ERROR(Scan(progress, [&](std::string_view key, std::string_view value) {
    // A restore skips a malformed extent, and no file reads that of a loan.
    auto extent = meta::KindOfKey(key) != KeyKind::kLoan ? meta::ExtentInRecord(key, value) : std::nullopt;
    // The backups of its base cover what a fork inherits.
    if (extent && (!is_fork() || ForkNumberOf(extent->object_id) == image_.fork_number()) &&
        !is_stored(*extent)) {
      if (is_fork() && catalog_.last_cut_id() != 0 && meta::KindOfKey(key) == KeyKind::kVersion &&
          rest_.contains(key)) {
        maybe_swept.emplace_back(key);
      } else {
        report(key, *std::move(extent));
      }
    }
    return sink(key, value);
  }));
  ASSIGN_OR_RETURN(const auto needed, FindNeededVersions(std::move(maybe_swept)));
  for (const std::string_view key : needed)
    report(key, *meta::ExtentInRecord(key, std::string_view(rest_.find(key)->second).substr(1)));
  return missing;
}

// ---- Restoring

// Markers follow the records, which would otherwise count as changes since the snapshot. Orphans come last,
// because a leader purges them as soon as an interrupted restore has lost its lock.
Status BackupReader::ReadStep(size_t step, const ChangeSink& sink) const {
  const auto put = [&](std::string_view key, std::string_view value) {
    if (meta::KindOfKey(key) == KeyKind::kOrphan) return Status();
    const std::optional<std::string> changed = image_.on_volume() ? WithoutVolume(key, value)
                                               : is_fork()        ? WithNewObjectIds(key, value)
                                                                  : std::nullopt;
    return sink(key, changed ? *changed : value);
  };
  if (step < parallel_steps()) return ReadPlainPart(static_cast<int>(step), put);
  switch (step - parallel_steps()) {
    case kRest:
      for (const auto& [id, pin] : pins_) {
        const auto& [partition, object] = id;
        const meta::ChunkRecord& extent = pin.extent;
        RETURN_IF_ERROR(sink(meta::PinKey(fs_.fs, partition, object), meta::EncodePinCount(pin.versions)));
        if (pin.live) continue;
        const meta::ObjectRef freed =
            extent.loan ? meta::ObjectRef{object, extent.lender.value, 0, MakeInodeId(partition, 0)}
                        : meta::ObjectRef{object, extent.block, extent.compaction, extent.object_inode};
        RETURN_IF_ERROR(sink(meta::RetainedKey(fs_.fs, partition, object), meta::EncodeFreeObject(freed)));
      }
      for (const auto& [key, value] : rest_) {
        if (is_fork() && value.front() == kAbsent) RETURN_IF_ERROR(sink(key, std::nullopt));
      }
      return ReadRest(put);
    case kMarkers:
      return ReadMarkers(sink);
    case kTransactions:
      return FinishTransactions([&](std::string_view key, std::optional<std::string_view> value) {
        return meta::KindOfKey(key) == KeyKind::kOrphan ? Status() : sink(key, value);
      });
    default:
      std::map<std::string, bool, std::less<>> changed;
      RETURN_IF_ERROR(FinishTransactions([&](std::string_view key, std::optional<std::string_view> value) {
        if (meta::KindOfKey(key) == KeyKind::kOrphan) changed.emplace(key, value.has_value());
        return Status();
      }));
      for (const std::string_view key : orphans_)
        RETURN_IF_ERROR(changed.contains(key) ? Status() : sink(key, "1"));
      for (const auto& [key, exists] : changed) RETURN_IF_ERROR(exists ? sink(key, "1") : Status());
      return {};
  }
}

Status BackupReader::ReadMarkers(const ChangeSink& sink) const {
  ASSIGN_OR_RETURN(const DataKey secret, DataKey::Random());
  const SnapshotId own(catalog_.last_id());
  for (const auto& [partition, markers] : markers_) {
    RETURN_IF_ERROR(
        sink(meta::MarkerKey(fs_.fs, partition, SnapshotId()), meta::EncodeMarker({.highest = own})));
    for (meta::SnapshotMarker marker : markers) {
      if (marker.secret.empty()) marker.secret = secret.view();
      RETURN_IF_ERROR(sink(meta::MarkerKey(fs_.fs, partition, marker.id), meta::EncodeMarker(marker)));
    }
  }
  return sink(meta::CatalogKey(fs_.fs), catalog_.SerializeAsString());
}

Status BackupReader::FinishTransactions(const ChangeSink& sink) const {
  const std::unique_ptr<kv::KVStore> empty = kv::MakeScratchStore();
  kv::Overlay state(*empty);
  for (const auto& [key, value] : unfinished_) {
    if (value) state.Set(key, *value);
  }
  meta::Txn txn(state, fs_, {manifest().created_ns()});
  for (const auto& [key, value] : unfinished_) {
    if (meta::ParsedKey parsed; meta::ParseKey(key, &parsed) && parsed.kind == KeyKind::kIntent)
      RETURN_IF_ERROR(meta::Finish(txn, parsed.partition, parsed.transaction, /*committed=*/true));
  }
  ASSIGN_OR_RETURN(const kv::WriteBatch batch, txn.ToBatch());
  Status s;
  kv::WriteBatch::ForEachTrusted(
      batch.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
        // A transaction can move space on a volume, but the restored file system has none.
        if (s.ok() && meta::KindOfKey(key) != KeyKind::kIntent && meta::KindOfKey(key) != KeyKind::kSpace)
          s = sink(key, type == kv::RecordType::kSet ? std::optional(value) : std::nullopt);
      });
  return s;
}

}  // namespace curvefs::fs
