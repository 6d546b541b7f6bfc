// Removes entries from the trash when their retention has passed, or when a quota needs their space.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <vector>

#include "client/features/trash/trash_cursor.h"

namespace curvefs::fs {

// One pass over the trash. Afterward, the live and the deleted files of each directory, user and group
// together fit into its quota; the oldest entries go first. Several mounts may run passes at once. Not
// thread-safe.
class TrashExpiry {
 public:
  // Entries from before `cutoff` have expired. `meta` must outlive this object.
  TrashExpiry(client::MetaClient& meta, Timestamp cutoff) : meta_(meta), cutoff_(cutoff), cursor_(meta, {}) {}

  // Does a bounded amount of work, and returns how many entries it has removed. After an error, start a new
  // pass.
  Result<uint64_t> Step();
  bool done() const { return scanned_ && doomed_.empty(); }

 private:
  struct Subject {
    client::Limit limit;
    std::vector<std::pair<meta::TombstoneId, uint64_t>> entries;  // With their bytes, the oldest first.
  };
  Result<std::vector<client::Limit>> ListLimits();
  Status Visit(const meta::TrashEntry& entry);
  Status ChooseExcess();

  client::MetaClient& meta_;
  const Timestamp cutoff_;
  client::TrashCursor cursor_;
  bool scanned_ = false;
  std::vector<meta::TombstoneId> doomed_;  // Removed from the back.
  std::map<InodeId, Subject>
      subjects_;                        // Those with a quota. Loaded at the first entry that has not expired.
  std::map<InodeId, InodeId> parents_;  // Of live and deleted directories.
};

// Returns the cutoff for a pass. Without a retention, nothing expires, but the quotas still apply: a client
// can add entries to a trash that is turned off.
inline Timestamp TrashCutoff(Timestamp now, Duration retention) {
  return retention > Duration() ? Timestamp{now.ns - retention.count()} : Timestamp();
}

}  // namespace curvefs::fs
