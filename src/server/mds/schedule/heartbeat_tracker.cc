#include "server/mds/schedule/heartbeat_tracker.h"

#include <algorithm>

#include "common/base/disk_fullness.h"
#include "common/base/log.h"
#include "server/mds/ops/operations.h"
#include "server/mds/schedule/placement.h"

namespace curvefs::mds {
namespace {

constexpr int kMaxPeers = 64;

bool SamePeers(const PeerList& a, const PeerList& b) {
  auto ids = [](const auto& peers) {
    std::set<std::pair<uint64_t, bool>> set;
    for (const auto& peer : peers) set.emplace(peer.replica_id(), peer.learner());
    return set;
  };
  return ids(a) == ids(b);
}

bool Has(const PeerList& peers, uint64_t replica) {
  return std::ranges::any_of(peers, [&](const auto& peer) { return peer.replica_id() == replica; });
}

bool IsVoter(const PeerList& peers, uint64_t replica) {
  return std::ranges::any_of(
      peers, [&](const auto& peer) { return peer.replica_id() == replica && !peer.learner(); });
}

void FillAccessReply(const State& state, const proto::HeartbeatRequest& heartbeat,
                     proto::HeartbeatResponse* response) {
  FillAccess(state, response->mutable_access());
  response->set_access_digest(AccessDigest(response->access()));
  if (heartbeat.access_digest() == response->access_digest()) response->clear_access();
  for (const auto& fs : heartbeat.extra_access().fs()) {
    if (fs.is_fork() ? state.FindFs(fs.fs_id()) == nullptr : state.ValueOf(FsTombstone(fs.fs_uuid())) != 0)
      response->add_deleted_fs_uuid(fs.fs_uuid());
  }
}

void DropDeletedTenants(const State& state, const proto::CopysetStatus& leader, uint64_t epoch,
                        proto::HeartbeatResponse* response) {
  const auto* copyset = state.FindCopyset(leader.copyset_id());
  if (copyset == nullptr) return;
  for (const proto::FsUsage& tenant : leader.file_system()) {
    if (!IsDeletedTenant(state, copyset->copyset_id(), tenant)) continue;
    proto::CopysetRequestHeader* header = response->add_command()->mutable_drop()->mutable_header();
    FillHeader(*copyset, epoch, header);
    header->set_fs_id(tenant.fs_id());
    header->set_fs_uuid(tenant.fs_uuid());
  }
}

void ListUnknownFileSystems(const State& state, uint32_t metaserver, const proto::CopysetStatus& leader,
                            proto::ListMetaserversResponse* response) {
  const auto copyset = static_cast<uint32_t>(leader.copyset_id());
  const auto check = [&](uint32_t fs, const std::string& uuid, const std::string& tombstone) {
    if (uuid.empty() || state.FindFs(fs) != nullptr || state.ValueOf(tombstone) != 0) return;
    auto* out = response->add_unknown_fs();
    out->set_copyset_id(copyset);
    out->set_fs_id(fs);
    out->set_fs_uuid(uuid);
    out->set_metaserver_id(metaserver);
    out->set_tenant(leader.fs_id() != fs);
  };
  check(leader.fs_id(), leader.fs_uuid(), CopysetTombstone(copyset, leader.copyset_uuid()));
  if (state.ValueOf(CopysetTombstone(copyset, leader.copyset_uuid())) != 0) return;
  for (const proto::FsUsage& tenant : leader.file_system())
    check(tenant.fs_id(), tenant.fs_uuid(), TenantTombstone(copyset, tenant.fs_id(), tenant.fs_uuid()));
}

}  // namespace

Status HeartbeatTracker::RecordHeartbeat(const State& state, const proto::HeartbeatRequest& heartbeat,
                                         SteadyTime now) {
  const auto* row = state.FindMetaserver(heartbeat.metaserver_id());
  const auto* cluster = state.Find<proto::ClusterInfo>(kClusterKey);
  if (cluster == nullptr || cluster->uuid() != heartbeat.cluster_uuid())
    return {Code::kNotPermitted, "the metaserver belongs to another cluster; check its --mds option"};
  if (row == nullptr)
    return {Code::kNotFound, fmt::format("metaserver {} is not registered", heartbeat.metaserver_id())};
  if (row->token().empty() || row->token() != heartbeat.token())
    return {Code::kNotPermitted,
            fmt::format("the heartbeat does not carry the registration token of metaserver {}",
                        row->metaserver_id())};
  if (std::ranges::any_of(heartbeat.copyset(), [](const auto& r) { return r.peer_size() > kMaxPeers; }))
    return {Code::kInvalid, "the heartbeat reports a copyset with too many members"};
  Heartbeats& entry = heartbeats_[row->metaserver_id()];
  // A metaserver that reports at the start of an epoch is assumed to have been online before it.
  const SteadyTime before = entry.last == SteadyTime{} ? begun_ : entry.last;
  if (now - before >= options_.unstable_after) {
    entry.online_since = now;
  } else if (entry.last == SteadyTime{}) {
    entry.online_since = GracePeriodOver(now) ? now : begun_ - options_.stable_after;
  }
  entry.last = now;
  entry.report = heartbeat;
  for (const auto& replica : heartbeat.copyset()) {
    const auto id = static_cast<uint32_t>(replica.copyset_id());
    uint64_t& term = terms_[id];
    term = std::max(term, replica.term());
    if (!replica.leads() || replica.failure() != proto::OK) continue;
    Leader& leader = leaders_[id];
    // Ignore a deposed leader, or a report that a newer one has overtaken.
    if (std::pair{replica.term(), replica.applied()} < std::pair{leader.term, leader.applied}) continue;
    const auto* copyset = state.FindCopyset(id);
    const bool ready = copyset != nullptr && copyset->state() == proto::COPYSET_READY;
    const SteadyTime since = ready && SamePeers(leader.members, replica.peer()) ? leader.members_since : now;
    leader = {row->metaserver_id(), replica.term(), replica.applied(), now,
              replica.peer(),       since,          replica.pairs(),   replica.fs_id() == 0};
    for (const auto& tenant : replica.file_system()) leader.tenants[tenant.fs_id()] = tenant;
    SampleLoad(replica, now);
  }
  return {};
}

void HeartbeatTracker::SampleLoad(const proto::CopysetStatus& leader, SteadyTime now) {
  // A few clients cannot saturate a leader, and long waits without many mutations are due to recalls.
  constexpr uint32_t kMinSessions = 6;
  constexpr double kMinMutationsPerSecond = 50;
  LoadSamples& samples = loads_[static_cast<uint32_t>(leader.copyset_id())];
  const bool continues = samples.term == leader.term() && leader.mutations() >= samples.mutations;
  if (continues && now - samples.at < options_.interval / 2) return;
  const double seconds = std::chrono::duration<double>(now - samples.at).count();
  const bool counts =
      continues && leader.sessions() >= kMinSessions &&
      static_cast<double>(leader.mutations() - samples.mutations) >= kMinMutationsPerSecond * seconds;
  const double load =
      counts ? static_cast<double>(leader.mutation_us() - samples.mutation_us) / 1e6 / seconds : 0;
  LoadSamples next{leader.term(), leader.mutations(), leader.mutation_us(), now, load, samples.last};
  const auto busiest = std::ranges::max_element(leader.file_system(), {}, [&](const proto::FsUsage& tenant) {
    return tenant.mutations() - std::min(tenant.mutations(), samples.tenant_mutations[tenant.fs_id()]);
  });
  if (busiest != leader.file_system().end()) next.busiest_tenant = busiest->fs_id();
  for (const auto& tenant : leader.file_system()) next.tenant_mutations[tenant.fs_id()] = tenant.mutations();
  samples = std::move(next);
}

OpenCopyset HeartbeatTracker::Measure(uint32_t copyset, uint32_t fs, SteadyTime now) const {
  constexpr uint64_t kRecordsPerFile = 3;
  const auto leader = leaders_.find(copyset);
  if (leader == leaders_.end()) return {};
  const LoadSamples& samples = loads_.at(copyset);
  OpenCopyset measured{.records = leader->second.records,
                       .load = std::min(samples.last, samples.previous),
                       .unavailable = now - leader->second.at > 3 * options_.interval};
  if (const auto& tenants = leader->second.tenants; leader->second.shared && !tenants.empty()) {
    measured.records = tenants.contains(fs) ? kRecordsPerFile * tenants.at(fs).inodes() : 0;
    if (samples.busiest_tenant != fs) measured.load = 0;
  }
  return measured;
}

bool HeartbeatTracker::HasDropped(uint32_t copyset, uint32_t fs, SteadyTime since) const {
  const auto leader = leaders_.find(copyset);
  return leader != leaders_.end() && leader->second.at > since && !leader->second.tenants.contains(fs);
}

std::set<uint32_t> HeartbeatTracker::FullCopysets() const {
  std::set<uint32_t> full;
  for (const auto& [id, leader] : leaders_) {
    if (leader.records >= options_.copyset_records) full.insert(id);
  }
  return full;
}

proto::HeartbeatRequest HeartbeatTracker::WithoutForeignReplicas(const State& state,
                                                                 proto::HeartbeatRequest heartbeat) {
  auto& replicas = *heartbeat.mutable_copyset();
  const auto foreign = std::remove_if(replicas.begin(), replicas.end(), [&](const auto& replica) {
    const auto* ours = state.FindCopyset(replica.copyset_id());
    if (ours == nullptr) return false;
    return (!replica.copyset_uuid().empty() && replica.copyset_uuid() != ours->uuid()) ||
           (replica.hash_seed() != 0 && replica.hash_seed() != ours->hash_seed());
  });
  replicas.erase(foreign, replicas.end());
  return heartbeat;
}

Duration HeartbeatTracker::Silence(uint32_t metaserver, SteadyTime now) const {
  if (const auto entry = heartbeats_.find(metaserver); entry != heartbeats_.end())
    return now - entry->second.last;
  const auto first_seen = first_seen_.find(metaserver);
  return now - (first_seen == first_seen_.end() ? begun_ : first_seen->second);
}

Health HeartbeatTracker::HealthOf(const proto::Metaserver& metaserver, SteadyTime now) const {
  if (metaserver.token().empty()) return Health::kUnknown;
  const Duration silence = Silence(metaserver.metaserver_id(), now);
  if (metaserver.replaced() || silence >= options_.offline_after) return Health::kOffline;
  if (silence >= options_.unstable_after) return metaserver.leaving() ? Health::kOffline : Health::kUnstable;
  return heartbeats_.contains(metaserver.metaserver_id()) ? Health::kOnline : Health::kUnknown;
}

std::vector<std::pair<uint32_t, PeerList>> HeartbeatTracker::MembersToRecord(const State& state) const {
  std::vector<std::pair<uint32_t, PeerList>> changed;
  for (const auto& [id, leader] : leaders_) {
    const auto* copyset = state.FindCopyset(id);
    if (copyset == nullptr || copyset->state() != proto::COPYSET_READY || leader.members.empty() ||
        SamePeers(copyset->peer(), leader.members))
      continue;
    changed.emplace_back(id, leader.members);
  }
  return changed;
}

ClusterView HeartbeatTracker::View(const State& state, SteadyTime now) const {
  ClusterView view;
  // The successor of a replaced metaserver receives replicas without a probation period.
  std::set<uint32_t> reinstalled_servers;
  for (const auto& [key, row] : state.All<proto::Metaserver>()) {
    if (row.replaced()) reinstalled_servers.insert(row.server_id());
  }
  for (const auto& [key, row] : state.All<proto::Metaserver>()) {
    MetaserverView one{.id = row.metaserver_id(),
                       .health = HealthOf(row, now),
                       .retired = row.retired(),
                       .leaving = row.leaving()};
    const auto* zone = ZoneOf(state, row);
    if (zone != nullptr) {
      one.zone = zone->zone_id();
      one.pool = zone->pool_id();
    }
    if (auto entry = heartbeats_.find(one.id); entry != heartbeats_.end()) {
      one.stable =
          one.health == Health::kOnline && (now - entry->second.online_since >= options_.stable_after ||
                                            reinstalled_servers.contains(row.server_id()));
      const auto& report = entry->second.report;
      one.full = IsDiskNearlyFull(report.disk_bytes(), report.disk_free_bytes());
    }
    view.metaservers[one.id] = one;
  }
  for (const auto& [key, row] : state.All<proto::Copyset>()) {
    const auto* fs = state.FindFs(row.fs_id());
    const bool in_use = row.fs_id() == 0 || (fs != nullptr && fs->state() != proto::FS_DELETING);
    if (row.state() != proto::COPYSET_READY || !in_use) continue;
    CopysetView& copyset = view.copysets[row.copyset_id()];
    copyset.id = row.copyset_id();
    copyset.pool = row.pool_id();
    auto leader = leaders_.find(copyset.id);
    if (leader == leaders_.end()) continue;
    for (const auto& peer : leader->second.members)
      copyset.members.push_back({peer.replica_id(), peer.learner()});
    if (now - leader->second.at < options_.unstable_after &&
        view.IsOnline(ReplicaId(0, leader->second.metaserver)))
      copyset.leader = leader->second.metaserver;
  }
  for (const auto& [id, entry] : heartbeats_) {
    for (const auto& replica : entry.report.copyset()) {
      auto copyset = view.copysets.find(static_cast<uint32_t>(replica.copyset_id()));
      if (copyset == view.copysets.end()) continue;
      copyset->second.present.push_back(replica.replica_id());
      // A full disk can recover, so it does not count as a failure.
      if (replica.failure() == proto::OK || replica.failure() == proto::NO_SPACE) continue;
      for (Member& member : copyset->second.members) member.failed |= member.replica == replica.replica_id();
    }
  }
  // A member has also failed if its metaserver no longer has it. Its directory may have been restored, or a
  // learner may have been destroyed as an orphan while it was being added.
  for (auto& [id, copyset] : view.copysets) {
    for (Member& member : copyset.members) {
      const auto entry = heartbeats_.find(MetaserverOfReplica(member.replica));
      member.failed |= entry != heartbeats_.end() &&
                       entry->second.last >= leaders_.at(id).members_since + options_.unstable_after &&
                       std::ranges::find(copyset.present, member.replica) == copyset.present.end();
    }
  }
  return view;
}

void HeartbeatTracker::TrackNewMetaservers(const State& state, SteadyTime now) {
  for (const auto& [key, row] : state.All<proto::Metaserver>())
    first_seen_.try_emplace(row.metaserver_id(), now);
}

std::vector<Notice> HeartbeatTracker::StuckReplicas(const ClusterView& view, SteadyTime now) {
  std::vector<Notice> events;
  std::map<std::pair<uint32_t, uint64_t>, Behind> behind;
  for (const auto& [metaserver, entry] : heartbeats_) {
    for (const auto& replica : entry.report.copyset()) {
      const auto id = static_cast<uint32_t>(replica.copyset_id());
      const auto leader = leaders_.find(id);
      if (!view.copysets.contains(id) || leader == leaders_.end() || replica.failure() != proto::OK ||
          replica.applied() >= leader->second.applied ||
          !IsVoter(leader->second.members, replica.replica_id()))
        continue;
      const std::pair key{id, replica.replica_id()};
      const auto before = behind_.find(key);
      const bool same = before != behind_.end() && before->second.applied == replica.applied();
      Behind& it = behind[key] = same ? before->second : Behind{.applied = replica.applied(), .since = now};
      if (entry.last - it.since < options_.stable_after || std::exchange(it.logged, true)) continue;
      // The replica may be receiving a Raft checkpoint, be unable to reach its leader, or have a divergent
      // log.
      events.push_back(
          {FormatLogLine("replica is not catching up with its leader; check its metaserver's log",
                         {{"copyset", id},
                          {"replica", replica.replica_id()},
                          {"applied", it.applied},
                          {"leader_applied", leader->second.applied},
                          {"stalled_for", now - it.since}}),
           true, "replica"});
    }
  }
  behind_ = std::move(behind);
  return events;
}

std::vector<Notice> HeartbeatTracker::HealthChanges(const ClusterView& view, SteadyTime now) {
  std::vector<Notice> events;
  for (const auto& [id, metaserver] : view.metaservers) {
    Health& logged = logged_[id];
    if (logged == metaserver.health) continue;
    const bool bad = metaserver.health == Health::kUnstable || metaserver.health == Health::kOffline;
    const LogFields fields = {{"metaserver", id}, {"silent_for", Silence(id, now)}};
    std::string text = metaserver.health == Health::kOffline
                           ? FormatLogLine("metaserver is offline; replacing its replicas", fields)
                       : bad ? FormatLogLine("metaserver is unstable", fields)
                             : FormatLogLine(fmt::format("metaserver is {}", ToString(metaserver.health)),
                                             {{"metaserver", id}});
    const bool routine = !bad && logged == Health::kUnknown;
    logged = metaserver.health;
    events.push_back({std::move(text), bad, routine ? "" : "metaserver"});
  }
  return events;
}

std::set<uint32_t> HeartbeatTracker::Unreachable(const ClusterView& view) {
  std::set<uint32_t> ids = Silent(view);
  for (const auto& [id, metaserver] : view.metaservers) {
    if (metaserver.full) ids.insert(id);
  }
  return ids;
}

std::set<uint32_t> HeartbeatTracker::Silent(const ClusterView& view) {
  std::set<uint32_t> ids;
  for (const auto& [id, metaserver] : view.metaservers) {
    if (metaserver.health == Health::kUnstable || metaserver.health == Health::kOffline) ids.insert(id);
  }
  return ids;
}

// Replica ids are never reused, so a replica that the leader no longer lists can never be a member again.
// That conclusion requires a leader with the highest known term that has reported after the replica did.
bool HeartbeatTracker::IsOrphan(const State& state, const Schedule& schedule,
                                const proto::CopysetStatus& replica, SteadyTime report) const {
  const auto id = static_cast<uint32_t>(replica.copyset_id());
  const auto* copyset = state.FindCopyset(id);
  // Destroy the replica of an unknown copyset only if there is a tombstone. Without one, the state may have
  // been restored from a backup that predates the copyset.
  if (copyset == nullptr) return state.ValueOf(CopysetTombstone(id, replica.copyset_uuid())) != 0;
  if (copyset->state() != proto::COPYSET_READY || Has(copyset->peer(), replica.replica_id())) return false;
  auto op = schedule.operators().find(id);
  if (op != schedule.operators().end() && op->second.add == replica.replica_id()) return false;
  auto leader = leaders_.find(id);
  return leader != leaders_.end() && leader->second.term >= terms_.at(id) && leader->second.at >= report &&
         !Has(leader->second.members, replica.replica_id());
}

void HeartbeatTracker::FillReply(const State& state, const ClusterView& view, const Schedule& schedule,
                                 uint32_t metaserver, uint64_t epoch, bool grace_period_over,
                                 proto::HeartbeatResponse* response) const {
  response->set_interval_ms(static_cast<uint32_t>(
      std::chrono::duration_cast<std::chrono::milliseconds>(options_.interval).count()));
  FillLastIds(state, response);
  for (const auto& [key, row] : state.All<proto::EvictedClient>())
    response->add_evicted_client_id(row.client_id());
  auto peer_of = [&](uint64_t replica, proto::CopysetPeer* peer) {
    peer->set_replica_id(replica);
    const auto* row = state.FindHost(replica);
    if (row != nullptr) peer->set_address(row->address());
  };
  std::set<uint32_t> neighbors;
  auto neighbor = [&](uint64_t replica) {
    const uint32_t id = MetaserverOfReplica(replica);
    if (id != metaserver && neighbors.insert(id).second) peer_of(id, response->add_peer());
  };
  auto entry = heartbeats_.find(metaserver);
  if (entry == heartbeats_.end()) return;
  FillAccessReply(state, entry->second.report, response);
  std::set<uint32_t> file_systems;
  for (const auto& replica : entry->second.report.copyset()) {
    file_systems.insert(replica.fs_id());
    for (const auto& tenant : replica.file_system()) file_systems.insert(tenant.fs_id());
    if (replica.leads()) DropDeletedTenants(state, replica, epoch, response);
  }
  for (const uint32_t fs : file_systems) FillRoutes(state, fs, response->mutable_routes());
  for (const auto& replica : entry->second.report.copyset()) {
    const auto* copyset = state.FindCopyset(replica.copyset_id());
    if (copyset != nullptr) {
      for (const auto& peer : copyset->peer()) neighbor(peer.replica_id());
    }
    for (const auto& peer : replica.peer()) neighbor(peer.replica_id());
    if (!grace_period_over || !IsOrphan(state, schedule, replica, entry->second.last - options_.interval))
      continue;
    auto* destroy = response->add_command()->mutable_destroy();
    proto::Copyset deleted;  // IsOrphan has found the tombstone of this UUID
    deleted.set_copyset_id(static_cast<uint32_t>(replica.copyset_id()));
    deleted.set_uuid(replica.copyset_uuid());
    deleted.set_fs_uuid(replica.fs_uuid());
    FillHeader(copyset != nullptr ? *copyset : deleted, epoch, destroy->mutable_header());
    destroy->set_replica_id(replica.replica_id());
    destroy->set_force(true);
  }
  for (const auto& [id, op] : schedule.operators()) {
    auto copyset = view.copysets.find(id);
    const auto* row = state.FindCopyset(id);
    if (copyset == view.copysets.end() || row == nullptr) continue;
    const NextStep next = NextStepOf(op, copyset->second, view);
    if (next.at != metaserver || next.step == Step::kDone) continue;
    if (op.add != 0) neighbor(op.add);
    auto* command = response->add_command();
    if (next.step == Step::kCreate) {
      auto* create = command->mutable_create();
      FillHeader(*row, epoch, create->mutable_header());
      FillAccess(state, row->fs_id(), create->mutable_access());
      create->set_replica_id(next.replica);
      create->set_fs_id(row->fs_id());
      create->set_hash_seed(row->hash_seed());
      for (const auto& peer : row->peer()) neighbor(peer.replica_id());
    } else if (next.step == Step::kTransfer) {
      auto* transfer = command->mutable_transfer();
      FillHeader(*row, epoch, transfer->mutable_header());
      transfer->set_replica_id(next.replica);
    } else {
      auto* change = command->mutable_change();
      FillHeader(*row, epoch, change->mutable_header());
      change->set_change(next.step == Step::kAddLearner ? proto::ADD_LEARNER
                         : next.step == Step::kPromote  ? proto::PROMOTE
                                                        : proto::REMOVE);
      peer_of(next.replica, change->mutable_peer());
      // Guards against a command of the previous MDS leader that is still in flight.
      change->set_voters(static_cast<uint32_t>(copyset->second.voters()));
    }
  }
}

std::set<uint32_t> HeartbeatTracker::AccessPending(const State& state, const Schedule& schedule, uint32_t fs,
                                                   SteadyTime now) const {
  std::set<uint32_t> pending;
  std::set<uint64_t> used;
  state.ForEach<proto::Partition>(PartitionPrefix(fs), [&](const auto& p) { used.insert(p.copyset_id()); });
  const auto holds_fs = [&](const auto& copyset) {
    return copyset.fs_id() == fs || used.contains(copyset.copyset_id());
  };
  for (const auto& [key, copyset] : state.All<proto::Copyset>()) {
    if (!holds_fs(copyset)) continue;
    for (const auto& peer : copyset.peer()) pending.insert(MetaserverOfReplica(peer.replica_id()));
    if (const auto leader = leaders_.find(copyset.copyset_id()); leader != leaders_.end()) {
      for (const auto& peer : leader->second.members) pending.insert(MetaserverOfReplica(peer.replica_id()));
    }
    const auto op = schedule.operators().find(copyset.copyset_id());
    if (op != schedule.operators().end() && op->second.add != 0)
      pending.insert(MetaserverOfReplica(op->second.add));
  }
  // A replica that is not a member yet may be joining on the command of an operator or of an earlier MDS.
  for (const auto& [id, entry] : heartbeats_) {
    if (now - entry.last < options_.unstable_after && std::ranges::any_of(entry.report.copyset(), holds_fs))
      pending.insert(id);
  }
  proto::AccessRules rules;
  FillAccess(state, &rules);
  const std::string digest = AccessDigest(rules);
  std::erase_if(pending, [&](uint32_t id) {
    const auto entry = heartbeats_.find(id);
    return entry != heartbeats_.end() && entry->second.report.access_digest() == digest;
  });
  return pending;
}

void HeartbeatTracker::List(const State& state, SteadyTime now,
                            proto::ListMetaserversResponse* response) const {
  std::map<uint32_t, uint32_t> replicas, leaders;
  for (const auto& [key, row] : state.All<proto::Copyset>()) {
    for (const auto& peer : row.peer()) ++replicas[MetaserverOfReplica(peer.replica_id())];
  }
  for (const auto& [id, copyset] : View(state, now).copysets) ++leaders[copyset.leader];
  for (const auto& [key, row] : state.All<proto::Metaserver>()) {
    auto* out = response->add_metaserver();
    *out->mutable_metaserver() = row;
    out->mutable_metaserver()->clear_token();
    const uint32_t id = row.metaserver_id();
    const auto* zone = ZoneOf(state, row);
    if (zone != nullptr) out->set_zone(zone->name());
    out->set_health(static_cast<proto::MetaserverHealth>(HealthOf(row, now)));
    out->set_replicas(replicas[id]);
    out->set_leaders(leaders[id]);
    if (row.token().empty()) continue;
    out->set_silent_ms(static_cast<uint64_t>(
        std::chrono::duration_cast<std::chrono::milliseconds>(Silence(id, now)).count()));
    if (auto entry = heartbeats_.find(id); entry != heartbeats_.end()) {
      out->set_version(entry->second.report.version());
      out->set_disk_bytes(entry->second.report.disk_bytes());
      out->set_disk_free_bytes(entry->second.report.disk_free_bytes());
      out->set_sessions(entry->second.report.sessions());
      for (const auto& replica : entry->second.report.copyset()) {
        const auto leader = leaders_.find(static_cast<uint32_t>(replica.copyset_id()));
        if (leader != leaders_.end() && leader->second.metaserver == id)
          ListUnknownFileSystems(state, id, replica, response);
      }
    }
  }
}

}  // namespace curvefs::mds
