#include "common/net/grpc/port.h"

#include <gtest/gtest.h>
#include <sys/resource.h>

#include <asio.hpp>

#include "test/support/eventually.h"

namespace curvefs::net {
namespace {

using asio::ip::tcp;

class GrpcPortTest : public testing::Test {
 protected:
  tcp::socket Socket(const char* from) { return {io_, tcp::endpoint(asio::ip::make_address(from), 0)}; }
  tcp::socket Connected(tcp::socket socket) {
    socket.connect({asio::ip::address_v4::loopback(), static_cast<uint16_t>(port_->port())});
    return socket;
  }
  // An HTTP/2 server sends its SETTINGS frame first.
  static bool Served(tcp::socket& socket) {
    char first;
    asio::error_code closed;
    return socket.read_some(asio::buffer(&first, 1), closed) == 1;
  }
  bool Serves(const char* from) {
    tcp::socket socket = Connected(Socket(from));
    return Served(socket);
  }

  asio::io_context io_;
  std::unique_ptr<GrpcPort> port_ =
      GrpcPort::Open({.address = "127.0.0.1:0", .max_request = 1024, .max_reply = 1024, .max_connections = 8},
                     {})
          .value();
};

TEST_F(GrpcPortTest, LimitsHostToHalfOfConnections) {
  std::vector<tcp::socket> held;
  for (int i = 0; i < 4; ++i) EXPECT_TRUE(Served(held.emplace_back(Connected(Socket("127.0.0.2")))));
  EXPECT_FALSE(Serves("127.0.0.2"));
  EXPECT_TRUE(Serves("127.0.0.3"));
  held.pop_back();
  for (int i = 0; i < 10; ++i) EXPECT_TRUE(test::Eventually([&] { return Serves("127.0.0.2"); }));
}

TEST_F(GrpcPortTest, ResumesAcceptingAfterDescriptorExhaustion) {
  tcp::socket socket = Socket("127.0.0.1");
  rlimit before{};
  ASSERT_EQ(getrlimit(RLIMIT_NOFILE, &before), 0);
  const rlimit none{0, before.rlim_max};
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &none), 0);
  socket = Connected(std::move(socket));
  const SteadyTime until = Clock::System().Steady() + std::chrono::milliseconds(50);
  EXPECT_TRUE(test::Eventually([&] { return Clock::System().Steady() > until; }));
  EXPECT_EQ(socket.available(), 0u);
  ASSERT_EQ(setrlimit(RLIMIT_NOFILE, &before), 0);
  EXPECT_TRUE(Served(socket));
}

}  // namespace
}  // namespace curvefs::net
