// HelperProcess runs another CurveFS program for as long as this process lives, and restarts it when it
// exits.
//
// The helper must exit when its standard input is closed, which also happens if this process is killed. On
// standard output it writes metrics pages, each followed by an empty line. Its standard error goes to the
// log; a line that starts with "info " has that level, and any other is a warning.
#pragma once

#include <sys/types.h>

#include <string>
#include <thread>
#include <vector>

#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::cmd {

// Thread-safe.
class HelperProcess {
 public:
  // `program` must be in the directory of this program.
  HelperProcess(std::string program, std::vector<std::string> arguments);
  // Calls Stop, and waits until the helper has exited. Kills it if that takes more than a second.
  ~HelperProcess();

  // Asks the helper to exit. Does not wait.
  void Stop();
  // Returns the last metrics page, or an empty string while the helper is not running.
  std::string metrics() const;

 private:
  void Supervise();
  Status RunOnce();
  void Relay(int channel, int errors);
  bool stopping() const;

  const std::string program_;
  const std::vector<std::string> arguments_;
  mutable Mutex mu_;  // A leaf lock.
  CondVar changed_;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::string metrics_ CURVEFS_GUARDED_BY(mu_);
  std::thread thread_;
};

}  // namespace curvefs::cmd
