#include "net/grpc/port.h"

#include <grpcpp/ext/proto_server_reflection_plugin.h>
#include <grpcpp/resource_quota.h>
#include <pthread.h>
#include <sys/socket.h>

#include <thread>

#include "net/asio_core.h"
#include "net/grpc/credentials.h"
#include "net/hello.h"

namespace curvefs::net {
namespace {

using asio::ip::tcp;

constexpr size_t kReceivingBytes = 256 << 20;  // of all; beyond that gRPC cancels calls
constexpr int kMostStreams = 2'048;            // of a connection
constexpr int kMostThreads = 32;               // each open stream of reflection has one
constexpr size_t kSmallAnswer = 64 << 10;      // always sent: it may say that a change is done
constexpr Duration kPause = std::chrono::milliseconds(100);

// Tells a socket from any other that has its number later. 0: there is none.
uint64_t CookieOf(int fd) {
  uint64_t cookie = 0;
  socklen_t size = sizeof cookie;
  return ::getsockopt(fd, SOL_SOCKET, SO_COOKIE, &cookie, &size) == 0 ? cookie : 0;
}

}  // namespace

// gRPC 1.51 itself takes any number of connections, and none ever again after it has once had no file for
// one.
struct GrpcPort::Rep {
  explicit Rep(const GrpcPortOptions& options)
      : end_limit(options.end_limit), limit(options.max_connections / 2, options.max_connections) {}
  void Accept();
  void HandOver(tcp::socket socket);

  const Duration end_limit;
  const HostLimit limit;
  std::unique_ptr<grpc::Server> server;
  std::unique_ptr<grpc::experimental::ExternalConnectionAcceptor> taker;
  int port = 0;
  AsioLoop loop;
  tcp::acceptor acceptor{loop.core()->io};
  // By file: its cookie and its share. gRPC does not say when it closes one.
  std::map<int, std::pair<uint64_t, HostLimit::Share>> given;
  SteadyTime next_look{};
  std::thread thread;
};

void GrpcPort::Rep::Accept() {
  acceptor.async_accept([this](const asio::error_code& error, tcp::socket socket) {
    if (!acceptor.is_open()) return;
    if (error) return loop.After(kPause, [this] { Accept(); });
    HandOver(std::move(socket));
    Accept();
  });
}

void GrpcPort::Rep::HandOver(tcp::socket socket) {
  const std::string peer = RemoteOf(socket);
  if (peer.empty()) return;  // gRPC would not close it
  HostLimit::Share share = limit.Take(peer, 1);
  if (const SteadyTime now = loop.clock().Steady(); !share && now >= next_look) {
    std::erase_if(given, [](const auto& one) { return CookieOf(one.first) != one.second.first; });
    share = limit.Take(peer, 1);
    if (!share) next_look = now + kPause;
  }
  if (!share) return;
  asio::error_code error;
  socket.set_option(tcp::no_delay(true), error);
  socket.non_blocking(true, error);
  const int fd = socket.release(error);
  if (error) return;
  given[fd] = {CookieOf(fd), std::move(share)};
  grpc::experimental::ExternalConnectionAcceptor::NewConnectionParameters connection;
  connection.listener_fd = acceptor.native_handle();
  connection.fd = fd;
  taker->HandleNewConnection(&connection);
}

GrpcPort::GrpcPort(std::unique_ptr<Rep> rep) : rep_(std::move(rep)) {}

Result<std::unique_ptr<GrpcPort>> GrpcPort::Open(const GrpcPortOptions& options,
                                                 const std::vector<grpc::Service*>& services) {
  ASSIGN_OR_RETURN(auto credentials, ServerCredentialsOf(options.tls));
  ASSIGN_OR_RETURN(const Address address, ParseAddress(options.address));
  auto rep = std::make_unique<Rep>(options);
  // To gRPC both of these are all addresses, of either family.
  const bool all = address.host == "0.0.0.0" || address.host == "::";
  const auto bound = Listen(rep->acceptor, all ? "" : address.host, address.port);
  if (!bound) return Fail(bound.error().code(), "gRPC: " + bound.error().message());
  rep->port = *bound;

  grpc::EnableDefaultHealthCheckService(true);
  grpc::reflection::InitProtoReflectionServerBuilderPlugin();
  grpc::ServerBuilder builder;
  builder.SetMaxReceiveMessageSize(options.max_request);
  builder.SetMaxSendMessageSize(options.max_answer);
  builder.SetResourceQuota(grpc::ResourceQuota().Resize(kReceivingBytes).SetMaxThreads(kMostThreads));
  // A request would be unpacked, to a thousand times its size, before anybody looks at that.
  builder.SetCompressionAlgorithmSupportStatus(GRPC_COMPRESS_GZIP, false);
  builder.SetCompressionAlgorithmSupportStatus(GRPC_COMPRESS_DEFLATE, false);
  builder.AddChannelArgument(GRPC_ARG_MAX_CONCURRENT_STREAMS, kMostStreams);
  rep->taker = builder.experimental().AddExternalConnectionAcceptor(
      grpc::ServerBuilder::experimental_type::ExternalConnectionType::FROM_FD, std::move(credentials));
  for (grpc::Service* service : services) builder.RegisterService(service);
  rep->server = builder.BuildAndStart();
  if (!rep->server)
    return Fail(Code::kUnavailable, "gRPC does not start; GRPC_VERBOSITY=INFO has it say why");

  rep->Accept();
  rep->thread = std::thread([&loop = rep->loop] { loop.Run(); });
  pthread_setname_np(rep->thread.native_handle(), "grpc-accept");
  return std::unique_ptr<GrpcPort>(new GrpcPort(std::move(rep)));
}

GrpcPort::~GrpcPort() {
  rep_->loop.Post([this] {
    asio::error_code ignored;
    rep_->acceptor.close(ignored);
    rep_->loop.Stop();
  });
  rep_->thread.join();
  rep_->loop.core()->io.poll();  // the handler ends while all that it uses is there
  rep_->server->Shutdown(std::chrono::system_clock::now() + rep_->end_limit);
}

int GrpcPort::port() const {
  return rep_->port;
}

grpc::HealthCheckServiceInterface& GrpcPort::health() const {
  return *rep_->server->GetHealthCheckService();
}

Status LimitedCall::Begin(size_t request_bytes) {
  if ((call_ = limits_.calls.Take(peer_, 1)) && (request_ = limits_.requests.Take(peer_, request_bytes)))
    return {};
  return {Code::kUnavailable, "too many requests of that machine wait already; try again"};
}

Status LimitedCall::MayAnswer(size_t bytes) {
  if (bytes <= kSmallAnswer || (answer_ = limits_.answers.Take(peer_, bytes))) return {};
  return {Code::kUnavailable, "that machine has not taken its earlier answers; try again"};
}

}  // namespace curvefs::net
