// Serves MetaServerService and CopysetService over gRPC, together with the health and reflection services.
// This header does not include gRPC's headers, which are slow to compile.
#pragma once

#include <memory>
#include <string>

#include "common/base/status.h"
#include "common/net/tls.h"

namespace curvefs::metaserver {

class MetaServer;

class GrpcService {
 public:
  // Listens on `address` ("HOST:PORT"; port 0 picks a free port). `tls` must name all three files or none.
  // `server` must outlive the service. Fails with kUnavailable if the address cannot be bound, and with
  // kInvalid for bad TLS files.
  static Result<std::unique_ptr<GrpcService>> Start(MetaServer& server, const std::string& address,
                                                    const net::TlsFiles& tls = {});
  virtual ~GrpcService() = default;  // Cancels the calls in flight.

  virtual int port() const = 0;
  // Sets the status that the health service reports. It is initially true.
  virtual void SetServing(bool serving) = 0;
};

}  // namespace curvefs::metaserver
