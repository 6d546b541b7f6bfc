// Replaces the parts of CurveFS that wrap the gRPC library, whose threads the simulator cannot control:
// GrpcPort, UnaryClient, and the connections of the MDS to metaservers and to etcd.
#pragma once

#include "test/support/etcd/memory_store.h"

namespace curvefs::sim {

// Its clients are named after their machines.
mds::MemoryStore& Etcd();
// Existing connections continue to use the previous one.
void StartEmptyEtcd();

}  // namespace curvefs::sim
