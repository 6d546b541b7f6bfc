// MdsLink is a metaserver's gRPC client for the MDS leader. This header does not include gRPC's headers.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/net/tls.h"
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
  virtual ~MdsLink() = default;

  virtual Status Register(const proto::RegisterMetaserverRequest& request,
                          proto::RegisterMetaserverResponse* response, Duration limit) = 0;
  virtual Status Heartbeat(const proto::HeartbeatRequest& request, proto::HeartbeatResponse* response,
                           Duration limit) = 0;
  virtual Status ReportLogPosition(const proto::ReportLogPositionRequest& request,
                                   proto::ReportLogPositionResponse* response, Duration limit) = 0;
  // Makes the call in flight and all later calls fail with kInterrupted.
  virtual void Cancel() = 0;
};

}  // namespace curvefs::metaserver
