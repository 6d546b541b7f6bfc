// Serves MetaServerService and CopysetService over gRPC, together with the health and reflection services.
#pragma once

#include <memory>
#include <string>

#include "common/base/status.h"
#include "common/net/grpc/port.h"

namespace curvefs::metaserver {

class MetaServer;

// Listens on `address`, and returns the errors of GrpcPort::Open. `server` must outlive the port.
Result<std::unique_ptr<net::GrpcPort>> ServeGrpc(MetaServer& server, const std::string& address,
                                                 const net::TlsFiles& tls = {});

}  // namespace curvefs::metaserver
