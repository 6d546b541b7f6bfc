// `curvefs top`, `curvefs client`, `curvefs events` and `curvefs console`, which show what a cluster is
// doing.
#include <signal.h>
#include <unistd.h>

#include <algorithm>
#include <memory>

#include "client/local_state/token_file.h"
#include "common/base/clock.h"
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

std::string ClientLocation(const Json& client) {
  return (client["host"] == "" ? "" : FieldText(client, "host") + ":") + FieldText(client, "path");
}

std::string LoadToText(const Json& load) {
  return fmt::format("{}\n{}\n{}",
                     FormatRows(load["clients"], {{"CLIENT", "id"},
                                                  {"FS", "fs"},
                                                  {"OPS/S", "operations_per_second"},
                                                  {"READ", "read_bytes_per_second"},
                                                  {"WRITE", "written_bytes_per_second"},
                                                  {"LATENCY", "mean_latency_seconds"},
                                                  {"REQUESTS/S", "requests_per_second"},
                                                  {"MOUNT", ClientLocation}}),
                     FormatRows(load["directories"],
                                {{"OPS/S", "operations_per_second"}, {"FS", "fs"}, {"DIRECTORY", "path"}}),
                     FormatRows(load["copysets"], {{"COPYSET", "id"},
                                                   {"FS", "fs"},
                                                   {"READS/S", "reads_per_second"},
                                                   {"MUTATIONS/S", "mutations_per_second"},
                                                   {"LATENCY", "mean_latency_seconds"},
                                                   {"LEADER", "leader"}}));
}

Status RunTop(admin::Cluster& cluster, const TopArgs& args) {
  RETURN_IF_ERROR(CheckInterval(args.interval));
  for (uint64_t shown = 0; args.count == 0 || shown < args.count; ++shown) {
    ASSIGN_OR_RETURN(const Json load, admin::MeasureLoad(cluster, args.interval, args.rows));
    args.json ? PrintJsonLine(load) : PrintScreen(LoadToText(load));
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
  Json rows = Json::array();
  for (const admin::ClientInfo& client : clients) {
    if (args.fs.empty() || client.fs == args.fs) rows.push_back(admin::ClientToJson(client));
  }
  PrintRows(args.json, rows,
            {{"ID", "id"},
             {"FS", "fs"},
             {"ADDRESS", "address"},
             {"VERSION", "version"},
             {"PID", "pid"},
             {"TOKEN", "token"},
             {"OPEN", "open_files"},
             {"LOCKS", "locks"},
             {"DELEGATIONS", "delegations"},
             {"SILENT", "silent_seconds"},
             {"MOUNT", ClientLocation}});
  return {};
}

Status RunClientEvict(admin::Cluster& cluster, const ClientArgs& args) {
  ASSIGN_OR_RETURN(const admin::ClientInfo client, admin::EvictClient(cluster, args.id));
  const Json row = admin::ClientToJson(client);
  PrintResult(args.json, {{"evicted", row}},
              fmt::format("evicted {} ({}); released {} and {}", client.id, ClientLocation(row),
                          CountOf(client.locks, "lock"), CountOf(client.delegations, "delegation")));
  return {};
}

void PrintEvent(const Json& e) {
  Print("{} {} {:10}  {}{}\n", FieldText(e, "time"), e["warning"].get<bool>() ? '!' : ' ',
        FieldText(e, "kind"), FieldText(e, "text"),
        e["actor"] == "" ? "" : " (by " + FieldText(e, "actor") + ")");
}

Status RunEvents(admin::Cluster& cluster, const EventsArgs& args) {
  for (uint64_t after = 0;; SleepFor(std::chrono::seconds(1))) {
    const auto listed = admin::ListEvents(cluster, after);
    if (!listed && after != 0 && listed.error().code() == Code::kUnavailable)
      continue;  // Wait for a new leader.
    if (!listed) return listed.error();
    Json events = Json::array();
    for (const Json& event : *listed) {
      if (args.kind.empty() || event["kind"] == args.kind) events.push_back(event);
    }
    if (after == 0 && args.last != 0 && events.size() > args.last)
      events.erase(events.begin(), events.end() - static_cast<ptrdiff_t>(args.last));
    if (!listed->empty()) after = listed->back()["number"].get<uint64_t>();
    if (args.json && !args.follow) {
      PrintJson(events);
    } else {
      for (const Json& event : events) args.json ? PrintJsonLine(event) : PrintEvent(event);
    }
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
  command.AddExample("curvefs top");
}

void AddClientCommand(Command& parent) {
  auto args = std::make_shared<ClientArgs>();
  Command& group = parent.AddCommand("client", "List or evict the clients of a cluster");
  group.AddExample("curvefs client list");
  Command& list = group.AddCommand("list", "List the clients with their open files, locks and delegations");
  list.AddPositional("NAME", &args->fs, "List only the clients of this file system.");
  SetMdsAction(list, args, &RunClientList);
  list.AddExample("curvefs client list home");
  Command& evict = group.AddCommand("evict", "Fence a client, and release its locks and delegations");
  evict.SetDescription(
      "The client loses its unsynced changes, and can modify nothing until it is mounted again. To prevent "
      "that too, "
      "revoke its token.");
  evict.AddPositional("ID", &args->id, "The ID that 'curvefs client list' shows.").Required();
  SetMdsAction(evict, args, &RunClientEvict);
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
  command.AddExample("curvefs console --mds 10.0.0.1:8300,10.0.0.2:8300,10.0.0.3:8300");
  command.SetAction([args] { return RunConsole(*args); });
}

}  // namespace curvefs::cli
