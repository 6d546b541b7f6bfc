// Tests the MDS over TLS. A client with a certificate from the cluster's CA is served. Any other client gets
// an error that explains the fix.
#include <gtest/gtest.h>
#include <unistd.h>

#include <filesystem>

#include "client/meta/mds/mds_client.h"
#include "client/meta/mds/mds_fixture_test.h"
#include "client/meta/mds/mds_session.h"
#include "test/support/certificates.h"

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;

class MdsTlsTest : public testing::Test {
 protected:
  MdsTlsTest() {
    std::string name = testing::TempDir() + "/mds-tls-XXXXXX";
    EXPECT_NE(::mkdtemp(name.data()), nullptr);
    dir_ = name;
    ours_ = std::make_unique<test::Authority>(dir_, "ours");
    strangers_ = std::make_unique<test::Authority>(dir_, "strangers");
  }
  ~MdsTlsTest() override { std::filesystem::remove_all(dir_); }

  static Status ListFileSystems(const std::vector<net::Address>& servers, const net::TlsFiles& tls,
                                Duration silence = 3s) {
    auto mds =
        MdsClient::Create({.servers = servers, .tls = tls, .timeout = 4 * silence, .silence = silence});
    if (!mds) return mds.error();
    auto all = (*mds)->Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest());
    return StatusOnly(all);
  }
  static void ExpectErrorContains(const Status& status, const std::string& text) {
    EXPECT_FALSE(status.ok());
    EXPECT_NE(status.message().find(text), std::string::npos) << status.ToString();
  }

  std::string dir_;
  std::unique_ptr<test::Authority> ours_, strangers_;
};

TEST_F(MdsTlsTest, ServesClientOfSameAuthority) {
  InMemoryMds mds(2, 60s, ours_->Issue("127.0.0.1"));
  const Status served = ListFileSystems(mds.addresses(), ours_->Issue("client"), 60s);
  EXPECT_TRUE(served.ok()) << served.ToString();
}

TEST_F(MdsTlsTest, ExplainsBadClientCredentials) {
  InMemoryMds mds(1, 60s, ours_->Issue("127.0.0.1"));
  const net::TlsFiles client = ours_->Issue("client");
  ExpectErrorContains(ListFileSystems(mds.addresses(), {}), "pass --tls-ca, --tls-cert and --tls-key");
  ExpectErrorContains(ListFileSystems(mds.addresses(), strangers_->Issue("client")),
                      "not issued by the CA in --tls-ca");
  net::TlsFiles unknown = strangers_->Issue("client");
  unknown.ca = client.ca;
  ExpectErrorContains(ListFileSystems(mds.addresses(), unknown),
                      "may have rejected this process's certificate");
  ExpectErrorContains(ListFileSystems(mds.addresses(), {.ca = client.ca}), "must be given together");
  ExpectErrorContains(ListFileSystems(mds.addresses(), ours_->Issue("client", /*expired=*/true)),
                      "has expired");
}

TEST_F(MdsTlsTest, ExplainsWrongServerNameOrMissingTls) {
  const net::TlsFiles client = ours_->Issue("client");
  InMemoryMds other(1, 60s, ours_->Issue("elsewhere.example"));
  ExpectErrorContains(ListFileSystems(other.addresses(), client), "does not cover the name");
  InMemoryMds plain(1);
  ExpectErrorContains(ListFileSystems(plain.addresses(), client), "the server does not use TLS");
}

}  // namespace
}  // namespace curvefs::client
