// HttpService is a small HTTP or HTTPS server for metrics and the web console. Boost.Beast parses its
// requests.
//
// The port may be exposed to untrusted clients, so the number of connections per host, their duration and
// the size of a request are limited. A connection serves one request, which must not have a body.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>

#include "common/base/status.h"
#include "common/net/hello.h"
#include "common/net/tls.h"

namespace curvefs::net {

struct HttpRequest {
  std::string method;
  std::string path;                            // Decoded, and without the query.
  std::map<std::string, std::string> query;    // Decoded.
  std::map<std::string, std::string> headers;  // The names are in lower case.
};

struct HttpResponse {
  unsigned status = 200;
  std::string body;
  std::string content_type = "text/plain; charset=utf-8";
  std::map<std::string, std::string> headers;
};

struct HttpOptions {
  Address address;                         // Port 0 means any free port.
  TlsFiles tls;                            // All three files, or none for plain HTTP.
  bool require_client_certificate = true;  // With `tls`, a client must present a certificate from its CA.
};

class HttpService {
 public:
  static constexpr unsigned kMaxConnectionsPerHost = 64;

  // Runs on the thread of the connection, concurrently with other calls. It may block.
  using Handler = std::function<HttpResponse(const HttpRequest&)>;
  // Returns kUnavailable if the address cannot be bound, and kInvalid if the TLS files are unusable.
  static Result<std::unique_ptr<HttpService>> Start(const HttpOptions& options, Handler handler);
  // Serves /metrics and /health. `metrics` returns the page, and is called by one thread at a time.
  static Result<std::unique_ptr<HttpService>> StartMetrics(const HttpOptions& options,
                                                           std::function<std::string()> metrics);
  ~HttpService();  // Waits for the handlers that are running.

  int port() const;

 private:
  struct Rep;
  explicit HttpService(std::unique_ptr<Rep> rep);
  std::unique_ptr<Rep> rep_;
};

}  // namespace curvefs::net
