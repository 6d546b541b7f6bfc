// Tests of frame delivery, flow control, TLS and misbehaving peers.
#include "common/net/connection.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <gtest/gtest.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <random>

#include "common/net/dialer.h"
#include "common/net/listener.h"
#include "test/support/certificates.h"

namespace curvefs::net {
namespace {

using namespace std::chrono_literals;
constexpr Duration kTestTimeout = 20s;
constexpr FrameType kData = 256;

// One end of a connection. Records the events that it receives.
struct Endpoint {
  ConnectionPtr connection;
  std::vector<std::string> frames;
  int drained = 0;
  std::optional<Status> closed;

  void Attach(ConnectionPtr c) {
    connection = std::move(c);
    connection->Start({.frame = [this](Connection&, const Frame& f) { frames.emplace_back(f.payload); },
                       .drained = [this](Connection&) { ++drained; },
                       .closed =
                           [this](Connection&, const Status& why) {
                             EXPECT_FALSE(closed.has_value());
                             closed = why;
                           }});
  }
};

ConnectionOptions OptionsWithTls(std::shared_ptr<TlsContext> tls = nullptr) {
  ConnectionOptions options;
  options.tls = std::move(tls);
  return options;
}

// A listener and the connections that it has accepted.
struct TestServer {
  explicit TestServer(AsioLoop& loop, ConnectionOptions options = OptionsWithTls(),
                      size_t max_connections = 100) {
    ListenerOptions listen{.address = {"127.0.0.1", 0}, .connection = std::move(options)};
    listen.max_connections = max_connections;
    listener = *Listener::Open(loop, std::move(listen), {.connected = [this](ConnectionPtr c) {
                                 ends.push_back(std::make_unique<Endpoint>());
                                 ends.back()->Attach(std::move(c));
                               }});
  }
  ~TestServer() {
    for (auto& end : ends) end->connection->Abandon();
  }
  std::unique_ptr<Listener> listener;
  std::vector<std::unique_ptr<Endpoint>> ends;
};

struct TestClient {
  TestClient(AsioLoop& loop, const Address& address, ConnectionOptions options = OptionsWithTls(),
             Hello hello = Hello(), std::string name = "") {
    DialerOptions dial{.address = address, .connection = std::move(options), .hello = std::move(hello)};
    dial.tls_name = std::move(name);
    dial.min_pause = 1ms;
    dial.max_pause = 5ms;
    dialer.emplace(loop, std::move(dial),
                   Dialer::Events{.connected = [this](ConnectionPtr c) { end.Attach(std::move(c)); },
                                  .failed = [this](const Status& why) { failures.push_back(why); }});
  }
  ~TestClient() {
    if (end.connection) end.connection->Abandon();
  }
  Endpoint end;
  std::vector<Status> failures;
  std::optional<Dialer> dialer;
};

// A plain socket, for simulating a peer that violates the protocol.
class RawPeer {
 public:
  explicit RawPeer(const Address& to) : fd_(socket(AF_INET, SOCK_STREAM, 0)) {
    sockaddr_in a{};
    a.sin_family = AF_INET;
    a.sin_port = htons(to.port);
    inet_pton(AF_INET, to.host.c_str(), &a.sin_addr);
    EXPECT_EQ(connect(fd_, reinterpret_cast<sockaddr*>(&a), sizeof a), 0);
    fcntl(fd_, F_SETFL, O_NONBLOCK);
  }
  ~RawPeer() { close(fd_); }
  void Write(std::string_view bytes) { (void)!send(fd_, bytes.data(), bytes.size(), MSG_NOSIGNAL); }
  void SmallBuffer() {
    int n = 4096;
    setsockopt(fd_, SOL_SOCKET, SO_RCVBUF, &n, sizeof n);
  }
  void EndWriting() { shutdown(fd_, SHUT_WR); }
  void SendHello(Hello hello = Hello()) {
    if (hello.max_payload == 0) hello.max_payload = 1 << 20;
    std::string bytes(kPreface);
    const std::string payload = EncodeHello(hello);
    AppendFrame({.type = kHello, .payload = payload}, &bytes);
    Write(bytes);
  }
  // Returns true once the peer has closed. The data received so far is in read().
  bool IsClosed() {
    char buffer[4096];
    for (;;) {
      const ssize_t n = recv(fd_, buffer, sizeof buffer, 0);
      if (n > 0) read_.append(buffer, static_cast<size_t>(n));
      if (n == 0 || (n < 0 && errno != EAGAIN)) return true;
      if (n < 0) return false;
    }
  }
  const std::string& read() const { return read_; }
  // Returns the status in the peer's goodbye frame, or ok if there is none.
  Status Goodbye() const {
    std::string_view rest = read_;
    if (!rest.starts_with(kPreface)) return Code::kOk;
    rest.remove_prefix(kPreface.size());
    Frame frame;
    size_t size;
    while (auto r = ParseFrame(rest, kMaxPayload, &frame, &size)) {
      if (*r == 0) break;
      if (frame.type == kGoodbye) return DecodeStatus(frame.payload);
      rest.remove_prefix(*r);
    }
    return Code::kOk;
  }

 private:
  int fd_;
  std::string read_;
};

bool WaitForClose(AsioLoop& loop, RawPeer& raw, Duration limit = kTestTimeout) {
  const SteadyTime end = Clock::System().Steady() + limit;
  while (!raw.IsClosed()) {
    if (Clock::System().Steady() > end) return false;
    loop.RunUntil([] { return false; }, 1ms);
  }
  return true;
}

TEST(Connection, CarriesFramesBothWays) {
  AsioLoop loop;
  TestServer server(loop);
  TestClient client(loop, server.listener->address(), OptionsWithTls(), {.sender = 5, .info = "hi"});
  ASSERT_TRUE(loop.RunUntil([&] { return client.end.connection && server.ends.size() == 1; }, kTestTimeout));
  Endpoint& end = *server.ends[0];
  EXPECT_EQ(end.connection->peer_hello().sender, 5u);
  EXPECT_EQ(end.connection->peer_hello().info, "hi");
  for (int i = 0; i < 100; ++i) {
    EXPECT_TRUE(client.end.connection->Send(kData, 0, 0, std::string(i * 501, 'a')).ok());
    EXPECT_TRUE(end.connection->Send(kData, 0, 0, std::string(i * 502, 'b')).ok());
  }
  ASSERT_TRUE(loop.RunUntil([&] { return client.end.frames.size() == 100 && end.frames.size() == 100; },
                            kTestTimeout));
  for (size_t i = 0; i < 100; ++i) {
    EXPECT_EQ(end.frames[i], std::string(i * 501, 'a'));
    EXPECT_EQ(client.end.frames[i], std::string(i * 502, 'b'));
  }
  client.end.connection->Close({Code::kBusy, "enough"});
  ASSERT_TRUE(loop.RunUntil([&] { return end.closed && client.end.closed; }, kTestTimeout));
  EXPECT_EQ(end.closed->code(), Code::kBusy);
  EXPECT_EQ(end.closed->message(), "enough");
  EXPECT_EQ(end.connection->Send(kData, 0, 0, "x").code(), Code::kUnavailable);
}

TEST(Connection, FullQueueRejectsSendAndReportsDrain) {
  AsioLoop loop;
  TestServer server(loop);
  ConnectionOptions options = OptionsWithTls();
  options.max_queue = 1 << 20;
  TestClient client(loop, server.listener->address(), options);
  ASSERT_TRUE(loop.RunUntil([&] { return client.end.connection != nullptr; }, kTestTimeout));
  size_t sent = 0;
  Status s;
  while ((s = client.end.connection->Send(kData, 0, 0, std::string(100'000, 'x'))).ok()) ++sent;
  EXPECT_EQ(s.code(), Code::kWouldBlock);
  EXPECT_EQ(sent, 10u);
  EXPECT_LE(client.end.connection->queued_bytes(), options.max_queue);
  ASSERT_TRUE(loop.RunUntil([&] { return client.end.drained == 1; }, kTestTimeout));
  EXPECT_TRUE(client.end.connection->Send(kData, 0, 0, std::string(2 << 20, 'x'))
                  .ok());  // An empty queue accepts it.
  ASSERT_TRUE(loop.RunUntil([&] { return server.ends[0]->frames.size() == sent + 1; }, kTestTimeout));
}

TEST(Connection, PausedReaderAppliesBackpressure) {
  AsioLoop loop;
  TestServer server(loop);
  TestClient client(loop, server.listener->address());
  ASSERT_TRUE(loop.RunUntil([&] { return client.end.connection && !server.ends.empty(); }, kTestTimeout));
  Endpoint& end = *server.ends[0];
  end.connection->PauseReading();
  size_t sent = 0;
  loop.RunUntil(
      [&] {
        while (client.end.connection->Send(kData, 0, 0, std::string(100'000, 'x')).ok()) ++sent;
        return false;
      },
      50ms);
  EXPECT_LE(end.frames.size(), 1u);
  EXPECT_LT(sent, 1000u);
  end.connection->ResumeReading();
  EXPECT_TRUE(loop.RunUntil([&] { return end.frames.size() == sent; }, kTestTimeout));
}

TEST(Connection, ClosesWhenPeerStopsReading) {
  AsioLoop loop;
  ConnectionOptions options = OptionsWithTls();
  options.stall_timeout = 100ms;
  options.max_queue = 1 << 20;
  TestServer server(loop, options);
  RawPeer raw(server.listener->address());
  raw.SmallBuffer();
  raw.SendHello();
  ASSERT_TRUE(loop.RunUntil([&] { return server.ends.size() == 1; }, kTestTimeout));
  Endpoint& end = *server.ends[0];
  size_t most = 0;
  auto push = [&] {
    while (end.connection->Send(kData, 0, 0, std::string(10'000, 'x')).ok()) {
    }
    most = std::max(most, end.connection->queued_bytes());
    return end.closed.has_value();
  };
  ASSERT_TRUE(loop.RunUntil(push, kTestTimeout));
  EXPECT_EQ(end.closed->code(), Code::kTimedOut);
  EXPECT_LE(most, options.max_queue);
}

TEST(Connection, SendAnywayClosesAtHardLimit) {
  AsioLoop loop;
  ConnectionOptions options = OptionsWithTls();
  options.max_queue = 1 << 20;
  options.hard_max_queue = 2 << 20;
  TestServer server(loop, options);
  RawPeer raw(server.listener->address());
  raw.SendHello();
  ASSERT_TRUE(loop.RunUntil([&] { return server.ends.size() == 1; }, kTestTimeout));
  Endpoint& end = *server.ends[0];
  Status s;
  size_t sent = 0;
  while ((s = end.connection->SendAnyway(kData, 0, 0, std::string(100'000, 'x'))).ok()) ++sent;
  EXPECT_LE(sent, 21u);
  ASSERT_TRUE(loop.RunUntil([&] { return end.closed.has_value(); }, kTestTimeout));
  EXPECT_FALSE(end.connection->open());
}

TEST(Connection, PingsThenClosesSilentPeer) {
  AsioLoop loop;
  ConnectionOptions options = OptionsWithTls();
  options.ping_after = 20ms;
  options.idle_timeout = 60ms;
  TestServer server(loop, options);
  TestClient alive(loop, server.listener->address());
  RawPeer dead(server.listener->address());
  dead.SendHello();
  ASSERT_TRUE(loop.RunUntil([&] { return server.ends.size() == 2; }, kTestTimeout));
  ASSERT_TRUE(WaitForClose(loop, dead));
  loop.RunUntil([] { return false; }, 150ms);
  EXPECT_FALSE(alive.end.closed.has_value());
  const bool first = server.ends[0]->closed.has_value();
  EXPECT_NE(first, server.ends[1]->closed.has_value());
  EXPECT_EQ((first ? server.ends[0] : server.ends[1])->closed->code(), Code::kTimedOut);
}

TEST(Connection, ClosesWhenHandshakeTimesOut) {
  AsioLoop loop;
  ConnectionOptions options = OptionsWithTls();
  options.handshake_timeout = 30ms;
  TestServer server(loop, options);
  RawPeer raw(server.listener->address());
  raw.Write(kPreface.substr(0, 3));
  EXPECT_TRUE(WaitForClose(loop, raw));
  EXPECT_TRUE(server.ends.empty());
}

TEST(Connection, GarbageClosesOnlyThatConnection) {
  AsioLoop loop;
  TestServer server(loop);
  std::mt19937 random(7);
  for (int round = 0; round < 30; ++round) {
    RawPeer raw(server.listener->address());
    std::string bytes(1 + random() % 3000, '\0');
    for (char& c : bytes) c = static_cast<char>(random());
    if (round % 3 == 1) raw.SendHello();
    if (round % 3 == 2) bytes.insert(0, kPreface);
    raw.Write(bytes);
    raw.EndWriting();
    EXPECT_TRUE(WaitForClose(loop, raw)) << round;
  }
  for (auto& end : server.ends) EXPECT_TRUE(end->closed.has_value() && end->frames.empty());
  TestClient client(loop, server.listener->address());
  EXPECT_TRUE(loop.RunUntil([&] { return client.end.connection != nullptr; }, kTestTimeout));
}

TEST(Connection, ClosesOnUnexpectedFrame) {
  AsioLoop loop;
  TestServer server(loop);
  for (Frame bad : {Frame{.type = 77}, Frame{.type = kHello}, Frame{.type = kData, .flags = 8}}) {
    RawPeer raw(server.listener->address());
    raw.SendHello();
    std::string bytes;
    AppendFrame(bad, &bytes);
    raw.Write(bytes);
    EXPECT_TRUE(WaitForClose(loop, raw));
    EXPECT_EQ(raw.Goodbye().code(), Code::kCorrupt);
  }
}

TEST(Connection, DoesNotDeliverTruncatedFrame) {
  AsioLoop loop;
  TestServer server(loop);
  RawPeer raw(server.listener->address());
  raw.SendHello();
  std::string bytes;
  AppendFrame({.type = kData, .payload = "whole"}, &bytes);
  AppendFrame({.type = kData, .payload = "cut"}, &bytes);
  raw.Write(bytes.substr(0, bytes.size() - 1));
  raw.EndWriting();
  ASSERT_TRUE(WaitForClose(loop, raw));
  loop.RunUntil([&] { return server.ends[0]->closed.has_value(); }, kTestTimeout);
  EXPECT_EQ(server.ends[0]->frames, std::vector<std::string>{"whole"});
}

TEST(Connection, RejectsOversizedFrameByHeader) {
  AsioLoop loop;
  ConnectionOptions options = OptionsWithTls();
  options.max_payload = 1 << 20;
  TestServer server(loop, options);
  RawPeer raw(server.listener->address());
  raw.SendHello();
  std::string bytes;
  AppendFrame({.type = kData, .payload = std::string((1 << 20) + 1, 'x')}, &bytes);
  raw.Write(bytes.substr(0, kFrameHeaderSize));
  EXPECT_TRUE(WaitForClose(loop, raw));
  EXPECT_EQ(raw.Goodbye().code(), Code::kTooBig);
}

TEST(Connection, ReportsVersionMismatchToPeer) {
  AsioLoop loop;
  TestServer server(loop);
  RawPeer raw(server.listener->address());
  raw.SendHello({.version = 9, .oldest = 9});
  EXPECT_TRUE(WaitForClose(loop, raw));
  EXPECT_EQ(raw.Goodbye().code(), Code::kUnsupportedVersion);
  TestClient client(loop, server.listener->address(), OptionsWithTls(), {.version = 9, .oldest = 9});
  ASSERT_TRUE(
      loop.RunUntil([&] { return client.failures.size() >= 2; }, kTestTimeout));  // The dialer retries.
  EXPECT_EQ(client.failures[0].code(), Code::kUnsupportedVersion);
  EXPECT_TRUE(server.ends.empty());
}

TEST(Connection, ConnectTimeoutIsIgnoredAfterSuccess) {
  AsioLoop loop;
  TestServer server(loop);
  DialerOptions options{.address = server.listener->address()};
  options.connect_timeout = 20ms;
  int connected = 0, failed = 0;
  Endpoint end;
  Dialer dialer(loop, std::move(options),
                {.connected =
                     [&](ConnectionPtr c) {
                       ++connected;
                       end.Attach(std::move(c));
                     },
                 .failed = [&](const Status&) { ++failed; }});
  loop.RunUntil([] { return false; }, 100ms);
  EXPECT_EQ(connected, 1);
  EXPECT_EQ(failed, 0);
  EXPECT_FALSE(dialer.dialing());
  end.connection->Abandon();
}

TEST(Connection, RejectsConnectionsOverHostLimit) {
  AsioLoop loop;
  TestServer server(loop, OptionsWithTls(), 4);  // One host may have two connections.
  TestClient a(loop, server.listener->address()), b(loop, server.listener->address());
  ASSERT_TRUE(loop.RunUntil([&] { return server.ends.size() == 2; }, kTestTimeout));
  {
    TestClient c(loop, server.listener->address());
    ASSERT_TRUE(loop.RunUntil([&] { return c.failures.size() >= 2; }, kTestTimeout));
    a.dialer.reset();
    server.ends[0]->connection->Abandon();
    server.ends[1]->connection->Abandon();
    server.ends.clear();
    EXPECT_TRUE(loop.RunUntil([&] { return c.end.connection != nullptr; }, kTestTimeout));
  }
}

TEST(Connection, LargeFrameWaitsForHostIncomingLimit) {
  AsioLoop loop;
  ConnectionOptions options;
  options.incoming.emplace(300'000);
  TestServer server(loop, options);
  const std::string large(200'000, 'x');
  std::string frame;
  AppendFrame({.type = kData, .payload = large}, &frame);
  std::optional<RawPeer> slow(std::in_place, server.listener->address());
  slow->SendHello();
  slow->Write(frame.substr(0, 1000));
  ASSERT_TRUE(
      loop.RunUntil([&] { return !options.incoming->TryAcquire("127.0.0.1:1", 200'000); }, kTestTimeout));
  TestClient waits(loop, server.listener->address()), small(loop, server.listener->address());
  ASSERT_TRUE(loop.RunUntil([&] { return waits.end.connection && small.end.connection; }, kTestTimeout));
  ASSERT_TRUE(waits.end.connection->Send(kData, 0, 0, large).ok());
  ASSERT_TRUE(small.end.connection->Send(kData, 0, 0, "small").ok());
  const auto received = [&](const std::string& payload) {
    return std::ranges::any_of(server.ends, [&](auto& end) { return end->frames == std::vector{payload}; });
  };
  EXPECT_TRUE(loop.RunUntil([&] { return received("small"); }, kTestTimeout));
  TestClient peer(loop, server.listener->address(), OptionsWithTls(), {.role = Role::kPeer});
  ASSERT_TRUE(loop.RunUntil([&] { return peer.end.connection != nullptr; }, kTestTimeout));
  ASSERT_TRUE(peer.end.connection->Send(kData, 0, 0, large + "of a server").ok());
  EXPECT_TRUE(loop.RunUntil([&] { return received(large + "of a server"); }, kTestTimeout));
  EXPECT_FALSE(received(large));
  slow.reset();
  EXPECT_TRUE(loop.RunUntil([&] { return received(large); }, kTestTimeout));
}

TEST(Connection, OutgoingLimitCoversAllConnectionsOfHost) {
  AsioLoop loop;
  ConnectionOptions options;
  options.outgoing.emplace(1'000'000);
  TestServer server(loop, options);
  TestClient a(loop, server.listener->address()), b(loop, server.listener->address());
  ASSERT_TRUE(loop.RunUntil([&] { return server.ends.size() == 2; }, kTestTimeout));
  const std::string large(600'000, 'x');
  EXPECT_TRUE(server.ends[0]->connection->Send(kData, 0, 0, large).ok());
  EXPECT_EQ(server.ends[1]->connection->Send(kData, 0, 0, large).code(), Code::kUnavailable);
  EXPECT_TRUE(loop.RunUntil([&] { return options.outgoing->TryAcquire("127.0.0.1:1", 1'000'000) != nullptr; },
                            kTestTimeout))
      << "bytes that were sent still count against the limit";
}

TEST(Connection, ClosesWhenLoopIsDestroyed) {
  Endpoint end;
  {
    AsioLoop loop;
    TestServer server(loop);
    Dialer dialer(loop, {.address = server.listener->address()},
                  {.connected = [&](ConnectionPtr c) { end.Attach(std::move(c)); }});
    ASSERT_TRUE(loop.RunUntil([&] { return end.connection != nullptr; }, kTestTimeout));
    EXPECT_TRUE(end.connection->open());
  }
  EXPECT_FALSE(end.connection->open());
}

// ---- TLS

class Tls : public testing::Test {
 protected:
  void SetUp() override {
    char name[] = "/tmp/net-tls-XXXXXX";
    directory_ = mkdtemp(name);
    authority_ = std::make_unique<test::Authority>(directory_, "cluster");
    stranger_ = std::make_unique<test::Authority>(directory_, "stranger");
  }
  void TearDown() override { std::filesystem::remove_all(directory_); }

  static std::shared_ptr<TlsContext> Load(const TlsFiles& files) {
    auto tls = TlsContext::Load(files);
    EXPECT_TRUE(tls.has_value()) << tls.error().ToString();
    return *tls;
  }

  std::string directory_;
  std::unique_ptr<test::Authority> authority_, stranger_;
};

TEST_F(Tls, CarriesFramesBothWays) {
  AsioLoop loop;
  TestServer server(loop, OptionsWithTls(Load(authority_->Issue("127.0.0.1"))));
  TestClient client(loop, server.listener->address(), OptionsWithTls(Load(authority_->Issue("client"))));
  ASSERT_TRUE(loop.RunUntil([&] { return client.end.connection && server.ends.size() == 1; }, kTestTimeout));
  Endpoint& end = *server.ends[0];
  size_t bytes = 0;
  for (size_t size : {1, 100, 16'384, 100'000, 5'000'000, 3}) {
    EXPECT_TRUE(client.end.connection->Send(kData, 0, 0, std::string(size, 'a')).ok());
    EXPECT_TRUE(end.connection->Send(kData, 0, 0, std::string(size, 'b')).ok());
    bytes += size;
  }
  ASSERT_TRUE(
      loop.RunUntil([&] { return client.end.frames.size() == 6 && end.frames.size() == 6; }, kTestTimeout));
  EXPECT_EQ(end.frames[4], std::string(5'000'000, 'a'));
  EXPECT_EQ(client.end.frames[4], std::string(5'000'000, 'b'));
  EXPECT_GT(client.end.connection->counters().bytes_out, bytes);
  end.connection->Close({Code::kBusy, "bye"});
  ASSERT_TRUE(loop.RunUntil([&] { return client.end.closed.has_value(); }, kTestTimeout));
  EXPECT_EQ(client.end.closed->code(), Code::kBusy);
}

TEST_F(Tls, RejectsExpiredCertificateAndIncompleteOptions) {
  const auto expired = TlsContext::Load(authority_->Issue("127.0.0.1", /*expired=*/true));
  ASSERT_FALSE(expired.has_value());
  EXPECT_EQ(expired.error().code(), Code::kInvalid);
  EXPECT_NE(expired.error().message().find("has expired"), std::string::npos) << expired.error().ToString();
  EXPECT_EQ(*LoadTls({}), nullptr) << "TLS must be off when no files are given";
  EXPECT_EQ(LoadTls({.ca = authority_->Issue("x").ca}).error().code(), Code::kInvalid);
}

TEST_F(Tls, VerifiesServerName) {
  AsioLoop loop;
  TestServer server(loop, OptionsWithTls(Load(authority_->Issue("server.example"))));
  auto ours = OptionsWithTls(Load(authority_->Issue("client")));
  TestClient wrong(loop, server.listener->address(), ours);
  TestClient right(loop, server.listener->address(), ours, Hello(), "server.example");
  ASSERT_TRUE(loop.RunUntil([&] { return right.end.connection && !wrong.failures.empty(); }, kTestTimeout));
  EXPECT_EQ(wrong.failures[0].code(), Code::kAccessDenied);
}

TEST_F(Tls, BothSidesRejectUnknownAuthority) {
  AsioLoop loop;
  TestServer server(loop, OptionsWithTls(Load(authority_->Issue("127.0.0.1"))));
  // This client does not trust the server's CA.
  TestClient distrustful(loop, server.listener->address(), OptionsWithTls(Load(stranger_->Issue("client"))));
  // This client trusts the server's CA, but the server does not trust the client's.
  TlsFiles mixed = stranger_->Issue("client");
  mixed.ca = authority_->Issue("x").ca;
  TestClient unknown(loop, server.listener->address(), OptionsWithTls(Load(mixed)));
  ASSERT_TRUE(loop.RunUntil([&] { return !distrustful.failures.empty() && !unknown.failures.empty(); },
                            kTestTimeout));
  EXPECT_EQ(distrustful.failures[0].code(), Code::kAccessDenied);
  EXPECT_TRUE(server.ends.empty());
}

TEST_F(Tls, ClientCertificateCannotConnectAsServer) {
  AsioLoop loop;
  TestServer server(loop, OptionsWithTls(Load(authority_->Issue("127.0.0.1"))));
  const auto client = OptionsWithTls(Load(authority_->Issue("client", false, Authority::Use::kClient)));
  TestClient session(loop, server.listener->address(), client);
  ASSERT_TRUE(loop.RunUntil([&] { return session.end.connection != nullptr; }, kTestTimeout));
  TestClient peer(loop, server.listener->address(), client, {.role = Role::kPeer, .sender = 2});
  ASSERT_TRUE(loop.RunUntil([&] { return !peer.failures.empty(); }, kTestTimeout));
  EXPECT_EQ(peer.failures[0].code(), Code::kNotPermitted) << peer.failures[0].ToString();
  TestClient metaserver(loop, server.listener->address(),
                        OptionsWithTls(Load(authority_->Issue("127.0.0.1"))),
                        {.role = Role::kPeer, .sender = 2});
  EXPECT_TRUE(loop.RunUntil([&] { return metaserver.end.connection != nullptr; }, kTestTimeout));
}

TEST_F(Tls, HandshakeFailsBetweenPlaintextAndTls) {
  AsioLoop loop;
  ConnectionOptions secure = OptionsWithTls(Load(authority_->Issue("127.0.0.1")));
  secure.handshake_timeout = 100ms;
  ConnectionOptions plain = OptionsWithTls();
  plain.handshake_timeout = 100ms;
  TestServer tls_server(loop, secure), plain_server(loop, plain);
  TestClient plain_client(loop, tls_server.listener->address(), plain);
  TestClient tls_client(loop, plain_server.listener->address(), secure);
  ASSERT_TRUE(loop.RunUntil([&] { return !plain_client.failures.empty() && !tls_client.failures.empty(); },
                            kTestTimeout));
  EXPECT_TRUE(tls_server.ends.empty());
  EXPECT_TRUE(plain_server.ends.empty());
}

TEST_F(Tls, RejectsInvalidFiles) {
  TlsFiles good = authority_->Issue("a"), other = authority_->Issue("b");
  EXPECT_TRUE(TlsContext::Load(good).has_value());
  for (auto break_it : {+[](TlsFiles& f) { f.ca = "/nowhere"; }, +[](TlsFiles& f) { f.cert = f.key; },
                        +[](TlsFiles& f) { f.key = f.cert; }}) {
    TlsFiles bad = good;
    break_it(bad);
    auto r = TlsContext::Load(bad);
    ASSERT_FALSE(r.has_value());
    EXPECT_EQ(r.error().code(), Code::kInvalid);
  }
  good.key = other.key;
  EXPECT_FALSE(TlsContext::Load(good).has_value());
}

}  // namespace
}  // namespace curvefs::net
