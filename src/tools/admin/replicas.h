// The replica of a file system, and the state of its backups. See docs/disaster-recovery.md.
#pragma once

#include <optional>
#include <string>

#include "client/stores/objects.h"
#include "meta/proto/backup.pb.h"
#include "tools/admin/json.h"
#include "tools/admin/report.h"

namespace curvefs::admin {

struct ReplicaOptions {
  fs::ObjectsOptions store;  // `data` is required. A path must be absolute.
  std::optional<Duration> retention;
  std::optional<uint64_t> bytes_per_second;
  bool store_keys = true;  // Record the credentials of this environment, if they are permanent.
};
// Claims the store in `options` for the file system in `settings`, and makes it the replica there. If it
// already is the replica, only the given options change. `data_store` is the URL of the file system's own
// store.
Status PrepareReplica(const ReplicaOptions& options, const std::string& data_store,
                      proto::BackupSettings* settings);

// Sends an UpdateReplicaRequest. `keys` may be null.
Status UpdateReplica(Cluster& cluster, const std::string& fs_name, proto::UpdateReplicaRequest::Action action,
                     const proto::ReplicaInfo& replica, const proto::S3Keys* keys = nullptr);
// Gives a restored file system the tokens in `settings`, and lets it be mounted.
Status FinishRestore(Cluster& cluster, const std::string& fs_name, const proto::BackupSettings& settings);

// Returns whether the file system has anything that a snapshot lacks. 0 stands for an empty file system.
bool HasChangedSince(const ClusterReport& report, const proto::FsInfo& fs, uint32_t snapshot);

// The backups of a file system in one store.
struct BackupState {
  Duration interval{};          // 0: there are no automatic backups.
  std::optional<Duration> age;  // Of the newest complete backup, if there is one.
  Duration lag{};               // The age of the oldest change that this backup lacks.
  proto::BackupStatus status;
  uint32_t snapshot = 0;  // That of the newest backup.
};
// Returns nullopt if the leader of partition 0 has not replied, or if `of_replica` is set and there is none.
std::optional<BackupState> DescribeBackups(const ClusterReport& report, const proto::FsInfo& fs,
                                           bool of_replica);
// The same for the replica, which also holds the forks of `fs`: the lag and the error are those of the
// family.
std::optional<BackupState> DescribeReplica(const ClusterReport& report, const proto::FsInfo& fs);
Json BackupStateToJson(const BackupState& state);

}  // namespace curvefs::admin
