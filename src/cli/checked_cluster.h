// A cluster's file system as fsck and gc look at it: without a mount, whether others have mounted it or not.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/disk.h"
#include "base/status.h"
#include "client/mds/mds_client.h"
#include "fs/data_stack.h"
#include "fs/objects.h"
#include "net/tls.h"
#include "tools/cluster_state.h"

namespace CLI {
class App;
class Option;
}  // namespace CLI

namespace curvefs::cli {

// What the command line says of the way there.
struct ClusterArgs {
  net::TlsFiles tls;    // all three, or none
  std::string cluster;  // the name that the metaservers were given
  std::string token_file;
  std::string data, s3_ca;
  fs::Secret secret;  // of an encrypted file system; needed only to read the contents of its objects
  std::vector<CLI::Option*> options;  // of these; they say nothing about a directory
};
void AddClusterOptions(CLI::App& command, ClusterArgs* args);
// kInvalid: one of them is given, and `place` is a directory.
Status CheckNoClusterOptions(const ClusterArgs& args);

struct CheckedCluster {
  std::unique_ptr<client::MdsClient> mds;
  std::unique_ptr<tools::ClusterState> state;
  fs::OpenedObjects opened;  // its store
  bool encrypted = false;    // if so, reading the contents of objects needs ClusterArgs::secret
  bool mounted = true;       // or it is not known
  std::string mounts;        // MountsOf
  std::string waits;         // where objects wait for their upload, for people; empty: nowhere
};
// `place`: mds://… or meta://…, as for a mount. Without `read_only`, the caller checks `opened.writable`
// before it changes anything. Errors as of OpenData.
Result<CheckedCluster> OpenCluster(Disk& disk, const std::string& place, const ClusterArgs& args,
                                   bool read_only);

}  // namespace curvefs::cli
