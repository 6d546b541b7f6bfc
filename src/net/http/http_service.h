// What a browser, Prometheus and a load balancer ask: GET /metrics and GET /health, by HTTP or HTTPS.
//
// Anybody may reach this port, so all is bounded: 64 connections, 30 s and 64 KiB of request each. Hence no
// library: Debian's cpp-httplib keeps a line of any length, and has a thread wait for each slow peer.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/status.h"
#include "net/tls.h"

namespace curvefs::net {

class HttpService {
 public:
  // Called on threads of its own, each one at a time. That of health must not block.
  using Page = std::function<std::string()>;

  // Serves on "HOST:PORT", port 0: any. kUnavailable: the address is not to be had.
  // With `tls` only to those who show a certificate of its authority; kInvalid: as LoadTls.
  static Result<std::unique_ptr<HttpService>> Start(const std::string& host, int port, Page metrics,
                                                    Page health, const TlsFiles& tls = {});
  ~HttpService();  // waits for a page that is being made; requests under way are dropped

  int port() const;

 private:
  struct Rep;
  explicit HttpService(std::unique_ptr<Rep> rep);
  std::unique_ptr<Rep> rep_;
};

}  // namespace curvefs::net
