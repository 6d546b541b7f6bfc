#include "client/meta/cache/walk_predictor.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

class WalkPredictorTest : public testing::Test {
 protected:
  using Ids = std::vector<uint64_t>;
  void Add(const Ids& ids) { walk_.AddCandidates(std::vector<InodeId>(ids.begin(), ids.end()), now_); }
  Ids Predict(uint64_t dir) {
    Ids ids;
    for (const InodeId id : walk_.Predict(InodeId(dir), now_)) ids.push_back(id.value);
    return ids;
  }

  SteadyTime now_{std::chrono::hours(1)};
  WalkPredictor walk_;
};

TEST_F(WalkPredictorTest, WindowDoublesUntilWalkPauses) {
  Add({1, 2, 3, 4, 5, 6, 7});
  EXPECT_EQ(Predict(1), Ids{});
  EXPECT_EQ(Predict(2), Ids{3});
  EXPECT_EQ(Predict(99), Ids{});
  Add({21, 22});
  EXPECT_EQ(Predict(21), (Ids{22, 4, 5}));
  now_ += 2 * WalkPredictor::kMaxPause;
  EXPECT_EQ(Predict(6), Ids{});
}

TEST_F(WalkPredictorTest, OmitsDuplicatesAndOtherPartitions) {
  for (uint64_t dir = 10; dir < 14; ++dir) {
    Add({dir});
    Predict(dir);
  }
  Add({2, 2, 1, MakeInodeId(PartitionId(1), 5).value, 1, 3});
  EXPECT_EQ(Predict(1), (Ids{2, 3}));
}

}  // namespace
}  // namespace curvefs::client
