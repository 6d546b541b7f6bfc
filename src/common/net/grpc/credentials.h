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
// file is given. Returns kInvalid if the files are unusable.
Result<std::shared_ptr<grpc::ServerCredentials>> MakeServerCredentials(const TlsFiles& tls);

// Returns true if the caller's certificate may be used by a server (see net::MayServe), or if TLS is off.
bool PeerMayServe(const grpc::ServerContextBase& context);

struct Caller {
  std::string address;         // The IP address.
  std::string description;     // For example, "alice@host1 from 10.0.0.7 with certificate admin".
  bool administrator = false;  // See PeerMayServe.
};
Caller CallerOf(const grpc::ServerContextBase& context);

}  // namespace curvefs::net
