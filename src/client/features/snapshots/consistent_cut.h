// Fixes the state of all copysets of a file system at one instant. Snapshots, backups, dump, fsck and gc all
// start this way. See docs/design/metadata.md.
//
// Pause every member. If each pause then still lasts when it is ended, by Resume or by CaptureSnapshot, the
// pinned states have coexisted. Not thread-safe.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <vector>

#include "client/meta/mds/mds_routes.h"
#include "client/meta/net/copyset_client.h"

namespace curvefs::client {

class ConsistentCut {
 public:
  // What a copyset does before it pauses.
  enum class Prepare {
    kNothing,
    kRecall,  // It recalls the delegations.
    kDrain,   // It also waits for the transactions; see PinStateRequest.drain.
  };

  struct Member {
    uint64_t copyset = 0;
    std::shared_ptr<CopysetClient> client;  // Set by the caller, before Pause.
    std::vector<PartitionId> partitions;
    uint64_t pin = 0;
    Duration leader_tenure{};  // How long the leader had led when it paused.
    Status status;             // Of the last step.

    // Pins the state, and pauses mutations for at most `time`.
    Status Pause(Duration time, Prepare prepare);
    // Returns kStale if the pause had expired. The pinned state remains readable.
    Status Resume();
    // Also ends the pause. Always returns OK, because a pin also expires.
    Status Unpin();
  };

  explicit ConsistentCut(const std::vector<Routes::Partition>& partitions);

  // Runs `step` for all members in parallel, and returns the first error. `limit` is a MetadataTimeLimit.
  Status ForAll(const std::function<Status(Member&)>& step, std::optional<Duration> limit = std::nullopt);
  // Returns kStale if the cut lacks one of the `current` partitions, into which its dentries may point.
  Status CheckCovers(const std::vector<Routes::Partition>& current) const;
  std::map<uint64_t, Member>& members() { return members_; }  // By copyset id.

 private:
  std::map<uint64_t, Member> members_;
};

}  // namespace curvefs::client
