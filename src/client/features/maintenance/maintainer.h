// Maintainer does the scheduled work of one file system: snapshots, backups, the replica, drills, and the
// expiry of the trash. See docs/design/cluster.md.
//
// Its host is a maintenance service, a standalone mount, or the one mount of a cluster that holds the claim
// in the catalog while no service does the work. Each kind of work is a job in the thread pool, so a slow
// replica or a long drill delays no backup. Every step is safe if two hosts run at once, and may be
// interrupted at any time. Thread-safe.
#pragma once

#include <array>
#include <atomic>
#include <memory>

#include "client/features/backup/backup_service.h"
#include "client/features/snapshots/directory_maintenance.h"
#include "client/features/trash/trash_expiry.h"
#include "common/base/deferred_task.h"

namespace curvefs::fs {

class Maintainer {
 public:
  struct Options {
    SnapshotService::Options snapshots;
    BackupService::Options backups;
    // Receives the number of entries that a step has removed from the trash. It may block, to limit the rate.
    std::function<void(uint64_t)> on_trash_step = [](uint64_t) {};
    // The number of merges and drills that may still start. The maintainers of a service share it.
    std::shared_ptr<std::atomic<int>> spare_long_jobs = std::make_shared<std::atomic<int>>(2);
  };

  // What a mount should do at the moment.
  struct Duties {
    enum { kNone, kIfClaimed, kAlways } schedules = kNone;
    std::optional<Duration> trash;  // The retention, if the mount expires the trash.
  };

  // For each BackupService::Target that has automatic backups: the time of the newest one, or of the start of
  // the schedule. 0 if nothing has changed since.
  using Backlog = std::array<std::optional<Timestamp>, 2>;

  // The references must outlive the maintainer. `store` is below the caches and codecs, and `clock` dates the
  // trash.
  Maintainer(client::SnapshotClient& snapshots, client::MetaClient& meta, store::ObjectStore& store,
             const Clock& clock, Options options);
  ~Maintainer() { Stop(); }

  SnapshotService& snapshots() { return snapshots_; }
  BackupService& backups() { return backups_; }

  // For a mount: calls Poll and ExpireTrash in the background, as `duties` says. Call it at most once, before
  // other threads use the maintainer.
  void Start(std::function<Duties()> duties);
  // Starts the jobs that are due. Returns when to call it again if the file system does not change and no job
  // ends. Blocks for a few requests. Calls must not overlap.
  Result<SteadyTime> Poll(Backlog* backlog = nullptr) { return Poll(/*needs_claim=*/false, backlog); }
  // Starts a pass over the trash, unless one is in progress. A pass works at most a fifth of the time.
  void ExpireTrash(Duration retention);
  // Makes a mount look for work now.
  void Wake() { poll_task_.FlushNow(); }
  bool busy() const;
  // Returns whether a job has ended since the last Poll.
  bool has_results() const { return has_results_; }

  // Returns why the backups or the replica are failing as of the last Poll, or an empty string.
  std::string backup_problem() const;

  // Makes the jobs return soon. Stop also waits for that.
  void Cancel();
  void Stop();

 private:
  // Runs one function at a time in the background.
  struct Job {
    Job(Maintainer& owner, std::string_view what) : name(what), task([this, &owner] { owner.Run(*this); }) {}
    const std::string_view name;
    std::atomic<bool> running{false};
    // The thread that has set `running` owns these, until it passes them to the task.
    std::function<Status()> work;
    SteadyTime retry_at{};
    bool failing = false;
    DeferredTask task;
  };
  // The result of looking for work.
  struct Plan {
    std::vector<std::pair<Job*, std::function<Status()>>> due;
    Duration wait = std::chrono::hours(6);
    Duration shortest_interval = std::chrono::minutes(1);
    // Makes the job due after `delay`, which may be negative.
    void Add(Job& job, Duration delay, std::function<Status()> work);
  };

  Result<SteadyTime> Poll(bool needs_claim, Backlog* backlog);
  Status PlanBackups(BackupService::Target target, const BackupSite& site,
                     const proto::SnapshotCatalog& catalog, Plan* plan, std::optional<Timestamp>* behind);
  Status BackUp(BackupService::Target target, uint64_t replica_id, Duration interval);
  Status RunLongJob(const std::function<Status()>& work);
  Status Claim(Duration time);
  void Run(Job& job);
  void PollForMount();
  void StepTrash();

  client::SnapshotClient& client_;
  client::MetaClient& meta_;
  const Clock& clock_;
  const Options options_;
  SnapshotService snapshots_;
  DirectoryMaintenance directories_{snapshots_, meta_};  // `directory_job_` owns it while it is running.
  BackupService backups_;
  std::function<Duties()> duties_;
  uint64_t claimant_ = 0;  // Random. 0 until the first claim.
  std::atomic<bool> cancelled_{false}, has_results_{false}, in_trash_pass_{false};
  mutable Mutex mu_;  // No other lock is acquired while this one is held.
  std::string backup_problem_ CURVEFS_GUARDED_BY(mu_);
  // Used only by Poll and by `poll_task_`.
  Duration mount_pause_{};
  bool poll_failing_ = false;
  // `trash_task_` owns this while `in_trash_pass_` is set.
  std::optional<TrashExpiry> trash_pass_;

  Job schedule_job_{*this, "snapshots"}, directory_job_{*this, "snapshots of directories"};
  std::array<Job, 2> backup_jobs_{{{*this, "backup"}, {*this, "replication"}}};
  std::array<Job, 2> long_jobs_{{{*this, "backup merge or drill"}, {*this, "replica merge or drill"}}};
  DeferredTask trash_task_{[this] { StepTrash(); }};
  DeferredTask poll_task_{[this] { PollForMount(); }};
};

}  // namespace curvefs::fs
