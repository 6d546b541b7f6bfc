#include "common/base/format.h"
#include "store/cloud/transport.h"
#include "test/sim/system/data_store.h"
#include "test/sim/system/grpc.h"
#include "test/sim/system/system.h"
#include "tools/admin/activity.h"

namespace curvefs::sim {
namespace {

// Applies a fault to a host, and returns when the fault has ended.
using Fault = std::function<void(Host&, Duration)>;

template <typename T>
void SetFor(Duration time, T* setting, T value) {
  const T normal = std::exchange(*setting, value);
  os::Sleep(time);
  *setting = normal;
}

// Blocks one or both directions between `machine` and some or all of `others`.
void Partition(os::Machine& machine, const std::vector<os::Machine*>& others, Duration time) {
  const double share = os::OneOf({1.0, 1.0, 0.5});
  std::vector<std::pair<os::Machine*, os::Machine*>> cuts;
  for (os::Machine* other : others) {
    if (other != &machine && os::Chance(share)) cuts.emplace_back(&machine, other);
    if (other != &machine && os::Chance(share)) cuts.emplace_back(other, &machine);
  }
  for (const auto& [from, to] : cuts) {
    os::Trace(fmt::format("blocks {} -> {}", from->name, to->name));
    from->cut_to.insert(to->address);
  }
  Etcd().Cut(machine.name, os::Chance(share));
  os::Sleep(time);
  Etcd().Cut(machine.name, false);
  for (const auto& [from, to] : cuts) from->cut_to.erase(from->cut_to.find(to->address));
}

// A partition separates its target from servers and cache nodes, and if `cuts_mounts`, also from mounts.
std::map<std::string, Fault> HostFaults(const System& system, bool cuts_mounts) {
  std::vector<os::Machine*> others;
  for (Host* server : system.deployment.servers) others.push_back(&server->machine);
  for (Host* node : system.deployment.cache_nodes) others.push_back(&node->machine);
  if (cuts_mounts) {
    for (Host* mount : system.mounts) others.push_back(&mount->machine);
  }
  return {
      {"kill", [](Host& host, Duration time) { host.Kill(time / 10); }},
      {"power", [](Host& host, Duration time) { host.FailPower(time); }},
      {"pause", [](Host& host, Duration time) { host.process().Pause(time); }},
      {"partition", [others](Host& host, Duration time) { Partition(host.machine, others, time); }},
      {"slow_disk", [](Host& host, Duration time) { SetFor<Duration>(time, &host.max_sync_time, 500ms); }},
      {"disk_error",
       [](Host& host, Duration time) {
         host.disk.FailNth(os::OneOf({test::SimDisk::Op::kWrite, test::SimDisk::Op::kSync}), 1 + os::Below(5),
                           Code::kIo, 1 + os::Below(3));
         os::Sleep(time);
         host.disk.ClearFaults();
       }},
      {"full_disk",
       [](Host& host, Duration time) {
         host.disk.SetCapacity(host.disk.used_bytes());
         os::Sleep(time);
         host.disk.SetCapacity(Host::kDiskBytes);
       }},
  };
}

// The errors of a loss must survive another restart.
void RestartAgain(Mount& mount) {
  mount.AwaitProcess();
  os::Sleep(os::Between(100ms, 4s));
  os::Trace("FAULT: another restart of " + mount.machine.name);
  os::Chance(0.5) ? mount.Kill(10ms) : mount.RequestStop();
  os::Sleep(1s);
}

class Faults {
 public:
  explicit Faults(System& system) : system_(system) {
    if (scenario().mount_faults()) AddMountFaults();
    if (scenario().store_faults()) AddStoreFaults();
    if (scenario().server_faults()) AddServerFaults();
    if (!system.deployment.cache_nodes.empty()) AddCacheNodeFaults();
    // An outage below four seconds must not make the leader fence a mount.
    if (!scenario().server_faults()) {
      Add(
          "hiccup", [this] { return system_.mounts.front(); },
          [this](Host& host, Duration) {
            system_.mounts.front()->hiccups.push_back(os::Now());
            host.process().Pause(os::Between(1s, 3500ms));
            os::Sleep(10s);
          });
    }
    Add(
        "upgrade", [this] { return &system_.RandomMount(); },
        [](Host& host, Duration) { host.RequestStop(); });
    Add(
        "remount", [this] { return &system_.RandomMount(); },
        [](Host& host, Duration) {
          Mount& mount = static_cast<Mount&>(host);
          CheckError(mount, mount.Remount());
        });
  }

 private:
  // If `disturbs_mount`, the target is a mount, and the fault mostly waits for the middle of a program's
  // step.
  void Add(const std::string& name, const std::function<Host*()>& pick_target, const Fault& fault,
           bool disturbs_mount = false) {
    if (!scenario().Injects(name)) return;
    const bool frequent = name == scenario().only_mount_fault();
    const Duration max_pause = frequent ? 3s : scenario().Choose("fault_pause_s", {20, 100}) * 1s;
    const Duration max_time = frequent ? 3s : scenario().Choose("max_fault_s", {3, 12, 50, 90}) * 1s;
    system_.Repeat(name, max_pause, [=, this] {
      Host& host = *pick_target();
      // Most bugs need a fault while changes are in flight.
      const bool aimed = disturbs_mount && (frequent || os::Chance(0.7));
      const bool invited = aimed && AwaitInvitation(static_cast<Mount&>(host));
      if (!aimed) AwaitActivity(host);
      const Duration time = os::Between(200ms, max_time);
      const os::Time end = os::Now() + time;
      os::Trace(fmt::format("FAULT on {} for {}", host.machine.name, FormatDuration(time)));
      os::Count("fault: " + name);
      ++system_.faults_in_progress;
      fault(host, time);
      os::Sleep(end - os::Now());
      if (invited) {
        LetOtherMountsWork();
        if (scenario().Enables("double_faults", 2) && os::Chance(0.7))
          RestartAgain(static_cast<Mount&>(host));
        static_cast<Mount&>(host).ResumePrograms();
      }
      --system_.faults_in_progress;
      system_.last_disruption = os::Now();
    });
  }

  bool AwaitInvitation(Mount& mount) {
    // A mount acquires delegations only while it is busy.
    const int max_wakeups = scenario().faults_await_release() ? 50 : scenario().faults_await_queue() ? 6 : 1;
    for (int wakeups = max_wakeups; wakeups > 0; --wakeups) {
      system_.WakePrograms();
      if (mount.AwaitInvitation(wakeups > 1 ? 200ms : 1s)) return true;
    }
    return false;
  }

  void AwaitActivity(Host& host) {
    if (scenario().faults_await_queue() && os::Chance(0.5)) {
      for (int polls = 0; polls < 30 && !system_.RandomMount().HasQueuedOperations(); ++polls) {
        if (polls % 10 == 0) system_.WakePrograms();
        os::Sleep(20ms);
      }
      return;
    }
    if (os::Chance(0.3)) system_.WakePrograms();
    if (os::Chance(0.7) && os::Wait(&host.activity, os::Now() + 3s)) os::Sleep(os::Between(100us, 100ms));
  }

  void LetOtherMountsWork() {
    system_.WakePrograms();
    os::Sleep(500ms);
  }

  Host* DisturbAllMounts() {
    for (Mount* mount : system_.mounts) mount->disturbed = true;
    return &system_.RandomMount();
  }

  // The first of several mounts is spared, so that the strict form of the contract applies to it.
  Host* DisturbMount() {
    if (scenario().writeback()) DisturbAllMounts();  // Their reads depend on its cache.
    Mount* mount = system_.mounts.rbegin()[static_cast<ptrdiff_t>(os::Below(system_.mounts.size() - 1))];
    mount->disturbed = true;
    return mount;
  }

  void AddMountFaults() {
    const auto add = [this](const std::string& name, const Fault& fault) {
      Add(name, [this] { return DisturbMount(); }, fault, /*disturbs_mount=*/true);
    };
    for (const auto& [name, fault] : HostFaults(system_, /*cuts_mounts=*/scenario().cache_group()))
      add("mount_" + name, fault);
    add("mount_no_store", [this](Host& host, Duration time) {
      const auto cut = host.machine.cut_to.insert(DataStore::Get().machine.address);
      static_cast<Mount&>(host).ResumePrograms();
      const Duration outage = os::Chance(0.5) ? time : scenario().store_timeout() + 8s;
      // A lost request waits for its timeout. The mount may therefore not notice a pause between outages.
      auto& [began, ended] = store_outages_[&host];
      const Duration stall_timeout = store::cloud::TransportOptions().stall_timeout;
      if (!ended || os::Now() - *ended > std::min<Duration>(scenario().store_timeout(), stall_timeout))
        began = os::Now();
      // Calls of other mounts fail if the outages and the recovery delay a recall by 30 s.
      if (os::Now() + outage - began > 20s) {
        for (Mount* mount : system_.mounts)
          mount->recalls_may_time_out_from = std::min(mount->recalls_may_time_out_from, began + 25s);
      }
      os::Sleep(outage);
      LetOtherMountsWork();
      host.machine.cut_to.erase(cut);
      ended = os::Now();
    });
    if (scenario().disk_cache()) {
      Add(
          "hung_cache", [this] { return &system_.RandomMount(); },
          [](Host& host, Duration time) {
            host.cache_hangs_until = os::Now() + time;
            os::Sleep(time);
          });
    }
    // The loss of a write-back cache is one of the disasters.
    if (scenario().disk_cache() && !scenario().writeback()) {
      Add(
          "lost_cache", [this] { return &system_.RandomMount(); },
          [](Host& host, Duration) {
            for (const auto& [path, content] : host.disk.Files()) {
              if (path.starts_with("/cache/")) (void)host.disk.Remove(path);
            }
          });
    }
    if (scenario().standalone()) return;
    if (scenario().Enables("metadata_timeout", 4)) {
      Mount* impatient = static_cast<Mount*>(DisturbMount());
      impatient->metadata_timeout = 2s;
      impatient->RequestStop();
    }
    // Only a call that waits for a delegation makes the leader fence its holder.
    add("mount_fence", [this](Host& host, Duration) {
      host.process().Pause(os::Between(7s, 10s));
      for (const auto& program : system_.programs) ReadFiles(*program, *system_.mounts.front());
      os::Sleep(std::max(host.process().paused_until() - os::Now(), 0ns) + 2s);
    });
    add("mount_expiry", [](Host& host, Duration) {
      host.process().Pause(35s);
      os::Sleep(38s);
    });
    add("mount_evict", [this](Host& host, Duration time) {
      admin::Cluster cluster = system_.deployment.Connect();
      os::Trace(fmt::format("evicts: {}",
                            StatusOnly(admin::EvictClient(cluster, static_cast<Mount&>(host).client_id()))));
      os::Sleep(time);
      // An evicted client cannot return.
      host.FailPower(1s);
    });
  }

  void AddStoreFaults() {
    const auto all = [this] { return DisturbAllMounts(); };
    DataStore* store = &DataStore::Get();
    Add("store_errors", all,
        [store](Host&, Duration time) { SetFor(time, &store->failure_rate, os::OneOf({0.05, 0.3, 1.0})); });
    Add("store_down", all, [store](Host&, Duration time) { SetFor(time, &store->machine.powered, false); });
    Add("store_full", all, [store](Host&, Duration time) { SetFor(time, &store->full, true); });
    Add("store_slow", all, [store](Host&, Duration time) { SetFor<Duration>(time, &store->latency, 2s); });
  }

  // These disturb no mount, because calls must wait for the servers and lose nothing.
  void AddServerFaults() {
    const auto pick = [&servers = system_.deployment.servers] { return servers[os::Below(servers.size())]; };
    // A leader may fence a mount that cannot reach it, so a cut between them counts as a fault of the mount.
    for (const auto& [name, fault] : HostFaults(system_, /*cuts_mounts=*/false))
      Add("server_" + name, pick, fault);
    Add("server_restart", pick, [](Host& host, Duration) { host.RequestStop(); });
    Add("blackout", pick, [this](Host&, Duration time) {
      for (Host* server : system_.deployment.servers) server->FailPower(os::Between(time / 2, time));
    });
    Add("etcd_down", pick, [](Host&, Duration time) {
      Etcd().SetDown(true);
      os::Sleep(time);
      Etcd().SetDown(false);
      if (os::Chance(0.3)) Etcd().ExpireAllLeases();
    });
    Add("late_packets", pick, [](Host&, Duration time) { SetFor(time, &os::settings().late_packets, 0.05); });
    Add("resets", pick, [](Host&, Duration time) { SetFor(time, &os::settings().broken_connections, 0.01); });
  }

  // These occur even in calm runs, because no call may fail for them.
  void AddCacheNodeFaults() {
    const auto pick = [&nodes = system_.deployment.cache_nodes] { return nodes[os::Below(nodes.size())]; };
    for (const auto& [name, fault] : HostFaults(system_, /*cuts_mounts=*/true))
      Add("cache_" + name, pick, fault);
    Add("cache_restart", pick, [](Host& host, Duration) { host.RequestStop(); });
    Add("cache_replaced", pick, [](Host& host, Duration time) {
      host.before_start = [&host] { host.Erase("/cache"); };
      host.FailPower(time);
    });
  }

  struct Outages {
    os::Time began;
    std::optional<os::Time> ended;
  };

  System& system_;
  std::map<const Host*, Outages> store_outages_;  // The last series of outages of each mount.
};

}  // namespace

void StartFaults(System& system) {
  static Faults faults(system);
}

}  // namespace curvefs::sim
