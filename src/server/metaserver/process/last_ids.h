// LastIds: the highest ids that the MDS is known to have allocated, by counter name, stored in DIR/last_ids.
// The metaserver reports them with every heartbeat, so that an MDS on a restored etcd does not reuse them.
// Not thread-safe.
#pragma once

#include <cstdint>
#include <map>
#include <string>

#include "common/base/disk.h"
#include "meta/proto/heartbeat.pb.h"

namespace curvefs::metaserver {

class LastIds {
 public:
  // Reads the file. A missing or unreadable one counts as empty: the other metaservers have copies. `disk`
  // must outlive the object.
  LastIds(Disk& disk, const std::string& dir);

  void Report(proto::HeartbeatRequest* heartbeat) const;
  // Raises the values to those of `response`, and never lowers them. Blocks for the write. After a failure,
  // the next call writes again.
  Status Raise(const proto::HeartbeatResponse& response);

 private:
  Disk& disk_;
  const std::string path_;
  std::map<std::string, uint64_t> ids_;
  bool dirty_ = false;  // ids_ differs from the file
};

}  // namespace curvefs::metaserver
