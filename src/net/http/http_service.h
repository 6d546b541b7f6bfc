// HttpService: serves GET /metrics and GET /health over HTTP or HTTPS.
//
// The port may be exposed to untrusted clients, so it allows at most 64 connections, each limited to 30
// seconds and 64 KiB of input. That rules out Debian's cpp-httplib, which buffers lines of any length and
// ties up a thread for each slow client.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/status.h"
#include "net/tls.h"

namespace curvefs::net {

class HttpService {
 public:
  // Returns the body of a page. Each page is generated on its own thread, one call at a time. The health page
  // must not block.
  using Page = std::function<std::string()>;

  // Starts serving. Port 0 means any free port. With `tls`, clients must present a certificate from its CA.
  // Returns kUnavailable if the address cannot be bound, and kInvalid if the TLS files are unusable.
  static Result<std::unique_ptr<HttpService>> Start(const std::string& host, int port, Page metrics,
                                                    Page health, const TlsFiles& tls = {});
  ~HttpService();  // Waits for running Page calls and drops the requests in flight.

  int port() const;

 private:
  struct Rep;
  explicit HttpService(std::unique_ptr<Rep> rep);
  std::unique_ptr<Rep> rep_;
};

}  // namespace curvefs::net
