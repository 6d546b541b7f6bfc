#include "common/net/http/http_service.h"

#include <gtest/gtest.h>
#include <httplib.h>

#include <asio.hpp>
#include <csignal>
#include <filesystem>
#include <latch>

#include "test/support/certificates.h"

namespace curvefs::net {
namespace {

using asio::ip::tcp;

class HttpServiceTest : public testing::Test {
 protected:
  void Start(const TlsFiles& tls = {}) {
    http_ = HttpService::StartMetrics({{"127.0.0.1", 0}, tls}, [this] { return metrics_(); }).value();
  }
  tcp::socket Connect(const std::string& bytes, const char* from = "127.0.0.1") {
    tcp::socket socket(io_, {asio::ip::make_address(from), 0});
    socket.connect({asio::ip::address_v4::loopback(), static_cast<uint16_t>(http_->port())});
    asio::error_code refused;
    asio::write(socket, asio::buffer(bytes), refused);
    return socket;
  }
  static std::string Rest(tcp::socket socket) {
    std::string all;
    asio::error_code end;
    asio::read(socket, asio::dynamic_buffer(all), end);
    return all;
  }
  std::string Get(const std::string& path) {
    const auto got = httplib::Client("127.0.0.1", http_->port()).Get(path);
    return got ? std::to_string(got->status) + " " + got->body : "no answer";
  }

  asio::io_context io_;
  std::function<std::string()> metrics_ = [] { return "n 1\n"; };
  std::unique_ptr<HttpService> http_;
};

TEST_F(HttpServiceTest, ServesOnlyHealthAndMetrics) {
  Start();
  EXPECT_EQ(Get("/health"), "200 serving\n");
  EXPECT_EQ(Get("/metrics?x=y"), "200 n 1\n");
  EXPECT_TRUE(Get("/metricsx").starts_with("404"));
  EXPECT_TRUE(Rest(Connect("HEAD /health HTTP/1.0\r\n\r\n")).ends_with("\r\n\r\n"));
  EXPECT_TRUE(Rest(Connect("POST /health HTTP/1.0\r\n\r\n")).starts_with("HTTP/1.1 405"));
}

TEST_F(HttpServiceTest, DecodesPathQueryAndHeaders) {
  http_ = HttpService::Start({{"127.0.0.1", 0}}, [](HttpRequest r) -> HttpResponse {
            return {200, r.path + "|" + r.query["a b"] + "|" + r.headers["x-name"]};
          }).value();
  EXPECT_TRUE(
      Rest(Connect("GET /%41+?c&a+b=%26=%2b%z HTTP/1.1\r\nX-Name: V\r\n\r\n")).ends_with("\n/A+|&=+%z|V"));
}

TEST_F(HttpServiceTest, RefusesBodiesAndMalformedHeaders) {
  Start();
  const auto status = [&](const std::string& header) {
    return Rest(Connect("GET /health HTTP/1.1\r\n" + header + "\r\n\r\n")).substr(9, 3);
  };
  EXPECT_EQ(status("Content-Length: 0"), "200");
  EXPECT_EQ(status("Content-Length: 1"), "413");
  EXPECT_EQ(status("Content-Length: 9999999999"), "413");
  EXPECT_EQ(status("Transfer-Encoding: chunked"), "413");
  EXPECT_EQ(status("no colon"), "400");
  EXPECT_EQ(status("Folded: a\r\n " + std::string(8000, 'b')), "400");
}

TEST_F(HttpServiceTest, ClosesConnectionOnOversizedRequest) {
  Start();
  tcp::socket socket = Connect("GET /");
  const std::string more(1 << 20, 'a');
  asio::error_code refused;
  for (int i = 0; i < 64 && !refused; ++i) asio::write(socket, asio::buffer(more), refused);
  EXPECT_TRUE(refused);
}

TEST_F(HttpServiceTest, SlowClientsBlockNeitherRequestsNorShutdown) {
  Start();
  std::vector<tcp::socket> slow;
  for (int i = 0; i < 200; ++i) slow.push_back(Connect("GET /health HT", "127.0.0.2"));
  EXPECT_EQ(Get("/health"), "200 serving\n");
  EXPECT_EQ(Rest(std::move(slow.back())), "")
      << "a connection beyond the limit of its host should have been closed";
  http_.reset();
}

TEST_F(HttpServiceTest, HealthDoesNotWaitForSlowMetrics) {
  std::latch go(1);
  metrics_ = [&] {
    go.wait();
    return "1";
  };
  Start();
  std::vector<tcp::socket> scrapers;
  for (int i = 0; i < 10; ++i) scrapers.push_back(Connect("GET /metrics HTTP/1.0\r\n\r\n"));
  EXPECT_EQ(Get("/health"), "200 serving\n");
  go.count_down();
  for (tcp::socket& scraper : scrapers) EXPECT_TRUE(Rest(std::move(scraper)).ends_with("\r\n\r\n1"));
  http_.reset();
}

TEST_F(HttpServiceTest, TlsRequiresClientCertificateFromSameAuthority) {
  std::string dir = testing::TempDir() + "http-XXXXXX";
  ASSERT_NE(mkdtemp(dir.data()), nullptr);
  test::Authority ours(dir, "ours"), peer_hello(dir, "theirs");
  const TlsFiles server = ours.Issue("127.0.0.1");
  const std::string large(3 << 20, 'm');
  metrics_ = [&] { return large; };
  Start(server);
  const auto served = [&](const TlsFiles& shown) {
    httplib::SSLClient client("127.0.0.1", http_->port(), shown.cert, shown.key);
    client.set_ca_cert_path(server.ca);
    const auto got = client.Get("/metrics");
    return got && got->body == large;
  };
  std::signal(SIGPIPE, SIG_IGN);  // httplib's client can raise it.
  EXPECT_TRUE(served(ours.Issue("scraper")));
  EXPECT_FALSE(served(peer_hello.Issue("scraper")));
  EXPECT_FALSE(served({}));
  EXPECT_EQ(Get("/health"), "no answer");
  std::filesystem::remove_all(dir);
}

}  // namespace
}  // namespace curvefs::net
