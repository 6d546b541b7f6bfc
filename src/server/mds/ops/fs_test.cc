// Tests the MDS records of file systems and their mounts.
#include <gtest/gtest.h>

#include "common/base/limits.h"
#include "server/mds/mds_fixture_test.h"

namespace curvefs::mds {
namespace {

TEST(MdsMounts, AreLimitedToTheSessionsOfACopyset) {
  State state;
  OpContext context;
  StateTxn txn(state);
  proto::FsInfo fs;
  fs.set_fs_id(1);
  fs.set_fs_name("fs");
  fs.set_state(proto::FS_INITED);
  txn.Put(fs);
  for (size_t i = 1; i < kMaxSessions; ++i) {
    proto::Mountpoint mount;
    mount.set_fs_id(1);
    mount.set_session_id(txn.NextIds(kSessionIds));
    txn.Put(mount);
  }
  auto mount = [&](const std::string& dir) {
    proto::MountFsRequest request;
    request.set_fs_name("fs");
    request.set_host("host");
    request.set_mount_dir(dir);
    request.set_client_uuid(dir);
    proto::MountFsResponse response;
    return MountFs(txn, context, request, &response).code();
  };
  EXPECT_EQ(mount("/last"), Code::kOk);
  EXPECT_EQ(mount("/more"), Code::kNoSpace);
  EXPECT_EQ(mount("/last"), Code::kOk) << "a retry";
}

TEST(Mds, UpdateChangesTheS3EndpointButNotTheBucket) {
  State state;
  StateTxn txn(state);
  proto::FsInfo fs;
  fs.set_fs_id(1);
  fs.set_fs_name("fs");
  fs.mutable_s3()->set_bucket("bucket");
  fs.mutable_s3()->set_endpoint("http://old");
  txn.Put(fs);
  proto::UpdateFsInfoRequest request;
  request.set_fs_name("fs");
  request.mutable_s3()->set_bucket("other");
  request.mutable_s3()->set_endpoint("http://new");
  proto::UpdateFsInfoResponse response;
  EXPECT_EQ(UpdateFsInfo(txn, request, &response).code(), Code::kInvalid);
  request.mutable_s3()->set_bucket("bucket");
  ASSERT_TRUE(UpdateFsInfo(txn, request, &response).ok());
  EXPECT_EQ(FindFs(txn.state(), "fs")->s3().endpoint(), "http://new");
}

TEST(Mds, CreatesMountsDeletesAndUpdatesFileSystem) {
  Cluster c;
  c.Begin(1);
  EXPECT_EQ(c.MakeFs("data").error().code(), Code::kUnavailable) << "no metaservers";
  c.BuildTopology(3, 1);
  auto fs = c.MakeFs("data", "a-uuid");
  ASSERT_TRUE(fs.has_value()) << fs.error().ToString();
  EXPECT_EQ(fs->state(), proto::FS_NEW);
  EXPECT_EQ(fs->root_inode_id(), 1u);
  EXPECT_EQ(c.MakeFs("data", "a-uuid")->fs_id(), fs->fs_id()) << "a retry is idempotent";
  EXPECT_EQ(c.MakeFs("data", "other").error().code(), Code::kExists);
  EXPECT_EQ(c.MakeFs("data").error().code(), Code::kExists);
  EXPECT_EQ(c.MakeFs("a/b").error().code(), Code::kInvalid);
  EXPECT_EQ(c.MakeFs("other")->uuid().size(), 36u);
  EXPECT_EQ(c.Mount("data", "/mnt", "x").error().code(), Code::kBusy) << "not ready";
  EXPECT_TRUE(c.Ready(fs->fs_id()).ok());

  auto mount = c.Mount("data", "/mnt", "x");
  ASSERT_TRUE(mount.has_value());
  EXPECT_EQ(mount->fs().mount_num(), 1u);
  EXPECT_EQ(c.Mount("data", "/mnt", "x")->session_id(), mount->session_id()) << "a retry is idempotent";
  EXPECT_EQ(c.Mount("data", "/mnt", "y").error().code(), Code::kExists) << "the mount point is taken";
  EXPECT_NE(c.Mount("data", "/mnt2", "y")->session_id(), mount->session_id());
  EXPECT_EQ(Info(c, "data").mount_num(), 2u);
  EXPECT_EQ(Info(c, "data").mountpoints(0).mount_dir(), "/mnt");

  proto::DeleteFsInfoRequest del;
  del.set_fs_name("data");
  auto delete_fs = [&] {
    return c.Mutate([&](StateTxn& txn, OpContext&) { return DeleteFsInfo(txn, del); });
  };
  EXPECT_EQ(delete_fs().code(), Code::kBusy);
  proto::UmountFsRequest umount;
  umount.set_fs_name("data");
  // The second mount is identified by its client, as when a client never received its session id.
  for (uint64_t session : {mount->session_id(), uint64_t{0}}) {
    umount.set_session_id(session);
    umount.set_client_uuid(session != 0 ? "x" : "y");
    EXPECT_TRUE(
        c.Mutate([&](StateTxn& txn, OpContext& context) { return UmountFs(txn, context, umount); }).ok());
    EXPECT_EQ(
        c.Mutate([&](StateTxn& txn, OpContext& context) { return UmountFs(txn, context, umount); }).code(),
        Code::kNotFound);
  }
  del.set_data_left(true);
  for (int again = 0; again < 2; ++again) EXPECT_TRUE(delete_fs().ok());
  EXPECT_EQ(c.MakeFs("data").error().code(), Code::kExists)
      << "a resumed deletion must not hit a new file system";
  del.set_data_left(false);
  EXPECT_TRUE(delete_fs().ok());
  EXPECT_EQ(delete_fs().code(), Code::kNotFound);
  EXPECT_GT(c.MakeFs("data")->fs_id(), fs->fs_id()) << "the name is reused, but not the id";

  proto::UpdateFsInfoRequest update;
  proto::UpdateFsInfoResponse updated;
  update.set_fs_name("data");
  update.set_capacity(1 << 30);
  EXPECT_TRUE(c.Mutate([&](StateTxn& txn, OpContext&) { return UpdateFsInfo(txn, update, &updated); }).ok());
  EXPECT_EQ(Info(c, "data").capacity(), 1u << 30);
  EXPECT_EQ(Info(c, "data").trash_s(), 0u);
  update.Clear();
  update.set_fs_name("data");
  update.set_trash_s(86'400);
  EXPECT_TRUE(c.Mutate([&](StateTxn& txn, OpContext&) { return UpdateFsInfo(txn, update, &updated); }).ok());
  EXPECT_EQ(updated.fs().trash_s(), 86'400u);
  EXPECT_EQ(Info(c, "data").capacity(), 1u << 30) << "omitted fields are unchanged";
  update.set_trash_s(kMaxTrashSeconds + 1);
  EXPECT_EQ(c.Mutate([&](StateTxn& txn, OpContext&) { return UpdateFsInfo(txn, update, &updated); }).code(),
            Code::kInvalid);
  update.clear_trash_s();
  EXPECT_TRUE(c.Mutate([&](StateTxn& txn, OpContext&) { return UpdateFsInfo(txn, update, &updated); }).ok());
  EXPECT_EQ(Info(c, "data").trash_s(), 86'400u);
}

TEST(Mds, SendsWrappedKeyOnlyToMounts) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(3, 1);
  proto::CreateFsRequest create;
  create.set_fs_name("data");
  create.set_directory("/objects");
  create.mutable_codes()->set_compression("zstd");
  create.mutable_codes()->set_encrypted_with("passphrase");
  auto make = [&] {
    return c.Do<proto::CreateFsResponse>(
        [&](StateTxn& txn, OpContext& context, auto* r) { return CreateFs(txn, context, create, r); });
  };
  EXPECT_EQ(make().error().code(), Code::kInvalid) << "encrypted without a key";
  create.mutable_codes()->set_wrapped_key("wrapped");
  auto created = make();
  ASSERT_TRUE(created.has_value()) << created.error().ToString();
  EXPECT_EQ(created->fs().codes().compression(), "zstd");
  ASSERT_TRUE(c.Ready(created->fs().fs_id()).ok());
  EXPECT_EQ(Info(c, "data").codes().encrypted_with(), "passphrase");
  EXPECT_EQ(Info(c, "data").codes().wrapped_key(), "");

  for (const char* time : {"first request", "retry"}) {
    auto mounted = c.Mount("data", "/mnt", "x");
    ASSERT_TRUE(mounted.has_value()) << mounted.error().ToString();
    EXPECT_EQ(mounted->fs().codes().wrapped_key(), "wrapped") << time;
  }
}

// Clients that send no uuid identify a mount by its host and mount point alone.
TEST(Mds, IdentifiesMountByHostAndPath) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(3, 1);
  ASSERT_TRUE(c.Ready(c.MakeFs("data")->fs_id()).ok());
  ASSERT_TRUE(c.Mount("data", "/plain", ""));
  EXPECT_EQ(c.Mount("data", "/plain", "").error().code(), Code::kExists);
  EXPECT_EQ(c.Mount("data", "/plain", "x").error().code(), Code::kExists);
  ASSERT_TRUE(c.Mount("data", "/other", "x"));
  proto::UmountFsRequest umount;
  umount.set_fs_name("data");
  auto end = [&] {
    return c.Mutate([&](StateTxn& txn, OpContext& context) { return UmountFs(txn, context, umount); }).code();
  };
  EXPECT_EQ(end(), Code::kInvalid);
  umount.set_host("host");
  umount.set_mount_dir("/nowhere");
  EXPECT_EQ(end(), Code::kNotFound);
  umount.set_mount_dir("/other");
  EXPECT_EQ(end(), Code::kNotPermitted);
  umount.set_mount_dir("/plain");
  EXPECT_EQ(end(), Code::kOk);
  EXPECT_EQ(Info(c, "data").mount_num(), 1u);

  umount.clear_host();
  umount.set_session_id(Info(c, "data").mountpoints(0).session_id());
  umount.set_client_uuid("stranger");
  EXPECT_EQ(end(), Code::kNotPermitted);
  umount.set_client_uuid("x");
  EXPECT_EQ(end(), Code::kOk);
}

TEST(Mds, RejectsDuplicateFileSystemUuid) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(3, 1);
  ASSERT_TRUE(c.MakeFs("data", "u"));
  EXPECT_TRUE(c.MakeFs("data", "u")) << "a retry";
  EXPECT_EQ(c.MakeFs("other", "u").error().code(), Code::kExists);
}

TEST(Mds, TracksWritebackCachesUntilTheyAreDrained) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(3, 1);
  const uint32_t fs = c.MakeFs("data")->fs_id();
  ASSERT_TRUE(c.Ready(fs).ok());
  const uint64_t session = c.Mount("data", "/mnt", "y")->session_id();
  proto::UmountFsRequest umount;
  umount.set_fs_name("data");
  EXPECT_TRUE(c.SetCaches(fs, session, {"a", "b", "c"}, {}).ok());
  EXPECT_TRUE(c.SetCaches(fs, session, {"b"}, {"a"}).ok());
  EXPECT_EQ(Info(c, "data").writeback_cache_size(), 2);
  EXPECT_TRUE(c.SetCaches(fs, session, {"b"}, {}, 7).ok());
  EXPECT_TRUE(c.SetCaches(fs, session, {}, {"b"}, 6).ok()) << "a late request";
  EXPECT_EQ(Info(c, "data").writeback_cache_size(), 2);

  umount.set_session_id(session);
  ASSERT_TRUE(
      c.Mutate([&](StateTxn& txn, OpContext& context) { return UmountFs(txn, context, umount); }).ok());
  EXPECT_EQ(c.SetCaches(fs, session, {}, {"b"}).code(), Code::kFenced);
  EXPECT_EQ(Info(c, "data").writeback_cache_size(), 2) << "they outlive the mount";
  proto::UpdateFsInfoRequest update;
  proto::UpdateFsInfoResponse updated;
  update.set_fs_name("data");
  update.add_lost_cache("b");
  EXPECT_TRUE(c.Mutate([&](StateTxn& txn, OpContext&) { return UpdateFsInfo(txn, update, &updated); }).ok());
  EXPECT_EQ(updated.fs().writeback_cache_size(), 1);
  EXPECT_EQ(c.Mutate([&](StateTxn& txn, OpContext&) { return UpdateFsInfo(txn, update, &updated); }).code(),
            Code::kNotFound);

  c.Begin(2);
  c.Kill(1);
  ASSERT_NE(c.Leader(), nullptr);
  EXPECT_EQ(Info(c, "data").writeback_cache_size(), 1) << "they survive an MDS failover";
  proto::DeleteFsInfoRequest end;
  end.set_fs_name("data");
  EXPECT_TRUE(c.Mutate([&](StateTxn& txn, OpContext&) -> Status {
                 RETURN_IF_ERROR(DeleteFsInfo(txn, end));
                 RETURN_IF_ERROR(PurgeFs(txn, fs));
                 EXPECT_TRUE(txn.state().All<proto::WritebackCacheInfo>().empty());
                 return Status();
               }).ok());
}

}  // namespace
}  // namespace curvefs::mds
