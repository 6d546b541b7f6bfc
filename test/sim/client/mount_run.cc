#include "test/sim/client/mount_run.h"

#include <algorithm>
#include <array>
#include <list>
#include <optional>

#include "common/base/format.h"
#include "common/base/log.h"
#include "test/sim/client/mount.h"
#include "test/sim/copyset_machine.h"
#include "test/support/memory_object_store.h"

namespace curvefs::sim {
namespace {

// Each user works on one mount at a time, mostly in two top directories of its own.
constexpr uint32_t kUsers = 3;
// All users mutate this top directory now and then, so it is rarely delegated.
constexpr uint32_t kSharedDirectory = kTopDirectories - 1;
static_assert(2 * kUsers == kSharedDirectory);

// The limits of the contract. They apply only while the servers and the network keep up. The limit for a loss
// is about 100 ms, plus the slow messages and uploads of the simulation.
constexpr Time kMaxWaitForDeadHolder = 10 * kSecond;
constexpr Time kMaxLoss = 300 * kMillisecond;
constexpr Time kUnlimited = UINT64_MAX;

constexpr Time kMaxTimeToFinish = 90 * kSecond;  // Three session timeouts.
constexpr Time kCopysetTick = 5 * kMillisecond;

class MountRun {
 public:
  explicit MountRun(const MountRunOptions& options)
      : options_(options),
        world_(MakeWorldOptions()),
        network_(world_, {.lost_request_percent = options.lossy ? 0.5 : 0,
                          .lost_reply_percent = options.lossy ? 2.0 : 0,
                          .grants_keep_read_leases = options.grants_keep_read_leases}) {
    world_.AdvanceWallClocks(Process::kWallClockStart);
    if (options.trace)
      SetLogSink([](LogLevel, const std::string& line) { fmt::print("           log: {}\n", line); });
  }

  MountRunResult Run() {
    Tick();
    FormatFileSystem();
    Mount(1, [](SimulatedMount&, Application&) {});  // Creates the top directories.
    AwaitUnmounts();

    end_ = world_.now() + options_.duration;
    next_mount_fault_ = world_.now() + random().Below(3 * kSecond);
    next_server_fault_ = world_.now() + random().Below(3 * kSecond);
    for (uint32_t user = 0; user < kUsers; ++user) StartUser(user);
    world_.Run(options_.duration + kSecond);
    AwaitUnmounts();

    Mount(1, [](SimulatedMount&, Application& application) {
      for (uint32_t top = 0; top < kTopDirectories; ++top) application.ReadTree(top);
    });
    AwaitUnmounts();
    return {FindViolation(), world_.trace_hash(), CollectCounters()};
  }

 private:
  Random& random() { return world_.random(); }
  uint32_t Pick(uint32_t n) { return static_cast<uint32_t>(random().Below(n)); }
  void Pause(Time max) { SleepFor(std::chrono::microseconds(random().Below(max))); }

  // ---- The servers

  WorldOptions MakeWorldOptions() const {
    const auto make = [bug = options_.server_bug](Disk& disk, const Clock& clock, const std::string& dir,
                                                  const Members& first, Watcher watcher) {
      auto machine = MakeMetaserverMachine(disk, clock, dir, first, std::move(watcher));
      machine->copyset()->delegations().table().bug() = bug;
      return machine;
    };
    return {.seed = options_.seed,
            .raft = {.checkpoint_entries = 500, .keep_entries = 50},
            .tick = 100 * kMillisecond,
            .clock_drift_percent = 3,
            .lease = true,
            .trace = options_.trace,
            .make = make};
  }

  void Tick() {
    network_.Tick();
    for (size_t i = 0; i < world_.options().machines; ++i) {
      const raft::Group* replica = world_.replica(world_.group(0), i);
      if (replica == nullptr || !replica->leads()) continue;
      world_.state(world_.group(0), i)->copyset()->Tick();
      world_.Pump(i);
    }
    world_.At(kCopysetTick, [this] { Tick(); });
  }

  void FormatFileSystem() {
    CURVEFS_CHECK(world_.RunUntil([&] { return world_.leader(world_.group(0)) >= 0; }));
    const auto leader = static_cast<size_t>(world_.leader(world_.group(0)));
    std::optional<Status> formatted;
    Format(*world_.state(world_.group(0), leader), {PartitionId(0)}, [&](Status s) { formatted = s; });
    world_.Pump(leader);
    CURVEFS_CHECK(world_.RunUntil([&] { return formatted.has_value(); }) && formatted->ok());
  }

  void InjectServerFault() {
    const GroupId group = world_.group(0);
    if (world_.leader(group) < 0) return;
    const auto leader = static_cast<size_t>(world_.leader(group));
    const size_t machines = world_.options().machines;
    ++counters_["server_faults"];
    switch (Pick(5)) {
      case 0:
        return world_.CrashFor(leader, random().Between(20 * kMillisecond, 2 * kSecond));
      case 1:
        for (size_t i = 0; i < machines; ++i)
          world_.CrashFor(i, random().Between(20 * kMillisecond, kSecond));
        return;
      case 2:
        world_.Isolate(leader, true);
        return world_.At(random().Below(3 * kSecond), [this] { world_.HealNetwork(); });
      default:
        (void)world_.replica(group, leader)
            ->TransferLeadership(world_.replica_on(group, (leader + 1) % machines));
        return world_.Pump(leader);
    }
  }

  // ---- The mounts

  void Mount(size_t threads, SimulatedMount::Program program) {
    mounts_.emplace_back(world_, network_, *objects_, fmt::format("mount {}", mounts_.size()),
                         client::DelegationOptions{.enabled = true, .bug = options_.client_bug}, threads,
                         std::move(program));
  }

  void AwaitUnmounts() {
    const auto all_exited = [&] { return std::ranges::all_of(mounts_, &SimulatedMount::exited); };
    if (world_.RunUntil(all_exited, kMaxTimeToFinish)) return;
    hang_ = fmt::format("a mount is still waiting at {}", world_.now());
    for (SimulatedMount& mount : mounts_) {
      if (!mount.exited()) mount.Kill();
    }
    if (world_.RunUntil(all_exited, kMaxTimeToFinish)) return;
    // Threads that never exit cannot be cleaned up.
    CheckFailed(__FILE__, __LINE__,
                "a killed mount does not exit:", fmt::format("seed {} {}", options_.seed, world_.failure()));
  }

  void StartUser(uint32_t user) {
    Mount(options_.threads, [this, user](SimulatedMount& mount, Application& application) {
      // This reveals what the user's previous mount has lost.
      for (const uint32_t top : {2 * user, 2 * user + 1}) application.ReadTree(top);
      while (world_.now() < end_ && !mount.killed()) {
        const uint32_t neighbors = working_in_[(user + 1 + Pick(kUsers - 1)) % kUsers];
        if (const uint32_t choice = Pick(10); choice < 6) {
          Work(user, mount, application, 2 * user + Pick(2));
        } else if (choice < 7) {
          Work(user, mount, application, neighbors);
        } else if (choice < 9) {
          for (uint32_t reads = 1 + Pick(5); reads > 0; --reads) application.ReadSomething(neighbors);
        } else {
          Watch(application, neighbors);
        }
        Pause(random().Percent(50) ? 50 * kMillisecond : 1200 * kMillisecond);
      }
    });
  }

  // A burst that is long enough for a delegation.
  void Work(uint32_t user, SimulatedMount& mount, Application& application, uint32_t top) {
    working_in_[user] = top;
    const bool local = random().Percent(60);  // Otherwise synchronous mutations often flush the queue.
    for (uint32_t steps = 5 + Pick(35); steps > 0 && world_.now() < end_ && !mount.killed(); --steps) {
      if (const uint32_t choice = Pick(100); choice < 25) {
        application.ReadSomething(top);
      } else {
        application.MutateSomething(local || choice < 88 ? top : kSharedDirectory,
                                    local ? top : Pick(kTopDirectories));
      }
      if (mount.IsDelegated(application.top_directory(top))) ScheduleFaults(user, mount, application);
      if (steps % 8 == 0) mount.SampleDeferrals();
      Pause(random().Percent(95) ? 2 * kMillisecond : 60 * kMillisecond);
    }
  }

  // Reads a directory twice, and keeps the read leases alive in between by using another one.
  void Watch(Application& application, uint32_t top) {
    application.ReadTree(top);
    for (uint32_t pauses = Pick(15); pauses > 0; --pauses) {
      application.ReadSomething(kSharedDirectory);
      Pause(200 * kMillisecond);
    }
    application.ReadTree(top);
  }

  // Faults matter most while a mount holds a delegation, so the caller is such a mount.
  void ScheduleFaults(uint32_t user, SimulatedMount& mount, Application& application) {
    const Time now = world_.now();
    Time delay = random().Below(40 * kMillisecond);
    if (options_.server_faults && now >= next_server_fault_) {
      next_server_fault_ = now + random().Between(3 * kSecond, 5 * kSecond);
      world_.At(delay, [this] { InjectServerFault(); });
    }
    if (now < next_mount_fault_ || random().Percent(70) || now + kSecond > end_ ||
        (!options_.kills && !options_.silences))
      return;
    if (options_.kills && (!options_.silences || random().Percent(40))) {
      next_mount_fault_ = now + 8 * kSecond;  // No call should wait for two dead holders in turn.
      ++counters_["kills"];
      if (random().Percent(20)) {
        application.Sync();
        delay = 0;
      }
      return world_.At(delay, [this, user, &mount] {
        mount.Kill();
        StartUser(user);
      });
    }
    const Time time =
        random().Percent(35) ? random().Below(3 * kSecond) : random().Between(5 * kSecond, 11 * kSecond);
    next_mount_fault_ = now + time + 2 * kSecond;
    world_.At(delay, [&mount, time, isolate = random().Percent(30)] { mount.Silence(time, isolate); });
  }

  // ---- Results

  std::string FindViolation() const {
    const bool healthy = !options_.server_faults && !options_.lossy;
    std::vector<CallSequence> history;
    for (const SimulatedMount& mount : mounts_) {
      std::string violation = mount.FindViolation(healthy ? kMaxWaitForDeadHolder : kUnlimited);
      if (!violation.empty()) return violation;
      std::ranges::move(mount.History(healthy ? kMaxLoss : kUnlimited), std::back_inserter(history));
    }
    const std::string violation = FindContractViolation(history);
    return violation.empty() ? hang_ : violation;
  }

  std::map<std::string, uint64_t> CollectCounters() {
    for (const SimulatedMount& mount : mounts_) {
      for (const std::string name : {"grants", "recalls", "operations", "batches", "lost_operations"})
        counters_[name] += mount.Counter("delegation_" + name);
      counters_["lease_hits"] += mount.Counter("meta_lease_hits");
      counters_["fences"] += std::max<uint64_t>(mount.Counter("meta_sessions"), 1) - 1;
      counters_["deferrals"] += mount.deferrals();
      counters_["failed_syncs"] += mount.failed_syncs();
      for (const CallSequence& calls : mount.History(0)) counters_["calls"] += calls.size();
    }
    counters_["repeated_batches"] = network_.lost_batch_replies();
    return counters_;
  }

  const MountRunOptions options_;
  World world_;
  ClientNetwork network_;
  const std::unique_ptr<object::ObjectStore> objects_ = object::MakeMemoryObjectStore();
  std::list<SimulatedMount> mounts_;
  std::array<uint32_t, kUsers> working_in_{};  // The top directory of each user's latest burst.
  Time end_ = 0, next_mount_fault_ = 0, next_server_fault_ = 0;
  std::map<std::string, uint64_t> counters_;
  std::string hang_;
};

}  // namespace

MountRunResult RunSeed(const MountRunOptions& options) {
  return MountRun(options).Run();
}

}  // namespace curvefs::sim
