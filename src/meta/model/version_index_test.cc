#include "meta/model/version_index.h"

#include <gtest/gtest.h>

#include <set>

#include "meta/kv/scratch_memory.h"
#include "meta/kv/store.h"
#include "meta/model/snapshots.h"

namespace curvefs::meta {
namespace {

// Each of the snapshots 1 to 3 has the versions of 2,500 inodes.
class VersionIndexTest : public testing::Test {
 protected:
  static constexpr uint64_t kPerSnapshot = 2'500;

  static std::string Key(uint32_t snapshot, uint64_t i) {
    return InodeKey(FsId(1), InodeId(snapshot * kPerSnapshot + i));
  }
  VersionIndex Fill(size_t max_bytes) {
    VersionIndex index(max_bytes);
    for (uint32_t id = 1; id <= 3; ++id) {
      index.NoteMarker(Key(id, 0), SnapshotId(id), SnapshotId(1));
      for (uint64_t i = 0; i < kPerSnapshot; ++i) {
        index.NoteVersion(Key(id, i), SnapshotId(id));
        state_.Set(VersionKey(Key(id, i), SnapshotId(id)), std::string(1, '\0'));
      }
    }
    return index;
  }
  // Counts the keys of one snapshot. `first` serves the first call, and `rest` the others.
  size_t Count(const kv::View& state, uint32_t id, const VersionIndex& first, const VersionIndex& rest) {
    std::set<std::string> keys;
    const auto note = [&](std::string_view key) {
      EXPECT_TRUE(key >= Key(id, 0) && key < Key(id + 1, 0));
      keys.emplace(key);
    };
    const SnapshotRange range{SnapshotId(id), SnapshotId(id + 1)};
    for (std::optional<std::string> cursor = ""; cursor;)
      cursor = (cursor->empty() ? first : rest).VisitKeys(state, FsId(1), {}, range, *cursor, note).value();
    return keys.size();
  }

  const std::unique_ptr<kv::KVStore> empty_ = kv::MakeScratchStore();
  kv::Overlay state_{*empty_};
};

TEST_F(VersionIndexTest, DropsOldestSnapshotsAtItsLimitAndScansForThem) {
  const VersionIndex index = Fill(kPerSnapshot * Key(1, 0).size());
  EXPECT_EQ(Count(*empty_, 3, index, index), kPerSnapshot) << "the newest snapshot needs no scan";
  EXPECT_EQ(Count(*empty_, 1, index, index), 0u);
  EXPECT_EQ(Count(state_, 1, index, index), kPerSnapshot);
}

TEST_F(VersionIndexTest, CursorStaysValidWhenLeaderChanges) {
  const VersionIndex complete = Fill(1 << 20), restarted;
  EXPECT_EQ(Count(state_, 2, complete, restarted), kPerSnapshot);
  EXPECT_EQ(Count(state_, 2, restarted, complete), kPerSnapshot);
}

}  // namespace
}  // namespace curvefs::meta
