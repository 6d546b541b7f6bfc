#include "test/sim/cluster_run.h"

#include <algorithm>
#include <list>
#include <optional>

#include "test/sim/control_plane.h"
#include "test/sim/copyset_machine.h"
#include "test/sim/transaction_client.h"
#include "test/sim/trouble.h"

namespace curvefs::sim {
namespace {

constexpr Time kTroubles = 20 * kSecond;  // so long things go wrong
constexpr Time kPatience = 60 * kSecond;  // so long each step of healing may take
constexpr size_t kClients = 4;

WorldOptions WorldOf(const ClusterOptions& run) {
  WorldOptions options{.seed = run.seed,
                       .groups = Cluster::kCopysets,
                       .lease = run.seed % 2 == 0,
                       .trace = run.trace,
                       .make = MakeClusterMachine};
  options.raft.transfer = {.chunk_bytes = 2000, .retry_ticks = 3, .give_up_ticks = 40};
  if (run.mds) options.machines = ControlPlane::kMachines, options.groups = 0;
  return options;
}

class ClusterLife {
 public:
  explicit ClusterLife(const ClusterOptions& options)
      : cluster_{.world = World(WorldOf(options)), .canary = options.canary},
        load_(kFs, {.seed = options.seed,
                    .partitions = Cluster::kPartitions,
                    .moves = options.moves,
                    .canary_no_rename_lock = options.canary == ClusterCanary::kNoRenameLock}) {
    if (options.mds) control_.emplace(cluster_);
  }

  ClusterResult Run() {
    if (Await("the file system is not made", [this] { return MakeFs(); })) {
      Work();
      if (Heal()) Check();
    }
    cluster_.tally["operations acknowledged"] = load_.acknowledged();
    cluster_.tally["crashes"] = world_.crashes();
    cluster_.tally["snapshots installed"] = world_.snapshots_installed();
    return {world_.failure(), world_.trace_hash(), cluster_.tally};
  }

 private:
  bool Await(const std::string& otherwise, const std::function<bool()>& condition) {
    if (!world_.RunUntil(condition, kPatience)) world_.Fail(otherwise);
    return world_.failure().empty();
  }
  Machine* Leader(GroupId group) {
    const int machine = world_.leader(group);
    return machine < 0 ? nullptr : world_.state(group, static_cast<size_t>(machine));
  }

  // Again and again, until it returns true.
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
    cluster_.troubles = true;
    for (size_t i = 0; i < kClients; ++i) {
      clients_.emplace_back(cluster_, [this](TransactionClient& client) {
        load_.Operate(client);
        return cluster_.troubles;
      });
    }
    Random& random = world_.random();
    if (control_) world_.At(random.Between(kSecond, kTroubles / 3), [this] { control_->LoseMachine(); });
    for (const Time end = world_.now() + kTroubles; world_.now() < end && world_.failure().empty();) {
      world_.Run(random.Between(10 * kMillisecond, 800 * kMillisecond));
      const size_t machine = random.Below(world_.options().machines),
                   other = random.Below(world_.options().machines);
      const GroupId group = world_.group(random.Below(Cluster::kCopysets));
      MakeTrouble(world_, random.Below(kSortsOfTrouble), group, machine, other);
      if (control_) control_->MakeTrouble();
      // A transaction is dozens of messages in a row: without calm spells few would come to their end.
      if (random.Percent(20)) world_.SetCalm();
    }
    cluster_.troubles = false;
  }

  bool Heal() {
    world_.SetCalm();
    world_.HealNetwork();
    auto idle = [this] { return std::ranges::all_of(clients_, &TransactionClient::finished); };
    if (!Await("a client gets no answer after all is well again", idle)) return false;
    world_.Run(3 * kSecond);  // machines start, and what is on its way arrives
    if (control_) control_->AwaitOrder(kPatience);
    // Intents first, then the decisions, when they are old enough.
    for (int round = 0; round < 2; ++round) {
      clients_.emplace_back(cluster_, [](TransactionClient& client) { return !client.FinishLeft().ok(); });
      if (!Await("what clients have left cannot be finished", idle)) return false;
      world_.AdvanceWallClocks(2 * meta::kDecisionIsKept);
    }
    world_.options().housekeeping = false;
    world_.Run(3 * kSecond);
    return true;
  }

  void Check() {
    meta::TreeCheck tree;
    for (size_t g = 0; g < Cluster::kCopysets; ++g) {
      world_.CheckSettled(world_.group(g));
      if (!world_.failure().empty()) return;
      tree.Add(Leader(world_.group(g))->copyset()->store(), metaserver::ReplicatedCopyset::kMembersKey);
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
  return ClusterLife(options).Run();
}

}  // namespace curvefs::sim
