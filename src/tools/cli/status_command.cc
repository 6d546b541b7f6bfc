// `curvefs status`, `curvefs ok-to-stop` and `curvefs doctor`.
#include <algorithm>
#include <memory>

#include "client/control/control_client.h"
#include "tools/admin/doctor.h"
#include "tools/admin/json.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/connections.h"
#include "tools/cli/fs_source.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"

namespace curvefs::cli {
namespace {

struct StatusArgs : MdsArgs {
  std::string mount_point;
  bool operators = false, scrub = false;
};

struct StopArgs : MdsArgs {
  std::vector<std::string> servers;
};

struct DoctorArgs : MdsArgs {
  std::string mount_point, bundle;
};

constexpr int kExitCodeOfLevel[] = {kExitOk, kExitDegraded, kExitErrorsLeft};  // By admin::Health::Level.

// Prints one line per check, and then the findings, most severe first.
void PrintChecks(const std::vector<admin::HealthCheck>& checks, size_t max_findings = 10) {
  Table table(std::vector<Table::Column>(3), 2);
  for (const admin::HealthCheck& check : checks)
    table.AddRow(admin::SeverityName(check.severity()), check.name, check.Summary());
  table.Print();
  std::vector<admin::HealthCheck> sorted = checks;
  std::ranges::stable_sort(sorted, std::greater(), &admin::HealthCheck::severity);
  for (const admin::HealthCheck& check : sorted) {
    for (size_t i = 0; i < std::min(check.findings.size(), max_findings); ++i) {
      const admin::Finding& f = check.findings[i];
      Print("\n{} ({}): {}\n  cause: {}\n  next:  {}\n", admin::SeverityName(f.severity), check.name,
            f.object, f.cause, f.action);
    }
    if (check.findings.size() > max_findings)
      Print("\n{} more of {}; --json lists all\n", check.findings.size() - max_findings, check.name);
  }
}

void PrintHealth(const admin::Health& health, const Json& status) {
  const Json& file_systems = status["file_systems"];
  Print("{}\n", admin::LevelName(health.level));
  PrintChecks(health.checks);
  if (file_systems.empty()) return;
  Print("\n{}", FormatRows(file_systems, {{"FILE SYSTEM", "name"},
                                          {"STATE", "state"},
                                          {"USED", "used_bytes"},
                                          {"MOUNTS", "mounts"},
                                          {"DATA", "data"}}));
  for (const Json& group : status["cache_groups"]) {
    Print("\ncache group '{}' of '{}': {}, hit rate {}\n", FieldText(group, "name"), FieldText(group, "fs"),
          CountOf(group["clients"].get<uint64_t>(), "client"), FieldText(group, "hit_ratio"));
    Print("{}", FormatRows(group["members"], {{"MEMBER", "address"},
                                              {"STATE", "state"},
                                              {"CACHED", "cached_bytes"},
                                              {"CAPACITY", "capacity_bytes"},
                                              {"SERVED", "served_bytes"},
                                              {"LOCATION", "location"}}));
  }
}

void PrintOperators(const Json& all) {
  if (all["grace_period_left_seconds"] != 0) {
    Print("the MDS leader was just elected and is collecting heartbeats; scheduling starts in {}\n",
          FieldText(all, "grace_period_left_seconds"));
  }
  Print("operators in progress: {}\n", all["operators"].size());
  for (const Json& op : all["operators"]) {
    const auto text = [&](const char* name) { return FieldText(op, name); };
    Print("  copyset {}, {} scheduler: {}\n    reason: {}\n", text("copyset"), text("scheduler"),
          text("goal"), text("reason"));
    Print("    next step: {} ({}); started {} ago, times out in {}\n", text("step"),
          op["step_at"] == 0 ? "no metaserver can run it now" : "on metaserver " + text("step_at"),
          text("age_seconds"), text("left_seconds"));
  }
  Print("recent events of this MDS leader:{}\n", all["events"].empty() ? " none" : "");
  Table events({{"", Table::kRight}, {""}, {""}}, 2);
  for (const Json& e : all["events"])
    events.AddRow(FieldText(e, "age_seconds") + " ago", e["warning"].get<bool>() ? "!" : "",
                  FieldText(e, "text"));
  events.Print();
}

Result<int> RunMountStatus(const StatusArgs& args) {
  if (args.operators || args.scrub)
    return Fail(Code::kInvalid, "--operators and --scrub apply to a cluster; omit MNT");
  ASSIGN_OR_RETURN(const std::string path,
                   ResolveAndWatchMount(args.mount_point, args.cluster.mds, args.cluster.timeout));
  ASSIGN_OR_RETURN(const fs::ControlClient mount, fs::ControlClient::For(path));
  ASSIGN_OR_RETURN(const auto checks, admin::CheckMount(mount.mount_point()));
  args.json ? PrintJson({{"checks", admin::ChecksToJson(checks)}})
            : PrintChecks(checks, /*max_findings=*/SIZE_MAX);
  return std::ranges::max(checks, {}, &admin::HealthCheck::severity).severity() > admin::Severity::kNotice
             ? kExitDegraded
             : kExitOk;
}

Result<int> RunStatus(const StatusArgs& args) {
  if (!args.mount_point.empty()) return RunMountStatus(args);
  ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(args.cluster));
  if (args.operators) {
    ASSIGN_OR_RETURN(const auto operators, admin::ListOperators(cluster));
    args.json ? PrintJson(operators) : PrintOperators(operators);
    return kExitOk;
  }
  std::optional<ProgressLine> progress(std::in_place, args.scrub ? "scrubbing" : "querying the servers");
  ASSIGN_OR_RETURN(const admin::ClusterReport report,
                   admin::CollectClusterReport(
                       cluster, args.scrub ? admin::Verification::kScrub : admin::Verification::kReplicas));
  admin::NamespaceInspector inspector(cluster, report);
  const admin::Health health =
      admin::EvaluateHealth(report, std::bind_front(&admin::NamespaceInspector::PathOf, &inspector));
  progress.reset();
  const Json json = admin::StatusToJson(report, health);
  args.json ? PrintJson(json) : PrintHealth(health, json);
  return kExitCodeOfLevel[health.level];
}

Result<int> RunOkToStop(const StopArgs& args) {
  ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(args.cluster));
  ASSIGN_OR_RETURN(const auto report, admin::CollectClusterReport(cluster, admin::Verification::kReplicas));
  ASSIGN_OR_RETURN(const admin::StopVerdict verdict, admin::EvaluateStop(report, args.servers));
  const bool ok = verdict.obstacles.empty();
  std::string text =
      fmt::format("{} {}", ok ? "ok to stop" : "do not stop", fmt::join(verdict.servers, ", "));
  for (const std::string& obstacle : verdict.obstacles) text += "\n  " + obstacle;
  PrintResult(args.json, {{"ok", ok}, {"servers", verdict.servers}, {"obstacles", verdict.obstacles}}, text);
  return ok ? kExitOk : kExitDegraded;
}

Result<int> RunDoctor(const DoctorArgs& args) {
  ASSIGN_OR_RETURN(const std::string path, ResolveMountPoint(args.mount_point, args.cluster.mds));
  std::optional<ProgressLine> progress(std::in_place, "examining");
  ASSIGN_OR_RETURN(admin::Diagnosis diagnosis, admin::Diagnose(path, args.cluster));
  progress.reset();
  Json json{{"version", CURVEFS_VERSION}, {"checks", admin::ChecksToJson(diagnosis.checks)}};
  if (!args.json) PrintChecks(diagnosis.checks);
  if (!args.bundle.empty()) {
    diagnosis.files["doctor.json"] = json.dump(2, ' ', false, Json::error_handler_t::replace) + "\n";
    RETURN_IF_ERROR(admin::WriteSupportBundle(args.bundle, diagnosis.files));
    json["bundle"] = args.bundle;
  }
  PrintResult(
      args.json, json,
      args.bundle.empty()
          ? "\nTo write a support bundle, add --bundle FILE.tar.gz."
          : fmt::format("\nWrote {}. It has no credentials or file data, but it has host names and paths.",
                        args.bundle));
  return kExitCodeOfLevel[admin::LevelOf(diagnosis.checks)];
}

}  // namespace

void AddStatusCommand(Command& parent) {
  auto args = std::make_shared<StatusArgs>();
  Command& command =
      parent.AddCommand("status", "Check the health of a cluster, or list what a mount has lost");
  command.SetDescription(
      "Runs named checks, and shows the cause and the next step for each problem. With MNT, lists the "
      "files and directories of that mount that have lost unsynced changes, and reports failing backups of a "
      "standalone file system.\n\n"
      "Exit codes: 0 healthy; 1 degraded (the cluster works, but needs attention); 4 broken (requests fail, "
      "or replicas "
      "differ); 8 no MDS is reachable; 16 usage error.");
  command.AddPositional("MNT", &args->mount_point,
                        "A mount point, or a file system that is mounted once on this machine.");
  command.AddFlag("--scrub", &args->scrub,
                  "Compare the replicas of all copysets now, and wait for that until --timeout.");
  command
      .AddFlag("--operators", &args->operators,
               "Instead of the health, show the replica moves and leadership transfers that are in progress, "
               "and the MDS's recent scheduling decisions with their reasons.")
      .Excludes("--scrub");
  AddMdsOptions(command, args.get());
  command.AddExample("curvefs status --mds 10.0.0.1:8300,10.0.0.2:8300,10.0.0.3:8300");
  command.AddExample("curvefs status --operators --mds 10.0.0.1:8300",
                     "Show which replicas are moving, and why.");
  command.SetActionWithExitCode([args] { return RunStatus(*args); });
}

void AddOkToStopCommand(Command& parent) {
  auto args = std::make_shared<StopArgs>();
  Command& command =
      parent.AddCommand("ok-to-stop", "Check whether servers can be stopped without an outage");
  command.SetDescription(
      "Every copyset must retain a majority of replicas that follow their leader, and one MDS and a majority "
      "of the "
      "etcd members must remain.\n\nExit codes: 0 yes; 1 no; 8 the check failed; 16 usage error.");
  command
      .AddPositional("SERVER", &args->servers,
                     "The ID or address of a metaserver, the address of an MDS or an etcd member, or the "
                     "name or address of a machine. "
                     "Several are evaluated together.")
      .Required()
      .Repeated();
  AddMdsOptions(command, args.get());
  command.AddExample("curvefs ok-to-stop host2 && ssh host2 reboot");
  command.SetActionWithExitCode([args] { return RunOkToStop(*args); });
}

void AddDoctorCommand(Command& parent) {
  auto args = std::make_shared<DoctorArgs>();
  Command& command =
      parent.AddCommand("doctor", "Check this machine and a mount, and write a support bundle");
  command.SetDescription(
      "Checks the kernel, FUSE and the clock. With MNT, also checks the mount, its metadata and its data "
      "store. For a "
      "cluster mount, or with --mds, also checks the network and the cluster.\n\n"
      "Exit codes: 0 no problem; 1 warnings; 4 errors; 8 the check failed; 16 usage error.");
  command.AddPositional("MNT", &args->mount_point,
                        "A mount point, or a file system that is mounted once on this machine.");
  command.AddOption("--bundle", "FILE", &args->bundle,
                    "Write the results, the settings, the counters and the end of the mount's log to a new "
                    ".tar.gz file, without secrets.");
  AddMdsOptions(command, args.get());
  command.AddExample("curvefs doctor /mnt --bundle support.tar.gz");
  command.SetActionWithExitCode([args] { return RunDoctor(*args); });
}

}  // namespace curvefs::cli
