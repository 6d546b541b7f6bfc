#include "client/meta/mds/writeback_registry.h"

#include <gtest/gtest.h>

#include "client/meta/mds/mds_fixture_test.h"
#include "client/meta/mds/mds_session.h"
#include "test/support/eventually.h"
#include "test/support/fault_object_store.h"
#include "test/support/memory_object_store.h"
#include "test/support/sim_disk.h"

namespace curvefs::client {
namespace {

// A cluster file system with two mounts, of which one has a cache directory.
class WritebackRegistryTest : public testing::Test {
 protected:
  void SetUp() override {
    auto client = MdsClient::Create({.servers = mds_.addresses()});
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
  proto::FsInfo FetchFs() {
    proto::GetFsInfoRequest get;
    get.set_fs_name("fs");
    auto fs = client_->Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", get);
    EXPECT_TRUE(fs);
    return fs->fs();
  }
  std::unique_ptr<WritebackRegistry> Caches(std::vector<std::string> dirs) {
    auto caches = WritebackRegistry::Open(disk_, FetchFs(),
                                          {.mds = mds_.addresses(),
                                           .host = "here",
                                           .dirs = std::move(dirs),
                                           .session = [this] { return session_->id(); },
                                           .interval = std::chrono::milliseconds(10)});
    EXPECT_TRUE(caches) << caches.error().ToString();
    return *std::move(caches);
  }
  // Starts or restarts the mount with the cache directory. Its uploads fail until the faults are cleared.
  void Begin() {
    store_.reset();
    mine_ = Caches({"/cache"});
    auto inner = std::make_unique<test::FaultObjectStore>(*base_, 1, test::ObjectFaults{.put_fails = 1});
    inner_ = inner.get();
    auto store = store::DiskCacheStore::Open(disk_, std::move(inner),
                                             {.dirs = {"/cache"},
                                              .uuid = session_->fs().uuid(),
                                              .free_space_ratio = 0,
                                              .writeback = true,
                                              .before_writeback = [this] { return mine_->Announce(); }});
    ASSERT_TRUE(store) << store.error().ToString();
    store_ = *std::move(store);
  }
  void Put(uint64_t object_id) {
    const store::ObjectName name{.object_id = ObjectId(object_id), .fs = FsId(1), .inode = InodeId(2)};
    ASSERT_TRUE(store_->Put(name, {BufferSlice::CopyOf("some bytes")}));
    ASSERT_TRUE(store_->Sync(std::span(&name, 1)).ok());
  }
  uint64_t Round() {
    auto rounds = other_->OtherCacheRounds();
    EXPECT_TRUE(rounds && rounds->size() == 1);
    return rounds && !rounds->empty() ? rounds->begin()->second.round : 0;
  }

  InMemoryMds mds_;
  test::SimDisk disk_;
  std::unique_ptr<store::ObjectStore> base_ = store::MakeMemoryObjectStore();
  std::unique_ptr<MdsClient> client_;
  std::unique_ptr<MdsSession> session_;
  std::unique_ptr<WritebackRegistry> other_, mine_;
  test::FaultObjectStore* inner_ = nullptr;
  std::unique_ptr<store::DiskCacheStore> store_;
};

TEST_F(WritebackRegistryTest, CacheIsRegisteredUntilUploadsFinish) {
  Begin();
  EXPECT_EQ(other_->DescribeOtherCaches(), "");
  Put(1);
  EXPECT_EQ(other_->DescribeOtherCaches(), "cache directory /cache on host here");
  EXPECT_EQ(mine_->DescribeOtherCaches(), "") << "a mount does not list its own cache";
  mine_->ReportProgress(*store_);
  EXPECT_EQ(other_->DescribeOtherCaches(), "cache directory /cache on host here");
  inner_->SetFaults({});
  ASSERT_TRUE(store_->Drain({}).ok());
  mine_->ReportProgress(*store_);
  EXPECT_EQ(other_->DescribeOtherCaches(), "");
  Put(2);
  EXPECT_EQ(other_->DescribeOtherCaches(), "cache directory /cache on host here") << "it is registered again";
}

TEST_F(WritebackRegistryTest, RegistrationSurvivesCrash) {
  Begin();
  Put(1);
  mine_->ReportProgress(*store_);
  const uint64_t round = Round();
  Begin();
  mine_->ReportProgress(*store_);
  EXPECT_EQ(Round(), round) << "the upload is still pending";
  Put(2);
  EXPECT_EQ(Round(), round) << "the cache has the same id";
  inner_->SetFaults({});
  ASSERT_TRUE(store_->Drain({}).ok());
  mine_->ReportProgress(*store_);
  EXPECT_EQ(other_->DescribeOtherCaches(), "");
}

TEST_F(WritebackRegistryTest, DelayedRegistrationIsRemoved) {
  Begin();
  Put(1);
  proto::SetWritebackCachesRequest delayed;
  delayed.set_fs_id(session_->fs().fs_id());
  delayed.set_session_id(session_->id());
  *delayed.mutable_cache() = FetchFs().writeback_cache();
  inner_->SetFaults({});
  ASSERT_TRUE(store_->Drain({}).ok());
  mine_->ReportProgress(*store_);
  ASSERT_TRUE(client_->Call<proto::SetWritebackCachesResponse>("MdsService/SetWritebackCaches", delayed));
  ASSERT_NE(other_->DescribeOtherCaches(), "");
  mine_->StartReporting(*store_);
  mine_->Reconcile(FetchFs());
  EXPECT_TRUE(test::Eventually([&] { return other_->DescribeOtherCaches().empty(); }));
  mine_->Stop();
}

TEST_F(WritebackRegistryTest, WritesThroughWhenRegistrationFails) {
  Begin();
  mine_->Stop();
  inner_->SetFaults({});
  Put(1);
  EXPECT_EQ(store_->stats().waiting_objects, 0u);
  EXPECT_EQ(mine_->DescribeOtherCaches(), "") << "a stopped mount does not wait for other caches";
  mds_.Kill(0);
  EXPECT_EQ(other_->DescribeOtherCaches(), "an unknown cache directory (the MDS is unreachable)");
}

}  // namespace
}  // namespace curvefs::client
