#include "client/meta/net/admin_client.h"

#include "common/base/wording.h"

namespace curvefs::client {

Result<AdminClient> AdminClient::To(const std::string& server, const std::string& cluster,
                                    const net::TlsFiles& tls, Duration deadline) {
  AdminClient client;
  client.server_ = server;
  client.deadline_ = deadline;
  ASSIGN_OR_RETURN(const net::Address address, net::ParseAddress(server));
  net::ClientOptions options{.dialer = {.address = address, .hello = {.cluster = cluster}}};
  ASSIGN_OR_RETURN(options.dialer.connection.tls, net::LoadTls(tls));
  client.client_ = std::make_unique<net::BlockingClient>(std::move(options));
  return client;
}

Status AdminClient::AnnotateError(const Status& status, const proto::ResponseHeader& header) const {
  if (status.code() != Code::kNotLeader)
    return {status.code(), fmt::format("{}: {}", server_, ErrorText(status))};
  const std::string& leader = header.leader().address();
  return {Code::kNotLeader,
          fmt::format("{} is not the leader of the copyset; {}", server_,
                      leader.empty() ? "no leader is known" : "send the request to " + leader)};
}

}  // namespace curvefs::client
