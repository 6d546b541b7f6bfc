#include "object/open_objects.h"

#include <gtest/gtest.h>

#include <thread>

namespace curvefs::object {
namespace {

using namespace std::chrono_literals;

ObjectName Name(uint64_t chunk) {
  ObjectName name;
  name.chunk = ObjectId(chunk);
  return name;
}

TEST(OpenObjects, ClosesTheLeastRecentlyUsed) {
  OpenObjects open(2);
  for (uint64_t i = 1; i <= 2; ++i) open.Insert(Name(i), std::make_shared<OpenObject>());
  EXPECT_NE(open.Find(Name(1)), nullptr);
  open.Insert(Name(3), std::make_shared<OpenObject>());
  EXPECT_EQ(open.Find(Name(2)), nullptr);
  EXPECT_NE(open.Find(Name(1)), nullptr);
  EXPECT_NE(open.Find(Name(3)), nullptr);
}

TEST(OpenObjects, ClosesWhatNobodyUses) {
  OpenObjects open(100, 10ms);
  std::weak_ptr<const OpenObject> unused, used;
  for (uint64_t i : {1, 2}) {
    auto object = std::make_shared<OpenObject>();
    (i == 1 ? unused : used) = object;
    open.Insert(Name(i), std::move(object));
  }
  const auto user = open.Find(Name(2));
  while (!unused.expired()) std::this_thread::yield();
  EXPECT_FALSE(used.expired()) << "its user has it";
}

}  // namespace
}  // namespace curvefs::object
