// A blocking client for the administrative RPCs (CopysetService) of one metaserver.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "common/base/format.h"
#include "common/base/status.h"
#include "common/net/blocking_client.h"
#include "common/net/tls.h"
#include "meta/proto/copyset.pb.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::client {

// The frame types of the administrative RPCs. They must match server/metaserver/process/admin_calls.cc.
enum class AdminCall : uint16_t {
  kCreate = 1024,
  kStatus = 1025,
  kList = 1026,
  kChangePeers = 1027,
  kTransfer = 1028,
  kSnapshot = 1029,
  kDestroy = 1030,
  kDigest = 1031,
  kFormat = 1032,
  kDropFileSystem = 1033,
  kSetLimits = 1040,
  kTakeOverStore = 1060,
  kGetBacklog = 1070,
  kScrub = 1080,
  kListSessions = 1081,
  kInspectInodes = 1082,
  kInspectDirectory = 1083,
  kInspectRetention = 1084,
};

class AdminClient {
 public:
  // Creates a client for the metaserver at `server` (HOST:PORT) without connecting to it. `tls` names all
  // three files, or none for a cluster without TLS. `deadline` limits each call. Returns kInvalid if the
  // address or the TLS files are invalid.
  static Result<AdminClient> To(const std::string& server, const std::string& cluster,
                                const net::TlsFiles& tls, Duration deadline);

  // Sends one request and waits for the reply. It does not follow redirects: the message of a kNotLeader
  // error names the leader, if the metaserver knows it.
  template <typename Response, typename Request>
  Result<Response> Call(AdminCall call, const Request& request) {
    ASSIGN_OR_RETURN(const std::string bytes, client_->Call(static_cast<net::FrameType>(call),
                                                            request.SerializeAsString(), deadline_));
    Response response;
    if (!response.ParseFromString(bytes))
      return Fail(Code::kCorrupt, fmt::format("failed to parse the reply from metaserver {}", server_));
    if (Status s = StatusOf(response.header()); !s.ok()) return Fail(AnnotateError(s, response.header()));
    return response;
  }
  const std::string& server() const { return server_; }

 private:
  AdminClient() = default;
  Status AnnotateError(const Status& status, const proto::ResponseHeader& header) const;

  std::string server_;
  Duration deadline_{};
  std::unique_ptr<net::BlockingClient> client_;
};

}  // namespace curvefs::client
