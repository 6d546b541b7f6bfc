// MdsClient makes blocking gRPC calls to the MDS of a cluster. It finds the leader among the configured
// addresses and those that they hint at, and retries while no leader replies.
//
// A request may be executed twice, so the MDS services are idempotent (mds.proto, topology.proto). A repeated
// deletion can return kNotFound, which a caller that knows the object existed should treat as success.
//
// With the credentials of an invitation, calls also renew the certificate and the list of servers.
//
// Thread-safe.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "common/net/hello.h"
#include "common/net/tls.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::client {

struct MdsClientOptions {
  std::vector<net::Address> servers;                 // At least one.
  net::TlsFiles tls;                                 // All three files, or none.
  Duration attempt_limit = std::chrono::seconds(3);  // The timeout of one attempt at one MDS.
  Duration timeout = std::chrono::seconds(30);       // The timeout of a call. It should exceed an election.
  // A call fails sooner if, for this long, no MDS replies at all or the leader reports kUnavailable.
  Duration silence = std::chrono::seconds(5);
  // Replaces `tls`: the client has no certificate, and accepts servers of the authority with this
  // fingerprint.
  std::string authority{};
  bool exact_servers = false;  // Ignores net::ReadKnownServers, in order to ask one particular MDS.
};

// Parses "HOST:PORT,HOST:PORT,...". Returns kInvalid if the text is malformed or empty.
Result<std::vector<net::Address>> ParseMdsList(std::string_view text);

// The result of probing one MDS.
struct MdsProbe {
  std::string address;
  Status answers;  // OK if the MDS replied.
  bool leads = false;
  std::string leader;  // The address of the leader according to this MDS, or empty.
};

class MdsClient {
 public:
  // Returns kInvalid if no server is given or the TLS files are unusable. Connects only if `tls` belongs to
  // an invitation and has no valid certificate, and then returns the errors of Enrollment::Renew.
  static Result<std::unique_ptr<MdsClient>> Create(MdsClientOptions options);
  ~MdsClient();

  // Calls `method`, such as "MdsService/GetFsInfo". Besides the errors of the operation, returns kUnavailable
  // if no leader replied, in which case the outcome is unknown, and kInterrupted after Stop().
  template <typename Response, typename Request>
  Result<Response> Call(std::string_view method, const Request& request) {
    const std::string encoded = request.SerializeAsString();
    if (!Request().ParseFromString(encoded))
      return Fail(Code::kInvalid, "names and paths that are sent to the MDS must be valid UTF-8");
    ASSIGN_OR_RETURN(const std::string bytes, CallLeader(method, encoded));
    Response response;
    if (!response.ParseFromString(bytes))
      return Fail(Code::kIo,
                  "cannot parse a reply from the MDS; check that it runs the same version of CurveFS");
    if (Status s = StatusOf(response.header()); !s.ok()) return Fail(std::move(s));
    return response;
  }

  // Probes all known servers in parallel, once each, for at most `attempt_limit`.
  std::vector<MdsProbe> Probe();
  // Returns the address of the MDS that served the last call as leader, or an empty string.
  std::string leader();

  // Renews the credentials of an invitation if that is due, or if they do not have this digest. See
  // RefreshSessionResponse.enrollment_digest. Returns true if it has renewed them.
  bool RenewCredentials(std::optional<uint64_t> digest = std::nullopt);

  // Fails all current and future calls.
  void Stop();

 private:
  struct Impl;
  MdsClient(MdsClientOptions options, std::unique_ptr<Impl> impl);
  Result<std::string> CallLeader(std::string_view method, const std::string& bytes);

  const MdsClientOptions options_;
  std::unique_ptr<Impl> impl_;
};

}  // namespace curvefs::client
