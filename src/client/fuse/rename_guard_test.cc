#include "client/fuse/rename_guard.h"

#include <gtest/gtest.h>
#include <sys/stat.h>

#include <semaphore>
#include <thread>

namespace curvefs::fuse {
namespace {

using namespace std::chrono_literals;

constexpr InodeId kTodo{2}, kTaken{3}, kJob{4};
constexpr uint32_t kAny = RenameGuard::kAnyThread, kWorker = 100, kOther = 101;

class RenameGuardTest : public testing::Test {
 protected:
  RenameGuardTest() {
    job_.id = kJob;
    job_.mode = S_IFREG;
    job_.nlink = 1;
  }
  ~RenameGuardTest() override { unlocks_.release(100); }

  std::optional<InodeId> LookUp(InodeId dir, std::string_view name, uint32_t thread) {
    return guard_.Substitute(guard_.BeginLookup(), job_, dir, name, thread,
                             [this](InodeId, std::string_view) { return still_linked_; });
  }
  void AwaitRealInode(uint32_t thread) {
    while (LookUp(kTaken, "7", thread)) std::this_thread::yield();
  }

  meta::Inode job_;
  bool still_linked_ = false;
  std::counting_semaphore<> unlocks_{0};
  RenameGuard guard_{[this](InodeId) { unlocks_.acquire(); }, 1h};
};

TEST_F(RenameGuardTest, CachedNameCountsForAllThreadsUntilItsDirectoryIsUnlocked) {
  guard_.NoteEntry(kJob, kTodo, "7", kAny);
  EXPECT_FALSE(LookUp(kTodo, "7", kWorker));
  const std::optional<InodeId> node = LookUp(kTaken, "7", kWorker);
  ASSERT_TRUE(node && RenameGuard::IsTemporary(*node));
  EXPECT_NE(LookUp(kTaken, "7", kOther).value(), *node)
      << "a rename of one to the other must send its request";
  EXPECT_EQ(guard_.Resolve(*node, kWorker, /*can_redirect=*/true), kJob);
  unlocks_.release(100);
  EXPECT_FALSE(guard_.Resolve(*node, kWorker, /*can_redirect=*/false));
  AwaitRealInode(kWorker);
  guard_.Forget(*node);
  EXPECT_FALSE(guard_.Resolve(*node, kWorker, /*can_redirect=*/true));
}

TEST_F(RenameGuardTest, UncachedNameCountsOnlyForTheNextLookupsOfItsThread) {
  guard_.NoteEntry(kJob, kTodo, "7", kWorker);
  EXPECT_FALSE(LookUp(kTaken, "7", kOther));
  guard_.NoteEntry(InodeId(9), kTaken, "7", kWorker);  // The kernel revalidates the target first.
  const std::optional<InodeId> node = LookUp(kTaken, "7", kWorker);
  ASSERT_TRUE(node);
  EXPECT_FALSE(guard_.Resolve(*node, kWorker, /*can_redirect=*/false));
  EXPECT_FALSE(LookUp(kTaken, "7", kWorker)) << "the retry after ESTALE";
}

TEST_F(RenameGuardTest, DroppedDentryEndsOnlyEarlierUses) {
  guard_.NoteEntry(kJob, kTodo, "7", kAny);
  const uint64_t since = guard_.Now();
  guard_.NoteDropped(kTodo, "7", since);
  EXPECT_FALSE(LookUp(kTaken, "7", kWorker));
  guard_.NoteEntry(kJob, kTodo, "7", kAny);
  guard_.NoteDropped(kTodo, "7", since);
  EXPECT_TRUE(LookUp(kTaken, "7", kWorker));
}

TEST_F(RenameGuardTest, HardLinksAreOneInode) {
  job_.nlink = 2;
  still_linked_ = true;
  guard_.NoteEntry(kJob, kTodo, "7", kAny);
  EXPECT_FALSE(LookUp(kTaken, "7", kWorker));
  still_linked_ = false;
  EXPECT_TRUE(LookUp(kTaken, "7", kWorker));
}

TEST_F(RenameGuardTest, DirectoriesAndPipesAreNeverRedirected) {
  guard_.NoteEntry(kJob, kTodo, "7", kWorker);
  job_.mode = S_IFDIR;
  EXPECT_FALSE(LookUp(kTaken, "7", kWorker)) << "the kernel notices a new parent itself";
  for (const uint32_t type : {S_IFDIR, S_IFIFO}) {
    job_.mode = type;
    guard_.NoteEntry(kJob, kTodo, "7", kWorker);
    EXPECT_FALSE(guard_.Resolve(LookUp(kTodo, "8", kWorker).value(), kWorker, /*can_redirect=*/true));
  }
}

TEST_F(RenameGuardTest, NamesExpireExceptForALookupInProgress) {
  RenameGuard guard([](InodeId) {}, 1ms);
  RenameGuard::History slow;
  const auto finds = [&](const RenameGuard::History& history) {
    return guard.Substitute(history, job_, kTaken, "7", kWorker, nullptr).has_value();
  };
  do {
    guard.NoteEntry(kJob, kTodo, "7", kWorker);
    slow = guard.BeginLookup();
  } while (!finds(slow));
  while (finds(guard.BeginLookup())) std::this_thread::yield();
  EXPECT_TRUE(finds(slow));
}

}  // namespace
}  // namespace curvefs::fuse
