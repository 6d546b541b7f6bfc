// Inspects and changes copysets directly on the metaservers, without the MDS.
#pragma once

#include <chrono>
#include <cstdint>
#include <string>
#include <utility>

#include "client/cluster/rpc/admin_client.h"
#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/net/tls.h"
#include "meta/proto/copyset.pb.h"

namespace curvefs::admin {

struct CopysetAdminOptions {
  std::string server = "127.0.0.1:8200";  // The metaserver that receives the requests.
  std::string cluster;                    // The cluster name that the metaservers were started with, if any.
  net::TlsFiles tls;                      // Either all three files or none.
  Duration timeout = std::chrono::seconds(10);
  uint64_t mds_epoch = 0;  // The MDS leadership epoch to send with each request. 0 means none.
  // If not empty, ChangePeers and Destroy fail unless the copyset has this UUID.
  std::string copyset_uuid;
};

enum class PeerChange { kAddLearner, kPromote, kRemove };

// Each method opens its own connections. Methods that need the leader return kNotLeader if `server` is not
// the leader.
class CopysetAdmin {
 public:
  explicit CopysetAdmin(CopysetAdminOptions options) : options_(std::move(options)) {}

  // Returns all replicas on the metaserver, including those that could not be opened.
  Result<proto::ListCopysetsResponse> ListReplicas() const;
  Result<proto::CopysetStatus> GetStatus(uint64_t copyset) const;
  // Returns a hash of the replica's state. Replicas with the same applied index have the same digest.
  Result<proto::GetStateDigestResponse> GetDigest(uint64_t copyset) const;

  // Needs the leader. For kAddLearner with a nonempty `address`, first creates the replica on that
  // metaserver.
  Status ChangePeers(uint64_t copyset, PeerChange change, uint64_t replica, const std::string& address) const;
  // Needs the leader. Starts the transfer without waiting for it to complete.
  Status TransferLeader(uint64_t copyset, uint64_t replica) const;
  // Starts writing a checkpoint without waiting for it to complete.
  Status StartSnapshot(uint64_t copyset) const;
  // Deletes the metaserver's replica. Without `force`, fails if the replica is still a member of the copyset.
  Status Destroy(uint64_t copyset, bool force) const;
  // Permanently deletes a file system from a shared copyset. Needs the leader. Fails with kNotFound if the
  // copyset does not have it, and with kNotPermitted if it has another UUID.
  Status DropFileSystem(uint64_t copyset, uint32_t fs, const std::string& fs_uuid) const;

 private:
  Result<client::AdminClient> Connect(const std::string& server) const;
  proto::CopysetRequestHeader MakeHeader(uint64_t copyset) const;
  // Also identifies the copyset by its UUIDs, which the metaserver then checks.
  Result<proto::CopysetRequestHeader> MakeHeaderWithUuids(client::AdminClient& server,
                                                          uint64_t copyset) const;
  template <typename Response, typename Request>
  Result<Response> Call(client::AdminCall call, uint64_t copyset, Request request) const;

  CopysetAdminOptions options_;
};

}  // namespace curvefs::admin
