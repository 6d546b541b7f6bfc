// A fixture for tests and benchmarks: three metaserver processes and a client.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "meta/proto/copyset.pb.h"
#include "test/integration/cluster/client.h"
#include "test/integration/cluster/servers.h"

namespace curvefs::cluster {

class Cluster {
 public:
  // Empties `root`. The caller starts the servers.
  Cluster(std::string program, std::string root, std::vector<std::string> flags = {});
  ~Cluster();

  // Creates copysets 1 to n with three replicas each. Waits for their leaders, formats a file system in each
  // and opens a session.
  Status MakeCopysets(size_t n);
  // Creates the copysets `first` to `last` without formatting them.
  Status CreateCopysets(uint64_t first, uint64_t last);
  // Formats a partition of file system 1 and opens a session. Retries if the leader is missing or changes.
  Status FormatCopyset(uint64_t copyset, uint32_t partition);
  Servers& servers() { return servers_; }
  Client& client() { return *client_; }
  net::AsioLoop& loop() { return loop_; }

  // Calls a method of CopysetService on one server. The caller fills in the header.
  template <typename Response, typename Request>
  Result<Response> Admin(size_t server, std::string_view name, const Request& request) {
    ASSIGN_OR_RETURN(const std::string bytes,
                     CallOnce(server, AdminMethodNumber(name), request.SerializeAsString()));
    Response response;
    if (!response.ParseFromString(bytes)) return Fail(Code::kCorrupt);
    RETURN_IF_ERROR(StatusOf(response.header()));
    return response;
  }
  Result<proto::CopysetStatus> Find(size_t server, uint64_t copyset);
  // Waits for a leader and returns the index of its server.
  Result<size_t> Leader(uint64_t copyset, Duration limit = std::chrono::seconds(20));

  // Waits until all replicas have applied the same index, and describes how their states differ. Returns an
  // empty string if they are equal. No mutations may be in flight.
  std::string CompareReplicas(uint64_t copyset);

 private:
  Result<std::string> CallOnce(size_t server, uint16_t method, const std::string& request);

  net::AsioLoop loop_;
  Servers servers_;
  std::unique_ptr<Client> client_;
};

}  // namespace curvefs::cluster
