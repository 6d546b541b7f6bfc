#include "client/assembly/cluster_data.h"

#include <gtest/gtest.h>

#include "test/support/memory_object_store.h"
#include "test/support/sim_disk.h"

namespace curvefs::fs {
namespace {

using test::SimDisk;

// Returns the record that the MDS would store for `request`.
proto::FsInfo RecordFor(const proto::CreateFsRequest& request) {
  proto::FsInfo fs;
  fs.set_fs_name("home");
  fs.set_uuid(request.uuid());
  if (request.has_codes()) *fs.mutable_codes() = request.codes();
  return fs;
}

proto::CreateFsRequest CodecRequest(const DataStackOptions& codes) {
  proto::CreateFsRequest request;
  request.set_uuid("01234567-89ab-4cde-8f01-23456789abcd");
  Status s = SetRequestedCodecs(codes, &request);
  EXPECT_TRUE(s.ok()) << s.ToString();
  return request;
}

Result<DataStack> OpenStack(Disk& disk, const proto::FsInfo& fs, const DataStackOptions& options) {
  ASSIGN_OR_RETURN(const FsDescription description, DescriptionOf(fs));
  return MakeDataStack(disk, StackOwner(description, "mds://m:1/home"), store::MakeMemoryObjectStore(),
                       options, StackUse::kMount);
}

TEST(ClusterCodecs, EveryMountNeedsTheSecret) {
  SimDisk disk;
  const proto::FsInfo fs = RecordFor(
      CodecRequest({.compress = store::Compression::kZstd, .secret = {.passphrase = "correct horse"}}));
  EXPECT_EQ(fs.codes().compression(), "zstd");
  EXPECT_EQ(fs.codes().encrypted_with(), "passphrase");

  auto stack = OpenStack(disk, fs, {.secret = {.passphrase = "correct horse"}});
  ASSERT_TRUE(stack) << stack.error().ToString();
  const store::ObjectName name{.object_id = ObjectId(1), .fs = FsId(1), .inode = InodeId(2)};
  auto digest = stack->objects->Put(name, {BufferSlice::CopyOf("plain")});
  ASSERT_TRUE(digest) << digest.error().ToString();
  EXPECT_EQ((*stack->objects->ReadWhole(name, *digest))->size(), 5u);

  auto refused = OpenStack(disk, fs, {});
  EXPECT_EQ(refused.error().code(), Code::kAccessDenied);
  EXPECT_NE(refused.error().message().find("mds://m:1/home is encrypted"), std::string::npos)
      << refused.error().message();
  EXPECT_EQ(OpenStack(disk, fs, {.secret = {.passphrase = "battery"}}).error().code(), Code::kAccessDenied);
  EXPECT_EQ(
      OpenStack(disk, fs, {.compress = store::Compression::kLz4, .secret = {.passphrase = "correct horse"}})
          .error()
          .code(),
      Code::kInvalid);
}

TEST(ClusterCodecs, PlainFileSystemRecordsNoneAndRejectsASecret) {
  SimDisk disk;
  const proto::CreateFsRequest request = CodecRequest({.compress = store::Compression::kNone});
  EXPECT_FALSE(request.has_codes());
  EXPECT_TRUE(OpenStack(disk, RecordFor(request), {}));
  EXPECT_EQ(OpenStack(disk, RecordFor(request), {.secret = {.passphrase = "x"}}).error().code(),
            Code::kInvalid);
}

TEST(ClusterCodecs, RejectsUnknownCompression) {
  proto::FsInfo fs;
  fs.mutable_codes()->set_compression("brotli");
  EXPECT_EQ(DescriptionOf(fs).error().code(), Code::kNotSupported);
}

}  // namespace
}  // namespace curvefs::fs
