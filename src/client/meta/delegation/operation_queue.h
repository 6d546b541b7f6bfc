// OperationQueue holds the operations that a mount has evaluated under its delegations in one copyset and not
// yet sent, and decides where a batch may end (docs/design/coherence.md).
//
// Every entry has a position. Invariant: committed() <= taken() <= last().
//
// A crash must lose a suffix of the mount's history, and that includes the data of closed files. Such data
// is stored in the background, so its close only reserves a position, a "deferral". The operation that
// commits the data is later inserted as close to that position as its dependencies allow. No batch ends
// between the two. If the data cannot be stored, the deferral stalls and stops holding the queue back.
// Data that is written to a file while it is deferred joins the existing deferral, so it may be committed
// early. Moving the deferral instead would let a continuous writer hold the queue back forever.
//
// Not thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <cstdint>
#include <map>
#include <span>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "meta/model/delegation.h"

namespace curvefs::client {

struct QueuedOperation {
  uint16_t method = 0;  // A proto::MetaCall.
  std::string request;  // Encoded, without a header.
  Timestamp time;
  InodeId new_inode;  // The inode that it creates, or 0.
  PartitionId partition;
  meta::Allowance charge;
  size_t weight = 0;         // An estimate, in bytes, of what it adds to the leader's log.
  bool best_effort = false;  // Its loss is not reported.
};

class OperationQueue {
 public:
  // A batch exceeds this weight only if it has a single position.
  static constexpr size_t kMaxBatchWeight = 6 << 20;

  // Appends an operation and returns its position.
  uint64_t Push(QueuedOperation operation);
  // Adds an operation that commits data of `files`, and returns its position. `depends_on` is the position of
  // the last operation that used one of them.
  uint64_t PushData(QueuedOperation operation, std::span<const InodeId> files, uint64_t depends_on);

  // Records that the current dirty data of `file` belongs here, and returns the position.
  uint64_t Defer(InodeId file);
  // Call if the operation at `position` supersedes data of `file`, which may then never be stored. If the
  // file is deferred, no batch ends between the two.
  void NoteSuperseded(InodeId file, uint64_t position);
  bool IsDeferred(InodeId file) const { return deferred_.contains(file); }
  // Returns the deferred files that are stalled, or those that are not.
  std::vector<InodeId> DeferredFiles(bool stalled) const;
  // Records that the file's data is stored, as far as it was deferred at or before `through`.
  void NoteStored(InodeId file, uint64_t through);
  void NoteStalled(InodeId file);
  size_t deferred_files() const { return deferred_.size(); }
  size_t stalled_files() const { return stalled_; }

  // Returns the last position at which a batch may end, or taken() if there is none.
  uint64_t LastCut() const { return CutAtOrBefore(last_); }
  // Removes and returns the next batch, which ends at the new value of taken().
  std::vector<QueuedOperation> TakeBatch();
  void NoteCommitted() { committed_ = taken_; }
  // Drops everything, and returns the number of operations and deferred files whose loss must be reported.
  size_t Clear();

  uint64_t last() const { return last_; }
  uint64_t taken() const { return taken_; }
  uint64_t committed() const { return committed_; }
  // These describe the operations after taken().
  size_t size() const { return operations_.size(); }
  size_t weight() const { return weight_; }

 private:
  struct Deferral {
    uint64_t first = 0, latest = 0;  // The positions of the file's unresolved deferrals.
    bool stalled = false;
  };

  uint64_t CutAtOrBefore(uint64_t position) const;

  std::multimap<uint64_t, QueuedOperation> operations_;  // By position, and then in order of insertion.
  absl::flat_hash_map<InodeId, Deferral> deferred_;
  std::map<uint64_t, uint64_t> spans_;  // No batch may end in [key, value).
  uint64_t last_ = 0, taken_ = 0, committed_ = 0;
  size_t weight_ = 0, stalled_ = 0;
};

}  // namespace curvefs::client
