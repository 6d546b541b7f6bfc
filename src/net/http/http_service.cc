#include "net/http/http_service.h"

#include <pthread.h>

#include <algorithm>
#include <array>
#include <list>
#include <optional>
#include <thread>
#include <utility>
#include <vector>

#include "net/asio_core.h"

namespace curvefs::net {
namespace {

using asio::ip::tcp;

constexpr size_t kMaxWire = 64 << 10;  // bytes that a peer may send, its certificates included
constexpr size_t kMaxConnections = 64;
constexpr Duration kConnectionTime = std::chrono::seconds(30);
constexpr Duration kPauseAfterFailure = std::chrono::milliseconds(100);

// One connection: a request, its answer, the end. It lives while something waits for its socket.
struct Exchange {
  explicit Exchange(tcp::socket s) : socket(std::move(s)), deadline(socket.get_executor(), kConnectionTime) {}

  void Close() {
    asio::error_code ignored;
    socket.close(ignored);
  }

  // Adds what `bytes` of the wire hold to the request; what TLS has to say to them goes to `out`.
  Status Take(std::string_view bytes) {
    if ((received += bytes.size()) > kMaxWire) return Code::kTooBig;
    if (!tls) {
      request += bytes;
      return {};
    }
    tls->Feed(bytes);
    Status s = Decrypt();
    tls->TakeWire(&out);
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

void Answer(const ExchangePtr& x, const std::string& status, const std::string& body,
            const std::string& type = "text/plain") {
  std::string text = "HTTP/1.1 " + status + "\r\nContent-Type: " + type +
                     "\r\nContent-Length: " + std::to_string(body.size()) +
                     "\r\nAllow: GET, HEAD\r\nConnection: close\r\n\r\n";
  if (!x->request.starts_with("HEAD ")) text += body;
  if (!x->tls) {
    x->out = std::move(text);
  } else if (x->tls->Write(text).ok()) {
    x->tls->TakeWire(&x->out);
  }
  Send(x, nullptr);
}

}  // namespace

// All but `metrics` is for the thread of `loop`.
struct HttpService::Rep {
  void Accept();
  void MakeRoom();
  void Read(const ExchangePtr& x);
  void Serve(const ExchangePtr& x);
  void Collect();

  Page metrics, health;
  std::shared_ptr<TlsContext> tls;
  AsioLoop loop;
  tcp::acceptor acceptor{loop.core()->io};
  int port = 0;
  std::list<std::weak_ptr<Exchange>> exchanges;  // the oldest first
  std::vector<ExchangePtr> waiting;              // for metrics
  bool collecting = false;
  ThreadLoop collector{"http-metrics"};  // they may take long, and /health does not wait for that
  std::thread thread;
};

void HttpService::Rep::Accept() {
  acceptor.async_accept([this](asio::error_code error, tcp::socket socket) {
    if (!acceptor.is_open()) return;
    if (error) return loop.After(kPauseAfterFailure, [this] { Accept(); });
    MakeRoom();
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

// The oldest connection of the peer that has most makes way.
void HttpService::Rep::MakeRoom() {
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
    if (!x->Take({x->in.data(), n}).ok()) return Send(x, nullptr);
    Send(x, [this, x] { x->complete() ? Serve(x) : Read(x); });
  });
}

void HttpService::Rep::Serve(const ExchangePtr& x) {
  if (!x->socket.is_open()) return;
  std::string_view path = x->request;
  if (!path.starts_with("GET ") && !path.starts_with("HEAD "))
    return Answer(x, "405 Method Not Allowed", "there is only GET\n");
  path.remove_prefix(path.find(' ') + 1);
  path = path.substr(0, path.find_first_of(" ?"));
  if (path == "/health") return Answer(x, "200 OK", health());
  if (path != "/metrics") return Answer(x, "404 Not Found", "there are /metrics and /health\n");
  waiting.push_back(x);
  Collect();
}

// Once for all who wait by the time it is done.
void HttpService::Rep::Collect() {
  if (std::exchange(collecting, true)) return;
  collector.Post([this] {
    loop.Post([this, text = metrics()] {
      collecting = false;
      for (const ExchangePtr& x : std::exchange(waiting, {}))
        Answer(x, "200 OK", text, "text/plain; version=0.0.4");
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
  if (!bound) return Fail(bound.error().code(), "HTTP: " + bound.error().message());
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
  while (rep_->loop.core()->io.poll() > 0) {  // the handlers end while all that they use is there
  }
}

int HttpService::port() const {
  return rep_->port;
}

}  // namespace curvefs::net
