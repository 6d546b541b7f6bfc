// Helpers for the record that the MDS stores for each file system.
#pragma once

#include <string>

#include "client/meta/mds/mds_client.h"
#include "common/base/status.h"
#include "meta/proto/mds.pb.h"

namespace curvefs::fs {

// Fetches the record of the file system `name`. Returns kNotFound if there is none.
Result<proto::FsInfo> FindFs(client::MdsClient& mds, const std::string& name);

// These return the identity of the file system in its data store, which after a restore is that of the
// original.
inline const std::string& StoreUuidOf(const proto::FsInfo& fs) {
  return fs.has_origin() ? fs.origin().uuid() : fs.uuid();
}
inline FsId ObjectFsOf(const proto::FsInfo& fs) {
  return FsId(fs.has_origin() ? fs.origin().fs_id() : fs.fs_id());
}

// Returns "HOST:DIR".
std::string DescribeMount(const proto::Mountpoint& mount);
// Returns a comma-separated list of the mounts of `fs`, for messages.
std::string DescribeMounts(const proto::FsInfo& fs);

// A sentence to append to errors that are caused by existing mounts.
inline constexpr char kDeadMountHint[] = "The record of a crashed mount is removed when its session expires";

// Returns the id of the first file system in the family of forks that `fs` belongs to, which may be its own.
inline uint32_t FamilyIdOf(const proto::FsInfo& fs) {
  return fs.has_fork() ? fs.fork().family_fs_id() : fs.fs_id();
}

}  // namespace curvefs::fs
