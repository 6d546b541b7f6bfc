// The rule by which a witness (the MDS or a peer) updates its record of a metaserver's log position.
// See docs/design/metadata.md.
#pragma once

#include "meta/proto/topology.pb.h"

namespace curvefs::proto {

// Applies `report` to `recorded` and returns whether it changed. Within a run the position only advances. A
// position of another run is replaced only if the reporter has verified exactly that position.
inline bool UpdateLogPosition(const LogPositionReport& report, LogPosition* recorded) {
  const LogPosition& current = report.current();
  const LogPosition& verified = report.verified();
  if (current.run() == 0) return false;
  const bool accept =
      recorded->run() == current.run()
          ? current.seq() > recorded->seq()
          : recorded->run() == 0 || (recorded->run() == verified.run() && recorded->seq() == verified.seq());
  if (!accept) return false;
  recorded->set_run(current.run());
  recorded->set_seq(current.seq());
  return true;
}

}  // namespace curvefs::proto
