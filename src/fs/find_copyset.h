// A file system that is named by its metaservers (meta://…): one copyset, and a directory of objects that the
// command line names.
#pragma once

#include <string>

#include "base/disk.h"
#include "base/ids.h"
#include "base/status.h"
#include "client/mds/mds_routes.h"
#include "fs/mount_source.h"
#include "fs/objects.h"
#include "net/tls.h"

namespace curvefs::fs {

struct FoundCopyset {
  FsId fs;
  client::Routes routes;
  std::string directory;  // with curvefs.json
  OpenedObjects opened;
};
// Locates the copyset and opens its data store, after verifying that the store belongs to the file system. A
// copyset that was created without an MDS and has never been mounted for writing claims an empty directory.
//
// `objects.data` is "dir:PATH". kInvalid: it is not set, or the copyset has no file system; kNotFound: PATH
// is no data store; kExists: it is that of another file system; kUnavailable: no metaserver replies;
// kNotSupported: the objects are compressed or encrypted.
Result<FoundCopyset> FindCopyset(Disk& disk, const MountSource& place, const std::string& cluster,
                                 const net::TlsFiles& tls, const std::string& token,
                                 const ObjectsOptions& objects, bool read_only);

}  // namespace curvefs::fs
