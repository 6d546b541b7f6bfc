// TLS credentials for gRPC, with the same files and rules as the RPC transport (see common/net/tls.h). This
// header exposes gRPC, so include it only from .cc files.
#pragma once

#include <grpcpp/grpcpp.h>

#include <memory>
#include <string>

#include "common/base/status.h"
#include "common/net/tls.h"

namespace curvefs::net {

// Returns client credentials that present tls.cert and trust only tls.ca, or plaintext credentials if no file
// is given. With `anonymous`, the certificate and key may be omitted, for servers that do not require them
// (etcd). Returns kInvalid if the files are unusable.
Result<std::shared_ptr<grpc::ChannelCredentials>> MakeChannelCredentials(const TlsFiles& tls,
                                                                         bool anonymous = false);

// Returns server credentials that require a client certificate from tls.ca, or plaintext credentials if no
// file is given. With `anonymous`, a client may also present no certificate. Returns kInvalid if the files
// are unusable.
Result<std::shared_ptr<grpc::ServerCredentials>> MakeServerCredentials(const TlsFiles& tls, bool anonymous);

}  // namespace curvefs::net
