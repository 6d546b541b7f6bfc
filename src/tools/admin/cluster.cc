#include "tools/admin/cluster.h"

#include <algorithm>

#include "client/local_state/token_file.h"
#include "common/base/format.h"

namespace curvefs::admin {

Result<Cluster> Cluster::Connect(ClusterOptions options) {
  if (options.mds.empty())
    return Fail(Code::kInvalid,
                "no MDS address given; run this on a host of the cluster, as the user of its server, or use "
                "--invitation, --mds HOST:PORT,... or CURVEFS_MDS");
  auto servers = client::ParseMdsList(options.mds);
  if (!servers)
    return Fail(Code::kInvalid, fmt::format("--mds '{}': {}", options.mds, servers.error().message()));
  client::MdsClientOptions mds_options{
      .servers = *std::move(servers), .tls = options.tls, .timeout = options.timeout};
  mds_options.silence = std::min(mds_options.silence, mds_options.timeout);
  ASSIGN_OR_RETURN(auto mds, client::MdsClient::Create(std::move(mds_options)));
  return Cluster(std::move(options), std::move(mds));
}

Result<client::AdminClient> Cluster::ConnectMetaserver(const std::string& address, Duration deadline) const {
  return client::AdminClient::To(address, options_.name, options_.tls, deadline);
}

Result<std::string> Cluster::AccessToken() {
  if (!token_) token_.emplace(fs::ReadToken(options_.token_file));
  return *token_;
}

void Cluster::Warn(const std::string& text) const {
  if (options_.on_warning) options_.on_warning(text);
}

}  // namespace curvefs::admin
