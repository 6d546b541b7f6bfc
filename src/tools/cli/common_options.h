// Options that several commands share.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "client/stores/objects.h"
#include "common/net/tls.h"
#include "tools/admin/cluster.h"
#include "tools/cli/commands.h"
#include "tools/cli/output.h"

namespace curvefs::cli {

// The base of the arguments of every command that contacts the MDS.
struct MdsArgs {
  admin::ClusterOptions cluster{.on_warning = PrintWarning};
  bool json = false;
  std::string fs;  // The file system that the command works on, if any.
};

// The variables that these functions receive must outlive parsing.
void AddJsonFlag(Command& command, bool* json);
void AddFsNameArgument(Command& command, std::string* name);
void AddMdsAddressOption(Command& command, std::string* addresses);
void AddClusterNameOption(Command& command, std::string* name);
void AddTlsOptions(Command& command, net::TlsFiles* tls);
void AddTokenFileOption(Command& command, config::ValueSink path);
void AddKeepKeysFlag(Command& command, bool* keep);
void AddS3CaOption(Command& command, config::ValueSink path);
// Adds the section with the settings of a bucket that is new (`creating`), or that has moved.
void AddS3Options(Command& command, fs::ObjectsOptions* store, bool creating);
// Adds --json, and then a section with --mds, --timeout, --cluster and the TLS options.
void AddMdsOptions(Command& command, MdsArgs* args);

// If `args->fs` is a URL or a mount point, replaces it and the MDS addresses with those that it refers to.
Status ResolveFsName(MdsArgs* args);

// Adds the MDS options, and an action that calls `run` with a connection to the cluster. Call it after the
// command's own options have been added.
template <typename Args>
void SetMdsAction(Command& command, std::shared_ptr<Args> args, Status (*run)(admin::Cluster&, const Args&)) {
  AddMdsOptions(command, args.get());
  command.SetAction([args, run]() -> Status {
    RETURN_IF_ERROR(ResolveFsName(args.get()));
    ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(args->cluster));
    return run(cluster, *args);
  });
}

// Adds --interval and --count, for a command that repeats its output. CheckInterval returns kInvalid for an
// interval that is too short.
void AddLiveOptions(Command& command, Duration* interval, uint64_t* count);
Status CheckInterval(Duration interval);

}  // namespace curvefs::cli
