// `curvefs top`, `curvefs client`, `curvefs events` and `curvefs console`, which show what a cluster is
// doing.
#include <signal.h>
#include <unistd.h>

#include <algorithm>
#include <memory>

#include "client/cluster/rpc/pause.h"
#include "client/host/token_file.h"
#include "common/base/printable.h"
#include "common/config/log.h"
#include "common/net/token.h"
#include "tools/admin/json.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"
#include "tools/console/console.h"

namespace curvefs::cli {
namespace {

struct TopArgs : MdsArgs {
  Duration interval = std::chrono::seconds(2);
  uint64_t count = 0, rows = 10;
};

struct ClientArgs : MdsArgs {
  std::string id;
};

struct EventsArgs : MdsArgs {
  std::string kind;
  uint64_t last = 100;
  bool follow = false;
};

struct ConsoleArgs : MdsArgs {
  std::string listen = "127.0.0.1:8400", token_file, log_file = "-";
  bool https = false;
};

std::string ClientLocation(const admin::ClientInfo& client) {
  return client.host.empty() ? client.path : client.host + ":" + client.path;
}

Json LoadToJson(const admin::ClusterLoad& load) {
  Json json{{"clients", Json::array()}, {"directories", Json::array()}, {"copysets", Json::array()}};
  for (const auto& client : load.clients) {
    json["clients"].push_back(admin::ClientToJson(client.info));
    json["clients"].back()["requests_per_second"] = client.requests_per_second;
  }
  for (const auto& d : load.directories)
    json["directories"].push_back(
        {{"fs", d.fs}, {"path", d.path}, {"operations_per_second", d.operations_per_second}});
  for (const auto& c : load.copysets) {
    json["copysets"].push_back({{"id", c.id},
                                {"fs", c.fs},
                                {"leader", c.leader},
                                {"reads_per_second", c.reads_per_second},
                                {"mutations_per_second", c.mutations_per_second},
                                {"mean_latency_seconds", c.mean_latency_us / 1e6}});
  }
  return json;
}

std::string LoadToText(const admin::ClusterLoad& load) {
  constexpr auto kRight = Table::kRight;
  const auto latency = [](double us) { return FormatDuration(Duration(static_cast<int64_t>(us * 1000))); };
  Table clients({{"CLIENT"},
                 {"FS"},
                 {"OPS/S", kRight},
                 {"READ", kRight},
                 {"WRITE", kRight},
                 {"LATENCY", kRight},
                 {"REQUESTS/S", kRight},
                 {"MOUNT"}});
  for (const auto& [c, requests] : load.clients) {
    clients.AddRow(c.id, c.fs, RoundedRate(c.report.operations_per_second()),
                   ByteRate(c.report.read_bytes_per_second()), ByteRate(c.report.written_bytes_per_second()),
                   latency(c.report.mean_latency_us()), RoundedRate(requests), ClientLocation(c));
  }
  Table directories({{"OPS/S", kRight}, {"FS"}, {"DIRECTORY"}});
  for (const auto& d : load.directories)
    directories.AddRow(RoundedRate(d.operations_per_second), d.fs, d.path);
  Table copysets({{"COPYSET", kRight},
                  {"FS"},
                  {"READS/S", kRight},
                  {"MUTATIONS/S", kRight},
                  {"LATENCY", kRight},
                  {"LEADER"}});
  for (const auto& c : load.copysets)
    copysets.AddRow(c.id, c.fs, RoundedRate(c.reads_per_second), RoundedRate(c.mutations_per_second),
                    latency(c.mean_latency_us), c.leader);
  return fmt::format("{}\n{}\n{}", clients.ToString(), directories.ToString(), copysets.ToString());
}

Status RunTop(admin::Cluster& cluster, const TopArgs& args) {
  RETURN_IF_ERROR(CheckInterval(args.interval));
  for (uint64_t shown = 0; args.count == 0 || shown < args.count; ++shown) {
    ASSIGN_OR_RETURN(const admin::ClusterLoad load, admin::MeasureLoad(cluster, args.interval, args.rows));
    args.json ? PrintJsonLine(LoadToJson(load)) : PrintScreen(LoadToText(load));
    if (std::fflush(stdout) != 0) break;
  }
  return {};
}

Status RunClientList(admin::Cluster& cluster, const ClientArgs& args) {
  ASSIGN_OR_RETURN(const auto report, admin::CollectClusterReport(cluster, admin::Verification::kNone));
  if (report.mds_leader().empty()) return {Code::kUnavailable, "no MDS is the leader; see 'curvefs status'"};
  if (!args.fs.empty() && std::ranges::count(report.file_systems.fs(), args.fs, &proto::FsInfo::fs_name) == 0)
    return {Code::kNotFound, fmt::format("file system '{}' does not exist; see 'curvefs fs list'", args.fs)};
  ASSIGN_OR_RETURN(const std::vector<admin::ClientInfo> clients, admin::ListClients(cluster, report));
  constexpr auto kRight = Table::kRight;
  Json json = Json::array();
  Table table({{"ID"},
               {"FS"},
               {"ADDRESS"},
               {"VERSION"},
               {"PID", kRight},
               {"OPEN", kRight},
               {"LOCKS", kRight},
               {"DELEGATIONS", kRight},
               {"SILENT", kRight},
               {"MOUNT"}});
  for (const admin::ClientInfo& c : clients) {
    if (!args.fs.empty() && c.fs != args.fs) continue;
    json.push_back(admin::ClientToJson(c));
    table.AddRow(c.id, c.fs, c.address.empty() ? "-" : c.address,
                 c.report.version().empty() ? "-" : c.report.version(),
                 c.pid == 0 ? "-" : std::to_string(c.pid), c.open_files, c.locks, c.delegations,
                 FormatDuration(std::chrono::milliseconds(c.silent_ms)), ClientLocation(c));
  }
  args.json ? PrintJson(json) : table.Print();
  return {};
}

Status RunClientEvict(admin::Cluster& cluster, const ClientArgs& args) {
  ASSIGN_OR_RETURN(const admin::ClientInfo client, admin::EvictClient(cluster, args.id));
  PrintResult(args.json, {{"evicted", admin::ClientToJson(client)}},
              fmt::format("evicted {} ({}); released {} and {}", client.id, ClientLocation(client),
                          CountOf(client.locks, "lock"), CountOf(client.delegations, "delegation")));
  return {};
}

Status RunEvents(admin::Cluster& cluster, const EventsArgs& args) {
  for (uint64_t after = 0;; client::PauseFor(std::chrono::seconds(1))) {
    const auto listed = admin::ListEvents(cluster, after);
    if (!listed && after != 0 && listed.error().code() == Code::kUnavailable)
      continue;  // Wait for a new leader.
    if (!listed) return listed.error();
    std::vector<proto::Event> events;
    std::ranges::copy_if(listed->event(), std::back_inserter(events),
                         [&](const proto::Event& e) { return args.kind.empty() || e.kind() == args.kind; });
    if (after == 0 && args.last != 0 && events.size() > args.last)
      events.erase(events.begin(), events.end() - static_cast<ptrdiff_t>(args.last));
    if (!listed->event().empty()) after = listed->event().rbegin()->number();
    Json json = Json::array();
    for (const proto::Event& e : events) {
      if (!args.json) {
        Print("{} {} {:10}  {}{}\n", FormatTime({e.time_ns()}), e.warning() ? '!' : ' ', e.kind(), e.text(),
              e.actor().empty() ? "" : " (by " + e.actor() + ")");
      } else if (args.follow) {
        PrintJsonLine(admin::EventToJson(e));
      } else {
        json.push_back(admin::EventToJson(e));
      }
    }
    if (args.json && !args.follow) PrintJson(json);
    if (!args.follow || std::fflush(stdout) != 0) return {};
  }
}

Result<std::string> LoadOrCreateToken(const std::string& path) {
  if (!path.empty() && ::access(path.c_str(), F_OK) == 0) return fs::ReadToken(path);
  ASSIGN_OR_RETURN(const std::string token, net::NewToken());
  if (!path.empty()) RETURN_IF_ERROR(fs::WriteSecret(path, token));
  return token;
}

Status RunConsole(const ConsoleArgs& args) {
  console::ConsoleOptions options{.cluster = args.cluster, .https = args.https};
  ASSIGN_OR_RETURN(options.listen, net::ParseAddress(args.listen));
  ASSIGN_OR_RETURN(options.token, LoadOrCreateToken(args.token_file));
  // The threads inherit the signal mask, so it must be set before any of them starts.
  sigset_t signals;
  ::sigemptyset(&signals);
  for (const int signal : {SIGTERM, SIGINT, SIGHUP}) ::sigaddset(&signals, signal);
  ::pthread_sigmask(SIG_BLOCK, &signals, nullptr);
  ::signal(SIGPIPE, SIG_IGN);
  RETURN_IF_ERROR(config::StartLog(args.log_file, "info"));
  ASSIGN_OR_RETURN(const auto console, console::Console::Start(options));
  if (!args.https && !net::IsLoopbackHost(options.listen.host))
    PrintWarning("the token crosses the network unencrypted; use --https, or a proxy with TLS");
  options.listen.port = static_cast<uint16_t>(console->port());
  // A token from a file stays out of the output, which may go to a log.
  const std::string url = fmt::format("{}://{}/{}", args.https ? "https" : "http", options.listen.ToString(),
                                      args.token_file.empty() ? "#token=" + options.token : "");
  args.json ? PrintJsonLine({{"url", url}}) : Print("the console is at {}\n", url);
  std::fflush(stdout);
  for (int signal = 0; ::sigwait(&signals, &signal) == 0 && signal == SIGHUP;) config::ReopenLog();
  return {};
}

}  // namespace

void AddTopCommand(Command& parent) {
  auto args = std::make_shared<TopArgs>();
  Command& command = parent.AddCommand("top", "Show the busiest clients, directories and copysets");
  command.SetDescription(
      "OPS/S counts the operations that reach a mount's process, and REQUESTS/S those that it sends to "
      "metaservers. The "
      "directories are estimated from samples. With --json, each update is one line.");
  AddLiveOptions(command, &args->interval, &args->count);
  command.AddOption("--rows", "N", &args->rows, "Number of rows per table.").InRange(1, 1000);
  SetMdsAction(command, args, &RunTop);
  AddClusterNameOption(command, &args->cluster.name);
  command.AddExample("curvefs top");
}

void AddClientCommand(Command& parent) {
  auto args = std::make_shared<ClientArgs>();
  Command& group = parent.AddCommand("client", "List or evict the clients of a cluster");
  group.AddExample("curvefs client list");
  Command& list = group.AddCommand("list", "List the clients with their open files, locks and delegations");
  list.AddPositional("NAME", &args->fs, "List only the clients of this file system.");
  SetMdsAction(list, args, &RunClientList);
  AddClusterNameOption(list, &args->cluster.name);
  list.AddExample("curvefs client list home");
  Command& evict = group.AddCommand("evict", "Fence a client, and release its locks and delegations");
  evict.SetDescription(
      "The client loses its unsynced changes, and can modify nothing until it is mounted again. To prevent "
      "that too, "
      "revoke its token.");
  evict.AddPositional("ID", &args->id, "The ID that 'curvefs client list' shows.").Required();
  SetMdsAction(evict, args, &RunClientEvict);
  AddClusterNameOption(evict, &args->cluster.name);
  evict.AddExample("curvefs client evict 3f9a1c07b2e4");
}

void AddEventsCommand(Command& parent) {
  auto args = std::make_shared<EventsArgs>();
  Command& command = parent.AddCommand("events", "Show the event log of a cluster");
  command.AddOption("--kind", "KIND", &args->kind, "Show only events of this kind.")
      .OneOf(
          {"fs", "mount", "token", "eviction", "election", "metaserver", "replica", "repair", "rebalance"});
  command.AddOption("-n,--last", "N", &args->last, "Show this many events; 0 shows all.");
  command.AddFlag("-f,--follow", &args->follow,
                  "Continue to show new events. With --json, each is one line.");
  SetMdsAction(command, args, &RunEvents);
  command.AddExample("curvefs events --kind token");
}

void AddConsoleCommand(Command& parent) {
  auto args = std::make_shared<ConsoleArgs>();
  args->cluster.timeout = std::chrono::seconds(8);
  Command& command = parent.AddCommand("console", "Serve a web console for a cluster");
  command.SetDescription(
      "The console shows the names of files and can evict clients, so all access needs its token.");
  command.AddOption("--listen", "HOST:PORT", &args->listen,
                    "Address of the console. Port 0 picks a free port.");
  command.AddOption("--token-file", "FILE", &args->token_file,
                    "File with the token of the console. It is created if it is missing. By default, the "
                    "token is random and is printed with the address.");
  command.AddFlag("--https", &args->https, "Serve HTTPS with --tls-cert.");
  command.AddOption("--log-file", "FILE", &args->log_file,
                    "Destination of the log: a path, syslog, or - for standard error.");
  AddMdsOptions(command, args.get());
  AddClusterNameOption(command, &args->cluster.name);
  command.AddExample("curvefs console --mds 10.0.0.1:8300,10.0.0.2:8300,10.0.0.3:8300");
  command.SetAction([args] { return RunConsole(*args); });
}

}  // namespace curvefs::cli
