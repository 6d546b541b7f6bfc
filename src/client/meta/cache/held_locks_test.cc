#include "client/meta/cache/held_locks.h"

#include <gtest/gtest.h>

#include <atomic>
#include <future>
#include <thread>
#include <vector>

#include "client/meta/net/fake_metaserver_test.h"
#include "test/support/eventually.h"

namespace curvefs::client {
namespace {

constexpr InodeId kFile{5}, kRead{6}, kAppended{7};

// The session has expired, so another mount may hold the lock.
TEST(HeldLocks, LostWriteLockFencesWritesAndDropsDirtyData) {
  FakeCopyset f;
  std::vector<InodeId> dropped;
  HeldLocks locks(*f.copyset, [&](const SessionLoss& loss) { dropped.push_back(loss.inode); });
  ASSERT_TRUE(locks.Set(kFile, {.type = meta::LockType::kWrite}).ok());
  ASSERT_TRUE(locks.Set(kRead, {.type = meta::LockType::kRead}).ok());
  ASSERT_TRUE(locks.Set(kAppended, {.kind = meta::LockKind::kAppend}).ok());
  const uint64_t session = f.copyset->session();
  EXPECT_EQ(*locks.SessionFor(std::vector{kRead, kAppended}), 0u) << "any session will do";
  EXPECT_EQ(*locks.SessionFor(std::vector{kRead, kFile}), session);

  ASSERT_TRUE(f.copyset->ReopenSession(session).ok());
  const auto late = f.copyset->Mutate<proto::CreateResponse>(proto::MetaCall::kCreate, proto::CreateRequest(),
                                                             Duration(), nullptr, session);
  ASSERT_FALSE(late);
  EXPECT_EQ(late.error().code(), Code::kFenced);
  const auto refused = locks.SessionFor(std::vector{kFile});
  ASSERT_FALSE(refused);
  EXPECT_EQ(refused.error().code(), Code::kFenced);
  EXPECT_EQ(*locks.SessionFor(std::vector{kRead}), 0u);
  EXPECT_EQ(dropped, std::vector{kFile}) << "the loss is recorded before a mutation is refused";
  ASSERT_TRUE(locks.Set(kFile, {.type = meta::LockType::kWrite}).ok());
  EXPECT_EQ(*locks.SessionFor(std::vector{kFile}), f.copyset->session());
}

TEST(HeldLocks, FileIsFencedUntilAllLostLocksAreReleased) {
  FakeCopyset f;
  HeldLocks locks(*f.copyset, [](const SessionLoss&) {});
  ASSERT_TRUE(locks.Set(kFile, {.begin = 0, .last = 9}).ok());
  ASSERT_TRUE(locks.Set(kFile, {.begin = 20, .last = 29}).ok());
  ASSERT_TRUE(f.copyset->ReopenSession(f.copyset->session()).ok());
  ASSERT_TRUE(locks.Set(kFile, {.begin = 40, .last = 49}).ok());
  EXPECT_TRUE(locks.Set(kFile, {.type = meta::LockType::kUnlock, .begin = 40}).ok());
  EXPECT_EQ(locks.Set(kFile, {.type = meta::LockType::kUnlock, .begin = 20}).code(), Code::kIo);
  EXPECT_FALSE(locks.SessionFor(std::vector{kFile}));
  EXPECT_TRUE(locks.Release(kFile, [](const meta::FileLock&) { return true; })) << "as close(2) does";
  EXPECT_TRUE(locks.SessionFor(std::vector{kFile}));
}

TEST(HeldLocks, ReplayOmitsWhatIsBeingReleased) {
  for (const meta::LockType type : {meta::LockType::kUnlock, meta::LockType::kRead}) {
    FakeCopyset f;
    HeldLocks locks(*f.copyset, [](const SessionLoss&) { ADD_FAILURE() << "a lock was lost"; });
    ASSERT_TRUE(locks.Set(kFile, {.type = meta::LockType::kWrite, .begin = 0, .last = 9}).ok());
    std::promise<void> in_flight, resume;
    f.server.BeforeNextReply([&] {
      in_flight.set_value();
      resume.get_future().wait();
    });
    std::thread releaser([&] { EXPECT_TRUE(locks.Set(kFile, {.type = type, .begin = 5}).ok()); });
    in_flight.get_future().wait();
    std::thread replayer([&] { EXPECT_TRUE(locks.Replay().ok()); });
    EXPECT_TRUE(test::Eventually(
        [&] { return locks.Holds(kFile, [](const meta::FileLock& lock) { return lock.last == 4; }); }));
    EXPECT_FALSE(locks.Holds(kFile, [](const meta::FileLock& lock) { return lock.last > 9; }));
    resume.set_value();
    releaser.join();
    replayer.join();
  }
}

TEST(HeldLocks, ReleaseKeepsLockOfNewHandleWhenOwnerIsReused) {
  FakeCopyset f;
  HeldLocks locks(*f.copyset, [](const SessionLoss&) {});
  ASSERT_TRUE(locks.Set(kFile, {.owner = 7, .handle = 1}).ok());
  std::promise<void> in_flight, resume;
  f.server.BeforeNextReply([&] {
    in_flight.set_value();
    resume.get_future().wait();
  });
  std::thread locker([&] { EXPECT_TRUE(locks.Set(kFile, {.owner = 7, .handle = 2}).ok()); });
  in_flight.get_future().wait();

  std::atomic<bool> selected = false;
  std::thread closer([&] {
    locks.Release(kFile, [&](const meta::FileLock& lock) {
      selected = true;
      return lock.handle == 1;
    });
  });
  EXPECT_TRUE(test::Eventually([&] { return selected.load(); }));
  resume.set_value();
  locker.join();
  closer.join();
  EXPECT_TRUE(locks.Holds(kFile, [](const meta::FileLock& lock) { return lock.handle == 2; }));
}

}  // namespace
}  // namespace curvefs::client
