#include "test/sim/client/call_history.h"

#include <gtest/gtest.h>

namespace curvefs::sim {
namespace {

constexpr uint64_t kFencedAfter = 50;

// Creates `name` in the root, during [begin, begin + 2].
FsCall Creation(uint32_t name, uint64_t begin, uint64_t losable_after = 0) {
  return {.kind = FsCall::Kind::kCreate,
          .name = name,
          .other = name + 1,
          .begin = begin,
          .end = begin + 2,
          .losable_after = losable_after};
}

FsCall Listing(uint64_t names, uint64_t time) {
  return {.kind = FsCall::Kind::kList, .value = names, .begin = time, .end = time};
}

bool IsAllowed(const CallSequence& writer, const CallSequence& reader) {
  return FindContractViolation({writer, reader}).empty();
}

TEST(CallHistory, AllowsEitherOrderOnlyWhileCallsOverlap) {
  EXPECT_TRUE(IsAllowed({Creation(0, 10)}, {Listing(0, 11)}));
  EXPECT_TRUE(IsAllowed({Creation(0, 10)}, {Listing(1, 11)}));
  EXPECT_FALSE(IsAllowed({Creation(0, 10)}, {Listing(0, 13)}));
  EXPECT_FALSE(IsAllowed({Creation(0, 10)}, {Listing(1, 9)}));
}

TEST(CallHistory, AllowsOnlyASuffixToBeLost) {
  const CallSequence writer{Creation(0, 10), Creation(1, 20, kFencedAfter), Creation(2, 30, kFencedAfter)};
  for (uint64_t names = 0; names < 8; ++names)
    EXPECT_EQ(IsAllowed(writer, {Listing(names, 60)}), names == 1 || names == 3 || names == 7) << names;
}

TEST(CallHistory, AllowsWriteToOutliveEarlierCallOnlyIfFileWasDeferred) {
  const auto append = [](uint64_t time, uint64_t losable_after) {
    return FsCall{.kind = FsCall::Kind::kAppend,
                  .node = 1,
                  .value = 1,
                  .begin = time,
                  .end = time,
                  .losable_after = losable_after};
  };
  const CallSequence reader{
      Listing(1, 60),
      {.kind = FsCall::Kind::kStat, .node = 1, .value = AttributesValue(0, 2), .begin = 61, .end = 61}};
  const FsCall lost = Creation(1, 30, kFencedAfter);
  EXPECT_TRUE(IsAllowed({Creation(0, 10), append(20, kFencedAfter), lost, append(40, kFencedAfter)}, reader));
  EXPECT_FALSE(IsAllowed({Creation(0, 10), append(20, 0), lost, append(40, kFencedAfter)}, reader));
}

TEST(CallHistory, RejectsLossOfWhatAnotherMountHasSeen) {
  EXPECT_FALSE(IsAllowed({Creation(0, 10, kFencedAfter)}, {Listing(1, 20), Listing(0, 60)}));
}

TEST(CallHistory, RejectsLossBeforeTheFence) {
  EXPECT_FALSE(IsAllowed({Creation(0, 10, kFencedAfter)}, {Listing(0, 20)}));
}

TEST(CallHistory, AllowsUnknownOutcomeToTakeEffectLateOrNever) {
  FsCall unknown = Creation(0, 10);
  unknown.end = FsCall::kNever;
  EXPECT_TRUE(IsAllowed({unknown}, {Listing(0, 20)}));
  EXPECT_TRUE(IsAllowed({unknown}, {Listing(0, 20), Listing(1, 30)}));
  EXPECT_FALSE(IsAllowed({unknown}, {Listing(1, 20), Listing(0, 30)}));
}

}  // namespace
}  // namespace curvefs::sim
