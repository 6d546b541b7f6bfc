#include "test/sim/system/call_history.h"

#include <gtest/gtest.h>

namespace curvefs::sim {
namespace {

using enum FsCall::Kind;

// Creates `name` in the root, during [begin, begin + 2].
FsCall Creation(uint32_t name, uint64_t begin) {
  return {.kind = kCreate, .name = name, .other = name + 1, .begin = begin, .end = begin + 2, .mount = "a"};
}

FsCall Listing(uint64_t names, uint64_t time) {
  return {.kind = kList, .value = names, .begin = time, .end = time, .mount = "b"};
}

FsCall BeforeLoss(FsCall call) {
  call.precedes_loss = true;
  return call;
}

bool IsAllowed(const CallSequence& writer, const CallSequence& reader, std::vector<FsCall> uncertain = {}) {
  return CheckLinearizable({{writer, reader}, std::move(uncertain)}).ok();
}

TEST(CallHistory, AllowsEitherOrderOnlyWhileCallsOverlap) {
  for (const uint64_t time : {9, 11, 13}) {
    const FsCall hit{.kind = kLookup, .value = 1, .begin = time, .end = time};
    const FsCall miss{.kind = kLookup, .result = Code::kNotFound, .begin = time, .end = time};
    EXPECT_EQ(IsAllowed({Creation(0, 10)}, {hit}), time > 10);
    EXPECT_EQ(IsAllowed({Creation(0, 10)}, {miss}), time < 12);
  }
}

TEST(CallHistory, AllowsOnlyAnUnsyncedSuffixToBeLost) {
  CallSequence writer{Creation(0, 10), Creation(1, 20), BeforeLoss(Creation(2, 30)), Creation(3, 40)};
  writer[0].synced = true;
  for (uint64_t names = 0; names < 16; ++names)
    EXPECT_EQ(IsAllowed(writer, {Listing(names, 60)}), names == 0b1001 || names == 0b1011 || names == 0b1111)
        << names;
}

TEST(CallHistory, RejectsLossOfWhatAnotherMountHasSeen) {
  EXPECT_FALSE(IsAllowed({BeforeLoss(Creation(0, 10))}, {Listing(1, 20), Listing(0, 60)}));
}

TEST(CallHistory, RejectsUseOfDelegationAfterTheFence) {
  const CallSequence writer{Creation(0, 10), BeforeLoss(Creation(1, 30))};
  EXPECT_TRUE(IsAllowed(writer, {Listing(0, 40)}));
  EXPECT_FALSE(IsAllowed(writer, {Listing(0, 20)}));
}

TEST(CallHistory, AllowsUncertainCallToTakeEffectLateOrNever) {
  EXPECT_TRUE(IsAllowed({}, {Listing(0, 20)}, {Creation(0, 10)}));
  EXPECT_TRUE(IsAllowed({}, {Listing(0, 20), Listing(1, 30)}, {Creation(0, 10)}));
  EXPECT_FALSE(IsAllowed({}, {Listing(1, 20), Listing(0, 30)}, {Creation(0, 10)}));
  EXPECT_FALSE(IsAllowed({}, {Listing(1, 5)}, {Creation(0, 10)}));
}

TEST(CallHistory, ReportsMissingDataUnlessItIsUnknown) {
  const CallSequence calls{Creation(0, 10),
                           {.kind = kAppend, .node = 1, .other = 7, .value = 16, .begin = 20, .end = 21},
                           {.kind = kRead, .node = 1, .begin = 30, .end = 31}};
  CallHistory history{{calls}};
  EXPECT_TRUE(CheckLinearizable(history).ToString().contains("expected read n1 -> records 7"));
  history.files_with_unknown_data = {1};
  EXPECT_TRUE(CheckLinearizable(history).ok());
  EXPECT_EQ(CheckLinearizable(history, /*max_states=*/1).code(), Code::kTimedOut);
}

}  // namespace
}  // namespace curvefs::sim
