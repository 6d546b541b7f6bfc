#include "common/net/listener.h"

#include <algorithm>
#include <asio/local/stream_protocol.hpp>
#include <utility>

#include "common/base/format.h"
#include "common/base/log.h"
#include "common/net/connection_rep.h"

namespace curvefs::net {
namespace {

using asio::ip::tcp;

constexpr size_t kBufferBytesPerHost = 256 << 20;
constexpr Duration kPauseAfterFailure = std::chrono::milliseconds(100);  // After EMFILE, for example.

Result<tcp::endpoint> ResolveEndpoint(const tcp::acceptor::executor_type& io, const Address& address) {
  asio::error_code error;
  if (address.host.empty()) return tcp::endpoint(tcp::v6(), address.port);
  auto ip = asio::ip::make_address(address.host, error);
  if (!error) return tcp::endpoint(ip, address.port);
  tcp::resolver resolver(io);  // Blocking is acceptable during startup.
  auto found = resolver.resolve(address.host, std::to_string(address.port), tcp::resolver::passive, error);
  if (error) return Fail(FromAsio(error, fmt::format("cannot resolve host '{}'", address.host)));
  return found.begin()->endpoint();
}

// Once it exists, a Unix socket supports all calls that the transport makes on a TCP socket.
Status ListenAtPath(tcp::acceptor& acceptor, const std::string& path) {
  asio::error_code error;
  asio::local::stream_protocol::acceptor local(acceptor.get_executor());
  local.open({}, error);
  if (!error) local.bind(path, error);
  if (!error) local.listen(asio::socket_base::max_listen_connections, error);
  if (!error) acceptor.assign(tcp::v4(), local.release(error), error);
  return error ? FromAsio(error, "cannot listen on " + path) : Status();
}

}  // namespace

std::string RemoteAddress(const tcp::socket& socket) {
  asio::error_code error;
  const tcp::endpoint remote = socket.remote_endpoint(error);
  if (!error && remote.data()->sa_family == AF_UNIX) return "localhost:0";
  return error ? "" : Address{remote.address().to_string(), remote.port()}.ToString();
}

Result<uint16_t> Listen(tcp::acceptor& acceptor, const std::string& host, uint16_t port) {
  const Address address{host, port};
  asio::error_code error;
  ASSIGN_OR_RETURN(tcp::endpoint endpoint, ResolveEndpoint(acceptor.get_executor(), address));
  acceptor.open(endpoint.protocol(), error);
  if (error && host.empty()) {  // The machine has no IPv6.
    endpoint = tcp::endpoint(tcp::v4(), port);
    acceptor.open(endpoint.protocol(), error);
  }
  if (!error) acceptor.set_option(tcp::acceptor::reuse_address(true), error);
  if (!error && endpoint.protocol() == tcp::v6() && host.empty())
    acceptor.set_option(asio::ip::v6_only(false), error);
  if (!error) acceptor.bind(endpoint, error);
  if (!error) acceptor.listen(asio::socket_base::max_listen_connections, error);
  if (error) return Fail(FromAsio(error, fmt::format("cannot listen on {}", address.ToString())));
  return acceptor.local_endpoint(error).port();
}

struct Listener::Rep : std::enable_shared_from_this<Listener::Rep> {
  Rep(AsioLoop& l, ListenerOptions o, Events e, std::vector<AsioLoop*> ls)
      : loop(l),
        core(l.core()),
        options(std::move(o)),
        events(std::move(e)),
        lanes(std::move(ls)),
        acceptor(core->io) {}

  AsioLoop& loop;
  std::shared_ptr<AsioLoop::Core> core;
  ListenerOptions options;
  Events events;
  const std::vector<AsioLoop*> lanes;
  Address address;
  tcp::acceptor acceptor;
  bool closed = false;
  std::unordered_map<const Connection*, ConnectionPtr> handshaking;
  // Counts open connections, which may outlive the listener.
  const HostLimit live{options.max_connections / 2, options.max_connections};

  Status Open();
  void Accept();
  void OnAccepted(tcp::socket socket);
  void HandOver(ConnectionPtr connection);
  void Close();
};

Status Listener::Rep::Open() {
  address.host = options.address.host;
  if (options.unix_path.empty()) {
    ASSIGN_OR_RETURN(address.port, Listen(acceptor, address.host, options.address.port));
  } else {
    RETURN_IF_ERROR(ListenAtPath(acceptor, options.unix_path));
  }
  if (!options.connection.incoming) options.connection.incoming.emplace(kBufferBytesPerHost);
  if (!options.connection.outgoing) options.connection.outgoing.emplace(kBufferBytesPerHost);
  options.hello.lanes = static_cast<uint32_t>(std::max<size_t>(1, lanes.size()));
  core->sockets[this] = [weak = weak_from_this()] {
    if (auto rep = weak.lock()) rep->Close();
  };
  return {};
}

void Listener::Rep::Accept() {
  acceptor.async_accept([rep = shared_from_this()](const asio::error_code& error, tcp::socket socket) {
    if (rep->closed) return;
    if (error) {
      LogWarning("failed to accept a connection",
                 {{"address", rep->address.ToString()}, {"error", error.message()}});
      rep->loop.After(kPauseAfterFailure, [weak = std::weak_ptr(rep)] {
        if (auto r = weak.lock(); r && !r->closed) r->Accept();
      });
      return;
    }
    rep->OnAccepted(std::move(socket));
    rep->Accept();
  });
}

void Listener::Rep::OnAccepted(tcp::socket socket) {
  // Over the limit, close the socket without a reply, so that a flood costs as little as possible.
  HostLimit::Share counted = live.TryAcquire(RemoteAddress(socket), 1);
  if (!counted) return;
  auto slot = std::make_shared<const Connection*>(nullptr);
  auto admit = [weak = weak_from_this()](const Hello& peer_hello, Hello* reply) -> Status {
    auto rep = weak.lock();
    if (!rep || rep->closed) return {Code::kUnavailable, "the server is shutting down"};
    return rep->events.admit ? rep->events.admit(peer_hello, reply) : Status();
  };
  auto ready = [weak = weak_from_this(), slot](const Status& s, ConnectionPtr connection) {
    auto rep = weak.lock();
    if (!rep || rep->closed) {
      if (connection) connection->Abandon();
      return;
    }
    rep->handshaking.erase(*slot);
    if (!s.ok()) {
      LogInfo("rejected an incoming connection", {{"error", s}});
      return;
    }
    rep->HandOver(std::move(connection));
  };
  ConnectionPtr c = Connection::Rep::Accepted(loop, std::move(socket), options.connection, options.hello,
                                              std::move(admit), std::move(ready));
  *slot = c.get();
  handshaking[c.get()] = c;
  c->rep().counted = std::move(counted);
}

void Listener::Rep::HandOver(ConnectionPtr connection) {
  AsioLoop* lane = &loop;
  if (!lanes.empty()) lane = lanes[connection->peer_hello().lane % lanes.size()];
  if (lane == &loop) return events.connected(std::move(connection));
  // Post the move, because it must not run within the connection's own callback.
  loop.Post([lane, connection = std::move(connection), connected = events.connected] {
    Connection::Rep::Move(connection, *lane, connected);
  });
}

void Listener::Rep::Close() {
  if (std::exchange(closed, true)) return;
  core->sockets.erase(this);
  asio::error_code ignored;
  acceptor.close(ignored);
  for (auto& [key, connection] : std::exchange(handshaking, {})) connection->Abandon();
}

Result<std::unique_ptr<Listener>> Listener::Open(AsioLoop& loop, ListenerOptions options, Events events,
                                                 std::vector<AsioLoop*> lanes) {
  auto rep = std::make_shared<Rep>(loop, std::move(options), std::move(events), std::move(lanes));
  RETURN_IF_ERROR(rep->Open());
  rep->Accept();
  return std::unique_ptr<Listener>(new Listener(std::move(rep)));
}

Listener::~Listener() {
  rep_->Close();
}

const Address& Listener::address() const {
  return rep_->address;
}

}  // namespace curvefs::net
