#include "meta/copyset/orphan_purger.h"

#include <gtest/gtest.h>

#include <cstdint>

namespace curvefs::metaserver {
namespace {

InodeRef OrphanRef(uint64_t inode) {
  return {FsId(1), InodeId(inode)};
}

TEST(OrphanPurger, SmallFilesShareABatch) {
  OrphanPurger purger(OrphanPurger::Policy{.estimate_records = [](InodeRef) { return uint64_t{0}; }});
  for (uint64_t i = 0; i <= OrphanPurger::kBatchOrphans; ++i) purger.Enqueue(OrphanRef(i + 2));
  EXPECT_EQ(purger.NextBatch().size(), OrphanPurger::kBatchOrphans);
  EXPECT_EQ(purger.queued(), 1u);
}

TEST(OrphanPurger, RequeuesOrphanUntilItIsGone) {
  OrphanPurger purger;
  purger.Enqueue(OrphanRef(2));
  for (const bool gone : {false, true}) {
    const auto steps = purger.NextBatch();
    ASSERT_EQ(steps.size(), 1u);
    EXPECT_TRUE(purger.has_steps_in_flight());
    purger.FinishStep(steps[0], gone);
    EXPECT_FALSE(purger.has_steps_in_flight());
  }
  EXPECT_TRUE(purger.NextBatch().empty());
}

TEST(OrphanPurger, SkipsOrphansThatAreInUseInFlightOrCorrupt) {
  OrphanPurger purger(
      OrphanPurger::Policy{.may_purge = [](InodeRef orphan) { return orphan != OrphanRef(2); }});
  for (const uint64_t inode : {2, 3, 3}) purger.Enqueue(OrphanRef(inode));
  const auto steps = purger.NextBatch();
  ASSERT_EQ(steps.size(), 1u);
  EXPECT_EQ(steps[0].orphan, OrphanRef(3));
  EXPECT_TRUE(purger.NextBatch().empty());

  purger.FinishStep(steps[0], Fail(Code::kCorrupt));
  purger.Enqueue(OrphanRef(3));
  EXPECT_TRUE(purger.NextBatch().empty());
  purger.Reset();
  purger.Enqueue(OrphanRef(3));
  EXPECT_EQ(purger.NextBatch().size(), 1u);
}

}  // namespace
}  // namespace curvefs::metaserver
