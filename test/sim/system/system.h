// System is everything that takes part in a run.
#pragma once

#include "test/sim/system/programs.h"

namespace curvefs::sim {

// The forks of a run. Call these methods after the faults have ended, and Unmount first.
class Forks {
 public:
  virtual ~Forks() = default;

  virtual void Unmount() = 0;
  // Runs gc and fsck on each fork, and compares it with its model.
  virtual void CheckFinalState(bool may_leak) = 0;
  virtual void DeleteAll() = 0;
};

struct System {
  Mount& RandomMount() const { return *mounts[os::Below(mounts.size())]; }
  Mount& RandomFullMount() const { return *mounts[os::Below(mounts.size() - mounts.back()->is_tenant)]; }
  // Starts a process that repeats `step`, with pauses of up to `max_pause`, until `stopping` is set.
  // WakePrograms affects the process only if `is_program` is true.
  void Repeat(const std::string& name, Duration max_pause, std::function<void()> step,
              bool is_program = false);
  // Ends the current pause of each program. The programs thus do most of their work around the faults.
  void WakePrograms() const { os::Notify(&programs); }
  // Verifies the files of all programs.
  Status Verify(const View& view) const;

  Deployment deployment;
  std::vector<Mount*> mounts;
  Programs programs;
  Forks* forks = nullptr;  // Null if the run has none.
  bool stopping = false;
  std::multiset<std::string> running;  // The names of the processes that Repeat has started.

  int faults_in_progress = 0;
  os::Time last_disruption{};  // The end of a fault, or the election of a Raft leader.

  struct Interval {
    os::Time begin, end;
  };
  std::map<uint64_t, Interval> backups;       // When each backup of the administrator was taken, by id.
  std::map<std::string, Interval> snapshots;  // Likewise, by name.
  std::map<std::string, Interval> directory_snapshots;  // Those of kWorkDirectory that are never deleted.
  bool has_replica = false;
  static inline bool lost_pending_uploads = false;  // The backups of that time then lack data.
  os::Time replicated_at{};  // The replica has everything that was durable at this time.
};

// Injects faults until the system is stopping. Each fault is temporary.
void StartFaults(System& system);
// Takes snapshots and backups, and runs other administrative commands, until the system is stopping.
void StartAdministration(System& system);
// Sets the schedule of the backups, may add a replica, and compares deltas with full archives until the
// system is stopping.
void StartBackups(System& system);
// Creates, changes, verifies and deletes forks until the system is stopping. Returns null if the run has
// none.
Forks* StartForks(System& system);
// Waits until the replica has all changes. The mounts must be idle and synced.
void AwaitReplica(System& system);
void RemoveReplica(System& system);
// Restores some of the retained backups, and reads them. The file system must be unmounted.
void CheckBackups(System& system);
// Returns whether a message is about imported objects whose old versions the bucket does not retain. Files,
// snapshots and backups can lose those.
bool IsUnversioned(const std::string& message);
// Causes one of the losses of docs/disaster-recovery.md, or none, and follows its runbook. The mounts must be
// idle and synced.
void SurviveDisaster(System& system);
// Aborts the run if fsck has found a problem.
void CheckFindings(const tools::FsckReport& report);
// Call it after all faults and programs have ended. It unmounts the file system.
void CheckFinalState(System& system);

}  // namespace curvefs::sim
