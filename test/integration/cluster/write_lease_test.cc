// Tests clients that use write leases (client/delegation/write_lease.h) against three in-process metaservers.
// Each client must see the other's mutations, including across leader changes.
#include <fcntl.h>
#include <gtest/gtest.h>

#include <atomic>
#include <map>
#include <random>
#include <thread>

#include "client/delegation/leased_meta.h"
#include "meta/keys.h"
#include "object/object_store.h"
#include "test/integration/cluster/meta_of_three.h"
#include "vfs/vfs_impl.h"

namespace curvefs::client {
namespace {

constexpr Duration kSoon = std::chrono::milliseconds(5);

class Mount {
 public:
  explicit Mount(const std::array<net::Address, 3>& servers) : below_(OpenMeta(servers)) {
    meta_ = std::make_unique<LeasedMeta>(*below_, WriteLease::Options{.pause = kSoon, .retry = kSoon});
  }
  ~Mount() {
    meta_->Finish();
    meta_.reset();
  }
  LeasedMeta* operator->() { return meta_.get(); }
  // Closes the session, as the cluster does with an unresponsive client.
  Status EndSession() {
    CopysetClient& copyset = *below_->SoleCopyset().copyset;
    const auto ended = copyset.CallInGivenSession<proto::CloseSessionResponse>(
        copyset.session(), proto::MetaCall::kCloseSession, proto::CloseSessionRequest());
    return ended ? Status() : ended.error();
  }
  ClusterMeta& below() { return *below_; }
  uint64_t Counter(const std::string& name) {
    const std::string text = "\n" + meta_->StatsText(), line = "\nwrite_lease_" + name + " ";
    const size_t at = text.find(line);
    return at == text.npos ? 0 : std::stoull(text.substr(at + line.size()));
  }
  Result<meta::Inode> Make(InodeId parent, const std::string& name, uint32_t mode = S_IFREG | 0644) {
    return meta_->Execute(meta::CreateOp{.parent = parent, .name = name, .mode = mode});
  }
  // Maps each name to a combination of its inode id and link count.
  std::map<std::string, uint64_t> List(InodeId dir) {
    std::map<std::string, uint64_t> all;
    uint64_t cookie = 0;
    for (;;) {
      auto page = meta_->List(dir, cookie, 100, true);
      EXPECT_TRUE(page.has_value()) << page.error().ToString();
      if (!page || page->empty()) return all;
      for (const auto& entry : *page) {
        EXPECT_EQ(entry.inode.id, entry.dentry.inode);
        all[entry.name] = entry.inode.id.value << 8 | entry.inode.nlink;
      }
      cookie = page->back().cookie;
    }
  }

 private:
  std::unique_ptr<ClusterMeta> below_;
  std::unique_ptr<LeasedMeta> meta_;
};

using WriteLeaseOfMounts = OneCopyset;

TEST_F(WriteLeaseOfMounts, BatchesManyMutationsIntoFewRequests) {
  Mount one(addresses);
  for (int i = 0; i < 2'000; ++i) ASSERT_TRUE(one.Make(kRootInode, std::to_string(i)).has_value());
  EXPECT_TRUE(one->Sync().ok());
  // On a slow machine the lease may be released in between, which adds requests.
  EXPECT_GE(one.Counter("taken"), 1u);
  EXPECT_GT(one.Counter("changes"), 1'000u);
  EXPECT_LT(one.Counter("batches"), one.Counter("changes"));
  Mount two(addresses);
  EXPECT_EQ(two.List(kRootInode).size(), 2'000u);
  EXPECT_TRUE(Eventually([&] { return one.Counter("held") == 0; }));
}

TEST_F(WriteLeaseOfMounts, ListsDirectoryLargerThanCache) {
  constexpr size_t kNames = ListAhead::kMaxCached + 10'000;
  {
    Mount one(addresses);
    for (size_t i = 0; i < kNames; ++i) ASSERT_TRUE(one.Make(kRootInode, std::to_string(i)).has_value());
  }
  const auto other = OpenMeta(addresses);
  size_t listed = 0;
  for (auto page = other->List(kRootInode, 0, 500, false); !page.value().empty();
       page = other->List(kRootInode, page->back().cookie, 500, false))
    listed += page->size();
  EXPECT_EQ(listed, kNames);
}

TEST_F(WriteLeaseOfMounts, EachSyncIsOneRequest) {
  Mount one(addresses);
  for (int i = 0; i < 200; ++i) ASSERT_TRUE(one.Make(kRootInode, std::to_string(i)) && one->Sync().ok());
  EXPECT_LT(one.Counter("batches"), 220u);
}

// One client makes one or many mutations, and the other lists the directories immediately.
TEST_F(WriteLeaseOfMounts, EachClientSeesMutationsOfTheOther) {
  Mount mounts[2] = {Mount(addresses), Mount(addresses)};
  const auto dir = mounts[0].Make(kRootInode, "d", S_IFDIR | 0755);
  ASSERT_TRUE(dir.has_value());
  const InodeId dirs[2] = {kRootInode, dir->id};
  std::minstd_rand random(5);
  const raft::Term term = GroupOf(Leader(1), 1).term;
  for (int round = 0; round < 60; ++round) {
    Mount& mount = mounts[random() % 2];
    // In some rounds, wait for the write lease. It is granted once the other client's read leases have ended,
    // but not during the grace period of a new leader.
    const SteadyTime deadline = Clock::System().Steady() + std::chrono::seconds(3);
    for (int i = 0; round % 5 == 0 && mount.Counter("held") == 0 && Clock::System().Steady() < deadline; ++i)
      (void)mount.Make(dir->id, "x" + std::to_string(i % 5));
    for (int i = random() % 3 == 0 ? 1 : 30; i > 0; --i) {
      const InodeId at = dirs[random() % 2], to = dirs[random() % 2];
      const std::string name = "n" + std::to_string(random() % 20),
                        other = "n" + std::to_string(random() % 20);
      switch (random() % 4) {
        case 0:
        case 1:
          (void)mount.Make(at, name);
          break;
        case 2:
          (void)mount->Execute(meta::UnlinkOp{.parent = at, .name = name});
          break;
        default:
          (void)mount->Execute(
              meta::RenameOp{.parent = at, .name = name, .new_parent = to, .new_name = other});
      }
    }
    Mount& looks = &mount == &mounts[0] ? mounts[1] : mounts[0];
    for (const InodeId at : dirs) {
      const auto seen = looks.List(at);
      ASSERT_EQ(seen, mount.List(at)) << "round " << round;
    }
  }
  if (GroupOf(Leader(1), 1).term == term) {
    EXPECT_GE(mounts[0].Counter("taken") + mounts[1].Counter("taken"), 5u);
  }
  EXPECT_EQ(mounts[0].Counter("lost") + mounts[1].Counter("lost"), 0u);
}

TEST_F(WriteLeaseOfMounts, LeaderFailureLosesNothing) {
  Mount one(addresses);
  for (int round = 0; round < 4; ++round) {
    for (int i = 0; i < 300; ++i) {
      if (i == 150) {
        const size_t leader = Leader(1);
        Kill(leader);
        ASSERT_NO_FATAL_FAILURE(Start(leader));
      }
      auto made = one.Make(kRootInode, std::to_string(round) + "." + std::to_string(i));
      ASSERT_TRUE(made.has_value()) << made.error().ToString();
    }
  }
  ASSERT_TRUE(one->Sync().ok());
  EXPECT_EQ(one.Counter("lost"), 0u);
  Mount two(addresses);
  EXPECT_EQ(two.List(kRootInode).size(), 1'200u);
}

TEST_F(WriteLeaseOfMounts, OpenOrphanSurvivesLeaseRelease) {
  Mount one(addresses), two(addresses);
  size_t names = 0;
  while (one.Counter("held") == 0) ASSERT_TRUE(one.Make(kRootInode, std::to_string(names++)).has_value());
  const auto open = one->CreateOpen({.parent = kRootInode, .name = "open", .mode = S_IFREG | 0644});
  ASSERT_TRUE(open.has_value());
  ASSERT_TRUE(one->Execute(meta::UnlinkOp{.parent = kRootInode, .name = "open"}).has_value());
  EXPECT_EQ(two.List(kRootInode).size(), names);
  proto::DeleteInodeRequest remove;
  remove.set_inode_id(open->id.value);
  EXPECT_EQ(CodeOf(CallLeader<proto::DeleteInodeResponse>(1, Meta("DeleteInode"), remove)), Code::kBusy);
  EXPECT_TRUE(one->GetInode(open->id).has_value());
  one->NoteClosed(open->id);
  EXPECT_TRUE(Eventually([&] { return !one->GetInode(open->id).has_value(); }));
}

// The leader does not purge orphans while a client holds the write lease.
TEST_F(WriteLeaseOfMounts, LeaseHolderPurgesOrphans) {
  Mount one(addresses);
  const auto before = one->Usage();
  std::vector<InodeId> removed;
  for (int i = 0; i < 100; ++i) {
    const std::string name = std::to_string(i);
    auto made = one.Make(kRootInode, name);
    ASSERT_TRUE(made && one->Execute(meta::UnlinkOp{.parent = kRootInode, .name = name}));
    one->ReleaseOrphan(made->id);
  }
  EXPECT_TRUE(Eventually([&] { return one->Usage()->inodes == before->inodes; }));
}

// The append lock lets only one client at a time find the end of the file and write there.
TEST_F(WriteLeaseOfMounts, ConcurrentAppendsAreNotLost) {
  Mount mounts[2] = {Mount(addresses), Mount(addresses)};
  const auto file = mounts[0].Make(kRootInode, "log");
  ASSERT_TRUE(file.has_value());
  constexpr int kTimes = 150;
  std::atomic<int> failed{0};
  auto append = [&](Mount& mount) {
    for (int i = 0; i < kTimes; ++i) {
      meta::FileLock lock{.kind = meta::LockKind::kAppend, .type = meta::LockType::kWrite};
      while (!mount->SetLock(file->id, lock).ok()) std::this_thread::yield();
      const auto now = mount->GetInode(file->id);
      const meta::ChunkRecord record{.offset = now->length, .len = 3, .inline_data = "abc"};
      const auto appended = mount->AppendChunks({{.inode = file->id, .records = {record}}});
      lock.type = meta::LockType::kUnlock;
      if (!appended || !appended->front() || !mount->SetLock(file->id, lock).ok()) ++failed;
    }
  };
  std::thread other([&] { append(mounts[1]); });
  append(mounts[0]);
  other.join();
  EXPECT_EQ(failed, 0);
  EXPECT_EQ(mounts[0]->GetInode(file->id)->length, 2u * 3 * kTimes);
}

// A client whose append locks always overlap must still release the lease.
TEST_F(WriteLeaseOfMounts, OverlappingAppendsDoNotStarveOtherClients) {
  Mount one(addresses), two(addresses);
  InodeId files[2];
  for (int i = 0; i < 2; ++i) files[i] = one.Make(kRootInode, std::to_string(i))->id;
  while (one.Counter("held") == 0) (void)one.Make(kRootInode, "x");
  std::atomic<bool> stop{false};
  std::vector<std::thread> appenders;
  for (const InodeId file : files) {
    appenders.emplace_back([&, file] {
      while (!stop) {
        meta::FileLock lock{.kind = meta::LockKind::kAppend, .type = meta::LockType::kWrite};
        while (!one->SetLock(file, lock).ok()) std::this_thread::yield();
        std::this_thread::sleep_for(std::chrono::milliseconds(20));  // Simulates an upload.
        lock.type = meta::LockType::kUnlock;
        EXPECT_TRUE(one->SetLock(file, lock).ok());
      }
    });
  }
  for (int i = 0; i < 5; ++i) EXPECT_GE(two.List(kRootInode).size(), 2u);
  stop = true;
  for (std::thread& t : appenders) t.join();
}

// Records that the copyset rejects are lost, and must not block other clients.
TEST_F(WriteLeaseOfMounts, RejectedRecordsReleaseTheLease) {
  Mount one(addresses), two(addresses);
  WriteLease lease(*one.below().SoleCopyset().copyset, {.context = one.below().context(),
                                                        .before_taking = [] {},
                                                        .before_giving_back = [] { return Status(); },
                                                        .idle = std::chrono::hours(1)});
  for (bool own = false; !own;) {
    WriteLease::Operation operation(lease, true);
    own = operation.own();
  }
  const auto change = [&](auto f) {
    WriteLease::Operation operation(lease, true);
    EXPECT_TRUE(operation.own());
    return operation.Change(f);
  };
  const auto made = change([](meta::Txn& txn) {
    return meta::Create(txn, {.parent = kRootInode, .name = "lost", .mode = S_IFREG | 0644});
  });
  ASSERT_TRUE(made && *made);
  ASSERT_TRUE(change([](meta::Txn& txn) -> Result<bool> {
    txn.Set(meta::SessionKey(1), "not a client's to write");
    return true;
  }));
  EXPECT_EQ(lease.Commit().code(), Code::kIo);
  const auto next = two.Make(kRootInode, "next");
  ASSERT_TRUE(next.has_value());
  EXPECT_GT(next->id, (*made)->id) << "the lost inode may still be open";
  EXPECT_EQ(two.List(kRootInode).size(), 1u);
  EXPECT_EQ(lease.counters().lost, 2u);
}

// Every open file reports the loss once. A file that was itself lost reports it on every fsync.
TEST_F(WriteLeaseOfMounts, FsyncOfEachOpenFileReportsLoss) {
  Mount mount(addresses);
  const auto objects = object::MakeMemoryObjectStore();
  vfs::VfsImpl vfs(*mount.operator->(), *objects, {}, {}, Clock::System());
  const vfs::Caller root;
  const auto old = vfs.Create(root, kRootInode, "old", 0644, O_RDWR);
  ASSERT_TRUE(old.has_value());
  ASSERT_TRUE(vfs.Fsync(old->entry.inode.id, old->opened.handle, false).ok());
  while (mount.Counter("held") == 0) (void)mount.Make(kRootInode, "x");
  std::vector<vfs::Vfs::Created> files;
  // Files that are created under the lease are lost with the session, unless they were already sent.
  for (int i = 0; mount.Counter("lost") == 0 && i < 100; ++i) {
    auto made = vfs.Create(root, kRootInode, "f" + std::to_string(i), 0644, O_RDWR);
    if (!made) continue;
    files.push_back(*std::move(made));
    if (i == 10) {
      EXPECT_TRUE(mount.EndSession().ok());
    }
  }
  ASSERT_TRUE(Eventually([&] { return mount.Counter("lost") > 0; }));
  size_t gone = 0;
  for (const auto& file : files) {
    const InodeId inode = file.entry.inode.id;
    const bool there = mount->GetInode(inode).has_value();
    (void)vfs.Write(inode, file.opened.handle, 0, BufferSlice::CopyOf("abc"), {});
    for (int again = 0; again < 2 && !there; ++again)
      EXPECT_EQ(vfs.Fsync(inode, file.opened.handle, false).code(), Code::kIo);
    gone += there ? 0 : 1;
  }
  EXPECT_GT(gone, 0u);
  EXPECT_EQ(vfs.Fsync(old->entry.inode.id, old->opened.handle, false).code(), Code::kIo);
  EXPECT_TRUE(vfs.Fsync(old->entry.inode.id, old->opened.handle, false).ok()) << "reported only once";
}

}  // namespace
}  // namespace curvefs::client
