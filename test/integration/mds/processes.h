// Starts and stops child processes, which the caller identifies by number. If the test process dies, the
// kernel kills them.
#pragma once

#include <sys/types.h>

#include <string>
#include <vector>

#include "common/base/status.h"

namespace curvefs::test {

class Processes {
 public:
  explicit Processes(std::string log_dir) : dir_(std::move(log_dir)) {}
  ~Processes();  // Kills the processes that are still running.

  // Runs `args`, waits for its first line of standard output, and returns that line. Standard error goes to
  // NUMBER.log in `log_dir`. If no line arrives, returns kUnavailable with the contents of the log.
  Result<std::string> Start(size_t number, std::vector<std::string> args);
  void Kill(size_t number);  // Sends SIGKILL and waits.
  int Stop(size_t number);   // Sends SIGTERM and waits. Returns the exit code, or the negated signal number.
  bool running(size_t number) const { return number < pids_.size() && pids_[number] != 0; }

 private:
  int Wait(size_t number);
  const std::string dir_;
  std::vector<pid_t> pids_;
};

}  // namespace curvefs::test
