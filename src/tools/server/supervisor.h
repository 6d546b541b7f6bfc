// The supervisor of a host or of a development cluster. It starts the processes of a plan, restarts them with
// exponential backoff when they exit, and serves commands on the socket DIR/control. It is single-threaded.
// If it dies, the kernel kills its children.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "tools/server/processes.h"

namespace curvefs::server {

// Locks DIR/LOCK, listens on DIR/control, calls `ready`, and runs until "down", SIGTERM or SIGINT.
// Returns kBusy if another supervisor holds the lock. `dir` must be absolute. Call it before any thread is
// started; `ready` may start some.
Status Supervise(const std::string& dir, std::vector<ProcessPlan> processes,
                 const std::function<void()>& ready);

struct ProcessState {
  std::string name;
  // "running", "restarting" (it is waiting to be started), "killed" (by a command) or "stopping"
  // (the cluster is shutting down).
  std::string state;
  std::string last_exit;  // How it last exited, such as "exit code 3". Empty if it never has.
  int64_t pid = 0;        // 0 while there is no process.
  uint64_t restarts = 0;
};

// Each of these sends one command to the supervisor of `dir`, from any process. They return kNotFound if no
// supervisor is running or if there is no process `name`.
Result<std::vector<ProcessState>> SupervisorStatus(const std::string& dir);
// "kill" sends SIGKILL to the process `name`, which is then not restarted until "start". "start" has no
// effect on a running process. "down" needs no name. It returns when all processes have exited, and the
// supervisor has removed its socket and released its lock. "restart" stops all processes in the same way, and
// then starts them again. "crash" kills the supervisor, and so gets no reply.
Status CommandSupervisor(const std::string& dir, const std::string& command, const std::string& name = "");
// Starts the processes that are new, and begins to stop those that are missing from `processes`. A changed
// command line takes effect at the next start. Their output goes to the supervisor's log.
Status SetProcesses(const std::string& dir, const std::vector<ProcessPlan>& processes);

}  // namespace curvefs::server
