// Lets a mount process publish its state to other processes, such as `curvefs umount`: the amount of pending
// uploads and the result of its shutdown.
//
// The report is an in-memory file (memfd_create(2)). A reader finds it among the descriptors in /proc, by the
// device number of the mount. Reading it needs no request to the mount, whose servers may be unreachable. A
// killed process leaves nothing behind, and a reader that has opened the report can still read it after the
// process has exited. The mount process shares the report with its supervisor, and readers deal only with
// the supervisor. A reader needs permission to inspect the process and must be in the same pid namespace.
//
// Any process can create a file with that name and content. A reader therefore accepts only the report of the
// user to whom the kernel attributes the mount, or of a root process that is able to mount.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "client/local_state/mount_table.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::mount {

// What a mount process occupies until it exits.
struct MountResources {
  std::string mount_point;         // Empty if it is unknown.
  std::vector<std::string> locks;  // One name for DIR and for each cache directory of the file system.
};

// Waits for processes of this user that are unmounted but still occupy one of `resources`, which is the case
// right after a plain umount(8). Asks a process that only waits for uploads to leave them to the caller,
// if the caller `uploads` and takes over all of its locks. Gives up after 80 s, or after 5 s if the process
// shares no lock or is still serving open files; opening the file system then reports any conflict.
void AwaitPreviousMounts(const MountResources& resources, bool uploads);

// A request of `curvefs mount --upgrade`, which the command writes into the report.
struct UpgradeRequest {
  uint64_t id = 0;      // Random and not zero.
  std::string program;  // An absolute path.
};
// These two are for the supervisor. `report` is the result of MountReport::Create.
std::optional<UpgradeRequest> ReadUpgradeRequest(int report);
void PublishUpgradeResult(int report, uint64_t id, const Status& result);

// The writing side. Thread-safe.
class MountReport {
 public:
  // Returns the descriptor of a new report, or -1.
  static int Create();
  // Takes ownership of `fd`. If that is -1, the methods have no effect.
  MountReport(int fd, const MountResources& resources);
  ~MountReport();
  MountReport(const MountReport&) = delete;
  MountReport& operator=(const MountReport&) = delete;

  // These publish the state of the process, in this order.
  void Mounted(const std::string& device);         // `device` is as in /proc/self/mountinfo, such as "0:50".
  void Unmounted();                                // From now on, the kernel may reuse the device number.
  void Waiting(uint64_t objects, uint64_t bytes);  // The uploads that are still pending.
  void Ended(const Status& stored);                // The result of FileSystem::Shutdown.
  // Publishes the result of a request to reopen the file system for writing (SIGUSR2).
  void Reopened(const Status& result);

 private:
  void SetState(std::string state);
  void Write() CURVEFS_REQUIRES(mu_);

  const int fd_;
  const std::string resources_;
  Mutex mu_;  // Held while the memfd is written.
  std::string device_ CURVEFS_GUARDED_BY(mu_);
  std::string state_ CURVEFS_GUARDED_BY(mu_);
  uint64_t reopens_ CURVEFS_GUARDED_BY(mu_) = 0;
  Status reopened_ CURVEFS_GUARDED_BY(mu_);
};

// The reading side: a handle for a mount process and its report.
class MountProcess {
 public:
  enum class Role {
    kSupervisor,    // Represents the mount. If there is no supervisor, the mount process does.
    kWaitingChild,  // See fuse::WaitForKernel.
  };
  // Returns a process that has this role for `mount`, if the caller can see one.
  static std::optional<MountProcess> Find(const fs::MountEntry& mount, Role role = Role::kSupervisor);
  MountProcess(MountProcess&& other) noexcept;
  ~MountProcess();

  struct State {
    uint64_t waiting_objects = 0, waiting_bytes = 0;  // Pending uploads during the shutdown.
    std::optional<Status> stored;                     // The result of the shutdown, once it has finished.
    uint64_t reopens = 0;  // The number of completed requests to reopen the file system for writing.
    Status reopened;       // The result of the latest such request.
  };
  State Read() const;
  // Returns true if the process has exited or does so within `timeout`.
  bool AwaitExit(Duration timeout) const;
  Status RequestUpgrade(const UpgradeRequest& request) const;  // Takes effect with the next UpgradeSignal().
  std::optional<Status> UpgradeResult(uint64_t id) const;
  void Signal(int signal) const;  // Best effort.
  int64_t pid() const { return pid_; }

 private:
  friend void AwaitPreviousMounts(const MountResources& resources, bool uploads);
  // Returns the mount processes of `owner` and of root that the caller may inspect.
  static std::vector<MountProcess> List(uint32_t owner, Role role);
  MountProcess(int64_t pid, int handle, int report) : pid_(pid), handle_(handle), report_(report) {}
  int64_t pid_;
  int handle_, report_;  // `handle_` is a descriptor of /proc/PID. A pidfd would need Linux 5.3.
};

}  // namespace curvefs::mount
