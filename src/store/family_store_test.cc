#include "store/family_store.h"

#include <gtest/gtest.h>

#include "common/base/fork_objects.h"
#include "test/support/sim_disk.h"

namespace curvefs::store {
namespace {

TEST(FamilyStore, EachMemberListsAndDeletesOnlyItsOwnObjects) {
  test::SimDisk disk;
  ASSERT_TRUE(disk.MakeDir("/o").ok());
  const auto open = [&](uint32_t number, uint32_t tag) {
    return MakeFamilyMemberStore(MakeDirectoryStore(disk, "/o"), number, tag);
  };
  const auto list = [](ObjectStore& store) {
    std::vector<uint64_t> ids;
    EXPECT_TRUE(store
                    .List(ObjectId(0),
                          [&](const ObjectName& name) { return ids.push_back(name.object_id.value), true; })
                    .ok());
    return ids;
  };
  constexpr uint64_t kBackup = kFirstBackupObjectId + 5;
  const std::map<uint32_t, std::vector<uint64_t>> objects{
      {0, {1, uint64_t{1} << 62, kBackup}},
      {1, {FirstDataIdOfFork(1).value, kBackup}},
      {kMaxForkNumber, {FirstDataIdOfFork(kMaxForkNumber).value + kDataIdsPerFork - 1, kBackup}}};
  std::vector<ObjectName> all;
  for (const auto& [number, ids] : objects) {
    for (const uint64_t id : ids) {
      all.push_back({.object_id = ObjectId(id), .fs = FsId(1)});
      ASSERT_TRUE(
          open(number, number)->Put(all.back(), BufferList{BufferSlice::CopyOf(std::to_string(number))}));
    }
  }
  EXPECT_EQ(list(*open(1, 2)), std::vector{FirstDataIdOfFork(1).value})
      << "the backups are those of an earlier fork";
  for (const auto& [number, ids] : objects) {
    EXPECT_EQ(list(*open(number, number)), ids);
    EXPECT_TRUE(open(number, number)->Stat(all[5]));
    EXPECT_TRUE(open(number, number)->DeleteMany(all).ok());
    EXPECT_TRUE(list(*open(number, number)).empty());
  }
}

}  // namespace
}  // namespace curvefs::store
