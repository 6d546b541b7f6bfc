#include "common/net/grpc/port.h"

#include <grpcpp/ext/proto_server_reflection_plugin.h>
#include <grpcpp/resource_quota.h>
#include <pthread.h>
#include <sys/socket.h>

#include <thread>

#include "common/base/format.h"
#include "common/net/asio_core.h"
#include "common/net/grpc/credentials.h"
#include "common/net/hello.h"

namespace curvefs::net {
namespace {

using asio::ip::tcp;

constexpr size_t kReceivingBytes = 256 << 20;  // For all connections. Beyond it, gRPC cancels calls.
constexpr int kMaxStreams = 2'048;             // Per connection.
constexpr int kMaxThreads = 32;                // Each open reflection stream occupies a thread.
constexpr size_t kSmallReply = 64 << 10;       // Always sent, because it may acknowledge a mutation.
constexpr Duration kPause = std::chrono::milliseconds(100);

// Returns an id that distinguishes the socket from later ones with the same descriptor, or 0 if it is closed.
uint64_t SocketCookie(int fd) {
  uint64_t cookie = 0;
  socklen_t size = sizeof cookie;
  return ::getsockopt(fd, SOL_SOCKET, SO_COOKIE, &cookie, &size) == 0 ? cookie : 0;
}

}  // namespace

// This class accepts connections itself, because gRPC 1.51 has no connection limit and stops accepting
// permanently once it has run out of file descriptors.
struct GrpcPort::Rep {
  explicit Rep(const GrpcPortOptions& options)
      : shutdown_timeout(options.shutdown_timeout),
        limit(options.max_connections / 2, options.max_connections) {}
  void Accept();
  void HandOver(tcp::socket socket);

  const Duration shutdown_timeout;
  const HostLimit limit;
  std::unique_ptr<grpc::Server> server;
  std::unique_ptr<grpc::experimental::ExternalConnectionAcceptor> grpc_acceptor;
  int port = 0;
  AsioLoop loop;
  tcp::acceptor acceptor{loop.core()->io};
  // The cookie and reservation for each descriptor passed to gRPC, which does not report when it closes one.
  std::map<int, std::pair<uint64_t, HostLimit::Share>> given;
  SteadyTime next_scan{};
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
  const std::string peer = RemoteAddress(socket);
  if (peer.empty()) return;  // gRPC would leak a socket that is already disconnected.
  HostLimit::Share share = limit.TryAcquire(peer, 1);
  if (const SteadyTime now = loop.clock().Steady(); !share && now >= next_scan) {
    std::erase_if(given, [](const auto& one) { return SocketCookie(one.first) != one.second.first; });
    share = limit.TryAcquire(peer, 1);
    if (!share) next_scan = now + kPause;
  }
  if (!share) return;
  asio::error_code error;
  socket.set_option(tcp::no_delay(true), error);
  socket.non_blocking(true, error);
  const int fd = socket.release(error);
  if (error) return;
  given[fd] = {SocketCookie(fd), std::move(share)};
  grpc::experimental::ExternalConnectionAcceptor::NewConnectionParameters connection;
  connection.listener_fd = acceptor.native_handle();
  connection.fd = fd;
  grpc_acceptor->HandleNewConnection(&connection);
}

GrpcPort::GrpcPort(std::unique_ptr<Rep> rep) : rep_(std::move(rep)) {}

Result<std::unique_ptr<GrpcPort>> GrpcPort::Open(const GrpcPortOptions& options,
                                                 const std::vector<grpc::Service*>& services) {
  ASSIGN_OR_RETURN(auto credentials, MakeServerCredentials(options.tls));
  ASSIGN_OR_RETURN(const Address address, ParseAddress(options.address));
  auto rep = std::make_unique<Rep>(options);
  // By gRPC's convention, both mean all IPv4 and IPv6 addresses.
  const bool all = address.host == "0.0.0.0" || address.host == "::";
  const auto bound = Listen(rep->acceptor, all ? "" : address.host, address.port);
  if (!bound)
    return Fail(bound.error().code(),
                fmt::format("cannot start the gRPC server: {}", bound.error().message()));
  rep->port = *bound;

  grpc::EnableDefaultHealthCheckService(true);
  grpc::reflection::InitProtoReflectionServerBuilderPlugin();
  grpc::ServerBuilder builder;
  builder.SetMaxReceiveMessageSize(options.max_request);
  builder.SetMaxSendMessageSize(options.max_reply);
  builder.SetResourceQuota(grpc::ResourceQuota().Resize(kReceivingBytes).SetMaxThreads(kMaxThreads));
  // gRPC would decompress a request, to as much as 1,000 times its size, before checking the size limit.
  builder.SetCompressionAlgorithmSupportStatus(GRPC_COMPRESS_GZIP, false);
  builder.SetCompressionAlgorithmSupportStatus(GRPC_COMPRESS_DEFLATE, false);
  builder.AddChannelArgument(GRPC_ARG_MAX_CONCURRENT_STREAMS, kMaxStreams);
  rep->grpc_acceptor = builder.experimental().AddExternalConnectionAcceptor(
      grpc::ServerBuilder::experimental_type::ExternalConnectionType::FROM_FD, std::move(credentials));
  for (grpc::Service* service : services) builder.RegisterService(service);
  rep->server = builder.BuildAndStart();
  if (!rep->server)
    return Fail(Code::kUnavailable, "cannot start the gRPC server; set GRPC_VERBOSITY=INFO to see the cause");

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
  rep_->loop.core()->io.poll();  // Run the canceled accept handler while the state that it uses still exists.
  rep_->server->Shutdown(std::chrono::system_clock::now() + rep_->shutdown_timeout);
}

int GrpcPort::port() const {
  return rep_->port;
}

grpc::HealthCheckServiceInterface& GrpcPort::health() const {
  return *rep_->server->GetHealthCheckService();
}

Status LimitedCall::Begin(size_t request_bytes) {
  if ((call_ = limits_.calls.TryAcquire(peer_, 1)) &&
      (request_ = limits_.requests.TryAcquire(peer_, request_bytes)))
    return {};
  return {Code::kUnavailable, "too many requests from this host are in flight; try again later"};
}

Status LimitedCall::ReserveReply(size_t bytes) {
  if (bytes <= kSmallReply || (reply_ = limits_.replies.TryAcquire(peer_, bytes))) return {};
  return {Code::kUnavailable, "this host has too many unread replies; try again later"};
}

}  // namespace curvefs::net
