#include "client/meta/cache/lease_cache.h"

#include <gtest/gtest.h>

#include "common/base/loop.h"

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;

class LeaseRenewal : public testing::Test {
 protected:
  LeaseRenewal() { inode_.id = InodeId(5); }

  void Answer(std::chrono::microseconds lease) {
    proto::ResponseHeader header;
    header.set_lease_epoch(1);
    header.set_lease_us(static_cast<uint32_t>(lease.count()));
    cache_.Insert(cache_.Begin(), cache_.BeginAttempt(0), header, {.inodes = {inode_}});
  }
  // Returns how many requests a busy mount makes during `time`, if every reply grants `lease`.
  int Asks(Duration time, std::chrono::microseconds lease) {
    int asked = 0;
    for (const SteadyTime end = clock_.Steady() + time; clock_.Steady() < end; clock_.Advance(100us)) {
      if (cache_.Inode(inode_.id)) continue;
      ++asked;
      Answer(lease);
    }
    return asked;
  }

  ManualLoop clock_;
  LeaseCache cache_{clock_};
  meta::Inode inode_;
};

TEST_F(LeaseRenewal, RetriesSoonAfterShortLease) {
  Answer(100ms);
  EXPECT_EQ(Asks(100us, 100ms), 1);
  EXPECT_EQ(Asks(3ms, 700ms), 1);
  EXPECT_GT(cache_.RemainingTtl(inode_), 600ms);
}

TEST_F(LeaseRenewal, BacksOffWhileLeasesStayShort) {
  EXPECT_LT(Asks(1s, 100ms), 30);
}

// The cache holds a complete listing of kDir with the names "a" and "b", and the file that "a" refers to.
class LeaseCacheTest : public testing::Test {
 protected:
  static constexpr InodeId kDir{2}, kFileA{5}, kFileB{6};

  LeaseCacheTest() {
    auto page = std::make_shared<LeaseCache::Page>();
    page->last = true;
    page->entries.resize(2);
    page->entries[0].name = "a";
    page->entries[0].dentry.inode = page->entries[0].inode.id = kFileA;
    page->entries[1].name = "b";
    page->entries[1].dentry.inode = kFileB;
    Insert(cache_.Begin(), {.pages = {{kDir, page}}, .extents = {{kFileA, WholeFile()}}});
  }

  static std::shared_ptr<const LeaseCache::Extents> WholeFile() {
    return std::make_shared<LeaseCache::Extents>(LeaseCache::Extents{.end = UINT64_MAX});
  }
  static proto::LeaseRecall RecallOf(const std::string& name) {
    proto::LeaseRecall recall;
    recall.add_changing_name()->set_dir_inode_id(kDir.value);
    recall.mutable_changing_name(0)->set_name(name);
    return recall;
  }
  void Insert(LeaseCache::Ticket ticket, const LeaseCache::Facts& facts, InodeId busy = {}) {
    proto::ResponseHeader header;
    header.set_lease_epoch(1);
    header.set_lease_us(500'000);
    if (busy) header.add_busy_inode_id(busy.value);
    cache_.Insert(ticket, cache_.BeginAttempt(0), header, facts);
  }

  ManualLoop clock_;
  LeaseCache cache_{clock_};
};

TEST_F(LeaseCacheTest, NameTtlRequiresCurrentCachedName) {
  clock_.Advance(100ms);
  EXPECT_EQ(cache_.RemainingNameTtl(kDir, "a", kFileA), 400ms);
  EXPECT_EQ(cache_.RemainingNameTtl(kDir, "a", kFileB), 0ms);
  EXPECT_EQ(cache_.RemainingNameTtl(kDir, "c", kFileA), 0ms);
  {
    const LeaseCache::MutationGuard mutating(cache_, {kDir});
    EXPECT_EQ(cache_.RemainingNameTtl(kDir, "a", kFileA), 0ms);
  }
  clock_.Advance(401ms);
  EXPECT_EQ(cache_.RemainingNameTtl(kDir, "a", kFileA), 0ms);
}

TEST_F(LeaseCacheTest, SharedDirectoryExpires100MsAfterMutationBegan) {
  proto::LeaseRecall update;
  update.set_lease_epoch(1);
  update.add_inode_id(kDir.value);
  update.add_shared_directory()->set_inode_id(kDir.value);
  {
    const LeaseCache::MutationGuard mutating(cache_, {kDir});
    clock_.Advance(30ms);
    cache_.ApplyRecall(update);
  }
  EXPECT_EQ(cache_.RemainingTtl(cache_.Inode(kDir).value()), 70ms);
  clock_.Advance(70ms);
  EXPECT_FALSE(cache_.Inode(kDir));
  cache_.ApplyRecall(update);
  EXPECT_FALSE(cache_.Inode(kDir)) << "the age of this update is unknown";
}

TEST_F(LeaseCacheTest, RecallOfOneNameLeavesTheOthers) {
  ASSERT_TRUE(cache_.Lookup(kDir, "c").has_value()) << "the listing proves that the name does not exist";
  const LeaseCache::Ticket earlier = cache_.Begin();
  cache_.ApplyRecall(RecallOf("a"));
  Insert(earlier, {.names = {{kDir, "a", kFileA}}});
  EXPECT_FALSE(cache_.Lookup(kDir, "a").has_value());
  EXPECT_FALSE(cache_.Lookup(kDir, "c").has_value());
  EXPECT_EQ(cache_.PageAfter(kDir, 0), nullptr);
  EXPECT_EQ(cache_.RemainingNameTtl(kDir, "b", kFileB), 500ms);
}

TEST_F(LeaseCacheTest, PassesOnlyRecallsOfNamesToWatcher) {
  EXPECT_TRUE(cache_.RecallNames(RecallOf("a"), nullptr)) << "there is no watcher";
  std::vector<NameRecall> seen;
  std::function<void()> pending;
  cache_.Watch({.names_recalled = [&](const NameRecall& recall, std::function<void()> done) {
    seen.push_back(recall);
    pending = std::move(done);
    return false;
  }});
  proto::LeaseRecall attributes, all, names = RecallOf("a");
  attributes.add_inode_id(kFileA.value);
  all.set_all(true);
  names.add_dir_inode_id(9);
  bool acknowledged = false;
  EXPECT_TRUE(cache_.RecallNames(attributes, nullptr));
  EXPECT_FALSE(cache_.RecallNames(all, nullptr));
  EXPECT_FALSE(cache_.RecallNames(names, [&] { acknowledged = true; }));
  ASSERT_EQ(seen.size(), 2u);
  EXPECT_TRUE(seen[0].all);
  EXPECT_EQ(seen[1].directories, std::vector{InodeId(9)});
  EXPECT_EQ(seen[1].names, (std::vector{std::pair(kDir, std::string("a"))}));
  pending();
  EXPECT_TRUE(acknowledged);
}

TEST_F(LeaseCacheTest, PushedAccessTimeOnlyIncreases) {
  for (const int64_t time : {70, 30}) {
    proto::LeaseRecall update;
    update.add_accessed()->set_inode_id(kFileA.value);
    update.mutable_accessed(0)->set_atime_ns(time);
    cache_.ApplyRecall(update);
    EXPECT_EQ(cache_.Inode(kFileA).value().atime, Timestamp{70});
  }
  EXPECT_NE(cache_.FindExtents(kFileA, 0, 1), nullptr);
}

TEST_F(LeaseCacheTest, InvalidateAndNotifyAreIndependent) {
  int notifications = 0;
  cache_.Watch({.changed = [&](std::span<const InodeId>) { ++notifications; }});
  cache_.NotifyChanged({});  // The watcher would take this for all inodes.
  cache_.NotifyChanged({kFileA});
  EXPECT_TRUE(cache_.Inode(kFileA).has_value());

  const LeaseCache::Ticket earlier = cache_.Begin();
  cache_.Invalidate({kDir, kFileA});
  Insert(earlier, {.inodes = {{.id = kFileA}}, .names = {{kDir, "a", kFileA}}});
  EXPECT_FALSE(cache_.table().Get(kFileA).leased());
  EXPECT_FALSE(cache_.Lookup(kDir, "a").has_value());
  EXPECT_EQ(cache_.FindExtents(kFileA, 0, 1), nullptr);
  EXPECT_EQ(notifications, 1);
}

TEST_F(LeaseCacheTest, CachesExtentsOfSeveralFilesUnlessBusy) {
  Insert(cache_.Begin(), {.extents = {{InodeId(7), WholeFile()}, {InodeId(8), WholeFile()}}}, InodeId(7));
  EXPECT_EQ(cache_.FindExtents(InodeId(7), 0, 1), nullptr);
  EXPECT_NE(cache_.FindExtents(InodeId(8), 0, 1), nullptr);
}

TEST_F(LeaseCacheTest, ReportsRenewalAndExpiry) {
  EXPECT_FALSE(cache_.NeedsRenewal());
  clock_.Advance(300ms);
  EXPECT_EQ(cache_.Remaining(), 200ms);
  EXPECT_TRUE(cache_.NeedsRenewal());
  EXPECT_FALSE(cache_.NeedsRenewal()) << "the rate is limited";
  clock_.Advance(300ms);
  EXPECT_EQ(cache_.Remaining(), 0ms);
  EXPECT_FALSE(cache_.Inode(kFileA).has_value());
  EXPECT_TRUE(cache_.table().Get(kFileA).leased());
  Insert(cache_.Begin(), {});
  EXPECT_TRUE(cache_.Inode(kFileA).has_value()) << "a reply without facts renews the lease";
}

}  // namespace
}  // namespace curvefs::client
