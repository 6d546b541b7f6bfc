// MdsLink is a metaserver's gRPC client for the MDS leader.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/net/grpc/unary_client.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/topology.pb.h"

namespace curvefs::metaserver {

// A call tries the last known leader first, then follows leader hints and tries the other addresses. It
// blocks until a leader replies, or fails with kUnavailable after `limit`. All calls are idempotent. Only
// Cancel is thread-safe.
class MdsLink {
 public:
  // `addresses` has the HOST:PORT of at least one MDS. `tls` must name all three files or none; unusable
  // files give kInvalid.
  static Result<std::unique_ptr<MdsLink>> Create(std::vector<std::string> addresses,
                                                 const net::TlsFiles& tls);

  Status Register(const proto::RegisterMetaserverRequest& request,
                  proto::RegisterMetaserverResponse* response, Duration limit);
  Status Heartbeat(const proto::HeartbeatRequest& request, proto::HeartbeatResponse* response,
                   Duration limit);
  Status ReportLogPosition(const proto::ReportLogPositionRequest& request,
                           proto::ReportLogPositionResponse* response, Duration limit);
  // Makes the call in flight and all later calls fail with kInterrupted.
  void Cancel() { client_.Stop(); }

 private:
  MdsLink(std::vector<std::string> addresses, std::shared_ptr<net::TlsContext> tls, net::TlsFiles files)
      : tls_files_(std::move(files)),
        client_(std::move(tls), "metaserver"),
        addresses_(std::move(addresses)),
        configured_(addresses_.size()) {}

  template <typename Response>
  Status CallLeader(const std::string& method, const google::protobuf::Message& request, Response* response,
                    Duration limit);
  void Follow(const std::string& hint);

  const net::TlsFiles tls_files_;
  net::UnaryClient client_;
  std::vector<std::string> addresses_;
  size_t configured_;  // The later addresses come from leader hints.
  size_t at_ = 0;
};

}  // namespace curvefs::metaserver
