// The data store of a cluster file system, which is a directory or a volume that all clients can reach, or a
// prefix in an S3 bucket. The MDS records its location. A marker in the store names the file system that it
// belongs to; see docs/reference/formats.md. The functions that take a Disk or a store block on I/O.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "client/assembly/data_stack.h"
#include "client/stores/objects.h"
#include "common/base/disk.h"
#include "common/base/status.h"
#include "meta/proto/backup.pb.h"
#include "meta/proto/mds.pb.h"

namespace curvefs::fs {

inline constexpr std::string_view kDirectoryData = "dir:";  // The prefix of --data for a directory.

// Copies the store that --data and the --s3-* options name into `request`. Returns kInvalid if they are
// missing or inconsistent. Opens a volume to learn its size.
Status SetRequestedStore(const ObjectsOptions& options, proto::CreateFsRequest* request);
// Writes the marker that assigns the store to `fs`. Creates a missing directory, and probes an S3 bucket.
// Returns kExists if the store belongs to another file system or is not empty.
Status ClaimDataStore(Disk& disk, const proto::FsInfo& fs, const ObjectsOptions& options);
// Opens the store of `fs`. `options.data` may override the path of a directory or a volume on this machine,
// and the S3 settings in `options` override those in `fs`. Returns kNotFound if the store has no marker, and
// kExists if it belongs to another file system. Ownership is checked against `metadata`; a caller that passes
// null must not write or delete objects.
Result<OpenedObjects> OpenDataStore(Disk& disk, const proto::FsInfo& fs, ObjectsOptions options,
                                    bool read_only, std::shared_ptr<MetadataGeneration> metadata = nullptr);
// Returns the S3 store that `fs` records, with the S3 settings in `options` applied. Returns kInvalid if
// those are malformed.
Result<StoreUrl> S3StoreUrl(const proto::FsInfo& fs, ObjectsOptions options);

// Copies the compression and encryption settings of a new file system into `request`. Generates a data key if
// `stack` has a secret. The UUID in `request` must already be set, because the wrapped key is bound to it.
Status SetRequestedCodecs(const DataStackOptions& stack, proto::CreateFsRequest* request);
// Converts the record of the MDS to the description that a standalone file system would have. Returns
// kNotSupported if the compression algorithm is unknown.
Result<FsDescription> DescriptionOf(const proto::FsInfo& fs);
// Returns the parts of a backup's description that the record of the MDS determines.
Result<proto::FsImage> ImageOf(const proto::FsInfo& fs);

// Gives a directory with a copy of the objects of a standalone file system the marker that a cluster needs.
Status AdoptDataDirectory(Disk& disk, const std::string& directory, const proto::FsImage& image);
// Writes the marker. AdoptDataDirectory then also accepts the directory of a standalone file system.
Status MarkDataDirectory(Disk& disk, const std::string& directory, const std::string& uuid,
                         const std::string& name);

// Deletes all objects of `fs`, which must not be in use, and returns their number. Calls `progress` after
// each batch. Other files stay, and `*foreign` receives their number. May be repeated after a failure.
Result<uint64_t> DeleteAllObjects(const proto::FsInfo& fs, store::ObjectStore& objects,
                                  const std::function<void(uint64_t deleted)>& progress, uint64_t* foreign);

// Returns the location of the store as in --data.
std::string DataStoreText(const proto::FsInfo& fs);

}  // namespace curvefs::fs
