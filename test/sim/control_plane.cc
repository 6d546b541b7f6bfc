#include "test/sim/control_plane.h"

#include <algorithm>
#include <set>

#include "common/base/format.h"
#include "common/base/log.h"

namespace curvefs::sim {
namespace {

using namespace std::chrono_literals;

// Timeouts are scaled down from minutes to seconds, so the MDS also replaces machines that will restart.
constexpr Time kInterval = 200 * kMillisecond;
constexpr Time kHeartbeatTimeout = 2 * kInterval;  // As in a real metaserver.
constexpr Time kRegistrationPeriod = 2 * kSecond;  // Earlier, the MDS might recreate a copyset with a new id.
constexpr Time kStablePeriod = 2 * kSecond;

std::string NameOf(size_t n) {
  return "mds" + std::to_string(n);
}

mds::MdsOptions OptionsOf(size_t n, ClusterBug bug) {
  return {.election = {.name = NameOf(n),
                       .election_timeout = 500ms,
                       .lease_time = 1s,
                       .periodic_get_time = 300ms,
                       .get_timeout = 1s},
          .heartbeat = {.interval = std::chrono::microseconds(kInterval),
                        .unstable_after = 800ms,
                        .offline_after = bug == ClusterBug::kNeverOffline ? 1h : 1500ms,
                        .stable_after = 500ms},
          .schedule = {.operator_timeout = 5s, .retry_after = 1s}};
}

}  // namespace

ControlPlane::ControlPlane(Cluster& cluster) : cluster_(cluster), world_(cluster.world), store_(*this) {
  if (world_.options().trace) SetLogSink([this](LogLevel, const std::string& text) { world_.Trace(text); });
  store_.OnCommit([this](const std::string&, const mds::Transaction&) {
    const uint64_t roll = world_.random().Below(20);
    if (!cluster_.faults_enabled) return mds::MemoryStore::Fault();
    return mds::MemoryStore::Fault{
        .lose_reply = roll == 0, .lose_request = roll == 1, .late = roll == 2 ? 1s : 0s};
  });
  for (size_t n = 0; n < candidates_.size(); ++n) Start(n);
  for (size_t machine = 0; machine < kMachines; ++machine) {
    nodes_.push_back({.metaserver = Metaserver(cluster, machine)});
    ScheduleHeartbeat(machine, world_.random().Below(kInterval));
  }
}

ControlPlane::~ControlPlane() {
  SetLogSink([](LogLevel, const std::string&) {});
}

void ControlPlane::After(Duration delay, Task task) {
  const auto wait = std::chrono::ceil<std::chrono::microseconds>(std::max(delay, Duration()));
  world_.At(static_cast<Time>(wait.count()), std::move(task));
}

// ---- The MDS

void ControlPlane::Start(size_t n) {
  mds::MdsOptions options = OptionsOf(n, cluster_.bug);
  // The tree has a few hundred records, so the number of copysets doubles, and some of them fill up.
  if (cluster_.grows) options.heartbeat.copyset_records = 160;
  options.random = [this] { return world_.random().Next(); };
  options.serves = [this, n](bool serves) {
    world_.Trace(NameOf(n) + (serves ? " starts serving" : " stops serving"));
    cluster_.counts["MDS failovers"] += serves && cluster_.faults_enabled;
  };
  auto& [coordinator, mds] = candidates_[n];
  coordinator = store_.Connect(NameOf(n));
  mds = std::make_unique<mds::Mds>(static_cast<Loop&>(*this), *coordinator, static_cast<Metaservers*>(this),
                                   options);
  mds->Start();
}

size_t ControlPlane::PickServingMds() {
  const size_t first = world_.random().Below(candidates_.size());
  for (size_t i = 0; i < candidates_.size(); ++i) {
    const size_t n = (first + i) % candidates_.size();
    if (candidates_[n].mds && candidates_[n].mds->serves()) return n;
  }
  return first;
}

mds::Mds* ControlPlane::Leader() {
  mds::Mds* mds = candidates_[PickServingMds()].mds.get();
  return mds != nullptr && mds->serves() ? mds : nullptr;
}

void ControlPlane::InjectFault() {
  const size_t n = PickServingMds();
  if (!candidates_[n].mds) return;
  const Time time = world_.random().Below(2 * kSecond);
  switch (world_.random().Below(36)) {
    case 0:
      candidates_[n].mds.reset();
      candidates_[n].coordinator.reset();
      return world_.At(time, [this, n] { Start(n); });
    case 1:
      store_.Cut(NameOf(n), true);
      return world_.At(time, [this, n] { store_.Cut(NameOf(n), false); });
    case 2:  // The leader misses the loss of its lease, so two instances serve briefly.
      store_.PauseWatches(NameOf(n), true);
      store_.ExpireAllLeases();
      return world_.At(time, [this, n] { store_.PauseWatches(NameOf(n), false); });
    default:
      return;
  }
}

void ControlPlane::LoseMachine() {
  size_t machine = world_.random().Below(kMachines);
  const GroupId group = cluster_.RandomCopyset();
  while (!world_.replica_on(group, machine)) machine = (machine + 1) % kMachines;
  world_.Trace(fmt::format("machine {} fails permanently", machine));
  world_.Lose(machine);
}

// ---- Setup

// A machine's gRPC address is its number.
void ControlPlane::Register(size_t machine) {
  mds::Mds* mds = Leader();
  if (mds == nullptr) return;
  const std::string number = std::to_string(machine);
  proto::RegisterMetaserverRequest request;
  request.set_uuid("uuid" + number);
  request.set_token("the token of machine " + number);
  request.set_pool("pool");
  request.set_zone("zone" +
                   std::to_string(cluster_.bug == ClusterBug::kWrongZones ? machine : machine % kZones));
  request.set_host_name("host" + number);
  request.set_address("10.0.0." + number + ":8200");
  request.set_grpc_address(number);
  auto response = std::make_shared<proto::RegisterMetaserverResponse>();
  mds->Mutate([=](mds::StateTxn& d, mds::OpContext& v) { return JoinCluster(d, v, request, response.get()); },
              [=, &identity = nodes_[machine].identity](const Status& s) {
                if (!s.ok()) return;
                identity.set_metaserver_id(response->metaserver().metaserver_id());
                identity.set_token(request.token());
                identity.set_cluster_uuid(response->cluster_uuid());
              });
}

bool ControlPlane::MakeFs() {
  mds::Mds* mds = Leader();
  if (mds == nullptr || world_.now() < kRegistrationPeriod) return false;
  auto create = [grows = cluster_.grows](mds::StateTxn& d, mds::OpContext& v) -> Status {
    proto::CreateFsRequest request;
    request.set_fs_name("fs");
    request.set_directory("/objects");
    request.set_partitions(grows ? 1 : Cluster::kCopysets);
    proto::CreateFsResponse response;
    RETURN_IF_ERROR(CreateFs(d, v, request, &response));
    if (grows) return Status();
    // The remaining partitions share these copysets.
    const uint32_t fs = response.fs().fs_id();
    for (uint32_t id = Cluster::kCopysets; id < Cluster::kPartitions; ++id) {
      proto::Partition partition =
          mds::PartitionRow(fs, static_cast<uint32_t>(d.NextIds(mds::PartitionIds(fs)) - 1));
      partition.set_copyset_id(1 + id % Cluster::kCopysets);
      d.Put(std::move(partition));
    }
    return Status();
  };
  if (mds->state().All<proto::FsInfo>().empty()) mds->Mutate(create, [](const Status&) {});
  RefreshRoutes();
  if (cluster_.routes.size() < (cluster_.grows ? 1 : Cluster::kPartitions)) return false;
  CheckVoterCount();
  return true;
}

// Like a client, it must not see a state that is not durable yet.
void ControlPlane::RefreshRoutes() {
  mds::Mds* mds = Leader();
  if (mds == nullptr) return;
  auto partitions = std::make_shared<std::vector<proto::Partition>>();
  const auto list = [partitions](const mds::State& state) {
    for (const auto& [key, p] : state.All<proto::Partition>()) partitions->push_back(p);
    return Status();
  };
  mds->Read(list, [&cluster = cluster_, partitions](const Status& s) {
    for (const proto::Partition& p : *partitions) {
      if (!s.ok() || !p.formatted()) return;
      const auto [route, added] = cluster.routes.try_emplace(PartitionId(p.partition_id()), p.copyset_id());
      if (added && cluster.faults_enabled) ++cluster.counts["partitions added during faults"];
      if (route->second != GroupId(p.copyset_id()))
        cluster.world.Fail(fmt::format("partition {} has moved to another copyset", p.partition_id()));
    }
  });
}

void ControlPlane::CallMetaserver(const std::string& address, std::function<void(Metaserver&, Done)> call,
                                  Done done) {
  const auto once = [waiting = std::make_shared<Done>(std::move(done))](const Status& s) {
    if (*waiting) std::exchange(*waiting, nullptr)(s);
  };
  world_.At(kHeartbeatTimeout, [once] { once(Code::kTimedOut); });
  const auto lost = [this] { return cluster_.faults_enabled && world_.random().Percent(10); };
  Post([=, this, machine = std::stoul(address)] {
    if (!world_.up(machine) || lost()) return;
    call(nodes_.at(machine).metaserver, [=, this](const Status& s) {
      if (!lost()) Post([once, s] { once(s); });
    });
  });
}

void ControlPlane::Create(const std::string& address, const proto::CreateCopysetRequest& request, Done done) {
  CallMetaserver(address, [request](Metaserver& server, Done reply) { reply(server.Create(request)); }, done);
}

void ControlPlane::Format(const std::string& address, const proto::FormatCopysetRequest& request, Done done) {
  CallMetaserver(address, [request](Metaserver& server, Done reply) { server.Format(request, reply); }, done);
}

void ControlPlane::RequestHeartbeat(const std::string&, Done done) {
  Post([done = std::move(done)] { done(Code::kTimedOut); });
}

// ---- Heartbeats
//
// A machine has one heartbeat in flight, like a real metaserver. It executes every copy of the reply that
// arrives before the next heartbeat is sent. A heartbeat that timed out may still reach the MDS.

void ControlPlane::Send(size_t from, size_t to, std::function<void()> arrive) {
  const bool slow = cluster_.faults_enabled && world_.random().Percent(10);
  world_.At(slow ? world_.random().Below(2 * kHeartbeatTimeout) : 0, [=, this] {
    if (!world_.cut(from, to)) world_.Transmit(arrive);
  });
}

void ControlPlane::ScheduleHeartbeat(size_t machine, Time delay) {
  world_.At(delay, [this, machine, beat = nodes_[machine].beats] {
    if (nodes_[machine].beats == beat) SendHeartbeat(machine);
  });
}

void ControlPlane::SendHeartbeat(size_t machine) {
  Node& node = nodes_[machine];
  const uint64_t beat = ++node.beats;
  ScheduleHeartbeat(machine, kHeartbeatTimeout + kInterval);
  if (!world_.up(machine)) return;
  if (node.identity.token().empty()) return Register(machine);
  proto::HeartbeatRequest request = node.identity;
  node.metaserver.Describe(&request);
  const size_t n = PickServingMds();
  Send(machine, n, [=, this] { DeliverHeartbeat(n, machine, beat, request); });
}

void ControlPlane::DeliverHeartbeat(size_t n, size_t machine, uint64_t beat,
                                    const proto::HeartbeatRequest& request) {
  if (!candidates_[n].mds) return;
  auto response = std::make_shared<proto::HeartbeatResponse>();
  auto apply_reply = [=, this] {
    if (nodes_[machine].beats != beat || !world_.up(machine)) return;
    nodes_[machine].identity.set_access_digest(response->access_digest());
    for (const auto& command : response->command()) nodes_[machine].metaserver.Execute(command);
    ScheduleHeartbeat(machine, kInterval);
  };
  candidates_[n].mds->Dispatch([&](mds::HeartbeatHandler& d) { return d.Heartbeat(request, response.get()); },
                               [=, this](const Status& s) {
                                 if (s.ok()) Send(n, machine, apply_reply);
                               });
}

// ---- Invariants

void ControlPlane::CheckVoterCount() {
  for (const auto& [partition, group] : cluster_.routes) {
    if (world_.newest_members(group).voters.size() < mds::kReplicas)
      world_.Fail(fmt::format("copyset {} has too few voters", group));
  }
  world_.At(kInterval / 4, [this] { CheckVoterCount(); });
}

std::string ControlPlane::FindPlacementProblem(GroupId group) {
  const Members& members = world_.newest_members(group);
  std::set<size_t> zones;
  size_t alive = 0;
  for (size_t machine = 0; machine < kMachines; ++machine) {
    if (world_.replica(group, machine) == nullptr) continue;
    if (!members.IsVoter(world_.replica_on(group, machine))) return "has a replica that is not a voter";
    zones.insert(machine % kZones);
    ++alive;
  }
  if (alive != members.voters.size() + members.learners.size()) return "has a member that is down";
  if (alive != mds::kReplicas || zones.size() != kZones) return "does not have three voters in three zones";
  const mds::Mds* mds = Leader();
  if (mds == nullptr) return "has no MDS";
  Members recorded;
  for (const auto& peer :
       mds->state().Find<proto::Copyset>(mds::CopysetKey(static_cast<uint32_t>(group.value)))->peer())
    (peer.learner() ? recorded.learners : recorded.voters).emplace_back(peer.replica_id());
  std::ranges::sort(recorded.voters);
  return recorded == members ? "" : "has members that differ from the MDS's records";
}

void ControlPlane::AwaitRepair(Time limit) {
  std::string last;
  Time since = world_.now();
  auto lasts = [&] {
    for (const auto& [partition, group] : cluster_.routes) {
      const std::string wrong = FindPlacementProblem(group);
      if (wrong.empty()) continue;
      last = fmt::format("copyset {} {}", group, wrong);
      since = world_.now();
    }
    return world_.now() - since > kStablePeriod;
  };
  if (!world_.RunUntil(lasts, limit)) world_.Fail(last);
}

}  // namespace curvefs::sim
