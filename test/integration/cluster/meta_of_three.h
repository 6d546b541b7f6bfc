// A metadata client for a file system on three in-process metaservers.
#pragma once

#include "client/meta/cluster_meta.h"
#include "server/metaserver/process/servers_fixture_test.h"

namespace curvefs::client {

// Partition i must be in copyset i + 1.
inline std::unique_ptr<ClusterMeta> OpenMeta(const std::array<net::Address, 3>& servers,
                                             uint32_t partitions = 1) {
  ClusterMetaOptions options;
  options.client.fs = FsId(1);
  options.client.owner = "test";
  options.routes.hash_seed = 0x5eed;  // That of ThreeServers::MakeCopyset.
  for (uint32_t i = 0; i < partitions; ++i) {
    options.routes.partitions.push_back({.id = PartitionId(i), .copyset = i + 1, .grows = true});
    options.routes.copysets[i + 1] = {servers.begin(), servers.end()};
  }
  auto opened = ClusterMeta::Open(std::move(options));
  CURVEFS_CHECK(opened.has_value() && (*opened)->FetchLayout().has_value());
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
