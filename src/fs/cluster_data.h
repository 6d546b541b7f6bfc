// Where a cluster's file system keeps its data: a directory that all its mounts reach, or S3. The MDS knows
// the place; curvefs.json there says whose it is (docs/FORMATS.md "Data of a cluster's file system").
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/disk.h"
#include "base/status.h"
#include "fs/data_stack.h"
#include "fs/objects.h"
#include "proto/mds.pb.h"

namespace curvefs::fs {

inline constexpr std::string_view kDirectoryData = "dir:";  // what --data begins with

// What `--data dir:PATH` or `s3://BUCKET/PREFIX` with --s3-… says, for the MDS. kInvalid.
Status DescribeData(const ObjectsOptions& options, proto::CreateFsRequest* request);
// The place becomes this file system's, uuid and name as in `fs`: made if it is a directory that is missing;
// one in S3 is probed. kExists: another one's, or something else is there.
Status ClaimData(Disk& disk, const proto::FsInfo& fs, const ObjectsOptions& options);
// Opens the store. `options.data` may say dir:PATH, the way to the same directory on this machine;
// --s3-endpoint and the like hold for this mount. kNotFound: nobody's data are there; kExists: another one's.
// Ownership is checked against `metadata`; a caller that passes null must not write or delete objects.
Result<OpenedObjects> OpenData(Disk& disk, const proto::FsInfo& fs, const ObjectsOptions& options,
                               bool read_only, std::shared_ptr<MetadataGeneration> metadata = nullptr);
// The store in S3 that `fs` records, overridden by the --s3-… settings in `options`. kInvalid.
Result<StoreUrl> S3Place(const proto::FsInfo& fs, ObjectsOptions options);

// What `stack` wants of a new file system's codes, for the MDS: a fresh data key is wrapped for the uuid that
// `request` has. Errors as ChooseCodes.
Status DescribeCodes(const DataStackOptions& stack, proto::CreateFsRequest* request);
// What the MDS says of a file system, as curvefs.toml would. kNotSupported: codes of a newer version.
Result<FsDescription> DescriptionOf(const proto::FsInfo& fs);
// For who mounts the objects below `directory` without an MDS, which alone knows their codes: kNotSupported
// if they have any.
Status CheckUncoded(Disk& disk, const std::string& directory);

// Deletes all objects of a file system that nobody has any more, in batches. Foreign files are left alone and
// counted in *foreign. May be called again after a failure. How many objects there were.
Result<uint64_t> DeleteData(const proto::FsInfo& fs, object::ObjectStore& objects,
                            const std::function<void(uint64_t deleted)>& progress, uint64_t* foreign);

// "dir:PATH" or "s3://BUCKET/PREFIX".
std::string DataText(const proto::FsInfo& fs);

// Returns the directory with curvefs.json that `dir:PATH` refers to, which is PATH or, if PATH is the
// `objects` subdirectory, its parent. kNotFound: there is none.
Result<std::string> MarkedDirectory(Disk& disk, const std::string& path);

}  // namespace curvefs::fs
