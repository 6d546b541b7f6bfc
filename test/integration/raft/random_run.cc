#include "test/integration/raft/random_run.h"

#include <algorithm>

#include "test/integration/raft/copyset_machine.h"
#include "test/integration/raft/faults.h"

namespace curvefs::sim {
namespace {

constexpr Time kFaultPeriod = 8 * kSecond;
constexpr Time kRecoveryTimeout = 60 * kSecond;
constexpr size_t kClients = 4, kKeys = 5;

class RandomRun {
 public:
  explicit RandomRun(const RunOptions& options)
      : options_(options), world_(Options(options)), random_(world_.random()) {}

  RunResult Run() {
    for (size_t i = 0; i < kClients; ++i) NextOperation(i);
    InjectNextFault();
    if (options_.quiesce) ScheduleIdlePeriods();
    world_.Run(kFaultPeriod);
    faults_enabled_ = false;
    world_.SetIdlePeriod(false);
    result_.quiescent = world_.quiescent();
    Heal();
    result_.failure = world_.failure();
    result_.trace_hash = world_.trace_hash();
    result_.crashes = world_.crashes();
    result_.events = world_.events();
    result_.acknowledged = world_.acknowledged();
    result_.checkpoints = world_.checkpoints_installed();
    result_.end = world_.now();
    return result_;
  }

 private:
  static WorldOptions Options(const RunOptions& run) {
    Random random(run.seed * 7919);
    WorldOptions options{.seed = run.seed,
                         .machines = run.change_members ? 5u : (random.Percent(25) ? 5u : 3u),
                         .groups = random.Between(1, 2),
                         .syncs_are_noops = run.syncs_are_noops,
                         .trace = run.trace};
    options.voters = run.change_members ? 3 : options.machines;
    if (run.copyset) options.make = MakeCopysetMachine;
    options.lease = run.lease;
    options.quiesce = run.quiesce;
    options.raft.transfer = {.chunk_bytes = random.Between(20, 200) * (run.copyset ? 50 : 1),
                             .retry_ticks = 3,
                             .timeout_ticks = 40};
    return options;
  }
  GroupId AnyGroup() { return world_.group(random_.Below(world_.options().groups)); }
  size_t AnyMachine() { return random_.Below(world_.options().machines); }

  // Each client has one operation in flight, which it abandons after a second.
  void NextOperation(size_t client) {
    if (!clients_running_) return;
    if (world_.idle_period()) return world_.At(100 * kMillisecond, [this, client] { NextOperation(client); });
    const uint64_t number = ++operation_[client];
    GroupId group = AnyGroup();
    int leader = world_.leader(group);
    size_t machine = leader >= 0 && random_.Percent(90) ? static_cast<size_t>(leader) : AnyMachine();
    auto next = [this, client, number](Time delay) {
      world_.At(delay, [this, client, number] {
        if (operation_[client] == number) NextOperation(client);
      });
    };
    auto done = [this, next](const Status&) { next(random_.Between(100, 30 * kMillisecond)); };
    next(kSecond);
    uint64_t key = random_.Below(kKeys);
    const bool write = random_.Percent(60);
    // Read from a deposed leader if there is one, because that is where a stale read could occur.
    for (size_t i = 0; i < world_.options().machines && !write; ++i) {
      raft::Group* replica = world_.replica(group, i);
      if (static_cast<int>(i) != leader && replica && replica->leads()) machine = i;
    }
    if (write) {
      world_.Write(group, machine, key, done);
    } else {
      ++result_.reads;
      world_.Read(group, machine, key, done);
    }
  }

  // ---- Faults
  void InjectNextFault() {
    if (!faults_enabled_) return;
    if (options_.frequent_elections) return ForceElections();
    if (options_.cut_leaders) return CutLeader();
    world_.At(random_.Between(10 * kMillisecond, 400 * kMillisecond), [this] { InjectNextFault(); });
    const size_t machine = AnyMachine(), other = AnyMachine();
    const GroupId group = AnyGroup();
    const uint64_t kind = random_.Below(kFaultKinds + (options_.change_members ? 5 : 0));
    if (kind >= kFaultKinds) return ChangeMembers(group, machine);
    InjectFault(world_, kind, group, machine, other);
  }

  void ScheduleIdlePeriods() {
    world_.At(random_.Between(200 * kMillisecond, 2 * kSecond), [this] {
      if (!faults_enabled_) return;
      world_.SetIdlePeriod(true);
      world_.At(random_.Between(kSecond, 3 * kSecond), [this] {
        world_.SetIdlePeriod(false);
        if (faults_enabled_) ScheduleIdlePeriods();
      });
    });
  }

  void CutLeader() {
    world_.At(random_.Between(kSecond, 2500 * kMillisecond), [this] { InjectNextFault(); });
    world_.HealNetwork();
    const int leader = world_.leader(AnyGroup());
    if (leader >= 0) world_.Isolate(static_cast<size_t>(leader), true);
    if (random_.Percent(30)) world_.CrashFor(AnyMachine(), random_.Between(kMillisecond, 100 * kMillisecond));
  }

  // Restarts all machines. Two of them campaign at once, and a third crashes repeatedly while it votes.
  void ForceElections() {
    world_.At(random_.Between(300 * kMillisecond, 900 * kMillisecond), [this] { InjectNextFault(); });
    world_.options().late_percent = 40;
    for (size_t i = 0; i < world_.options().machines; ++i) world_.CrashFor(i, kMillisecond);
    const size_t one = AnyMachine();
    for (size_t i = 0; i < 2; ++i) {
      world_.At(10 * kMillisecond, [this, machine = (one + i) % world_.options().machines] {
        for (size_t g = 0; g < world_.options().groups; ++g) world_.Campaign(world_.group(g), machine);
      });
    }
    for (int i = 0; i < 4; ++i) {
      world_.At(random_.Between(11 * kMillisecond, 100 * kMillisecond),
                [this, machine = (one + 2) % world_.options().machines] {
                  world_.CrashFor(machine, kMillisecond);
                });
    }
  }

  raft::Group* Leader(GroupId group) {
    int machine = world_.leader(group);
    return machine < 0 ? nullptr : world_.replica(group, static_cast<size_t>(machine));
  }

  void ChangeMembers(GroupId group, size_t machine) {
    if (!world_.up(machine)) return;
    if (world_.WasRemoved(group, machine)) return world_.Leave(group, machine);
    raft::Group* leader = Leader(group);
    if (!leader) return;
    ReplicaId replica = world_.replica_on(group, machine);
    if (!replica) replica = world_.Join(group, machine);
    const Members members = leader->status().members;
    using enum raft::MemberChange::Kind;
    raft::MemberChange change{.kind = kAddLearner, .replica = replica, .context = "machine"};
    if (members.IsLearner(replica)) change.kind = random_.Percent(80) ? kPromote : kRemove;
    if (members.IsVoter(replica)) {
      if (members.voters.size() <= 2 && random_.Percent(70)) return;
      change.kind = kRemove;
    }
    leader->ChangeMembers(change, [this](Result<Index> index) { result_.changes += index.has_value(); });
  }

  // Ends the faults and checks that all groups recover.
  void Heal() {
    world_.StopRandomFaults();
    world_.HealNetwork();
    for (size_t i = 0; i < world_.options().machines; ++i) world_.Start(i);
    for (size_t g = 0; g < world_.options().groups; ++g) HealGroup(world_.group(g));
    clients_running_ = false;
    world_.options().maintenance = false;
    world_.Run(5 * kSecond);  // Lets all operations finish.
    for (size_t g = 0; g < world_.options().groups && world_.failure().empty(); ++g) {
      GroupId group = world_.group(g);
      size_t replied = 0;
      for (uint64_t key = 0; key < kKeys; ++key) {
        int leader = world_.leader(group);
        if (leader < 0) break;
        world_.Read(group, static_cast<size_t>(leader), key, [&](const Status& s) { replied += s.ok(); });
      }
      world_.RunUntil([&] { return replied == kKeys; }, 5 * kSecond);
      if (replied != kKeys) world_.Fail("the final reads got no reply");
      world_.CheckConverged(group);
      world_.CheckHistory(group);
    }
  }

  void HealGroup(GroupId group) {
    bool written = false, tried = false;
    bool good = world_.RunUntil(
        [&] {
          if (written) return true;
          int leader = world_.leader(group);
          if (leader >= 0 && !tried) {
            tried = true;
            world_.Write(group, static_cast<size_t>(leader), 0, [&](const Status& s) {
              written = s.ok();
              tried = false;
            });
          }
          return written;
        },
        kRecoveryTimeout);
    if (!good && world_.failure().empty()) world_.Fail("no write succeeded after the faults ended");
    // Wait for membership changes to finish and for followers to catch up.
    good = world_.RunUntil(
        [&] {
          raft::Group* leader = Leader(group);
          return leader && IsCaughtUp(group, leader->status().members);
        },
        kRecoveryTimeout);
    if (!good && world_.failure().empty()) world_.Fail("the replicas did not converge");
  }

  // Clients are still writing, so the replicas only have to agree on the members and have similar applied
  // indexes.
  bool IsCaughtUp(GroupId group, const Members& members) {
    Index low = ~Index{0}, high = 0;
    size_t seen = 0;
    for (size_t i = 0; i < world_.options().machines; ++i) {
      raft::Group* replica = world_.replica(group, i);
      if (!replica || !members.Contains(world_.replica_on(group, i))) continue;
      raft::GroupStatus status = replica->status();
      if (status.members != members) return false;
      low = std::min(low, status.applied);
      high = std::max(high, status.applied);
      ++seen;
    }
    return seen == members.voters.size() + members.learners.size() && high - low < 50;
  }

  const RunOptions options_;
  World world_;
  Random& random_;
  RunResult result_;
  bool faults_enabled_ = true, clients_running_ = true;
  uint64_t operation_[kClients] = {};
};

}  // namespace

RunResult RunSeed(const RunOptions& options) {
  return RandomRun(options).Run();
}

}  // namespace curvefs::sim
