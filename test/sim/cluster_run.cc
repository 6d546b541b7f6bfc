#include "test/sim/cluster_run.h"

#include <algorithm>
#include <list>
#include <optional>
#include <set>

#include "test/sim/control_plane.h"
#include "test/sim/copyset_machine.h"
#include "test/sim/faults.h"
#include "test/sim/transaction_client.h"

namespace curvefs::sim {
namespace {

constexpr Time kClusterFaultPeriod = 20 * kSecond;
constexpr Time kRepairTimeout = 60 * kSecond;  // For each step of the recovery.
constexpr size_t kTransactionClients = 4;

WorldOptions WorldOf(const ClusterOptions& run) {
  WorldOptions options{.seed = run.seed,
                       .groups = Cluster::kCopysets,
                       .lease = run.seed % 2 == 0,
                       .trace = run.trace,
                       .make = MakeClusterMachine};
  options.raft.transfer = {.chunk_bytes = 2000, .retry_ticks = 3, .timeout_ticks = 40};
  if (run.mds) options.machines = ControlPlane::kMachines, options.groups = 0;
  return options;
}

class ClusterRun {
 public:
  explicit ClusterRun(const ClusterOptions& options)
      : cluster_{.world = World(WorldOf(options)), .bug = options.bug, .grows = options.grows},
        load_(kFs, {.seed = options.seed,
                    .partitions = options.grows ? 1 : Cluster::kPartitions,
                    .moves = options.moves,
                    .skip_rename_lock = options.bug == ClusterBug::kNoRenameLock}) {
    if (options.mds) control_.emplace(cluster_);
  }

  ClusterResult Run() {
    if (Await("the file system was not created", [this] { return MakeFs(); })) {
      Work();
      if (Heal()) Check();
    }
    cluster_.counts["operations acknowledged"] = load_.acknowledged();
    cluster_.counts["crashes"] = world_.crashes();
    cluster_.counts["checkpoints installed"] = world_.checkpoints_installed();
    return {world_.failure(), world_.trace_hash(), cluster_.counts};
  }

 private:
  bool Await(const std::string& otherwise, const std::function<bool()>& condition) {
    if (!world_.RunUntil(condition, kRepairTimeout)) world_.Fail(otherwise);
    return world_.failure().empty();
  }
  Machine* Leader(GroupId group) {
    const int machine = world_.leader(group);
    return machine < 0 ? nullptr : world_.state(group, static_cast<size_t>(machine));
  }

  // Call repeatedly until it returns true.
  bool MakeFs() {
    if (control_) return control_->MakeFs();
    for (uint32_t p = 0; p < Cluster::kPartitions; ++p) {
      const GroupId group = world_.group(std::min(p, Cluster::kCopysets - 1));
      if (Leader(group) == nullptr) continue;
      Format(*Leader(group), {PartitionId(p)}, [this, p, group](const Status& s) {
        if (s.ok()) cluster_.routes[PartitionId(p)] = group;
      });
    }
    return cluster_.routes.size() == Cluster::kPartitions;
  }

  void Work() {
    cluster_.faults_enabled = true;
    for (size_t i = 0; i < kTransactionClients; ++i) {
      clients_.emplace_back(cluster_, [this](TransactionClient& client) {
        load_.Operate(client);
        return cluster_.faults_enabled;
      });
    }
    Random& random = world_.random();
    if (control_)
      world_.At(random.Between(kSecond, kClusterFaultPeriod / 3), [this] { control_->LoseMachine(); });
    for (const Time end = world_.now() + kClusterFaultPeriod;
         world_.now() < end && world_.failure().empty();) {
      world_.Run(random.Between(10 * kMillisecond, 800 * kMillisecond));
      const size_t machine = random.Below(world_.options().machines),
                   other = random.Below(world_.options().machines);
      const GroupId group = cluster_.RandomCopyset();
      InjectFault(world_, random.Below(kFaultKinds), group, machine, other);
      if (control_) control_->InjectFault();
      if (cluster_.grows) {
        control_->RefreshRoutes();
        load_.set_partitions(static_cast<uint32_t>(cluster_.routes.size()));
      }
      // A transaction takes dozens of consecutive messages, so few would finish without fault-free periods.
      if (random.Percent(20)) world_.StopRandomFaults();
    }
    cluster_.faults_enabled = false;
  }

  bool Heal() {
    world_.StopRandomFaults();
    world_.HealNetwork();
    auto idle = [this] { return std::ranges::all_of(clients_, &TransactionClient::finished); };
    if (!Await("a client got no reply after the faults ended", idle)) return false;
    world_.Run(3 * kSecond);  // Lets machines restart and in-flight messages arrive.
    if (control_) control_->AwaitRepair(kRepairTimeout);
    // The first round resolves intents. The second deletes the decisions, which have expired by then.
    for (int round = 0; round < 2; ++round) {
      clients_.emplace_back(cluster_,
                            [](TransactionClient& client) { return !client.FinishAbandoned().ok(); });
      if (!Await("abandoned transactions could not be resolved", idle)) return false;
      world_.AdvanceWallClocks(2 * meta::kAbortRetention);
    }
    world_.options().maintenance = false;
    world_.Run(3 * kSecond);
    return true;
  }

  void Check() {
    meta::TreeCheck tree;
    std::set<GroupId> groups;
    for (const auto& [partition, group] : cluster_.routes) groups.insert(group);
    for (const GroupId group : groups) {
      world_.CheckConverged(group);
      if (!world_.failure().empty()) return;
      tree.Add(Leader(group)->copyset()->store(), metaserver::CopysetStateMachine::kMembersKey);
    }
    if (const std::string wrong = tree.Findings(load_.changes()); !wrong.empty()) world_.Fail(wrong);
  }

  Cluster cluster_;
  World& world_ = cluster_.world;
  meta::TreeLoad load_;
  std::optional<ControlPlane> control_;
  std::list<TransactionClient> clients_;
};

}  // namespace

ClusterResult RunSeed(const ClusterOptions& options) {
  return ClusterRun(options).Run();
}

}  // namespace curvefs::sim
