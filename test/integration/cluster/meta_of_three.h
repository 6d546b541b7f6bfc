// A metadata client for a single-partition file system in copyset 1 of three in-process metaservers.
#pragma once

#include "client/cluster/cluster_meta.h"
#include "server/metaserver/process/servers_fixture_test.h"

namespace curvefs::client {

inline std::unique_ptr<ClusterMeta> OpenMeta(const std::array<net::Address, 3>& servers) {
  ClusterMetaOptions options;
  options.client.fs = FsId(1);
  options.client.owner = "test";
  options.routes.partitions.push_back({.id = PartitionId(0), .copyset = 1, .grows = true});
  options.routes.copysets[1] = {servers.begin(), servers.end()};
  auto opened = ClusterMeta::Open(std::move(options));
  CURVEFS_CHECK(opened.has_value());
  return *std::move(opened);
}

class OneCopyset : public metaserver::ThreeServers {
 protected:
  void SetUp() override {
    ASSERT_NO_FATAL_FAILURE(StartAll());
    ASSERT_NO_FATAL_FAILURE(MakeCopyset(1));
  }
};

}  // namespace curvefs::client
