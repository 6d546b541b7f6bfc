#include "meta/model/snapshots.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/protowire.h"
#include "meta/model/delegation.h"
#include "meta/model/transaction.h"

namespace curvefs::meta {
namespace {

constexpr size_t kPartitionPrefixBytes = kKeyHeader - 1;
constexpr size_t kVersionSuffixBytes = 5;  // A zero byte and the snapshot id.
constexpr size_t kMaxMarkerTransactionBytes = kMaxValue / 5;
constexpr char kVersionPresent = 1;

// The partition's counters change with most mutations, so the marker has a copy instead.
bool HasVersions(KeyKind kind) {
  return kind != KeyKind::kPartition && std::ranges::find(kSnapshotKinds, kind) != std::end(kSnapshotKinds);
}

Result<std::string> CollectTransactions(const Reader& reader, PartitionId partition) {
  kv::WriteBatch records;
  const FsId fs = reader.fs().fs;
  RETURN_IF_ERROR(ForEachIntent(reader, partition, [&](const TransactionId& id, const Intent& intent) {
    records.Set(IntentKey(fs, partition, id), EncodeIntent(intent));
    return records.encoded().size() < kMaxMarkerTransactionBytes;
  }));
  RETURN_IF_ERROR(ForEachDecision(reader, partition, [&](const TransactionId& id, const Decision& decision) {
    if (decision.committed) records.Set(DecisionKey(fs, partition, id), EncodeDecision(decision));
    return records.encoded().size() < kMaxMarkerTransactionBytes;
  }));
  if (records.encoded().size() < kMaxMarkerTransactionBytes) return std::string(records.encoded());
  return Fail(Code::kStale, "too many transactions are in progress");
}

// Returns the newest marker up to `id`, or none. A partition can have many, and a view scans only forward.
Result<std::vector<SnapshotMarker>> FindMarkerUpTo(const kv::View& view, FsId fs, PartitionId partition,
                                                   SnapshotId id) {
  for (uint64_t end = uint64_t{std::min(id.value, UINT32_MAX - 1)} + 1, width = 1; end > 1; width *= 4) {
    const uint64_t begin = end - std::min(width, end);
    ASSIGN_OR_RETURN(auto markers,
                     ListMarkers(view, fs, partition,
                                 {SnapshotId(static_cast<uint32_t>(begin)),
                                  SnapshotId(static_cast<uint32_t>(std::exchange(end, begin)))}));
    if (!markers.empty()) return std::vector{std::move(markers.back())};
  }
  return {};
}

// Collects the records that VersionKeeper adds to one batch.
class VersionWriter {
 public:
  VersionWriter(const kv::View& state, VersionIndex& index) : state_(state), index_(index) {}

  // `value` is nullopt for a deletion.
  Status SaveVersion(const SnapshotMarker& newest, std::string_view key,
                     std::optional<std::string_view> value) {
    const std::string version_key = VersionKey(key, newest.id);
    size_t saved = 0;
    std::string absent;
    RETURN_IF_ERROR(state_.Scan(version_key, VersionsEnd(key), [&](std::string_view k, std::string_view v) {
      if (++saved == 1 && v == kAbsentVersion) absent = k;
      return saved < 2;
    }));
    // A record that was created and deleted between two snapshots leaves nothing behind.
    if (saved == 1 && !absent.empty() && !value) changes_.records.Del(absent);
    if (saved > 0) return {};
    ASSIGN_OR_RETURN(const std::optional<std::string> old, state_.FindValue(key));
    if (old == value) return {};
    const std::string encoded = old ? kVersionPresent + *old : std::string(kAbsentVersion);
    changes_.records.Set(version_key, encoded);
    CountPin(version_key, encoded, +1);
    index_.NoteVersion(key, newest.id);
    return {};
  }

  Status NotePruned(std::string_view version_key) {
    ASSIGN_OR_RETURN(const std::optional<std::string> encoded, state_.FindValue(version_key));
    if (encoded) CountPin(version_key, *encoded, -1);
    return {};
  }

  void NoteFreed(std::string_view key, std::string_view value) {
    objects_[WithKind(key, KeyKind::kPin)].freed = value;
  }

  // The batch refers to a retained object again.
  Status NoteRevived(std::string_view key) {
    ASSIGN_OR_RETURN(const std::optional<std::string> retained, state_.FindValue(key));
    if (retained) CountRetained(key, *retained, -1);
    return {};
  }

  Result<VersionKeeper::Changes> Finish() {
    for (const auto& [pin_key, object] : objects_) RETURN_IF_ERROR(UpdatePin(pin_key, object));
    for (const auto& [key, added] : volume_bytes_) {
      ASSIGN_OR_RETURN(const std::optional<std::string> stored, state_.FindValue(key));
      const int64_t bytes = static_cast<int64_t>(DecodePinCount(stored.value_or(""))) + added;
      bytes > 0 ? changes_.records.Set(key, EncodePinCount(static_cast<uint64_t>(bytes)))
                : changes_.records.Del(key);
    }
    return std::move(changes_);
  }

 private:
  struct Object {
    int64_t pins_added = 0;
    std::optional<std::string_view> freed;  // The value of the record with which the batch frees the object.
  };

  static std::string WithKind(std::string_view key, KeyKind kind) {
    std::string changed(key);
    changed[kPartitionPrefixBytes] = static_cast<char>(kind);
    return changed;
  }

  void CountPin(std::string_view version_key, std::string_view encoded, int delta) {
    const auto version = DecodeVersion(version_key, encoded);
    if (const auto extent = version ? version->PinnedExtent() : std::nullopt)
      objects_[PinKey(FsOfKey(version_key), PartitionOfKey(version_key), extent->counted_id())].pins_added +=
          delta;
  }

  void CountRetained(std::string_view key, std::string_view value, int sign) {
    const auto object = DecodeFreeObject(ObjectId(), value);
    if (object && !object->location.empty())
      volume_bytes_[PinKey(FsOfKey(key), PartitionOfKey(key), ObjectId())] +=
          sign * static_cast<int64_t>(TotalLength(object->location.extents));
  }

  Status UpdatePin(const std::string& pin_key, const Object& object) {
    ParsedKey parsed;
    if (!ParseKey(pin_key, &parsed) || !parsed.object_id) return {};
    ASSIGN_OR_RETURN(const std::optional<std::string> stored, state_.FindValue(pin_key));
    const int64_t pins = static_cast<int64_t>(DecodePinCount(stored.value_or(""))) + object.pins_added;
    const std::string free_key = WithKind(pin_key, KeyKind::kFree),
                      retained_key = WithKind(pin_key, KeyKind::kRetained);
    if (pins > 0) {
      if (object.pins_added != 0) changes_.records.Set(pin_key, EncodePinCount(static_cast<uint64_t>(pins)));
      if (!object.freed) return {};
      changes_.records.Del(free_key);
      changes_.records.Set(retained_key, *object.freed);
      CountRetained(pin_key, *object.freed, +1);
      changes_.retained.insert(parsed.object_id);
      return {};
    }
    if (!stored) return {};
    changes_.records.Del(pin_key);
    ASSIGN_OR_RETURN(const std::optional<std::string> retained, state_.FindValue(retained_key));
    if (!retained) return {};
    changes_.records.Del(retained_key);
    changes_.records.Set(free_key, *retained);
    CountRetained(pin_key, *retained, -1);
    if (const auto o = DecodeFreeObject(parsed.object_id, *retained))
      changes_.released.push_back({o->object_id, o->block, o->compaction, o->inode, o->location});
    return {};
  }

  const kv::View& state_;
  VersionIndex& index_;
  VersionKeeper::Changes changes_;
  std::map<std::string, Object> objects_;        // By the key of the pin record.
  std::map<std::string, int64_t> volume_bytes_;  // Changes of RetainedVolumeBytes, by key.
};

}  // namespace

// ---- Records

// Quotas are excluded, because those of users and groups have ids above all inodes.
bool BelongsToInode(KeyKind kind) {
  using enum KeyKind;
  return kind == kInode || kind == kDentry || kind == kChunk || kind == kXattr || kind == kLink ||
         kind == kOrphan || kind == kDirectoryCatalog;
}

bool SnapshotMarker::Covers(std::string_view key) const {
  return !BelongsToInode(KindOfKey(key)) || key.size() < kInodePrefix ||
         GetBe(key.data() + kKeyHeader, kInodePrefix - kKeyHeader) < first_later_inode();
}

std::string SnapshotMarker::EndOfCovered(std::string_view key) const {
  std::string end(key.substr(0, kKeyHeader));
  if (!BelongsToInode(KindOfKey(key)) || first_later_inode() > kInodeCounterMask) return kv::PrefixEnd(end);
  PutBe(&end, first_later_inode(), kInodePrefix - kKeyHeader);
  return end;
}

constexpr auto kMarkerFields = [](auto& io, auto& marker, auto& counters) {
  io.Bytes(1, counters);
  io.Bytes(2, marker.secret);
  io.Varint(3, marker.highest.value);
  io.Bytes(4, marker.transactions);
  io.Varint(5, marker.is_cut);
  io.Varint(6, marker.sealed.value);
};

std::string EncodeMarker(const SnapshotMarker& marker) {
  return EncodeFields(kMarkerFields, marker, EncodePartition(marker.counters));
}

Result<SnapshotMarker> DecodeMarker(SnapshotId id, std::string_view value) {
  SnapshotMarker marker{.id = id};
  std::string_view counters;
  if (!DecodeFields(value, kMarkerFields, marker, counters))
    return Fail(Code::kCorrupt, "malformed snapshot record");
  ASSIGN_OR_RETURN(marker.counters, DecodePartition(counters));
  return marker;
}

Result<SnapshotMarker> GetMarker(const Reader& reader, PartitionId partition, SnapshotId id) {
  ASSIGN_OR_RETURN(const auto value, reader.view().FindValue(MarkerKey(reader.fs().fs, partition, id)));
  if (!value) return Fail(Code::kNotFound, fmt::format("snapshot {} does not exist or has been deleted", id));
  return DecodeMarker(id, *value);
}

Result<SnapshotMarker> GetMarkerHistory(const Reader& reader, PartitionId partition) {
  auto history = GetMarker(reader, partition, SnapshotId());
  return history || history.error().code() != Code::kNotFound ? history : SnapshotMarker();
}

Result<std::vector<SnapshotMarker>> ListMarkers(const kv::View& view, FsId fs, PartitionId partition,
                                                SnapshotRange range) {
  std::vector<SnapshotMarker> markers;
  range.from = std::max(range.from, SnapshotId(1));
  if (range.from >= range.to) return markers;
  RETURN_IF_ERROR(view.Scan(MarkerKey(fs, partition, range.from), MarkerKey(fs, partition, range.to),
                            [&](std::string_view key, std::string_view value) {
                              ParsedKey parsed;  // fsck reports malformed records.
                              auto marker = ParseKey(key, &parsed) ? DecodeMarker(parsed.snapshot, value)
                                                                   : Fail(Code::kCorrupt);
                              if (marker) markers.push_back(*std::move(marker));
                              return true;
                            }));
  return markers;
}

std::optional<Version> DecodeVersion(std::string_view key, std::string_view value) {
  if (key.size() <= kKeyHeader + kVersionSuffixBytes || value.empty()) return std::nullopt;
  Version version{
      .key = std::string(key.substr(0, key.size() - kVersionSuffixBytes)).erase(kPartitionPrefixBytes, 1),
      .snapshot = SnapshotId(static_cast<uint32_t>(GetBe(key.end() - 4, 4)))};
  if (!value.starts_with(kAbsentVersion)) version.value = value.substr(1);
  return version;
}

// The version serves the snapshots since the previous version. The newest of them has the most inodes.
bool IsVersionUsed(const Version& version, SnapshotId previous, std::span<const SnapshotMarker> markers) {
  const auto after = std::ranges::upper_bound(markers, version.snapshot, {}, &SnapshotMarker::id);
  return after != markers.begin() && std::prev(after)->id > previous && std::prev(after)->Covers(version.key);
}

std::string VersionsEnd(std::string_view key) {
  return VersionPrefix(key) + '\1';
}

std::optional<ChunkRecord> Version::PinnedExtent() const {
  ParsedKey parsed;
  if (!value || KindOfKey(key) != KeyKind::kChunk || !ParseKey(key, &parsed)) return std::nullopt;
  auto record = DecodeChunk(parsed.inode, parsed.sequence, *value);
  return record && record->in_object() ? std::optional(*std::move(record)) : std::nullopt;
}

std::optional<ChunkRecord> ExtentInRecord(std::string_view key, std::string_view value) {
  const KeyKind kind = KindOfKey(key);
  if (kind == KeyKind::kVersion) return DecodeVersion(key, value).value_or(Version()).PinnedExtent();
  ParsedKey parsed;
  if ((kind != KeyKind::kChunk && kind != KeyKind::kLoan) || !ParseKey(key, &parsed)) return std::nullopt;
  auto record = DecodeChunk(parsed.inode, parsed.sequence, value);
  return record && record->in_object() ? std::optional(*std::move(record)) : std::nullopt;
}

std::string EncodePinCount(uint64_t count) {
  std::string out;
  ProtoWriter(&out).Varint(1, count);
  return out;
}

uint64_t DecodePinCount(std::string_view value) {
  ProtoReader r(value);
  return r.Next() && r.field() == 1 ? r.number() : 0;
}

Result<uint64_t> RetainedVolumeBytes(const Reader& reader, PartitionId partition) {
  ASSIGN_OR_RETURN(const auto value, reader.view().FindValue(PinKey(reader.fs().fs, partition, ObjectId())));
  return DecodePinCount(value.value_or(""));
}

// ---- Creating and deleting

bool IsHeld(const Reader& reader, PartitionId partition, SnapshotId id) {
  return reader.view().FirstKey(HoldPrefix(reader.fs().fs, partition, id)) != "";
}

Status AddMarker(Txn& txn, PartitionId partition, SnapshotId id, const std::string& secret,
                 bool with_transactions, bool is_cut) {
  if (!id) return Code::kInvalid;
  if (GetMarker(txn, partition, id)) return {};
  ASSIGN_OR_RETURN(SnapshotMarker history, GetMarkerHistory(txn, partition));
  if (is_cut && id <= history.sealed) return {Code::kStale, "a sweep has overtaken the cut"};
  if (std::exchange(history.highest, id) >= id) return {Code::kStale, "a later snapshot was taken first"};
  ASSIGN_OR_RETURN(const PartitionRecord counters, txn.GetPartition(partition));
  SnapshotMarker marker{.counters = counters, .secret = secret, .is_cut = is_cut};
  if (with_transactions) {
    ASSIGN_OR_RETURN(marker.transactions, CollectTransactions(txn, partition));
  }
  txn.Set(MarkerKey(txn.fs().fs, partition, id), EncodeMarker(marker));
  txn.Set(MarkerKey(txn.fs().fs, partition, SnapshotId()), EncodeMarker(history));
  return {};
}

Result<std::optional<std::string>> PruneSnapshots(Txn& txn, const VersionIndex& index, PartitionId partition,
                                                  const std::set<SnapshotId>& keep, SnapshotId last,
                                                  SnapshotRange versions, const std::string& cursor) {
  constexpr size_t kMaxDeletionsPerStep = 2'000;
  if (cursor.empty()) {
    ASSIGN_OR_RETURN(auto deleted, ListMarkers(txn.view(), txn.fs().fs, partition, versions));
    std::erase_if(deleted, [&](const auto& m) {
      return m.id > last || m.is_cut || keep.contains(m.id) || IsHeld(txn, partition, m.id);
    });
    for (const SnapshotMarker& marker : deleted) txn.Del(MarkerKey(txn.fs().fs, partition, marker.id));
    if (!deleted.empty()) return "-";  // Pending batches may still add versions for these markers.
  }
  const std::string same_step = cursor.empty() ? "-" : cursor;

  std::map<SnapshotId, Result<std::vector<SnapshotMarker>>> readers;  // By the id of a version.
  std::vector<std::string> unused;
  Status failure;
  const auto find_unused = [&](std::string_view record) {
    SnapshotId previous;
    if (!failure.ok()) return;
    failure = txn.view().Scan(VersionKey(record, SnapshotId()), VersionsEnd(record),
                              [&](std::string_view key, std::string_view value) {
                                const auto version = DecodeVersion(key, value);
                                if (!version || version->key != record) return true;
                                const SnapshotId id = version->snapshot;
                                if (!readers.contains(id))
                                  readers.emplace(id, FindMarkerUpTo(txn.view(), txn.fs().fs, partition, id));
                                if (readers.at(id) && !IsVersionUsed(*version, previous, *readers.at(id)))
                                  unused.emplace_back(key);
                                previous = version->snapshot;
                                return unused.size() < kMaxDeletionsPerStep;
                              });
  };
  ASSIGN_OR_RETURN(const auto next,
                   index.VisitKeys(txn.view(), txn.fs().fs, partition, versions, cursor, find_unused));
  RETURN_IF_ERROR(failure);
  for (const auto& [id, markers] : readers) RETURN_IF_ERROR(StatusOnly(markers));
  for (const std::string& key : unused) txn.Del(key);
  return unused.size() >= kMaxDeletionsPerStep ? same_step : next;
}

// ---- SnapshotView

Result<std::string> ReadVersions(const kv::View& state, std::string_view begin, std::string_view end,
                                 SnapshotId id, size_t limit, kv::Replacements* found) {
  // If `end` is a key followed by a zero byte, the versions of that key sort after its prefix.
  const std::string versions_end =
      end.back() == '\0' ? kv::PrefixEnd(VersionPrefix(end) + "\xff\xff\xff\xff") : VersionPrefix(end);
  std::string until(end), previous;
  size_t scanned = 0, bytes = 0;
  RETURN_IF_ERROR(
      state.Scan(VersionPrefix(begin), versions_end, [&](std::string_view key, std::string_view value) {
        auto version = DecodeVersion(key, value);
        if (!version || version->key < begin) return true;
        if (version->key >= end) return false;
        if (version->key != previous && (scanned >= limit || bytes > kMaxWindowBytes)) {
          until = std::move(version->key);
          return false;
        }
        ++scanned;
        previous = std::move(version->key);
        if (version->snapshot < id || (!found->empty() && found->back().first == previous)) return true;
        bytes += value.size();
        found->emplace_back(previous, version->value);
        return true;
      }));
  return until;
}

Result<std::optional<std::string>> FindVersion(const kv::View& state, std::string_view key, SnapshotId id) {
  std::optional<std::string> found;
  RETURN_IF_ERROR(
      state.Scan(VersionKey(key, id), VersionsEnd(key), [&](std::string_view, std::string_view value) {
        found = value;
        return false;
      }));
  return found;
}

Status SnapshotView::Get(std::string_view key, std::string* value) const {
  if (key.size() < kKeyHeader) return Code::kInvalid;
  if (PartitionOfKey(key) != partition_) return Code::kWrongPartition;
  if (KindOfKey(key) == KeyKind::kPartition && key.size() == kKeyHeader) {
    *value = EncodePartition(marker_.counters);
    return {};
  }
  if (!HasVersions(KindOfKey(key)) || !marker_.Covers(key)) return Code::kNotFound;
  ASSIGN_OR_RETURN(const auto version, FindVersion(state_, key, marker_.id));
  if (!version || version->empty()) return state_.Get(key, value);
  if (version->starts_with(kAbsentVersion)) return Code::kNotFound;
  value->assign(*version, 1);
  return {};
}

// Merges the live records with the versions, in windows that grow while the caller wants more.
Status SnapshotView::Scan(std::string_view begin, std::string_view wanted_end, const Visitor& visit) const {
  if (begin.size() < kKeyHeader) return {Code::kInvalid, "a snapshot can only be scanned by kind of record"};
  if (PartitionOfKey(begin) != partition_) return Code::kWrongPartition;
  const KeyKind kind = KindOfKey(begin);
  if (kind == KeyKind::kPartition && begin.size() == kKeyHeader)
    visit(begin, EncodePartition(marker_.counters));
  if (!HasVersions(kind)) return {};
  std::string end = marker_.EndOfCovered(begin);
  if (!wanted_end.empty() && wanted_end < end) end = wanted_end;
  size_t window = kMinWindowPairs;
  for (std::string from(begin); from < end; window = std::min(2 * window, kMaxWindowPairs)) {
    kv::Replacements saved;
    ASSIGN_OR_RETURN(std::string until, ReadVersions(state_, from, end, marker_.id, window, &saved));
    ASSIGN_OR_RETURN(const bool more, kv::ScanReplaced(state_, from, until, saved, visit));
    if (!more) break;
    from = std::move(until);
  }
  return {};
}

// ---- VersionKeeper

Result<const SnapshotMarker*> VersionKeeper::NewestMarker(const kv::View& state, std::string_view key) {
  const uint64_t partition = GetBe(key.data(), kPartitionPrefixBytes);
  auto found = newest_.find(partition);
  if (found == newest_.end()) {
    const FsContext fs{.fs = FsOfKey(key)};
    const SnapshotId highest =
        GetMarkerHistory({state, fs}, PartitionOfKey(key)).value_or(SnapshotMarker()).highest;
    ASSIGN_OR_RETURN(const auto markers, highest ? FindMarkerUpTo(state, fs.fs, PartitionOfKey(key), highest)
                                                 : ListMarkers(state, fs.fs, PartitionOfKey(key)));
    found = newest_.emplace(partition, markers.empty() ? std::nullopt : std::optional(markers.back())).first;
  }
  return found->second ? &*found->second : nullptr;
}

// A restore writes markers whose versions already exist. Those are not above the partition's highest id.
Status VersionKeeper::IndexMarker(const kv::View& state, std::string_view key) {
  ParsedKey parsed, oldest;
  if (!ParseKey(key, &parsed) || !parsed.snapshot) return {};
  const FsContext fs{.fs = parsed.fs};
  const auto history = GetMarker({state, fs}, parsed.partition, SnapshotId());
  ASSIGN_OR_RETURN(const std::string version,
                   state.FirstKey(KindPrefix(parsed.fs, parsed.partition, KeyKind::kVersion)));
  if (!version.empty() && (!history || history->highest >= parsed.snapshot)) return {};
  RETURN_IF_ERROR(
      state.Scan(MarkerKey(parsed.fs, parsed.partition, SnapshotId(1)), key,
                 [&](std::string_view first, std::string_view) { return !ParseKey(first, &oldest); }));
  index_.NoteMarker(key, parsed.snapshot, oldest.snapshot ? oldest.snapshot : parsed.snapshot);
  return {};
}

Result<VersionKeeper::Changes> VersionKeeper::Prepare(const kv::View& state, std::string_view batch) {
  VersionWriter writer(state, index_);
  bool markers_change = false;
  const auto prepare = [&](bool set, std::string_view key, std::string_view value) -> Status {
    const KeyKind kind = KindOfKey(key);
    markers_change |= kind == KeyKind::kMarker || kind == KeyKind::kHold;
    has_seen_cut_ |= kind == KeyKind::kHold;
    if (kind == KeyKind::kMarker && set) {
      has_seen_cut_ |= DecodeMarker(SnapshotId(), value).value_or(SnapshotMarker()).is_cut;
      return IndexMarker(state, key);
    }
    if (kind == KeyKind::kDirectoryCatalog || kind == KeyKind::kHold) index_.NoteCatalogChange(FsOfKey(key));
    if (kind == KeyKind::kVersion && !set) return writer.NotePruned(key);
    // A sweep makes an inode absent only in cuts that no longer contain it, so that is not a change.
    if (kind == KeyKind::kVersion && value != kAbsentVersion) index_.Forget(key);
    if (kind == KeyKind::kRetained && !set) return writer.NoteRevived(key);
    if (kind == KeyKind::kFree ? !set : !HasVersions(kind)) return {};
    ASSIGN_OR_RETURN(const SnapshotMarker* newest, NewestMarker(state, key));
    if (newest == nullptr || !newest->Covers(key)) return {};
    if (kind != KeyKind::kFree)
      return writer.SaveVersion(*newest, key, set ? std::optional(value) : std::nullopt);
    writer.NoteFreed(key, value);
    return {};
  };
  Status failure;
  kv::WriteBatch::ForEachTrusted(
      batch, [&](kv::RecordType type, std::string_view key, std::string_view value) {
        if (failure.ok() && key.size() >= kKeyHeader && key.size() < kMaxKey - 2 * kVersionSuffixBytes)
          failure = prepare(type == kv::RecordType::kSet, key, value);
      });
  if (markers_change) newest_.clear();
  RETURN_IF_ERROR(failure);
  ASSIGN_OR_RETURN(Changes changes, writer.Finish());
  changes.changes_markers = markers_change;
  return changes;
}

}  // namespace curvefs::meta
