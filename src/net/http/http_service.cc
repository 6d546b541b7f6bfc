#include "net/http/http_service.h"

#include <pthread.h>

#include <algorithm>
#include <array>
#include <list>
#include <optional>
#include <thread>
#include <utility>
#include <vector>

#include "base/format.h"
#include "net/asio_core.h"

namespace curvefs::net {
namespace {

using asio::ip::tcp;

constexpr size_t kMaxReceivedBytes = 64 << 10;  // Bytes that a client may send, including the TLS handshake.
constexpr size_t kMaxConnections = 64;
constexpr Duration kConnectionTime = std::chrono::seconds(30);
constexpr Duration kPauseAfterFailure = std::chrono::milliseconds(100);

// One connection, which carries one request and its response. Its pending operations keep it alive.
struct Exchange {
  explicit Exchange(tcp::socket s) : socket(std::move(s)), deadline(socket.get_executor(), kConnectionTime) {}

  void Close() {
    asio::error_code ignored;
    socket.close(ignored);
  }

  // Adds received bytes to `request`, decrypting them if necessary. Any TLS output is appended to `out`.
  Status Receive(std::string_view bytes) {
    if ((received += bytes.size()) > kMaxReceivedBytes) return Code::kTooBig;
    if (!tls) {
      request += bytes;
      return {};
    }
    tls->Feed(bytes);
    Status s = Decrypt();
    tls->DrainOutput(&out);
    return s;
  }

  Status Decrypt() {
    ASSIGN_OR_RETURN(bool more, tls->Handshake());
    while (more && !complete()) {
      ASSIGN_OR_RETURN(const size_t n, tls->Read(in.data(), in.size()));
      request.append(in.data(), n);
      more = n > 0;
    }
    return {};
  }

  bool complete() const { return request.contains("\n\r\n") || request.contains("\n\n"); }

  tcp::socket socket;
  asio::steady_timer deadline;
  asio::ip::address peer;
  std::optional<TlsStream> tls;
  std::array<char, 4096> in;
  size_t received = 0;
  std::string request, out;
};
using ExchangePtr = std::shared_ptr<Exchange>;

void Send(const ExchangePtr& x, std::function<void()> then) {
  asio::async_write(x->socket, asio::buffer(x->out),
                    [x, then = std::move(then)](const asio::error_code& error, size_t) {
                      x->out.clear();
                      if (!error && then) then();
                    });
}

void Respond(const ExchangePtr& x, const std::string& status, const std::string& body,
             const std::string& type = "text/plain") {
  std::string text = fmt::format(
      "HTTP/1.1 {}\r\nContent-Type: {}\r\nContent-Length: {}\r\nAllow: GET, HEAD\r\nConnection: "
      "close\r\n\r\n",
      status, type, body.size());
  if (!x->request.starts_with("HEAD ")) text += body;
  if (!x->tls) {
    x->out = std::move(text);
  } else if (x->tls->Write(text).ok()) {
    x->tls->DrainOutput(&x->out);
  }
  Send(x, nullptr);
}

}  // namespace

// `metrics` runs on the collector thread. Everything else belongs to the loop.
struct HttpService::Rep {
  void Accept();
  void EvictIfFull();
  void Read(const ExchangePtr& x);
  void Serve(const ExchangePtr& x);
  void Collect();

  Page metrics, health;
  std::shared_ptr<TlsContext> tls;
  AsioLoop loop;
  tcp::acceptor acceptor{loop.core()->io};
  int port = 0;
  std::list<std::weak_ptr<Exchange>> exchanges;  // Oldest first.
  std::vector<ExchangePtr> waiting;              // Requests that wait for the metrics page.
  bool collecting = false;
  ThreadLoop collector{"http-metrics"};  // Collection can be slow and must not delay /health.
  std::thread thread;
};

void HttpService::Rep::Accept() {
  acceptor.async_accept([this](asio::error_code error, tcp::socket socket) {
    if (!acceptor.is_open()) return;
    if (error) return loop.After(kPauseAfterFailure, [this] { Accept(); });
    EvictIfFull();
    const auto x = std::make_shared<Exchange>(std::move(socket));
    x->peer = x->socket.remote_endpoint(error).address();
    if (tls) x->tls.emplace(*tls, /*dials=*/false, "");
    x->deadline.async_wait([weak = std::weak_ptr(x)](const asio::error_code&) {
      if (const auto late = weak.lock()) late->Close();
    });
    exchanges.push_back(x);
    Read(x);
    Accept();
  });
}

// At the connection limit, closes the oldest connection of the host that has the most.
void HttpService::Rep::EvictIfFull() {
  std::erase_if(waiting, [](const ExchangePtr& x) { return !x->socket.is_open(); });
  std::erase_if(exchanges, [](const auto& x) { return x.expired() || !x.lock()->socket.is_open(); });
  if (exchanges.size() < kMaxConnections) return;
  std::map<asio::ip::address, size_t> count;
  for (const auto& x : exchanges) ++count[x.lock()->peer];
  std::ranges::max_element(exchanges, {}, [&](const auto& x) { return count[x.lock()->peer]; })
      ->lock()
      ->Close();
}

void HttpService::Rep::Read(const ExchangePtr& x) {
  x->socket.async_read_some(asio::buffer(x->in), [this, x](const asio::error_code& error, size_t n) {
    if (error || !x->socket.is_open()) return;
    if (!x->Receive({x->in.data(), n}).ok()) return Send(x, nullptr);
    Send(x, [this, x] { x->complete() ? Serve(x) : Read(x); });
  });
}

void HttpService::Rep::Serve(const ExchangePtr& x) {
  if (!x->socket.is_open()) return;
  std::string_view path = x->request;
  if (!path.starts_with("GET ") && !path.starts_with("HEAD "))
    return Respond(x, "405 Method Not Allowed", "only GET and HEAD are supported\n");
  path.remove_prefix(path.find(' ') + 1);
  path = path.substr(0, path.find_first_of(" ?"));
  if (path == "/health") return Respond(x, "200 OK", health());
  if (path != "/metrics") return Respond(x, "404 Not Found", "not found; try /metrics or /health\n");
  waiting.push_back(x);
  Collect();
}

// Collects the metrics once and sends them to all requests that are waiting when the collection ends.
void HttpService::Rep::Collect() {
  if (std::exchange(collecting, true)) return;
  collector.Post([this] {
    loop.Post([this, text = metrics()] {
      collecting = false;
      for (const ExchangePtr& x : std::exchange(waiting, {}))
        Respond(x, "200 OK", text, "text/plain; version=0.0.4");
    });
  });
}

HttpService::HttpService(std::unique_ptr<Rep> rep) : rep_(std::move(rep)) {}

Result<std::unique_ptr<HttpService>> HttpService::Start(const std::string& host, int port, Page metrics,
                                                        Page health, const TlsFiles& tls) {
  auto rep = std::make_unique<Rep>();
  rep->metrics = std::move(metrics);
  rep->health = std::move(health);
  ASSIGN_OR_RETURN(rep->tls, LoadTls(tls));
  const auto bound = Listen(rep->acceptor, host, static_cast<uint16_t>(port));
  if (!bound)
    return Fail(bound.error().code(),
                fmt::format("cannot start the HTTP server: {}", bound.error().message()));
  rep->port = *bound;
  rep->Accept();
  rep->thread = std::thread([&loop = rep->loop] { loop.Run(); });
  pthread_setname_np(rep->thread.native_handle(), "http");
  return std::unique_ptr<HttpService>(new HttpService(std::move(rep)));
}

HttpService::~HttpService() {
  rep_->loop.Post([&loop = rep_->loop] { loop.Stop(); });
  rep_->thread.join();
  rep_->collector.Stop();
  asio::error_code ignored;
  rep_->acceptor.close(ignored);
  for (const auto& weak : rep_->exchanges) {
    if (const auto x = weak.lock()) x->Close();
  }
  while (rep_->loop.core()->io.poll() >
         0) {  // Run the canceled handlers while the state that they use still exists.
  }
}

int HttpService::port() const {
  return rep_->port;
}

}  // namespace curvefs::net
