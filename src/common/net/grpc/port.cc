#include "common/net/grpc/port.h"

#include <absl/strings/str_replace.h>
#include <grpcpp/ext/proto_server_reflection_plugin.h>
#include <grpcpp/health_check_service_interface.h>
#include <grpcpp/impl/codegen/server_callback_handlers.h>
#include <grpcpp/impl/service_type.h>
#include <grpcpp/resource_quota.h>
#include <pthread.h>
#include <sys/socket.h>

#include <algorithm>
#include <list>
#include <map>
#include <thread>

#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/net/asio_core.h"
#include "common/net/grpc/credentials.h"
#include "common/net/grpc/unary_client.h"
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

Caller CallerOf(const grpc::ServerContextBase& context, bool tls) {
  constexpr size_t kMaxNameBytes = 128;
  const auto printable = [](grpc::string_ref text) {
    return TruncatePrintable({text.data(), text.size()}, kMaxNameBytes);
  };
  // The peer is "ipv4:ADDRESS:PORT" or "ipv6:[ADDRESS]:PORT", whose brackets may be escaped.
  const std::string host(HostOf(context.peer()));
  Caller caller{.peer = context.peer(),
                .address = absl::StrReplaceAll(
                    host, {{"ipv4:", ""}, {"ipv6:", ""}, {"[", ""}, {"]", ""}, {"%5B", ""}, {"%5D", ""}})};
  const auto certificates = context.auth_context()->FindPropertyValues("x509_pem_cert");
  caller.anonymous = tls && certificates.empty();
  if (!certificates.empty()) caller.pem.assign(certificates.front().data(), certificates.front().size());
  caller.administrator = !tls || (!caller.anonymous && MayServe(caller.pem));
  const auto user = context.client_metadata().find(kUserMetadataKey);
  if (user != context.client_metadata().end()) caller.description = printable(user->second) + " from ";
  caller.description += caller.address;
  if (const auto auth = context.auth_context()) {
    for (const grpc::string_ref& name : auth->FindPropertyValues("x509_common_name"))
      caller.description += " with certificate " + (caller.certificate = printable(name));
  }
  return caller;
}

// Per-host limits on calls in flight.
struct CallLimits {
  HostLimit calls{1'024};
  HostLimit requests{128 << 20}, replies{128 << 20};  // In bytes.
};

class LimitedService final : public grpc::Service {
 public:
  LimitedService(const GrpcPortOptions& options, const CallLimits& limits)
      : encode_failure_(options.encode_failure), limits_(limits), tls_(options.tls.given()) {}

  void Add(GrpcMethod method) {
    paths_.push_back("/" + method.service + "/" + method.name);
    AddMethod(new grpc::internal::RpcServiceMethod(paths_.back().c_str(),
                                                   grpc::internal::RpcMethod::NORMAL_RPC, nullptr));
    MarkMethodRawCallback(static_cast<int>(paths_.size()) - 1,
                          new grpc::internal::CallbackUnaryHandler<grpc::ByteBuffer, grpc::ByteBuffer>(
                              std::bind_front(&LimitedService::Serve, this, std::move(method))));
  }

 private:
  // Counts against the limits of its host until its reply has been sent.
  struct Call final : grpc::ServerUnaryReactor {
    void OnDone() override { delete this; }
    HostLimit::Share call, request, reply;
  };

  grpc::ServerUnaryReactor* Serve(const GrpcMethod& method, grpc::CallbackServerContext* context,
                                  const grpc::ByteBuffer* request, grpc::ByteBuffer* response) {
    auto* call = new Call;
    const Caller caller = CallerOf(*context, tls_);
    const auto reply = [this, call, response, peer = caller.peer](std::string bytes) {
      if (bytes.size() > kSmallReply && !(call->reply = limits_.replies.TryAcquire(peer, bytes.size())))
        bytes =
            encode_failure_({Code::kUnavailable, "this host has too many unread replies; try again later"});
      const grpc::Slice slice(bytes);
      *response = grpc::ByteBuffer(&slice, 1);
      call->Finish(grpc::Status::OK);
    };
    grpc::Slice bytes;
    (void)request->DumpToSingleSlice(&bytes);
    // A rejected request counts against no limit, so it must not stay in memory until its reply is read.
    const_cast<grpc::ByteBuffer*>(request)->Clear();
    if (caller.anonymous && !method.for_anonymous_callers) {
      reply(encode_failure_({Code::kNotPermitted, "this request needs a certificate; use an invitation"}));
    } else if (method.for_administrators && !caller.administrator) {
      reply(encode_failure_({Code::kNotPermitted, kClientOnlyCertificateError}));
    } else if (!(call->call = limits_.calls.TryAcquire(caller.peer, 1)) ||
               !(call->request = limits_.requests.TryAcquire(caller.peer, bytes.size()))) {
      reply(encode_failure_(
          {Code::kUnavailable, "too many requests from this host are in flight; try again later"}));
    } else {
      method.handle(caller, {reinterpret_cast<const char*>(bytes.begin()), bytes.size()}, reply);
    }
    return call;
  }

  const std::function<std::string(const Status&)> encode_failure_;
  const CallLimits limits_;
  const bool tls_;
  std::list<std::string> paths_;
};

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
  std::map<std::string, LimitedService> services;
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
                                                 std::vector<GrpcMethod> methods) {
  ASSIGN_OR_RETURN(
      auto credentials,
      MakeServerCredentials(options.tls, std::ranges::any_of(methods, &GrpcMethod::for_anonymous_callers)));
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
  const CallLimits limits;
  for (GrpcMethod& method : methods)
    rep->services.try_emplace(method.service, options, limits).first->second.Add(std::move(method));
  for (auto& [name, service] : rep->services) builder.RegisterService(&service);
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

void GrpcPort::SetServing(bool serving, const std::string& service) {
  grpc::HealthCheckServiceInterface& health = *rep_->server->GetHealthCheckService();
  service.empty() ? health.SetServingStatus(serving) : health.SetServingStatus(service, serving);
}

}  // namespace curvefs::net
