// SnapshotService takes and deletes the snapshots of one open file system, on request and on schedule. The
// catalog lets only one process take each scheduled snapshot. Thread-safe; all methods but Cancel block.
#pragma once

#include <atomic>

#include "client/features/snapshots/snapshots.h"

namespace curvefs::fs {

class SnapshotService {
 public:
  struct Options {
    // If it fails, so does every modification.
    std::function<Status()> check_writable = [] { return Status(); };
    // Commits the dirty data of this process.
    std::function<Status()> flush = [] { return Status(); };
    // Called after a snapshot with this name has been created or deleted.
    std::function<void(std::string_view)> on_change = [](std::string_view) {};
  };

  // `client` must outlive the service.
  SnapshotService(client::SnapshotClient& client, Options options)
      : client_(client), options_(std::move(options)) {}

  // Makes current and future deletions return soon.
  void Cancel() { cancelled_ = true; }

  client::SnapshotClient& client() { return client_; }
  Status CheckWritable() const { return options_.check_writable(); }

  // First commits the dirty data of this process.
  Result<proto::Snapshot> Create(std::string_view name, proto::Snapshot::Kind kind);
  // Deletes the snapshots that match, and queues their objects for deletion. If `cancelled`, which may be
  // null, interrupts that, FollowSchedule finishes it.
  Status Delete(const std::function<bool(const proto::Snapshot&)>& which,
                const std::function<bool()>& cancelled = nullptr);
  Status UpdateSchedule(const std::function<void(proto::SnapshotSchedule&)>& change);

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
