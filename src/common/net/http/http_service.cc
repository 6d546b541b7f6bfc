#include "common/net/http/http_service.h"

#include <absl/strings/ascii.h>
#include <absl/strings/str_replace.h>
#include <absl/strings/str_split.h>
#include <poll.h>
#include <sys/socket.h>

#include <algorithm>
#include <boost/beast/http/empty_body.hpp>
#include <boost/beast/http/parser.hpp>
#include <list>
#include <optional>
#include <span>
#include <utility>

#include "common/base/format.h"
#include "common/base/mutex.h"
#include "common/base/printable.h"
#include "common/base/thread.h"
#include "common/net/asio_core.h"

namespace curvefs::net {
namespace {

namespace http = boost::beast::http;
using asio::ip::tcp;

constexpr size_t kMaxConnections = 4 * HttpService::kMaxConnectionsPerHost;
constexpr Duration kTransferTimeout = std::chrono::seconds(15);  // For the request, and for the response.
constexpr size_t kMaxRequestBytes = 32 << 10;

// Blocking I/O on an accepted socket, with or without TLS. The methods return false if the connection has
// failed or its time is up.
class HttpStream {
 public:
  HttpStream(tcp::socket& socket, const TlsContext* tls, bool require_certificate) : socket_(socket) {
    if (tls == nullptr) return;
    tls_.emplace(*tls, /*dials=*/false, "");
    if (!require_certificate) tls_->AllowAnonymousPeer();
  }

  // Appends the next input to `text`. That can be nothing if a TLS record is incomplete.
  bool Receive(std::string* text) {
    char bytes[4096];
    const size_t received = ReceiveRaw(bytes);
    if (received == 0) return false;
    if (!tls_) return text->append(bytes, received), true;
    tls_->Feed({bytes, received});
    const Result<bool> established = tls_->Handshake();
    if (!FlushTls() || !established) return false;
    while (*established) {
      const Result<size_t> n = tls_->Read(bytes, sizeof bytes);
      if (!n) return false;
      if (*n == 0) break;
      text->append(bytes, *n);
    }
    return true;
  }

  void SendAndFinish(std::string_view text) {
    deadline_ = Clock::System().Steady() + kTransferTimeout;
    if (tls_ ? !tls_->Write(text).ok() || !FlushTls() : !SendRaw(text)) return;
    // Closing a socket with unread input resets the connection, and the peer could lose the response.
    ::shutdown(socket_.native_handle(), SHUT_WR);
    char unused[4096];
    for (int i = 0; i < 64 && ReceiveRaw(unused) > 0;) ++i;
  }

 private:
  bool Await(short event) {
    pollfd fd{.fd = socket_.native_handle(), .events = event};
    while (Clock::System().Steady() < deadline_) {
      if (::poll(&fd, 1, 1000) > 0) return true;
    }
    return false;
  }

  size_t ReceiveRaw(std::span<char> out) {
    asio::error_code error;
    return Await(POLLIN) ? socket_.read_some(asio::buffer(out.data(), out.size()), error) : 0;
  }

  bool SendRaw(std::string_view bytes) {
    asio::error_code error;
    while (!bytes.empty() && (!error || error == asio::error::would_block) && Await(POLLOUT))
      bytes.remove_prefix(socket_.write_some(asio::buffer(bytes), error));
    return bytes.empty();
  }

  bool FlushTls() {
    std::string bytes;
    tls_->DrainOutput(&bytes);
    return SendRaw(bytes);
  }

  tcp::socket& socket_;
  std::optional<TlsStream> tls_;
  SteadyTime deadline_ = Clock::System().Steady() + kTransferTimeout;
};

HttpRequest ToHttpRequest(const http::request<http::empty_body>& message) {
  const auto split = [](const std::string& text, char at) -> std::pair<std::string, std::string> {
    return absl::StrSplit(text, absl::MaxSplits(at, 1));
  };
  const auto [path, query] = split(std::string(message.target()), '?');
  HttpRequest request{.method = std::string(message.method_string()), .path = UriDecode(path)};
  for (const absl::string_view argument : absl::StrSplit(query, '&', absl::SkipEmpty())) {
    const auto [name, value] = split(absl::StrReplaceAll(argument, {{"+", " "}}), '=');
    request.query.emplace(UriDecode(name), UriDecode(value));
  }
  for (const auto& field : message)
    request.headers.emplace(absl::AsciiStrToLower(std::string(field.name_string())),
                            std::string(field.value()));
  return request;
}

std::string EncodeResponse(const HttpResponse& response, bool with_body = true) {
  std::string text =
      fmt::format("HTTP/1.1 {} {}\r\nConnection: close\r\nContent-Type: {}\r\nContent-Length: {}\r\n",
                  response.status, std::string(http::obsolete_reason(http::int_to_status(response.status))),
                  response.content_type, response.body.size());
  for (const auto& [name, value] : response.headers) {
    if (value.find_first_of("\r\n") == value.npos) text += fmt::format("{}: {}\r\n", name, value);
  }
  return text + "\r\n" + (with_body ? response.body : "");
}

void ServeRequest(HttpStream& stream, const HttpService::Handler& handler) {
  const auto refuse = [&](unsigned status, const char* why) {
    stream.SendAndFinish(EncodeResponse({status, why}));
  };
  std::string text;
  while (!text.contains("\r\n\r\n") && !text.contains("\n\n")) {
    if (text.size() > kMaxRequestBytes) return refuse(431, "the request is too large\n");
    if (!stream.Receive(&text)) return;
  }
  // RFC 9112 forbids folded headers, and Beast throws an exception for a long one.
  if (text.contains("\n ") || text.contains("\n\t")) return refuse(400, "a header must not be folded\n");
  http::request_parser<http::empty_body> parser;
  parser.header_limit(kMaxRequestBytes);
  boost::beast::error_code error;
  parser.put(boost::asio::const_buffer(text.data(), text.size()), error);
  if (error && error != http::error::body_limit) return refuse(400, "the request is malformed\n");
  if (!parser.is_done()) return refuse(413, "a request must not have a body\n");
  const HttpRequest request = ToHttpRequest(parser.get());
  stream.SendAndFinish(EncodeResponse(handler(request), request.method != "HEAD"));
}

}  // namespace

// One thread runs `io`, and owns `connections`. Each connection has a thread of its own.
struct HttpService::Rep {
  struct Connection {
    tcp::socket socket;
    asio::ip::address host;
    Thread thread;
  };

  void Accept() {
    acceptor.async_accept([this](const asio::error_code& error, tcp::socket socket) {
      if (!error) Admit(std::move(socket));
      // After an error, the process may be out of descriptors.
      pause.expires_after(std::chrono::milliseconds(error ? 100 : 0));
      pause.async_wait([this](const asio::error_code&) { Accept(); });
    });
  }

  void Admit(tcp::socket socket) {
    asio::error_code error;
    const asio::ip::address host = socket.remote_endpoint(error).address();
    if (!error) socket.non_blocking(true, error);
    if (error || connections.size() >= kMaxConnections ||
        std::ranges::count(connections, host, &Connection::host) >= kMaxConnectionsPerHost)
      return;
    const auto connection = connections.insert(connections.end(), {std::move(socket), host});
    connection->thread = Thread([this, connection] {
      HttpStream stream(connection->socket, tls.get(), require_certificate);
      ServeRequest(stream, handler);
      asio::post(io, [this, connection] {
        connection->thread.Join();
        connections.erase(connection);
      });
    });
  }

  Handler handler;
  std::shared_ptr<TlsContext> tls;  // Null for plain HTTP.
  bool require_certificate = true;
  int port = 0;
  asio::io_context io;
  tcp::acceptor acceptor{io};
  asio::steady_timer pause{io};
  std::list<Connection> connections;
  Thread thread;
};

HttpService::HttpService(std::unique_ptr<Rep> rep) : rep_(std::move(rep)) {
  rep_->Accept();
  rep_->thread = Thread([this] { rep_->io.run(); });
}

Result<std::unique_ptr<HttpService>> HttpService::Start(const HttpOptions& options, Handler handler) {
  auto rep = std::make_unique<Rep>();
  rep->handler = std::move(handler);
  rep->require_certificate = options.require_client_certificate;
  ASSIGN_OR_RETURN(rep->tls, LoadTls(options.tls));
  const auto bound = Listen(rep->acceptor, options.address.host, options.address.port);
  if (!bound) return Fail(bound.error().code(), "cannot start the HTTP server: " + bound.error().message());
  rep->port = *bound;
  return std::unique_ptr<HttpService>(new HttpService(std::move(rep)));
}

Result<std::unique_ptr<HttpService>> HttpService::StartMetrics(const HttpOptions& options,
                                                               std::function<std::string()> metrics) {
  return Start(options,
               [metrics = std::move(metrics),
                mu = std::make_shared<Mutex>()](const HttpRequest& request) -> HttpResponse {
                 if (request.method != "GET" && request.method != "HEAD")
                   return {.status = 405,
                           .body = "only GET and HEAD are supported\n",
                           .headers = {{"Allow", "GET, HEAD"}}};
                 if (request.path == "/health") return {200, "serving\n"};
                 if (request.path != "/metrics") return {404, "not found; try /metrics or /health\n"};
                 const MutexLock one_at_a_time(*mu);
                 return {200, metrics(), "text/plain; version=0.0.4"};
               });
}

HttpService::~HttpService() {
  rep_->io.stop();
  rep_->thread.Join();
  for (Rep::Connection& connection : rep_->connections)
    ::shutdown(connection.socket.native_handle(), SHUT_RDWR);
  for (Rep::Connection& connection : rep_->connections) connection.thread.Join();
}

int HttpService::port() const {
  return rep_->port;
}

}  // namespace curvefs::net
