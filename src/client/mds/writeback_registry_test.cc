#include "client/mds/writeback_registry.h"

#include <gtest/gtest.h>

#include "client/mds/mds_fixture_test.h"
#include "client/mds/mds_session.h"
#include "test/support/fault_object_store.h"
#include "test/support/sim_disk.h"

namespace curvefs::client {
namespace {

// A file system of a cluster, of which one mount has a cache directory and another has none.
class WaitingCachesTest : public testing::Test {
 protected:
  void SetUp() override {
    auto client = MdsClient::To({.servers = mds_.addresses()});
    ASSERT_TRUE(client);
    client_ = *std::move(client);
    auto fs = MakeFs(*client_, "fs");
    ASSERT_TRUE(fs) << fs.error().ToString();
    mds_.MakeReady(*fs);
    auto session = MdsSession::Begin(
        {.mds = mds_.addresses(), .fs = "fs", .host = "here", .mount_dir = "/mnt", .client = "one"});
    ASSERT_TRUE(session) << session.error().ToString();
    session_ = *std::move(session);
    other_ = Caches({});
    ASSERT_TRUE(disk_.MakeDir("/cache").ok());
  }
  std::unique_ptr<WritebackRegistry> Caches(std::vector<std::string> dirs) {
    proto::GetFsInfoRequest get;
    get.set_fs_name("fs");
    auto fs = client_->Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", get);
    EXPECT_TRUE(fs);
    auto caches = WritebackRegistry::Open(
        disk_, fs->fs(),
        {.mds = mds_.addresses(), .host = "here", .dirs = std::move(dirs), .session = [this] {
           return session_->id();
         }});
    EXPECT_TRUE(caches) << caches.error().ToString();
    return *std::move(caches);
  }
  // The mount with the cache directory begins, again perhaps. The store takes nothing yet.
  void Begin() {
    store_.reset();
    mine_ = Caches({"/cache"});
    auto inner = std::make_unique<test::FaultObjectStore>(*base_, 1, test::ObjectFaults{.put_fails = 1});
    inner_ = inner.get();
    auto store = object::DiskCacheStore::Open(disk_, std::move(inner),
                                              {.dirs = {"/cache"},
                                               .uuid = session_->fs().uuid(),
                                               .free_space_ratio = 0,
                                               .writeback = true,
                                               .before_writeback = [this] { return mine_->Announce(); }});
    ASSERT_TRUE(store) << store.error().ToString();
    store_ = *std::move(store);
  }
  void Put(uint64_t chunk) {
    const object::ObjectName name{.chunk = ObjectId(chunk), .fs = FsId(1), .inode = InodeId(2)};
    ASSERT_TRUE(store_->Put(name, {BufferSlice::CopyOf("some bytes")}));
    ASSERT_TRUE(store_->Sync(std::span(&name, 1)).ok());
  }
  uint64_t Round() {
    auto rounds = other_->Others();
    EXPECT_TRUE(rounds && rounds->size() == 1);
    return rounds && !rounds->empty() ? rounds->begin()->second : 0;
  }

  InMemoryMds mds_;
  test::SimDisk disk_;
  std::unique_ptr<object::ObjectStore> base_ = object::MakeMemoryObjectStore();
  std::unique_ptr<MdsClient> client_;
  std::unique_ptr<MdsSession> session_;
  std::unique_ptr<WritebackRegistry> other_, mine_;
  test::FaultObjectStore* inner_ = nullptr;
  std::unique_ptr<object::DiskCacheStore> store_;
};

TEST_F(WaitingCachesTest, OthersKnowOfThemUntilAllIsUploaded) {
  Begin();
  EXPECT_EQ(other_->Elsewhere(), "");
  Put(1);
  EXPECT_EQ(other_->Elsewhere(), "the cache disk /cache of here");
  EXPECT_EQ(mine_->Elsewhere(), "") << "what waits here is read here";
  mine_->Say(*store_);
  EXPECT_EQ(other_->Elsewhere(), "the cache disk /cache of here");
  inner_->SetFaults({});
  ASSERT_TRUE(store_->Drain({}).ok());
  mine_->Say(*store_);
  EXPECT_EQ(other_->Elsewhere(), "");
  Put(2);
  EXPECT_EQ(other_->Elsewhere(), "the cache disk /cache of here") << "it is said anew";
}

TEST_F(WaitingCachesTest, TheNextMountGoesOnWhereACrashEndedTheOneBefore) {
  Begin();
  Put(1);
  mine_->Say(*store_);
  const uint64_t round = Round();
  Begin();
  mine_->Say(*store_);
  EXPECT_EQ(Round(), round) << "it waits still";
  Put(2);
  EXPECT_EQ(Round(), round) << "and is the same cache";
  inner_->SetFaults({});
  ASSERT_TRUE(store_->Drain({}).ok());
  mine_->Say(*store_);
  EXPECT_EQ(other_->Elsewhere(), "");
}

TEST_F(WaitingCachesTest, WithoutAnMdsNothingWaitsAndNobodyWaitsForItTwice) {
  Begin();
  mine_->Stop();
  inner_->SetFaults({});
  Put(1);
  EXPECT_EQ(store_->stats().waiting_objects, 0u);
  EXPECT_EQ(mine_->Elsewhere(), "") << "nobody waits at the end of a mount";
  mds_.Kill(0);
  EXPECT_EQ(other_->Elsewhere(), "a cache disk that only the MDS knows, which does not answer");
}

}  // namespace
}  // namespace curvefs::client
