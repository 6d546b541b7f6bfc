// Tests three metaservers that use mutual TLS with a private certificate authority.
#include <gtest/gtest.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <thread>

#include "client/meta/net/admin_client.h"
#include "common/base/clock.h"
#include "meta/proto/copyset.pb.h"
#include "test/integration/cluster/servers.h"
#include "test/support/certificates.h"
#include "test/support/paths.h"

namespace curvefs::cluster {
namespace {

class TlsTest : public testing::Test {
 protected:
  TlsTest() {
    std::filesystem::remove_all(root);
    std::filesystem::create_directories(root);
    own = std::make_unique<test::Authority>(root, "own");
    other = std::make_unique<test::Authority>(root, "other");
    mine = own->Issue("127.0.0.1");
    foreign = other->Issue("127.0.0.1");
    servers = std::make_unique<Servers>(test::ProgramPath("curvefs-metaserver"), root, 3);
  }
  ~TlsTest() override {
    servers.reset();
    if (!HasFailure()) std::filesystem::remove_all(root);
  }
  static std::vector<std::string> Flags(const net::TlsFiles& f) {
    return {"--tls-ca", f.ca, "--tls-cert", f.cert, "--tls-key", f.key};
  }
  std::string Address(size_t i) const { return servers->addresses()[i].ToString(); }
  std::string Copyset(std::vector<std::string> args, const std::vector<std::string>& tls, int* code) {
    args.insert(args.begin(), {test::ProgramPath("curvefs"), "copyset"});
    args.insert(args.end(), tls.begin(), tls.end());
    return RunProgram(args, code);
  }
  template <typename Response, typename Request>
  Status CallCopyset(size_t i, const net::TlsFiles& tls, client::AdminCall call, Request request) {
    request.mutable_header()->set_copyset_id(1);
    request.set_fs_id(1);
    ASSIGN_OR_RETURN(auto server, client::AdminClient::To(Address(i), "", tls, std::chrono::seconds(10)));
    const auto reply = server.template Call<Response>(call, request);
    return StatusOnly(reply);
  }
  Status CreateReplica(size_t i, const net::TlsFiles& tls) {
    proto::CreateCopysetRequest request;
    request.set_replica_id(i + 1);
    request.set_hash_seed(1);
    for (size_t j = 0; j < 3; ++j) {
      proto::CopysetPeer* peer = request.add_peer();
      peer->set_replica_id(j + 1);
      peer->set_address(Address(j));
    }
    return CallCopyset<proto::CreateCopysetResponse>(i, tls, client::AdminCall::kCreate, request);
  }
  Status FormatCopyset(size_t i) {
    proto::FormatCopysetRequest request;
    request.set_fs_name("test");
    return CallCopyset<proto::FormatCopysetResponse>(i, mine, client::AdminCall::kFormat, request);
  }
  // Repeats the command until it succeeds and prints `text`.
  bool PrintsEventually(const std::vector<std::string>& args, const std::string& text) {
    const SteadyTime end = Clock::System().Steady() + std::chrono::seconds(20);
    int code = 0;
    do {
      const std::string output = Copyset(args, Flags(mine), &code);
      if (code == 0 && output.find(text) != output.npos) return true;
    } while (Clock::System().Steady() < end);
    return false;
  }
  bool LogContains(size_t i, const std::string& text) {
    const SteadyTime end = Clock::System().Steady() + std::chrono::seconds(20);
    do {
      std::ifstream file(servers->log(i));
      const std::string log((std::istreambuf_iterator<char>(file)), std::istreambuf_iterator<char>());
      if (log.find(text) != log.npos) return true;
      std::this_thread::yield();
    } while (Clock::System().Steady() < end);
    return false;
  }
  std::string Digest(size_t i) {
    int code = 0;
    return Copyset({"digest", "1", "--server", Address(i)}, Flags(mine), &code);
  }

  const std::string root = std::filesystem::temp_directory_path() /
                           ("curvefs-tls-" + std::to_string(::getpid()) + "-" +
                            testing::UnitTest::GetInstance()->current_test_info()->name());
  std::unique_ptr<test::Authority> own, other;
  net::TlsFiles mine, foreign;
  std::unique_ptr<Servers> servers;
};

TEST_F(TlsTest, ReplicatesWithSharedAuthority) {
  for (size_t i = 0; i < 3; ++i) {
    const Status s = servers->Start(i, Flags(mine));
    ASSERT_TRUE(s.ok()) << s.ToString();
  }
  for (size_t i = 0; i < 3; ++i) ASSERT_TRUE(CreateReplica(i, mine).ok());
  const SteadyTime end = Clock::System().Steady() + std::chrono::seconds(30);
  for (size_t i = 0; !FormatCopyset(i % 3).ok(); ++i) ASSERT_LT(Clock::System().Steady(), end);
  while (!(Digest(0) == Digest(1) && Digest(1) == Digest(2))) ASSERT_LT(Clock::System().Steady(), end);
  EXPECT_EQ(Digest(0).find("applied 1,"), std::string::npos) << "the format should be applied: " << Digest(0);

  // A client certificate permits queries but no administration.
  const std::vector<std::string> mounts = Flags(own->Issue("client", false, net::Authority::Use::kClient));
  EXPECT_EQ(CreateReplica(0, own->Issue("mount", false, net::Authority::Use::kClient)).code(),
            Code::kNotPermitted);
  int code = 0;
  std::string refused = Copyset({"destroy", "1", "--server", Address(0)}, mounts, &code);
  EXPECT_EQ(code, 8) << refused;
  EXPECT_NE(refused.find("valid only for mounts"), refused.npos) << refused;
  const std::string listed = Copyset({"list", "--server", Address(0)}, mounts, &code);
  EXPECT_EQ(code, 0) << listed;

  // Clients without a certificate, with one from another authority, and with incomplete flags.
  std::string output = Copyset({"list", "--server", Address(0), "--timeout", "2s"}, {}, &code);
  EXPECT_EQ(code, 8) << output;
  EXPECT_NE(output.find("TLS"), output.npos) << output;
  output = Copyset({"list", "--server", Address(0), "--timeout", "2s"}, Flags(foreign), &code);
  EXPECT_EQ(code, 8) << output;
  EXPECT_NE(output.find("certificate"), output.npos) << output;
  output = Copyset({"list", "--server", Address(0)}, {"--tls-ca", mine.ca}, &code);
  EXPECT_EQ(code, 16) << output;
  EXPECT_NE(output.find("must be given together"), output.npos) << output;
}

TEST_F(TlsTest, RefusesAMetaserverOfAnotherAuthority) {
  for (size_t i = 0; i < 3; ++i) {
    const Status s = servers->Start(i, Flags(i == 2 ? foreign : mine));
    ASSERT_TRUE(s.ok()) << s.ToString();
  }
  // The two servers that trust each other form a majority.
  for (size_t i = 0; i < 3; ++i) ASSERT_TRUE(CreateReplica(i, i == 2 ? foreign : mine).ok());
  const Status refused = CreateReplica(2, mine);
  EXPECT_TRUE(refused.message().contains("certificate")) << refused.ToString();
  EXPECT_TRUE(PrintsEventually({"status", "1", "--server", Address(0), "--json"},
                               "\"leader_address\": \"127.0.0.1:"));
  EXPECT_TRUE(LogContains(0, "metaserver=3") || LogContains(0, "process 3"));
  EXPECT_TRUE(LogContains(0, "certificate"));
  EXPECT_TRUE(LogContains(2, "certificate"));
}

TEST_F(TlsTest, StartupErrorNamesBadFile) {
  net::TlsFiles wrong = mine;
  wrong.key = foreign.key;
  Status s = servers->Start(0, Flags(wrong));
  EXPECT_FALSE(s.ok());
  EXPECT_NE(s.message().find(wrong.key), std::string::npos) << s.ToString();
  wrong = mine;
  wrong.ca = root + "/nothing";
  s = servers->Start(0, Flags(wrong));
  EXPECT_NE(s.message().find("authority"), std::string::npos) << s.ToString();
  s = servers->Start(0, {"--tls-cert", mine.cert});
  EXPECT_NE(s.message().find("must be given together"), std::string::npos) << s.ToString();
}

}  // namespace
}  // namespace curvefs::cluster
