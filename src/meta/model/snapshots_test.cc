// Compares snapshots with full copies of the records, under random operations.
#include "meta/model/snapshots.h"

#include "meta/model/delegation.h"
#include "meta/model/ops/clone.h"
#include "meta/model/ops_fixture_test.h"

namespace curvefs::meta::ops_test {
namespace {

class SnapshotModel : public Ops, public testing::WithParamInterface<uint64_t> {
 protected:
  using Records = std::map<std::string, std::string>;
  static constexpr PartitionId kPartition{0};

  SnapshotModel() {
    fs.chunk_size = 1000;
    File(kRootInode, "first");
  }

  // Runs an operation as a metaserver does, and deletes the objects that it queues for deletion.
  template <typename F>
  auto Apply(F&& operation) {
    Txn txn(view, fs, Timestamp{++now});
    auto result = operation(txn);
    if (result) {
      const kv::WriteBatch batch = txn.ToBatch().value();
      const VersionKeeper::Changes changes = keeper_.Prepare(view, batch.encoded()).value();
      view.Apply(batch);
      view.Apply(changes.records);
      for (const auto& [key, value] : Read(view, {KeyKind::kFree})) {
        EXPECT_EQ(objects_.erase(Parsed(key).object_id), 1u);
        view.map.erase(key);
      }
    }
    return result;
  }

  static ParsedKey Parsed(std::string_view key) {
    ParsedKey parsed;
    EXPECT_TRUE(ParseKey(key, &parsed));
    return parsed;
  }

  Records Read(const kv::View& source,
               const std::vector<KeyKind>& kinds = {std::begin(kSnapshotKinds), std::end(kSnapshotKinds)}) {
    Records records;
    for (const KeyKind kind : kinds) {
      const std::string prefix = KindPrefix(fs.fs, kPartition, kind);
      EXPECT_TRUE(source
                      .Scan(prefix, kv::PrefixEnd(prefix),
                            [&](std::string_view key, std::string_view value) {
                              EXPECT_TRUE(records.empty() || records.rbegin()->first < key);
                              records.emplace(key, value);
                              return true;
                            })
                      .ok());
    }
    return records;
  }

  SnapshotView ViewOf(SnapshotId id) {
    return {view, kPartition, GetMarker(reader(), kPartition, id).value()};
  }

  void RunRandomOperation() {
    const Records inodes = Read(view, {KeyKind::kInode});
    const auto any = [&] { return Parsed(std::next(inodes.begin(), Below(inodes.size()))->first).inode; };
    const InodeId a = any(), b = any(), dir = Get(a).is_dir() ? a : kRootInode;
    const std::string name = "n" + std::string(static_cast<size_t>(Below(12)), 'x'),
                      other = "n" + name.substr(name.size() / 2 + 1);
    const auto offset = static_cast<uint64_t>(Below(30) * 100);
    switch (Below(10)) {
      case 0:
      case 1:
        (void)Apply([&](Txn& t) {
          return Create(
              t, {.parent = dir, .name = name, .mode = Below(4) == 0 ? S_IFDIR | 0755u : S_IFREG | 0644u});
        });
        break;
      case 2:
        (void)Apply([&](Txn& t) { return Unlink(t, dir, name); });
        break;
      case 3:
        (void)Apply([&](Txn& t) {
          return Rename(t, {.parent = dir, .name = name, .new_parent = kRootInode, .new_name = other});
        });
        break;
      case 4:
        (void)Apply([&](Txn& t) { return Link(t, b, dir, name); });
        break;
      case 5:
        (void)Apply([&](Txn& t) { return ZeroRange(t, b, offset, 450, false); });
        break;
      case 6:
        (void)Apply([&](Txn& t) {
          const EntryToClone entry{name, b};
          return CloneEntries(t, t, dir, {&entry, 1});
        });
        break;
      case 7:
        if (!snapshots_.empty()) {
          const SnapshotView old = ViewOf(snapshots_.begin()->first);
          const EntryToClone entry{name, b};
          (void)Apply([&](Txn& t) { return CloneEntries(t, Reader(old, fs), dir, {&entry, 1}); });
        }
        break;
      default: {
        const ChunkRecord extent{.offset = offset,
                                 .len = 100,
                                 .object_id = ObjectId(++last_object_),
                                 .object_inode = b,
                                 .object_size = 100};
        objects_.insert(extent.object_id);
        if (!Apply([&](Txn& t) { return AppendChunks(t, AppendRequest{.inode = b, .records = {extent}}); }))
          objects_.erase(extent.object_id);
      }
    }
    for (const auto& [key, value] : Read(view, {KeyKind::kOrphan}))
      (void)Apply([&](Txn& t) { return PurgeOrphan(t, Parsed(key).inode, 5); });
  }

  void TakeSnapshot() {
    const SnapshotId id(++last_snapshot_);
    snapshots_[id] = Read(view);
    ASSERT_TRUE(Apply([&](Txn& t) -> Result<bool> {
      RETURN_IF_ERROR(AddMarker(t, kPartition, id, "secret"));
      return true;
    }));
  }

  // Other operations run between the steps of a deletion.
  void DeleteAnySnapshot() {
    const auto deleted = std::next(snapshots_.begin(), Below(snapshots_.size()));
    SnapshotRange versions{deleted->first};
    if (const auto next = snapshots_.erase(deleted); next != snapshots_.end()) versions.to = next->first;
    std::set<SnapshotId> keep;
    for (const auto& [id, records] : snapshots_) keep.insert(id);
    for (std::optional<std::string> cursor = ""; cursor; RunRandomOperation())
      cursor = Apply([&](Txn& t) {
                 return PruneSnapshots(t, keeper_.index(), kPartition, keep, SnapshotId(last_snapshot_),
                                       versions, *cursor);
               }).value();
  }

  // The index must list each record of the snapshot that differs from the live one.
  void CheckChangedKeys(const SnapshotMarker& marker, const Records& expected) {
    std::set<std::string> listed;
    const auto note = [&](std::string_view key) { listed.emplace(key); };
    for (std::optional<std::string> cursor = ""; cursor;)
      cursor = keeper_.index().VisitKeys(view, fs.fs, kPartition, {marker.id}, *cursor, note).value();
    std::vector<std::pair<std::string, std::string>> changed;
    std::ranges::set_symmetric_difference(expected, Read(view), std::back_inserter(changed));
    for (const auto& [key, value] : changed)
      ASSERT_TRUE(listed.contains(key) || !marker.Covers(key) || KindOfKey(key) == KeyKind::kPartition);
  }

  // Also checks that exactly those objects exist that the file system or a snapshot refers to.
  void CheckSnapshots() {
    std::set<ObjectId> used;
    const auto note_objects = [&](const Records& records) {
      for (const auto& [key, value] : records) {
        if (KindOfKey(key) != KeyKind::kChunk) continue;
        if (const auto extent = DecodeChunk(InodeId(), 0, value).value(); extent.in_object())
          used.insert(extent.object_id);
      }
    };
    note_objects(Read(view));
    for (const auto& [id, expected] : snapshots_) {
      const SnapshotView snapshot = ViewOf(id);
      ASSERT_TRUE(Read(snapshot) == expected) << "snapshot " << id.value;
      for (const auto& [key, live] : Read(view)) {
        std::string value;
        ASSERT_EQ(snapshot.Get(key, &value).ok(), expected.contains(key));
        ASSERT_EQ(value, expected.contains(key) ? expected.at(key) : "");
      }
      note_objects(expected);
      ASSERT_NO_FATAL_FAILURE(CheckChangedKeys(snapshot.marker(), expected));
    }
    ASSERT_TRUE(used == objects_) << used.size() << " objects are used and " << objects_.size() << " exist";
  }

  long Below(size_t limit) { return static_cast<long>(rng_() % limit); }

  std::mt19937_64 rng_{GetParam()};
  VersionKeeper keeper_;
  std::map<SnapshotId, Records> snapshots_;
  std::set<ObjectId> objects_;
  uint64_t last_object_ = 0;
  uint32_t last_snapshot_ = 0;
};

TEST_P(SnapshotModel, SnapshotsKeepTheirRecordsAndObjects) {
  for (int round = 0; round < 40; ++round) {
    for (long i = Below(80); i > 0; --i) RunRandomOperation();
    if (Below(15) == 0) keeper_.Reset();  // As after a restart.
    if (snapshots_.size() > static_cast<size_t>(Below(8))) {
      DeleteAnySnapshot();
    } else {
      TakeSnapshot();
    }
    ASSERT_NO_FATAL_FAILURE(CheckSnapshots()) << "round " << round;
  }
  EXPECT_GT(objects_.size(), 10u);
  while (!snapshots_.empty()) DeleteAnySnapshot();
  CheckSnapshots();
  EXPECT_TRUE(Read(view, {KeyKind::kVersion}).empty());
  EXPECT_TRUE(Read(view, {KeyKind::kPin}).empty());
  EXPECT_TRUE(Read(view, {KeyKind::kRetained}).empty());
}

INSTANTIATE_TEST_SUITE_P(Seeds, SnapshotModel, testing::Range<uint64_t>(1, 13));

}  // namespace
}  // namespace curvefs::meta::ops_test
