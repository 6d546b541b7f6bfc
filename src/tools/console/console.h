// The web console: a static page and a JSON API on top of admin/. It samples the load from the MDS
// continuously, and holds an hour of it in memory. It contacts the metaservers only while a browser asks.
#pragma once

#include <deque>
#include <memory>
#include <string>

#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "common/net/http/http_service.h"
#include "tools/admin/json.h"
#include "tools/console/access.h"

namespace curvefs::console {

struct ConsoleOptions {
  admin::ClusterOptions cluster;
  net::Address listen;
  bool https = false;  // Serves with the certificate in `cluster.tls`.
  std::string token;   // Required. See access.h.
};

// Thread-safe.
class Console {
 public:
  // Starts serving, whether or not the cluster is reachable. Returns the errors of HttpService::Start and
  // Cluster::Connect.
  static Result<std::unique_ptr<Console>> Start(ConsoleOptions options);
  ~Console();

  int port() const { return http_->port(); }

 private:
  struct Sample {
    admin::ClusterReport report;
    admin::Json json;
  };
  using SamplePtr = std::shared_ptr<const Sample>;

  Console(admin::Cluster cluster, std::string token);
  net::HttpResponse Serve(const net::HttpRequest& request);
  Result<admin::Json> ServeApi(const net::HttpRequest& request);
  Result<SamplePtr> RecentSample();
  Result<SamplePtr> TakeSample();
  void ExtendHistory();
  void RememberTopology(proto::ListTopologyResponse topology);

  admin::Cluster cluster_;
  const std::string token_;
  Mutex sample_mu_;  // Held while a sample is taken, so that all browsers share it.
  Result<SamplePtr> sample_ CURVEFS_GUARDED_BY(sample_mu_);
  SteadyTime sampled_at_ CURVEFS_GUARDED_BY(sample_mu_){};
  Mutex history_mu_;                                                 // A leaf in the lock order.
  std::deque<admin::Json> history_ CURVEFS_GUARDED_BY(history_mu_);  // Oldest first.
  // The last known servers, which the console continues to show while the MDS has no leader.
  proto::ListTopologyResponse topology_ CURVEFS_GUARDED_BY(history_mu_);
  DeferredTask history_task_;
  std::unique_ptr<net::HttpService> http_;
};

}  // namespace curvefs::console
