// Creates, updates, lists and deletes the file systems of a cluster.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "client/assembly/data_stack.h"
#include "client/stores/objects.h"
#include "common/base/status.h"
#include "meta/proto/backup.pb.h"
#include "meta/proto/mds.pb.h"
#include "meta/proto/topology.pb.h"
#include "tools/admin/cluster.h"

namespace curvefs::admin {

// An unset field means the default in CreateFs, and no change in UpdateFs.
struct FsLimits {
  std::optional<uint64_t> capacity_bytes;  // 0 means no limit.
  std::optional<uint64_t> inodes;          // 0 means no limit.
  std::optional<uint64_t> trash_seconds;   // How long deleted files are retained. 0 disables the trash.
};

struct CreateFsOptions {
  fs::ObjectsOptions store;     // `data` is required. A path must be absolute.
  fs::DataStackOptions codecs;  // Only the compression and the secret are used.
  FsLimits limits;
  std::optional<uint64_t> block_size, chunk_size;  // In bytes.
  uint32_t partitions = 0;                         // 0 means 1.
  bool require_token = false;
  bool wait = true;  // Whether to wait until the file system can be mounted.
};

// Creates a file system and claims its data store. If an earlier call was interrupted, completes its work.
// Returns kExists if the name or the data store is in use. Returns kUnavailable if the copysets do not exist
// by the timeout; the MDS then creates them later.
Result<proto::FsInfo> CreateFs(Cluster& cluster, const std::string& name, const CreateFsOptions& options);

// Creates an empty file system with the settings and partitions of `image`, on the existing data store of
// that image, and waits until it is ready. The store is not claimed. Returns kExists if the name is in use.
Result<proto::FsInfo> CreateFsForImport(Cluster& cluster, const std::string& name,
                                        const proto::FsImage& image, const fs::ObjectsOptions& store,
                                        uint64_t backup_id, bool incremental_backups);

struct UpdateFsOptions {
  FsLimits limits;
  // New S3 settings. `s3_ca` is used only to verify them. `data` may be the path of the volume for `grow`.
  fs::ObjectsOptions store;
  bool grow = false;                     // Extend the volume to the current size of its device.
  uint32_t partitions = 0;               // The new number of writable partitions. 0 means no change.
  std::vector<std::string> lost_caches;  // IDs of write-back caches whose pending uploads are abandoned.
  std::vector<std::string> lost_mounts;  // Mount records to remove, as HOST:DIR.
};

// Applies the changes, and waits until the metaservers enforce new limits and serve new partitions. After an
// error, some changes may have been applied.
Result<proto::FsInfo> UpdateFs(Cluster& cluster, const std::string& name, const UpdateFsOptions& options);

// Includes file systems that are being created or deleted.
Result<proto::ListFsInfoResponse> ListFileSystems(Cluster& cluster);
Result<proto::ListPartitionResponse> ListPartitions(Cluster& cluster, uint32_t fs_id);

// Replaces the lost copyset of a partition by an empty one, and waits until that is ready. The caller must
// then repair the file system. Returns kBusy if the file system is mounted or a replica of the copyset
// responds.
Status AbandonPartition(Cluster& cluster, const proto::FsInfo& fs, uint32_t partition);

// Like fs::FindFs, but also finds a deleted file system whose objects an interrupted DeleteFs left behind.
Result<proto::FsInfo> FindFsToDelete(Cluster& cluster, const std::string& name);

struct DeleteFsOptions {
  bool delete_data = false;  // Whether to delete the objects too.
  std::optional<std::string> s3_ca;
  std::function<void(uint64_t objects_deleted)> progress;  // May be null.
};
struct DeleteFsReport {
  uint64_t objects_deleted = 0;
  // Files in the data store that are not objects of this file system. They are not deleted.
  uint64_t foreign_files = 0;
};

// Deletes a file system that FindFsToDelete returned. Returns kBusy if it is mounted. With `delete_data`,
// nothing is deleted unless the data store is reachable and this metadata owns it. An interrupted call can be
// repeated.
Result<DeleteFsReport> DeleteFs(Cluster& cluster, proto::FsInfo fs, const DeleteFsOptions& options);

}  // namespace curvefs::admin
