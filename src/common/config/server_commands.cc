#include "common/config/server_commands.h"

namespace curvefs::config {
namespace {

void AddServerOptions(Command& command, std::span<const Option> table, OptionValues* flags) {
  const ValueSink append([flags](const std::string& path) {
    flags->emplace_back("config", path);
    return Status();
  });
  command.AddOption("--config", "FILE", append,
                    "TOML file with one option per line, as NAME = VALUE. Flags and environment variables "
                    "override it.");
  command.AddOptionTable(table, /*bare_switches=*/false, flags);
}

}  // namespace

void DeclareMdsCommand(Command& command, OptionValues* flags) {
  command.SetDescription(
      "Run several MDS servers on different machines. They elect a leader through etcd, and the others "
      "redirect clients to it. The server runs in the foreground until SIGTERM or SIGINT; SIGHUP reopens the "
      "log.\n\n"
      "Options can also be set in the environment, such as CURVEFS_ETCD for --etcd.");
  AddServerOptions(command, MdsOptionTable(), flags);
  command.AddExample("curvefs mds --config /etc/curvefs/mds.toml");
  command.AddExample(
      "curvefs mds --etcd 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 --listen 10.0.0.1:8300 --insecure",
      "Without TLS, on a trusted network.");
}

void DeclareMetaserverCommand(Command& command, MetaserverArguments* arguments) {
  command.SetDescription(
      "Metadata is replicated once metaservers run in three zones. The server runs in the foreground until "
      "SIGTERM or SIGINT; SIGHUP reopens the log.\n\n"
      "Options can also be set in the environment, such as CURVEFS_LISTEN for --listen.");
  AddServerOptions(command, MetaserverOptionTable(), &arguments->flags);
  command.BeginSection("Offline operations on a stopped metaserver");
  command
      .AddOption("--dump-state", "DIR COPYSET", &arguments->dump,
                 "Print the applied index and all key-value pairs of a replica, including the log entries "
                 "that it knows to be committed.")
      .Values(2, 2);
  command
      .AddOption("--restore-copyset", "DIR COPYSET [UUID]", &arguments->restore,
                 "Restore a destroyed replica. See 'curvefs help copyset restore'.")
      .Values(2, 3);
  command
      .AddOption("--recover-copyset", "DIR COPYSET REPLICA", &arguments->recover,
                 "Perform an unsafe recovery. See 'curvefs help copyset recover'.")
      .Values(3, 3);
  command.AddFlag("--yes-i-know-data-may-be-lost", &arguments->accept_data_loss, "Confirm --recover-copyset.")
      .Needs("--recover-copyset");
  command.AddFlag("--json", &arguments->json, "Print the result of --recover-copyset as JSON.")
      .Needs("--recover-copyset");
  command.AddExample("curvefs metaserver --config /etc/curvefs/metaserver.toml");
  command.AddExample(
      "curvefs metaserver --dir /srv/ms --listen 10.0.0.1:8200 --insecure --zone rack1 "
      "--mds 10.0.0.1:8300,10.0.0.2:8300,10.0.0.3:8300",
      "Without TLS, on a trusted network.");
}

}  // namespace curvefs::config
