// The records behind file system snapshots. See docs/design/snapshots.md.
//
// A snapshot starts as one *marker* in each partition. When a record changes for the first time after a
// marker, its old value is saved as a *version* with the id of that snapshot. A snapshot therefore sees the
// oldest version whose id is not lower than its own, and otherwise the live record.
//
// A saved extent *pins* its object. A pinned object that loses its last reference is *retained* instead of
// being queued for deletion, until its last version is pruned.
//
// The snapshots of single directories share markers, which are called *cuts*. See snapshot_retention.h.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <vector>

#include "meta/model/txn.h"
#include "meta/model/version_index.h"

namespace curvefs::meta {

// The kinds of records that a snapshot contains, in key order.
inline constexpr KeyKind kSnapshotKinds[] = {KeyKind::kChunk,  KeyKind::kDentry,          KeyKind::kLoan,
                                             KeyKind::kInode,  KeyKind::kTombstone,       KeyKind::kLink,
                                             KeyKind::kOrphan, KeyKind::kPartition,       KeyKind::kQuota,
                                             KeyKind::kRefs,   KeyKind::kSuperBlock,      KeyKind::kShared,
                                             KeyKind::kXattr,  KeyKind::kDirectoryCatalog};

// Returns whether a key of this kind starts with an inode that it cannot precede.
bool BelongsToInode(KeyKind kind);

struct SnapshotMarker {
  SnapshotId id;  // From the key. The marker with id 0 only records `highest` and `sealed`.
  PartitionRecord counters;
  std::string secret;        // The same in all partitions. It authenticates the proofs of subtree tokens.
  SnapshotId highest;        // The highest id that the partition has ever had.
  std::string transactions;  // An encoded batch with the partition's intents and decisions to commit.
  bool is_cut = false;
  SnapshotId sealed{};  // No snapshot of a directory can be added for a cut up to this id.

  // Returns the first inode counter that was unused at the time of the snapshot.
  uint64_t first_later_inode() const { return std::max(counters.next_inode, kRootInode.value + 1); }
  // Returns false for the records of an inode that was created after the snapshot. They need no versions.
  bool Covers(std::string_view key) const;
  // Returns the end of the covered keys that have the partition and the kind of `key`.
  std::string EndOfCovered(std::string_view key) const;
};
std::string EncodeMarker(const SnapshotMarker& marker);
Result<SnapshotMarker> DecodeMarker(SnapshotId id, std::string_view value);
// Returns kNotFound if the partition has no such snapshot.
Result<SnapshotMarker> GetMarker(const Reader& reader, PartitionId partition, SnapshotId id);
// Returns the marker with id 0, which is empty if the partition has never had a snapshot.
Result<SnapshotMarker> GetMarkerHistory(const Reader& reader, PartitionId partition);
// Returns the markers of the partition's snapshots in `range`, oldest first.
Result<std::vector<SnapshotMarker>> ListMarkers(const kv::View& view, FsId fs, PartitionId partition,
                                                SnapshotRange range = {});

struct Version {
  std::string key;  // Of the record.
  SnapshotId snapshot;
  std::optional<std::string_view> value;  // nullopt: the record did not exist. Points into the encoded value.

  // Returns the extent, if this is a version of one that refers to an object.
  std::optional<ChunkRecord> PinnedExtent() const;
};
inline constexpr std::string_view kAbsentVersion{"\0", 1};  // The value for a record that did not exist.
std::optional<Version> DecodeVersion(std::string_view key, std::string_view value);  // nullopt: malformed.
// Returns whether one of `markers`, which are in order, reads `version`. `previous` is the id of the
// preceding version of the same record, or 0.
bool IsVersionUsed(const Version& version, SnapshotId previous, std::span<const SnapshotMarker> markers);
// Returns the extent in a chunk record, a loan or a version, if it refers to an object in the data store.
std::optional<ChunkRecord> ExtentInRecord(std::string_view key, std::string_view value);
// Returns the end of the versions of `key`.
std::string VersionsEnd(std::string_view key);

// Returns the encoded version of `key` that the snapshot `id` reads, if it has one.
Result<std::optional<std::string>> FindVersion(const kv::View& state, std::string_view key, SnapshotId id);
// Bounds on what a merging scan copies at a time.
inline constexpr size_t kMinWindowPairs = 16, kMaxWindowPairs = 512, kMaxWindowBytes = 1 << 20;
// Like FindVersion, for the keys in [begin, end), which are of one kind. Stops after about `limit` versions.
// Returns the key up to which `found` is complete.
Result<std::string> ReadVersions(const kv::View& state, std::string_view begin, std::string_view end,
                                 SnapshotId id, size_t limit, kv::Replacements* found);

// The value of a pin record: the number of versions that refer to the object.
std::string EncodePinCount(uint64_t count);
uint64_t DecodePinCount(std::string_view value);  // Returns 0 if it is malformed.

// Returns the space that the partition's retained objects occupy on a volume. The pin record with id 0 holds
// it.
Result<uint64_t> RetainedVolumeBytes(const Reader& reader, PartitionId partition);

// Returns whether a fork needs the marker, or that cannot be determined. See forks.h.
bool IsHeld(const Reader& reader, PartitionId partition, SnapshotId id);

// Starts a snapshot in the partition, or does nothing if it exists. Returns kStale if a later one has
// existed, or if the unfinished transactions that it should record are too large.
Status AddMarker(Txn& txn, PartitionId partition, SnapshotId id, const std::string& secret,
                 bool with_transactions = false, bool is_cut = false);

// Performs one bounded step of deleting the snapshots in `versions` up to `last` that are not cuts, held or
// in `keep`, and the unused versions of the records that have one in `versions`. Returns the `cursor` for the
// next step, or nullopt after the last step. The first cursor is empty. A step must be applied before the
// next is evaluated.
Result<std::optional<std::string>> PruneSnapshots(Txn& txn, const VersionIndex& index, PartitionId partition,
                                                  const std::set<SnapshotId>& keep, SnapshotId last,
                                                  SnapshotRange versions, const std::string& cursor);

// One partition as of a snapshot. `state` must be an applied state, because pending batches have no versions
// yet, and must not change during a call. A scan must stay within one kind of record. Keys of other
// partitions give kWrongPartition.
class SnapshotView final : public kv::View {
 public:
  SnapshotView(const kv::View& state, PartitionId partition, SnapshotMarker marker)
      : state_(state), partition_(partition), marker_(std::move(marker)) {}

  Status Get(std::string_view key, std::string* value) const override;
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;
  const SnapshotMarker& marker() const { return marker_; }

 private:
  const kv::View& state_;
  const PartitionId partition_;
  const SnapshotMarker marker_;
};

// Saves versions and retains objects as batches are applied to one store. The result depends only on the
// state and the batch, so replicas and replays agree without logging it. Not thread-safe.
class VersionKeeper {
 public:
  struct Changes {
    kv::WriteBatch records;           // To be applied atomically with the batch, and after its records.
    std::set<ObjectId> retained;      // Objects that the batch frees, but that must not be deleted.
    std::vector<ObjectRef> released;  // Retained objects that may now be deleted.
    bool changes_markers = false;     // The batch adds or removes a marker or a hold.
  };
  // Call it for every batch, before the batch is applied to `state`.
  Result<Changes> Prepare(const kv::View& state, std::string_view batch);
  // Call it when the state has been replaced.
  void Reset() {
    newest_.clear();
    index_.Clear();
  }
  const VersionIndex& index() const { return index_; }
  bool has_seen_cut() const { return has_seen_cut_; }  // Whether a batch has added a cut or a hold.

 private:
  // Returns the newest marker of the key's partition, or null if it has none.
  Result<const SnapshotMarker*> NewestMarker(const kv::View& state, std::string_view key);
  Status IndexMarker(const kv::View& state, std::string_view key);

  std::map<uint64_t, std::optional<SnapshotMarker>> newest_;  // By file system and partition.
  VersionIndex index_;
  bool has_seen_cut_ = false;
};

// Applies an encoded batch to `store`, with the records from `keeper`.
template <typename Store>
Status ApplyWithVersions(Store& store, VersionKeeper& keeper, std::string_view batch, Seq seq) {
  ASSIGN_OR_RETURN(const VersionKeeper::Changes changes, keeper.Prepare(store, batch));
  if (changes.records.empty()) return store.Apply(batch, seq);
  return store.Apply(std::string(batch).append(changes.records.encoded()), seq);
}

}  // namespace curvefs::meta
