#include <absl/strings/ascii.h>
#include <absl/strings/strip.h>

#include <memory>

#include "tools/admin/topology.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"

namespace curvefs::cli {
namespace {

struct TopologyArgs : MdsArgs {
  admin::NodeSpec node;
  bool undo = false;
};

Json TopologyToJson(const proto::ListTopologyResponse& t) {
  Json json;
  for (const char* list : {"pools", "zones", "servers", "metaservers"}) json[list] = Json::array();
  for (const auto& p : t.pool()) json["pools"].push_back({{"id", p.pool_id()}, {"name", p.name()}});
  for (const auto& z : t.zone())
    json["zones"].push_back({{"id", z.zone_id()}, {"name", z.name()}, {"pool", z.pool_id()}});
  for (const auto& s : t.server())
    json["servers"].push_back({{"id", s.server_id()}, {"name", s.host_name()}, {"zone", s.zone_id()}});
  for (const auto& m : t.metaserver()) {
    json["metaservers"].push_back({{"id", m.metaserver_id()},
                                   {"server", m.server_id()},
                                   {"address", m.address()},
                                   {"grpc_address", m.grpc_address()},
                                   {"uuid", m.uuid()},
                                   {"retired", m.retired()}});
  }
  return json;
}

void PrintTopologyTree(const proto::ListTopologyResponse& t) {
  if (t.pool().empty()) Print("the topology is empty; start a metaserver with --mds to register it\n");
  for (const auto& pool : t.pool()) {
    Print("pool {} (id {})\n", pool.name(), pool.pool_id());
    for (const auto& zone : t.zone()) {
      if (zone.pool_id() != pool.pool_id()) continue;
      Print("  zone {} (id {})\n", zone.name(), zone.zone_id());
      for (const auto& server : t.server()) {
        if (server.zone_id() != zone.zone_id()) continue;
        Print("    server {} (id {})\n", server.host_name(), server.server_id());
        for (const auto& m : t.metaserver()) {
          if (m.server_id() != server.server_id()) continue;
          Print("      metaserver {} at {}{}\n", m.metaserver_id(), m.address(),
                m.retired() ? ", retired" : "");
        }
      }
    }
  }
}

void PrintMetaservers(const proto::ListMetaserversResponse& all, bool as_json) {
  Json json = Json::array();
  for (const auto& m : all.metaserver()) {
    const proto::Metaserver& record = m.metaserver();
    json.push_back({{"id", record.metaserver_id()},
                    {"address", record.address()},
                    {"grpc_address", record.grpc_address()},
                    {"zone", m.zone()},
                    {"health", absl::AsciiStrToLower(absl::StripPrefix(
                                   proto::MetaserverHealth_Name(m.health()), "METASERVER_"))},
                    {"retired", record.retired()},
                    {"silent_seconds", InSeconds(std::chrono::milliseconds(m.silent_ms()))},
                    {"version", m.version()},
                    {"disk_bytes", m.disk_bytes()},
                    {"disk_free_bytes", m.disk_free_bytes()},
                    {"sessions", m.sessions()},
                    {"replicas", m.replicas()},
                    {"leaders", m.leaders()}});
    if (m.health() == proto::METASERVER_UNKNOWN) json.back()["silent_seconds"] = nullptr;
  }
  const auto health = [](const Json& m) {
    return FieldText(m, "health") + (m["retired"].get<bool>() ? ",retired" : "");
  };
  PrintRows(as_json, json,
            {{"ID", "id"},
             {"ADDRESS", "address"},
             {"ZONE", "zone"},
             {"HEALTH", health},
             {"SILENT", "silent_seconds"},
             {"REPLICAS", "replicas"},
             {"LEADERS", "leaders"},
             {"CLIENTS", "sessions"},
             {"DISK", "disk_bytes"},
             {"FREE", "disk_free_bytes"}});
}

Status RunTopologyList(admin::Cluster& cluster, const TopologyArgs& args) {
  if (!args.node.kind.empty()) {
    ASSIGN_OR_RETURN(const auto metaservers, admin::ListMetaservers(cluster));
    PrintMetaservers(metaservers, args.json);
    return {};
  }
  ASSIGN_OR_RETURN(const auto topology, admin::ListTopology(cluster));
  args.json ? PrintJson(TopologyToJson(topology)) : PrintTopologyTree(topology);
  return {};
}

Status RunTopologyCreate(admin::Cluster& cluster, const TopologyArgs& args) {
  ASSIGN_OR_RETURN(const uint32_t id, admin::CreateNode(cluster, args.node));
  const std::string& kind = args.node.kind;
  std::string text = fmt::format("{} {} is registered (id {})", kind, args.node.name, id);
  if (kind == "metaserver") text += fmt::format("; run it with --id {}", id);
  PrintResult(args.json, {{"kind", kind}, {"id", id}}, text);
  return {};
}

Status RunTopologyDelete(admin::Cluster& cluster, const TopologyArgs& args) {
  ASSIGN_OR_RETURN(const uint32_t id, admin::DeleteNode(cluster, args.node.kind, args.node.name));
  const std::string& kind = args.node.kind;
  PrintResult(args.json, {{"deleted", kind}, {"id", id}}, fmt::format("deleted {} {}", kind, args.node.name));
  return {};
}

Status RunTopologyRetire(admin::Cluster& cluster, const TopologyArgs& args) {
  ASSIGN_OR_RETURN(const uint32_t id, admin::SetMetaserverRetired(cluster, args.node.name, !args.undo));
  PrintResult(
      args.json, {{"id", id}, {"retired", !args.undo}},
      fmt::format("metaserver {} {}", id,
                  args.undo ? "is back in service"
                            : "is retired, and the MDS will move its replicas away; follow the progress "
                              "with 'curvefs topology list metaserver'"));
  return {};
}

void AddNodeKindArgument(Command& command, std::string* kind) {
  command.AddPositional("KIND", kind, "Kind of node.")
      .Required()
      .OneOf({"pool", "zone", "server", "metaserver"});
}

}  // namespace

void AddTopologyCommand(Command& parent) {
  auto args = std::make_shared<TopologyArgs>();
  Command& group = parent.AddCommand("topology", "Show and change the pools, zones, servers and metaservers");
  group.SetDescription(
      "A pool contains zones, a zone contains servers (machines), and a server runs metaservers. The three "
      "replicas of a copyset are placed in three different zones of one pool.");
  group.AddExample("curvefs topology list --mds 10.0.0.1:8300");
  group.AddExample("curvefs topology retire 4 --mds 10.0.0.1:8300");

  Command& list = group.AddCommand("list", "Show the topology as a tree, or the health of the metaservers");
  list.AddPositional("KIND", &args->node.kind,
                     "Instead of the tree, show a table with the health, load and free disk space of each "
                     "metaserver.")
      .OneOf({"metaserver"});
  SetMdsAction(list, args, &RunTopologyList);
  list.AddExample("curvefs topology list --mds 10.0.0.1:8300");
  list.AddExample("curvefs topology list metaserver --mds 10.0.0.1:8300");

  Command& create = group.AddCommand("create", "Register a pool, zone, server or metaserver");
  create.SetDescription(
      "A node that exists already is left unchanged. A metaserver that is started with --mds registers "
      "itself, so this command is rarely needed.");
  AddNodeKindArgument(create, &args->node.kind);
  create.AddPositional("NAME", &args->node.name, "Name of the node. For a metaserver, its --listen address.")
      .Required();
  create.AddOption("--in", "NAME", &args->node.parent,
                   "Name or ID of the parent: the pool of a zone, the zone of a server, or the server of a "
                   "metaserver.");
  create.AddOption("--grpc-address", "HOST:PORT", &args->node.grpc_address,
                   "For a metaserver, the address at which the MDS reaches its --grpc-listen port.");
  create.AddOption("--uuid", "UUID", &args->node.uuid,
                   "For a metaserver, the UUID of its data directory, which identifies it across restarts.");
  SetMdsAction(create, args, &RunTopologyCreate);
  create.AddExample("curvefs topology create pool main --mds 10.0.0.1:8300");
  create.AddExample("curvefs topology create zone rack1 --in main --mds 10.0.0.1:8300");
  create.AddExample("curvefs topology create server host1 --in rack1 --mds 10.0.0.1:8300");
  create.AddExample(
      "curvefs topology create metaserver 10.0.0.1:8200 --in host1 --grpc-address 10.0.0.1:8201 --uuid "
      "ms-host1 --mds 10.0.0.1:8300");

  Command& retire =
      group.AddCommand("retire", "Move all replicas off a metaserver so that it can be removed");
  retire.SetDescription(
      "Each replica needs another metaserver, either in the same zone or in a zone where its copyset has no "
      "replica yet.");
  retire.AddPositional("NAME", &args->node.name, "Address or ID of the metaserver.").Required();
  retire.AddFlag("--undo", &args->undo, "Return the metaserver to service.");
  SetMdsAction(retire, args, &RunTopologyRetire);
  retire.AddExample("curvefs topology retire 4 --mds 10.0.0.1:8300");

  Command& remove = group.AddCommand("delete", "Delete an empty pool, zone, server or metaserver");
  AddNodeKindArgument(remove, &args->node.kind);
  remove
      .AddPositional("NAME", &args->node.name,
                     "Name or ID of the node. The name of a metaserver is its address.")
      .Required();
  SetMdsAction(remove, args, &RunTopologyDelete);
  remove.AddExample("curvefs topology delete zone rack3 --mds 10.0.0.1:8300");
}

}  // namespace curvefs::cli
