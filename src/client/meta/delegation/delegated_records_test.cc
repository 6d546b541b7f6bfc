#include "client/meta/delegation/delegated_records.h"

#include <gtest/gtest.h>

#include <random>

namespace curvefs::client {
namespace {

class DelegatedRecordsTest : public testing::Test {
 protected:
  using Pairs = std::map<std::string, std::string>;
  using Access = DelegatedRecords::Access;
  using Range = DelegatedRecords::Range;
  static constexpr FsId kFs{1};
  static constexpr InodeId kDir{2}, kFile{3};

  DelegatedRecordsTest() { Reset(); }
  void Reset() {
    records_.Clear();
    records_.PutInode({.id = kDir, .mode = S_IFDIR, .nlink = 2}, kDir);
    records_.PutInode({.id = kFile, .mode = S_IFREG, .nlink = 1, .parent = kDir}, kDir);
  }

  static std::string Key(uint64_t n) { return meta::DentryKey(kFs, kDir, n, "name"); }
  static Pairs Within(const Pairs& all, const Range& range) {
    return {all.lower_bound(range.begin), all.lower_bound(range.end)};
  }
  void Learn(const Range& range, const Pairs& pairs) { records_.Learn(range, {pairs.begin(), pairs.end()}); }
  Code Get(const std::string& key) { return Access(records_).Get(key, &value_).code(); }

  InodeTable table_;
  DelegatedRecords records_{kFs, table_};
  std::string value_;
};

TEST_F(DelegatedRecordsTest, ReportsWhatWasReadAndWhatIsMissing) {
  const Access access(records_);
  ASSERT_TRUE(access.Get(meta::InodeKey(kFs, kFile), &value_).ok());
  EXPECT_EQ(meta::DecodeInode(kFile, value_).value().parent, kDir);
  EXPECT_EQ(access.Get(meta::RefsKey(kFs, PartitionOf(kFile), ObjectId(1)), &value_).code(), Code::kNotFound);
  EXPECT_FALSE(access.missing_inode() || access.missing_range());

  EXPECT_EQ(access.Get(meta::InodeKey(kFs, InodeId(9)), &value_).code(), Code::kUnavailable);
  EXPECT_EQ(access.missing_inode(), InodeId(9));
  EXPECT_EQ(access.Get(Key(5), &value_).code(), Code::kUnavailable);
  const std::string prefix = meta::InodePrefix(kFs, meta::KeyKind::kDentry, kDir);
  EXPECT_EQ(access.missing_range().value().begin, prefix);
  EXPECT_EQ(access.missing_range().value().end, kv::PrefixEnd(prefix));
  ASSERT_EQ(access.delegations().size(), 1u);
  EXPECT_EQ(access.delegations()[0], kDir);
}

TEST_F(DelegatedRecordsTest, FetchesSingleNameOfHugeDirectory) {
  records_.Find(kDir)->inode.length = 1'000'000;
  const Access access(records_);
  EXPECT_EQ(access.Get(Key(5), &value_).code(), Code::kUnavailable);
  Learn(access.missing_range().value(), {});
  EXPECT_EQ(Get(Key(5)), Code::kNotFound);
  EXPECT_EQ(Get(Key(6)), Code::kUnavailable);
}

TEST_F(DelegatedRecordsTest, NewInodeNeedsNoFetch) {
  records_.Find(kDir)->created = 1;
  Learn({Key(0), Key(9)}, {{Key(5), "outdated"}});
  EXPECT_EQ(Get(Key(5)), Code::kNotFound);
  EXPECT_TRUE(Access(records_).Scan(Key(0), Key(99), [](auto, auto) { return true; }).ok());
}

TEST_F(DelegatedRecordsTest, TracksCoverageAndMemory) {
  const size_t initial = records_.bytes();
  records_.Modify(meta::XattrKey(kFs, kFile, "user.a"), std::string(10'000, 'x'));
  EXPECT_GT(records_.bytes(), initial + 10'000);
  EXPECT_EQ(records_.CoveredBy(kDir).size(), 2u);
  records_.PutInode(records_.Find(kFile)->inode, kFile);
  EXPECT_EQ(records_.CoveredBy(kDir), std::vector{kDir});
  EXPECT_EQ(records_.CoveredBy(kFile), std::vector{kFile});
  EXPECT_EQ(Get(meta::XattrKey(kFs, kFile, "user.a")), Code::kOk);
  records_.Drop(kFile);
  records_.Drop(kDir);
  EXPECT_TRUE(records_.CoveredBy(kDir).empty());
  EXPECT_EQ(records_.bytes(), 0u);
}

// The leader lags behind the mount's modifications, and its replies are partial, late and out of order.
TEST_F(DelegatedRecordsTest, MatchesPlainStoreDespiteLateFetches) {
  constexpr uint64_t kKeys = 24;
  uint64_t hits = 0, misses = 0;
  for (uint64_t seed = 1; seed <= 200; ++seed) {
    SCOPED_TRACE(seed);
    std::mt19937_64 random(seed);
    Reset();
    Pairs leader;
    for (uint64_t n = 0; n < kKeys; n += 1 + random() % 3) leader[Key(n)] = "initial";
    Pairs expected = leader;
    std::vector<std::pair<Range, Pairs>> replies;

    for (int step = 0; step < 150; ++step) {
      const uint64_t n = random() % kKeys;
      const Range range{Key(n), Key(n + 1 + random() % 6)};
      const Access access(records_);
      Pairs read;
      std::optional<Status> status;
      Range covered = range;  // What `read` must contain.
      switch (random() % 7) {
        case 0:
          records_.Modify(range.begin, expected[range.begin] = std::to_string(step));
          break;
        case 1:
          expected.erase(range.begin);
          records_.Modify(range.begin, std::nullopt);
          break;
        case 2:
          if (random() % 4 == 0) leader = expected;
          replies.emplace_back(range, Within(leader, range));
          break;
        case 3:
          if (replies.empty()) break;
          std::swap(replies[random() % replies.size()], replies.back());
          Learn(replies.back().first, replies.back().second);
          replies.pop_back();
          break;
        case 4:
          status = access.Get(range.begin, &value_);
          if (status->ok()) read[range.begin] = value_;
          covered.end = status->code() == Code::kUnavailable ? range.begin : range.begin + '\0';
          break;
        default:
          status = access.Scan(range.begin, range.end, [&](std::string_view key, std::string_view value) {
            return read.emplace(key, value).second;
          });
          if (access.missing_range()) covered.end = access.missing_range()->begin;
      }
      if (!status) continue;
      ASSERT_EQ(read, Within(expected, covered));
      ASSERT_EQ(status->code() == Code::kUnavailable, access.missing_range().has_value());
      ++(access.missing_range() ? misses : hits);
      if (!access.missing_range() || random() % 20 != 0) continue;
      Learn(*access.missing_range(), Within(leader, *access.missing_range()));
      ASSERT_NE(Get(range.begin), Code::kUnavailable) << "the reported range must resolve the miss";
    }
  }
  EXPECT_GT(hits, 1'000u);
  EXPECT_GT(misses, 1'000u);
}

}  // namespace
}  // namespace curvefs::client
