#include "server/raft/read_queue.h"

#include <utility>

#include "common/base/injected_bug.h"

namespace curvefs::raft {

void ReadQueue::Add(Done done) {
  ++size_;
  host_.ScheduleReads(state_.group);
  if (!lease_.IsValid() && !InjectedBug("read_without_quorum")) {
    unsent_.push_back(std::move(done));
    return;
  }
  lease_used_ = true;
  ++lease_reads_;
  // Every acknowledged entry is applied here, because either this leader acknowledged it or it belongs to an
  // earlier term.
  if (confirmed_.empty() || confirmed_.back().index > state_.applied) {
    confirmed_.push_back({.index = state_.applied});
  }
  confirmed_.back().reads.push_back(std::move(done));
}

void ReadQueue::Process() {
  CompleteReads();
  if (unsent_.empty()) {
    // Renew a lease that is in use before it expires, so that no read has to wait for a round.
    if (lease_used_ && state_.leads && !in_flight_ && lease_.NeedsRenewal()) {
      in_flight_ = Round();
      StartRound();
    }
    return;
  }
  if (!state_.leads) {
    for (Done& done : unsent_) done(Code::kNotLeader);
    size_ -= unsent_.size();
    unsent_.clear();
    return;
  }
  if (in_flight_) return;
  in_flight_ = Round();
  in_flight_->reads.swap(unsent_);
  StartRound();
}

// The engine never finishes a round if a membership change leaves no follower to acknowledge it.
void ReadQueue::Tick() {
  if (in_flight_ && ++in_flight_->ticks >= host_.options.election_ticks) StartRound();
}

// Each attempt gets a new context, so a delayed acknowledgment of an earlier one cannot confirm it.
void ReadQueue::StartRound() {
  quiescence_.Wake();
  const uint64_t id = host_.NewReadId();
  ++rounds_;
  lease_used_ = false;
  in_flight_->context.assign(reinterpret_cast<const char*>(&id), sizeof id);
  in_flight_->ticks = 0;
  in_flight_->member_changes = member_changes_;
  in_flight_->started_at = lease_.Now();
  host_.engine.ReadIndex(state_.group, in_flight_->context);
}

void ReadQueue::OnConfirmed(std::span<const ReadState> confirmations) {
  for (const ReadState& confirmation : confirmations) {
    if (!in_flight_ || in_flight_->context != confirmation.context) continue;  // An abandoned round.
    if (in_flight_->member_changes == member_changes_) lease_.Extend(in_flight_->started_at);
    in_flight_->index = confirmation.index;
    confirmed_.push_back(std::move(*in_flight_));
    in_flight_.reset();
    host_.ScheduleReads(state_.group);
  }
  CompleteReads();
}

void ReadQueue::OnMembersChanged() {
  ++member_changes_;
  lease_.Revoke();
}

void ReadQueue::CompleteReads() {
  while (!confirmed_.empty() && confirmed_.front().index <= state_.applied) {
    Round round = std::move(confirmed_.front());
    confirmed_.pop_front();
    size_ -= round.reads.size();
    for (Done& done : round.reads) done({});
  }
}

std::vector<ReadQueue::Done> ReadQueue::RemoveAll() {
  std::vector<Done> reads = std::exchange(unsent_, {});
  auto collect = [&](Round& round) {
    for (Done& done : round.reads) reads.push_back(std::move(done));
  };
  if (in_flight_) collect(*in_flight_);
  for (Round& round : confirmed_) collect(round);
  in_flight_.reset();
  confirmed_.clear();
  size_ = 0;
  return reads;
}

}  // namespace curvefs::raft
