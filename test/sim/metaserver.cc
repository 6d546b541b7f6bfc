#include "test/sim/metaserver.h"

#include <algorithm>

#include "common/base/format.h"
#include "test/sim/copyset_machine.h"

namespace curvefs::sim {

void Metaserver::Describe(proto::HeartbeatRequest* heartbeat) const {
  heartbeat->set_mds_epoch(mds_epoch_);
  for (const GroupId group : cluster_.created) {
    const raft::Group* replica = world_.replica(group, machine_);
    if (replica == nullptr) continue;
    const raft::GroupStatus status = replica->status();
    proto::CopysetStatus* out = heartbeat->add_copyset();
    out->set_copyset_id(group.value);
    out->set_replica_id(status.self.value);
    out->set_leads(status.leads);
    out->set_term(status.term);
    out->set_applied(status.applied);
    out->set_copyset_uuid(uuids_.at(group));
    out->set_pairs(world_.state(group, machine_)->copyset()->store().stats().pairs);
    for (const ReplicaId voter : status.members.voters) out->add_peer()->set_replica_id(voter.value);
    for (const ReplicaId learner : status.members.learners) {
      proto::CopysetPeer* peer = out->add_peer();
      peer->set_replica_id(learner.value);
      peer->set_learner(cluster_.bug != ClusterBug::kLearnersVote);
    }
  }
}

bool Metaserver::AcceptEpoch(const proto::CopysetRequestHeader& header) {
  mds_epoch_ = std::max(mds_epoch_, header.mds_epoch());
  return header.mds_epoch() == mds_epoch_;
}

raft::Group* Metaserver::Target(const proto::CopysetRequestHeader& header) {
  return AcceptEpoch(header) ? world_.replica(GroupId(header.copyset_id()), machine_) : nullptr;
}

void Metaserver::Execute(const proto::HeartbeatCommand& command) {
  world_.Trace(fmt::format("machine {} executes {}", machine_, command.ShortDebugString()));
  if (command.has_create()) (void)Create(command.create());
  if (command.has_change()) Change(command.change());
  if (command.has_destroy()) Destroy(command.destroy());
  if (raft::Group* replica = command.has_transfer() ? Target(command.transfer().header()) : nullptr)
    cluster_.counts["transfers begun"] +=
        replica->TransferLeadership(ReplicaId(command.transfer().replica_id())).ok();
  world_.Pump(machine_);
}

Status Metaserver::Create(const proto::CreateCopysetRequest& request) {
  if (!AcceptEpoch(request.header())) return Code::kNotPermitted;
  const GroupId group(request.header().copyset_id());
  const ReplicaId id(request.replica_id());
  if (const ReplicaId there = world_.replica_on(group, machine_)) return there == id ? Status() : Code::kBusy;
  Members first;
  for (const proto::CopysetPeer& peer : request.peer()) first.voters.emplace_back(peer.replica_id());
  std::ranges::sort(first.voters);
  cluster_.created.insert(group);
  uuids_[group] = request.header().copyset_uuid();
  world_.Place(group, machine_, id, first);
  return {};
}

void Metaserver::Format(const proto::FormatCopysetRequest& request, std::function<void(Status)> done) {
  if (Target(request.header()) == nullptr) return done(Code::kNotFound);
  const std::vector<PartitionId> partitions(request.partition_id().begin(), request.partition_id().end());
  sim::Format(*world_.state(GroupId(request.header().copyset_id()), machine_), partitions, std::move(done));
  world_.Pump(machine_);
}

void Metaserver::Change(const proto::ChangePeersRequest& request) {
  raft::Group* replica = Target(request.header());
  if (replica == nullptr) return;
  const Members members = replica->status().members;
  const size_t mistaken = cluster_.bug == ClusterBug::kLearnersVote ? members.learners.size() : 0;
  if (request.voters() != members.voters.size() + mistaken) return;
  using enum raft::MemberChange::Kind;
  const auto kind = request.change() == proto::ADD_LEARNER ? kAddLearner
                    : request.change() == proto::PROMOTE   ? kPromote
                                                           : kRemove;
  replica->ChangeMembers({.kind = kind, .replica = ReplicaId(request.peer().replica_id())},
                         [this, kind](const Result<Index>& index) {
                           cluster_.counts["promotions under load"] +=
                               index && kind == kPromote && cluster_.faults_enabled;
                         });
}

void Metaserver::Destroy(const proto::DestroyCopysetRequest& request) {
  if (Target(request.header()) == nullptr) return;
  const GroupId group(request.header().copyset_id());
  // The MDS replaces a new copyset whose creation is stuck, but no client knows of such a copyset.
  const bool in_use =
      std::ranges::any_of(cluster_.routes, [&](const auto& route) { return route.second == group; });
  if (in_use && world_.newest_members(group).IsVoter(world_.replica_on(group, machine_)))
    return world_.Fail("the MDS ordered the destruction of a voter");
  ++cluster_.counts["replicas destroyed"];
  world_.Leave(group, machine_);
}

}  // namespace curvefs::sim
