// Runs a function in a background process, and reports to the parent whether the process has started up.
#pragma once

#include <functional>
#include <utility>
#include <vector>

#include "common/base/status.h"

namespace curvefs {

// The child's end of the start-up pipe. The child calls Ready or Failed once. If it exits without calling
// either, the parent reports a failure. Not thread-safe.
class Readiness {
 public:
  // Takes ownership of `fd`. For a process that stays in the foreground, pass -1: both methods then do
  // nothing, and the caller reports errors itself.
  explicit Readiness(int fd, std::vector<int> inherited = {}) : fd_(fd), inherited_(std::move(inherited)) {}
  ~Readiness();
  Readiness(const Readiness&) = delete;
  Readiness& operator=(const Readiness&) = delete;

  // Lets the parent return. Redirects standard input, output and error to /dev/null, and closes the other
  // descriptors that were inherited from the caller of the program, such as locks. Returns false if the
  // parent has been killed in the meantime, in which case the child should stop too.
  bool Ready();
  // Makes the parent return `status`.
  void Failed(const Status& status);
  // For a process that has forked: releases the descriptors like Ready, and leaves the report to its child.
  void LeaveToChild();

 private:
  void ReleaseInheritedDescriptors();

  int fd_;
  std::vector<int> inherited_;
};

// Raises the soft limit on open files to 65,536, or to the hard limit if that is lower.
void AllowManyOpenFiles();

// Forks. The child starts a new session, runs `child` and exits with its return value. The parent waits until
// the child calls Readiness::Ready or Readiness::Failed, and returns that result. Call it before any thread
// is started.
Status RunInBackground(const std::function<int(Readiness&)>& child);

// Occupies those of the descriptors 0 to 2 that are closed. Otherwise a journal, a volume or a socket could
// get such a number, and a log line would overwrite data. The placeholders fail reads and writes.
void ReserveStandardDescriptors();

}  // namespace curvefs
