// Runs one simulation of the whole system. See docs/simulation.md.
#include <absl/strings/numbers.h>
#include <sys/prctl.h>
#include <sysexits.h>

#include <cstdlib>
#include <thread>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/log.h"
#include "test/sim/system/data_store.h"
#include "test/sim/system/servers.h"
#include "test/sim/system/system.h"
#include "tools/admin/access.h"

namespace curvefs::sim {

void System::Repeat(const std::string& name, Duration max_pause, std::function<void()> step,
                    bool is_program) {
  (new os::Process(os::CurrentProcess().machine, name))->Spawn([=, this, entry = running.insert(name)] {
    const void* event = is_program ? static_cast<const void*>(&programs) : &stopping;
    while (!stopping) {
      os::Wait(event, os::Now() + os::Between(max_pause / 100, max_pause));
      if (!stopping) step();
    }
    running.erase(entry);
  });
}

Status System::Verify(const View& view) const {
  for (const auto& program : programs) RETURN_IF_ERROR(program->Verify(view));
  return {};
}

namespace {

// Counts each kind of log line, because they mark the rare branches.
void TraceLogLine(LogLevel, const std::string& line) {
  os::Trace("log: " + line);
  const size_t field = line.find('=');
  os::Count("log: " + line.substr(0, field == line.npos ? field : line.rfind(' ', field)));
}

// Keeps the file of a program open, and reads its cached pages without a request, as sendfile(2) does.
void FollowFile(System& system, Program& program, Mount& mount) {
  constexpr Duration kTimeToCatchUp = 10s;
  const auto follow = [&](const Mount::File& file) {
    const void* const event = file.cached.get();
    program.followers.push_back(event);
    Status status;
    for (uint64_t left = 2 + os::Below(10); left > 0 && status.ok() && !system.stopping; --left) {
      // A writer does not wait for a mount that is slow or disconnected. The open has still revalidated.
      const os::Time disrupted = std::max(system.last_disruption, mount.kernel()->last_slow_notice());
      const bool lags = system.faults_in_progress > 0 || os::Now() < disrupted + kTimeToCatchUp;
      status = program.Verify({.mount = mount, .begin = lags ? file.opened : os::Now(), .mapped = &file});
      if (!lags) os::Count("checked: cached pages of an open file");
      os::Wait(event, os::Now() + os::Between(10ms, 5s));
    }
    program.followers.erase(std::ranges::find(program.followers, event));
    return status;
  };
  CheckError(mount, mount.WithFile(program.path, O_RDONLY, follow));
}

void StartPrograms(System& system, Duration duration) {
  // A run is either short and busy, or long and calm, because many cheap runs find more than a few costly
  // ones.
  const Duration pause = duration / scenario().Choose("activity", {1, 3, 10});
  for (const auto& owned : system.programs) {
    Program* program = owned.get();
    for (Mount* mount : program->runs_on_all_mounts() ? system.mounts : std::vector{&system.RandomMount()}) {
      system.Repeat(
          program->name, pause,
          [&system, program, mount]() mutable {
            // A mount asks for a delegation only after several changes in a row.
            for (int steps = os::OneOf({1, 1, 4}); steps > 0 && !system.stopping; --steps) {
              program->Step(*mount);
              std::ranges::for_each(program->followers, &os::Notify);
            }
            // A reader directly after a change finds the caches that have not been invalidated.
            if (scenario().Enables("eager_readers", 3) && os::Chance(0.5))
              ReadFiles(*program, system.RandomMount());
            if (program->may_move() && os::Chance(0.5)) mount = &system.RandomMount();
          },
          /*is_program=*/true);
    }
  }
  for (Mount* mount : system.mounts) {
    system.Repeat(
        "reader", pause * scenario().Choose("reader_slowness", {1, 10}),
        [&programs = system.programs, mount] { ReadFiles(*programs[os::Below(programs.size())], *mount); });
    if (scenario().kernel_caches() && scenario().Enables("followers", 2)) {
      system.Repeat("follower", pause / 10, [&system, mount] {
        Program& program = *system.programs[os::Below(system.programs.size())];
        if (program.changes_in_place) FollowFile(system, program, *mount);
      });
    }
    if (scenario().Enables("sync_all", 2))
      system.Repeat("sync", 30s, [mount] { CheckError(*mount, mount->SyncAll()); });
  }
}

void AddTenant(System& system) {
  admin::Cluster cluster = system.deployment.Connect();
  system.deployment.tenant_token =
      Must(admin::CreateToken(cluster, Deployment::kFsName, {.subdir = std::string("/") + kWorkDirectory}),
           "create a token")
          .secret;
  Mount& tenant = *system.mounts.emplace_back(new Mount("tenant", system.deployment));
  tenant.is_tenant = true;
  tenant.Start();
  tenant.AwaitProcess();
}

// Increments a counter on two threads without a lock, to show that ThreadSanitizer notices.
void CauseDataRace() {
  int counter = 0;
  const auto increment = [&counter] {
    os::Sleep(1ms);
    ++counter;
  };
  const std::jthread first(increment), second(increment);
}

void Simulate() {
  SetLogSink(&TraceLogLine);
  os::CurrentProcess().machine.disk = new test::SimDisk;
  os::settings().preemption = static_cast<double>(scenario().Choose("preemption_ppm", {0, 500, 5'000})) / 1e6;
  os::settings().network_delay = scenario().Choose("network_delay_us", {100, 1'000, 4'000}) * 1us;
  DataStore::Get().latency = scenario().Choose("store_latency_ms", {1, 10, 80}) * 1ms;
  const Duration duration = scenario().Choose("duration_s", {20, 60, 150}) * 1s;

  System& system = *new System;
  SetLogSink([&system](LogLevel level, const std::string& line) {
    const os::IgnoreRaces ignore;
    if (line.starts_with("became the leader of a copyset")) system.last_disruption = os::Now();
    TraceLogLine(level, line);
  });
  os::After(duration + 30min, [&system] {
    std::string calls;
    for (const Mount* mount : system.mounts) calls += " " + mount->PendingCalls();
    os::Abort(
        fmt::format("the run does not finish; waiting for [{}];{}", fmt::join(system.running, " "), calls));
  });
  for (int number = 1; number <= (scenario().standalone() ? 1 : scenario().Choose("mounts", {2, 3}));
       ++number)
    system.mounts.emplace_back(new Mount(fmt::format("mount{}", number), system.deployment))->Start();
  for (Mount* mount : system.mounts) mount->AwaitProcess();
  system.programs = CreatePrograms(system.mounts);
  if (!system.deployment.access.token.empty() && scenario().Enables("tenant", 2)) AddTenant(system);

  // These two break the assumptions of CurveFS, to show that the oracle notices.
  DataStore::Get().drops_objects = scenario().Enables("sabotage_store", 0);
  system.mounts.front()->disk.SetIgnoreSyncs(scenario().Enables("sabotage_disk", 0));
  if (scenario().Enables("sabotage_locks", 0)) system.mounts.front()->process().Run(&CauseDataRace);

  system.forks = StartForks(system);
  StartPrograms(system, duration);
  StartAdministration(system);
  StartFaults(system);
  os::Sleep(duration);
  system.stopping = true;
  os::Notify(&system.stopping);
  system.WakePrograms();
  while (!system.running.empty()) os::Sleep(500ms);
  os::Trace("all programs and faults have ended");
  CheckFinalState(system);
  scenario().CheckOverrides();
}

// The Go runtime starts before main. Its monitor thread would otherwise wake up every 20 microseconds.
[[gnu::constructor(101)]] void CoarsenRealTimers() {
  ::prctl(PR_SET_TIMERSLACK, 2'000'000);
}

}  // namespace
}  // namespace curvefs::sim

int main(int argc, char** argv) {
  using namespace curvefs::sim;
  uint64_t seed = 0;
  std::string bug;
  std::map<std::string, int64_t> overrides;
  bool valid = argc > 1 && absl::SimpleAtoi(argv[1], &seed);
  for (int i = 2; i < argc; ++i) {
    const std::string argument = argv[i];
    const size_t equals = argument.find('=');
    if (argument == "--trace") {
      os::settings().print_trace = true;
    } else if (argument.starts_with("--bug=")) {
      bug = argument.substr(equals + 1);
    } else {
      valid &= equals != argument.npos &&
               absl::SimpleAtoi(argument.substr(equals + 1), &overrides[argument.substr(0, equals)]);
    }
  }
  if (!valid) {
    fmt::print(stderr, "usage: {} SEED [--trace] [--bug=NAME] [CHOICE=NUMBER...]\n", argv[0]);
    return EX_USAGE;
  }
#if CURVEFS_INJECTED_BUGS
  curvefs::SetInjectedBugs([&bug](std::string_view name) {
    const os::IgnoreRaces ignore;
    os::Count(fmt::format("guard: {}", name));
    if (name == bug) os::Trace("BUG " + bug);
    return name == bug;
  });
#else
  if (!bug.empty()) {
    fmt::print(stderr, "this build has no injected bugs; use the preset 'simulation'\n");
    return EX_USAGE;
  }
#endif
  std::setvbuf(stdout, nullptr, _IOLBF, 0);  // The trace must survive a crash.
  SeedRaftEngines(seed);
  ::clearenv();
  for (const char* name : {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION", "HOME"})
    ::setenv(name, "simulated", 1);
  scenario().Seed(seed, std::move(overrides));
  os::Boot(seed, &Simulate);
}
