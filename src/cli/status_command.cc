#include <algorithm>
#include <memory>

#include "admin/health.h"
#include "admin/topology.h"
#include "cli/commands.h"
#include "cli/common_options.h"
#include "cli/output.h"
#include "cli/table.h"
#include "fs/cluster_data.h"

namespace curvefs::cli {
namespace {

struct StatusArgs : MdsArgs {
  bool operators = false;
};

Json HealthToJson(const admin::ClusterReport& report, const admin::Health& health) {
  Json json{
      {"health", admin::LevelName(health.level)}, {"problems", health.problems}, {"leader", health.leader}};
  json["mds"] = Json::array();
  for (const auto& m : report.mds)
    json["mds"].push_back({{"address", m.address}, {"answers", m.answers.ok()}, {"leads", m.leads}});
  json["metaservers"] = Json::array();
  for (const auto& m : report.topology.metaserver()) {
    const auto reply = report.metaservers.find(m.metaserver_id());
    const bool up = reply != report.metaservers.end() && reply->second.has_value();
    uint32_t leaders = 0;
    if (up) {
      for (const auto& replica : reply->second->status()) leaders += replica.leads();
    }
    json["metaservers"].push_back({{"id", m.metaserver_id()},
                                   {"address", m.address()},
                                   {"answers", up},
                                   {"replicas", up ? reply->second->status_size() : 0},
                                   {"leads", leaders}});
  }
  json["copysets"] = {{"all", report.copysets.copyset_size()},
                      {"led", health.copysets_with_leader},
                      {"whole", health.copysets_fully_replicated}};
  json["file_systems"] = Json::array();
  for (const auto& fs : report.file_systems.fs()) {
    json["file_systems"].push_back({{"name", fs.fs_name()},
                                    {"id", fs.fs_id()},
                                    {"ready", fs.state() == proto::FS_INITED},
                                    {"mounts", fs.mount_num()}});
  }
  return json;
}

void PrintHealth(const admin::ClusterReport& report, const admin::Health& health) {
  Print("{}\n", admin::LevelName(health.level));
  for (const std::string& problem : health.problems) Print("  ! {}\n", problem);
  Table summary = Table::Properties();
  const auto mds_up = std::ranges::count_if(report.mds, [](const auto& m) { return m.answers.ok(); });
  summary.AddRow("mds", fmt::format("{} of {} up, {}", mds_up, report.mds.size(),
                                    health.leader.empty() ? "no leader" : "leader " + health.leader));
  if (health.leader.empty()) return summary.Print();
  summary.AddRow("metaservers",
                 fmt::format("{} of {} up", health.metaservers_up, report.topology.metaserver_size()));
  summary.AddRow("copysets", fmt::format("{} total, {} with a leader, {} fully replicated",
                                         report.copysets.copyset_size(), health.copysets_with_leader,
                                         health.copysets_fully_replicated));
  summary.AddRow("file systems", report.file_systems.fs_size());
  summary.Print();
  Table file_systems = Table::Properties(2);
  for (const auto& fs : report.file_systems.fs()) {
    file_systems.AddRow(fs.fs_name(), fmt::format("{}, {}, data in {}", FsStateName(fs),
                                                  CountOf(fs.mount_num(), "mount"), fs::DataStoreText(fs)));
  }
  file_systems.Print();
}

// Returns, for example, "add a replica on metaserver 4, remove the replica on metaserver 2".
std::string OperatorGoal(const proto::OperatorState& op) {
  std::vector<std::string> parts;
  // The low 32 bits of a replica ID are the ID of its metaserver.
  if (op.add_replica() != 0)
    parts.push_back(fmt::format("add a replica on metaserver {}", static_cast<uint32_t>(op.add_replica())));
  if (op.remove_replica() != 0)
    parts.push_back(
        fmt::format("remove the replica on metaserver {}", static_cast<uint32_t>(op.remove_replica())));
  if (op.lead_metaserver() != 0)
    parts.push_back(fmt::format("transfer leadership to metaserver {}", op.lead_metaserver()));
  return fmt::format("{}", fmt::join(parts, ", "));
}

Json OperatorsToJson(const proto::GetOperatorsResponse& r) {
  Json json{{"grace_period_left_ms", r.grace_period_left_ms()},
            {"operators", Json::array()},
            {"events", Json::array()}};
  for (const auto& op : r.operator_()) {
    json["operators"].push_back({{"copyset", op.copyset_id()},
                                 {"scheduler", op.scheduler()},
                                 {"reason", op.reason()},
                                 {"add_replica", op.add_replica()},
                                 {"remove_replica", op.remove_replica()},
                                 {"lead_metaserver", op.lead_metaserver()},
                                 {"step", op.step()},
                                 {"step_at", op.step_at()},
                                 {"age_ms", op.age_ms()},
                                 {"left_ms", op.left_ms()}});
  }
  for (const auto& e : r.event())
    json["events"].push_back({{"age_ms", e.age_ms()}, {"warning", e.warning()}, {"text", e.text()}});
  return json;
}

void PrintOperators(const proto::GetOperatorsResponse& r) {
  if (r.grace_period_left_ms() > 0) {
    Print("the MDS leader was just elected and is collecting heartbeats; scheduling starts in {}\n",
          RoundedMilliseconds(r.grace_period_left_ms()));
  }
  Print("operators in progress: {}\n", r.operator__size());
  for (const auto& op : r.operator_()) {
    Print("  copyset {}, {} scheduler: {}\n    reason: {}\n", op.copyset_id(), op.scheduler(),
          OperatorGoal(op), op.reason());
    Print("    next step: {} ({}); started {} ago, times out in {}\n", op.step().empty() ? "none" : op.step(),
          op.step_at() == 0 ? "no metaserver can run it now" : fmt::format("on metaserver {}", op.step_at()),
          RoundedMilliseconds(op.age_ms()), RoundedMilliseconds(op.left_ms()));
  }
  Print("recent events of this MDS leader:{}\n", r.event_size() == 0 ? " none" : "");
  Table events({{"", Table::kRight}, {""}, {""}}, 2);
  for (const auto& e : r.event())
    events.AddRow(RoundedMilliseconds(e.age_ms()) + " ago", e.warning() ? "!" : "", e.text());
  events.Print();
}

Result<int> RunStatus(const StatusArgs& args) {
  ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(args.cluster));
  if (args.operators) {
    ASSIGN_OR_RETURN(const auto operators, admin::ListOperators(cluster));
    args.json ? PrintJson(OperatorsToJson(operators)) : PrintOperators(operators);
    return kExitOk;
  }
  ASSIGN_OR_RETURN(const admin::ClusterReport report, admin::CollectClusterReport(cluster));
  const admin::Health health = admin::EvaluateHealth(report);
  args.json ? PrintJson(HealthToJson(report, health)) : PrintHealth(report, health);
  return health.level == admin::Health::kHealthy    ? kExitOk
         : health.level == admin::Health::kDegraded ? kExitDegraded
                                                    : kExitErrorsLeft;
}

}  // namespace

void AddStatusCommand(Command& parent) {
  auto args = std::make_shared<StatusArgs>();
  Command& command = parent.AddCommand("status", "Show the health of a cluster");
  command.SetDescription(
      "Exit codes: 0 healthy; 1 degraded (a server or a replica is down, but the cluster works); 4 broken "
      "(the MDS or a copyset has no leader); 8 no MDS is reachable; 16 usage error.");
  command.AddFlag(
      "--operators", &args->operators,
      "Instead of the health, show the replica moves and leadership transfers that are in progress, "
      "and the MDS's recent scheduling decisions with their reasons.");
  AddMdsOptions(command, args.get());
  AddClusterNameOption(command, &args->cluster.name);
  command.AddExample("curvefs status --mds 10.0.0.1:8300,10.0.0.2:8300,10.0.0.3:8300");
  command.AddExample("curvefs status --operators --mds 10.0.0.1:8300",
                     "Show which replicas are moving, and why.");
  command.SetActionWithExitCode([args] { return RunStatus(*args); });
}

}  // namespace curvefs::cli
