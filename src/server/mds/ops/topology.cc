// The topology: a pool contains zones, a zone contains servers, and a server runs metaservers.
#include <algorithm>
#include <utility>

#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

Status CheckText(const std::string& text, const char* what) {
  if (text.empty() || text.size() > kMaxText)
    return {Code::kInvalid, fmt::format("{} must have 1 to 4096 bytes", what)};
  return {};
}

// Returns the first row that satisfies the predicate, or null.
template <typename Row, typename F>
const Row* FindIf(const State& state, F is) {
  for (const auto& [key, row] : state.All<Row>()) {
    if (is(row)) return &row;
  }
  return nullptr;
}

template <typename Row>
Status Delete(StateTxn& txn, const std::string& key, const std::string& what) {
  const Row* found = txn.state().Find<Row>(key);
  if (found == nullptr) return {Code::kNotFound, "the " + what + " does not exist"};
  txn.Remove(*found);
  return {};
}

}  // namespace

Status CreatePool(StateTxn& txn, const proto::CreatePoolRequest& request,
                  proto::CreatePoolResponse* response) {
  RETURN_IF_ERROR(CheckText(request.name(), "the name of a pool"));
  const auto* existing =
      FindIf<proto::Pool>(txn.state(), [&](const auto& p) { return p.name() == request.name(); });
  proto::Pool& pool = *response->mutable_pool();
  if (existing != nullptr) {
    pool = *existing;
    return {};
  }
  pool.set_pool_id(static_cast<uint32_t>(txn.NextIds(kPoolIds)));
  pool.set_name(request.name());
  txn.Put(pool);
  return {};
}

Status DeletePool(StateTxn& txn, const proto::DeletePoolRequest& request) {
  if (FindIf<proto::Zone>(txn.state(), [&](const auto& z) { return z.pool_id() == request.pool_id(); }))
    return {Code::kNotEmpty, "the pool still contains zones; delete them first"};
  return Delete<proto::Pool>(txn, PoolKey(request.pool_id()), "pool");
}

Status CreateZone(StateTxn& txn, const proto::CreateZoneRequest& request,
                  proto::CreateZoneResponse* response) {
  RETURN_IF_ERROR(CheckText(request.name(), "the name of a zone"));
  if (txn.state().Find<proto::Pool>(PoolKey(request.pool_id())) == nullptr)
    return {Code::kNotFound, fmt::format("pool {} does not exist", request.pool_id())};
  const auto* existing = FindIf<proto::Zone>(txn.state(), [&](const auto& z) {
    return z.pool_id() == request.pool_id() && z.name() == request.name();
  });
  proto::Zone& zone = *response->mutable_zone();
  if (existing != nullptr) {
    zone = *existing;
    return {};
  }
  zone.set_zone_id(static_cast<uint32_t>(txn.NextIds(kZoneIds)));
  zone.set_pool_id(request.pool_id());
  zone.set_name(request.name());
  txn.Put(zone);
  return {};
}

Status DeleteZone(StateTxn& txn, const proto::DeleteZoneRequest& request) {
  if (FindIf<proto::Server>(txn.state(), [&](const auto& s) { return s.zone_id() == request.zone_id(); }))
    return {Code::kNotEmpty, "the zone still contains servers; delete them first"};
  return Delete<proto::Zone>(txn, ZoneKey(request.zone_id()), "zone");
}

Status CreateServer(StateTxn& txn, const proto::CreateServerRequest& request,
                    proto::CreateServerResponse* response) {
  RETURN_IF_ERROR(CheckText(request.host_name(), "the name of a server"));
  if (txn.state().Find<proto::Zone>(ZoneKey(request.zone_id())) == nullptr)
    return {Code::kNotFound, fmt::format("zone {} does not exist", request.zone_id())};
  const auto* existing =
      FindIf<proto::Server>(txn.state(), [&](const auto& s) { return s.host_name() == request.host_name(); });
  proto::Server& server = *response->mutable_server();
  if (existing != nullptr) {
    if (existing->zone_id() != request.zone_id())
      return {Code::kExists, "server '" + request.host_name() +
                                 "' is in another zone; all metaservers of a host must use the same zone"};
    server = *existing;
    return {};
  }
  server.set_server_id(static_cast<uint32_t>(txn.NextIds(kServerIds)));
  server.set_zone_id(request.zone_id());
  server.set_host_name(request.host_name());
  txn.Put(server);
  return {};
}

Status DeleteServer(StateTxn& txn, const proto::DeleteServerRequest& request) {
  if (FindIf<proto::Metaserver>(txn.state(),
                                [&](const auto& m) { return m.server_id() == request.server_id(); }))
    return {Code::kNotEmpty, "the server still has metaservers; delete them first"};
  return Delete<proto::Server>(txn, ServerKey(request.server_id()), "server");
}

Status RegisterMetaserver(StateTxn& txn, const proto::RegisterMetaserverRequest& request,
                          proto::RegisterMetaserverResponse* response) {
  RETURN_IF_ERROR(CheckText(request.uuid(), "the uuid of a metaserver"));
  const bool listens = !request.address().empty() || request.zone().empty();
  if (listens) RETURN_IF_ERROR(CheckText(request.address(), "the address of a metaserver"));
  if (request.grpc_address().size() > kMaxText)
    return {Code::kInvalid, "the gRPC address exceeds 4096 bytes"};
  if (txn.state().Find<proto::Server>(ServerKey(request.server_id())) == nullptr)
    return {Code::kNotFound, fmt::format("server {} does not exist", request.server_id())};
  const auto* existing =
      FindIf<proto::Metaserver>(txn.state(), [&](const auto& m) { return m.uuid() == request.uuid(); });
  const auto* other = FindIf<proto::Metaserver>(txn.state(), [&](const auto& m) {
    return listens && m.address() == request.address() && m.uuid() != request.uuid();
  });
  if (other != nullptr) {
    return {Code::kExists,
            fmt::format(
                "metaserver {} already has the address {}; if it has been removed permanently, retry when "
                "it has sent no heartbeat for 20s",
                other->metaserver_id(), request.address())};
  }
  proto::Metaserver& metaserver = *response->mutable_metaserver();
  if (existing != nullptr) {
    metaserver = *existing;
    if (existing->server_id() != request.server_id() && !request.uuid().empty())
      return {Code::kExists, "this metaserver is registered on another server"};
    if (!listens) return {};
    if (existing->address() == request.address() && existing->grpc_address() == request.grpc_address())
      return {};
  } else if (const uint32_t known = request.known_id(); known != 0 && known < kMaxPlausibleId &&
                                                        !request.cluster_uuid().empty() &&
                                                        txn.state().FindMetaserver(known) == nullptr) {
    SkipIds(txn, kMetaserverIds, known);
    metaserver.set_metaserver_id(known);
  } else {
    metaserver.set_metaserver_id(static_cast<uint32_t>(txn.NextIds(kMetaserverIds)));
  }
  metaserver.set_uuid(request.uuid());
  metaserver.set_server_id(request.server_id());
  metaserver.set_address(request.address());
  metaserver.clear_replaced();
  metaserver.set_grpc_address(request.grpc_address());
  txn.Put(metaserver);
  return {};
}

Status RetireMetaserver(StateTxn& txn, const proto::RetireMetaserverRequest& request) {
  const auto* existing = txn.state().FindMetaserver(request.metaserver_id());
  if (existing == nullptr)
    return {Code::kNotFound, fmt::format("metaserver {} does not exist", request.metaserver_id())};
  txn.Update(existing, [&](auto& row) {
    row.set_retired(request.retired());
    row.set_leaving(request.retired() && request.leaving());
  });
  return {};
}

Status DeleteMetaserver(StateTxn& txn, const OpContext& context,
                        const proto::DeleteMetaserverRequest& request) {
  const uint32_t id = request.metaserver_id();
  // The lower 32 bits of a replica id are the id of its metaserver (copyset.proto).
  const auto* has = FindIf<proto::Copyset>(txn.state(), [&](const proto::Copyset& c) {
    return std::ranges::any_of(
        c.peer(), [&](const auto& peer) { return static_cast<uint32_t>(peer.replica_id()) == id; });
  });
  if (has != nullptr)
    return {Code::kBusy, fmt::format("metaserver {} still has replicas, for example of copyset {}; retire it "
                                     "and wait until they have moved",
                                     id, has->copyset_id())};
  const auto* row = txn.state().FindMetaserver(id);
  if (row != nullptr && !row->token().empty() && !row->address().empty() && !context.silent.contains(id))
    return {Code::kBusy,
            fmt::format("metaserver {} is running and would register itself again; stop it, and retry when "
                        "it has sent no heartbeat for 20s",
                        id)};
  return Delete<proto::Metaserver>(txn, MetaserverKey(id), "metaserver");
}

Status ListTopology(const State& state, proto::ListTopologyResponse* response) {
  for (const auto& [key, row] : state.All<proto::Pool>()) *response->add_pool() = row;
  for (const auto& [key, row] : state.All<proto::Zone>()) *response->add_zone() = row;
  for (const auto& [key, row] : state.All<proto::Server>()) *response->add_server() = row;
  for (const auto& [key, row] : state.All<proto::Metaserver>()) {
    *response->add_metaserver() = row;
    response->mutable_metaserver()->rbegin()->clear_token();
  }
  return {};
}

}  // namespace curvefs::mds
