// A Coordinator on etcd 3.4 or later, using its gRPC API (src/meta/proto/etcd.proto).
//
// It uses one endpoint at a time. If that does not reply, reads, lease renewals and watches fail over to the
// next endpoint and retry until their timeout. A commit that may have been sent is not retried: it fails with
// kTimedOut, and the next call uses another endpoint.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "common/base/loop.h"
#include "common/net/tls.h"
#include "server/mds/etcd/coordinator.h"

namespace curvefs::mds {

struct EtcdOptions {
  std::vector<std::string> endpoints;  // HOST:PORT of etcd's --listen-client-urls; at least one.
  // Set `ca` for TLS, and also `cert` and `key` for mutual TLS. Leave it empty for plain text.
  net::TlsFiles tls;
  Duration attempt = std::chrono::seconds(2);  // The timeout for one endpoint.
};

// Returns a coordinator that connects on first use. `loop` must outlive it, and its destructor waits until
// all calls are cancelled. Returns kInvalid if there are no endpoints or a TLS file cannot be read.
Result<std::unique_ptr<Coordinator>> ConnectEtcd(Loop& loop, EtcdOptions options);

}  // namespace curvefs::mds
