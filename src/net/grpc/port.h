// GrpcPort: serves gRPC with health and reflection, within bounds (docs/adr/0031-shares-of-machines.md). For
// .cc files alone: it shows gRPC.
#pragma once

#include <grpcpp/grpcpp.h>
#include <grpcpp/health_check_service_interface.h>

#include <memory>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "net/host_limit.h"
#include "net/tls.h"

namespace curvefs::net {

struct GrpcPortOptions {
  std::string address;  // "HOST:PORT", port 0: any
  TlsFiles tls;
  int max_request = 0, max_answer = 0;         // bytes
  Duration end_limit{};                        // that answers under way are waited for at the end
  size_t max_connections = MostConnections();  // half of them of one machine
};

class GrpcPort {
 public:
  // `services` outlive it. kUnavailable: the address is not to be had; kInvalid: it is none, or as LoadTls.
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

// What the calls of one machine may hold.
struct CallLimits {
  HostLimit calls{1'024};
  HostLimit requests{128 << 20}, answers{128 << 20};  // bytes
};

// A call, which counts for its machine until its answer has left. It deletes itself then.
class LimitedCall final : public grpc::ServerUnaryReactor {
 public:
  LimitedCall(const CallLimits& limits, const grpc::ServerContextBase& context)
      : limits_(limits), peer_(context.peer()) {}

  // kUnavailable: not now; say so in its place, and Finish.
  Status Begin(size_t request_bytes);
  Status MayAnswer(size_t bytes);
  const std::string& peer() const { return peer_; }

 private:
  void OnDone() override { delete this; }

  const CallLimits& limits_;
  const std::string peer_;
  HostLimit::Share call_, request_, answer_;
};

}  // namespace curvefs::net
