// SnapshotService takes and deletes the snapshots of one open file system, on request and on schedule. The
// catalog lets only one process take each scheduled snapshot. Thread-safe; all methods but Cancel block.
#pragma once

#include <atomic>
#include <set>

#include "client/features/snapshots/remove_tree.h"
#include "client/features/snapshots/snapshots.h"

namespace curvefs::fs {

// A clone counts as abandoned if its creator has not renewed its entry in the directory's catalog for this
// long.
inline constexpr Duration kCloneLifetime = std::chrono::seconds(30);

// The name identifies the period, so only one process succeeds in taking its snapshot.
std::string ScheduledName(proto::Snapshot::Kind kind, Timestamp now);

struct ScheduledWork {
  std::vector<proto::Snapshot::Kind> missing;
  std::set<uint32_t> expired;
};
ScheduledWork FindScheduledWork(const proto::SnapshotCatalog& catalog, Timestamp now);

class SnapshotService {
 public:
  struct Options {
    // If it fails, so does every modification of the snapshots of the whole file system.
    std::function<Status()> check_writable = [] { return Status(); };
    // Commits the dirty data of this process.
    std::function<Status()> flush = [] { return Status(); };
    // Called after a snapshot with this name has been created or deleted.
    std::function<void(std::string_view)> on_change = [](std::string_view) {};
    // Called before a cut is taken, which needs a newer format.
    std::function<Status()> enable_cuts = [] { return Status(); };
    RemovalWatcher on_removed{};  // See TreeRemoval.
  };

  // `client` must outlive the service.
  SnapshotService(client::SnapshotClient& client, Options options)
      : client_(client), options_(std::move(options)) {}

  // Makes current and future deletions return soon.
  void Cancel() { cancelled_ = true; }

  client::SnapshotClient& client() { return client_; }
  Status CheckWritable() const { return options_.check_writable(); }
  Status CheckCancelled() const { return cancelled_ ? Code::kInterrupted : Code::kOk; }
  void NoteChange(std::string_view name) const {
    if (!name.empty()) options_.on_change(name);
  }
  const RemovalWatcher& removal_watcher() const { return options_.on_removed; }

  // Takes a snapshot of the whole file system, or of `dir`. First commits the dirty data of this process.
  // `for_command` is as in UpdateDirectoryCatalogRequest.
  Result<proto::Snapshot> Create(std::string_view name, proto::Snapshot::Kind kind, InodeId dir = {},
                                 bool for_command = false);
  // Deletes a snapshot of the whole file system, or of `dir`. A later sweep frees the objects of the latter.
  Status Delete(const proto::Snapshot& snapshot, InodeId dir,
                const std::function<bool()>& cancelled = nullptr);
  // Deletes the snapshots that match, and queues their objects for deletion. If `cancelled`, which may be
  // null, interrupts that, FollowSchedule finishes it.
  Status Delete(const std::function<bool(const proto::Snapshot&)>& which,
                const std::function<bool()>& cancelled = nullptr);
  Status UpdateSchedule(const std::function<void(proto::SnapshotSchedule&)>& change);
  Status SetScheduleOf(InodeId dir, const proto::SnapshotSchedule& schedule);

  // Returns the time until FollowSchedule has work, which may be 0 or Duration::max().
  Duration TimeUntilDue(const proto::SnapshotCatalog& catalog) const;
  // Takes and expires the scheduled snapshots, and finishes the deletions that other clients have left.
  Status FollowSchedule();

 private:
  client::SnapshotClient& client_;
  const Options options_;
  std::atomic<bool> cancelled_{false};
};

}  // namespace curvefs::fs
