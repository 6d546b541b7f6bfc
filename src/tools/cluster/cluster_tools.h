// Entry points of the tools for a cluster file system. They connect to `source`, which is
// mds://ADDRESSES/NAME, and open the data store without mounting. All functions block, and return the errors
// of fs::OpenDataStore.
#pragma once

#include <iosfwd>
#include <optional>
#include <string>

#include "client/assembly/data_stack.h"
#include "common/base/status.h"
#include "common/net/tls.h"
#include "tools/backup/import.h"
#include "tools/fsck/fsck.h"
#include "tools/gc/gc.h"

namespace curvefs::tools {

// How to reach a cluster and the data store. Empty fields are not used.
struct ClusterAccess {
  net::TlsFiles tls;       // Either all three files or none.
  std::string cluster;     // The cluster name that the metaservers were started with.
  std::string token_file;  // Holds a token with write access. The default is CURVEFS_TOKEN.
  std::string data;        // "dir:PATH", if the data directory has a different path on this machine.
  std::optional<std::string> s3_ca;
  fs::Secret secret;  // Needed only to read the contents of encrypted objects.
  std::string token;  // If not empty, it replaces `token_file`.
};

// Checks the file system, or repairs it if `options.repair` is set. Returns kBusy if a write-back cache has
// pending uploads, or if a repair finds the file system in use. Returns kAccessDenied if `options.deep` needs
// a missing `access.secret`.
Result<FsckReport> RunClusterFsck(const std::string& source, const ClusterAccess& access,
                                  const FsckOptions& options);

// Finds unreferenced objects, and deletes them if `options.remove` is set. While the file system is mounted,
// deleting objects younger than 10 minutes is refused with kInvalid, unless the caller asserts with `idle`
// that no client is writing.
Result<GcReport> RunClusterGc(const std::string& source, const ClusterAccess& access,
                              const GcOptions& options, bool idle);

// See tools/backup/outdated_copy.h.
Status CheckClusterCopyIsCurrent(const std::string& source, const ClusterAccess& access);
// Makes this cluster's metadata the owner of the data store. See fs::StoreOwnership::TakeOver.
Status TakeOverClusterStore(const std::string& source, const ClusterAccess& access);

// Writes the records into a file system that has just been created with admin::CreateFsForImport.
Status ImportIntoCluster(const std::string& source, const ClusterAccess& access, const Original& original);

// Like Dump, for a cluster file system, which may be in use. The dump shows one instant.
Status DumpCluster(const std::string& source, const ClusterAccess& access, std::ostream& out);

}  // namespace curvefs::tools
