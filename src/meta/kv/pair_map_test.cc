#include "meta/kv/pair_map.h"

#include <gtest/gtest.h>

#include <map>
#include <random>

#include "common/base/bytes.h"
#include "meta/kv/scratch_memory.h"

namespace curvefs::kv {
namespace {

TEST(PairMap, MatchesStdMapUnderRandomMutations) {
  ScratchMemory memory(/*heap_bytes=*/0);
  PairMap map(&memory);
  std::map<std::string, std::string> expected;
  std::mt19937 random(1);
  const auto random_key = [&] {
    std::string key(random() % 3 * 300, 'p');
    for (size_t n = 1 + random() % 7; n > 0; --n) key.push_back("\0a\xff"[random() % 3]);
    return key;
  };
  for (int step = 0; step < 100'000; ++step) {
    const std::string key = random_key();
    if (random() % 10 < (step / 20'000 % 2 == 0 ? 7u : 1u)) {
      const size_t length = random() % 200 == 0 ? random() % 100'000 : random() % 60;
      map.Set(key, expected[key] = std::string(length, static_cast<char>(step)));
    } else {
      map.Erase(key);
      expected.erase(key);
    }
    const std::string probe = random_key();
    ASSERT_EQ(map.Find(probe).has_value(), expected.contains(probe));
    PairMap::Cursor cursor(map, probe);
    auto it = expected.lower_bound(probe);
    for (int n = step % 5'000 == 0 ? 100'000 : 2; n > 0 && it != expected.end(); --n, ++it, cursor.Next()) {
      ASSERT_TRUE(cursor.valid());
      ASSERT_TRUE(cursor.key() == it->first && cursor.value() == it->second) << step;
    }
    ASSERT_EQ(cursor.valid(), it != expected.end());
  }
  uint64_t bytes = 0;
  for (const auto& [key, value] : expected) bytes += key.size() + value.size();
  EXPECT_EQ(map.size(), expected.size());
  EXPECT_EQ(map.key_value_bytes(), bytes);
  for (const auto& [key, value] : expected) map.Erase(key);
  EXPECT_EQ(map.memory_bytes(), 0u);
}

TEST(PairMap, StoresCommonPrefixesOnce) {
  PairMap map(std::pmr::new_delete_resource());
  for (uint64_t i = 0; i < 10'000; ++i) {
    std::string key = "prefix";
    PutBe(&key, i, 8);
    map.Set(key, std::string(40, 'v'));
  }
  EXPECT_LT(map.memory_bytes(), map.key_value_bytes());
}

}  // namespace
}  // namespace curvefs::kv
