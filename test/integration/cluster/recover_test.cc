// Tests unsafe recovery through the command line, after two of three metaservers are permanently lost.
#include <gtest/gtest.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>
#include <optional>

#include "test/integration/cluster/cluster.h"
#include "test/support/paths.h"

namespace curvefs::cluster {
namespace {

constexpr Duration kLimit = std::chrono::seconds(30);

class RecoverTest : public testing::TestWithParam<const char*> {
 protected:
  ~RecoverTest() override {
    cluster.reset();
    if (!HasFailure()) std::filesystem::remove_all(root);
  }
  // Calls copyset 1, retries until the reply has a final status, and returns its code.
  template <typename Response, typename Request>
  Code Call(const char* name, const Request& request, bool change) {
    auto code = std::make_shared<std::optional<Code>>();
    auto done = [this, code](Result<std::string> bytes) {
      Response response;
      ASSERT_TRUE(bytes && response.ParseFromString(*bytes));
      if constexpr (requires { response.inode(); }) inode = response.inode().inode_id();
      *code = StatusOf(response.header()).code();
    };
    if (change) {
      cluster->client().Mutate(1, MetaMethodNumber(name), request, done);
    } else {
      cluster->client().Read(1, MetaMethodNumber(name), request, done);
    }
    cluster->loop().RunUntil([&] { return code->has_value(); }, kLimit);
    return code->value_or(Code::kTimedOut);
  }
  Code Make(const std::string& name) {
    proto::CreateRequest request;
    request.set_parent_inode_id(1);
    request.set_name(name);
    request.set_mode(S_IFREG | 0644);
    return Call<proto::CreateResponse>("Create", request, true);
  }
  Code Lookup(const std::string& name) {
    proto::LookupRequest request;
    request.set_parent_inode_id(1);
    request.set_name(name);
    return Call<proto::LookupResponse>("Lookup", request, false);
  }
  std::string Curvefs(std::vector<std::string> args, int* code) {
    args.insert(args.begin(), test::ProgramPath("curvefs"));
    return RunProgram(args, code);
  }
  std::string Recover(std::vector<std::string> more, int* code) {
    more.insert(more.begin(), {"copyset", "recover", "1", "2", "--dir", cluster->servers().dir(1)});
    return Curvefs(std::move(more), code);
  }

  uint64_t inode = 0;  // From the latest reply.
  static constexpr const char* kYes = "--yes-i-know-data-may-be-lost";
  const std::string root =
      std::filesystem::temp_directory_path() / ("curvefs-recover-" + std::to_string(::getpid()));
  std::unique_ptr<Cluster> cluster = std::make_unique<Cluster>(
      test::ProgramPath("curvefs-metaserver"), root, std::vector<std::string>{"--meta-engine", GetParam()});
};

TEST_P(RecoverTest, SoleSurvivorServesAndGrowsAgain) {
  Servers& servers = cluster->servers();
  for (size_t i = 0; i < 3; ++i) ASSERT_TRUE(servers.Start(i).ok());
  ASSERT_TRUE(cluster->MakeCopysets(1).ok());
  for (int i = 0; i < 50; ++i) ASSERT_EQ(Make("f" + std::to_string(i)), Code::kOk);
  EXPECT_EQ(cluster->CompareReplicas(1), "") << "the survivor should have all files";

  int code = 0;
  EXPECT_NE(Recover({kYes}, &code).find("in use"), std::string::npos);
  EXPECT_EQ(code, 8) << "the server is still running";
  EXPECT_EQ(servers.Stop(1), 0);
  ASSERT_EQ(Make("lost"), Code::kOk);
  const uint64_t lost_inode = inode;
  for (size_t lost : {0u, 2u}) {
    servers.Kill(lost, SIGKILL);
    std::filesystem::remove_all(servers.dir(lost));
  }
  std::string output = Recover({}, &code);
  EXPECT_EQ(code, 16) << output;
  EXPECT_NE(output.find("WARNING"), output.npos);
  EXPECT_NE(output.find(kYes), output.npos);
  output = Curvefs({"copyset", "recover", "1", "3", "--dir", servers.dir(1), kYes}, &code);
  EXPECT_EQ(code, 16) << output;  // The directory belongs to another replica.
  output = Curvefs({"copyset", "recover", "9", "2", "--dir", servers.dir(1), kYes}, &code);
  EXPECT_EQ(code, 8) << output;  // The copyset does not exist.
  output = Recover({kYes, "--json"}, &code);
  ASSERT_EQ(code, 0) << output;
  EXPECT_NE(output.find("\"survivor\": 2"), output.npos) << output;
  EXPECT_NE(output.find("\"voters_before\""), output.npos) << output;
  output = Recover({kYes}, &code);
  EXPECT_EQ(code, 16) << "it is already the only voter: " << output;

  ASSERT_TRUE(servers.Start(1).ok());
  for (int i = 0; i < 50; ++i) EXPECT_EQ(Lookup("f" + std::to_string(i)), Code::kOk);
  EXPECT_EQ(Make("after"), Code::kOk);
  EXPECT_EQ(Lookup("after"), Code::kOk);
  EXPECT_GT(inode, lost_inode) << "a client may still have the lost inode open";
  EXPECT_EQ(Lookup("lost"), Code::kNotFound);

  // Add a new replica on the empty disk of metaserver 1.
  ASSERT_TRUE(servers.Start(0).ok());
  const std::string replica = std::to_string((uint64_t{1} << 32) + 1),
                    here = servers.addresses()[1].ToString();
  output = Curvefs({"copyset", "change-peers", "1", "add", replica, "--address",
                    servers.addresses()[0].ToString(), "--server", here},
                   &code);
  EXPECT_EQ(code, 0) << output;
  const SteadyTime end = cluster->loop().clock().Steady() + kLimit;
  do {
    output = Curvefs({"copyset", "change-peers", "1", "promote", replica, "--server", here}, &code);
  } while (code != 0 && cluster->loop().clock().Steady() < end);
  EXPECT_EQ(code, 0) << output;
  EXPECT_EQ(Make("later"), Code::kOk);
}

INSTANTIATE_TEST_SUITE_P(All, RecoverTest, testing::Values("memory", "rocksdb"),
                         [](const auto& info) { return std::string(info.param); });

}  // namespace
}  // namespace curvefs::cluster
