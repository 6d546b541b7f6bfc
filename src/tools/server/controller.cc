#include "tools/server/controller.h"

#include <algorithm>

#include "common/base/format.h"
#include "common/base/log.h"
#include "common/net/grpc/unary_client.h"
#include "tools/admin/health.h"
#include "tools/admin/topology.h"
#include "tools/server/membership.h"

namespace curvefs::server {
namespace {

Result<std::string> CallEtcd(const HostPlan& own, const std::string& method,
                             const google::protobuf::Message& request) {
  ASSIGN_OR_RETURN(auto tls, net::LoadTls(own.etcd_tls));
  auto reply = net::UnaryClient(std::move(tls), "server")
                   .Call({"127.0.0.1", own.ports.etcd_client}, "/etcdserverpb.Cluster/" + method,
                         request.SerializeAsString(), std::chrono::seconds(5));
  return reply ? reply
               : Fail(reply.error().code(), fmt::format("etcd {}: {}", method, reply.error().message()));
}

Status ChangeEtcd(const HostPlan& own, const EtcdChange& change) {
  if (change.kind == EtcdChange::kNone) return {};
  etcdserverpb::MemberAddRequest add;
  add.add_peerurls(own.EtcdUrl(change.peer));
  add.set_islearner(true);
  etcdserverpb::MemberRequest member;
  member.set_id(change.id);
  const std::string method = change.kind == EtcdChange::kAddLearner ? "MemberAdd"
                             : change.kind == EtcdChange::kPromote  ? "MemberPromote"
                                                                    : "MemberRemove";
  RETURN_IF_ERROR(StatusOnly(change.kind == EtcdChange::kAddLearner ? CallEtcd(own, method, add)
                                                                    : CallEtcd(own, method, member)));
  LogInfo("changed the members of etcd", {{"change", method}, {"member", change.peer}});
  return {};
}

// Returns true if etcd and the copysets have all the redundancy that the hosts can give them.
bool IsSettled(admin::Cluster& cluster, const proto::Membership& membership) {
  const auto voters = std::ranges::count(membership.host(), proto::Host::VOTER, &proto::Host::role);
  const auto is_unsettled = [&](const proto::Host& host) {
    return host.leaving() || (host.role() == proto::Host::VOTER ? !host.report().ready()
                                                                : voters == 2 && host.report().ready());
  };
  if (std::ranges::any_of(membership.host(), is_unsettled)) return false;
  const auto report = admin::CollectClusterReport(cluster, admin::Verification::kReplicas);
  return report &&
         std::ranges::all_of(admin::EvaluateHealth(*report).checks, [](const admin::HealthCheck& check) {
           return (check.name != "etcd" && check.name != "quorum" && check.name != "replica-lag") ||
                  check.severity() <= admin::Severity::kNotice;
         });
}

// Returns true once the metaservers of a leaving host have no replicas.
Result<bool> DrainHost(admin::Cluster& cluster, const proto::ListTopologyResponse& topology,
                       const proto::Host& host) {
  bool drained = true;
  ASSIGN_OR_RETURN(const auto copysets, admin::ListCopysets(cluster));
  for (const proto::Metaserver& metaserver : MetaserversOf(topology, host.name())) {
    drained &= metaserver.leaving();
    proto::RetireMetaserverRequest request;
    request.set_metaserver_id(metaserver.metaserver_id());
    request.set_retired(true);
    request.set_leaving(true);
    RETURN_IF_ERROR(StatusOnly(
        cluster.mds().Call<proto::RetireMetaserverResponse>("TopologyService/RetireMetaserver", request)));
    for (const proto::Copyset& copyset : copysets.copyset()) {
      for (const proto::CopysetPeer& peer : copyset.peer())
        drained &= static_cast<uint32_t>(peer.replica_id()) != metaserver.metaserver_id();
    }
  }
  return drained;
}

// An empty zone would make new copysets wait for a replica there. The MDS refuses to delete what is still in
// use.
void PruneTopology(admin::Cluster& cluster, const proto::ListTopologyResponse& topology,
                   const proto::Membership& membership) {
  const auto prune = [&](const char* kind, uint32_t id) {
    (void)admin::DeleteNode(cluster, kind, std::to_string(id));
  };
  for (const proto::Server& server : topology.server()) {
    const std::vector<proto::Metaserver> metaservers = MetaserversOf(topology, server.host_name());
    for (const proto::Metaserver& metaserver : metaservers) {
      if (metaserver.leaving() && (!FindHost(membership, server.host_name()) || metaserver.address().empty()))
        prune("metaserver", metaserver.metaserver_id());
    }
    if (metaservers.empty()) prune("server", server.server_id());
  }
  for (const proto::Zone& zone : topology.zone()) {
    if (std::ranges::count(topology.server(), zone.zone_id(), &proto::Server::zone_id) == 0)
      prune("zone", zone.zone_id());
  }
}

}  // namespace

Result<proto::Membership> GetMembership(admin::Cluster& cluster) {
  ASSIGN_OR_RETURN(const auto topology, admin::ListTopology(cluster));
  if (topology.host().empty())
    return Fail(Code::kNotFound,
                "this cluster was not created with 'curvefs server init'; its servers are run separately");
  ASSIGN_OR_RETURN(const auto reply, cluster.mds().Call<proto::GetMembershipResponse>(
                                         "MembershipService/GetMembership", proto::GetMembershipRequest()));
  return reply.membership();
}

Status StoreMembership(admin::Cluster& cluster, const proto::Membership& membership,
                       const std::string& event) {
  proto::UpdateMembershipRequest request;
  *request.mutable_membership() = membership;
  request.set_event(event);
  return StatusOnly(
      cluster.mds().Call<proto::UpdateMembershipResponse>("MembershipService/UpdateMembership", request));
}

Status EditMembership(admin::Cluster& cluster, const std::string& event,
                      const std::function<Status(proto::Membership*)>& edit) {
  for (int attempts_left = 20;; --attempts_left) {
    ASSIGN_OR_RETURN(proto::Membership membership, GetMembership(cluster));
    RETURN_IF_ERROR(edit(&membership));
    if (Status s = StoreMembership(cluster, membership, event); s != Code::kStale || attempts_left == 0)
      return s;
  }
}

std::vector<proto::Metaserver> MetaserversOf(const proto::ListTopologyResponse& topology,
                                             const std::string& host) {
  std::vector<proto::Metaserver> found;
  const auto server = std::ranges::find(topology.server(), host, &proto::Server::host_name);
  for (const proto::Metaserver& metaserver : topology.metaserver()) {
    if (server != topology.server().end() && metaserver.server_id() == server->server_id())
      found.push_back(metaserver);
  }
  return found;
}

Status RunController(admin::Cluster& cluster, const HostPlan& own) {
  // The members are read first. Otherwise a member of a host that has just joined would look like a leftover.
  etcdserverpb::MemberListResponse etcd;
  ASSIGN_OR_RETURN(const std::string list, CallEtcd(own, "MemberList", etcdserverpb::MemberListRequest()));
  if (!etcd.ParseFromString(list) || etcd.members().empty()) return {Code::kCorrupt, "etcd lists no members"};
  ASSIGN_OR_RETURN(proto::Membership membership, GetMembership(cluster));
  const auto may_restart = [&] { return IsSettled(cluster, membership); };
  if (RecordEtcdMembers(etcd.members(), &membership) || AdvanceRotation(&membership, may_restart))
    return StoreMembership(cluster, membership, "");

  ASSIGN_OR_RETURN(const auto topology, admin::ListTopology(cluster));
  PruneTopology(cluster, topology, membership);
  auto& hosts = *membership.mutable_host();
  for (auto host = hosts.begin(); host != hosts.end(); ++host) {
    // The MDS records an address only after it has reached the metaserver there.
    if (std::ranges::all_of(MetaserversOf(topology, host->name()), &std::string::empty,
                            &proto::Metaserver::address))
      host->mutable_report()->clear_ready();
    if (!host->leaving()) continue;
    ASSIGN_OR_RETURN(const bool drained, DrainHost(cluster, topology, *host));
    if (!drained || host->role() != proto::Host::METASERVER) continue;
    const std::string event =
        FormatLogLine("removed a host, and replaced the authority", {{"host", host->name()}});
    membership.add_removed_hash(host->secret_hash());
    hosts.erase(host);
    RETURN_IF_ERROR(ReplaceAuthorities(&membership));  // The host has their keys.
    return StoreMembership(cluster, membership, event);
  }
  return ChangeEtcd(own, NextEtcdChange(etcd.members(), membership));
}

}  // namespace curvefs::server
