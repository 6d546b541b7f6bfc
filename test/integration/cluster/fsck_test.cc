// Tests of `curvefs fsck` and `curvefs gc` against metaserver processes.
#include "tools/fsck/fsck.h"

#include <gtest/gtest.h>
#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <memory>
#include <optional>

#include "meta/kv/write_batch.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"
#include "store/object_store.h"
#include "test/integration/cluster/cluster.h"
#include "test/support/memory_object_store.h"
#include "tools/fsck/cluster_state.h"

namespace curvefs::cluster {
namespace {

constexpr Duration kCallLimit = std::chrono::seconds(30);

class FsckTest : public testing::Test {
 protected:
  void SetUp() override {
    for (size_t i = 0; i < 3; ++i) ASSERT_TRUE(cluster->servers().Start(i).ok());
    ASSERT_TRUE(cluster->MakeCopysets(1).ok());
    std::filesystem::create_directories(objects);
  }
  ~FsckTest() override {
    cluster.reset();
    if (!HasFailure()) std::filesystem::remove_all(root);
  }
  // Retries until the reply has a final status, and expects success.
  template <typename Response, typename Request>
  Response Call(const char* name, const Request& request, bool change, uint64_t copyset = 1) {
    auto reply = std::make_shared<std::optional<Response>>();
    auto done = [reply](Result<std::string> bytes) {
      ASSERT_TRUE(bytes);
      reply->emplace();
      ASSERT_TRUE((*reply)->ParseFromString(*bytes));
    };
    if (change) {
      cluster->client().Mutate(copyset, MetaMethodNumber(name), request, done);
    } else {
      cluster->client().Read(copyset, MetaMethodNumber(name), request, done);
    }
    cluster->loop().RunUntil([&] { return reply->has_value(); }, kCallLimit);
    EXPECT_TRUE(reply->has_value()) << name;
    const Response response = reply->value_or(Response());
    EXPECT_EQ(response.header().status(), proto::OK) << name << ": " << response.header().message();
    return response;
  }
  uint64_t Make(const std::string& name) {
    proto::CreateRequest request;
    request.set_parent_inode_id(1);
    request.set_name(name);
    request.set_mode(S_IFREG | 0644);
    return Call<proto::CreateResponse>("Create", request, true).inode().inode_id();
  }
  std::string Curvefs(const std::string& command, int* code, const std::vector<std::string>& options = {}) {
    std::string place = "meta://";
    for (const net::Address& address : cluster->servers().addresses())
      place += (place.ends_with('/') ? "" : ",") + address.ToString();
    std::vector<std::string> words{CURVEFS_PROGRAM, command, place + "/1", "--data", "dir:" + objects};
    words.insert(words.end(), options.begin(), options.end());
    return RunProgram(words, code);
  }

  const std::string root =
      std::filesystem::temp_directory_path() / ("curvefs-fsck-" + std::to_string(::getpid()));
  const std::string objects = root + "/objects";
  std::unique_ptr<Cluster> cluster = std::make_unique<Cluster>(CURVEFS_METASERVER, root);
};

TEST_F(FsckTest, DetectsAndRepairsWrongLinkCount) {
  const uint64_t file = Make("file");
  int code = -1;
  std::string output = Curvefs("fsck", &code);
  EXPECT_EQ(code, 0) << output;
  EXPECT_NE(output.find("1 directory, 1 file,"), output.npos) << output;
  EXPECT_NE(output.find("clean"), output.npos) << output;
  output = Curvefs("gc", &code);
  EXPECT_EQ(code, 0) << output;

  // Damage the inode with a raw transaction.
  const std::string key = meta::InodeKey(FsId(1), InodeId(file));
  proto::GetRecordsRequest get;
  get.set_transaction(std::string(16, 't'));
  get.add_key(key);
  const auto got = Call<proto::GetRecordsResponse>("GetRecords", get, false);
  ASSERT_EQ(got.record_size(), 1);
  auto inode = meta::DecodeInode(InodeId(file), got.record(0).value());
  ASSERT_TRUE(inode);
  inode->nlink = 3;
  kv::WriteBatch writes;
  writes.Set(key, meta::EncodeInode(*inode));
  proto::CommitTransactionRequest damage;
  damage.set_transaction(std::string(16, 't'));
  damage.mutable_part()->set_writes(std::string(writes.encoded()));
  (void)Call<proto::CommitTransactionResponse>("CommitTransaction", damage, true);
  output = Curvefs("fsck", &code);
  EXPECT_EQ(code, 4) << output;
  EXPECT_NE(
      output.find("link-count: inode " + std::to_string(file) + " (/file) has link count 3, should be 1"),
      output.npos)
      << output;
  output = Curvefs("gc", &code);
  EXPECT_EQ(code, 4) << "gc must refuse damaged metadata: " << output;

  output = Curvefs("fsck", &code, {"--repair"});
  EXPECT_EQ(code, 1) << output;
  output = Curvefs("fsck", &code);
  EXPECT_EQ(code, 0) << output;
  proto::GetInodeRequest now;
  now.set_inode_id(file);
  EXPECT_EQ(Call<proto::GetInodeResponse>("GetInode", now, false).inode().nlink(), 1u);
  Make("another");  // Succeeds only if fsck has released the repair lock.
}

TEST_F(FsckTest, GcLeavesTheObjectsOfAnotherFileSystem) {
  int code = -1;
  (void)Curvefs("fsck", &code);  // Claims the empty directory.
  ASSERT_EQ(code, 0);
  std::filesystem::create_directories(objects + "/objects/0");
  const std::string theirs = objects + "/objects/0/5_0_0_2_9";
  std::ofstream(theirs) << "x";
  const std::string output = Curvefs("gc", &code, {"--delete", "--older-than", "0s", "--idle"});
  EXPECT_EQ(code, 0) << output;
  EXPECT_TRUE(std::filesystem::exists(theirs)) << output;
}

// A directory in partition 1 has lost its dentry. The repair links it into /lost+found, which is in partition
// 0.
TEST_F(FsckTest, RepairsAcrossPartitions) {
  constexpr PartitionId kFar(1);
  Make("file");
  ASSERT_TRUE(cluster->CreateCopysets(2, 2).ok());
  const auto leader = cluster->Leader(2);
  ASSERT_TRUE(leader);
  proto::FormatCopysetRequest format;
  format.mutable_header()->set_copyset_id(2);
  format.set_fs_id(1);
  format.set_fs_name("test");
  format.add_partition_id(kFar.value);
  ASSERT_TRUE(cluster->Admin<proto::FormatCopysetResponse>(*leader, "FormatCopyset", format));
  std::optional<Status> opened;
  cluster->client().OpenSession(2, [&](Status s) { opened = s; });
  cluster->loop().RunUntil([&] { return opened.has_value(); }, kCallLimit);
  ASSERT_TRUE(opened && opened->ok());

  const meta::Inode lost{
      .id = MakeInodeId(kFar, 7), .mode = S_IFDIR | 0755, .nlink = 2, .parent = kRootInode};
  kv::WriteBatch writes;
  writes.Set(meta::InodeKey(FsId(1), lost.id), meta::EncodeInode(lost));
  proto::CommitTransactionRequest damage;
  damage.mutable_header()->set_partition_id(kFar.value);
  damage.set_transaction(std::string(16, 't'));
  damage.mutable_part()->set_writes(std::string(writes.encoded()));
  (void)Call<proto::CommitTransactionResponse>("CommitTransaction", damage, true, 2);

  tools::ClusterState::Options options;
  options.client.fs = FsId(1);
  options.routes.partitions = {{.id = PartitionId(0), .copyset = 1}, {.id = kFar, .copyset = 2}};
  options.routes.copysets[1] = options.routes.copysets[2] = cluster->servers().addresses();
  tools::ClusterState state(options);
  auto store = object::MakeMemoryObjectStore();
  for (const uint64_t errors : {1, 0}) {
    const auto report = tools::FsckCluster(state, *store, {.repair = true});
    ASSERT_TRUE(report) << report.error().ToString();
    EXPECT_EQ(report->errors > 0, errors > 0);
    EXPECT_EQ(report->repaired > 0, errors > 0);
    EXPECT_EQ(report->errors_left, 0u);
    EXPECT_EQ(report->directories, 3u);
  }
  // A meta:// source shows only one partition, so the directory would appear to be missing.
  for (const auto& [command, option] : {std::pair{"fsck", "--repair"}, {"gc", "--delete"}}) {
    int code = 0;
    const std::string output = Curvefs(command, &code, {option});
    EXPECT_NE(code, 0);
    EXPECT_NE(output.find("partition 1, which was not read"), output.npos) << output;
  }
  proto::LookupRequest look;
  look.set_parent_inode_id(kRootInode.value);
  look.set_name("lost+found");
  EXPECT_TRUE(S_ISDIR(Call<proto::LookupResponse>("Lookup", look, false).inode().mode()));
  Make("another");  // Succeeds only if the repair locks have been released.
}

}  // namespace
}  // namespace curvefs::cluster
