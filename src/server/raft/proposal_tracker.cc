#include "server/raft/proposal_tracker.h"

#include <utility>

#include "common/base/injected_bug.h"

namespace curvefs::raft {

Status ChangeInProgressError() {
  return {Code::kBusy, "another membership change is in progress; try again later"};
}

void ProposalTracker::Add(Handle handle, size_t bytes, bool is_change, Group::Proposed done) {
  bytes_ += bytes;
  unassigned_[handle] = {.done = std::move(done), .bytes = bytes, .is_change = is_change};
}

// The proposal must already be out of the maps, because its callback may propose again.
void ProposalTracker::Complete(Proposal proposal, Result<Index> result) {
  bytes_ -= proposal.bytes;
  proposal.done(std::move(result));
}

void ProposalTracker::OnDropped(Handle handle) {
  if (auto node = unassigned_.extract(handle)) Complete(std::move(node.mapped()), Fail(Code::kNotLeader));
}

void ProposalTracker::OnAppended(std::span<const EngineEntry> entries, Handle watermark) {
  for (const EngineEntry& e : entries) {
    auto node = unassigned_.extract(e.handle);
    if (!node) continue;
    node.mapped().term = e.term;
    if (InjectedBug("reply_before_commit")) {
      Complete(std::move(node.mapped()), e.index);
    } else {
      appended_.insert_or_assign(e.index, std::move(node.mapped()));
    }
  }
  while (!unassigned_.empty() && unassigned_.begin()->first < watermark) {
    Proposal proposal = std::move(unassigned_.extract(unassigned_.begin()).mapped());
    // The engine replaces a membership change with an empty entry while an earlier change is unapplied.
    const Status error = proposal.is_change
                             ? ChangeInProgressError()
                             : Status(Code::kTimedOut, "a new leader replaced the Raft log entry");
    Complete(std::move(proposal), Fail(error));
  }
}

void ProposalTracker::OnApplied(std::span<const Entry> entries) {
  while (!appended_.empty() && appended_.begin()->first <= entries.back().index) {
    const Index index = appended_.begin()->first;
    Proposal proposal = std::move(appended_.extract(appended_.begin()).mapped());
    if (entries[index - entries.front().index].term == proposal.term) {
      Complete(std::move(proposal), index);
    } else {
      Complete(std::move(proposal), Fail(Code::kNotLeader));  // Another entry was committed at this index.
    }
  }
}

std::vector<Group::Proposed> ProposalTracker::RemoveAll() {
  std::vector<Group::Proposed> callbacks;
  for (auto& [handle, proposal] : unassigned_) callbacks.push_back(std::move(proposal.done));
  for (auto& [index, proposal] : appended_) callbacks.push_back(std::move(proposal.done));
  unassigned_.clear();
  appended_.clear();
  bytes_ = 0;
  return callbacks;
}

}  // namespace curvefs::raft
