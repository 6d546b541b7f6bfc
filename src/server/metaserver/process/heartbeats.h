// Heartbeats registers a metaserver with the MDS, periodically reports its replicas, and executes the
// commands in the replies. It runs on its own thread. The metaserver keeps serving while the MDS is down.
//
//   auto id = Heartbeats::Identify(options);
//   ... start the MetaServer with *id ...
//   auto heartbeats = Heartbeats::Start(options, server, grpc_address);
#pragma once

#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "common/base/mutex.h"
#include "server/metaserver/process/last_ids.h"
#include "server/metaserver/process/mds_link.h"
#include "server/metaserver/process/registration.h"
#include "server/metaserver/process/server.h"

namespace curvefs::metaserver {

struct MdsOptions {
  std::vector<std::string> mds;  // The HOST:PORT of each MDS. Empty if the cluster has none.
  std::string dir;
  std::string pool, zone, host_name;
  std::string version;
  net::TlsFiles tls;  // All three files or none.
};

class Heartbeats {
 public:
  // Returns the id of this metaserver. A new metaserver gets it from the MDS and stores it in its directory.
  // It waits without limit for an MDS leader, and logs why. Fails with kNotPermitted, kInvalid or kExists if
  // the MDS rejects the registration.
  static Result<MetaserverId> Identify(const MdsOptions& options);
  // Registers the server's addresses with the MDS and starts the thread. Fails if the MDS rejects them. If
  // the MDS is only unreachable, the thread keeps retrying. `server` must outlive the result.
  static Result<std::unique_ptr<Heartbeats>> Start(MdsOptions options, MetaServer& server,
                                                   std::string grpc_address);
  ~Heartbeats();

 private:
  Heartbeats(MdsOptions options, MetaServer& server, std::string grpc_address);
  void Run(bool registered);
  Status Register(Duration limit);
  Status SendHeartbeat(Duration* interval);
  void StoreAccess(const proto::HeartbeatResponse& response, const proto::HeartbeatRequest& sent);
  void StoreMdsState(const std::string& copy, const proto::HeartbeatRequest& sent);
  void ExecuteCommand(const proto::HeartbeatCommand& command);
  std::string CallServer(uint16_t method, const std::string& request);

  const MdsOptions options_;
  MetaServer& server_;
  const std::string grpc_address_;
  Registration registration_;
  std::unique_ptr<MdsLink> link_;
  LastIds last_ids_;
  uint64_t mds_state_hash_ = 0;    // Of the copy that this process has stored.
  proto::MdsStateCopy mds_state_;  // The stored copy, without its rows.
  // The last access rules of the MDS that were stored, and their digest, which is empty until then.
  proto::AccessRules mds_access_;
  std::string access_digest_;

  Mutex mu_;
  CondVar changed_;
  bool stopping_ CURVEFS_GUARDED_BY(mu_) = false;
  bool requested_ CURVEFS_GUARDED_BY(mu_) = false;  // The next heartbeat is due now.
  std::thread thread_;
};

// Returns a witness that calls the leading MDS. Requires that Heartbeats::Identify has succeeded. Does not
// contact the MDS. Errors: kInvalid for unusable TLS files, and those of reading the registration.
Result<std::shared_ptr<MdsWitness>> MakeMdsWitness(const MdsOptions& options);

}  // namespace curvefs::metaserver
