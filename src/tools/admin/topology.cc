#include "tools/admin/topology.h"

#include <map>
#include <set>

#include "common/base/format.h"
#include "common/base/wording.h"

namespace curvefs::admin {
namespace {

using Topology = proto::ListTopologyResponse;

Result<uint32_t> FindNode(const Topology& t, const std::string& kind, const std::string& text) {
  std::vector<uint32_t> found;
  const auto match = [&](const char* node_kind, uint32_t id, const std::string& name) {
    if (kind == node_kind && (text == name || text == std::to_string(id))) found.push_back(id);
  };
  for (const auto& pool : t.pool()) match("pool", pool.pool_id(), pool.name());
  for (const auto& zone : t.zone()) match("zone", zone.zone_id(), zone.name());
  for (const auto& server : t.server()) match("server", server.server_id(), server.host_name());
  for (const auto& m : t.metaserver()) match("metaserver", m.metaserver_id(), m.address());
  if (found.empty())
    return Fail(Code::kNotFound,
                fmt::format("{} '{}' does not exist; see 'curvefs topology list'", kind, text));
  if (found.size() > 1)
    return Fail(Code::kInvalid,
                fmt::format("more than one {} is named '{}'; use its ID instead", kind, text));
  return found.front();
}

template <typename Response, typename Request>
Result<Response> CallTopology(Cluster& cluster, std::string_view method, const Request& request) {
  return cluster.mds().Call<Response>(fmt::format("TopologyService/{}", method), request);
}

Result<uint32_t> FindParent(Cluster& cluster, const NodeSpec& spec, const std::string& parent_kind) {
  if (spec.parent.empty()) {
    return Fail(Code::kInvalid,
                fmt::format("a {} belongs to a {}; name it with --in", spec.kind, parent_kind));
  }
  ASSIGN_OR_RETURN(const Topology topology, ListTopology(cluster));
  return FindNode(topology, parent_kind, spec.parent);
}

Result<uint32_t> RegisterMetaserver(Cluster& cluster, const NodeSpec& spec) {
  if (spec.uuid.empty() || spec.grpc_address.empty())
    return Fail(Code::kInvalid, "a metaserver requires --uuid and --grpc-address");
  ASSIGN_OR_RETURN(const uint32_t server, FindParent(cluster, spec, "server"));
  ASSIGN_OR_RETURN(const net::Address address, net::ParseAddress(spec.name));
  ASSIGN_OR_RETURN(const net::Address grpc_address, net::ParseAddress(spec.grpc_address));
  proto::RegisterMetaserverRequest request;
  request.set_server_id(server);
  request.set_uuid(spec.uuid);
  request.set_address(address.ToString());
  request.set_grpc_address(grpc_address.ToString());
  ASSIGN_OR_RETURN(const auto reply,
                   CallTopology<proto::RegisterMetaserverResponse>(cluster, "RegisterMetaserver", request));
  return reply.metaserver().metaserver_id();
}

Status SendDeleteNode(Cluster& cluster, const std::string& kind, uint32_t id) {
  if (kind == "pool") {
    proto::DeletePoolRequest request;
    request.set_pool_id(id);
    return StatusOnly(CallTopology<proto::DeletePoolResponse>(cluster, "DeletePool", request));
  }
  if (kind == "zone") {
    proto::DeleteZoneRequest request;
    request.set_zone_id(id);
    return StatusOnly(CallTopology<proto::DeleteZoneResponse>(cluster, "DeleteZone", request));
  }
  if (kind == "server") {
    proto::DeleteServerRequest request;
    request.set_server_id(id);
    return StatusOnly(CallTopology<proto::DeleteServerResponse>(cluster, "DeleteServer", request));
  }
  proto::DeleteMetaserverRequest request;
  request.set_metaserver_id(id);
  return StatusOnly(CallTopology<proto::DeleteMetaserverResponse>(cluster, "DeleteMetaserver", request));
}

// Counts the zones in the pool of metaserver `id` that contain another metaserver that is not retired.
size_t CountZonesWithout(const Topology& t, uint32_t id) {
  std::map<uint32_t, uint32_t> zone_of_server, pool_of_zone;
  for (const auto& server : t.server()) zone_of_server[server.server_id()] = server.zone_id();
  for (const auto& zone : t.zone()) pool_of_zone[zone.zone_id()] = zone.pool_id();
  std::map<uint32_t, std::set<uint32_t>> zones_of_pool;
  uint32_t pool = 0;
  for (const auto& m : t.metaserver()) {
    const uint32_t zone = zone_of_server[m.server_id()];
    if (m.metaserver_id() == id) pool = pool_of_zone[zone];
    if (m.metaserver_id() != id && !m.retired()) zones_of_pool[pool_of_zone[zone]].insert(zone);
  }
  return zones_of_pool[pool].size();
}

}  // namespace

Result<Topology> ListTopology(Cluster& cluster) {
  return CallTopology<Topology>(cluster, "ListTopology", proto::ListTopologyRequest());
}

bool ReplicatesMetadata(const proto::ListTopologyResponse& topology, std::optional<uint32_t> pool) {
  return std::ranges::any_of(topology.zone(), [&](const proto::Zone& zone) {
    return pool.value_or(zone.pool_id()) == zone.pool_id() &&
           std::ranges::count(topology.zone(), zone.pool_id(), &proto::Zone::pool_id) >= 3;
  });
}

Result<uint32_t> CreateNode(Cluster& cluster, const NodeSpec& spec) {
  if (spec.kind == "pool") {
    proto::CreatePoolRequest request;
    request.set_name(spec.name);
    ASSIGN_OR_RETURN(const auto reply,
                     CallTopology<proto::CreatePoolResponse>(cluster, "CreatePool", request));
    return reply.pool().pool_id();
  }
  if (spec.kind == "zone") {
    ASSIGN_OR_RETURN(const uint32_t pool, FindParent(cluster, spec, "pool"));
    proto::CreateZoneRequest request;
    request.set_pool_id(pool);
    request.set_name(spec.name);
    ASSIGN_OR_RETURN(const auto reply,
                     CallTopology<proto::CreateZoneResponse>(cluster, "CreateZone", request));
    return reply.zone().zone_id();
  }
  if (spec.kind == "server") {
    ASSIGN_OR_RETURN(const uint32_t zone, FindParent(cluster, spec, "zone"));
    proto::CreateServerRequest request;
    request.set_zone_id(zone);
    request.set_host_name(spec.name);
    ASSIGN_OR_RETURN(const auto reply,
                     CallTopology<proto::CreateServerResponse>(cluster, "CreateServer", request));
    return reply.server().server_id();
  }
  return RegisterMetaserver(cluster, spec);
}

Result<uint32_t> DeleteNode(Cluster& cluster, const std::string& kind, const std::string& name) {
  ASSIGN_OR_RETURN(const Topology topology, ListTopology(cluster));
  ASSIGN_OR_RETURN(const uint32_t id, FindNode(topology, kind, name));
  // The node existed a moment ago, so kNotFound means that the reply to an earlier attempt was lost.
  if (const Status s = SendDeleteNode(cluster, kind, id); !s.ok() && s.code() != Code::kNotFound)
    return Fail(s);
  return id;
}

Result<uint32_t> SetMetaserverRetired(Cluster& cluster, const std::string& name, bool retired) {
  ASSIGN_OR_RETURN(const Topology topology, ListTopology(cluster));
  ASSIGN_OR_RETURN(const uint32_t id, FindNode(topology, "metaserver", name));
  proto::RetireMetaserverRequest request;
  request.set_metaserver_id(id);
  request.set_retired(retired);
  RETURN_IF_ERROR(
      StatusOnly(CallTopology<proto::RetireMetaserverResponse>(cluster, "RetireMetaserver", request)));
  if (const size_t zones = CountZonesWithout(topology, id); retired && zones < 3) {
    cluster.Warn(
        fmt::format("the other metaservers of the pool are in {}, but a copyset needs 3. Until you add "
                    "a metaserver, the replicas of metaserver {} cannot move and no file system can be "
                    "created in the pool. Use --undo to return it to service",
                    CountOf(zones, "zone"), id));
  }
  return id;
}

Result<proto::ListMetaserversResponse> ListMetaservers(Cluster& cluster) {
  return cluster.mds().Call<proto::ListMetaserversResponse>("ScheduleService/ListMetaservers",
                                                            proto::ListMetaserversRequest());
}

Result<proto::ListCopysetResponse> ListCopysets(Cluster& cluster) {
  return CallTopology<proto::ListCopysetResponse>(cluster, "ListCopyset", proto::ListCopysetRequest());
}

}  // namespace curvefs::admin
