#include "client/fuse/kernel_names.h"

#include <gtest/gtest.h>

#include <semaphore>

#include "common/base/format.h"
#include "test/support/eventually.h"

namespace curvefs::fuse {
namespace {

using namespace std::chrono_literals;

class KernelNamesTest : public testing::Test {
 protected:
  using Events = std::vector<std::string>;
  static constexpr InodeId kDir{2}, kOtherDir{3};

  // The invalidation thread reads the clock too.
  struct AtomicClock final : Clock {
    Timestamp Wall() const override { return {}; }
    SteadyTime Steady() const override { return now; }
    void Advance(Duration time) { now = Steady() + time; }
    std::atomic<SteadyTime> now{SteadyTime(1h)};
  };

  Duration Grant(InodeId dir, std::string_view name) {
    return names_.GrantTtl(names_.Begin(), dir, name, InodeId(9), 400ms);
  }
  bool Recall(const client::NameRecall& recall) {
    return names_.Recall(recall, [this] { Record("done"); });
  }
  bool RecallName(InodeId dir, const std::string& name) { return Recall({.names = {{dir, name}}}); }

  void Invalidate(InodeId dir, std::string_view name, bool expire_only) {
    directory_lock_.acquire();
    directory_lock_.release();
    Record(fmt::format("{} {}/{}", expire_only ? "expire" : "invalidate", dir.value, name));
  }
  void Record(std::string event) {
    const MutexLock lock(mu_);
    events_.push_back(std::move(event));
  }
  // Waits until there are at least `count` events, and returns all of them.
  Events AwaitEvents(size_t count) {
    Events events;
    EXPECT_TRUE(test::Eventually([&] {
      const MutexLock lock(mu_);
      events = events_;
      return events.size() >= count;
    }));
    return events;
  }

  AtomicClock clock_;
  std::binary_semaphore directory_lock_{1};
  Mutex mu_;
  Events events_ CURVEFS_GUARDED_BY(mu_);
  KernelNames names_{
      [this](InodeId dir, std::string_view name, bool expire_only) { Invalidate(dir, name, expire_only); },
      clock_};
};

TEST_F(KernelNamesTest, GrantsLeaseMinusMargin) {
  EXPECT_EQ(Grant(kDir, "a"), 250ms);
  EXPECT_EQ(names_.GrantTtl(names_.Begin(), kDir, "b", InodeId(9), 1h), 350ms);
  EXPECT_EQ(names_.GrantTtl(names_.Begin(), kDir, "c", InodeId(9), 100ms), 0ms);
  EXPECT_TRUE(RecallName(kDir, "c"));
  names_.Stop();
  EXPECT_EQ(Grant(kOtherDir, "d"), 0ms);
}

TEST_F(KernelNamesTest, RemembersRecallsOfANameOfItsDirectoryAndOfEverything) {
  for (const client::NameRecall& recall : {client::NameRecall{.names = {{kDir, "a"}}},
                                           client::NameRecall{.directories = {kDir}},
                                           {.all = true}}) {
    const uint64_t begun = names_.Begin();
    EXPECT_FALSE(names_.RecalledSince(begun, kDir, "a"));
    EXPECT_TRUE(Recall(recall));
    EXPECT_TRUE(names_.RecalledSince(begun, kDir, "a"));
  }
}

TEST_F(KernelNamesTest, InvalidatesOnlyCachedNamesBeforeAcknowledging) {
  Grant(kDir, "expired");
  clock_.Advance(401ms);
  Grant(kDir, "changing");
  Grant(kDir, "unchanged");
  EXPECT_TRUE(RecallName(kDir, "expired"));
  EXPECT_TRUE(RecallName(kOtherDir, "changing"));
  EXPECT_FALSE(Recall({.names = {{kDir, "changing"}, {kDir, "unknown"}}}));
  EXPECT_EQ(AwaitEvents(2), (Events{"invalidate 2/changing", "done"}));
}

TEST_F(KernelNamesTest, BlockedInvalidationDelaysOnlyAcknowledgments) {
  Grant(kDir, "a");
  directory_lock_.acquire();
  EXPECT_FALSE(RecallName(kDir, "a"));
  EXPECT_FALSE(RecallName(kDir, "a")) << "the kernel still has the dentry";
  EXPECT_TRUE(RecallName(kDir, "b"));
  EXPECT_EQ(Grant(kOtherDir, "c"), 250ms);
  EXPECT_EQ(AwaitEvents(0), Events());
  directory_lock_.release();
  EXPECT_EQ(AwaitEvents(4), (Events{"invalidate 2/a", "done", "invalidate 2/a", "done"}));
}

// An invalidation of a name that has not changed would detach the mounts below it.
TEST_F(KernelNamesTest, RecallOfDirectoryWaitsForExpiry) {
  Grant(kDir, "a");
  clock_.Advance(399ms);  // The kernel may have started its timeout late.
  EXPECT_TRUE(Recall({.directories = {kOtherDir}}));
  EXPECT_FALSE(Recall({.directories = {kDir}}));
  EXPECT_FALSE(Recall({.all = true}));
  EXPECT_FALSE(Recall({.directories = {kDir}, .names = {{kDir, "a"}}}));
  names_.Expire(kDir, "a");  // This runs after any job of the recalls.
  EXPECT_EQ(AwaitEvents(1), Events{"expire 2/a"});
  clock_.Advance(2ms);
  EXPECT_TRUE(Recall({.all = true, .directories = {kDir}}));
}

TEST_F(KernelNamesTest, RequestFromBeforeRecallIsNotCached) {
  for (const client::NameRecall& recall :
       {client::NameRecall{.names = {{kDir, "a"}}}, {.directories = {kDir}}, {.all = true}}) {
    const uint64_t begun = names_.Begin();
    EXPECT_TRUE(Recall(recall));
    EXPECT_EQ(names_.GrantTtl(begun, kDir, "a", InodeId(9), 400ms), 0ms);
    EXPECT_EQ(names_.GrantTtl(begun, kOtherDir, "a", InodeId(9), 400ms), recall.all ? 0ms : 250ms);
    EXPECT_EQ(Grant(kDir, "a"), 250ms);
    clock_.Advance(1s);
  }
}

TEST_F(KernelNamesTest, DoesNotCacheWhileDirectoryIsContended) {
  Grant(kDir, "a");
  EXPECT_FALSE(RecallName(kDir, "a"));
  EXPECT_EQ(Grant(kDir, "b"), 0ms);
  clock_.Advance(KernelNames::kContendedTime / 2);
  EXPECT_TRUE(RecallName(kDir, "c"));
  clock_.Advance(KernelNames::kContendedTime / 2);
  EXPECT_EQ(Grant(kDir, "b"), 0ms) << "the second recall has extended the period";
  clock_.Advance(KernelNames::kContendedTime / 2);
  EXPECT_EQ(Grant(kDir, "b"), 250ms);
}

TEST_F(KernelNamesTest, RenameCarriesTimeoutToNewName) {
  EXPECT_FALSE(names_.NoteMove(kDir, "a", kOtherDir, "b"));
  Grant(kDir, "a");
  EXPECT_TRUE(names_.NoteMove(kDir, "a", kOtherDir, "b"));
  EXPECT_FALSE(Recall({.directories = {kOtherDir}}));
  EXPECT_FALSE(RecallName(kOtherDir, "b"));
  EXPECT_EQ(AwaitEvents(2), (Events{"invalidate 3/b", "done"}));
}

TEST_F(KernelNamesTest, PruningRetainsUnexpiredNames) {
  for (int i = 0; i < 4'000; ++i) Grant(kOtherDir, std::to_string(i));
  clock_.Advance(1s);
  for (int i = 0; i < 1'000; ++i) Grant(kDir, std::to_string(i));
  EXPECT_TRUE(Recall({.directories = {kOtherDir}}));
  EXPECT_FALSE(RecallName(kDir, "0"));
}

TEST_F(KernelNamesTest, RecallOfDirectoryExpiresItsNamesAfterRepliesHaveArrived) {
  names_.EnableExpiry();
  Grant(kDir, "a");
  Grant(kOtherDir, "b");
  const SteadyTime begin = Clock::System().Steady();
  EXPECT_FALSE(Recall({.directories = {kDir}}));
  EXPECT_EQ(AwaitEvents(2), (Events{"expire 2/a", "done"}));
  EXPECT_GE(Clock::System().Steady() - begin, 150ms);
}

}  // namespace
}  // namespace curvefs::fuse
