#include "server/metaserver/replica/proposal_queue.h"

#include <utility>

namespace curvefs::metaserver {

Status ProposalQueue::Propose(const kv::WriteBatch& batch, Done done) {
  const uint64_t number = last_number_ + 1;
  auto payload = raft::MakePayload(batch.encoded());
  auto finished = [this, number, payload, done = std::move(done)](Result<raft::Index> index) {
    overlay_.Remove(*payload, number);
    const Status s = StatusOnly(index);
    auto proposal = pending_.extract(number);
    done(s);
    for (Done& waiter : proposal.mapped()) waiter(s);
  };
  RETURN_IF_ERROR(group_->Propose(payload, std::move(finished)));
  last_number_ = number;
  pending_[number];
  overlay_.Add(batch.encoded(), number);
  return {};
}

void ProposalQueue::WaitForPending(Done done) {
  if (pending_.empty()) return group_->Read([done = std::move(done)](Status s) { done(s); });
  // This need not be proposal last_number_, which the Raft engine may have dropped already.
  pending_.rbegin()->second.push_back(std::move(done));
}

}  // namespace curvefs::metaserver
