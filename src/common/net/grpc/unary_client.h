// UnaryClient makes blocking unary gRPC calls. It uses nghttp2 instead of the gRPC library, whose threads and
// global state do not survive fork(2) (docs/design/client.md). The protocol is that of "gRPC over HTTP2",
// doc/PROTOCOL-HTTP2.md in the gRPC repository.
//
// Thread-safe. The calling thread does all I/O. Each concurrent call has a connection of its own, and idle
// connections are reused.
#pragma once

#include <atomic>
#include <map>
#include <memory>
#include <string>
#include <string_view>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "common/net/hello.h"
#include "common/net/tls.h"

namespace curvefs::net {

// The request metadata in which a client names its user, as USER@HOST. Servers cannot verify it.
inline constexpr char kUserMetadataKey[] = "curvefs-user";

// Returns the message of a gRPC call that got no reply, with a hint appended if it suggests a TLS
// misconfiguration. `tls` is whether this process uses TLS.
std::string DescribeGrpcFailure(std::string text, bool tls);

class UnaryClient {
 public:
  // `tls` is null for plaintext. `user` is the value of kUserMetadataKey, in printable ASCII.
  // If `fingerprint` is not empty, it identifies the servers instead of their names; see TlsStream.
  UnaryClient(std::shared_ptr<TlsContext> tls, std::string user, std::string fingerprint = {});
  ~UnaryClient();

  // Sends an encoded message to `path`, such as "/package.Service/Method", and returns the encoded reply. The
  // request is repeated if an idle connection turns out to be closed, so it must be idempotent. The timeout
  // does not limit the lookup of a host name.
  //
  // Returns kTimedOut, kInterrupted after Stop, kNotSupported if the server lacks the method, and otherwise
  // kUnavailable.
  Result<std::string> Call(const Address& server, const std::string& path, std::string_view request,
                           Duration timeout);
  // Fails all current and future calls.
  void Stop() { stopped_ = true; }

 private:
  class Channel;

  const std::shared_ptr<TlsContext> tls_;
  const std::string user_, fingerprint_;
  std::atomic<bool> stopped_{false};
  Mutex mu_;                                                                      // A leaf lock.
  std::map<std::string, std::unique_ptr<Channel>> idle_ CURVEFS_GUARDED_BY(mu_);  // By address.
};

}  // namespace curvefs::net
