// The connection through which the administration API reaches a cluster.
//
// The functions in this directory implement the administrative commands. They block until they are done,
// print nothing, and return kInvalid if the caller's arguments are at fault.
#pragma once

#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "client/meta/mds/mds_client.h"
#include "client/meta/net/admin_client.h"
#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/net/tls.h"

namespace curvefs::admin {

struct ClusterOptions {
  std::string mds;  // The addresses of some or all MDS servers: HOST:PORT,HOST:PORT,...
  // Limits each request to the MDS, and each wait for a change to take effect.
  Duration timeout = std::chrono::seconds(30);
  net::TlsFiles tls;       // Either all three files or none.
  std::string name;        // The cluster name that the metaservers were started with, if any.
  std::string token_file;  // For the operations that open a file system which requires a token.
  // Receives problems that do not make an operation fail. May be null.
  std::function<void(const std::string&)> on_warning;
};

// Not thread-safe, except for the const methods.
class Cluster {
 public:
  // Validates the options without contacting the cluster. Returns kInvalid if they are invalid.
  static Result<Cluster> Connect(ClusterOptions options);

  client::MdsClient& mds() { return *mds_; }
  const ClusterOptions& options() const { return options_; }

  Result<client::AdminClient> ConnectMetaserver(const std::string& address, Duration deadline) const;
  // Returns the token from the token file or from CURVEFS_TOKEN, or an empty string. The first call removes
  // the variable from the environment.
  Result<std::string> AccessToken();
  void Warn(const std::string& text) const;

 private:
  Cluster(ClusterOptions options, std::unique_ptr<client::MdsClient> mds)
      : options_(std::move(options)), mds_(std::move(mds)) {}

  ClusterOptions options_;
  std::unique_ptr<client::MdsClient> mds_;
  std::optional<Result<std::string>> token_;
};

}  // namespace curvefs::admin
