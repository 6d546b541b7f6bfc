// Self-registration of metaservers, and membership updates that copyset leaders report.
#include <utility>

#include "meta/proto/log_position.h"
#include "server/mds/ops/operations.h"
#include "server/mds/schedule/placement.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMinToken = 16;

Result<std::string> ClusterUuid(StateTxn& txn, OpContext& context, const std::string& claimed_uuid) {
  const auto* cluster = txn.state().Find<proto::ClusterInfo>(kClusterKey);
  std::string uuid = cluster == nullptr ? "" : cluster->uuid();
  if (!claimed_uuid.empty() && claimed_uuid != uuid) {
    return Fail(
        Code::kNotPermitted,
        fmt::format("the metaserver belongs to cluster {}, but this MDS serves {}; check --mds. If etcd has "
                    "lost its data, do not erase the metaserver's directory, and run 'curvefs restore-mds'",
                    claimed_uuid, uuid.empty() ? "a new cluster" : "cluster " + uuid));
  }
  if (uuid.empty()) {
    uuid = NewUuid(context);
    proto::ClusterInfo info;
    info.set_uuid(uuid);
    txn.Put(std::move(info));
  }
  return uuid;
}

// Returns the id of the metaserver's server. Creates the server, its zone and its pool if necessary.
Result<uint32_t> ServerFor(StateTxn& txn, const proto::RegisterMetaserverRequest& request) {
  proto::CreatePoolRequest pool;
  pool.set_name(request.pool());
  proto::CreatePoolResponse pool_response;
  RETURN_IF_ERROR(CreatePool(txn, pool, &pool_response));
  proto::CreateZoneRequest zone;
  zone.set_pool_id(pool_response.pool().pool_id());
  zone.set_name(request.zone());
  proto::CreateZoneResponse zone_response;
  RETURN_IF_ERROR(CreateZone(txn, zone, &zone_response));
  proto::CreateServerRequest server;
  server.set_zone_id(zone_response.zone().zone_id());
  server.set_host_name(request.host_name());
  proto::CreateServerResponse server_response;
  RETURN_IF_ERROR(CreateServer(txn, server, &server_response));
  return server_response.server().server_id();
}

// Takes the address of a registering metaserver from one that is silent or no longer listens there. If the
// former is a new installation on the same machine, the latter's replicas are lost and are rebuilt at once.
void ReleaseAddress(StateTxn& txn, const OpContext& context,
                    const proto::RegisterMetaserverRequest& request) {
  const auto* self = txn.state().FindMetaserver(request.known_id());
  const bool is_new = self != nullptr && self->uuid() == request.uuid() && self->address().empty();
  for (const auto& [key, row] : txn.state().All<proto::Metaserver>()) {
    if (row.address().empty() || row.address() != request.address() || row.uuid() == request.uuid() ||
        (!request.verify_address() && !context.silent.contains(row.metaserver_id())))
      continue;
    proto::Metaserver moved = row;
    moved.set_replaced(is_new && self->server_id() == row.server_id());
    moved.clear_address();
    moved.clear_grpc_address();
    return txn.Put(std::move(moved));  // Addresses are unique.
  }
}

}  // namespace

Status JoinCluster(StateTxn& txn, OpContext& context, const proto::RegisterMetaserverRequest& request,
                   proto::RegisterMetaserverResponse* response) {
  if (request.zone().empty()) {
    for (const auto& [key, row] : txn.state().All<proto::Metaserver>()) {
      if (row.uuid() == request.uuid() && !row.token().empty())
        return {Code::kNotPermitted, "this metaserver registers itself and cannot be registered manually"};
    }
    return RegisterMetaserver(txn, request, response);
  }
  if (request.server_id() != 0)
    return {Code::kInvalid, "specify either a server id, or a zone and a host name, but not both"};
  if (request.token().size() < kMinToken || request.token().size() > kMaxText)
    return {Code::kInvalid, "a metaserver's registration token must have 16 to 4096 bytes"};
  ASSIGN_OR_RETURN(const std::string cluster, ClusterUuid(txn, context, request.cluster_uuid()));
  ReleaseAddress(txn, context, request);
  proto::RegisterMetaserverRequest on_server = request;
  // The first registration fixes the server, even if the host name changes later.
  for (const auto& [key, row] : txn.state().All<proto::Metaserver>()) {
    if (row.uuid() != request.uuid() || row.token() != request.token()) continue;
    const auto* zone = ZoneOf(txn.state(), row);
    if (zone != nullptr && zone->name() != request.zone())
      return {Code::kExists,
              fmt::format("this metaserver is registered in zone '{0}' and cannot move; start it with "
                          "--zone {0}, or with an empty directory",
                          zone->name())};
    on_server.set_server_id(row.server_id());
  }
  if (on_server.server_id() == 0) {
    ASSIGN_OR_RETURN(const uint32_t server, ServerFor(txn, request));
    on_server.set_server_id(server);
  }
  RETURN_IF_ERROR(RegisterMetaserver(txn, on_server, response));
  proto::Metaserver& row = *response->mutable_metaserver();
  if (!row.token().empty() && row.token() != request.token()) {
    return {Code::kNotPermitted,
            fmt::format(
                "metaserver {} is registered with another token, so this process is a copy or an impostor; "
                "start it with an empty directory",
                row.metaserver_id())};
  }
  if (row.token().empty()) {
    row.set_token(request.token());
    txn.Put(row);
  }
  row.clear_token();
  response->set_cluster_uuid(cluster);
  return {};
}

Status ReportLogPosition(StateTxn& txn, const proto::ReportLogPositionRequest& request,
                         proto::ReportLogPositionResponse* response) {
  const std::string name = "metaserver " + std::to_string(request.metaserver_id());
  const auto* row = txn.state().FindMetaserver(request.metaserver_id());
  if (row == nullptr) return {Code::kNotFound, name + " is not registered"};
  if (row->token().empty() || row->token() != request.token())
    return {Code::kNotPermitted, name + " is registered with a different token"};
  *response->mutable_recorded() = row->log_position();
  if (proto::UpdateLogPosition(request.report(), response->mutable_recorded()))
    txn.Update(row, [&](auto& updated) { *updated.mutable_log_position() = response->recorded(); });
  return {};
}

Status RecordMembers(StateTxn& txn, uint32_t id, const PeerList& peers) {
  const auto* found = txn.state().FindCopyset(id);
  if (found == nullptr) return {Code::kNotFound, fmt::format("copyset {} does not exist", id)};
  proto::Copyset copyset = *found;
  *copyset.mutable_peer() = peers;
  FillAddresses(txn.state(), &copyset);
  copyset.set_epoch(copyset.epoch() + 1);
  txn.Put(std::move(copyset));
  return {};
}

void FillAddresses(const State& state, proto::Copyset* copyset) {
  for (auto& peer : *copyset->mutable_peer()) {
    const auto* at = state.FindHost(peer.replica_id());
    if (at != nullptr && !at->address().empty()) peer.set_address(at->address());
  }
}

}  // namespace curvefs::mds
