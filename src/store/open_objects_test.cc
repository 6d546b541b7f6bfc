#include "store/open_objects.h"

#include <gtest/gtest.h>

#include <thread>

namespace curvefs::object {
namespace {

using namespace std::chrono_literals;

ObjectName NameWithId(uint64_t object_id) {
  ObjectName name;
  name.object_id = ObjectId(object_id);
  return name;
}

TEST(OpenObjects, ClosesTheLeastRecentlyUsed) {
  OpenObjects open(2);
  for (uint64_t i = 1; i <= 2; ++i) open.Insert(NameWithId(i), std::make_shared<OpenObject>());
  EXPECT_NE(open.Find(NameWithId(1)), nullptr);
  open.Insert(NameWithId(3), std::make_shared<OpenObject>());
  EXPECT_EQ(open.Find(NameWithId(2)), nullptr);
  EXPECT_NE(open.Find(NameWithId(1)), nullptr);
  EXPECT_NE(open.Find(NameWithId(3)), nullptr);
}

TEST(OpenObjects, ClosesIdleFiles) {
  OpenObjects open(100, 10ms);
  std::weak_ptr<const OpenObject> unused, used;
  for (uint64_t i : {1, 2}) {
    auto object = std::make_shared<OpenObject>();
    (i == 1 ? unused : used) = object;
    open.Insert(NameWithId(i), std::move(object));
  }
  const auto user = open.Find(NameWithId(2));
  while (!unused.expired()) std::this_thread::yield();
  EXPECT_FALSE(used.expired()) << "a file that is in use must stay open";
}

}  // namespace
}  // namespace curvefs::object
