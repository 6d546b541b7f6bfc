// World is a deterministic discrete-event simulation of a few machines with disks, clocks and a network. It
// runs in one thread. The same seed always produces the same run, which trace_hash() verifies.
//
// Each machine has a simulated disk. While it is up, it runs a real log store, engine and host with replicas
// of one or more Raft groups.
//
// The world continuously checks that all replicas apply the same entry at each index, that a term has at most
// one leader, and that acknowledged writes are committed. failure() returns the first violation.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "server/raft/host.h"
#include "test/integration/raft/history.h"
#include "test/integration/raft/machine.h"
#include "test/support/sim_disk.h"

namespace curvefs::sim {

using raft::GroupId;
using raft::Index;
using raft::Members;
using raft::ReplicaId;
using raft::Term;

using Time = uint64_t;  // Microseconds.
inline constexpr Time kMillisecond = 1000, kSecond = 1'000'000;

class Random {
 public:
  explicit Random(uint64_t seed) : state_(seed) {}
  uint64_t Next();
  uint64_t Below(uint64_t n) { return n == 0 ? 0 : Next() % n; }
  uint64_t Between(uint64_t low, uint64_t high) { return low + Below(high - low + 1); }
  bool Percent(double p) { return static_cast<double>(Next() % 1'000'000) < p * 10'000; }

 private:
  uint64_t state_;
};

struct WorldOptions {
  uint64_t seed = 1;
  size_t machines = 3;
  size_t groups = 1;
  size_t voters = 3;  // The initial voters of each group, placed on the first machines.
  raft::GroupOptions raft{.checkpoint_entries = 60, .keep_entries = 10, .promote_lag = 20};
  Time tick = 50 * kMillisecond;
  double clock_drift_percent = 10;  // The largest error in the rate of a machine's clock.
  bool lease = false;               // Enables the leader lease.
  double assumed_drift = 0.12;      // See raft::LeaseOptions::max_drift.
  bool quiesce = true;              // Enables keepalives, so that idle groups quiesce.
                                    // Network faults, drawn for each message.
  double loss_percent = 0, duplicate_percent = 0, late_percent = 0;  // A late message takes up to 300 ms.
  Time min_delay = 200, max_delay = 2 * kMillisecond;
  // Disk timing and faults.
  Time max_sync = 3 * kMillisecond;
  Time min_background = kMillisecond;  // A background step of a checkpoint takes up to 19 ms longer.
  double slow_sync_percent = 0;        // A slow sync takes up to 400 ms.
  double failed_sync_percent = 0;
  bool syncs_are_noops = false;
  bool trace = false;  // Prints every event to standard output.
                       // Creates a replica's state machine in `dir`. The default is RegisterMachine.
  using Make = std::unique_ptr<Machine>(Disk& disk, const Clock& clock, const std::string& dir,
                                        const Members& first, Watcher);
  std::function<Make> make;
  bool maintenance = true;  // Runs the maintenance of copysets once a second.
};

class World {
 public:
  explicit World(WorldOptions options);
  ~World();

  // ---- Time
  Time now() const { return now_; }
  void Run(Time duration);
  // Runs until the condition holds. Returns false after `limit` or a failure.
  bool RunUntil(const std::function<bool()>& condition, Time limit = 30 * kSecond);
  void At(Time delay, std::function<void()> call);
  Random& random() { return random_; }

  // ---- Faults
  void Crash(size_t machine);  // A power failure, which loses part of the unsynced data.
  void Start(size_t machine);
  void CrashFor(size_t machine, Time time);
  bool up(size_t machine) const { return machines_[machine].host != nullptr; }
  void Cut(size_t from, size_t to, bool cut);  // Blocks or unblocks one direction.
  void Isolate(size_t machine, bool cut);      // The same for both directions and all other machines.
  void HealNetwork();
  bool cut(size_t from, size_t to) const { return cuts_.contains({from, to}); }
  // Simulates a message: `arrive` runs later, possibly twice or never.
  void Transmit(const std::function<void()>& arrive, bool allow_batching = false);
  // Clients check this flag and pause while it is set, so that groups quiesce.
  void SetIdlePeriod(bool idle_period) { idle_period_ = idle_period; }
  bool idle_period() const { return idle_period_; }
  void StopRandomFaults();  // Ends message loss, duplication and delays, and slow or failed syncs.
                            // Sets the speed of the machine's clock relative to true time.
  void SetClockRate(size_t machine, double rate);
  test::SimDisk& disk(size_t machine) { return *machines_[machine].disk; }
  WorldOptions& options() { return options_; }

  // ---- Groups
  GroupId group(size_t i) const { return GroupId(i + 1); }
  raft::Group* replica(GroupId group, size_t machine);  // Null if the machine is down or has no replica.
  Machine* state(GroupId group, size_t machine);
  int leader(GroupId group);  // The machine of the leader with the highest term, or -1.
  ReplicaId replica_on(GroupId group, size_t machine) const;  // Zero if there is none.
  void Campaign(GroupId group, size_t machine);
  // Creates an empty replica with a new id. The caller then adds it to the group.
  ReplicaId Join(GroupId group, size_t machine);
  // True if the machine's replica was a member and any replica has applied its removal.
  bool WasRemoved(GroupId group, size_t machine) const;
  void Leave(GroupId group, size_t machine);  // Destroys the replica, including its log and state.

  // ---- Operations, which are recorded in the history
  using Done = std::function<void(const Status&)>;
  void Write(GroupId group, size_t machine, uint64_t key, Done done = {});
  void Read(GroupId group, size_t machine, uint64_t key, Done done = {});
  const std::vector<Operation>& history(GroupId group) const { return histories_.at(group); }
  void Pump(size_t machine);
  size_t acknowledged() const { return acknowledged_; }

  // ---- Results
  void Fail(const std::string& what);
  const std::string& failure() const { return failure_; }
  uint64_t trace_hash() const { return trace_hash_; }
  // After the faults have ended, checks that all replicas have the same state and all acknowledged writes.
  void CheckConverged(GroupId group);
  void CheckHistory(GroupId group);
  uint64_t events() const { return events_; }
  uint64_t crashes() const { return crashes_; }
  uint64_t quiescent() const { return quiescent_ticks_; }  // Ticks that replicas skipped.
  uint64_t checkpoints_installed() const { return checkpoints_installed_; }
  uint64_t messages() const { return sent_[0]; }
  uint64_t checkpoint_chunks() const { return sent_[1]; }
  void Trace(const std::string& what);

 private:
  class Net;
  class Syncer;
  struct Replica {
    ReplicaId id;
    bool joined = false;  // Created empty.
    std::unique_ptr<Machine> machine;
  };
  // A machine's own clock, which drifts from the others.
  struct MachineClock final : Clock {
    explicit MachineClock(const World& w) : world(w) {}
    Timestamp Wall() const override { return {Steady().time_since_epoch().count()}; }
    SteadyTime Steady() const override {
      const auto since = static_cast<double>(world.now_ - from) * 1000;
      return SteadyTime(at + Duration(static_cast<int64_t>(since * rate)));
    }
    void SetRate(double r) {
      at = Steady().time_since_epoch();
      from = world.now_;
      rate = r;
    }
    const World& world;
    Time from = 0;
    Duration at{};
    double rate = 1;
  };
  struct LastKeepalive {
    uint64_t epoch = 0;
    Time at = 0;
  };
  struct Server {
    std::map<size_t, LastKeepalive> heard;  // From each other machine, since this one started.
    std::unique_ptr<test::SimDisk> disk;
    std::unique_ptr<MachineClock> clock;
    uint64_t epoch = 0;  // The number of starts.
    Time tick = 0;
    std::map<GroupId, Replica> replicas;  // The ids survive a crash.
    std::unique_ptr<raft::LogStore> log;
    std::unique_ptr<raft::Engine> engine;
    std::unique_ptr<Net> net;
    std::unique_ptr<Syncer> syncer;
    std::unique_ptr<raft::Host> host;
  };
  struct Committed {
    uint64_t hash = 0;   // See Watcher::applied.
    uint64_t value = 0;  // The value that the entry writes.
  };

  void Tick(size_t machine, uint64_t epoch);
  void SendKeepalives(size_t from);
  bool IsPeerAlive(size_t machine, GroupId group, ReplicaId replica) const;
  void Trim(size_t machine);
  void RunMaintenance(size_t machine);
  void Deliver(size_t from, ReplicaId to, GroupId group, std::string bytes, int kind,
               bool allow_batching = false);
  void Arrive(size_t to, const std::string& bytes, int kind);
  void OpenReplica(size_t machine, GroupId group, bool create);
  Watcher WatcherFor(size_t machine, GroupId group);
  void OnApplied(GroupId group, size_t machine, const raft::Entry& entry, uint64_t hash);
  std::string Path(GroupId group, ReplicaId id) const;
  void WithMachine(size_t machine, Time delay, std::function<void()> call);
  void OnLeader(GroupId group, Term term, ReplicaId leader);
  void Mix(uint64_t value);

  WorldOptions options_;
  Random random_;
  Time now_ = 0;
  uint64_t events_ = 0, event_number_ = 0;
  std::map<std::pair<Time, uint64_t>, std::function<void()>> queue_;
  std::vector<Server> machines_;
  std::set<std::pair<size_t, size_t>> cuts_;
  std::map<GroupId, std::map<ReplicaId, size_t>> routes_;
  std::map<GroupId, Members> first_members_;
  std::map<GroupId, std::pair<Index, Members>> newest_members_;  // The newest that any replica has applied.
  std::map<GroupId, std::set<ReplicaId>> ever_members_;
  uint64_t next_replica_ = 1, next_value_ = 1;

  std::map<GroupId, std::map<Index, Committed>> committed_;
  std::map<GroupId, std::map<uint64_t, Index>> index_of_value_;
  std::map<std::pair<GroupId, Term>, ReplicaId> leaders_;
  std::map<GroupId, std::vector<Operation>> histories_;
  size_t acknowledged_ = 0;
  uint64_t sent_[3] = {};
  uint64_t checkpoints_installed_ = 0, quiescent_ticks_ = 0, crashes_ = 0;
  bool idle_period_ = false;
  std::string failure_;
  uint64_t trace_hash_ = 0;
};

}  // namespace curvefs::sim
