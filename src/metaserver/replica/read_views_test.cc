#include "metaserver/replica/read_views.h"

#include <gtest/gtest.h>

#include <map>
#include <optional>
#include <random>
#include <string>

#include "kv/store.h"
#include "meta/keys.h"

namespace curvefs::metaserver {
namespace {

using Pairs = std::map<std::string, std::string>;
constexpr FsId kFs{3}, kOther{4};
constexpr SteadyTime kNow{};
constexpr Duration kSecond = std::chrono::seconds(1);

class PinnedStatesTest : public testing::Test {
 protected:
  void Apply(const kv::WriteBatch& batch) {
    if (!pins_.empty()) pins_.Before(batch.encoded());
    ASSERT_TRUE(store_->Apply(batch.encoded(), ++seq_).ok());
  }
  void Set(uint64_t inode, const std::string& value, FsId fs = kFs) {
    kv::WriteBatch batch;
    batch.Set(meta::InodeKey(fs, InodeId(inode)), value);
    Apply(batch);
  }
  static Pairs All(const kv::View& view, FsId fs = kFs) {
    Pairs pairs;
    const std::string begin = meta::KindPrefix(fs, PartitionId(0), meta::KeyKind::kInode);
    EXPECT_TRUE(view.Scan(begin, kv::PrefixEnd(begin),
                          [&](std::string_view key, std::string_view value) {
                            pairs.emplace(key, value);
                            return true;
                          })
                    .ok());
    return pairs;
  }

  std::unique_ptr<kv::KVStore> store_ = kv::MakeMemoryStore(Disk::Posix(), "");
  static constexpr size_t kMaxKept = 1 << 20, kValue = 10'000;
  ReadViews pins_{*store_, kMaxKept};
  Seq seq_ = 0;
};

TEST_F(PinnedStatesTest, AreAsTheStateWas) {
  std::mt19937 random(7);
  std::map<uint64_t, Pairs> expected;
  for (int i = 0; i < 5'000; ++i) {
    kv::WriteBatch batch;
    for (int n = 0; n < 3; ++n) {
      const std::string key = meta::InodeKey(kFs, InodeId(random() % 300));
      if (random() % 3 == 0) {
        batch.Del(key);
      } else {
        batch.Set(key, std::to_string(random()));
      }
    }
    Apply(batch);
    if (i % 500 != 0) continue;
    const uint64_t pin = *pins_.Hold({kFs}, kSecond, kNow);
    pins_.Take(pin);
    expected[pin] = All(*store_);
  }
  ASSERT_EQ(expected.size(), 10u);
  for (const auto& [pin, pairs] : expected) {
    ASSERT_NE(pins_.Find(pin, {kFs}, kNow), nullptr);
    EXPECT_EQ(All(*pins_.Find(pin, {kFs}, kNow)), pairs);
    pins_.Drop(pin, {kFs});
    EXPECT_EQ(pins_.Find(pin, {kFs}, kNow), nullptr);
  }
}

TEST_F(PinnedStatesTest, AreOfOneFileSystem) {
  Set(1, "before");
  Set(1, "before", kOther);
  const uint64_t pin = *pins_.Hold({kFs}, kSecond, kNow);
  EXPECT_EQ(pins_.Find(pin, {kFs}, kNow), nullptr) << "it is not taken yet";
  pins_.Take(pin);
  Set(1, "after");
  Set(1, "after", kOther);
  const kv::View* view = pins_.Find(pin, {kFs}, kNow);
  ASSERT_NE(view, nullptr);
  EXPECT_EQ(All(*view).begin()->second, "before");
  EXPECT_EQ(All(*view, kOther).begin()->second, "after") << "what nobody asked for is not kept";
  EXPECT_EQ(pins_.Find(pin, {kOther}, kNow), nullptr) << "nor may who has the one read the other";
  EXPECT_EQ(pins_.Resume(pin, {kOther}).code(), Code::kNotFound);
  pins_.Drop(pin, {kOther});
  EXPECT_NE(pins_.Find(pin, {kFs}, kNow), nullptr);
}

TEST_F(PinnedStatesTest, ChangesWaitForAllWhoHoldThem) {
  int done = 0;
  const uint64_t one = *pins_.Hold({kFs}, kSecond, kNow), two = *pins_.Hold({kFs}, 2 * kSecond, kNow);
  ASSERT_TRUE(pins_.holding());
  pins_.WhenResumed([&] { ++done; });
  pins_.WhenResumed([&] { ++done; });
  EXPECT_TRUE(pins_.Resume(one, {kFs}).ok());
  EXPECT_EQ(done, 0);
  EXPECT_EQ(pins_.Resume(one, {kFs}).code(), Code::kStale) << "they need not have waited since";
  pins_.Tick(kNow + 2 * kSecond);
  EXPECT_EQ(done, 2) << "who does not come back holds up nobody";
  EXPECT_FALSE(pins_.holding());
  EXPECT_EQ(pins_.Resume(two, {kFs}).code(), Code::kStale);
  (void)pins_.Hold({kFs}, std::chrono::hours(1), kNow);
  pins_.WhenResumed([&] { ++done; });
  pins_.Tick(kNow + ReadViews::kLongestHold);
  EXPECT_EQ(done, 3);
  (void)pins_.Hold({kFs}, kSecond, kNow);
  pins_.WhenResumed([&] { ++done; });
  pins_.Clear();
  EXPECT_EQ(done, 4);
}

TEST_F(PinnedStatesTest, GoWhenNobodyReadsOrTooMuchChanges) {
  const uint64_t idle = *pins_.Hold({kFs}, kSecond, kNow), large = *pins_.Hold({kFs}, kSecond, kNow);
  pins_.Take(idle);
  pins_.Take(large);
  const SteadyTime later = kNow + ReadViews::kIdle - kSecond;
  ASSERT_NE(pins_.Find(large, {kFs}, later), nullptr);
  pins_.Tick(kNow + ReadViews::kIdle);
  EXPECT_EQ(pins_.Find(idle, {kFs}, later), nullptr);
  ASSERT_NE(pins_.Find(large, {kFs}, later), nullptr);
  for (uint64_t i = 0; i < kMaxKept / kValue; ++i) Set(i, std::string(kValue, 'x'));
  ASSERT_NE(pins_.Find(large, {kFs}, later), nullptr) << "hardly anything is kept of what was not there";
  const uint64_t full = *pins_.Hold({kFs}, kSecond, later);
  pins_.Take(full);
  for (uint64_t i = 0; i < kMaxKept / kValue; ++i) Set(i, "");
  EXPECT_EQ(pins_.Find(full, {kFs}, later), nullptr);
  EXPECT_NE(pins_.Find(large, {kFs}, later), nullptr);
}

TEST_F(PinnedStatesTest, AreFewAndNobodyIsHeldUpForLong) {
  for (size_t i = 0; i < ReadViews::kMaxPins; ++i) {
    const SteadyTime now = kNow + static_cast<int64_t>(i) * kSecond / 4;
    const auto pin = pins_.Hold({kFs}, ReadViews::kLongestHold, now);
    ASSERT_TRUE(pin);
    pins_.Take(*pin);
  }
  EXPECT_EQ(pins_.Hold({kFs}, kSecond, kNow).error().code(), Code::kBusy);
  pins_.Tick(kNow + ReadViews::kLongestHold);
  EXPECT_FALSE(pins_.holding()) << "one after the other they may not hold for longer";
}

TEST_F(PinnedStatesTest, IdsAreSaltedNonzeroAndUnique) {
  EXPECT_EQ(*pins_.Hold({kFs}, kSecond, kNow, 1000), 1001u);
  EXPECT_EQ(*pins_.Hold({kFs}, kSecond, kNow, 999), 1002u);
  EXPECT_EQ(*pins_.Hold({kFs}, kSecond, kNow, uint64_t{0} - 4), 1u);
}

}  // namespace
}  // namespace curvefs::metaserver
