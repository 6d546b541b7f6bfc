// Locates a file system with a meta:// source. Such a file system has one copyset, and the command line names
// its data directory.
#pragma once

#include <string>

#include "client/cluster/mds/mds_routes.h"
#include "client/fs/objects.h"
#include "client/host/mount_source.h"
#include "common/base/disk.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "common/net/tls.h"

namespace curvefs::fs {

struct FoundCopyset {
  FsId fs;
  client::Routes routes;
  std::string directory;  // The data directory, which contains curvefs.json.
  OpenedObjects opened;
};
// Locates the copyset and opens its data store, after verifying that the store belongs to the file system. A
// copyset that was created without an MDS and has never been mounted for writing claims an empty directory.
//
// `objects.data` must be "dir:PATH". Returns kInvalid if it is not, or if the copyset has no file system.
// Returns kNotFound if PATH is not a data store, kExists if it belongs to another file system, kUnavailable
// if no metaserver replies, and kNotSupported if the objects are compressed or encrypted.
Result<FoundCopyset> FindCopyset(Disk& disk, const MountSource& source, const std::string& cluster,
                                 const net::TlsFiles& tls, const std::string& token,
                                 const ObjectsOptions& objects, bool read_only);

}  // namespace curvefs::fs
