#include "store/object_lru.h"

#include <gtest/gtest.h>

#include <thread>

namespace curvefs::store {
namespace {

using namespace std::chrono_literals;

ObjectName NameWithId(uint64_t object_id) {
  ObjectName name;
  name.object_id = ObjectId(object_id);
  return name;
}

TEST(ObjectLru, EvictsTheLeastRecentlyUsed) {
  ObjectLru<int> open(2);
  for (uint64_t i = 1; i <= 2; ++i) open.Insert(NameWithId(i), std::make_shared<int>());
  EXPECT_NE(open.Find(NameWithId(1)), nullptr);
  open.Insert(NameWithId(3), std::make_shared<int>());
  EXPECT_EQ(open.Find(NameWithId(2)), nullptr);
  EXPECT_NE(open.Find(NameWithId(1)), nullptr);
  EXPECT_NE(open.Find(NameWithId(3)), nullptr);
}

TEST(ObjectLru, BoundsTheTotalWeight) {
  ObjectLru<int> cache(100);
  const auto value = std::make_shared<int>();
  for (int round = 0; round < 2; ++round) {
    for (uint64_t i = 0; i < 1000; ++i) {
      cache.Insert(NameWithId(i), value, 5);
      cache.Insert(NameWithId(i), value, 10);
      EXPECT_NE(cache.Find(NameWithId(0)), nullptr) << "a recently used entry must stay";
    }
    EXPECT_EQ(value.use_count(), 11);
    EXPECT_NE(cache.Find(NameWithId(999)), nullptr);
    for (uint64_t i = 0; i < 1000; ++i) cache.Erase(NameWithId(i));
    EXPECT_EQ(value.use_count(), 1);
  }
}

TEST(ObjectLru, EvictsIdleValues) {
  ObjectLru<int> open(100, 10ms);
  std::weak_ptr<const int> unused, used;
  for (uint64_t i : {1, 2}) {
    auto object = std::make_shared<int>();
    (i == 1 ? unused : used) = object;
    open.Insert(NameWithId(i), std::move(object));
  }
  const auto user = open.Find(NameWithId(2));
  while (!unused.expired()) std::this_thread::yield();
  EXPECT_FALSE(used.expired()) << "a file that is in use must stay open";
}

}  // namespace
}  // namespace curvefs::store
