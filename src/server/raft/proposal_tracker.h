// ProposalTracker follows each of a leader's proposals until its result is known. A proposal is identified by
// its handle until the engine assigns it an index, and by that index afterwards. Not thread-safe.
#pragma once

#include <map>
#include <span>
#include <vector>

#include "server/raft/engine.h"
#include "server/raft/group.h"

namespace curvefs::raft {

// Returns the error for a membership change that is requested while another one is in progress.
Status ChangeInProgressError();

class ProposalTracker {
 public:
  // `options` must outlive the tracker.
  explicit ProposalTracker(const GroupOptions& options) : options_(options) {}

  // Returns false if a proposal of this size would exceed GroupOptions::max_proposed_bytes.
  bool CanAdd(size_t bytes) const { return bytes_ + bytes <= options_.max_proposed_bytes; }
  void Add(Handle handle, size_t bytes, bool is_change, Group::Proposed done);

  // Fails a proposal that the engine rejected.
  void OnDropped(Handle handle);
  // Records the indexes of the new entries of a Ready. The engine had seen all handles below `watermark` when
  // it produced the Ready, so proposals with such a handle that are not among `entries` fail.
  void OnAppended(std::span<const EngineEntry> entries, Handle watermark);
  // Completes the proposals at the indexes of `entries`, which are consecutive and not empty.
  void OnApplied(std::span<const Entry> entries);
  // Removes all proposals and returns their callbacks without calling them.
  std::vector<Group::Proposed> RemoveAll();

  size_t size() const { return unassigned_.size() + appended_.size(); }

 private:
  struct Proposal {
    Group::Proposed done;
    Term term = 0;
    size_t bytes = 0;
    bool is_change = false;
  };

  void Complete(Proposal proposal, Result<Index> result);

  const GroupOptions& options_;
  std::map<Handle, Proposal> unassigned_;  // Without an index so far.
  std::map<Index, Proposal> appended_;     // In the log and not yet applied.
  size_t bytes_ = 0;                       // The payload size of both maps together.
};

}  // namespace curvefs::raft
