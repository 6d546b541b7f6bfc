// What the process of a mount says of itself to `curvefs umount`: how much it still uploads, and how it
// ended.
//
// It is a file in memory (memfd_create(2)), found among the process's descriptors in /proc by the device
// number of the mount. So nothing is asked of the mount, whose servers may be away, nothing is left behind by
// a process that is killed, and whoever has found it reads the last word after the process has ended. Who may
// not look into the process, or is in another pid namespace, finds nothing.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/status.h"

namespace curvefs::mount {

// What a mount process occupies until it exits.
struct MountResources {
  std::string mount_point;
  std::vector<std::string> locks;  // one name for DIR and for each cache directory of the file system
};

// Waits for processes of this user that are unmounted but still occupy one of `resources`, which is the case
// right after a plain umount(8). Asks a process that only waits for uploads to leave them to the caller,
// if the caller `uploads` and takes over all of its locks. Gives up after 80 s, or after 5 s if the process
// shares no lock or is still serving open files; opening the file system then reports any conflict.
void AwaitPreviousMounts(const MountResources& resources, bool uploads);

// The process's end. Thread-safe; without a memfd it says nothing.
class MountReport {
 public:
  explicit MountReport(const MountResources& resources);
  ~MountReport();
  MountReport(const MountReport&) = delete;
  MountReport& operator=(const MountReport&) = delete;

  void Mounted(const std::string& device);  // as /proc/self/mountinfo has it: "0:50"
  void Unmounted();                         // the number may be another mount's from now on
  void Waiting(uint64_t objects, uint64_t bytes);
  void Ended(const Status& stored);
  // Publishes the result of a request to reopen the file system for writing (SIGUSR2).
  void Reopened(const Status& result);

 private:
  void SetState(std::string state);
  void Write() CURVEFS_REQUIRES(mu_);

  const int fd_;
  const std::string resources_;
  Mutex mu_;  // held while the memfd is written
  std::string device_ CURVEFS_GUARDED_BY(mu_);
  std::string state_ CURVEFS_GUARDED_BY(mu_);
  uint64_t reopens_ CURVEFS_GUARDED_BY(mu_) = 0;
  Status reopened_ CURVEFS_GUARDED_BY(mu_);
};

// The other end.
class MountProcess {
 public:
  // The process that serves the mount with this device number.
  static std::optional<MountProcess> Find(const std::string& device);
  MountProcess(MountProcess&& other) noexcept;
  ~MountProcess();

  struct State {
    uint64_t waiting_objects = 0, waiting_bytes = 0;
    std::optional<Status> stored;  // none: it has not come to its end
    uint64_t reopens = 0;          // completed requests to reopen the file system for writing
    Status reopened;               // result of the latest one
  };
  State Read() const;
  // Returns true if the process has exited or does so within `timeout`.
  bool AwaitExit(Duration timeout) const;
  void Signal(int signal) const;  // best effort
  int64_t pid() const { return pid_; }
  // A pidfd: readable once the process has ended.
  int handle() const { return handle_; }

 private:
  friend void AwaitPreviousMounts(const MountResources& resources, bool uploads);
  // Returns all mount processes that the caller may inspect.
  static std::vector<MountProcess> List();
  MountProcess(int64_t pid, int handle, int report) : pid_(pid), handle_(handle), report_(report) {}
  int64_t pid_;
  int handle_, report_;
};

}  // namespace curvefs::mount
