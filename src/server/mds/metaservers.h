// The commands that the MDS sends to metaservers. Each carries the MDS epoch, and a metaserver rejects it if
// it has seen a higher one.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "common/base/loop.h"
#include "common/base/status.h"
#include "common/net/tls.h"
#include "meta/proto/copyset.pb.h"

namespace curvefs::mds {

// Calls and callbacks run on the loop, and each callback runs once, after the call has returned. `address` is
// the metaserver's gRPC address. The status is the one in the reply, or kTimedOut if there was no reply and
// the outcome is unknown. All commands are idempotent.
class Metaservers {
 public:
  using Done = std::function<void(Status)>;
  virtual ~Metaservers() = default;
  virtual void Create(const std::string& address, const proto::CreateCopysetRequest& request, Done done) = 0;
  virtual void Format(const std::string& address, const proto::FormatCopysetRequest& request, Done done) = 0;
  virtual void RequestHeartbeat(const std::string& address, Done done) = 0;
  // Succeeds if the metaserver `id` replies at the address within two seconds.
  virtual void Probe(const std::string& address, uint32_t id, Done done) = 0;
};

// Returns the gRPC implementation. `timeout` applies to each command. `loop` must outlive the result, whose
// destructor waits until all calls are cancelled.
Result<std::unique_ptr<Metaservers>> ConnectMetaservers(Loop& loop, Duration timeout,
                                                        const net::TlsFiles& tls);

}  // namespace curvefs::mds
