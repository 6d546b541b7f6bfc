#include "client/rpc/freed_objects.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

std::vector<proto::FreedObject> Objects(std::initializer_list<uint64_t> chunks) {
  std::vector<proto::FreedObject> objects;
  for (const uint64_t chunk : chunks) objects.emplace_back().set_chunk_id(chunk);
  return objects;
}

std::vector<uint64_t> Chunks(const std::vector<proto::FreedObject>& objects) {
  std::vector<uint64_t> chunks;
  for (const auto& object : objects) chunks.push_back(object.chunk_id());
  return chunks;
}

TEST(HeldBack, WithoutCachesNothingIs) {
  HeldBack held;
  EXPECT_EQ(Chunks(held.Pass(Objects({1, 2}), {})), (std::vector<uint64_t>{1, 2}));
  EXPECT_EQ(Chunks(held.Pass(Objects({3}), {})), (std::vector<uint64_t>{3}));
}

TEST(HeldBack, UntilEveryCacheIsPastIt) {
  HeldBack held;
  EXPECT_TRUE(held.Pass(Objects({1, 2}), {{"a", 5}, {"b", 1}}).empty());
  EXPECT_TRUE(held.Pass(Objects({1, 2, 3}), {{"a", 7}, {"b", 4}}).empty()) << "a may have uploaded neither";
  EXPECT_TRUE(held.Pass(Objects({1, 2, 3}), {{"a", 7}}).empty()) << "b has nothing any more";
  EXPECT_EQ(Chunks(held.Pass(Objects({1, 2, 3}), {{"a", 8}, {"c", 0}})), (std::vector<uint64_t>{1, 2}))
      << "c came later";
  EXPECT_TRUE(held.Pass(Objects({3}), {{"a", 8}}).empty());
  EXPECT_EQ(Chunks(held.Pass(Objects({3}), {})), (std::vector<uint64_t>{3}));
}

}  // namespace
}  // namespace curvefs::client
