// Starts, inspects and stops a development cluster. This implements `curvefs cluster`. Every `dir` must be
// absolute.
#pragma once

#include <functional>
#include <nlohmann/json.hpp>
#include <string>

#include "common/base/status.h"
#include "tools/devcluster/cluster_dir.h"
#include "tools/devcluster/plan.h"

namespace curvefs::devcluster {

// Receives the progress of StartCluster. Both functions must flush their output, because the process may then
// fork or call _exit.
struct StartObserver {
  std::function<void(const std::string& line)> on_progress;
  std::function<void(const Layout&)> on_ready;
};

// Starts the cluster in `dir`, and creates it first if the directory is missing or empty. Returns when all
// processes are ready, or with `foreground`, when the cluster has been stopped. If a process does not become
// ready, returns kUnavailable; a new cluster is then stopped, while an existing one continues to run. Forks,
// so call it before any thread is started.
Status StartCluster(const std::string& dir, const ClusterSpec& spec, bool foreground,
                    const StartObserver& observer);

// Stops all processes and retains their data. Without `force`, returns kBusy if a file system is mounted.
Status StopCluster(const std::string& dir, bool force);

// Kills a server or a whole host, which then stays down. Returns kNotFound for an unknown name.
Status KillProcess(const std::string& dir, const std::string& name);
// Starts what KillProcess has killed, and waits up to a minute until it is ready.
Status StartProcess(const std::string& dir, const std::string& name);

// Returns the output of `curvefs cluster status --json`, or kNotFound if the cluster is not running. The
// state of a process is as in ProcessState, but "ready" or "starting" instead of "running", or "lost".
Result<nlohmann::ordered_json> GetClusterStatus(const std::string& dir);

}  // namespace curvefs::devcluster
