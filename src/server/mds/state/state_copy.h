// The copy of the cluster state that every metaserver stores, so that the state survives the loss of etcd.
// See docs/design/snapshots.md.
#pragma once

#include <string>
#include <vector>

#include "meta/proto/heartbeat.pb.h"
#include "server/mds/etcd/coordinator.h"
#include "server/mds/state/state.h"

namespace curvefs::mds {

// Returns a copy without a time and a checksum. It omits rows that change often and are not needed: mounts,
// events, write-back caches, and the counters that metaservers report anyway.
proto::MdsStateCopy MakeStateCopy(const State& state);
// Adds the time and the checksum.
std::string EncodeStateCopy(proto::MdsStateCopy copy, Timestamp changed);
// Returns kCorrupt if the copy is damaged.
Result<proto::MdsStateCopy> DecodeStateCopy(const std::string& encoded);

// Returns the changes that turn `current` into the copy. Returns kExists
// if `current` has a file system that is not from an interrupted attempt with the same copy.
Result<std::vector<KeyChange>> PlanStateRestore(const State& current, const proto::MdsStateCopy& copy);

}  // namespace curvefs::mds
