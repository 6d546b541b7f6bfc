#include "server/metaserver/replica/read_views.h"

#include <gtest/gtest.h>

#include <map>
#include <optional>
#include <random>
#include <string>

#include "meta/kv/store.h"
#include "meta/model/keys.h"

namespace curvefs::metaserver {
namespace {

using Pairs = std::map<std::string, std::string>;
constexpr FsId kFs{3}, kOther{4};
constexpr SteadyTime kNow{};
constexpr Duration kSecond = std::chrono::seconds(1);

class ReadViewsTest : public testing::Test {
 protected:
  void Apply(const kv::WriteBatch& batch) {
    if (!pins_.empty()) pins_.BeforeApply(batch.encoded());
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
  static constexpr size_t kMaxSavedBytes = 1 << 20, kValue = 10'000;
  ReadViews pins_{*store_, kMaxSavedBytes};
  Seq seq_ = 0;
};

TEST_F(ReadViewsTest, ViewShowsStateAtCapture) {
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
    const uint64_t pin = *pins_.Pause({kFs}, kSecond, kNow);
    pins_.Capture(pin);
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

TEST_F(ReadViewsTest, ViewCoversOnlyItsFileSystem) {
  Set(1, "before");
  Set(1, "before", kOther);
  const uint64_t pin = *pins_.Pause({kFs}, kSecond, kNow);
  EXPECT_EQ(pins_.Find(pin, {kFs}, kNow), nullptr) << "the view is not captured yet";
  pins_.Capture(pin);
  Set(1, "after");
  Set(1, "after", kOther);
  const kv::View* view = pins_.Find(pin, {kFs}, kNow);
  ASSERT_NE(view, nullptr);
  EXPECT_EQ(All(*view).begin()->second, "before");
  EXPECT_EQ(All(*view, kOther).begin()->second, "after") << "other file systems are not saved";
  EXPECT_EQ(pins_.Find(pin, {kOther}, kNow), nullptr) << "the pin belongs to another file system";
  EXPECT_EQ(pins_.Resume(pin, {kOther}).code(), Code::kNotFound);
  pins_.Drop(pin, {kOther});
  EXPECT_NE(pins_.Find(pin, {kFs}, kNow), nullptr);
}

TEST_F(ReadViewsTest, MutationsWaitForAllPauses) {
  int done = 0;
  const uint64_t one = *pins_.Pause({kFs}, kSecond, kNow), two = *pins_.Pause({kFs}, 2 * kSecond, kNow);
  ASSERT_TRUE(pins_.paused());
  pins_.WhenResumed([&] { ++done; });
  pins_.WhenResumed([&] { ++done; });
  EXPECT_TRUE(pins_.Resume(one, {kFs}).ok());
  EXPECT_EQ(done, 0);
  EXPECT_EQ(pins_.Resume(one, {kFs}).code(), Code::kStale) << "the pause has already ended";
  pins_.Tick(kNow + 2 * kSecond);
  EXPECT_EQ(done, 2) << "an abandoned pause expires";
  EXPECT_FALSE(pins_.paused());
  EXPECT_EQ(pins_.Resume(two, {kFs}).code(), Code::kStale);
  (void)pins_.Pause({kFs}, std::chrono::hours(1), kNow);
  pins_.WhenResumed([&] { ++done; });
  pins_.Tick(kNow + ReadViews::kMaxPause);
  EXPECT_EQ(done, 3);
  (void)pins_.Pause({kFs}, kSecond, kNow);
  pins_.WhenResumed([&] { ++done; });
  pins_.Clear();
  EXPECT_EQ(done, 4);
}

TEST_F(ReadViewsTest, ViewExpiresWhenIdleOrTooLarge) {
  const uint64_t idle = *pins_.Pause({kFs}, kSecond, kNow), large = *pins_.Pause({kFs}, kSecond, kNow);
  pins_.Capture(idle);
  pins_.Capture(large);
  const SteadyTime later = kNow + ReadViews::kIdleTimeout - kSecond;
  ASSERT_NE(pins_.Find(large, {kFs}, later), nullptr);
  pins_.Tick(kNow + ReadViews::kIdleTimeout);
  EXPECT_EQ(pins_.Find(idle, {kFs}, later), nullptr);
  ASSERT_NE(pins_.Find(large, {kFs}, later), nullptr);
  for (uint64_t i = 0; i < kMaxSavedBytes / kValue; ++i) Set(i, std::string(kValue, 'x'));
  ASSERT_NE(pins_.Find(large, {kFs}, later), nullptr) << "new keys have no old value to save";
  const uint64_t full = *pins_.Pause({kFs}, kSecond, later);
  pins_.Capture(full);
  for (uint64_t i = 0; i < kMaxSavedBytes / kValue; ++i) Set(i, "");
  EXPECT_EQ(pins_.Find(full, {kFs}, later), nullptr);
  EXPECT_NE(pins_.Find(large, {kFs}, later), nullptr);
}

TEST_F(ReadViewsTest, LimitsPinCountAndTotalPause) {
  for (size_t i = 0; i < ReadViews::kMaxPins; ++i) {
    const SteadyTime now = kNow + static_cast<int64_t>(i) * kSecond / 4;
    const auto pin = pins_.Pause({kFs}, ReadViews::kMaxPause, now);
    ASSERT_TRUE(pin);
    pins_.Capture(*pin);
  }
  EXPECT_EQ(pins_.Pause({kFs}, kSecond, kNow).error().code(), Code::kBusy);
  const PinOwner neighbor{FsId(kFs.value + 1)};
  pins_.Drop(pins_.Pause(neighbor, kSecond, kNow).value(), neighbor);
  pins_.Tick(kNow + ReadViews::kMaxPause);
  EXPECT_FALSE(pins_.paused()) << "overlapping pauses share one limit";
}

TEST_F(ReadViewsTest, IdsAreSaltedNonzeroAndUnique) {
  EXPECT_EQ(*pins_.Pause({kFs}, kSecond, kNow, 1000), 1001u);
  EXPECT_EQ(*pins_.Pause({kFs}, kSecond, kNow, 999), 1002u);
  EXPECT_EQ(*pins_.Pause({kFs}, kSecond, kNow, uint64_t{0} - 4), 1u);
}

}  // namespace
}  // namespace curvefs::metaserver
