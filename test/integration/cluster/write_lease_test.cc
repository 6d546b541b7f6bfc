// Mounts that take write leases (client/delegation/write_lease.h), on three real metaservers in this process:
// what one has done the other sees, whoever leads and whatever is under way.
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
#include "vfs/vfs.h"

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
  // The cluster gives the mount up.
  Status EndSession() {
    CopysetClient& copyset = *below_->SoleCopyset().copyset;
    const auto ended = copyset.Within<proto::CloseSessionResponse>(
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
    return meta_->Create({.parent = parent, .name = name, .mode = mode});
  }
  // Names and what they stand for.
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

TEST_F(WriteLeaseOfMounts, ManyChangesAreFewRequests) {
  Mount one(addresses);
  for (int i = 0; i < 2'000; ++i) ASSERT_TRUE(one.Make(kRootInode, std::to_string(i)).has_value());
  EXPECT_TRUE(one->Sync().ok());
  // A slow machine may let it go in between, and send more often.
  EXPECT_GE(one.Counter("taken"), 1u);
  EXPECT_GT(one.Counter("changes"), 1'000u);
  EXPECT_LT(one.Counter("batches"), one.Counter("changes"));
  Mount two(addresses);
  EXPECT_EQ(two.List(kRootInode).size(), 2'000u);
  EXPECT_TRUE(Eventually([&] { return one.Counter("held") == 0; }));
}

TEST_F(WriteLeaseOfMounts, ADirectoryTooLargeToBeKeptIsListedWhole) {
  constexpr size_t kNames = ListAhead::kMostKept + 10'000;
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

// Each does something, many times in a row or once, and the other looks at once.
TEST_F(WriteLeaseOfMounts, EachSeesWhatTheOtherHasDone) {
  Mount mounts[2] = {Mount(addresses), Mount(addresses)};
  const auto dir = mounts[0].Make(kRootInode, "d", S_IFDIR | 0755);
  ASSERT_TRUE(dir.has_value());
  const InodeId dirs[2] = {kRootInode, dir->id};
  std::minstd_rand random(5);
  const raft::Term term = GroupOf(Leader(1), 1).term;
  for (int round = 0; round < 60; ++round) {
    Mount& mount = mounts[random() % 2];
    // Now and then under the lease, which is had once the other relies on nothing any more; not from a new
    // leader, which waits for what sessions have open.
    const SteadyTime patience = Clock::System().Steady() + std::chrono::seconds(3);
    for (int i = 0; round % 5 == 0 && mount.Counter("held") == 0 && Clock::System().Steady() < patience; ++i)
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
          (void)mount->Unlink(at, name, InodeId());
          break;
        default:
          (void)mount->Rename({.parent = at, .name = name, .new_parent = to, .new_name = other});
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

TEST_F(WriteLeaseOfMounts, NothingIsLostWithALeader) {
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

TEST_F(WriteLeaseOfMounts, WhatIsOpenStaysWhenTheLeaseIsGivenBack) {
  Mount one(addresses), two(addresses);
  size_t names = 0;
  while (one.Counter("held") == 0) ASSERT_TRUE(one.Make(kRootInode, std::to_string(names++)).has_value());
  const auto open = one->CreateOpen({.parent = kRootInode, .name = "open", .mode = S_IFREG | 0644});
  ASSERT_TRUE(open.has_value());
  ASSERT_TRUE(one->Unlink(kRootInode, "open", InodeId()).has_value());
  EXPECT_EQ(two.List(kRootInode).size(), names);
  proto::DeleteInodeRequest remove;
  remove.set_inode_id(open->id.value);
  EXPECT_EQ(CodeOf(CallLeader<proto::DeleteInodeResponse>(1, Meta("DeleteInode"), remove)), Code::kBusy);
  EXPECT_TRUE(one->GetInode(open->id).has_value());
  one->NoteClosed(open->id);
  EXPECT_TRUE(Eventually([&] { return !one->GetInode(open->id).has_value(); }));
}

// Files that are removed leave nothing, though the copyset does not look after them meanwhile.
TEST_F(WriteLeaseOfMounts, OrphansAreReclaimedByWhoHasTheLease) {
  Mount one(addresses);
  const auto before = one->Usage();
  std::vector<InodeId> removed;
  for (int i = 0; i < 100; ++i) {
    const std::string name = std::to_string(i);
    auto made = one.Make(kRootInode, name);
    ASSERT_TRUE(made && one->Unlink(kRootInode, name, InodeId()));
    one->ReleaseOrphan(made->id);
  }
  EXPECT_TRUE(Eventually([&] { return one->Usage()->inodes == before->inodes; }));
}

// The end of a file is found, and written at, by one mount at a time.
TEST_F(WriteLeaseOfMounts, AppendsOfBothAreKept) {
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

// One section after the other, each before the last one has ended, is no reason to keep the lease.
TEST_F(WriteLeaseOfMounts, OthersComeInBetweenOverlappingAppends) {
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
        std::this_thread::sleep_for(std::chrono::milliseconds(20));  // as long as storing takes
        lock.type = meta::LockType::kUnlock;
        EXPECT_TRUE(one->SetLock(file, lock).ok());
      }
    });
  }
  for (int i = 0; i < 5; ++i) EXPECT_GE(two.List(kRootInode).size(), 2u);
  stop = true;
  for (std::thread& t : appenders) t.join();
}

// Records that no copyset takes are lost, and nobody waits for whoever made them.
TEST_F(WriteLeaseOfMounts, WhatIsRefusedDoesNotKeepTheLease) {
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
  EXPECT_GT(next->id, (*made)->id) << "somebody may have that one open yet";
  EXPECT_EQ(two.List(kRootInode).size(), 1u);
  EXPECT_EQ(lease.counters().lost, 2u);
}

// Each open file tells of it, however many there are, and one that is lost itself every time.
TEST_F(WriteLeaseOfMounts, EachFileTellsWhatIsLost) {
  Mount mount(addresses);
  const auto objects = object::MakeMemoryObjectStore();
  vfs::Vfs vfs(*mount.operator->(), *objects, {}, {}, Clock::System());
  const vfs::Caller root;
  const auto old = vfs.Create(root, kRootInode, "old", 0644, O_RDWR);
  ASSERT_TRUE(old.has_value());
  ASSERT_TRUE(vfs.Fsync(old->entry.inode.id, old->opened.handle, false).ok());
  while (mount.Counter("held") == 0) (void)mount.Make(kRootInode, "x");
  std::vector<vfs::Vfs::Created> files;
  // The lease is held, and nothing waits for what is made under it: it is lost, but for what was sent
  // already.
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
  EXPECT_TRUE(vfs.Fsync(old->entry.inode.id, old->opened.handle, false).ok()) << "told once";
}

}  // namespace
}  // namespace curvefs::client
