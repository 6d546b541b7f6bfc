// `curvefs cluster`, which runs a development cluster on one machine.
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <memory>

#include "client/local_state/mount_table.h"
#include "client/local_state/token_file.h"
#include "common/base/disk.h"
#include "common/base/private_path.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"
#include "tools/devcluster/lifecycle.h"

namespace curvefs::cli {
namespace {

struct DevClusterArgs {
  std::string dir, process;
  devcluster::ClusterSpec spec;
  bool foreground = false, force = false, json = false;
};

void PrintClusterReady(const DevClusterArgs& args, const devcluster::Layout& layout) {
  const std::string& mds = layout.mds;
  const net::TlsFiles& tls = layout.tls;
  const std::string& host = layout.servers.back().host;
  const std::string source = tls.given() && !host.empty() ? "INVITATION" : fmt::format("mds://{}/demo", mds);
  Json json{{"dir", args.dir},
            {"mds", mds},
            {"name", layout.cluster_name},
            {"logs", args.dir + "/log"},
            {"console", layout.console_url}};
  // The token stays out of output that may go to a log.
  std::string console = layout.console_url;
  if (const auto token = fs::ReadToken(layout.console_token_file, fs::TokenVariable::kRetain);
      token && ::isatty(STDOUT_FILENO) == 1)
    console += "#token=" + *token;
  std::string tls_exports;
  if (tls.given()) {
    json["tls"] = {{"ca", tls.ca}, {"cert", tls.cert}, {"key", tls.key}};
    tls_exports = fmt::format("  export CURVEFS_TLS_CA={} CURVEFS_TLS_CERT={} CURVEFS_TLS_KEY={}\n", tls.ca,
                              tls.cert, tls.key);
  }
  PrintResult(args.json, json,
              fmt::format("\n"
                          "The cluster is up{0}.\n"
                          "  console  {4}  (its token is in {5})\n"
                          "  MDS      {1}\n"
                          "  data     {2}\n"
                          "  logs     {2}/log\n\n"
                          "Create a file system and mount it:\n"
                          "  export CURVEFS_MDS={1}\n"
                          "{3}  curvefs fs create demo --data dir:{2}/objects/demo\n"
                          "  mkdir -p ~/mnt && curvefs mount {6} ~/mnt\n\n"
                          "Try a failure:\n"
                          "  curvefs cluster kill {2} {7}\n"
                          "  curvefs status\n"
                          "  curvefs cluster start {2} {7}\n\n"
                          "Stop the cluster:\n"
                          "  curvefs umount ~/mnt && curvefs cluster down {2}",
                          args.foreground ? "; press Ctrl-C to stop it" : " and runs in the background", mds,
                          args.dir, tls_exports, console, layout.console_token_file, source,
                          host.empty() ? "mds1" : host));
  std::fflush(stdout);
}

Result<int> RunClusterUp(const DevClusterArgs& args) {
  const auto print = [&](const std::string& line) {
    if (!args.json) Print("{}\n", line);
    std::fflush(stdout);
  };
  RETURN_IF_ERROR(devcluster::StartCluster(args.dir, args.spec, args.foreground,
                                           {print, std::bind_front(PrintClusterReady, args)}));
  return kExitOk;
}

Result<int> RunClusterStatus(const DevClusterArgs& args) {
  ASSIGN_OR_RETURN(const Json status, devcluster::GetClusterStatus(args.dir));
  const Json& rows = status["processes"];
  const auto role = [](const Json& row) { return std::string(row["leads"].get<bool>() ? "leader" : ""); };
  const std::string table = FormatRows(rows, {{"NAME", "name"},
                                              {"STATE", "state"},
                                              {"PID", "pid"},
                                              {"RESTARTS", "restarts"},
                                              {"ADDRESS", "address"},
                                              {"HOST", "host"},
                                              {"ROLE", role}});
  PrintResult(args.json, status,
              fmt::format("{}\nlogs:    {}/log\nhealth:  curvefs status --mds {}", table, args.dir,
                          FieldText(status, "mds")));
  const bool ready =
      std::all_of(rows.begin(), rows.end(), [](const Json& row) { return row["state"] == "ready"; });
  return ready ? kExitOk : kExitDegraded;
}

Result<int> RunClusterDown(const DevClusterArgs& args) {
  RETURN_IF_ERROR(devcluster::StopCluster(args.dir, args.force));
  PrintResult(args.json, {{"down", args.dir}},
              fmt::format("the cluster in {0} is down; 'curvefs cluster up {0}' restarts it with its data",
                          args.dir));
  return kExitOk;
}

Result<int> RunClusterKill(const DevClusterArgs& args) {
  RETURN_IF_ERROR(devcluster::KillProcess(args.dir, args.process));
  PrintResult(
      args.json, {{"killed", args.process}},
      fmt::format("killed {1}; restart it with 'curvefs cluster start {0} {1}'", args.dir, args.process));
  return kExitOk;
}

Result<int> RunClusterStart(const DevClusterArgs& args) {
  RETURN_IF_ERROR(devcluster::StartProcess(args.dir, args.process));
  PrintResult(args.json, {{"started", args.process}}, fmt::format("{} is ready", args.process));
  return kExitOk;
}

}  // namespace

void AddClusterCommand(Command& parent) {
  auto args = std::make_shared<DevClusterArgs>();
  Command& group = parent.AddCommand("cluster", "Run a whole cluster on this machine, for trials and tests");
  group.AddExample("curvefs cluster up ~/cluster");
  group.AddExample("curvefs cluster kill ~/cluster host1");
  group.AddExample("curvefs cluster down ~/cluster");
  const auto add = [&](const char* name, const char* summary, Result<int> (*run)(const DevClusterArgs&),
                       const char* example) -> Command& {
    Command& command = group.AddCommand(name, summary);
    command.AddPositional("DIR", &args->dir, "Directory that holds the cluster's settings, data and logs.")
        .Required();
    AddJsonFlag(command, &args->json);
    command.AddExample(example);
    command.SetActionWithExitCode([args, run]() -> Result<int> {
      RETURN_IF_ERROR(CheckPrivateDirectory(Disk::Posix(), args->dir, {.depth = 0}));
      args->dir = fs::AbsolutePath(args->dir);
      return run(*args);
    });
    return command;
  };

  Command& up = add("up", "Start a cluster on this machine and wait until it is ready", &RunClusterUp,
                    "curvefs cluster up ~/cluster");
  up.SetDescription(
      "A new cluster is created if DIR is missing or empty. It has three hosts, each of which runs 'curvefs "
      "server' on the loopback interface. etcd must be installed; the Debian package is "
      "etcd-server.");
  up.AddFlag("-f,--foreground", &args->foreground, "Stay in the foreground. Ctrl-C stops the cluster.");
  up.AddFlag("--tls", &args->spec.tls,
             "Use TLS in a new cluster. Hosts then admit clients by invitation, as in production.");
  up.BeginSection("For a new cluster of separately run servers instead of hosts");
  up.AddOption("--metaservers", "N", &args->spec.metaservers, "Number of metaservers, 1 to 9. Default: 3.");
  up.AddOption("--mds", "N", &args->spec.mds, "Number of MDS servers, 1 to 5. Default: 3.");
  up.AddOption("--etcd", "N", &args->spec.etcd, "Number of etcd members: 1, 3 or 5. Default: 3.");
  up.AddExample("curvefs cluster up ~/cluster --tls");

  add("status", "Show the state of each process", &RunClusterStatus, "curvefs cluster status ~/cluster")
      .SetDescription("The exit code is 0 if all processes are ready, and 1 if some are not.");
  add("down", "Stop all processes without deleting their data", &RunClusterDown,
      "curvefs cluster down ~/cluster")
      .AddFlag("--force", &args->force, "Stop even if file systems are mounted. Access to them then hangs.");
  for (Command* command : {&add("kill", "Kill a host or a process with SIGKILL, and do not restart it",
                                &RunClusterKill, "curvefs cluster kill ~/cluster metaserver2"),
                           &add("start", "Restart a killed host or process, and wait until it is ready",
                                &RunClusterStart, "curvefs cluster start ~/cluster metaserver2")}) {
    command
        ->AddPositional("NAME", &args->process,
                        "A host or a process, such as host1, mds1, metaserver2 or etcd3.")
        .Required();
  }
}

}  // namespace curvefs::cli
