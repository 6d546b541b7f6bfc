#include "tools/admin/copysets.h"

#include "common/base/format.h"
#include "tools/admin/cluster.h"

namespace curvefs::admin {

using client::AdminCall;

Result<client::AdminClient> CopysetAdmin::Connect(const std::string& server) const {
  return client::AdminClient::To(server, options_.cluster, options_.tls, options_.timeout);
}

proto::CopysetRequestHeader CopysetAdmin::MakeHeader(uint64_t copyset) const {
  proto::CopysetRequestHeader header;
  header.set_copyset_id(copyset);
  header.set_mds_epoch(options_.mds_epoch);
  return header;
}

Result<proto::CopysetRequestHeader> CopysetAdmin::MakeHeaderWithUuids(client::AdminClient& server,
                                                                      uint64_t copyset) const {
  // Unlike GetCopysetStatus, the list includes replicas that could not be opened.
  ASSIGN_OR_RETURN(const auto list,
                   server.Call<proto::ListCopysetsResponse>(AdminCall::kList, proto::ListCopysetsRequest()));
  proto::CopysetRequestHeader header = MakeHeader(copyset);
  for (const auto& status : list.status()) {
    if (status.copyset_id() != copyset) continue;
    header.set_copyset_uuid(options_.copyset_uuid.empty() ? status.copyset_uuid() : options_.copyset_uuid);
    header.set_fs_uuid(status.fs_uuid());
  }
  return header;
}

template <typename Response, typename Request>
Result<Response> CopysetAdmin::Call(AdminCall call, uint64_t copyset, Request request) const {
  ASSIGN_OR_RETURN(client::AdminClient server, Connect(options_.server));
  *request.mutable_header() = MakeHeader(copyset);
  return server.Call<Response>(call, request);
}

Result<proto::ListCopysetsResponse> CopysetAdmin::ListReplicas() const {
  return Call<proto::ListCopysetsResponse>(AdminCall::kList, 0, proto::ListCopysetsRequest());
}

Result<proto::CopysetStatus> CopysetAdmin::GetStatus(uint64_t copyset) const {
  ASSIGN_OR_RETURN(const auto reply, Call<proto::GetCopysetStatusResponse>(AdminCall::kStatus, copyset,
                                                                           proto::GetCopysetStatusRequest()));
  return reply.status();
}

Result<proto::GetStateDigestResponse> CopysetAdmin::GetDigest(uint64_t copyset) const {
  return Call<proto::GetStateDigestResponse>(AdminCall::kDigest, copyset, proto::GetStateDigestRequest());
}

Status CopysetAdmin::ChangePeers(uint64_t copyset, PeerChange change, uint64_t replica,
                                 const std::string& address) const {
  ASSIGN_OR_RETURN(client::AdminClient leader, Connect(options_.server));
  proto::ChangePeersRequest request;
  ASSIGN_OR_RETURN(*request.mutable_header(), MakeHeaderWithUuids(leader, copyset));
  request.set_change(change == PeerChange::kAddLearner ? proto::ADD_LEARNER
                     : change == PeerChange::kPromote  ? proto::PROMOTE
                                                       : proto::REMOVE);
  request.mutable_peer()->set_replica_id(replica);
  request.mutable_peer()->set_address(address);
  if (change == PeerChange::kAddLearner && !address.empty()) {
    // The replica must exist before it becomes a member. It starts empty and catches up from the leader.
    proto::GetCopysetStatusRequest get;
    *get.mutable_header() = request.header();
    ASSIGN_OR_RETURN(const auto reply, leader.Call<proto::GetCopysetStatusResponse>(AdminCall::kStatus, get));
    ASSIGN_OR_RETURN(client::AdminClient target, Connect(address));
    proto::CreateCopysetRequest join;
    *join.mutable_header() = request.header();
    join.set_hash_seed(reply.status().hash_seed());
    join.set_replica_id(replica);
    join.set_fs_id(reply.status().fs_id());
    RETURN_IF_ERROR(StatusOnly(target.Call<proto::CreateCopysetResponse>(AdminCall::kCreate, join)));
  }
  return StatusOnly(leader.Call<proto::ChangePeersResponse>(AdminCall::kChangePeers, request));
}

Status CopysetAdmin::TransferLeader(uint64_t copyset, uint64_t replica) const {
  proto::TransferLeaderRequest request;
  request.set_replica_id(replica);
  return StatusOnly(Call<proto::TransferLeaderResponse>(AdminCall::kTransfer, copyset, request));
}

Status CopysetAdmin::StartSnapshot(uint64_t copyset) const {
  return StatusOnly(
      Call<proto::SnapshotCopysetResponse>(AdminCall::kSnapshot, copyset, proto::SnapshotCopysetRequest()));
}

Status CopysetAdmin::Destroy(uint64_t copyset, bool force) const {
  ASSIGN_OR_RETURN(client::AdminClient server, Connect(options_.server));
  proto::DestroyCopysetRequest request;
  ASSIGN_OR_RETURN(*request.mutable_header(), MakeHeaderWithUuids(server, copyset));
  request.set_force(force);
  return StatusOnly(server.Call<proto::DestroyCopysetResponse>(AdminCall::kDestroy, request));
}

Status CopysetAdmin::DropFileSystem(uint64_t copyset, uint32_t fs, const std::string& fs_uuid) const {
  ASSIGN_OR_RETURN(client::AdminClient server, Connect(options_.server));
  proto::GetCopysetStatusRequest get;
  *get.mutable_header() = MakeHeader(copyset);
  get.mutable_header()->set_fs_id(fs);
  ASSIGN_OR_RETURN(const auto found, server.Call<proto::GetCopysetStatusResponse>(AdminCall::kStatus, get));
  if (found.status().fs_id() != fs)
    return {Code::kNotFound, fmt::format("copyset {} does not hold file system {}", copyset, fs)};
  proto::DropFileSystemRequest request;
  *request.mutable_header() = get.header();
  request.mutable_header()->set_copyset_uuid(found.status().copyset_uuid());
  request.mutable_header()->set_fs_uuid(fs_uuid);
  return StatusOnly(server.Call<proto::DropFileSystemResponse>(AdminCall::kDropFileSystem, request));
}

}  // namespace curvefs::admin
