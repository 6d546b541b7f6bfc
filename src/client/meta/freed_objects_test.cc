#include "client/meta/freed_objects.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

std::vector<proto::FreedObject> Objects(std::initializer_list<uint64_t> object_ids) {
  std::vector<proto::FreedObject> objects;
  for (const uint64_t object_id : object_ids) objects.emplace_back().set_chunk_id(object_id);
  return objects;
}

std::vector<uint64_t> Chunks(const std::vector<proto::FreedObject>& objects) {
  std::vector<uint64_t> object_ids;
  for (const auto& object : objects) object_ids.push_back(object.chunk_id());
  return object_ids;
}

TEST(DeletionDelay, PassesEverythingWithoutCaches) {
  DeletionDelay held;
  EXPECT_EQ(Chunks(held.Admit(Objects({1, 2}), {})), (std::vector<uint64_t>{1, 2}));
  EXPECT_EQ(Chunks(held.Admit(Objects({3}), {})), (std::vector<uint64_t>{3}));
}

TEST(DeletionDelay, HoldsObjectsUntilEveryCacheHasAdvanced) {
  DeletionDelay held;
  EXPECT_TRUE(held.Admit(Objects({1, 2}), {{"a", {5}}, {"b", {1}}}).empty());
  EXPECT_TRUE(held.Admit(Objects({1, 2, 3}), {{"a", {7}}, {"b", {4}}}).empty()) << "a may still upload them";
  EXPECT_TRUE(held.Admit(Objects({1, 2, 3}), {{"a", {7}}}).empty()) << "b has drained, but a has not";
  EXPECT_EQ(Chunks(held.Admit(Objects({1, 2, 3}), {{"a", {8}}, {"c", {0}}})), (std::vector<uint64_t>{1, 2}))
      << "c appeared after the objects were freed";
  EXPECT_TRUE(held.Admit(Objects({3}), {{"a", {8}}}).empty());
  EXPECT_EQ(Chunks(held.Admit(Objects({3}), {})), (std::vector<uint64_t>{3}));
}

TEST(DeletionDelay, WaitsOnceForStalledCacheOfSubtree) {
  const SteadyTime later = SteadyTime() + DeletionDelay::kMaxSubtreeDelay;
  for (const bool of_subtree : {false, true}) {
    DeletionDelay held;
    const CacheRounds rounds{{"a", {5, of_subtree}}};
    for (int i = 0; i < 2; ++i) EXPECT_TRUE(held.Admit(Objects({1}), rounds).empty());
    EXPECT_EQ(held.Admit(Objects({1}), rounds, later).empty(), !of_subtree);
    EXPECT_TRUE(held.Admit(Objects({2}), rounds, later).empty());
    EXPECT_EQ(held.Admit(Objects({2}), rounds, later).empty(), !of_subtree);
  }
}

}  // namespace
}  // namespace curvefs::client
