// Runs one simulation of the whole system. See docs/simulation.md.
#include <absl/strings/numbers.h>

#include <cstdlib>
#include <thread>

#include "common/base/format.h"
#include "common/base/log.h"
#include "test/sim/system/data_store.h"
#include "test/sim/system/servers.h"
#include "test/sim/system/system.h"
#include "tools/admin/access.h"

namespace curvefs::sim {

void System::Repeat(const std::string& name, Duration max_pause, std::function<void()> step) {
  (new os::Process(os::CurrentProcess().machine, name))->Spawn([=, this, entry = running.insert(name)] {
    while (!stopping && !os::Wait(&stopping, os::Now() + os::Between(max_pause / 100, max_pause))) step();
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

void StartPrograms(System& system) {
  const Duration pause = scenario().Choose("program_pause_ms", {1'000, 4'000, 20'000}) * 1ms;
  for (const auto& owned : system.programs) {
    Program* program = owned.get();
    for (Mount* mount : program->runs_on_all_mounts() ? system.mounts : std::vector{&system.RandomMount()}) {
      system.Repeat(program->name, pause, [&system, program, mount]() mutable {
        // A mount asks for a delegation only after several changes in a row.
        for (int steps = os::OneOf({1, 1, 1, 5}); steps > 0 && !system.stopping; --steps)
          program->Step(*mount);
        if (program->may_move() && os::Chance(0.3)) mount = &system.RandomMount();
      });
    }
  }
  for (Mount* mount : system.mounts) {
    system.Repeat("reader", pause * scenario().Choose("reader_slowness", {1, 10}),
                  [&programs = system.programs, mount] {
                    CheckError(*mount, programs[os::Below(programs.size())]->Verify(View::Live(*mount)),
                               {Code::kNotFound, Code::kStale});
                  });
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
  os::After(duration + 20min, [&system] {
    std::string calls;
    for (const Mount* mount : system.mounts) calls += " " + mount->PendingCalls();
    os::Abort(
        fmt::format("the run does not finish; waiting for [{}];{}", fmt::join(system.running, " "), calls));
  });
  for (int number = 1; number <= (scenario().standalone() ? 1 : scenario().Choose("mounts", {2, 3}));
       ++number)
    system.mounts.emplace_back(new Mount(fmt::format("mount{}", number), system.deployment))->Start();
  for (Mount* mount : system.mounts) mount->AwaitProcess();
  system.programs = CreatePrograms(*system.mounts.front());
  if (!system.deployment.access.token.empty() && scenario().Enables("tenant", 2)) AddTenant(system);

  // These two break the assumptions of CurveFS, to show that the oracle notices.
  DataStore::Get().drops_objects = scenario().Enables("sabotage_store", 0);
  system.mounts.front()->disk.SetIgnoreSyncs(scenario().Enables("sabotage_disk", 0));
  if (scenario().Enables("sabotage_locks", 0)) system.mounts.front()->process().Run(&CauseDataRace);

  StartPrograms(system);
  StartAdministration(system);
  StartFaults(system);
  os::Sleep(duration);
  system.stopping = true;
  os::Notify(&system.stopping);
  while (!system.running.empty()) os::Sleep(500ms);
  os::Trace("all programs and faults have ended");
  CheckFinalState(system);
  scenario().CheckOverrides();
}

}  // namespace
}  // namespace curvefs::sim

int main(int argc, char** argv) {
  using namespace curvefs::sim;
  uint64_t seed = 0;
  std::map<std::string, int64_t> overrides;
  bool valid = argc > 1 && absl::SimpleAtoi(argv[1], &seed);
  for (int i = 2; i < argc; ++i) {
    const std::string argument = argv[i];
    const size_t equals = argument.find('=');
    if (argument == "--trace") {
      os::settings().print_trace = true;
    } else {
      valid &= equals != argument.npos &&
               absl::SimpleAtoi(argument.substr(equals + 1), &overrides[argument.substr(0, equals)]);
    }
  }
  if (!valid) {
    fmt::print(stderr, "usage: {} SEED [--trace] [CHOICE=NUMBER...]\n", argv[0]);
    return 2;
  }
  std::setvbuf(stdout, nullptr, _IOLBF, 0);  // The trace must survive a crash.
  SeedRaftEngines(seed);
  ::clearenv();
  for (const char* name : {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION", "HOME"})
    ::setenv(name, "simulated", 1);
  scenario().Seed(seed, std::move(overrides));
  os::Boot(seed, &Simulate);
}
