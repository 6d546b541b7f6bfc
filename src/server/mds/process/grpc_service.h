// The gRPC services of the MDS, with health checking and reflection.
//
// The health service reports SERVING for the process (the empty service name) while it runs, and for each
// named service only while this MDS is the leader.
#pragma once

#include <memory>
#include <string>

#include "common/base/loop.h"
#include "common/base/status.h"
#include "common/net/grpc/port.h"
#include "common/net/tls.h"
#include "server/mds/mds.h"

namespace curvefs::mds {

class GrpcService {
 public:
  // The maximum number of requests in progress. Further requests fail with kUnavailable.
  static constexpr int kMaxOpen = 4096;

  // Serves GetMdsReport on the loop, and then calls the function. The response is valid until then.
  using Reporter = std::function<void(proto::GetMdsReportResponse*, std::function<void()>)>;

  // Listens on "HOST:PORT"; port 0 chooses a free port. Requests run on `loop`, and are rejected while no Mds
  // is attached. `tls` must have all three files, or none for plain text. Returns kUnavailable if the address
  // cannot be bound, and kInvalid for bad TLS files.
  static Result<std::unique_ptr<GrpcService>> Listen(Loop& loop, const std::string& address,
                                                     const net::TlsFiles& tls, Reporter reporter,
                                                     bool invitations);
  // For tests, which call `methods` directly. The result supports only Attach and requests.
  static std::unique_ptr<GrpcService> WithoutPort(Loop& loop, Reporter reporter,
                                                  std::vector<net::GrpcMethod>* methods);
  // Completes the requests in progress. The loop must keep running until the destructor returns.
  virtual ~GrpcService() = default;

  virtual int port() const = 0;
  virtual void Attach(Mds* mds) = 0;  // Call on the loop. Null detaches the MDS.
  virtual void SetServing(bool leads) = 0;
  virtual void SetShuttingDown() = 0;  // Makes all health checks report NOT_SERVING, for a shutdown.
  virtual uint64_t requests() const = 0;
};

}  // namespace curvefs::mds
