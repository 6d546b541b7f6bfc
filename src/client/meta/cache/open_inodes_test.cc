#include "client/meta/cache/open_inodes.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <atomic>
#include <future>
#include <thread>

#include "client/meta/net/fake_metaserver_test.h"
#include "test/support/eventually.h"

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;
using proto::MetaCall;

constexpr InodeId kOpenFile{5}, kOther{6};

struct Fixture : FakeCopyset {
  explicit Fixture(Duration linger) : inodes(std::make_unique<OpenInodes>(*copyset, linger)) {}
  ~Fixture() {
    copyset->Stop();
    inodes.reset();
  }
  std::unique_ptr<OpenInodes> inodes;
};

TEST(OpenInodes, ReportsFirstOpenAndLastClose) {
  Fixture f(0ms);
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  f.inodes->Close(kOpenFile);
  EXPECT_EQ(f.inodes->size(), 1u);
  ASSERT_TRUE(f.inodes->Open(kOther));
  f.inodes->Close(kOther);
  f.Await(MetaCall::kCloseInode, 1);
  f.inodes->Close(kOpenFile);
  f.Await(MetaCall::kCloseInode, 2);
  EXPECT_EQ(f.InodesOf(MetaCall::kOpenInode), (std::vector<uint64_t>{5, 6}));
  EXPECT_EQ(f.InodesOf(MetaCall::kCloseInode), (std::vector<uint64_t>{6, 5}));
  EXPECT_EQ(f.inodes->size(), 0u);
}

TEST(OpenInodes, ReopensLingeringInodeWithoutCall) {
  Fixture f(1h);
  for (int i = 0; i < 3; ++i) {
    const auto opened = f.inodes->Open(kOpenFile);
    ASSERT_TRUE(opened);
    EXPECT_EQ(opened->has_value(), i == 0) << "only a call returns attributes";
    f.inodes->Close(kOpenFile);
  }
  EXPECT_EQ(f.Calls(MetaCall::kOpenInode), 1u);
  EXPECT_EQ(f.Calls(MetaCall::kCloseInode), 0u);
}

TEST(OpenInodes, DoesNotReportCloseOfReopenedInode) {
  Fixture f(50ms);
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  f.inodes->Close(kOpenFile);
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  ASSERT_TRUE(f.inodes->Open(kOther));
  f.inodes->Close(kOther);
  f.Await(MetaCall::kCloseInode, 1);
  EXPECT_EQ(f.InodesOf(MetaCall::kCloseInode), (std::vector<uint64_t>{6}));
  // An open after a reported close needs a new call.
  f.inodes->Close(kOpenFile);
  f.Await(MetaCall::kCloseInode, 2);
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  EXPECT_EQ(f.InodesOf(MetaCall::kOpenInode), (std::vector<uint64_t>{5, 6, 5}));
}

TEST(OpenInodes, BatchesCloses) {
  Fixture f(100ms);
  for (uint64_t i = 0; i < 200; ++i) ASSERT_TRUE(f.inodes->Open(InodeId(i + 10)));
  for (uint64_t i = 0; i < 200; ++i) f.inodes->Close(InodeId(i + 10));
  f.Await(MetaCall::kCloseInode, 200);
  EXPECT_EQ(f.InodesOf(MetaCall::kCloseInode).size(), 200u);
  EXPECT_LT(f.Calls(MetaCall::kCloseInode), 20u);
}

TEST(OpenInodes, ReplayIncludesLingeringInodes) {
  Fixture f(1h);
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  ASSERT_TRUE(f.inodes->Open(kOther));
  f.inodes->Close(kOther);  // It must be replayed too, because reopening it makes no call.
  (void)f.inodes->Replay();
  EXPECT_EQ(f.InodesOf(MetaCall::kOpenInode), (std::vector<uint64_t>{5, 6, 5, 6}));
}

TEST(OpenInodes, RepeatsCloseThatHasOvertakenReplay) {
  Fixture f(0ms);
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  f.server.RefuseOpens(true);
  std::jthread replay([&] { EXPECT_TRUE(f.inodes->Replay().ok()); });
  f.Await(MetaCall::kOpenInode, 2);
  f.inodes->Close(kOpenFile);
  f.Await(MetaCall::kCloseInode, 1);
  f.server.RefuseOpens(false);
  replay.join();
  EXPECT_TRUE(test::Eventually([&] { return f.server.Requests().back().call == MetaCall::kCloseInode; }));
}

TEST(OpenInodes, ReplaysCreatedInodeThatReplayHasMissed) {
  Fixture f(1h);
  const OpenInodes::Creating creating = f.inodes->BeginCreate();
  ASSERT_TRUE(f.inodes->Replay().ok());
  ASSERT_TRUE(f.inodes->Created(creating, kOpenFile).ok());
  EXPECT_TRUE(f.server.Requests().back().replay) << "the inode may have no name";
}

// A new leader accepts an unlinked inode only in a replay.
TEST(OpenInodes, InheritedInodeSurvivesFailoverBeforeItIsOpened) {
  Fixture f(1h);
  ASSERT_TRUE(f.inodes->Inherit({&kOpenFile, 1}).ok());
  ASSERT_TRUE(f.inodes->Replay().ok());
  EXPECT_EQ(f.InodesOf(MetaCall::kOpenInode), (std::vector<uint64_t>{5, 5}));
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  EXPECT_TRUE(f.server.Requests().back().replay);
  ASSERT_TRUE(f.inodes->Open(kOther));
  EXPECT_FALSE(f.server.Requests().back().replay);
}

// Caches the inode as if a leader had granted a read lease on it.
void GrantLease(CopysetClient& copyset, InodeId inode, Duration time = 1h) {
  LeaseCache& leases = copyset.leases();
  proto::ResponseHeader header;
  header.set_lease_epoch(1);
  header.set_lease_us(
      static_cast<uint32_t>(std::chrono::duration_cast<std::chrono::microseconds>(time).count()));
  LeaseCache::Facts answer;
  answer.inodes.push_back({.id = inode, .nlink = 1});
  leases.Insert(leases.Begin(), leases.BeginAttempt(0), header, answer);
}

TEST(OpenInodes, OpensLeasedInodeWithoutCall) {
  Fixture f(0ms);
  GrantLease(*f.copyset, kOpenFile);
  for (int i = 0; i < 100; ++i) {
    const auto opened = f.inodes->Open(kOpenFile);
    ASSERT_TRUE(opened && *opened);
    EXPECT_EQ((*opened)->id, kOpenFile);
    f.inodes->Close(kOpenFile);
  }
  // An inode that stays open is reported, and so is its close.
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  f.Await(MetaCall::kOpenInode, 1);
  f.inodes->Close(kOpenFile);
  f.Await(MetaCall::kCloseInode, 1);
  EXPECT_EQ(f.InodesOf(MetaCall::kOpenInode), std::vector<uint64_t>{5});
  EXPECT_EQ(f.InodesOf(MetaCall::kCloseInode), std::vector<uint64_t>{5});
}

TEST(OpenInodes, CallsLeaderWhenLeaseIsAboutToExpire) {
  Fixture f(1h);
  GrantLease(*f.copyset, kOpenFile, 50ms);
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  EXPECT_EQ(f.Calls(MetaCall::kOpenInode), 1u);
}

TEST(OpenInodes, ReportsOpenInodesOnRecall) {
  Fixture f(1h);
  for (const InodeId inode : {kOpenFile, kOther, InodeId(7)}) {
    GrantLease(*f.copyset, inode);
    ASSERT_TRUE(f.inodes->Open(inode));
  }
  f.inodes->Close(kOther);
  f.server.Recall(7, {kOpenFile, kOther});
  f.Await(MetaCall::kDropLeases, 1);
  EXPECT_EQ(f.InodesOf(MetaCall::kDropLeases), std::vector<uint64_t>{5});
  f.server.Recall(7, {});  // Recalls everything.
  f.Await(MetaCall::kDropLeases, 2);
  // Such a report can be lost, so each inode is also reported with a call.
  f.Await(MetaCall::kOpenInode, 2);
  auto reported = f.InodesOf(MetaCall::kOpenInode);
  std::ranges::sort(reported);
  EXPECT_EQ(reported, (std::vector<uint64_t>{5, 7}));
}

TEST(OpenInodes, ReportsOpenInodesWhileAcknowledgmentIsDelayed) {
  std::promise<std::function<void()>> acknowledge;
  Fixture f(1h);
  GrantLease(*f.copyset, kOpenFile);
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  f.copyset->leases().Watch({.names_recalled = [&](const NameRecall&, std::function<void()> done) {
    acknowledge.set_value(std::move(done));
    return false;
  }});
  const auto acknowledged = [&] {
    return std::ranges::count(f.server.Requests(), 1u, &RecordedCall::acknowledged) > 0;
  };
  f.server.Recall(7, {});
  f.Await(MetaCall::kDropLeases, 1);
  EXPECT_EQ(f.InodesOf(MetaCall::kDropLeases), std::vector<uint64_t>{5});
  EXPECT_FALSE(acknowledged());
  acknowledge.get_future().get()();
  EXPECT_TRUE(test::Eventually(acknowledged));
}

TEST(OpenInodes, ReportsDelegatedInodeOnlyAfterItsCreationIsCommitted) {
  std::atomic<bool> committed = false;
  Fixture f(1h);
  f.inodes->DelayReports([&](InodeId inode) { return inode == kOpenFile && !committed; });
  f.inodes->OpenDelegated(kOpenFile);
  f.inodes->OpenDelegated(kOther);
  EXPECT_TRUE(f.inodes->IsOpen(kOpenFile));
  f.Await(MetaCall::kOpenInode, 1);
  EXPECT_EQ(f.InodesOf(MetaCall::kOpenInode), std::vector<uint64_t>{6});
  committed = true;
  f.Await(MetaCall::kOpenInode, 2);
  EXPECT_EQ(f.InodesOf(MetaCall::kOpenInode), (std::vector<uint64_t>{6, 5}));
}

TEST(OpenInodes, CloseDoesNotBlock) {
  Fixture f(0ms);
  ASSERT_TRUE(f.inodes->Open(kOpenFile));
  f.server.Hang();
  f.inodes->Close(kOpenFile);
  EXPECT_EQ(f.inodes->size(), 0u);
}

}  // namespace
}  // namespace curvefs::client
