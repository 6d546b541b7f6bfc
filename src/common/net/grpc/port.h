// GrpcPort: a gRPC server with the health and reflection services and per-host resource limits. See
// docs/design/cluster.md. Its methods exchange encoded messages, so their handlers do not depend on gRPC.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/net/host_limit.h"
#include "common/net/tls.h"

namespace curvefs::net {

struct Caller {
  std::string peer;            // Identifies the host for a HostLimit.
  std::string address;         // The IP address.
  std::string description;     // For example, "alice@host1 from 10.0.0.7 with certificate admin".
  bool administrator = false;  // A server may use its certificate (see net::MayServe), or TLS is off.
  bool anonymous = false;      // TLS is on, and it has presented no certificate.
  std::string pem{};           // Its certificate.
  std::string certificate{};   // The common name in its certificate.
};

// A unary method.
struct GrpcMethod {
  using Reply = std::function<void(std::string)>;

  std::string service;  // With its package.
  std::string name;
  bool for_administrators = true;
  // Runs on any thread, and must not block. It must call `reply` exactly once, from any thread.
  std::function<void(const Caller&, std::string_view request, Reply reply)> handle;
  // If any method has this flag, the port accepts connections without a certificate, for those methods only.
  bool for_anonymous_callers = false;
};

struct GrpcPortOptions {
  std::string address;  // "HOST:PORT". Port 0 means any free port.
  TlsFiles tls;
  int max_request = 0, max_reply = 0;                // Message size limits in bytes.
  Duration shutdown_timeout{};                       // How long the destructor waits for calls in flight.
  size_t max_connections = DefaultMaxConnections();  // One host may use half of them.
  // Encodes the reply to a call that the port rejects, because of the caller's certificate or its limits.
  std::function<std::string(const Status&)> encode_failure;
};

class GrpcPort {
 public:
  // Starts serving. Returns kUnavailable if the address cannot be bound,
  // and kInvalid if it is malformed or the TLS files are unusable.
  static Result<std::unique_ptr<GrpcPort>> Open(const GrpcPortOptions& options,
                                                std::vector<GrpcMethod> methods);
  ~GrpcPort();

  int port() const;
  // Sets what the health service reports for `service`, or by default for everything.
  void SetServing(bool serving, const std::string& service = {});

 private:
  struct Rep;
  explicit GrpcPort(std::unique_ptr<Rep> rep);
  std::unique_ptr<Rep> rep_;
};

}  // namespace curvefs::net
