// An MDS process without its command line: the event loop, the etcd connection, the gRPC services and the
// metrics endpoint.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "common/base/loop.h"
#include "common/net/http/http_service.h"
#include "server/mds/etcd/etcd_coordinator.h"
#include "server/mds/mds.h"
#include "server/mds/process/grpc_service.h"

namespace curvefs::mds {

struct MdsServerOptions {
  std::string listen;     // HOST:PORT for gRPC. Port 0 chooses a free port.
  std::string advertise;  // HOST:PORT that clients use. The default is the address that was bound.
  std::string metrics_host;
  int metrics_port = -1;      // The HTTP port. 0 chooses a free port, and -1 disables the endpoint.
  net::TlsFiles metrics_tls;  // All three files, or none.
  EtcdOptions etcd;
  net::TlsFiles tls;         // For gRPC from clients and to metaservers. All three files, or none.
  bool invitations = false;  // Serves MembershipService. `etcd` is then the member on this host.
  MdsOptions mds;            // The server sets election.name, random, serves and record_event.
  std::map<std::string, std::string> settings;             // See ServerReport.settings.
  Duration metaserver_timeout = std::chrono::seconds(10);  // The timeout of a command to a metaserver.
  Duration shutdown_timeout = std::chrono::seconds(5);     // At shutdown, for commits and for resigning.
};

class MdsServer {
 public:
  // Listens and joins the election. Returns kUnavailable if an address is in use, and kInvalid for bad
  // options.
  static Result<std::unique_ptr<MdsServer>> Start(MdsServerOptions options);
  ~MdsServer();  // Without a prior Shutdown, the etcd lease is left to expire, as after a crash.

  // Completes the commits in flight and resigns. Call it at most once.
  void Shutdown();

  const std::string& address() const { return address_; }  // The advertised address.
  int metrics_port() const { return http_ ? http_->port() : -1; }

 private:
  explicit MdsServer(MdsServerOptions options);
  Status Open();
  std::string MetricsText();
  int64_t CertificateExpiry() const;
  void Report(proto::GetMdsReportResponse* response, std::function<void()> done);
  void RecordEvent(std::string_view kind, std::string text, bool warning);
  // Runs `f` on the loop and waits for it.
  void OnLoop(const std::function<void()>& f);

  MdsServerOptions options_;
  std::string address_;
  SteadyTime started_;
  TaskQueue loop_;
  std::vector<std::unique_ptr<Coordinator>>
      etcd_members_;                          // One per endpoint, for health checks on the loop.
  std::unique_ptr<Coordinator> coordinator_;  // This and the next two members are used only on the loop.
  std::unique_ptr<Metaservers> metaservers_;
  std::unique_ptr<Mds> mds_;
  std::unique_ptr<GrpcService> grpc_;
  std::unique_ptr<net::HttpService> http_;
};

}  // namespace curvefs::mds
