// Tests of fsck and gc against metaserver processes.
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
#include "test/support/paths.h"
#include "tools/fsck/cluster_state.h"
#include "tools/gc/gc.h"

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
  // Returns a state whose routes have only partition 0.
  std::unique_ptr<tools::ClusterState> Connect() {
    tools::ClusterState::Options options;
    options.client.fs = FsId(1);
    options.client.timeout = kCallLimit;
    options.routes.partitions.push_back({.id = PartitionId(0), .copyset = 1, .grows = true});
    options.routes.copysets[1] = cluster->servers().addresses();
    options.find = [routes = options.routes] { return routes; };
    return std::make_unique<tools::ClusterState>(std::move(options));
  }
  std::unique_ptr<store::ObjectStore> Store() { return store::MakeDirectoryStore(Disk::Posix(), objects); }
  tools::FsckReport Check() { return tools::FsckCluster(*Connect(), *Store(), {}).value(); }
  Status Repair() {
    const auto report = tools::FsckCluster(*Connect(), *Store(), {.repair = true});
    return StatusOnly(report);
  }
  Status Gc() {
    const auto report =
        tools::GcCluster(*Connect(), Clock::System(), *Store(), {.remove = true, .older_than = Duration()});
    return StatusOnly(report);
  }

  const std::string root =
      std::filesystem::temp_directory_path() / ("curvefs-fsck-" + std::to_string(::getpid()));
  const std::string objects = root + "/objects";
  std::unique_ptr<Cluster> cluster = std::make_unique<Cluster>(test::ProgramPath("curvefs-metaserver"), root);
};

TEST_F(FsckTest, DetectsAndRepairsWrongLinkCount) {
  const uint64_t file = Make("file");
  const tools::FsckReport clean = Check();
  EXPECT_EQ(clean.errors, 0u);
  EXPECT_EQ(clean.directories, 1u);
  EXPECT_EQ(clean.files, 1u);
  EXPECT_TRUE(Gc().ok());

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
  const tools::FsckReport damaged = Check();
  EXPECT_GT(damaged.errors, 0u);
  std::string output;
  for (const tools::Finding& finding : damaged.findings) output += finding.kind + ": " + finding.what + "\n";
  EXPECT_TRUE(
      output.contains("link-count: inode " + std::to_string(file) + " (/file) has link count 3, should be 1"))
      << output;
  EXPECT_EQ(Gc().code(), Code::kCorrupt) << "gc must refuse damaged metadata";

  EXPECT_TRUE(Repair().ok());
  EXPECT_EQ(Check().errors, 0u);
  proto::GetInodeRequest now;
  now.set_inode_id(file);
  EXPECT_EQ(Call<proto::GetInodeResponse>("GetInode", now, false).inode().nlink(), 1u);
  Make("another");  // Succeeds only if fsck has released the repair lock.
}

TEST_F(FsckTest, GcLeavesTheObjectsOfAnotherFileSystem) {
  std::filesystem::create_directories(objects + "/0");
  const std::string theirs = objects + "/0/5_0_0_2_9";
  std::ofstream(theirs) << "x";
  EXPECT_TRUE(Gc().ok());
  EXPECT_TRUE(std::filesystem::exists(theirs));
}

// A directory in partition 1 has lost its dentry. The repair links it into /lost+found, which is in partition
// 0.
TEST_F(FsckTest, RepairsAcrossPartitions) {
  constexpr PartitionId kFar(1);
  Make("file");
  ASSERT_TRUE(cluster->CreateCopysets(2, 2).ok());
  ASSERT_TRUE(cluster->FormatCopyset(2, kFar.value).ok());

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
  auto store = store::MakeMemoryObjectStore();
  for (const uint64_t errors : {1, 0}) {
    const auto report = tools::FsckCluster(state, *store, {.repair = true});
    ASSERT_TRUE(report) << report.error().ToString();
    EXPECT_EQ(report->errors > 0, errors > 0);
    EXPECT_EQ(report->repaired > 0, errors > 0);
    EXPECT_EQ(report->errors_left, 0u);
    EXPECT_EQ(report->directories, 3u);
  }
  // The routes of a restored MDS can lack a partition, so the directory would appear to be missing.
  for (const Status& refusal : {Repair(), Gc()})
    EXPECT_TRUE(refusal.message().contains("partition 1, which was not read")) << refusal.ToString();
  proto::LookupRequest look;
  look.set_parent_inode_id(kRootInode.value);
  look.set_name("lost+found");
  EXPECT_TRUE(S_ISDIR(Call<proto::LookupResponse>("Lookup", look, false).inode().mode()));
  Make("another");  // Succeeds only if the repair locks have been released.
}

}  // namespace
}  // namespace curvefs::cluster
