// A small HTTP/1.1 server for tests, with optional TLS and injection of connection faults.
#pragma once

#include <atomic>
#include <condition_variable>
#include <cstdint>
#include <functional>
#include <list>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

namespace curvefs::test {

struct HttpRequest {
  std::string method;
  std::string path, query;                                   // As received, still percent-encoded.
  std::vector<std::pair<std::string, std::string>> headers;  // The names are in lower case.
  std::string body;

  std::string Header(std::string_view name) const;
};

struct HttpReply {
  int status = 200;
  std::vector<std::pair<std::string, std::string>> headers;
  std::shared_ptr<const std::string> body;  // Null if there is no body.
  size_t offset = 0, bytes = 0;             // The range of `body` to send.
  static HttpReply Text(int status, std::string body);
};

// A connection fault to inject into one request.
enum class WireFault {
  kNone,
  kReset,            // Reset the connection without executing the request.
  kLostReply,        // Execute the request, then reset the connection.
  kTruncate,         // Send half of the reply body, then close the connection.
  kTruncateHeaders,  // Close the connection before the header with the length of the body.
  kBlackHole,        // Read the request, but neither execute it nor reply.
  kHold,             // Execute the request, and delay the reply until Release().
  kTrickle,          // Send the reply body in ten pieces, 20 ms apart.
};

struct Certificate {
  std::string certificate, key;  // PEM
};
// Creates a self-signed certificate for localhost, *.localhost and 127.0.0.1.
Certificate MakeCertificate();

class HttpServer {
 public:
  using Handler = std::function<HttpReply(const HttpRequest&)>;
  using FaultChooser = std::function<WireFault(HttpRequest&)>;  // May modify the request.

  // Listens on 127.0.0.1; port 0 picks a free port. Each connection has its own thread, so `handler` and
  // `faults` must be thread-safe. Uses TLS if `certificate` is not null.
  HttpServer(uint16_t port, Handler handler, FaultChooser faults, const Certificate* certificate = nullptr);
  ~HttpServer();  // Closes all connections.
  uint16_t port() const { return port_; }
  uint64_t connections() const { return connections_; }

  void Release();                    // Sends all held replies, and stops holding later ones.
  void AwaitHeld(uint64_t n);        // Waits until kHold has been applied `n` times in total.
  void AwaitBlackHoles(uint64_t n);  // Waits until kBlackHole has been applied `n` times in total.

 private:
  class Stream;
  struct Connection {
    int fd;
    std::atomic<bool> done = false;
    std::thread thread;
  };
  void Accept();
  void Serve(int fd);
  bool ServeOne(Stream& stream, std::string* left);

  const Handler handler_;
  const FaultChooser faults_;
  void* tls_ = nullptr;  // SSL_CTX
  int listen_ = -1;
  uint16_t port_ = 0;
  std::atomic<uint64_t> connections_ = 0;
  std::mutex mu_;
  std::condition_variable changed_;
  bool stop_ = false, released_ = false;
  uint64_t held_ = 0, black_holes_ = 0;
  std::list<Connection> open_;
  std::thread accept_;
};

}  // namespace curvefs::test
