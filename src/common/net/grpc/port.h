// GrpcPort: a gRPC server with the health and reflection services and per-host resource limits. See ADR 0031.
// This header exposes gRPC, so include it only from .cc files.
#pragma once

#include <grpcpp/grpcpp.h>
#include <grpcpp/health_check_service_interface.h>

#include <memory>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/net/host_limit.h"
#include "common/net/tls.h"

namespace curvefs::net {

struct GrpcPortOptions {
  std::string address;  // "HOST:PORT". Port 0 means any free port.
  TlsFiles tls;
  int max_request = 0, max_reply = 0;                // Message size limits in bytes.
  Duration shutdown_timeout{};                       // How long the destructor waits for calls in flight.
  size_t max_connections = DefaultMaxConnections();  // One host may use half of them.
};

class GrpcPort {
 public:
  // Starts serving. `services` must outlive the port. Returns kUnavailable if the address cannot be bound,
  // and kInvalid if it is malformed or the TLS files are unusable.
  static Result<std::unique_ptr<GrpcPort>> Open(const GrpcPortOptions& options,
                                                const std::vector<grpc::Service*>& services);
  ~GrpcPort();

  int port() const;
  grpc::HealthCheckServiceInterface& health() const;

 private:
  struct Rep;
  explicit GrpcPort(std::unique_ptr<Rep> rep);
  std::unique_ptr<Rep> rep_;
};

// Per-host limits on calls in flight.
struct CallLimits {
  HostLimit calls{1'024};
  HostLimit requests{128 << 20}, replies{128 << 20};  // In bytes.
};

// A unary call that counts against its host's limits until its reply has been sent. It then deletes itself.
class LimitedCall final : public grpc::ServerUnaryReactor {
 public:
  LimitedCall(const CallLimits& limits, const grpc::ServerContextBase& context)
      : limits_(limits), peer_(context.peer()) {}

  // Reserve the call and its request, and later its reply. Both return kUnavailable if the host is over a
  // limit. The handler must then reply with that error instead and call Finish.
  Status Begin(size_t request_bytes);
  Status ReserveReply(size_t bytes);
  const std::string& peer() const { return peer_; }

 private:
  void OnDone() override { delete this; }

  const CallLimits& limits_;
  const std::string peer_;
  HostLimit::Share call_, request_, reply_;
};

}  // namespace curvefs::net
